//! The windows of a job's ranks on this node, and the resources that they share.

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_util::memfd::Memfd;
use faasm_wire::MalformedMessage;
use faasm_wire::mpi::rma::{MAX_BATCH_BYTES, RmaMessageKind};
use parking_lot::{Mutex, RwLock};

/// The credit for batches in flight from this node. It is well below the limit of the network's
/// send queues, which also hold the replies.
const BATCH_CREDIT: u64 = 8 << 20;

/// One rank's part of a window, to which the engine delivers messages and failures.
pub trait RegisteredWindow: Any + Send + Sync {
    /// Returns the window's context, and that of the communicator on which it was created.
    fn contexts(&self) -> (u64, u64);
    /// Handles a message from a world rank on another node.
    fn on_message(
        &self,
        from: u32,
        message: RmaMessageKind,
        body: Bytes,
    ) -> Result<(), MalformedMessage>;
    /// Returns the world rank, if it has operations or lock requests in flight.
    fn busy_origin(&self) -> Option<u32>;

    /// Fails all pending and future operations from and to this rank.
    fn fail(&self, class: i32);
    /// Fails what depends on a world rank that has exited.
    fn on_rank_exit(&self, rank: u32);
}

type WeakWindow = Weak<dyn RegisteredWindow>;

#[derive(Debug)]
pub struct WindowTable {
    /// By window id and world rank. A window removes itself when it is dropped, so no strong
    /// reference may be dropped while this is locked.
    windows: RwLock<HashMap<(u64, u32), WeakWindow>>,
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
    pub fn find(&self, id: u64, rank: u32) -> Option<Arc<dyn RegisteredWindow>> {
        self.windows.read().get(&(id, rank))?.upgrade()
    }

    pub fn all(&self) -> Vec<Arc<dyn RegisteredWindow>> {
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
    pub fn batch_credit(&self) -> Option<ByteShare> {
        self.credit.share(MAX_BATCH_BYTES as u64)
    }

    pub fn insert(&self, id: u64, rank: u32, window: &Arc<impl RegisteredWindow>) {
        self.windows.write().insert((id, rank), Arc::downgrade(window) as WeakWindow);
    }

    pub fn remove(&self, id: u64, rank: u32) {
        self.windows.write().remove(&(id, rank));
    }
}
