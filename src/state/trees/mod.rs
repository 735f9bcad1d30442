//! Stores file trees in the state, and tracks those that are mounted on this node.
//!
//! | Modules | Purpose |
//! |---|---|
//! | `log`, `values` | The log and the pieces of a tree, and the names of their values |
//! | `content_cache` | Uploaded files, by their hash |
//! | `pins`, `sweep` | Garbage collection |
//! | `repair`, `rollback` | Recovery from lost shards, and rollback to a job's checkpoint |

mod content_cache;
#[cfg(test)]
mod lazy_upload_tests;
pub(crate) mod log;
mod pins;
pub mod repair;
mod rollback;
#[cfg(test)]
mod sim;
pub mod sweep;
mod values;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_files::log::ContentCache;
use faasm_files::{FileTrees, TreeMount};
use faasm_telemetry::allocator;
use faasm_types::id::{CallId, Name};
use faasm_util::budget::ByteBudget;
use faasm_wire::state::ListValues;
use faasm_wire::state::shards::{FILE_KEY_PREFIX, StateKey};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

use self::content_cache::StoredContentCache;
use self::log::StoredTreeLog;
use self::rollback::{KeyLister, StoredRollback, attempt_tree_name};
use self::values::{HOME, delete_all};
use crate::global::GlobalTier;
use crate::setup::State;
use crate::stream::GlobalValue;

/// How long an unused tree stays mounted, so that its user's next call need not load it again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Above this number of mounted trees, unused ones are evicted immediately.
const MAX_IDLE_TREES: usize = 1_000;
/// Threads for all trees: with two, the compaction of one tree does not stop the others.
const THREADS: usize = 2;
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
/// A job that restarts waits for this listing, which only serves to free storage early.
const RESTART_LIST_TIMEOUT: Duration = Duration::from_millis(500);
pub(super) const PAGE_SIZE: u32 = 1_000;

/// A tree, and when it was last requested.
type MountedTree = (Arc<TreeMount>, Instant);

/// Mounts file trees that are stored in the state.
pub struct StateTrees {
    state: State,
    budget: Arc<ByteBudget>,
    mounted: Mutex<HashMap<(Name, String), MountedTree>>,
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
        let (mounted, handle) = (Mutex::default(), runtime.handle().clone());
        let trees = Arc::new(Self { state, budget, mounted, runtime: Some(runtime), handle });
        allocator::release_periodically(&trees.handle, &trees.handle);
        let weak = Arc::downgrade(&trees);
        trees.handle.spawn(async move {
            loop {
                tokio::time::sleep(IDLE_TIMEOUT / 4).await;
                let Some(trees) = weak.upgrade() else { return };
                trees.evict(IDLE_TIMEOUT);
            }
        });
        Ok(trees)
    }

    /// Unmounts the trees that have been unused for `idle` and have no pending work.
    fn evict(&self, idle: Duration) {
        let is_unused = |(mount, last_used): &MountedTree| {
            last_used.elapsed() >= idle && Arc::strong_count(mount) == 1 && !mount.has_work()
        };
        let unused: Vec<_> = self.mounted.lock().extract_if(|_, tree| is_unused(tree)).collect();
        // Freeing a large tree takes time, so it happens without the lock, and not on this thread.
        self.handle.spawn(async move { drop(unused) });
    }

    /// Lists keys on the shards that this node serves.
    pub(super) async fn list_served(&self, list: ListValues) -> Vec<StateKey> {
        self.state.list_served(list).await.into_iter().map(|value| value.key).collect()
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn global(&self) -> Arc<dyn GlobalTier> {
        self.state.global()
    }

    fn tree(&self, user: &Name, tree: String, is_job: bool) -> Arc<TreeMount> {
        self.get_or_mount(user, &tree, || {
            let (global, sessions) = (self.state.global(), self.state.sessions());
            let log = StoredTreeLog::new(global, sessions, (user.to_string(), tree.clone()));
            let new_cache =
                || Arc::new(StoredContentCache::new(self.state.clone(), user.to_string()));
            let cache = is_job.then(|| new_cache() as Arc<dyn ContentCache>);
            TreeMount::with_content_cache(Arc::new(log), cache, self.budget.clone(), &self.handle)
        })
    }

    fn get_or_mount(
        &self,
        user: &Name,
        tree: &str,
        mount: impl FnOnce() -> Arc<TreeMount>,
    ) -> Arc<TreeMount> {
        let now = Instant::now();
        if self.mounted.lock().len() > MAX_IDLE_TREES {
            self.evict(Duration::ZERO);
        }
        let mut mounted = self.mounted.lock();
        let key = (user.clone(), tree.to_owned());
        if mounted.get(&key).is_some_and(|(mount, _)| mount.is_broken()) {
            mounted.remove(&key);
        }
        let (mount, last_used) = mounted.entry(key).or_insert_with(|| (mount(), now));
        *last_used = now;
        mount.quota.get_or_init(|| self.state.user_bytes());
        mount.clone()
    }
}

