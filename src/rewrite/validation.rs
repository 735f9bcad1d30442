//! Validates modules with the features that the engines accept.

use wasmparser::{Result, Validator, WasmFeatures};

/// WebAssembly 3.0, and the instructions for 128-bit sums and products.
pub const FEATURES: WasmFeatures = WasmFeatures::WASM3.union(WasmFeatures::WIDE_ARITHMETIC);

/// The size limit of a valid function, which a rewritten one must not exceed.
pub const MAX_BODY_BYTES: usize = 7_654_321;

/// The most locals that a valid function has, including its parameters.
pub const MAX_LOCALS: usize = 50_000;

pub fn validate(wasm: &[u8]) -> Result<()> {
    Validator::new_with_features(FEATURES).validate_all(wasm).map(drop)
}
