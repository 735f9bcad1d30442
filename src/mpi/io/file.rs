//! A rank's state of an open file, and independent data access.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use faasm_types::id::NodeId;
use faasm_util::coop::yield_now;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::buffer::BufferStream;
use super::conflicts::UnflushedRanges;
use super::failed_flushes::{FailedFlushes, SharedFileId};
use super::hints::FileHints;
use super::mode::{AccessDirection, AccessMode};
use super::representation::DataRepresentation;
use super::runs::{AccessPacer, RunCursor};
use super::storage::FileStorage;
use super::view::FileView;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::{MemorySpan, RankEndpoint, RankRequest};
use crate::error::{MpiError, Result};
use crate::exchange::{ExchangeGroup, class_of};
use crate::image::persist;
use crate::rma::{CounterLock, SharedCounter};

/// The number of accesses of one rank that may use collective buffering at the same time, which
/// bounds its host memory. Further ones access the file directly.
const MAX_BUFFERED_ACCESSES: usize = 4;

/// What the files of one rank share.
pub struct RankFileActivity {
    /// Counts the writes that ranks on other nodes may read without `MPI_File_sync`.
    pub writes: AtomicU64,
    /// Counts instead those of them that the next collective write need not flush.
    pub deferrable_writes: AtomicU64,
    /// Counts the collective calls that a rank may have entered without flushing such writes.
    pub deferrals: AtomicU64,
    pub buffering_permits: Semaphore,
    failed_flushes: FailedFlushes,
}

impl Default for RankFileActivity {
    fn default() -> Self {
        Self {
            writes: AtomicU64::new(0),
            deferrable_writes: AtomicU64::new(0),
            deferrals: AtomicU64::new(0),
            buffering_permits: Semaphore::new(MAX_BUFFERED_ACCESSES),
            failed_flushes: FailedFlushes::default(),
        }
    }
}

pub struct MpiFile {
    pub endpoint: Arc<RankEndpoint>,
    /// A private duplicate of the communicator that opened it. It holds the file's error handler.
    pub comm: Arc<Communicator>,
    pub storage: FileStorage,
    /// The absolute path at which it was opened.
    pub path: String,
    pub mode: AccessMode,
    /// The shared file pointer, in etypes, and the lock of atomic mode.
    pub shared: SharedCounter,
    /// The first rank of the communicator on each node.
    pub node_leaders: Vec<u32>,
    /// Whether ranks on other nodes may use the file, through this handle or another.
    pub has_remote_users: bool,
    /// Whether collective writes may leave earlier ones unflushed. The same on all ranks.
    pub defers_flushes: bool,
    pub activity: Arc<RankFileActivity>,
    pub state: Mutex<MpiFileState>,
}

pub struct MpiFileState {
    pub view: Arc<FileView>,
    /// The individual file pointer, in etypes.
    pub position: u64,
    pub is_atomic: bool,
    pub hints: FileHints,
    /// Whether there has been a collective write whose flush may be deferred.
    pub has_deferrable_writes: bool,
    /// Whether there has been one since the view was set.
    pub is_view_written: bool,
    /// Whether one has completed since this rank last synchronised the file or published its writes.
    pub has_recent_writes: bool,
    /// Whether the failure of a rank has prevented the recall of such writes.
    pub is_recall_lost: bool,
    /// Used only on the first rank.
    pub unflushed: UnflushedRanges,
    /// The latest non-blocking independent access. Each waits for its predecessor.
    pub last_independent: Option<Arc<RankRequest>>,
    /// The same for collective accesses. They have their own queue, because they depend on other
    /// ranks and must not delay independent ones.
    pub last_collective: Option<Arc<RankRequest>>,
    /// The active split collective: the name of its functions without `_begin` or `_end`.
    pub split: Option<(String, Arc<RankRequest>)>,
}

/// A validated data access.
pub struct FileAccess {
    pub direction: AccessDirection,
    pub span: MemorySpan,
    pub view: Arc<FileView>,
    /// The first byte in the view's stream, from [`FileView::stream_start`].
    pub start: u64,
    /// The number of bytes in the file's representation.
    pub len: u64,
}

impl FileAccess {
    pub(super) fn runs(&self) -> RunCursor {
        self.view.runs(self.start, self.len)
    }

    pub(super) fn stream(&self) -> BufferStream<'_> {
        let is_external = matches!(self.view.representation, DataRepresentation::External32);
        BufferStream::new(&self.span, is_external)
    }
}

impl MpiFile {
    pub fn view(&self) -> Arc<FileView> {
        self.state.lock().view.clone()
    }

    /// Starts a collective call.
    pub fn exchange(&self) -> ExchangeGroup {
        ExchangeGroup::for_comm(&self.endpoint, &self.comm)
    }

    pub fn spans_nodes(&self) -> bool {
        self.node_leaders.len() > 1
    }

    /// Returns the [home](RankEndpoint::home_of) of a rank of the file's group.
    pub fn node_of(&self, rank: u32) -> Option<NodeId> {
        self.endpoint.home_of(self.comm.group.world_rank(rank)?, self.comm.group.members())
    }

    /// Stores this node's writes. After a failure, accesses on other nodes fail until a later flush
    /// of this rank succeeds.
    pub async fn flush(&self) -> Result<()> {
        let regular = self.storage.regular().filter(|_| !self.mode.has(c::MPI_MODE_RDONLY));
        let Some(id) = regular.map(SharedFileId::of) else { return Ok(()) };
        let failures = &self.activity.failed_flushes;
        let earlier = failures.unresolved(id);
        let flushed = self.storage.flush().await;
        match (&flushed, earlier) {
            (Ok(()), Some(earlier)) => failures.resolve(&self.endpoint, id, earlier),
            (Err(error), _) if self.syncs_implicitly() => {
                failures.announce(&self.endpoint, id, class_of(error));
                // This makes the rank try again before its next signal.
                self.activity.writes.fetch_add(1, Ordering::Release);
            }
            _ => {}
        }
        flushed
    }

