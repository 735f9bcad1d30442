//! Snapshots: a function is initialized once, and every call starts from an image of the result.
//!
//! An upload runs a call at [`CallEntry::Initialize`](crate::wire::calls::CallEntry), whose output
//! is the encoded snapshot. A node decodes it once into a [`MemoryImage`], which each instance maps
//! copy-on-write. Such instances come from an engine without a pool, because wasmtime's pools
//! assume that nothing has replaced their mappings.
//!
//! Page faults dominate the cost of a short call, so an instance that terminates normally and has
//! not grown is reset to the snapshot and kept for the same user's next call.
//!
//! | file | responsibility |
//! |---|---|
//! | `exports` | which modules support snapshots, and the host's access to their globals |
//! | `format` | the encoding of a snapshot |
//! | `lifecycle` | which exports an instance calls, and when |
//! | `capture`, `obstacles` | taking a snapshot, and what prevents it |
//! | `restore` | starting an instance from a snapshot, and resetting it |
//! | `idle` | instances between two calls |

mod capture;
mod exports;
mod format;
mod idle;
mod lifecycle;
mod obstacles;
mod restore;

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::runtime::Handle;

pub use exports::{SnapshotExports, export_globals};
pub use idle::IdleInstances;
pub use obstacles::unrestorable_reason;
pub use restore::RestoredState;

use super::cache::{CacheValue, SizedCache};
use super::loader::ModuleLoader;
use super::memory::image::MemoryImage;
use super::module::ReadyModule;
use crate::errno::{CallError, Errno};
use crate::id::BlobHash;
use crate::wire::cipher::{CipherKey, IMAGE_CONTEXT};
use format::DecodedSnapshot;

/// Each cached snapshot counts as at least this many bytes, which limits the descriptors and
/// mappings of the cache.
const MIN_CACHE_WEIGHT: usize = 1 << 20;

/// A snapshot from which instances can start.
pub struct Snapshot {
    /// The module, linked for the engine without a pool.
    pub module: Arc<ReadyModule>,
    /// The user's monotonic clock when the snapshot was taken.
    pub monotonic_ns: u64,
    image: MemoryImage,
    /// The index and the bits of each mutable global.
    globals: Vec<(u32, u128)>,
    /// The address ranges that are free for the host's regions.
    free_ranges: Vec<Range<u64>>,
    last_used: AtomicU64,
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
    cache: SizedCache<Snapshot>,
    /// Makes concurrent calls wait for one download.
    loading: Mutex<HashMap<BlobHash, Weak<tokio::sync::Mutex<()>>>>,
    control: Handle,
}

impl SnapshotLoader {
    /// `cache` is the size of the cache, in bytes.
    pub fn new(modules: Arc<ModuleLoader>, cache: usize, control: Handle) -> Self {
        Self { modules, cache: SizedCache::new(cache), loading: Mutex::default(), control }
    }

    pub fn cached(&self, hash: &BlobHash) -> Option<Arc<Snapshot>> {
        self.cache.get(hash)
    }

    /// Evicts all other snapshots.
    pub fn retain(&self, needed: &HashSet<BlobHash>) {
        self.cache.retain(|hash| needed.contains(hash));
    }

    /// Loads a snapshot of `module`, whose hash is `wasm`.
    pub async fn load(
        &self,
        (hash, image_key): (BlobHash, &str),
        (wasm, module): (BlobHash, &Arc<ReadyModule>),
    ) -> Result<Arc<Snapshot>, CallError> {
        let lock = self.loading_lock(hash);
        let _loading = lock.lock().await;
        if let Some(snapshot) = self.cached(&hash) {
            return Ok(snapshot);
        }
        let bytes = self.modules.fetch_blob(hash).await.map_err(load_error(Errno::Unavailable))?;
        let module = self.modules.without_pool(module).await.map_err(load_error(Errno::Failed))?;
        let key = (!image_key.is_empty()).then(|| image_key.parse::<CipherKey>());
        let prepare = move || {
            let bytes = match key {
                Some(key) => key?.decrypt(IMAGE_CONTEXT, &bytes)?.into(),
                None => bytes,
            };
            let decoded = DecodedSnapshot::decode(&bytes, wasm)?;
            Ok(Arc::new(Snapshot {
                module,
                monotonic_ns: decoded.monotonic_ns,
                image: MemoryImage::new(decoded.memory_size, &decoded.pages)?,
                globals: decoded.globals,
                free_ranges: decoded.free_ranges,
                last_used: AtomicU64::new(0),
            }))
        };
        let prepared: wasmtime::Result<_> =
            self.control.spawn_blocking(prepare).await.map_err(load_error(Errno::Failed))?;
        let snapshot = prepared.map_err(load_error(Errno::Failed))?;
        self.cache.put(hash, snapshot.clone());
        Ok(snapshot)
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
