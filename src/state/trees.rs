//! The file trees that are mounted on this node.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

use super::given::KeptContents;
use super::global::GlobalTier;
use super::setup::State;
use super::stream::ValueDoor;
use super::tree_log::{StoredTreeLog, delete_all};
use crate::budget::ByteBudget;
use crate::files::log::GivenContents;
use crate::files::{FileTrees, TreeMount};
use crate::id::{CallId, Name};
use crate::telemetry::allocator;
use crate::wire::shards::{FILES, StateKey};
use crate::wire::state::ListValues;

/// How long an unused tree stays mounted, so that its user's next call need not load it again.
const IDLE: Duration = Duration::from_secs(60);
/// Above this number of mounted trees, unused ones are evicted immediately.
const MAX_IDLE: usize = 1_000;
/// Threads for all trees: with two, the compaction of one tree does not stop the others.
const THREADS: usize = 2;
/// The name of the tree that holds a user's own files.
pub(super) const HOME: &str = "home";
const LIST: Duration = Duration::from_secs(15);
pub(super) const PAGE: u32 = 1_000;

/// A tree, and when it was last requested.
type KnownTree = (Arc<TreeMount>, Instant);

/// Mounts file trees that are stored in the state.
pub struct StateTrees {
    state: State,
    budget: Arc<ByteBudget>,
    known: Mutex<HashMap<(Name, String), KnownTree>>,
    /// Applies and compacts the logs of trees, which can take too long for the control runtime.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl Drop for StateTrees {
    fn drop(&mut self) {
        // The last handle may be dropped by a task, where waiting for threads is not allowed.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl StateTrees {
    /// Cached file data is charged to `budget`. Fails if the threads cannot be started.
    pub fn new(state: State, budget: Arc<ByteBudget>) -> std::io::Result<Arc<Self>> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(THREADS).thread_name("files").enable_all().build()?;
        let (known, handle) = (Mutex::default(), runtime.handle().clone());
        let trees = Arc::new(Self { state, budget, known, runtime: Some(runtime), handle });
        allocator::release_periodically(&trees.handle, &trees.handle);
        let weak = Arc::downgrade(&trees);
        trees.handle.spawn(async move {
            loop {
                tokio::time::sleep(IDLE / 4).await;
                let Some(trees) = weak.upgrade() else { return };
                trees.evict(IDLE);
            }
        });
        Ok(trees)
    }

    /// Unmounts the trees that have been unused for `idle` and have no pending work.
    fn evict(&self, idle: Duration) {
        let is_unused = |(mount, used): &KnownTree| {
            used.elapsed() >= idle && Arc::strong_count(mount) == 1 && !mount.has_work()
        };
        let unused: Vec<_> = self.known.lock().extract_if(|_, tree| is_unused(tree)).collect();
        // Freeing a large tree takes time, so it happens without the lock, and not on this thread.
        self.handle.spawn(async move { drop(unused) });
    }

    /// Lists keys on the shards that this node serves.
    pub(super) async fn own_values(&self, list: ListValues) -> Vec<StateKey> {
        self.state.own_values(list).await.into_iter().map(|value| value.key).collect()
    }

    pub(super) fn global(&self) -> Arc<dyn GlobalTier> {
        self.state.global()
    }

    fn tree(&self, user: &Name, tree: String, is_job: bool) -> Arc<TreeMount> {
        let now = Instant::now();
        if self.known.lock().len() > MAX_IDLE {
            self.evict(Duration::ZERO);
        }
        let mut known = self.known.lock();
        let of = (user.clone(), tree.clone());
        if known.get(&of).is_some_and(|(mount, _)| mount.is_broken()) {
            known.remove(&of);
        }
        let (mount, used) = known.entry(of).or_insert_with(|| {
            let (global, sessions) = (self.state.global(), self.state.sessions());
            let log = StoredTreeLog::new(global, sessions, (user.to_string(), tree));
            let given = || Arc::new(KeptContents::new(self.state.clone(), user.to_string()));
            let given = is_job.then(|| given() as Arc<dyn GivenContents>);
            (TreeMount::of_job(Arc::new(log), given, self.budget.clone(), &self.handle), now)
        });
        *used = now;
        mount.clone()
    }
}

fn of_job(job: CallId, epoch: u32) -> String {
    format!("job-{job}-{epoch}")
}

impl FileTrees for StateTrees {
    fn of_user(&self, user: &Name) -> Arc<TreeMount> {
        self.tree(user, HOME.to_owned(), false)
    }

    fn of_job(&self, user: &Name, job: CallId, epoch: u32) -> Arc<TreeMount> {
        self.tree(user, of_job(job, epoch), true)
    }

    fn forget_job(&self, user: &Name, (job, epoch): (CallId, u32), had_files: bool) {
        let tree = of_job(job, epoch);
        self.known.lock().remove(&(user.clone(), tree.clone()));
        if had_files {
            self.handle.spawn(remove(
                self.state.clone(),
                user.to_string(),
                format!("{FILES}{tree}/"),
            ));
        }
    }
}

/// Deletes the values of a job's tree. A second pass finds those that other nodes were still
/// writing.
async fn remove(state: State, user: String, prefix: String) {
    for pause in [Duration::ZERO, IDLE] {
        tokio::time::sleep(pause).await;
        let mut after: Option<StateKey> = None;
        loop {
            let list = ListValues { user: user.clone(), prefix: prefix.clone(), after, most: PAGE };
            let (some, _) = state.list(list, Instant::now() + LIST).await;
            after = some.last().map(|last| last.key.clone());
            if after.is_none() {
                break;
            }
            let values = some.into_iter().map(|value| ValueDoor::new(state.global(), value.key));
            // The sweep deletes any that remain.
            delete_all(values.collect()).await;
        }
    }
}
