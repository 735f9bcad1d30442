//! Checks the body of an upload and stores its parts. The parts of a package that a registered
//! function already has are neither checked, compiled nor stored again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_handles::{ComponentError, NodeHandles};
use faasm_instance::layers::LayerTree;
use faasm_rewrite::lowering;
use faasm_types::id::{BlobHash, FunctionKey, Name};
use faasm_wire::function::module::{InvalidModule, MAX_MODULE, check_format, check_program};
use faasm_wire::function::package::{Package, PackageDefaults, PackageLayer, PackagePart};
use faasm_wire::function::{FunctionEntry, FunctionSettings, StoredBlob, StoredLayer};
use faasm_wire::protocol::PROTOCOL_0_5;
use futures_util::future::try_join_all;

use crate::error::DeployError;
use crate::foreign_toolchain;
use crate::pins::UploadPins;

/// Sized for 128 MiB of code on one busy core.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(1800);
/// Timeout for fetching the parts of a package from other nodes or from a bucket.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(120);

/// A valid package, with the content of the parts that the cluster lacks.
pub struct CheckedPackage {
    pub module: StoredBlob,
    layers: Vec<StoredLayer>,
    pub defaults: PackageDefaults,
    /// Why the module's calls are likely to fail.
    pub warning: Option<String>,
    /// Protects all parts from garbage collection.
    pub pins: UploadPins,
    new_module: Option<Bytes>,
    new_layers: Vec<Bytes>,
}

/// The registered functions, as seen by an upload for `user`.
struct Registry {
    user: Name,
    functions: Vec<(FunctionKey, Arc<FunctionEntry>)>,
}

/// Returns the module or layer of a function that has a given hash.
type BlobFinder = fn(&FunctionEntry, BlobHash) -> Option<StoredBlob>;

fn find_module(entry: &FunctionEntry, hash: BlobHash) -> Option<StoredBlob> {
    (entry.wasm == hash).then(|| entry.module())
}

fn find_layer(entry: &FunctionEntry, hash: BlobHash) -> Option<StoredBlob> {
    entry.settings.layers.iter().map(|layer| layer.archive).find(|archive| archive.hash == hash)
}

impl Registry {
    /// Returns the blob of a part, and its content if that is new. A hash alone may refer only to
    /// the user's own functions: it does not prove that the user has ever had the content.
    fn resolve(
        &self,
        part: PackagePart,
        find: BlobFinder,
    ) -> Result<(StoredBlob, Option<Bytes>), DeployError> {
        let hash = part.hash();
        let PackagePart::Inline(bytes) = part else {
            let mut own = self.functions.iter().filter(|(key, _)| key.user == self.user);
            let found = own.find_map(|(_, entry)| find(entry, hash));
            return found
                .map(|blob| (blob, None))
                .ok_or_else(|| DeployError::UnknownPart(self.user.clone(), hash));
        };
        let is_new = self.functions.iter().all(|(_, entry)| find(entry, hash).is_none());
        Ok((StoredBlob { hash, size: bytes.len() as u64 }, is_new.then_some(bytes)))
    }
}

impl CheckedPackage {
    /// Splits, hashes and validates a body on the blocking pool, so that no request is stalled.
    pub async fn check(
        handles: &NodeHandles,
        user: &Name,
        body: Bytes,
    ) -> Result<Self, DeployError> {
        check_module(&body)?;
        let (consensus, user) = (handles.consensus.clone(), user.clone());
        let pins = UploadPins::new(handles);
        let work = move || {
            let package = Package::parse(&body).map_err(DeployError::Package)?;
            // An ordinary module is always stored, which also restores its blob if that was lost.
            let is_ordinary =
                package.layers.is_empty() && matches!(package.module, PackagePart::Inline(_));
            let functions = if is_ordinary { Vec::new() } else { consensus.functions(None) };
            Self::new(package, &Registry { user, functions }, pins)
        };
        let failed =
            |error| ComponentError::internal(format!("failed to validate the module: {error}"));
        handles.net.runtime().spawn_blocking(work).await.map_err(failed)?
    }

    fn new(package: Package, registry: &Registry, pins: UploadPins) -> Result<Self, DeployError> {
        let (module, new_module) = registry.resolve(package.module, find_module)?;
        pins.add(module.hash);
        if let Some(wasm) = &new_module {
            if wasm.len() > MAX_MODULE {
                return Err(DeployError::Module(InvalidModule::TooLarge));
            }
            check_program(wasm).map_err(DeployError::Module)?;
        }
        let (mut layers, mut new_layers) = (Vec::new(), Vec::new());
        for PackageLayer { name, archive } in package.layers {
            let (archive, content) = registry.resolve(archive, find_layer)?;
            pins.add(archive.hash);
            if let Some(content) = content {
                LayerTree::parse(content.clone()).map_err(|reason| DeployError::Layer {
                    name: name.clone(),
                    reason: reason.to_string(),
                })?;
                new_layers.push(content);
            }
            layers.push(StoredLayer { name, archive });
        }
        let warning = new_module.as_deref().and_then(foreign_toolchain::warning);
        Ok(Self {
            module,
            layers,
            defaults: package.defaults,
            warning,
            pins,
            new_module,
            new_layers,
        })
    }

    /// Records the layers and the defaults in a function's settings.
    pub fn apply_to(&self, settings: &mut FunctionSettings) {
        settings.layers = self.layers.clone();
        settings.apply_defaults(&self.defaults);
    }

    /// Compiles a new module, and returns when all new parts are durable.
    pub async fn store(&self, handles: &NodeHandles) -> Result<(), DeployError> {
        let hash = self.module.hash;
        if let Some(wasm) = &self.new_module {
            // A node of release 0.4 lacks some of the imports and datatypes that such ranks use.
            let is_supported = handles.consensus.cluster_version().allows(PROTOCOL_0_5);
            if !is_supported && lowering::is_lowered_mpi_program(wasm) {
                return Err(DeployError::Lp64MpiUnsupported);
            }
            let compiling = handles.functions.compile(hash, wasm.clone());
            let compiled = tokio::time::timeout(COMPILE_TIMEOUT, compiling).await;
            compiled
                .map_err(|_| DeployError::CompileTimeout(COMPILE_TIMEOUT.as_secs()))?
                .map_err(DeployError::Compile)?;
        }
        let parts = self.new_module.iter().chain(&self.new_layers);
        let puts: Vec<_> = parts.map(|part| self.pins.put(part.clone())).collect();
        try_join_all(puts).await?;
        // The artifact then precedes the function in the log, so no first call has to compile.
        handles.functions.wait_for_artifact(&hash).await;
        Ok(())
    }
}

/// Cheaply rejects anything that is not a binary WebAssembly module.
pub fn check_module(bytes: &[u8]) -> Result<(), DeployError> {
    check_format(bytes).map_err(DeployError::Module)
}

#[cfg(test)]
mod tests {
    use faasm_types::errno::Errno;

    use super::*;

    #[test]
    fn only_binary_modules_are_taken() {
        assert_eq!(check_module(b"\0asm\x01\0\0\0"), Ok(()));
        for bad in [&b""[..], b"(module)", b"\x7fELF"] {
            assert_eq!(check_module(bad).unwrap_err().code(), Errno::Inval);
        }
    }
}
