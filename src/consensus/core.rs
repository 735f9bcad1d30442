//! The consensus logic of one node as a sans-I/O state machine: events and the current time go in,
//! and effects come out. The driver thread runs one core; the simulation runs several.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::members::{KeyHash, MemberCommand};
use faasm_wire::consensus::{
    ConsensusCommand, ConsensusMessage, LogProposal, RenewalRequest, RequestId,
};
use raft::eraftpb::{Message as RaftMessage, MessageType};

use super::locks::client::LockClient;
use super::locks::request::LockEvent;
use super::machine::{AppliedEntry, MachineChange, StateMachine};
use super::membership::admission::MemberAdmission;
use super::membership::voter_changes::VoterPlanner;
use super::membership::worker_expiry::WorkerExpiry;
use super::raft::fatal_error::FatalError;
use super::raft::group_config::GroupConfig;
use super::raft::log::{LoadedLog, RaftDisk};
use super::raft::node::{RaftNode, RaftSettings, RaftStepOutput};
use super::raft::proposals::{PendingProposals, ProposalsFull, can_propose};
use super::raft::reads::{self, PendingReads, ReadPurpose};
use super::sessions::leader::LeaderSessions;
use super::sessions::lease::{SessionAction, SessionLease};
use super::shards::proposer::ShardProposer;
use super::{AppliedCommand, RaftStatus};

/// How long the leader waits for the outcome of a snapshot transfer before it probes the follower
/// again. Until then, raft-rs sends the follower no entries.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a proposal to open the session may be pending before a new one is made.
const OPEN_SESSION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub struct CoreSettings {
    pub raft: RaftSettings,
    pub incarnation: Incarnation,
    pub session_ttl: Duration,
    /// How long a voter may be down before another node replaces it.
    pub replace_after: Duration,
    /// The HTTP address to announce.
    pub http: String,
    /// The public key that this node presents.
    pub key: Option<KeyHash>,
    /// The command that bootstraps the cluster, if this node is an initial member.
    pub bootstrap_command: Option<MemberCommand>,
    /// The last proposal number of this incarnation. It survives driver restarts.
    pub last_proposal_number: Arc<AtomicU64>,
    /// The number of driver restarts in this incarnation. Each driver numbers its renewals and read
    /// rounds above those of its predecessors, so that it ignores late responses to them.
    pub restarts: u32,
}

/// An action for the driver to perform.
#[derive(Debug)]
pub enum CoreEffect {
    /// Send a Raft message to `message.to`.
    Raft(RaftMessage),
    /// Send a message that is not part of Raft.
    Send(NodeId, ConsensusMessage),
    /// Publish these state machine changes.
    Changed(Vec<MachineChange>),
    /// Report that the group configuration changed at this log index.
    ConfigChanged(u64, GroupConfig),
    /// A snapshot replaced the state: publish all of [`ConsensusCore::machine`].
    Restored,
    /// A local proposal was applied. Contains its number, result and latency.
    ProposalApplied(u64, AppliedCommand, Duration),
    /// A local proposal missed its deadline. It may still be applied.
    ProposalTimedOut(u64),
    /// A local read may proceed. Contains its number and the applied index.
    ReadReady(u64, u64),
    /// A local read missed its deadline.
    ReadTimedOut(u64),
    /// Deliver a lock event to a local call.
    Lock(LockEvent),
}

/// Receives each effect in order as soon as it is produced, so that messages are sent without
/// waiting for the disk.
pub type EffectSink<'a> = &'a mut dyn FnMut(CoreEffect);

