//! The functions of the simulated cluster.

use std::sync::Arc;

use faasm_types::id::{BlobHash, FunctionKey};
use faasm_wire::function::{FunctionEntry, FunctionLimits, PlacementPolicy, UploadOptions};

thread_local! {
    static KNOWN: std::cell::RefCell<std::collections::BTreeMap<String, Arc<FunctionEntry>>> =
        const { std::cell::RefCell::new(std::collections::BTreeMap::new()) };
}

pub fn retries(name: &str) -> u32 {
    if name == "again" { 2 } else { 0 }
}

/// A function's registry entry; the same one at each call.
pub fn entry(key: &FunctionKey) -> Option<Arc<FunctionEntry>> {
    let name = key.name.as_str();
    if !super::guests::FUNCTIONS.contains(&name) && name != "long" {
        return None;
    }
    KNOWN.with_borrow_mut(|known| {
        Some(known.entry(key.to_string()).or_insert_with(|| create_entry(name)).clone())
    })
}

fn create_entry(name: &str) -> Arc<FunctionEntry> {
    let mut limits = FunctionLimits::default();
    match name {
        "narrow" => limits.instances = 3,
        "short" => limits.run_ms = 400,
        "long" => limits.run_ms = 3_600_000,
        _ => {}
    }
    let policy = match name {
        "again" => PlacementPolicy::Spread,
        "narrow" => PlacementPolicy::Locality,
        _ => PlacementPolicy::BinPack,
    };
    let options = UploadOptions { retries: retries(name), policy, ..UploadOptions::default() };
    Arc::new(FunctionEntry {
        wasm: BlobHash::of(name.as_bytes()),
        size: 1,
        version: 1,
        uploaded_ms: 0,
        limits,
        options,
        settings: Default::default(),
        meta: Default::default(),
    })
}
