//! A node's handle of a file tree. A shared tree is kept in step with its log; a private tree has
//! no log and exists only in this node's memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Mutex as AsyncMutex, Notify, Semaphore, mpsc};

use super::applied::MountState;
use super::change::{Inode, PieceId};
use super::commit::{self, QueuedChanges};
use super::copy::CopiedBytes;
use super::error::FileError;
use super::file::{FileAbout, FileCopy};
use super::given::GivenParts;
use super::log::{GivenContents, TreeLog};
use super::nearby::NearbyBytes;
use super::notice::FirstChange;
use super::refresh::{self, RefreshState};
use super::tree::FileTree;
use super::upkeep;
use crate::actor::catch_panic;
use crate::budget::ByteBudget;

/// Further callers wait until the commit queue has capacity (backpressure).
const MAX_QUEUED: usize = 1_024;
/// Flushes that may hold the data of a piece in memory at the same time.
const MAX_UPLOADS: usize = 4;

/// A tree that is in use on this node. Dropping the last handle stops its background tasks.
pub struct TreeMount {
    pub(super) log: Option<Arc<dyn TreeLog>>,
    /// Runs the background tasks and the flushes of a tree that has a log.
    pub(super) runtime: Option<Handle>,
    pub(super) queue: Option<mpsc::Sender<QueuedChanges>>,
    pub(super) state: Mutex<MountState>,
    pub(super) budget: Arc<ByteBudget>,
    pub(super) refreshes: RefreshState,
    /// Held while this node compacts the log.
    pub(super) compacting: AsyncMutex<()>,
    /// Bounds the memory of flushes.
    pub(super) uploads: Semaphore,
    /// Wakes lock waiters when this node releases a lock.
    pub(super) unlocked: Notify,
    /// A background task panicked.
    broken: AtomicBool,
    pub first_change: FirstChange,
    /// Present for the tree of a job.
    pub(super) given: Option<GivenParts>,
    pub(super) nearby: Mutex<NearbyBytes>,
}

impl TreeMount {
    /// An empty private tree. Written data is charged to the budget.
    pub fn in_memory(budget: Arc<ByteBudget>) -> Arc<Self> {
        Arc::new(Self::new(budget))
    }

    /// A shared tree. Nothing is read before the first [`refresh`](Self::refresh). The runtime
    /// needs timers, and must tolerate tasks that compute for a while.
    pub fn with_log(log: Arc<dyn TreeLog>, budget: Arc<ByteBudget>, runtime: &Handle) -> Arc<Self> {
        Self::of_job(log, None, budget, runtime)
    }

    /// Like [`with_log`](Self::with_log), with a content cache for the lazy files of a job.
    pub fn of_job(
        log: Arc<dyn TreeLog>,
        given: Option<Arc<dyn GivenContents>>,
        budget: Arc<ByteBudget>,
        runtime: &Handle,
    ) -> Arc<Self> {
        let (queue, queued) = mpsc::channel(MAX_QUEUED);
        let (questions, asked) = mpsc::channel(1);
        let mount = Arc::new(Self {
            log: Some(log),
            runtime: Some(runtime.clone()),
            queue: Some(queue),
            refreshes: RefreshState::new(Some(questions)),
            given: given.map(GivenParts::new),
            ..Self::new(budget)
        });
        let weak = || Arc::downgrade(&mount);
        mount.supervise(runtime, commit::commit_queued(weak(), queued));
        mount.supervise(runtime, refresh::answer_questions(weak(), asked));
        mount.supervise(runtime, upkeep::flush_and_evict(weak()));
        mount.supervise(runtime, upkeep::reclaim_storage(weak()));
        mount
    }

    fn new(budget: Arc<ByteBudget>) -> Self {
        Self {
            log: None,
            runtime: None,
            queue: None,
            state: Mutex::default(),
            budget,
            refreshes: RefreshState::new(None),
            compacting: AsyncMutex::default(),
            uploads: Semaphore::new(MAX_UPLOADS),
            unlocked: Notify::new(),
            broken: AtomicBool::new(false),
            first_change: FirstChange::default(),
            given: None,
            nearby: Mutex::default(),
        }
    }

