//! Cluster-wide user quotas. Each primary counts the usage on its own shards, updates it with every
//! write that it decides, and exchanges the counts with the other primaries once a second. A user
//! who writes to many primaries within one second can therefore exceed the quota by the size of
//! those writes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::driver::{OwnedShards, ShardDriver, ShardInput};
use super::values::KEY_COST;
use crate::consensus::Consensus;
use crate::id::NodeId;
use crate::net::{Net, ServiceId};
use crate::wire::decode;
use crate::wire::state::{MAX_USERS, NodeAnswer, NodeQuestion, OwnerRequest, ValueOp, WriteOp};

/// How often local usage is counted exactly. In between, writes are added to the last count.
const LOOK: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of users whose usage is remembered for each other node.
const MAX_KNOWN: usize = 100_000;

/// Users who have recently written to this node's shards, and whose usage must be exchanged.
pub type QuotaUsers = Arc<Mutex<HashSet<String>>>;

/// The storage used by each user.
#[derive(Default)]
pub struct UserUsage {
    /// On the shards that this node serves.
    here: HashMap<String, UsageHere>,
    /// On the shards of other nodes, as of the last exchange.
    elsewhere: HashMap<NodeId, HashMap<String, u64>>,
    writers: QuotaUsers,
}

/// One user's usage on the shards that this node serves.
struct UsageHere {
    at: Instant,
    /// Bytes in values.
    used: u64,
    /// Bytes staged for pushes.
    staged: u64,
}

impl UserUsage {
    /// Users who write to this node's shards are added to `writers`.
    pub fn new(writers: QuotaUsers) -> Self {
        Self { writers, ..Self::default() }
    }
}

impl ShardDriver {
    /// Returns how many more bytes a user may store, and how many more the user may stage.
    pub(super) fn room(&mut self, user: &str, now: Instant) -> (u64, u64) {
        let known = self.usage.here.get(user);
        let known = known.filter(|here| now.saturating_duration_since(here.at) < LOOK);
        let (used, staged) = match known {
            Some(here) => (here.used, here.staged),
            None => {
                let (used, staged) = self.used(user);
                self.usage.here.insert(user.to_owned(), UsageHere { at: now, used, staged });
                self.usage.writers.lock().insert(user.to_owned());
                (used, staged)
            }
        };
        let others = self.usage.elsewhere.values().filter_map(|used| used.get(user));
        let elsewhere = others.fold(0, |sum: u64, used| sum.saturating_add(*used));
        let left = |used: u64| self.user_bytes.saturating_sub(used);
        (left(used.saturating_add(elsewhere)), left(staged))
    }

    /// Adds a write with a payload of `bytes` to its user's usage.
    pub(super) fn spend(&mut self, ask: &OwnerRequest, bytes: usize) {
        let (ValueOp::Write { write, .. }, user) = (&ask.op, &ask.key.user) else { return };
        let Some(here) = self.usage.here.get_mut(user) else { return };
        let bytes = bytes as u64 + KEY_COST;
        match write {
            WriteOp::Stage { .. } => here.staged = here.staged.saturating_add(bytes),
            // Staged bytes move into the value or are dropped, so force a recount.
            WriteOp::Push(push) if push.staged.is_some() => drop(self.usage.here.remove(user)),
            WriteOp::Unstage { .. } => drop(self.usage.here.remove(user)),
            WriteOp::Delete { .. } | WriteOp::ClearAppended => {}
            _ => here.used = here.used.saturating_add(bytes),
        }
    }

    /// Counts a user's stored and staged bytes on the shards that this node serves.
    pub(super) fn used(&self, user: &str) -> (u64, u64) {
        let shards = self.copies.keys().filter(|shard| self.shared.serving(**shard) > 0);
        let used = shards.map(|shard| {
            self.store.usage(*shard, user).expect("a hosted shard should have a valid id")
        });
        used.fold((0, 0), |(used, staged), (more, more_staged)| {
            (used.saturating_add(more), staged.saturating_add(more_staged))
        })
    }

    /// Records users' usage on another node. Older counts for other users are kept, so that a user
    /// who returns later is not assumed to have no values.
    pub(super) fn used_elsewhere(&mut self, node: NodeId, used: Vec<(String, u64)>, now: Instant) {
        let table = &self.table;
        self.usage.elsewhere.retain(|node, known| {
            known.len() <= MAX_KNOWN && table.iter().any(|(_, shard)| shard.owner == *node)
        });
        self.usage.elsewhere.entry(node).or_default().extend(used);
        self.usage.here.retain(|_, here| now.saturating_duration_since(here.at) < PAUSE);
    }
}

/// Periodically exchanges the usage of recent writers with the other primaries. Never returns.
pub async fn follow(
    me: NodeId,
    net: Net,
    consensus: Consensus,
    owners: OwnedShards,
    writers: QuotaUsers,
) {
    loop {
        tokio::time::sleep(PAUSE).await;
        let users: Vec<String> = {
            let all: Vec<String> = writers.lock().drain().collect();
            all.into_iter().take(MAX_USERS).collect()
        };
        let shards = consensus.shards();
        let nodes: HashSet<NodeId> =
            shards.iter().map(|(_, shard)| shard.owner).filter(|owner| *owner != me).collect();
        if users.is_empty() || nodes.is_empty() {
            continue;
        }
        let Some(here) = owners.used(users.clone()).await else { continue };
        let request = NodeQuestion::Usage(users.iter().cloned().zip(here).collect());
        let asked = nodes.into_iter().map(|node| {
            let (net, request, users, owners) = (&net, &request, users.clone(), &owners);
            async move {
                let by = Instant::now() + PAUSE;
                let reply = net.request(node, ServiceId::State, request, Bytes::new(), by).await;
                let said = reply.ok().and_then(|reply| decode("usage reply", &reply.head).ok());
                if let Some(NodeAnswer::Usage(used)) = said {
                    owners.tell(ShardInput::Elsewhere(node, users.into_iter().zip(used).collect()));
                }
            }
        });
        join_all(asked).await;
    }
}

impl OwnedShards {
    /// Each user's usage on the shards that this node serves, or `None` if the driver is
    /// overloaded.
    pub async fn used(&self, users: Vec<String>) -> Option<Vec<u64>> {
        let (reply, answer) = oneshot::channel();
        self.try_tell(|| ShardInput::Usage(users, reply)).then_some(())?;
        answer.await.ok()
    }
}