pub struct ConsensusCore<D: RaftDisk> {
    pub(super) me: NodeId,
    incarnation: Incarnation,
    http: String,
    key: Option<KeyHash>,
    pub(super) bootstrap_command: Option<MemberCommand>,
    pub(super) raft: RaftNode<D>,
    pub(super) proposals: PendingProposals,
    reads: PendingReads,
    sessions: LeaderSessions,
    voter_planner: VoterPlanner,
    worker_expiry: WorkerExpiry,
    pub(super) shard_proposer: ShardProposer,
    pub(super) lock_client: LockClient,
    pub(super) lease: SessionLease,
    is_stopping: bool,
    pub(super) admission: MemberAdmission,
    /// The initial configuration, until this node has bootstrapped its log with it.
    pub(super) initial_config: Option<GroupConfig>,
    /// Outgoing join requests and responses.
    pub(super) join_messages: BTreeMap<NodeId, ConsensusMessage>,
    pub(super) fatal: Option<FatalError>,
    /// The number of the pending proposal that opens this node's session.
    pub(super) open_session_proposal: Option<u64>,
    /// The current term, if this node is its leader and has applied an entry of that term.
    pub(super) established_term: Option<u64>,
    pub(super) leader: Option<NodeId>,
    snapshots_sent: BTreeMap<NodeId, Instant>,
}

impl<D: RaftDisk> ConsensusCore<D> {
    /// Recovers from the log that was loaded from `disk`.
    pub fn open(settings: &CoreSettings, disk: D, loaded: LoadedLog) -> Result<Self, FatalError> {
        let (me, incarnation) = (settings.raft.me, settings.incarnation);
        let initial_config = settings.raft.initial_config.clone();
        let (is_blank, witnessed) = (loaded.is_blank(), loaded.witnessed.clone());
        let admission =
            MemberAdmission::new(me, loaded.log_id, is_blank, initial_config.as_ref(), witnessed);
        let raft = RaftNode::open(&settings.raft, disk, loaded)?;
        let number_base = u64::from(settings.restarts) << 32;
        let mut lease = SessionLease::new(me, incarnation, settings.session_ttl, number_base);
        raft.machine().sessions().for_each(|session| lease.on_opened(session.id));
        let mut core = Self {
            me,
            incarnation,
            http: settings.http.clone(),
            key: settings.key,
            bootstrap_command: settings.bootstrap_command.clone(),
            raft,
            proposals: PendingProposals::new(
                me,
                incarnation,
                settings.last_proposal_number.clone(),
            ),
            reads: PendingReads::new(number_base),
            sessions: LeaderSessions::new(settings.session_ttl, number_base),
            voter_planner: VoterPlanner::new(me, settings.replace_after),
            worker_expiry: WorkerExpiry::new(settings.replace_after),
            shard_proposer: ShardProposer::new(settings.replace_after),
            lock_client: LockClient::default(),
            is_stopping: false,
            admission,
            initial_config,
            join_messages: BTreeMap::new(),
            fatal: None,
            lease,
            open_session_proposal: None,
            established_term: None,
            leader: None,
            snapshots_sent: BTreeMap::new(),
        };
        core.bootstrap_group()?;
        core.reconcile_locks();
        Ok(core)
    }

    pub fn machine(&self) -> &StateMachine {
        self.raft.machine()
    }

    /// Sets the public key with which future sessions are opened.
    pub fn set_key(&mut self, key: KeyHash) {
        self.key = Some(key);
    }

    pub fn raft(&self) -> &RaftNode<D> {
        &self.raft
    }

    /// When this node's session lease expires, or `None` if it has no lease.
    pub fn live_until(&self) -> Option<Instant> {
        self.lease.live_until()
    }

    pub fn is_session_closed(&self) -> bool {
        self.lease.session().is_none()
    }

    pub fn pending_proposals(&self) -> usize {
        self.proposals.len()
    }

    /// On the leader, the number of log entries by which the slowest live node lags.
    pub fn lag(&self) -> Option<u64> {
        Some(self.machine().applied().saturating_sub(self.sessions.min_applied()?))
    }

    pub fn status(&self) -> RaftStatus {
        RaftStatus {
            log_id: self.admission.log_id(),
            leader: self.raft.leader(),
            term: self.raft.term(),
            commit: self.raft.commit(),
            applied: self.machine().applied(),
            first_index: self.raft.log().base().index + 1,
            voters: self.machine().conf().voters().to_vec(),
            learners: self.machine().conf().learners().to_vec(),
            is_joint: self.machine().conf().is_joint(),
            caught_up: self.raft.is_leader().then(|| self.raft.caught_up()),
            blocked_reason: self.voter_planner.blocked_reason().map(str::to_owned),
        }
    }

