//! Loads snapshots, and holds one image for each hash, within the node's budget for snapshots.
//!
//! The guaranteed part of the budget is an LRU cache. Evicting a snapshot drops its idle instances,
//! so that only running calls keep it. Until they complete, it stays charged and can be found again.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};

use faasm_cipher::{CipherKey, IMAGE_CONTEXT};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::BlobHash;
use faasm_util::budget::{ByteBudget, ByteShare};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::FunctionSnapshot;
use super::format::DecodedFunctionSnapshot;
use super::idle::IdleInstances;
use crate::cache::{LoadingCache, SharedLoad};
use crate::loader::ModuleLoader;
use crate::memory::files::no_descriptor_error;
use crate::memory::image::{IMAGE_PAGE, MemoryImage};
use crate::memory::image_layout::ImageLayout;
use crate::module::ReadyModule;
use crate::termination::process_limit_error;

/// Each cached snapshot counts as at least this many bytes, which limits the mappings of the cache.
const MIN_CACHE_WEIGHT: usize = 1 << 20;

/// All methods except [`Self::get`] and [`Self::load`] may block while they free memory.
pub struct FunctionSnapshotCache {
    recent: Arc<LoadingCache<FunctionSnapshot, CallError>>,
    /// Keeps an outdated view of the cache from overwriting a newer one.
    releasing: Mutex<()>,
    modules: Arc<ModuleLoader>,
    budget: Arc<ByteBudget>,
    /// One permit per image.
    descriptors: Arc<Semaphore>,
    idle: Arc<IdleInstances>,
    control: Handle,
}

impl FunctionSnapshotCache {
    pub fn new(
        modules: Arc<ModuleLoader>,
        budget: Arc<ByteBudget>,
        max_images: usize,
        idle: Arc<IdleInstances>,
        control: Handle,
    ) -> Arc<Self> {
        let recent = LoadingCache::new(budget.guaranteed() as usize, control.clone(), failed);
        let descriptors = Arc::new(Semaphore::new(max_images));
        Arc::new(Self {
            recent,
            releasing: Mutex::default(),
            modules,
            budget,
            descriptors,
            idle,
            control,
        })
    }

    pub fn get(&self, hash: &BlobHash) -> Option<Arc<FunctionSnapshot>> {
        self.recent.get(hash)
    }

    /// Loads a snapshot of `module`, whose hash is `wasm`.
    pub fn load(
        self: &Arc<Self>,
        (hash, image_key): (BlobHash, &str),
        (wasm, module): (BlobHash, Arc<ReadyModule>),
    ) -> SharedLoad<FunctionSnapshot, CallError> {
        let key = (!image_key.is_empty()).then(|| image_key.parse::<CipherKey>().map_err(failed));
        let (this, control) = (self.clone(), self.control.clone());
        self.recent.load(hash, async move {
            let cache = this.clone();
            let in_use = control.spawn_blocking(move || cache.readmit(hash)).await;
            if let Some(snapshot) = in_use.map_err(failed)? {
                return Ok(snapshot);
            }
            let bytes = this.modules.fetch_blob(hash).await;
            let mut bytes = bytes.map_err(|error| load_error(Errno::Unavailable, error))?;
            let module = this.modules.without_pool(&module).await.map_err(failed)?;
            let prepare = move || {
                if let Some(key) = key.transpose()? {
                    bytes = key.decrypt(IMAGE_CONTEXT, &bytes).map_err(failed)?.into();
                }
                this.build(
                    hash,
                    DecodedFunctionSnapshot::decode(&bytes, wasm).map_err(failed)?,
                    module,
                )
            };
            control.spawn_blocking(prepare).await.map_err(failed)?
        })
    }

    fn build(
        &self,
        hash: BlobHash,
        decoded: DecodedFunctionSnapshot<'_>,
        module: Arc<ReadyModule>,
    ) -> Result<Arc<FunctionSnapshot>, CallError> {
        let layout = ImageLayout::new(decoded.pages.iter().map(|(index, _)| index * IMAGE_PAGE));
        let memory = self.reserve(layout.file_size().max(MIN_CACHE_WEIGHT))?;
        let descriptor = self.reserve_descriptor()?;
        let image = MemoryImage::new(decoded.memory_size, layout, &decoded.pages);
        let snapshot = Arc::new(FunctionSnapshot {
            module,
            monotonic_ns: decoded.monotonic_ns,
            clock_observed: Once::new(),
            image: image.map_err(|it| process_limit_error(&it).unwrap_or_else(|| failed(it)))?,
            globals: decoded.globals,
            free_ranges: decoded.free_ranges,
            is_evicted: AtomicBool::new(false),
            _memory: memory,
            _descriptor: descriptor,
        });
        self.insert(hash, &snapshot);
        Ok(snapshot)
    }

    /// Caches an evicted snapshot again, if a call still uses it.
    fn readmit(&self, hash: BlobHash) -> Option<Arc<FunctionSnapshot>> {
        let snapshot = self.recent.get_loaded(&hash)?;
        self.insert(hash, &snapshot);
        Some(snapshot)
    }

    /// Reserves the memory for a new image, after evicting the images that it displaces.
    fn reserve(&self, bytes: usize) -> Result<ByteShare, CallError> {
        self.recent.evict_for(bytes);
        self.release_evicted();
        self.budget.share(bytes as u64).ok_or_else(|| {
            let detail = format!(
                "the function's snapshot needs {bytes} bytes, but the node has only {} free for \
                 snapshots; try again when fewer calls are running, or give the node more memory",
                self.budget.available()
            );
            CallError::new(Errno::NoMem, detail)
        })
    }

    /// Reserves the descriptor for a new image, evicting others if necessary.
    fn reserve_descriptor(&self) -> Result<OwnedSemaphorePermit, CallError> {
        loop {
            if let Ok(permit) = self.descriptors.clone().try_acquire_owned() {
                return Ok(permit);
            }
            if !self.recent.evict_oldest(|_| true) {
                return Err(no_descriptor_error("the snapshots of running calls"));
            }
            self.release_evicted();
        }
    }

    fn insert(&self, hash: BlobHash, snapshot: &Arc<FunctionSnapshot>) {
        self.recent.put(hash, snapshot.clone(), snapshot.image.file_size().max(MIN_CACHE_WEIGHT));
        self.release_evicted();
    }

    /// Evicts all other snapshots.
    pub fn retain(&self, needed: &HashSet<BlobHash>) {
        self.recent.retain(|hash| needed.contains(hash));
        self.release_evicted();
    }

    /// Must follow every change of `recent`.
    fn release_evicted(&self) {
        let _releasing = self.releasing.lock();
        for (snapshot, is_evicted) in self.recent.all_loaded() {
            snapshot.is_evicted.store(is_evicted, Ordering::Relaxed);
        }
        self.idle.drop_evicted();
    }
}

fn load_error(code: Errno, error: impl std::fmt::Display) -> CallError {
    CallError::new(code, format!("failed to load the function's snapshot: {error}"))
}

fn failed(error: impl std::fmt::Display) -> CallError {
    load_error(Errno::Failed, error)
}
