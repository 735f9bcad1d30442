//! Lets the processes of a test run share the compiler's output. Otherwise hundreds of test nodes
//! would compile the same modules. Release builds ignore it.
//!
//! It replaces only Cranelift: the key is the module after its rewriting, and a node stores,
//! records and distributes the result as if it had compiled it.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use faasm_types::id::BlobHash;

use super::deserialize::TrustedArtifact;

/// Names the directory, whose content is trusted like the binary itself.
const VARIABLE: &str = "FAASM_TEST_CODE_CACHE";

/// The file for one module's code: the artifact's hash, followed by the artifact.
pub(super) struct TestCacheEntry(PathBuf);

impl TestCacheEntry {
    /// The entry of a rewritten module, if this is a debug build that runs under the tests.
    pub(super) fn of(module: &[u8], engine: u64, allows_warm_pool: bool) -> Option<Self> {
        let directory = std::env::var_os(VARIABLE).filter(|_| cfg!(debug_assertions))?;
        let name = format!("{}-{engine:016x}-{allows_warm_pool}", BlobHash::of(module));
        Some(Self(Path::new(&directory).join(name)))
    }

    /// Returns the cached code, or compiles and caches it. A node that cannot use the directory,
    /// such as one of another user, just compiles.
    pub(super) fn get_or_compile<E>(
        &self,
        compile: impl FnOnce() -> Result<TrustedArtifact, E>,
    ) -> Result<TrustedArtifact, E> {
        if let Ok(Some(artifact)) = self.read() {
            return Ok(artifact);
        }
        let artifact = compile()?;
        if let Err(error) = self.write(artifact.bytes()) {
            tracing::debug!(%error, "failed to cache compiled code for other tests");
        }
        Ok(artifact)
    }

    fn read(&self) -> io::Result<Option<TrustedArtifact>> {
        let mut file = File::open(&self.0)?;
        // The test runner evicts the least recently used entries.
        file.set_modified(SystemTime::now())?;
        let mut hash = [0; 32];
        file.read_exact(&mut hash)?;
        let mut code = Vec::new();
        file.read_to_end(&mut code)?;
        Ok(TrustedArtifact::verify(code.into(), BlobHash(hash)))
    }

    /// A reader that sees an incomplete file finds the wrong hash, and compiles.
    fn write(&self, code: &[u8]) -> io::Result<()> {
        fs::write(&self.0, [&BlobHash::of(code).0[..], code].concat())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn get(entry: &TestCacheEntry, compiled: &'static str) -> Bytes {
        let hash = BlobHash::of(compiled.as_bytes());
        let compile = || TrustedArtifact::verify(compiled.into(), hash).ok_or(());
        entry.get_or_compile(compile).unwrap().bytes().clone()
    }

    #[test]
    fn a_module_is_compiled_again_only_if_its_entry_is_incomplete() {
        let directory = tempfile::tempdir().unwrap();
        let entry = TestCacheEntry(directory.path().join("entry"));
        assert_eq!(get(&entry, "first"), "first");
        assert_eq!(get(&entry, "second"), "first");
        File::options().write(true).open(&entry.0).unwrap().set_len(34).unwrap();
        assert_eq!(get(&entry, "third"), "third");
    }
}