    /// Submits a proposal of `bytes` bytes. Returns the number that identifies it in later effects.
    pub fn propose(
        &mut self,
        command: ConsensusCommand,
        bytes: usize,
        deadline: Instant,
        now: Instant,
    ) -> Result<u64, ProposalsFull> {
        self.proposals.open(command, bytes, deadline, now)
    }

    /// Starts a linearizable read. Returns the number that identifies it in later effects.
    pub fn read(&mut self, deadline: Instant) -> Result<u64, ProposalsFull> {
        self.reads.open(deadline).ok_or(ProposalsFull)
    }

    pub fn on_raft_message(&mut self, message: RaftMessage) -> Result<(), FatalError> {
        if self.admit_raft_message(NodeId(message.from)) { self.raft.step(message) } else { Ok(()) }
    }

    /// Handles a message that is not part of Raft. An unexpected message is dropped, because it may
    /// simply be stale.
    pub fn on_message(&mut self, from: NodeId, message: ConsensusMessage) {
        match message {
            ConsensusMessage::Propose(proposals) if self.raft.is_leader() => {
                for proposal in proposals.into_iter().filter(|p| can_propose(from, p)) {
                    let _ = self.raft.propose(&proposal);
                }
            }
            ConsensusMessage::Renew(renewal) if renewal.session.node == from => {
                self.sessions.renew(renewal);
            }
            ConsensusMessage::Renewed { session, number } => self.lease.on_renewed(session, number),
            ConsensusMessage::JoinRequest { log_id, is_bootstrap } => {
                self.on_join_request(from, log_id, is_bootstrap)
            }
            ConsensusMessage::JoinResponse(verdict) => self.on_join_response(from, verdict),
            ConsensusMessage::Propose(_)
            | ConsensusMessage::Renew(_)
            | ConsensusMessage::Raft(_) => {}
        }
    }

    /// Reports that a message could not be sent to `node`.
    pub fn report_unreachable(&mut self, node: NodeId) {
        self.raft.report_unreachable(node);
        if self.snapshots_sent.remove(&node).is_some() {
            self.raft.report_snapshot(node, false);
        }
    }

    /// Advances the logical clock by one tick and handles timeouts.
    pub fn tick(&mut self, now: Instant, sink: EffectSink<'_>) {
        self.raft.tick();
        for number in self.proposals.expire(now) {
            if self.open_session_proposal.take_if(|opening| *opening == number).is_some() {
                self.lease.on_open_finished();
            }
            if !self.on_lock_proposal_expired(number) {
                sink(CoreEffect::ProposalTimedOut(number));
            }
        }
        for number in self.reads.expire(now) {
            sink(CoreEffect::ReadTimedOut(number));
        }
        let is_late = |sent: Instant| now.saturating_duration_since(sent) >= SNAPSHOT_TIMEOUT;
        for (node, _) in self.snapshots_sent.extract_if(.., |_, sent| is_late(*sent)) {
            self.raft.report_snapshot(node, true);
        }
        if self.raft.is_stalled() {
            return;
        }
        for session in self.sessions.expire(now) {
            tracing::warn!(node = %session.node, "session was not renewed in time; proposing its expiry");
            if self.append(ConsensusCommand::ExpireSession { session }).is_none() {
                self.sessions.on_expiry_not_proposed(session);
            }
        }
        let is_leader = self.established_term.is_some();
        self.voter_planner.tick(&mut self.raft, is_leader, self.is_stopping, now);
        self.expire_workers(is_leader, now);
        self.shard_proposer.tick();
        self.queue_join_requests();
    }

    fn expire_workers(&mut self, is_leader: bool, now: Instant) {
        let machine = self.raft.machine();
        let workers = machine.members().workers().iter().copied();
        let down = workers.filter(|node| is_leader && machine.session(*node).is_none());
        for node in self.worker_expiry.tick(down, now) {
            tracing::info!(%node, "removing a worker node that is down");
            // A proposal that is dropped or lost is repeated.
            self.append(ConsensusCommand::Member(MemberCommand::ExpireWorker { node }));
        }
    }