fn job_tree_name(job: CallId, attempt: u32) -> String {
    format!("job-{job}-{attempt}")
}

impl FileTrees for StateTrees {
    fn user_tree(&self, user: &Name) -> Arc<TreeMount> {
        self.tree(user, HOME.to_owned(), false)
    }

    fn job_tree(&self, user: &Name, job: CallId, attempt: u32) -> Arc<TreeMount> {
        self.tree(user, job_tree_name(job, attempt), true)
    }

    fn checkpointed_tree(&self, user: &Name, job: CallId, attempt: u32) -> Arc<TreeMount> {
        self.get_or_mount(user, &attempt_tree_name(job, attempt), || {
            let (state, owner) = (self.state.clone(), user.to_string());
            let list: KeyLister = Box::new(move |prefix| {
                Box::pin(list_keys(state.clone(), owner.clone(), prefix, RESTART_LIST_TIMEOUT))
            });
            let storage = StoredRollback::new(self.global(), user.as_str(), (job, attempt), list);
            let log = StoredTreeLog::over(storage.values(), self.state.sessions());
            let mount = TreeMount::with_log(Arc::new(log), self.budget.clone(), &self.handle);
            mount.rollback.get_or_init(|| Arc::new(storage));
            mount
        })
    }

    fn delete_job_tree(&self, user: &Name, (job, attempt): (CallId, u32), deletes_files: bool) {
        let tree = job_tree_name(job, attempt);
        self.mounted.lock().remove(&(user.clone(), tree.clone()));
        if deletes_files {
            let prefix = format!("{FILE_KEY_PREFIX}{tree}/");
            self.handle.spawn(delete_job_tree(self.state.clone(), user.to_string(), prefix));
        }
    }
}

/// Deletes the values of a job's tree. A second pass finds those that other nodes were still
/// writing.
async fn delete_job_tree(state: State, user: String, prefix: String) {
    for delay in [Duration::ZERO, IDLE_TIMEOUT] {
        tokio::time::sleep(delay).await;
        let keys = list_keys(state.clone(), user.clone(), prefix.clone(), LIST_TIMEOUT).await;
        // The sweep deletes any that remain.
        delete_all(keys.into_iter().map(|key| GlobalValue::new(state.global(), key)).collect())
            .await;
    }
}

/// Lists the keys with a prefix, without those of nodes that take longer than `timeout` for a page.
async fn list_keys(state: State, user: String, prefix: String, timeout: Duration) -> Vec<StateKey> {
    let mut keys = Vec::new();
    loop {
        let (user, prefix, after) = (user.clone(), prefix.clone(), keys.last().cloned());
        let list = ListValues { user, prefix, after, limit: PAGE_SIZE };
        let (page, _) = state.list(list, Instant::now() + timeout).await;
        if page.is_empty() {
            return keys;
        }
        keys.extend(page.into_iter().map(|value| value.key));
    }
}
