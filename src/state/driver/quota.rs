//! Cluster-wide user quotas. Each primary counts the usage on its own shards, updates it with every
//! write that it decides, and exchanges the counts with the other primaries once a second. A user
//! who writes to many primaries within one second can therefore exceed the quota by the size of
//! those writes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::state::{
    MAX_USERS, OwnerRequest, StateNodeRequest, StateNodeResponse, ValueOp, WriteOp,
};
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::{ShardDriver, ShardDriverHandle, ShardInput};
use crate::peer_query::query_node;
use crate::ports::NodePorts;
use crate::values::KEY_COST;

/// How often local usage is counted exactly. In between, writes are added to the last count.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(200);
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of users whose usage is remembered for each other node.
const MAX_REMOTE_USERS: usize = 100_000;

/// Users who have recently written to this node's shards, and whose usage must be exchanged.
pub type QuotaUsers = Arc<Mutex<BTreeSet<String>>>;

/// The storage used by each user.
#[derive(Default)]
pub struct UserUsage {
    /// On the shards that this node serves.
    local: HashMap<String, LocalQuotaUsage>,
    /// On the shards of other nodes, as of the last exchange.
    remote: HashMap<NodeId, HashMap<String, u64>>,
    writers: QuotaUsers,
}

/// One user's usage on the shards that this node serves.
struct LocalQuotaUsage {
    counted_at: Instant,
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
    pub(super) fn remaining_quota(&mut self, user: &str, now: Instant) -> (u64, u64) {
        let known = self.usage.local.get(user);
        let known = known
            .filter(|local| now.saturating_duration_since(local.counted_at) < RECOUNT_INTERVAL);
        let (used, staged) = match known {
            Some(local) => (local.used, local.staged),
            None => {
                let (used, staged) = self.local_usage(user);
                let local = LocalQuotaUsage { counted_at: now, used, staged };
                self.usage.local.insert(user.to_owned(), local);
                self.usage.writers.lock().insert(user.to_owned());
                (used, staged)
            }
        };
        let others = self.usage.remote.values().filter_map(|used| used.get(user));
        let remote = others.fold(0, |sum: u64, used| sum.saturating_add(*used));
        let remaining = |used: u64| self.user_bytes.saturating_sub(used);
        (remaining(used.saturating_add(remote)), remaining(staged))
    }

    /// Adds a write with a payload of `bytes` to its user's usage.
    pub(super) fn charge_quota(&mut self, request: &OwnerRequest, bytes: usize) {
        let (ValueOp::Write { write, .. }, user) = (&request.op, &request.key.user) else { return };
        let Some(local) = self.usage.local.get_mut(user) else { return };
        let bytes = bytes as u64 + KEY_COST;
        match write {
            WriteOp::Stage { .. } => local.staged = local.staged.saturating_add(bytes),
            // Staged bytes move into the value or are dropped, so force a recount.
            WriteOp::Push(push) if push.staged.is_some() => drop(self.usage.local.remove(user)),
            WriteOp::Unstage { .. } => drop(self.usage.local.remove(user)),
            WriteOp::Delete { .. } | WriteOp::ClearAppended => {}
            _ => local.used = local.used.saturating_add(bytes),
        }
    }

    /// Counts a user's stored and staged bytes on the shards that this node serves.
    pub(super) fn local_usage(&self, user: &str) -> (u64, u64) {
        let shards = self.replicas.keys().filter(|shard| self.shared.serving(**shard) > 0);
        let used = shards.map(|shard| {
            self.store.usage(*shard, user).expect("a hosted shard should have a valid id")
        });
        used.fold((0, 0), |(used, staged), (more, more_staged)| {
            (used.saturating_add(more), staged.saturating_add(more_staged))
        })
    }

    /// Records users' usage on another node. Older counts for other users are kept, so that a user
    /// who returns later is not assumed to have no values.
    pub(super) fn record_remote_usage(
        &mut self,
        node: NodeId,
        used: Vec<(String, u64)>,
        now: Instant,
    ) {
        let table = &self.table;
        self.usage.remote.retain(|node, known| {
            known.len() <= MAX_REMOTE_USERS && table.iter().any(|(_, shard)| shard.owner == *node)
        });
        self.usage.remote.entry(node).or_default().extend(used);
        let local = &mut self.usage.local;
        local.retain(|_, user| now.saturating_duration_since(user.counted_at) < EXCHANGE_INTERVAL);
    }
}

/// Periodically exchanges the usage of recent writers with the other primaries. Never returns.
pub async fn exchange_usage(ports: NodePorts, driver: ShardDriverHandle, writers: QuotaUsers) {
    loop {
        tokio::time::sleep(EXCHANGE_INTERVAL).await;
        let users: Vec<String> =
            std::mem::take(&mut *writers.lock()).into_iter().take(MAX_USERS).collect();
        let shards = ports.consensus.shards();
        let nodes: BTreeSet<NodeId> = shards
            .iter()
            .map(|(_, shard)| shard.owner)
            .filter(|owner| *owner != ports.me)
            .collect();
        if users.is_empty() || nodes.is_empty() {
            continue;
        }
        let Some(local) = driver.usage(users.clone()).await else { continue };
        let request = StateNodeRequest::Usage(users.iter().cloned().zip(local).collect());
        let requests = nodes.into_iter().map(|node| {
            let (net, request, users, driver) = (&*ports.network, &request, users.clone(), &driver);
            async move {
                let deadline = clock::now() + EXCHANGE_INTERVAL;
                let reply = query_node(net, node, request, deadline).await;
                if let Some(StateNodeResponse::Usage(used)) = reply {
                    let used = users.into_iter().zip(used).collect();
                    driver.send(ShardInput::RemoteUsage(node, used));
                }
            }
        });
        join_all(requests).await;
    }
}

impl ShardDriverHandle {
    /// Each user's usage on the shards that this node serves.
    pub async fn usage(&self, users: Vec<String>) -> Option<Vec<u64>> {
        self.query(|reply| ShardInput::Usage(users, reply)).await
    }
}
