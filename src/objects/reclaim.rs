//! Frees the objects of ended owners, and keeps memory available by evicting and spilling.
//!
//! The nodes that have objects ask whether a tree is still running. Unlike a message at its end,
//! that costs trees without objects nothing, and survives the loss of any node.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use faasm_types::id::{CallId, NodeId};
use faasm_wire::objects::{ObjectReply, ObjectRequest, ObjectUser};
use futures_util::StreamExt;

use super::Objects;
use super::cache::LocalObject;

const OWNER_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Limits a request to 160 kB.
const MAX_TREES_PER_REQUEST: usize = 10_000;
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after the disk has rejected objects.
const SPILL_BACKOFF: Duration = Duration::from_secs(5);
/// Above the first percentage of their memory, objects are evicted down to the second. New objects
/// and chunks thus find memory, and so do the other users of the node's pool.
const WATERMARKS: (u64, u64) = (75, 60);

impl Objects {
    /// Starts to return all memory, because running calls need it.
    pub fn shrink(&self) {
        self.node.memory_wanted.notify_one();
    }

    pub(super) async fn watch_owners(&self) {
        let (mut last_seen_on, mut last_session) = (HashSet::new(), None);
        loop {
            self.node.storage.housekeeping();
            tokio::time::sleep(OWNER_CHECK_INTERVAL).await;
            let inactive = self.inactive_trees(&mut last_seen_on).await;
            let consensus = &self.node.consensus;
            let session = consensus.session().filter(|_| consensus.session_is_live());
            // A node that was cut off or paused knows neither the renewals nor the members.
            if std::mem::replace(&mut last_session, session) != session || session.is_none() {
                self.node.table.lock().renew_all(Instant::now());
                continue;
            }
            let exists = |user: &ObjectUser| self.user_created_ms(&user.name) == user.created_ms;
            let freed = self.node.table.lock().expire(Instant::now(), &inactive, exists);
            if !freed.is_empty() {
                self.node.net.runtime().spawn_blocking(move || drop(freed));
            }
        }
    }

    /// Returns the owners of which every node confirms that it has no call. The nodes in
    /// `last_seen_on` had calls in the previous survey, so asking them first is usually enough.
    async fn inactive_trees(&self, last_seen_on: &mut HashSet<NodeId>) -> HashSet<CallId> {
        let mut unseen = self.node.table.lock().trees();
        let previous = std::mem::take(last_seen_on);
        let (likely, others) = self.peers().into_iter().partition(|node| previous.contains(node));
        let mut is_conclusive = true;
        for nodes in [vec![self.node.me.node], likely, others] {
            let roots: Vec<_> = unseen.iter().copied().collect();
            for roots in roots.chunks(MAX_TREES_PER_REQUEST) {
                let request = ObjectRequest::ActiveTrees(roots.to_vec());
                let mut replies = self.request_each(nodes.clone(), &request);
                while let Some((node, reply)) = replies.next().await {
                    let Ok(ObjectReply::ActiveTrees(active)) = reply else {
                        is_conclusive = false;
                        continue;
                    };
                    for root in active {
                        if unseen.remove(&root) {
                            last_seen_on.insert(node);
                        }
                    }
                }
            }
        }
        if is_conclusive { unseen } else { HashSet::new() }
    }

    pub(super) async fn keep_memory_available(&self) {
        let memory = &self.node.storage.memory;
        loop {
            let wanted = self.node.memory_wanted.notified();
            let is_wanted = tokio::time::timeout(MEMORY_CHECK_INTERVAL, wanted).await.is_ok();
            let (high, low) = if is_wanted { (0, 0) } else { WATERMARKS };
            let percent = memory.capacity() / 100;
            if memory.used() > high * percent {
                self.free_memory(low * percent).await;
            }
        }
    }

    /// Evicts or spills the least recently used objects until they use at most `target` bytes.
    async fn free_memory(&self, target: u64) {
        let storage = &self.node.storage;
        let mut resident: Vec<_> = {
            let table = self.node.table.lock();
            let entries = table.entries().filter(|(_, entry)| entry.data.is_in_memory());
            entries.map(|(key, entry)| (entry.last_used, key.clone())).collect()
        };
        resident.sort_unstable_by_key(|(last_used, _)| *last_used);
        let mut last_error = None;
        for (_, key) in resident {
            if storage.memory.used() <= target {
                return;
            }
            let _freed = self.node.table.lock().evict(&key);
            let local = self.node.table.lock().replica(&key).map(|entry| entry.data.clone());
            if let Some(LocalObject::Replica(replica)) = local {
                last_error = storage.spill(&replica).await.err().or(last_error);
            }
            tokio::task::coop::consume_budget().await;
        }
        if let Some(error) = last_error {
            tracing::warn!(%error, "failed to spill objects; they stay in memory");
            tokio::time::sleep(SPILL_BACKOFF).await;
        }
    }
}