    /// Begins shutdown: gives up the session lease immediately and proposes the session's expiry. A
    /// leader also transfers leadership.
    pub fn close(&mut self, deadline: Instant, now: Instant) {
        self.is_stopping = true;
        if let Some(session) = self.lease.close() {
            let command = ConsensusCommand::ExpireSession { session };
            // If too many proposals are pending, the session expires for lack of renewal instead.
            let _ = self.propose(command, 0, deadline, now);
        }
    }

    /// Produces all effects of the events since the last flush. Call it after each batch of events.
    pub fn flush(&mut self, now: Instant, sink: EffectSink<'_>) -> Result<(), FatalError> {
        self.bootstrap_group()?;
        self.raft.poll_disk(&mut |message| sink(CoreEffect::Raft(message)))?;
        while !self.raft.is_stalled() {
            self.observe_leader(now);
            self.bootstrap_cluster();
            self.maintain_session(now, sink);
            self.propose_lock_commands(now, sink);
            self.send_proposals(now, sink);
            self.plan_shards(now);
            if self.is_stopping {
                self.voter_planner.tick(&mut self.raft, self.established_term.is_some(), true, now);
            }
            self.request_read_indexes(now);
            if !self.raft.has_ready() {
                break;
            }
            let sent = &mut self.snapshots_sent;
            let step = self.raft.process_ready(&mut |message| {
                if message.get_msg_type() == MessageType::MsgSnapshot {
                    sent.insert(NodeId(message.to), now);
                }
                sink(CoreEffect::Raft(message));
            })?;
            self.handle_step(step, now, sink)?;
        }
        self.flush_admission(sink)?;
        self.raft.maybe_snapshot()
    }

    fn observe_leader(&mut self, now: Instant) {
        let leader = self.raft.leader();
        if self.leader != leader {
            self.leader = leader;
            self.reads.on_leader_change();
        }
        self.proposals.set_leader(leader);
        let established_term = self.raft.is_established_leader().then(|| self.raft.term());
        if self.established_term != established_term {
            self.established_term = established_term;
            self.shard_proposer.set_leader(established_term.is_some(), now);
            let live = self.raft.machine().sessions().map(|session| session.id);
            match established_term {
                Some(_) => self.sessions.become_leader(live, now),
                None => self.sessions.step_down(),
            }
        }
        if !self.raft.is_leader() {
            self.snapshots_sent.clear();
        }
    }

    fn maintain_session(&mut self, now: Instant, sink: EffectSink<'_>) {
        if self.machine().members().was_removed(self.me) {
            return;
        }
        match self.lease.next_action(self.leader, self.raft.machine().applied(), now) {
            None => {}
            Some(SessionAction::Open) => {
                let (node, incarnation) = (self.me, self.incarnation);
                let (http, key) = (self.http.clone(), self.key);
                let log_id = self.admission.log_id();
                let command =
                    ConsensusCommand::OpenSession { node, incarnation, http, key, log_id };
                match self.propose(command, self.http.len(), now + OPEN_SESSION_TIMEOUT, now) {
                    Ok(number) => self.open_session_proposal = Some(number),
                    Err(ProposalsFull) => self.lease.on_open_finished(),
                }
            }
            Some(SessionAction::Renew(leader, renewal)) if leader == self.me => {
                self.sessions.renew(renewal);
            }
            Some(SessionAction::Renew(leader, renewal)) => {
                sink(CoreEffect::Send(leader, ConsensusMessage::Renew(renewal)));
            }
        }
    }

    fn send_proposals(&mut self, now: Instant, sink: EffectSink<'_>) {
        for batch in self.proposals.take_due_batches(now) {
            if batch.to == self.me {
                for proposal in &batch.proposals {
                    // If the log cannot accept the proposal now, it is resent like a lost one.
                    let _ = self.raft.propose(proposal);
                }
            } else {
                sink(CoreEffect::Send(batch.to, ConsensusMessage::Propose(batch.proposals)));
            }
        }
    }

