//! Stands in for Raft, which has a simulation of its own. It is one log of sessions, locks and the
//! real shard table, which the real planner changes. Each node applies that log when it can reach a
//! majority, and may lag.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_consensus::membership::members::MemberTable;
use faasm_consensus::shards::plan::{self, MemberHealth};
use faasm_consensus::shards::table::{ShardChangeContext, ShardTable};
use faasm_types::id::{Incarnation, NodeId};
use faasm_util::clock;
use faasm_wire::consensus::SessionId;
use faasm_wire::consensus::locks::{LockMode, LockProof};
use faasm_wire::consensus::members::{ClusterMember, MemberCommand};
use faasm_wire::protocol::ClusterVersion;
use faasm_wire::state::shards::{ShardChange, ShardCommand, ShardEntry, ShardId, StateKey};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::Rng;
use tokio::sync::watch;
use tokio::time::{sleep, timeout, timeout_at};

use super::executor::{SimExecutor, SimProcess};
use super::network::SimNet;
use crate::ports::ShardConsensus;
use crate::replica::ProposalOutcome;

const LEASE: Duration = Duration::from_secs(3);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
const PLANNING_INTERVAL: Duration = Duration::from_millis(200);
const REPLACE_AFTER: Duration = Duration::from_secs(15);

/// The replicated state after one entry.
#[derive(Debug, Clone, Default)]
pub struct RaftState {
    pub index: u64,
    pub table: Arc<ShardTable>,
    pub sessions: BTreeMap<NodeId, SessionId>,
    /// The token and the holder of each write lock.
    locks: BTreeMap<StateKey, (u64, SessionId)>,
    pub version: u16,
    pub replicas: usize,
}

#[derive(Default)]
pub struct RaftFaults {
    /// The share of the proposals whose outcome the proposer never learns.
    pub indeterminate: f64,
    /// Nodes that apply no entries, although they renew their sessions.
    pub lagging: BTreeSet<NodeId>,
    pub draining: BTreeSet<NodeId>,
    /// An injected bug.
    pub leases_never_expire: bool,
}

pub struct SimRaft {
    executor: Arc<SimExecutor>,
    net: Arc<SimNet>,
    members: MemberTable,
    /// Only this many shards are created.
    shards: u16,
    latest: watch::Sender<Arc<RaftState>>,
    /// When each session expires at the leader.
    expiries: Mutex<BTreeMap<NodeId, Instant>>,
    pub running: Mutex<BTreeSet<NodeId>>,
    pub faults: Mutex<RaftFaults>,
}

impl SimRaft {
    pub fn start(
        executor: &Arc<SimExecutor>,
        net: &Arc<SimNet>,
        nodes: &[NodeId],
        shards: u16,
        version: u16,
    ) -> Arc<Self> {
        let member = |node: &NodeId| ClusterMember {
            node: *node,
            quic: format!("quic-{node}"),
            http: format!("http-{node}"),
            keys: Vec::new(),
            draining: false,
        };
        let mut members = MemberTable::default();
        let founders = nodes.iter().map(member).collect();
        members.apply(MemberCommand::Bootstrap {
            members: founders,
            ca: None,
            admin: None,
            now_ms: 0,
        });
        let raft = Arc::new(Self {
            executor: executor.clone(),
            net: net.clone(),
            members,
            shards,
            latest: watch::Sender::new(Arc::new(RaftState {
                version,
                replicas: 3,
                ..RaftState::default()
            })),
            expiries: Mutex::default(),
            running: Mutex::default(),
            faults: Mutex::default(),
        });
        executor.spawn(None, raft.clone().lead());
        raft
    }

    pub fn state(&self) -> Arc<RaftState> {
        self.latest.borrow().clone()
    }

    pub fn append<T>(&self, change: impl FnOnce(&mut RaftState) -> T) -> (u64, T) {
        let mut state = RaftState::clone(&self.state());
        state.index += 1;
        let result = (state.index, change(&mut state));
        state.locks.retain(|_, (_, holder)| state.sessions.get(&holder.node) == Some(holder));
        self.latest.send_replace(Arc::new(state));
        result
    }

    fn has_majority(&self, node: NodeId) -> bool {
        let links = self.net.links.lock();
        let running = self.running.lock();
        let reachable = running.iter().filter(|other| links.faults.is_connected(node, **other));
        running.contains(&node) && 2 * reachable.count() > self.members.all().len()
    }

    /// Returns the index, and whether all changes were valid.
    fn change_shards(&self, changes: Vec<ShardChange>, proposer: NodeId) -> (u64, bool) {
        tracing::debug!(?changes, %proposer, "changing shards");
        self.append(|state| {
            let live = |node| state.sessions.contains_key(&node);
            let context = ShardChangeContext {
                members: &self.members,
                live: &live,
                proposer,
                replicas: state.replicas,
            };
            Arc::make_mut(&mut state.table).apply(&ShardCommand { changes }, context).is_ok()
        })
    }

