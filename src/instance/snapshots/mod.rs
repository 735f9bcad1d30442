//! Snapshots: a function is initialized once, and every call starts from an image of the result.
//!
//! An upload runs a call at [`CallEntry::Initialize`](faasm_wire::calls::CallEntry), whose output
//! is the encoded snapshot. A node decodes it once into a [`MemoryImage`], which each instance maps
//! copy-on-write. Such instances come from an engine without a pool, because wasmtime's pools
//! assume that nothing has replaced their mappings.
//!
//! Page faults dominate the cost of a short call, so an instance that terminates normally and has
//! not grown is reset to the snapshot and kept for the same user's next call.
//!
//! | file | responsibility |
//! |---|---|
//! | `exports` | the host's access to a module's initializers and globals |
//! | `format` | the encoding of a snapshot |
//! | `lifecycle` | which exports an instance calls, and when |
//! | `capture`, `obstacles` | taking a snapshot, and what prevents it |
//! | `restore` | starting an instance from a snapshot, and resetting it |
//! | `cache` | which images stay in memory |
//! | `idle` | instances between two calls |

mod cache;
mod capture;
mod exports;
mod format;
mod idle;
mod lifecycle;
mod obstacles;
mod restore;

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Once, Weak};

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::BlobHash;
use faasm_util::budget::ByteShare;
use faasm_wire::cipher::{CipherKey, IMAGE_CONTEXT};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::cache::CacheValue;
use super::loader::ModuleLoader;
use super::memory::image::{IMAGE_PAGE, MemoryImage};
use super::memory::image_layout::ImageLayout;
use super::module::ReadyModule;
pub use cache::SnapshotCache;
pub use exports::SnapshotExports;
use format::DecodedSnapshot;
pub use idle::IdleInstances;
pub use obstacles::unrestorable_reason;
pub use restore::RestoredState;

/// Each cached snapshot counts as at least this many bytes, which limits the descriptors and
/// mappings of the cache.
const MIN_CACHE_WEIGHT: usize = 1 << 20;

/// A snapshot from which instances can start.
pub struct Snapshot {
    /// The module, linked for the engine without a pool.
    pub module: Arc<ReadyModule>,
    /// The user's monotonic clock when the snapshot was taken.
    pub monotonic_ns: u64,
    /// Completes when the node's clock has advanced to `monotonic_ns`.
    pub clock_observed: Once,
    image: MemoryImage,
    /// The index and the bits of each mutable global.
    globals: Vec<(u32, u128)>,
    /// The address ranges that are free for the host's regions.
    free_ranges: Vec<Range<u64>>,
    last_used: AtomicU64,
    /// Whether it has left the cache, so that idle instances must not keep it.
    is_evicted: AtomicBool,
    _memory: ByteShare,
}

impl CacheValue for Snapshot {
    fn size(&self) -> usize {
        self.image.file_size().max(MIN_CACHE_WEIGHT)
    }
    fn touch(&self, clock: u64) {
        self.last_used.store(clock, Ordering::Relaxed);
    }
    fn last_used(&self) -> u64 {
        self.last_used.load(Ordering::Relaxed)
    }
}

/// Loads and caches snapshots.
pub struct SnapshotLoader {
    modules: Arc<ModuleLoader>,
    cache: Arc<SnapshotCache>,
    /// Makes concurrent calls wait for one download.
    loading: Mutex<HashMap<BlobHash, Weak<tokio::sync::Mutex<()>>>>,
    control: Handle,
}

impl SnapshotLoader {
    pub fn new(modules: Arc<ModuleLoader>, cache: Arc<SnapshotCache>, control: Handle) -> Self {
        Self { modules, cache, loading: Mutex::default(), control }
    }

    pub fn cached(&self, hash: &BlobHash) -> Option<Arc<Snapshot>> {
        self.cache.get(hash)
    }

    /// Evicts all other snapshots.
    pub fn retain(&self, needed: &HashSet<BlobHash>) {
        self.cache.retain(needed);
    }

    /// Loads a snapshot of `module`, whose hash is `wasm`.
    pub async fn load(
        &self,
        (hash, image_key): (BlobHash, &str),
        (wasm, module): (BlobHash, &Arc<ReadyModule>),
    ) -> Result<Arc<Snapshot>, CallError> {
        let loading = self.loading_lock(hash).lock_owned().await;
        if let Some(snapshot) = self.cached(&hash) {
            return Ok(snapshot);
        }
        let cache = self.cache.clone();
        let in_use = self.control.spawn_blocking(move || cache.readmit(hash)).await;
        if let Some(snapshot) = in_use.map_err(load_error(Errno::Failed))? {
            return Ok(snapshot);
        }
        let bytes = self.modules.fetch_blob(hash).await.map_err(load_error(Errno::Unavailable))?;
        let module = self.modules.without_pool(module).await.map_err(load_error(Errno::Failed))?;
        let key = (!image_key.is_empty()).then(|| image_key.parse::<CipherKey>());
        let key = key.transpose().map_err(load_error(Errno::Failed))?;
        let cache = self.cache.clone();
        let prepare = move || {
            // This continues if the call is cancelled, and no other call may build the same image.
            let _loading = loading;
            let mut bytes = bytes;
            if let Some(key) = key {
                let plain = key.decrypt(IMAGE_CONTEXT, &bytes);
                bytes = plain.map_err(load_error(Errno::Failed))?.into();
            }
            let decoded =
                DecodedSnapshot::decode(&bytes, wasm).map_err(load_error(Errno::Failed))?;
            let layout =
                ImageLayout::new(decoded.pages.iter().map(|(index, _)| index * IMAGE_PAGE));
            let memory = cache.reserve(layout.file_size().max(MIN_CACHE_WEIGHT))?;
            let image = MemoryImage::new(decoded.memory_size, layout, &decoded.pages);
            let snapshot = Arc::new(Snapshot {
                module,
                monotonic_ns: decoded.monotonic_ns,
                clock_observed: Once::new(),
                image: image.map_err(load_error(Errno::Failed))?,
                globals: decoded.globals,
                free_ranges: decoded.free_ranges,
                last_used: AtomicU64::new(0),
                is_evicted: AtomicBool::new(false),
                _memory: memory,
            });
            cache.insert(hash, &snapshot);
            Ok(snapshot)
        };
        self.control.spawn_blocking(prepare).await.map_err(load_error(Errno::Failed))?
    }

    fn loading_lock(&self, hash: BlobHash) -> Arc<tokio::sync::Mutex<()>> {
        let mut loading = self.loading.lock();
        loading.retain(|_, lock| lock.strong_count() > 0);
        let lock = loading.get(&hash).and_then(Weak::upgrade).unwrap_or_default();
        loading.insert(hash, Arc::downgrade(&lock));
        lock
    }
}

fn load_error<E: std::fmt::Display>(code: Errno) -> impl FnOnce(E) -> CallError {
    move |error| CallError::new(code, format!("failed to load the function's snapshot: {error}"))
}
