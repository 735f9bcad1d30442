//! The simulated Raft group: one log of shard table entries and sessions, which nodes apply when
//! they can reach it. Sessions expire 10 % later than their nodes believe, and the leader cannot
//! promote a replica while the primary has a session.

use std::collections::{BTreeMap, BTreeSet};

use faasm_consensus::shards::plan::restore_quorum;
use faasm_types::id::NodeId;
use faasm_wire::state::shards::{SHARD_REPLICAS, ShardChange, ShardEntry, ShardId, ShardStep};

/// The duration of a session lease on the node's clock, in microseconds.
pub const LEASE: u64 = 3_000_000;

#[derive(Debug, Clone)]
pub enum TableEntry {
    Shard(ShardId, ShardEntry),
    /// A node opened a session in this incarnation.
    Opened(NodeId, u64),
    Ended(NodeId),
}

#[derive(Debug, Clone, Copy)]
pub struct Session {
    /// The process that holds the session.
    pub incarnation: u64,
    /// The entry that opened it, which distinguishes the sessions of one incarnation.
    pub entry: usize,
    pub until: u64,
}

#[derive(Debug, Default)]
pub struct SimShardTable {
    pub log: Vec<TableEntry>,
    pub shards: BTreeMap<ShardId, ShardEntry>,
    pub sessions: BTreeMap<NodeId, Session>,
    /// The nodes that should hold shards.
    pub members: BTreeSet<NodeId>,
    /// Whether shards below their write quorum get new replicas, as on a real node. Without this
    /// they behave as in a cluster that has no spare node.
    pub restores_quorums: bool,
}

impl SimShardTable {
    /// Creates a table that assigns the shards to the founding members.
    pub fn bootstrap(members: BTreeSet<NodeId>, shards: u16) -> Self {
        let mut table = Self { members, ..Self::default() };
        for shard in (0..shards).map(ShardId) {
            let targets = table.choose_targets(shard);
            let Some(owner) = targets.first().copied() else { continue };
            let (in_sync, epoch, revision) = (targets.clone(), 1, 1);
            table.put(shard, ShardEntry { epoch, revision, owner, in_sync, targets });
        }
        table
    }

    fn put(&mut self, id: ShardId, shard: ShardEntry) {
        self.log.push(TableEntry::Shard(id, shard.clone()));
        self.shards.insert(id, shard);
    }

    fn choose_targets(&self, shard: ShardId) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.members.iter().copied().collect();
        nodes.sort_by_key(|node| {
            xxhash_rust::xxh3::xxh3_64(&[u64::from(shard.0), node.0].map(u64::to_le_bytes).concat())
        });
        nodes.truncate(SHARD_REPLICAS);
        nodes
    }

    /// Renews a node's session, or opens one. Returns the entry that opened it.
    pub fn renew_session(&mut self, node: NodeId, incarnation: u64, now: u64) -> Option<usize> {
        let known = self.sessions.get(&node);
        if known.is_some_and(|session| session.incarnation > incarnation) {
            return None;
        }
        let known =
            known.filter(|session| session.incarnation == incarnation).map(|session| session.entry);
        let entry = known.unwrap_or(self.log.len());
        if known.is_none() {
            self.log.push(TableEntry::Opened(node, incarnation));
        }
        self.sessions.insert(node, Session { incarnation, entry, until: now + LEASE * 11 / 10 });
        Some(entry)
    }

    pub fn expire(&mut self, now: u64) {
        let expired = self.sessions.iter().filter(|(_, session)| session.until <= now);
        let expired: Vec<NodeId> = expired.map(|(node, _)| *node).collect();
        for node in expired {
            self.sessions.remove(&node);
            self.log.push(TableEntry::Ended(node));
        }
    }

    /// The leader's next change to a shard, if any.
    pub fn plan(&self, id: ShardId) -> Option<ShardChange> {
        let shard = self.shards.get(&id)?;
        let has_session = |node: &NodeId| self.sessions.contains_key(node);
        let mut targets = self.choose_targets(id);
        if self.restores_quorums && !self.members.iter().all(has_session) {
            // Replicas do not move back while a node is down.
            let valid = shard.targets.iter().all(|node| self.members.contains(node));
            if valid && shard.targets.len() == targets.len() {
                targets.clone_from(&shard.targets);
            }
            let members: Vec<NodeId> = self.members.iter().copied().collect();
            restore_quorum(shard, &mut targets, &members, |node| has_session(&node));
        }
        let step = if targets != shard.targets {
            ShardStep::SetTargets { targets }
        } else if !has_session(&shard.owner) {
            let best = targets.iter().chain(&shard.in_sync);
            let owner = *best.into_iter().find(|n| shard.in_sync.contains(n) && has_session(n))?;
            ShardStep::Promote { owner }
        } else {
            let all_in_sync = targets.iter().all(|node| shard.in_sync.contains(node));
            let mut others = shard.in_sync.iter().filter(|node| **node != shard.owner);
            let node =
                *others.find(|n| !has_session(n) || (all_in_sync && !targets.contains(n)))?;
            ShardStep::Drop { node }
        };
        Some(ShardChange { shard: id, expected_revision: shard.revision, step })
    }

    /// Applies a change from the node `by`, or from the leader if that is `None`. Returns false if
    /// the change is rejected.
    pub fn apply_change(&mut self, change: &ShardChange, by: Option<NodeId>) -> bool {
        let Some(mut shard) = self.shards.get(&change.shard).cloned() else { return false };
        let is_from_primary = by == Some(shard.owner);
        let has_session = |node: &NodeId| self.sessions.contains_key(node);
        let is_valid = shard.revision == change.expected_revision
            && match &change.step {
                ShardStep::Create { .. } => false,
                ShardStep::SetTargets { .. } => by.is_none(),
                ShardStep::Promote { owner } => {
                    shard.in_sync.contains(owner)
                        && has_session(owner)
                        && (is_from_primary || (by.is_none() && !has_session(&shard.owner)))
                }
                ShardStep::Admit { node } => {
                    is_from_primary && shard.targets.contains(node) && !shard.in_sync.contains(node)
                }
                ShardStep::Drop { node } => {
                    (is_from_primary || by.is_none())
                        && *node != shard.owner
                        && shard.in_sync.contains(node)
                        && shard.in_sync.len() > shard.quorum()
                }
            };
        if !is_valid {
            return false;
        }
        shard.revision += 1;
        match &change.step {
            ShardStep::Create { .. } => {}
            ShardStep::SetTargets { targets } => shard.targets = targets.clone(),
            ShardStep::Promote { owner } => {
                (shard.owner, shard.epoch) = (*owner, shard.epoch + 1);
            }
            ShardStep::Admit { node } => shard.in_sync.push(*node),
            ShardStep::Drop { node } => shard.in_sync.retain(|member| member != node),
        }
        self.put(change.shard, shard);
        true
    }
}