    /// Does the work of the leader: it expires sessions, and places the shards.
    async fn lead(self: Arc<Self>) {
        let mut last_live = BTreeMap::new();
        let mut planned = None;
        loop {
            sleep(PLANNING_INTERVAL).await;
            let now = clock::now();
            let Some(leader) = self.members.all().keys().find(|node| self.has_majority(**node))
            else {
                // A new leader gives every session a full lease.
                self.expiries
                    .lock()
                    .values_mut()
                    .for_each(|expiry| *expiry = now + LEASE * 11 / 10);
                continue;
            };
            for (node, _) in self.expiries.lock().extract_if(.., |_, expiry| *expiry <= now) {
                self.append(|state| state.sessions.remove(&node));
            }
            let state = self.state();
            last_live.extend(state.sessions.keys().map(|node| (*node, now)));
            let health = |node: &NodeId| {
                let is_replaced = last_live.get(node).is_some_and(|at| now >= *at + REPLACE_AFTER);
                let health = MemberHealth {
                    live: state.sessions.contains_key(node),
                    draining: self.faults.lock().draining.contains(node),
                    downtime: if is_replaced { REPLACE_AFTER } else { Duration::ZERO },
                    ..MemberHealth::default()
                };
                (*node, health)
            };
            let inputs = (
                state.table.clone(),
                self.members.all().keys().map(health).collect(),
                state.replicas,
            );
            if planned.as_ref() != Some(&inputs) {
                let can_create = state.sessions.len() == self.members.all().len();
                let command =
                    plan::next_changes(&inputs.0, &inputs.1, inputs.2, REPLACE_AFTER, can_create);
                let mut changes = command.map(|command| command.changes).unwrap_or_default();
                changes.retain(|change| change.shard.0 < self.shards);
                if !changes.is_empty() {
                    self.change_shards(changes, *leader);
                }
                planned = Some(inputs);
            }
        }
    }
}

/// One process's replica of the log.
pub struct NodeConsensus {
    raft: Arc<SimRaft>,
    process: Arc<SimProcess>,
    incarnation: Incarnation,
    applied: Mutex<Arc<RaftState>>,
    /// The session that was last renewed, and until when.
    lease: Mutex<Option<(SessionId, Instant)>>,
    index: watch::Sender<u64>,
    table: watch::Sender<Arc<ShardTable>>,
    version: ClusterVersion,
}

impl NodeConsensus {
    /// `applied` is what the node's previous process had applied.
    pub fn start(
        raft: &Arc<SimRaft>,
        process: &Arc<SimProcess>,
        incarnation: Incarnation,
        applied: Arc<RaftState>,
    ) -> Arc<Self> {
        let consensus = Arc::new(Self {
            raft: raft.clone(),
            process: process.clone(),
            incarnation,
            lease: Mutex::default(),
            index: watch::Sender::new(applied.index),
            table: watch::Sender::new(applied.table.clone()),
            version: ClusterVersion::default(),
            applied: Mutex::new(applied),
        });
        consensus.version.raise(consensus.applied().version);
        raft.executor.spawn(Some(process), consensus.clone().follow());
        consensus
    }

    pub fn applied(&self) -> Arc<RaftState> {
        self.applied.lock().clone()
    }

    fn is_connected(&self) -> bool {
        !self.process.is_dead() && self.raft.has_majority(self.process.node)
    }

    async fn follow(self: Arc<Self>) {
        let mut latest = self.raft.latest.subscribe();
        loop {
            self.raft.executor.delay(10).await;
            if self.is_connected() {
                self.renew_session();
                if !self.raft.faults.lock().lagging.contains(&self.process.node) {
                    self.publish(self.raft.state());
                }
            }
            latest.mark_unchanged();
            let _elapsed = timeout(RENEWAL_INTERVAL, latest.changed()).await;
        }
    }

    fn renew_session(&self) {
        let node = self.process.node;
        let known = self.raft.state().sessions.get(&node).copied();
        let session = known.filter(|it| it.incarnation == self.incarnation).unwrap_or_else(|| {
            let open = |state: &mut RaftState| {
                let session =
                    SessionId { node, incarnation: self.incarnation, opened: state.index };
                state.sessions.insert(node, session);
                session
            };
            self.raft.append(open).1
        });
        self.raft.expiries.lock().insert(node, clock::now() + LEASE * 11 / 10);
        *self.lease.lock() = Some((session, clock::now() + LEASE));
    }

