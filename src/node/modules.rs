//! Loads modules from the blob store, and publishes compiled artifacts there and in the registry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::blobs::Blobs;
use crate::consensus::Consensus;
use crate::id::BlobHash;
use crate::instance::ModuleSource;
use crate::wire::consensus::ConsensusCommand;

/// The time limit for fetching a module from another node.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for storing and registering an artifact in the background.
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct RegistryModules {
    consensus: Consensus,
    blobs: Blobs,
    control: tokio::runtime::Handle,
}

impl RegistryModules {
    /// Artifacts are stored on `control`: they come from compiler threads, which have no runtime.
    pub(super) fn new(consensus: Consensus, blobs: Blobs, control: tokio::runtime::Handle) -> Self {
        Self { consensus, blobs, control }
    }
}

impl ModuleSource for RegistryModules {
    fn fetch_blob(&self, hash: BlobHash) -> BoxFuture<'static, Result<Bytes, String>> {
        let blobs = self.blobs.clone();
        Box::pin(async move {
            let got = blobs.get(hash, Instant::now() + FETCH_TIMEOUT).await;
            got.map_err(|error| error.to_string())
        })
    }

    fn recorded_artifact(&self, wasm: &BlobHash, engine: u64) -> Option<BlobHash> {
        self.consensus.artifact(wasm, engine)
    }

    fn record_artifact(self: Arc<Self>, wasm: BlobHash, engine: u64, artifact: Bytes) {
        let control = self.control.clone();
        control.spawn(async move {
            let deadline = Instant::now() + RECORD_TIMEOUT;
            let stored = match self.blobs.put(artifact, deadline).await {
                Ok(hash) => hash,
                Err(error) => {
                    return tracing::warn!(%wasm, %error, "failed to store a compiled artifact");
                }
            };
            let command = ConsensusCommand::RecordArtifact { wasm, engine, artifact: stored };
            if let Err(error) = self.consensus.propose(command, deadline).await {
                tracing::warn!(%wasm, %error, "failed to register a compiled artifact");
            }
        });
    }
}