    /// Whether other nodes still assume that this rank cannot flush the file.
    pub fn has_failed_flush(&self) -> bool {
        let id = self.storage.regular().map(SharedFileId::of);
        id.is_some_and(|id| self.activity.failed_flushes.unresolved(id).is_some())
    }

    /// Fails if writes that should be visible are missing, because their node could not flush them.
    pub fn check_other_nodes(&self) -> Result<()> {
        if self.state.lock().is_recall_lost {
            let reason = "a rank has failed, so recent collective writes to the file may be lost";
            return Err(MpiError::new(c::MPIX_ERR_PROC_FAILED, reason));
        }
        match self.storage.regular().filter(|_| self.syncs_implicitly()) {
            Some(regular) => SharedFileId::of(regular).check_other_nodes(&self.endpoint),
            None => Ok(()),
        }
    }

    /// Flushes on behalf of a call that has nothing to do with this node's writes. After a failure
    /// the data stays dirty, and the next write, sync or close of the file reports the error.
    pub async fn publish(&self) {
        drop(self.flush().await);
    }

    /// Whether writes are flushed before the rank signals others, and reads refresh the cache.
    pub fn syncs_implicitly(&self) -> bool {
        self.has_remote_users && self.state.lock().hints.implicit_sync
    }

    /// Waits for the non-blocking accesses that were started so far.
    pub async fn wait_for_pending(&self) {
        let pending = {
            let state = self.state.lock();
            [state.last_independent.clone(), state.last_collective.clone()]
        };
        for request in pending.into_iter().flatten() {
            request.done().await;
        }
    }

    /// Returns the size, including what other nodes have stored.
    pub async fn size(&self) -> Result<u64> {
        self.check_other_nodes()?;
        self.storage.refresh().await?;
        Ok(self.storage.size())
    }

    /// Performs an independent access, and returns the number of buffer bytes transferred.
    pub async fn access(&self, access: &FileAccess) -> Result<u64> {
        if access.len == 0 {
            return Ok(0);
        }
        let lock = self.begin_access(access.direction).await?;
        let transferred = self.transfer(access).await;
        let ended = self.end_access(access.direction, lock).await;
        transferred.and_then(|bytes| ended.map(|()| bytes))
    }

    /// Takes the lock of atomic mode, and refreshes the cache if a read needs that.
    pub async fn begin_access(&self, direction: AccessDirection) -> Result<Option<CounterLock>> {
        self.check_other_nodes()?;
        let is_atomic = self.state.lock().is_atomic;
        let lock = if is_atomic { Some(self.shared.lock().await?) } else { None };
        let may_be_stale = (is_atomic && self.spans_nodes()) || self.syncs_implicitly();
        if direction == AccessDirection::Read && may_be_stale {
            self.storage.refresh().await?;
        }
        Ok(lock)
    }

    /// In atomic mode, stores a write before it releases the lock.
    pub async fn end_access(
        &self,
        direction: AccessDirection,
        lock: Option<CounterLock>,
    ) -> Result<()> {
        if direction == AccessDirection::Read {
            return Ok(());
        }
        if lock.is_some() && self.spans_nodes() {
            return self.flush().await;
        }
        if self.syncs_implicitly() {
            self.activity.writes.fetch_add(1, Ordering::Release);
        }
        self.storage.check_writeback()
    }

    /// Copies between the buffer and this node's cache. A read stops at the end of the file.
    pub async fn transfer(&self, access: &FileAccess) -> Result<u64> {
        let (mut runs, mut stream) = (access.runs(), access.stream());
        let (mut data, mut pacer) = (Vec::new(), AccessPacer::default());
        let is_write = access.direction == AccessDirection::Write;
        while let Some(group) = runs.next_group()? {
            data.resize(group.bytes() as usize, 0);
            if is_write {
                stream.produce(&mut data)?;
            }
            let len = group.len as usize;
            for index in 0..group.count {
                let (offset, at) = (group.offset_of(index), index as usize * len);
                if is_write {
                    self.storage.write(offset, &data[at..at + len]).await?;
                } else {
                    let count = self.storage.read(offset, &mut data[at..at + len]).await?;
                    if count < len {
                        stream.consume(&data[..at + count])?;
                        return Ok(stream.transferred());
                    }
                }
                if pacer.is_due(group.len) {
                    yield_now().await;
                }
            }
            if !is_write {
                stream.consume(&data)?;
            }
        }
        Ok(stream.transferred())
    }
}

// At a checkpoint, all accesses are complete and all writes have been flushed.
persist! {
    struct RankFileActivity { writes, deferrable_writes, deferrals }
    rebuilt { buffering_permits: Semaphore::new(MAX_BUFFERED_ACCESSES), failed_flushes }
}
persist! {
    struct MpiFile {
        endpoint, comm, storage, path, mode, shared, node_leaders, has_remote_users, defers_flushes,
        activity, state,
    }
    if |it| it.node_leaders.iter().all(|rank| *rank < it.comm.group.size())
}
persist! {
    struct MpiFileState {
        view, position, is_atomic, hints, has_deferrable_writes, is_view_written, has_recent_writes,
        is_recall_lost, split,
    }
    rebuilt { unflushed, last_independent, last_collective }
}