    fn publish(&self, state: Arc<RaftState>) {
        let previous = std::mem::replace(&mut *self.applied.lock(), state.clone());
        self.version.raise(state.version);
        if !Arc::ptr_eq(&previous.table, &state.table) {
            self.table.send_replace(state.table.clone());
        }
        if previous.index != state.index {
            self.index.send_replace(state.index);
        }
    }

    async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        let mut applied = self.index.subscribe();
        timeout_at(clock::at(deadline), applied.wait_for(|now| *now >= index)).await.is_ok()
    }

    /// Waits until the node can reach the leader.
    async fn reach_leader(&self, deadline: Instant) -> bool {
        self.raft.executor.delay(10).await;
        while !self.is_connected() && clock::now() < deadline {
            sleep(PLANNING_INTERVAL).await;
        }
        self.is_connected()
    }

    /// Takes a key's write lock if it is free. It is released with the session at the latest.
    pub fn try_lock(&self, key: &StateKey) -> Option<LockProof> {
        let state = self.raft.state();
        let session =
            self.own_session().filter(|_| self.is_connected() && !state.locks.contains_key(key))?;
        let epoch = state.table.get(key.shard())?.epoch;
        let (token, _) =
            self.raft.append(|state| state.locks.insert(key.clone(), (state.index, session)));
        Some(LockProof { token, mode: LockMode::Write, epoch })
    }

    pub fn unlock(&self, proof: LockProof) {
        self.raft.append(|state| state.locks.retain(|_, (token, _)| *token != proof.token));
    }
}

impl ShardConsensus for NodeConsensus {
    fn shards(&self) -> Arc<ShardTable> {
        self.applied().table.clone()
    }

    fn shard(&self, shard: ShardId) -> Option<Arc<ShardEntry>> {
        self.applied().table.get(shard).cloned()
    }

    fn watch_shards(&self) -> watch::Receiver<Arc<ShardTable>> {
        self.table.subscribe()
    }

    fn is_primary(&self, shard: ShardId, epoch: u64) -> bool {
        let names_me =
            |entry: Arc<ShardEntry>| entry.owner == self.process.node && entry.epoch == epoch;
        self.session_is_live() && self.shard(shard).is_some_and(names_me)
    }

    fn member_ids(&self) -> Vec<NodeId> {
        self.raft.members.all().keys().copied().collect()
    }

    fn session_is_live(&self) -> bool {
        self.lease.lock().is_some_and(|(session, until)| {
            self.own_session() == Some(session)
                && (clock::now() < until || self.raft.faults.lock().leases_never_expire)
        })
    }

    fn own_session(&self) -> Option<SessionId> {
        self.applied().sessions.get(&self.process.node).copied()
    }

    fn session_of(&self, node: NodeId) -> Option<u64> {
        self.applied().sessions.get(&node).map(|session| session.opened)
    }

    fn has_session_ended(&self, node: NodeId, opened: u64) -> bool {
        self.session_of(node).map_or(self.applied_index() >= opened, |newest| newest > opened)
    }

    fn applied_index(&self) -> u64 {
        self.applied().index
    }

    fn watch_applied(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    fn write_lock_token(&self, key: &StateKey) -> Option<u64> {
        self.applied().locks.get(key).map(|(token, _)| *token)
    }

    fn cluster_version(&self) -> &ClusterVersion {
        &self.version
    }

    fn failure(&self) -> Option<String> {
        None
    }

    fn read_barrier(&self, deadline: Instant) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            self.reach_leader(deadline).await
                && self.wait_applied(self.raft.state().index, deadline).await
        })
    }

    fn change_shard(
        &self,
        change: ShardChange,
        deadline: Instant,
    ) -> BoxFuture<'_, ProposalOutcome> {
        Box::pin(async move {
            if !self.reach_leader(deadline).await {
                return ProposalOutcome::Unknown;
            }
            let proposer = self.process.node;
            let indeterminate = self.raft.faults.lock().indeterminate;
            if self.raft.executor.rng().random_bool(indeterminate) {
                let raft = self.raft.clone();
                if self.raft.executor.rng().random() {
                    self.raft.executor.spawn(None, async move {
                        raft.executor.delay(3_000).await;
                        raft.change_shards(vec![change], proposer);
                    });
                }
                self.raft.executor.delay(2_000).await;
                return ProposalOutcome::Unknown;
            }
            let (index, is_valid) = self.raft.change_shards(vec![change], proposer);
            match (self.wait_applied(index, deadline).await, is_valid) {
                (false, _) => ProposalOutcome::Unknown,
                (true, true) => ProposalOutcome::Done,
                (true, false) => ProposalOutcome::Rejected,
            }
        })
    }
}
