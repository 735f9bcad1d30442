//! The only place where native code is loaded. An artifact is machine code that wasmtime runs
//! unchecked, so its hash decides whether it is trusted.

use bytes::Bytes;
use faasm_types::id::BlobHash;
use wasmtime::{Engine, Module};

use super::inspection::symbols::ModuleLines;

/// An artifact that is safe to load because its hash has been verified.
pub struct TrustedArtifact(Bytes);

impl TrustedArtifact {
    /// Accepts `bytes` if they hash to `expected`. `expected` must come from a compilation in this
    /// process or from the hashes recorded through Raft, never from the sender of the bytes.
    pub fn verify(bytes: Bytes, expected: BlobHash) -> Option<Self> {
        (BlobHash::of(&bytes) == expected).then_some(Self(bytes))
    }

    /// Serializes a module that this process compiled. The code is followed by its line table, the
    /// length of that, and a byte that records whether the module may run in the warm pool.
    pub fn from_module(
        module: &Module,
        lines: &[u8],
        allows_warm_pool: bool,
    ) -> wasmtime::Result<Self> {
        let mut bytes = module.serialize()?;
        bytes.extend_from_slice(lines);
        bytes.extend(u32::try_from(lines.len())?.to_le_bytes());
        bytes.push(allows_warm_pool.into());
        Ok(Self(bytes.into()))
    }

    /// Copies the line table, so that the rest of the artifact can be freed.
    pub fn lines(&self) -> ModuleLines {
        self.code_and_lines().map(|(_, lines)| lines).filter(|it| !it.is_empty()).map(Into::into)
    }

    fn code_and_lines(&self) -> Option<(&[u8], &[u8])> {
        let (_, rest) = self.0.split_last()?;
        let (rest, len) = rest.split_last_chunk()?;
        rest.split_at_checked(rest.len().checked_sub(u32::from_le_bytes(*len) as usize)?)
    }

    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    pub fn allows_warm_pool(&self) -> bool {
        self.0.last() == Some(&1)
    }

    pub fn load(&self, engine: &Engine) -> wasmtime::Result<Module> {
        let code = self.code_and_lines().map_or(&[][..], |(code, _)| code);
        // SAFETY: `deserialize` requires bytes produced by `serialize`, which `from_module` calls.
        // Their BLAKE3 hash matches the artifact of a member that compiled the module itself, and
        // cluster members are trusted with native code: see `verify`. wasmtime's own header check
        // rejects an artifact for another version or CPU. Test: `a_swapped_artifact_is_not_loaded`.
        unsafe { Module::deserialize(engine, code) }
    }
}

/// Loads a module's code into another engine.
pub fn copy_module(module: &Module, engine: &Engine) -> wasmtime::Result<Module> {
    let code = module.serialize()?;
    // SAFETY: the bytes come straight from `serialize`, and wasmtime rejects them if the engines
    // are incompatible. Test: `a_copied_module_runs_in_the_other_engine`.
    unsafe { Module::deserialize(engine, code) }
}

#[cfg(test)]
mod tests {
    use wasmtime::{Instance, Store};

    use super::*;

    #[test]
    fn a_copied_module_runs_in_the_other_engine() {
        let (first, second) = (Engine::default(), Engine::default());
        let wasm = wat::parse_str("(module (func $run) (start $run))").unwrap();
        let module = Module::new(&first, wasm).unwrap();
        let copy = copy_module(&module, &second).unwrap();
        Instance::new(Store::new(&second, ()), &copy, &[]).unwrap();
    }

    #[test]
    fn bytes_with_the_wrong_hash_are_not_trusted() {
        let bytes = Bytes::from_static(b"native code");
        assert!(TrustedArtifact::verify(bytes.clone(), BlobHash::of(&bytes)).is_some());
        assert!(TrustedArtifact::verify(bytes, BlobHash::of(b"other")).is_none());
    }
}
