//! Loads layers from the blob store and keeps the recently used ones in memory. Concurrent requests
//! for a layer share one task, and a layer that running calls still use is never loaded again.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use faasm_types::id::BlobHash;
use faasm_util::actor::catch_panic;
use faasm_wire::function::{FunctionSettings, StoredLayer};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, try_join_all};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::tree::LayerTree;
use crate::ModuleSource;
use crate::cache::{CacheValue, SizedCache};

/// A layer could not be loaded. A retry may succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to load the layer {name}: {reason}")]
pub struct LayerError {
    name: String,
    reason: String,
}

/// The layers of one function.
#[derive(Clone, Default)]
pub struct LayerSet {
    /// Each layer with its name.
    pub layers: Vec<(String, Arc<LayerTree>)>,
    /// The name of the layer that the working directory overlays.
    pub working_directory_layer: Option<String>,
}

struct CachedLayer {
    tree: Arc<LayerTree>,
    size: usize,
    last_used: AtomicU64,
}

impl CacheValue for CachedLayer {
    fn size(&self) -> usize {
        self.size
    }
    fn touch(&self, clock: u64) {
        self.last_used.store(clock, Ordering::Relaxed);
    }
    fn last_used(&self) -> u64 {
        self.last_used.load(Ordering::Relaxed)
    }
}

type LayerLoad = Shared<BoxFuture<'static, Result<Arc<LayerTree>, String>>>;

#[derive(Default)]
struct LayerLoads {
    in_flight: HashMap<BlobHash, LayerLoad>,
    /// Includes the layers that were evicted but are still in use.
    completed: HashMap<BlobHash, Weak<LayerTree>>,
}

pub struct LayerCache {
    recent: SizedCache<CachedLayer>,
    loads: Mutex<LayerLoads>,
    source: Arc<dyn ModuleSource>,
    /// The runtime on which layers are fetched and indexed.
    control: Handle,
}

impl LayerCache {
    /// Creates a cache of `limit` bytes.
    pub fn new(source: Arc<dyn ModuleSource>, limit: usize, control: Handle) -> Arc<Self> {
        Arc::new(Self { recent: SizedCache::new(limit), loads: Mutex::default(), source, control })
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
        if let Some(cached) = self.recent.get(&hash) {
            return Ok((name, cached.tree.clone()));
        }
        let load = {
            let mut loads = self.loads.lock();
            if let Some(tree) = loads.completed.get(&hash).and_then(Weak::upgrade) {
                return Ok((name, tree));
            }
            loads.in_flight.entry(hash).or_insert_with(|| self.clone().start(hash)).clone()
        };
        match load.await {
            Ok(tree) => Ok((name, tree)),
            Err(reason) => Err(LayerError { name, reason }),
        }
    }

    fn start(self: Arc<Self>, hash: BlobHash) -> LayerLoad {
        let control = self.control.clone();
        let task = control.spawn(async move {
            let loaded = catch_panic(self.fetch(hash)).await.flatten();
            let mut loads = self.loads.lock();
            loads.in_flight.remove(&hash);
            loads.completed.retain(|_, tree| tree.strong_count() > 0);
            match &loaded {
                Ok(tree) => drop(loads.completed.insert(hash, Arc::downgrade(tree))),
                Err(reason) => tracing::warn!(layer = %hash, reason, "failed to load a layer"),
            }
            loaded
        });
        task.map(|joined| joined.unwrap_or_else(|error| Err(error.to_string()))).boxed().shared()
    }

    async fn fetch(&self, hash: BlobHash) -> Result<Arc<LayerTree>, String> {
        let archive = self.source.fetch_blob(hash).await?;
        let len = archive.len();
        let parsed = self.control.spawn_blocking(move || LayerTree::parse(archive)).await;
        let parsed = parsed.map_err(|error| error.to_string())?;
        let tree = Arc::new(parsed.map_err(|error| error.to_string())?);
        let (size, last_used) = (len + tree.index_size(), AtomicU64::new(0));
        self.recent.put(hash, Arc::new(CachedLayer { tree: tree.clone(), size, last_used }));
        Ok(tree)
    }
}
