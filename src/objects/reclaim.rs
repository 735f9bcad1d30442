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
use super::storage::SMALL_OBJECT_BYTES;

const OWNER_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Limits a request to 160 kB.
const MAX_TREES_PER_REQUEST: usize = 10_000;
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after the disk has rejected objects.
const SPILL_BACKOFF: Duration = Duration::from_secs(5);
/// Above the first percentage of their memory, objects are evicted down to the second. New objects
/// and chunks thus find memory, and so do the other users of the node's pool.
const WATERMARKS: (u64, u64) = (75, 60);
/// Objects return a quarter of their memory each time that calls lack some, and at least this much.
const MIN_SHRINK_BYTES: u64 = 64 << 20;

impl Objects {
    /// Starts to return some memory. Call it repeatedly for as long as calls need more.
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

    pub(super) async fn close_disconnected_sessions(&self) {
        let (consensus, mut last_view) = (&self.node.consensus, None);
        loop {
            tokio::time::sleep(OWNER_CHECK_INTERVAL).await;
            let view =
                self.hears_all_renewals().then(|| (consensus.session(), consensus.live_members()));
            // The client may be busy failing over.
            if view.is_none() || view != last_view {
                self.node.disconnected.lock().postpone(Instant::now());
            }
            last_view = view;
            let ended = self.node.disconnected.lock().take_ended(Instant::now());
            for ((user, session), waiters) in ended {
                for waiter in waiters {
                    // Nothing else is to be done if it has stopped waiting.
                    let _ = waiter.send(());
                }
                self.broadcast(ObjectRequest::CloseSession(user, session)).await;
            }
        }
    }

    /// Whether this node is connected to every node that can accept a renewal.
    fn hears_all_renewals(&self) -> bool {
        let (consensus, peers) = (&self.node.consensus, self.node.net.peers().borrow().clone());
        let mut down = peers.iter().filter(|(_, status)| status.up.is_none());
        consensus.session_is_live() && down.all(|(node, _)| consensus.session_of(*node).is_none())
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
            if let Some(target) = memory_target(memory.used(), memory.capacity(), is_wanted) {
                self.free_memory(target).await;
            }
        }
    }

    /// Evicts or spills the least recently used objects until they use at most `target` bytes.
    /// Small ones come last, because they free little for the time that they take.
    async fn free_memory(&self, target: u64) {
        let storage = &self.node.storage;
        let mut resident: Vec<_> = {
            let table = self.node.table.lock();
            let entries = table.entries().filter(|(_, entry)| entry.data.is_in_memory());
            entries.map(|(key, entry)| (entry.last_used, key.clone())).collect()
        };
        resident.sort_unstable_by_key(|(last_used, key)| {
            (key.object.len <= SMALL_OBJECT_BYTES, *last_used)
        });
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

/// The memory to which objects have to shrink, if they use too much.
fn memory_target(used: u64, capacity: u64, is_wanted: bool) -> Option<u64> {
    let ((high, low), percent) = (WATERMARKS, capacity / 100);
    if is_wanted && used > 0 {
        return Some(used.saturating_sub((used / 4).max(MIN_SHRINK_BYTES)));
    }
    (used > high * percent).then_some(low * percent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_shrink_above_the_watermark_and_in_steps_for_calls() {
        let target = |mib: u64, is_wanted| memory_target(mib << 20, 1000 << 20, is_wanted);
        assert_eq!([target(750, false), target(751, false)], [None, Some(600 << 20)]);
        assert_eq!([400, 50, 0].map(|mib| target(mib, true)), [Some(300 << 20), Some(0), None]);
    }
}
