//! The windows of a job's ranks on this node, and the resources that they share.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_util::memfd::Memfd;
use faasm_wire::rma::MAX_BATCH_BYTES;
use parking_lot::{Mutex, RwLock};

use super::window::Window;

/// The credit for batches in flight from this node. It is well below the limit of the network's
/// send queues, which also hold the replies.
const BATCH_CREDIT: u64 = 8 << 20;

#[derive(Debug)]
pub struct WindowTable {
    /// By window id and world rank. A window removes itself when it is dropped, so no strong
    /// reference may be dropped while this is locked.
    windows: RwLock<HashMap<(u64, u32), Weak<Window>>>,
    /// The memory of shared windows, by window id.
    files: Mutex<HashMap<u64, Weak<Memfd>>>,
    credit: Arc<ByteBudget>,
}

impl Default for WindowTable {
    fn default() -> Self {
        let credit = ByteBudget::new(BATCH_CREDIT);
        Self { windows: RwLock::default(), files: Mutex::default(), credit }
    }
}

impl WindowTable {
    /// Returns a world rank's part of a window.
    pub fn find(&self, id: u64, rank: u32) -> Option<Arc<Window>> {
        self.windows.read().get(&(id, rank))?.upgrade()
    }

    pub fn all(&self) -> Vec<Arc<Window>> {
        self.windows.read().values().filter_map(Weak::upgrade).collect()
    }

    /// Fails the operations and lock requests that depend on a rank that has exited.
    pub fn on_rank_exit(&self, rank: u32) {
        self.all().iter().for_each(|window| window.on_rank_exit(rank));
    }

    /// Offers the memory of a new shared window to the other ranks, for as long as it is in use.
    pub fn publish_file(&self, id: u64, file: &Arc<Memfd>) {
        let mut files = self.files.lock();
        files.retain(|_, file| file.strong_count() > 0);
        files.insert(id, Arc::downgrade(file));
    }

    pub fn find_file(&self, id: u64) -> Option<Arc<Memfd>> {
        self.files.lock().get(&id)?.upgrade()
    }

    /// Takes the credit for one batch, if there is any.
    pub(super) fn batch_credit(&self) -> Option<ByteShare> {
        self.credit.share(MAX_BATCH_BYTES as u64)
    }

    pub(super) fn insert(&self, id: u64, rank: u32, window: &Arc<Window>) {
        self.windows.write().insert((id, rank), Arc::downgrade(window));
    }

    pub(super) fn remove(&self, id: u64, rank: u32) {
        self.windows.write().remove(&(id, rank));
    }
}