    /// Appends a command of the leader to its log, without retries. Returns `None` if the log
    /// cannot accept it now.
    pub(super) fn append(&mut self, command: ConsensusCommand) -> Option<RequestId> {
        let id = self.proposals.next_id();
        self.raft.propose(&LogProposal { id, command }).then_some(id)
    }

    fn request_read_indexes(&mut self, now: Instant) {
        let context =
            |purpose, round| reads::encode_context(purpose, self.me, self.incarnation, round);
        if self.sessions.is_leader()
            && let Some(round) = self.sessions.poll_round(now)
        {
            self.raft.read_index(context(ReadPurpose::Renewals, round));
        }
        if self.leader.is_some()
            && let Some(round) = self.reads.start_round(now)
        {
            self.raft.read_index(context(ReadPurpose::Read, round));
        }
    }

    fn handle_step(
        &mut self,
        step: RaftStepOutput,
        now: Instant,
        sink: EffectSink<'_>,
    ) -> Result<(), FatalError> {
        self.check_own_log_id()?;
        if step.restored {
            self.on_snapshot_installed(now, sink)?;
        }
        for (index, conf) in step.config_changes {
            sink(CoreEffect::ConfigChanged(index, conf));
        }
        for outcome in step.applied {
            self.on_applied(outcome, now, sink)?;
        }
        for read in step.reads {
            match reads::decode_context(&read.request_ctx, self.me, self.incarnation) {
                Some((ReadPurpose::Read, round)) => self.reads.on_read_index(round, read.index),
                Some((ReadPurpose::Renewals, round)) => self.grant_renewals(round, now, sink),
                None => {}
            }
        }
        let applied = self.machine().applied();
        for number in self.reads.take_ready(applied) {
            sink(CoreEffect::ReadReady(number, applied));
        }
        Ok(())
    }

    /// On the leader, proposes the next batch of shard changes, if any.
    fn plan_shards(&mut self, now: Instant) {
        let Some(command) = self.shard_proposer.next_batch(self.raft.machine(), now) else {
            return;
        };
        tracing::debug!(changes = command.changes.len(), "proposing shard changes");
        // If the log cannot accept the batch now, it is planned again at the next tick.
        if let Some(id) = self.append(ConsensusCommand::Shards(Box::new(command))) {
            self.shard_proposer.on_proposed(id, now);
        }
    }

    fn grant_renewals(&mut self, round: u64, now: Instant, sink: EffectSink<'_>) {
        for RenewalRequest { session, number, .. } in self.sessions.on_confirmed(round, now) {
            if session.node == self.me {
                self.lease.on_renewed(session, number);
            } else {
                sink(CoreEffect::Send(session.node, ConsensusMessage::Renewed { session, number }));
            }
        }
    }

    fn on_applied(
        &mut self,
        outcome: AppliedEntry,
        now: Instant,
        sink: EffectSink<'_>,
    ) -> Result<(), FatalError> {
        for change in &outcome.changes {
            match change {
                MachineChange::SessionOpened(session) => {
                    self.sessions.on_opened(session.id, now);
                    self.lease.on_opened(session.id);
                }
                MachineChange::SessionEnded(id) => {
                    if self.lease.session() == Some(*id) {
                        self.lock_client.on_session_end();
                    }
                    self.sessions.on_ended(*id);
                    self.lease.on_ended(*id);
                }
                MachineChange::Lock(change) => self.on_lock_change(change),
                _ => {}
            }
        }
        self.shard_proposer.on_applied(outcome.id, &outcome.changes);
        if !outcome.changes.is_empty() {
            sink(CoreEffect::Changed(outcome.changes));
        }
        self.complete_proposal(outcome.id, outcome.index, outcome.response, now, sink)?;
        self.emit_lock_events(sink);
        Ok(())
    }
}

#[cfg(test)]
#[path = "core_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "term_checks_tests.rs"]
mod term_checks_tests;
