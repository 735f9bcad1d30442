//! Loads layers from the blob store and keeps the recently used ones in memory. Concurrent requests
//! for a layer share one task, and a layer that running calls still use is never loaded again.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use faasm_types::id::BlobHash;
use faasm_wire::function::{FunctionSettings, StoredLayer};
use futures_util::TryFutureExt;
use futures_util::future::try_join_all;
use tokio::runtime::Handle;

use super::tree::LayerTree;
use crate::ModuleSource;
use crate::cache::LoadingCache;

/// A layer could not be loaded. A retry may succeed.
#[derive(Debug, thiserror::Error)]
#[error("failed to load the layer {name}: {reason}")]
pub struct LayerError {
    name: String,
    reason: Arc<io::Error>,
}

/// The layers of one function.
#[derive(Clone, Default)]
pub struct LayerSet {
    /// Each layer with its name.
    pub layers: Vec<(String, Arc<LayerTree>)>,
    /// The name of the layer that the working directory overlays.
    pub working_directory_layer: Option<String>,
}

pub struct LayerCache {
    recent: Arc<LoadingCache<LayerTree, Arc<io::Error>>>,
    source: Arc<dyn ModuleSource>,
    /// The runtime on which layers are fetched and indexed.
    control: Handle,
}

impl LayerCache {
    /// Creates a cache of `limit` bytes.
    pub fn new(source: Arc<dyn ModuleSource>, limit: usize, control: Handle) -> Arc<Self> {
        let recent = LoadingCache::new(limit, control.clone(), |it| io::Error::other(it).into());
        Arc::new(Self { recent, source, control })
    }

    /// Evicts all other layers.
    pub fn retain(&self, needed: &HashSet<BlobHash>) {
        self.recent.retain(|hash| needed.contains(hash));
    }

    /// Loads the layers of a function. Dropping the future does not cancel the loads.
    pub async fn load(
        self: &Arc<Self>,
        settings: &FunctionSettings,
    ) -> Result<LayerSet, LayerError> {
        let loads: Vec<_> = settings.layers.iter().map(|layer| self.load_layer(layer)).collect();
        let layers = try_join_all(loads).await?;
        Ok(LayerSet { layers, working_directory_layer: settings.working_directory_layer.clone() })
    }

    async fn load_layer(
        self: &Arc<Self>,
        layer: &StoredLayer,
    ) -> Result<(String, Arc<LayerTree>), LayerError> {
        let (name, hash) = (layer.name.clone(), layer.archive.hash);
        if let Some(tree) = self.recent.get(&hash).or_else(|| self.recent.get_loaded(&hash)) {
            return Ok((name, tree));
        }
        let fetch = self.clone().fetch(hash).map_err(move |reason| {
            tracing::warn!(layer = %hash, %reason, "failed to load a layer");
            Arc::new(reason)
        });
        match self.recent.load(hash, fetch).await {
            Ok(tree) => Ok((name, tree)),
            Err(reason) => Err(LayerError { name, reason }),
        }
    }

    async fn fetch(self: Arc<Self>, hash: BlobHash) -> io::Result<Arc<LayerTree>> {
        // Another load may have completed since the lookup.
        if let Some(tree) = self.recent.get_loaded(&hash) {
            return Ok(tree);
        }
        let archive = self.source.fetch_blob(hash).await?;
        let len = archive.len();
        let parsed = self.control.spawn_blocking(move || LayerTree::parse(archive)).await;
        let tree = Arc::new(parsed.map_err(io::Error::other)?.map_err(io::Error::other)?);
        self.recent.put(hash, tree.clone(), len + tree.index_size());
        Ok(tree)
    }
}
