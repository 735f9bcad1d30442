//! The consensus logic of one node as a sans-I/O state machine: events and the current time go in,
//! and effects come out. The driver thread runs one core; the simulation runs several.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use raft::eraftpb::{Message as RaftMessage, MessageType};

use super::locks::client::LockClient;
use super::locks::request::LockNews;
use super::machine::{AppliedEntry, MachineChange, StateMachine};
use super::membership::admission::MemberAdmission;
use super::membership::voter_changes::VoterPlanner;
use super::raft::fatal_error::FatalError;
use super::raft::group_config::GroupConfig;
use super::raft::log::{LoadedLog, RaftDisk};
use super::raft::node::{MemberStep, RaftNode, RaftSettings};
use super::raft::proposals::{OpenProposals, ProposalsFull, may_propose};
use super::raft::reads;
use super::raft::reads::{OpenReads, ReadPurpose};
use super::sessions::leader::LeaderSessions;
use super::sessions::lease::{SessionAction, SessionLease};
use super::shards::proposer::ShardProposer;
use super::{AppliedCommand, RaftStatus};
use crate::id::{Incarnation, NodeId};
use crate::wire::consensus::{ConsensusCommand, ConsensusMessage, LogProposal, RenewalRequest};
use crate::wire::members::{KeyHash, MemberCommand};

/// How long the leader waits for the outcome of a snapshot transfer before it probes the follower
/// again. Until then, raft-rs sends the follower no entries.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(2);
/// How long a proposal to open the session may be pending before a new one is made.
const OPEN_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub struct CoreSettings {
    pub raft: RaftSettings,
    pub incarnation: Incarnation,
    pub session: Duration,
    /// How long a voter may be down before another node replaces it.
    pub replace_after: Duration,
    /// The HTTP address to announce.
    pub http: String,
    /// The public key that this node presents.
    pub key: Option<KeyHash>,
    /// The command that bootstraps the cluster, if this node is an initial member.
    pub founding: Option<MemberCommand>,
    /// The last proposal number of this incarnation. It survives driver restarts.
    pub numbers: Arc<AtomicU64>,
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
    Group(u64, GroupConfig),
    /// A snapshot replaced the state: publish all of [`ConsensusCore::machine`].
    Restored,
    /// A local proposal was applied. Contains its number, result and latency.
    Settled(u64, AppliedCommand, Duration),
    /// A local proposal missed its deadline. It may still be applied.
    GivenUp(u64),
    /// A local read may proceed. Contains its number and the applied index.
    ReadDone(u64, u64),
    /// A local read missed its deadline.
    ReadGivenUp(u64),
    /// Deliver a lock event to a local call.
    Lock(LockNews),
}

/// Receives each effect in order as soon as it is produced, so that messages are sent without
/// waiting for the disk.
pub type EffectSink<'a> = &'a mut dyn FnMut(CoreEffect);

pub struct ConsensusCore<D: RaftDisk> {
    pub(super) me: NodeId,
    incarnation: Incarnation,
    http: String,
    key: Option<KeyHash>,
    pub(super) founding: Option<MemberCommand>,
    pub(super) raft: RaftNode<D>,
    pub(super) proposals: OpenProposals,
    reads: OpenReads,
    sessions: LeaderSessions,
    voter_planner: VoterPlanner,
    pub(super) shard_proposer: ShardProposer,
    pub(super) lock_client: LockClient,
    pub(super) lease: SessionLease,
    stops: bool,
    pub(super) admission: MemberAdmission,
    /// The initial configuration, until this node has bootstrapped its log with it.
    pub(super) founds: Option<GroupConfig>,
    /// Outgoing join requests and responses.
    pub(super) join_messages: BTreeMap<NodeId, ConsensusMessage>,
    pub(super) fatal: Option<FatalError>,
    /// The number of the pending proposal that opens this node's session.
    pub(super) opening: Option<u64>,
    /// The current term, if this node is its leader and has applied an entry of that term.
    pub(super) led: Option<u64>,
    pub(super) leader: Option<NodeId>,
    snapshots_sent: BTreeMap<NodeId, Instant>,
}