    /// Spawns a background task. If it panics, everything that waits for the mount fails at once.
    fn supervise(
        self: &Arc<Self>,
        runtime: &Handle,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let mount = Arc::downgrade(self);
        runtime.spawn(async move {
            if catch_panic(task).await.is_err()
                && let Some(mount) = mount.upgrade()
            {
                tracing::error!(
                    "a task of a file tree panicked; calls that use the tree will fail"
                );
                mount.broken.store(true, Ordering::Release);
                mount.state.lock().waiting.clear();
                mount.refreshes.fail_all();
            }
        });
    }

    /// Runs `work` to completion on the mount's runtime, even if the caller is cancelled.
    pub async fn uninterrupted<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, FileError>> + Send + 'static,
    ) -> Result<T, FileError> {
        let Some(runtime) = &self.runtime else { return work.await };
        runtime.spawn(work).await.unwrap_or(Err(FileError::Unavailable))
    }

    /// Whether a panic has made the mount unusable, so that it has to be replaced.
    pub fn is_broken(&self) -> bool {
        self.broken.load(Ordering::Acquire)
    }

    /// Whether the mount still has data to store or storage to reclaim.
    pub fn has_work(&self) -> bool {
        let state = self.state.lock();
        state.followed.tree.has_orphans()
            || state.may_have_garbage
            || state.copies.values().any(|copy| copy.is_unsent())
    }

    /// Runs `f` on this node's view of the tree, under its lock and without a refresh.
    pub fn look<T>(&self, look: impl FnOnce(&FileTree) -> T) -> T {
        look(&self.state.lock().followed.tree)
    }

    /// The storage that is still in use: the oldest log from which a node may start, and the
    /// pieces.
    pub async fn needs(&self) -> Result<(u64, BTreeSet<PieceId>), FileError> {
        self.refresh().await?;
        // A node that dies during compaction leaves the pointer at the log before the newest.
        let first = self.keeper()?.newest().await?;
        let state = self.state.lock();
        let pieces = state.followed.tree.usage().pieces().map(|(piece, _)| piece);
        Ok((first.min(state.followed.log()), pieces.collect()))
    }

    pub fn budget(&self) -> &Arc<ByteBudget> {
        &self.budget
    }

    /// Whether the tree has no log, and is therefore visible only on this node.
    pub fn is_private(&self) -> bool {
        self.log.is_none()
    }

    /// Fails if the tree is private or the mount is broken.
    pub(super) fn keeper(&self) -> Result<&Arc<dyn TreeLog>, FileError> {
        self.log.as_ref().filter(|_| !self.is_broken()).ok_or(FileError::Unavailable)
    }

    /// Closes a file. In a private tree, this frees the unlinked files that are no longer open.
    pub fn let_go(&self, file: Arc<FileCopy>) {
        drop(file);
        if self.is_private() {
            self.state.lock().drop_unnamed();
        }
    }

    /// Opens a regular file, and returns this node's cache entry for it.
    pub fn file(&self, number: Inode) -> Result<Arc<FileCopy>, FileError> {
        let mut state = self.state.lock();
        if let Some(copy) = state.copies.get(&number) {
            copy.idle.store(0, Ordering::Relaxed);
            return Ok(copy.clone());
        }
        let len = state.followed.tree.extents(number)?.size;
        let bytes = match self.is_private() {
            true => CopiedBytes::own(Bytes::new(), self.budget.clone()),
            false => CopiedBytes::of(len, self.budget.clone()),
        };
        let copy = Arc::new(FileCopy::new(number, bytes));
        state.copies.insert(number, copy.clone());
        Ok(copy)
    }

    /// Sets the content of a new file in a private tree, without charging it to the budget.
    pub fn give(&self, number: Inode, bytes: Bytes) {
        let copy = FileCopy::new(number, CopiedBytes::own(bytes, self.budget.clone()));
        self.state.lock().copies.insert(number, Arc::new(copy));
    }

    /// The metadata of an entry, including this node's unflushed writes.
    pub fn about(&self, number: Inode) -> Result<FileAbout, FileError> {
        let state = self.state.lock();
        let mut about = FileAbout::of(number, state.followed.tree.entry(number)?);
        if let Some(copy) = state.copies.get(&number) {
            about.see(&copy.bytes.lock());
        }
        Ok(about)
    }
}