impl<D: RaftDisk> ConsensusCore<D> {
    /// Recovers from the log that was loaded from `disk`.
    pub fn open(settings: &CoreSettings, disk: D, loaded: LoadedLog) -> Result<Self, FatalError> {
        let me = settings.raft.me;
        let founds = settings.raft.founds.clone();
        let witnessed = loaded.witnessed.clone();
        let admission =
            MemberAdmission::new(me, loaded.birth, loaded.is_blank(), founds.as_ref(), witnessed);
        let raft = RaftNode::open(&settings.raft, disk, loaded)?;
        let after = u64::from(settings.restarts) << 32;
        let mut lease = SessionLease::new(me, settings.incarnation, settings.session, after);
        raft.machine().sessions().for_each(|session| lease.opened(session.id));
        let mut core = Self {
            me,
            incarnation: settings.incarnation,
            http: settings.http.clone(),
            key: settings.key,
            founding: settings.founding.clone(),
            raft,
            proposals: OpenProposals::new(me, settings.incarnation, settings.numbers.clone()),
            reads: OpenReads::new(after),
            sessions: LeaderSessions::new(settings.session, after),
            voter_planner: VoterPlanner::new(me, settings.replace_after),
            shard_proposer: ShardProposer::new(settings.replace_after),
            lock_client: LockClient::default(),
            stops: false,
            admission,
            founds,
            join_messages: BTreeMap::new(),
            fatal: None,
            lease,
            opening: None,
            led: None,
            leader: None,
            snapshots_sent: BTreeMap::new(),
        };
        core.found_group()?;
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

    pub fn session_ended(&self) -> bool {
        self.lease.session().is_none()
    }

    pub fn open_proposals(&self) -> usize {
        self.proposals.len()
    }

    /// On the leader, the number of log entries by which the slowest live node lags.
    pub fn lag(&self) -> Option<u64> {
        Some(self.machine().applied().saturating_sub(self.sessions.slowest()?))
    }

    pub fn status(&self) -> RaftStatus {
        RaftStatus {
            leader: self.raft.leader(),
            term: self.raft.term(),
            commit: self.raft.commit(),
            applied: self.machine().applied(),
            first: self.raft.log().base().index + 1,
            voters: self.machine().conf().voters().to_vec(),
            learners: self.machine().conf().learners().to_vec(),
            changing: self.machine().conf().joint(),
            caught_up: self.raft.leads().then(|| self.raft.caught_up()),
            waits: self.voter_planner.waits().map(str::to_owned),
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

    pub fn raft_message(&mut self, message: RaftMessage) -> Result<(), FatalError> {
        if self.may_speak(NodeId(message.from)) { self.raft.step(message) } else { Ok(()) }
    }

    /// Handles a message that is not part of Raft. An unexpected message is dropped, because it may
    /// simply be stale.
    pub fn message(&mut self, from: NodeId, message: ConsensusMessage) {
        match message {
            ConsensusMessage::Propose(proposals) if self.raft.leads() => {
                for proposal in proposals.into_iter().filter(|p| may_propose(from, p)) {
                    let _ = self.append(&proposal);
                }
            }
            ConsensusMessage::Renew(renewal) if renewal.session.node == from => {
                self.sessions.renew(renewal);
            }
            ConsensusMessage::Renewed { session, number } => self.lease.renewed(session, number),
            ConsensusMessage::JoinRequest { birth, founds } => {
                self.answer_join_request(from, birth, founds)
            }
            ConsensusMessage::JoinAnswer(verdict) => self.answered(from, verdict),
            ConsensusMessage::Propose(_)
            | ConsensusMessage::Renew(_)
            | ConsensusMessage::Raft(_) => {}
        }
    }

    /// Reports that a message could not be sent to `node`.
    pub fn unreachable(&mut self, node: NodeId) {
        self.raft.unreachable(node);
        if self.snapshots_sent.remove(&node).is_some() {
            self.raft.snapshot_sent(node, false);
        }
    }

    /// Advances the logical clock by one tick and handles timeouts.
    pub fn tick(&mut self, now: Instant, sink: EffectSink<'_>) {
        self.raft.tick();
        for number in self.proposals.expire(now) {
            if self.opening.take_if(|opening| *opening == number).is_some() {
                self.lease.open_settled();
            }
            if !self.lock_given_up(number) {
                sink(CoreEffect::GivenUp(number));
            }
        }
        self.reads.expire(now).into_iter().for_each(|number| sink(CoreEffect::ReadGivenUp(number)));
        let late: Vec<NodeId> = self
            .snapshots_sent
            .iter()
            .filter(|(_, sent)| now.saturating_duration_since(**sent) >= SNAPSHOT_PATIENCE)
            .map(|(node, _)| *node)
            .collect();
        for node in late {
            self.snapshots_sent.remove(&node);
            self.raft.snapshot_sent(node, true);
        }
        if self.raft.stands_still() {
            return;
        }
        for session in self.sessions.expire(now) {
            tracing::warn!(node = %session.node, "session was not renewed in time; proposing its expiry");
            let id = self.proposals.next_id();
            if !self
                .append(&LogProposal { id, command: ConsensusCommand::ExpireSession { session } })
            {
                self.sessions.not_proposed(session);
            }
        }
        self.voter_planner.tick(&mut self.raft, self.led.is_some(), self.stops, now);
        self.shard_proposer.tick();
        self.ask_to_join();
    }

    /// Begins shutdown: gives up the session lease immediately and proposes the session's expiry. A
    /// leader also transfers leadership.
    pub fn close(&mut self, deadline: Instant, now: Instant) {
        self.stops = true;
        if let Some(session) = self.lease.close() {
            let command = ConsensusCommand::ExpireSession { session };
            // If too many proposals are pending, the session expires for lack of renewal instead.
            let _ = self.propose(command, 0, deadline, now);
        }
    }

    /// Produces all effects of the events since the last flush. Call it after each batch of events.
    pub fn flush(&mut self, now: Instant, sink: EffectSink<'_>) -> Result<(), FatalError> {
        self.found_group()?;
        self.raft.look(&mut |message| sink(CoreEffect::Raft(message)))?;
        while !self.raft.stands_still() {
            self.follow_leader(now);
            self.found();
            self.keep_session(now, sink);
            self.serve_locks(now, sink);
            self.send_proposals(now, sink);
            self.plan_shards(now);
            if self.stops {
                self.voter_planner.tick(&mut self.raft, self.led.is_some(), true, now);
            }
            self.ask_for_reads(now);
            if !self.raft.has_ready() {
                break;
            }
            let sent = &mut self.snapshots_sent;
            let step = self.raft.process(&mut |message| {
                if message.get_msg_type() == MessageType::MsgSnapshot {
                    sent.insert(NodeId(message.to), now);
                }
                sink(CoreEffect::Raft(message));
            })?;
            self.take(step, now, sink)?;
        }
        self.still_in(sink)?;
        self.raft.maybe_snapshot()
    }

    fn follow_leader(&mut self, now: Instant) {
        let leader = self.raft.leader();
        if self.leader != leader {
            self.leader = leader;
            self.reads.leader_changed();
        }
        self.proposals.leader_is(leader);
        let led = self.raft.leads_firmly().then(|| self.raft.term());
        if self.led != led {
            self.led = led;
            self.shard_proposer.leads(led.is_some(), now);
            match led {
                Some(_) => self.sessions.lead(self.raft.machine().sessions().map(|s| s.id), now),
                None => self.sessions.depose(),
            }
        }
        if !self.raft.leads() {
            self.snapshots_sent.clear();
        }
    }

    fn keep_session(&mut self, now: Instant, sink: EffectSink<'_>) {
        if self.machine().members().was_removed(self.me) {
            return;
        }
        match self.lease.next(self.leader, self.raft.machine().applied(), now) {
            None => {}
            Some(SessionAction::Open) => {
                let (node, incarnation) = (self.me, self.incarnation);
                let (http, key) = (self.http.clone(), self.key);
                let birth = self.admission.birth();
                let command = ConsensusCommand::OpenSession { node, incarnation, http, key, birth };
                match self.propose(command, self.http.len(), now + OPEN_PATIENCE, now) {
                    Ok(number) => self.opening = Some(number),
                    Err(ProposalsFull) => self.lease.open_settled(),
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
        for batch in self.proposals.batches(now) {
            if batch.to == self.me {
                for proposal in &batch.proposals {
                    // If the log cannot accept the proposal now, it is resent like a lost one.
                    let _ = self.append(proposal);
                }
            } else {
                sink(CoreEffect::Send(batch.to, ConsensusMessage::Propose(batch.proposals)));
            }
        }
    }

    pub(super) fn append(&mut self, proposal: &LogProposal) -> bool {
        self.raft.propose(proposal)
    }

    fn ask_for_reads(&mut self, now: Instant) {
        let name = |purpose, round| reads::context(purpose, self.me, self.incarnation, round);
        if self.sessions.leads()
            && let Some(round) = self.sessions.ask()
        {
            self.raft.read_index(name(ReadPurpose::Renewals, round));
        }
        if self.leader.is_some()
            && let Some(round) = self.reads.ask(now)
        {
            self.raft.read_index(name(ReadPurpose::Read, round));
        }
    }

    fn take(
        &mut self,
        step: MemberStep,
        now: Instant,
        sink: EffectSink<'_>,
    ) -> Result<(), FatalError> {
        if step.restored {
            self.restored(now, sink)?;
        }
        step.groups.into_iter().for_each(|(index, conf)| sink(CoreEffect::Group(index, conf)));
        for outcome in step.applied {
            self.applied(outcome, now, sink)?;
        }
        for read in step.reads {
            match reads::parse(&read.request_ctx, self.me, self.incarnation) {
                Some((ReadPurpose::Read, round)) => self.reads.answered(round, read.index),
                Some((ReadPurpose::Renewals, round)) => self.grant(round, now, sink),
                None => {}
            }
        }
        let applied = self.machine().applied();
        for number in self.reads.applied(applied) {
            sink(CoreEffect::ReadDone(number, applied));
        }
        Ok(())
    }

    /// On the leader, proposes the next batch of shard changes, if any.
    fn plan_shards(&mut self, now: Instant) {
        let Some(command) = self.shard_proposer.next(self.raft.machine(), now) else { return };
        let id = self.proposals.next_id();
        tracing::debug!(changes = command.changes.len(), "proposing shard changes");
        // If the log cannot accept the batch now, it is planned again at the next tick.
        if self.append(&LogProposal { id, command: ConsensusCommand::Shards(Box::new(command)) }) {
            self.shard_proposer.proposed(id, now);
        }
    }

    fn grant(&mut self, round: u64, now: Instant, sink: EffectSink<'_>) {
        for RenewalRequest { session, number, .. } in self.sessions.confirmed(round, now) {
            if session.node == self.me {
                self.lease.renewed(session, number);
            } else {
                sink(CoreEffect::Send(session.node, ConsensusMessage::Renewed { session, number }));
            }
        }
    }

    fn applied(
        &mut self,
        outcome: AppliedEntry,
        now: Instant,
        sink: EffectSink<'_>,
    ) -> Result<(), FatalError> {
        for change in &outcome.changes {
            match change {
                MachineChange::Opened(session) => {
                    self.sessions.opened(session.id, now);
                    self.lease.opened(session.id);
                }
                MachineChange::Ended(id) => {
                    if self.lease.session() == Some(*id) {
                        self.lock_client.session_over();
                    }
                    self.sessions.ended(*id);
                    self.lease.ended(*id);
                }
                MachineChange::Function(..)
                | MachineChange::Artifact(..)
                | MachineChange::ArtifactGone(..)
                | MachineChange::Members(_)
                | MachineChange::Users(_)
                | MachineChange::Shards(_) => {}
                MachineChange::Lock(change) => self.lock_changed(change),
            }
        }
        self.shard_proposer.applied(outcome.id, &outcome.changes);
        if !outcome.changes.is_empty() {
            sink(CoreEffect::Changed(outcome.changes));
        }
        self.settle(outcome.id, outcome.index, outcome.response, now, sink)?;
        self.tell(sink);
        Ok(())
    }
}

#[cfg(test)]
#[path = "core_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "term_checks_tests.rs"]
mod term_checks_tests;
