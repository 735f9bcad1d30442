//! The driver: a thread that owns a [`ConsensusCore`], feeds it inputs and performs its effects.
//!
//! It is a thread rather than a task so that a slow Raft step and a busy control runtime cannot
//! delay each other. Disk writes run on a [separate thread](crate::raft::disk_thread).

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::consensus::ConsensusMessage;
use protobuf::Message as _;
use raft::eraftpb::Message as RaftMessage;

use super::core::{ConsensusCore, CoreEffect, CoreSettings};
use super::inbox::{LockReply, ProposeReply, RaftDriverInbox, RaftDriverInput, ReadReply};
use super::locks::request::{LockError, LockEvent, LockGrant, LockRequest};
use super::metrics;
use super::raft::disk_thread::DiskThread;
use super::raft::engine_disk::EngineDisk;
use super::raft::fatal_error::FatalError;
use super::raft::frames;
use super::raft::transport::RaftTransport;
use super::shared::LocalReplica;

/// The maximum number of inputs handled per step. The proposals of one step share an fsync.
const MAX_INPUTS_PER_STEP: usize = 1024;
/// How long a stopping driver waits for its session's expiry to commit.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Everything needed to create a driver. The supervisor keeps it for restarts.
#[derive(Clone)]
pub struct RaftDriverParts {
    pub settings: CoreSettings,
    /// The directory of the Raft log.
    pub dir: PathBuf,
    pub tick: Duration,
    pub inbox: RaftDriverInbox,
    /// The published state, which the driver updates.
    pub shared: Arc<LocalReplica>,
    pub transport: Arc<dyn RaftTransport>,
}

impl RaftDriverParts {
    /// Loads the log and creates the core. Blocks on disk I/O.
    pub fn open(&self) -> Result<ConsensusCore<DiskThread>, FatalError> {
        let (disk, loaded) = EngineDisk::open(&self.dir)?;
        let inbox = self.inbox.clone();
        // If the inbox is full, the driver is awake anyway.
        let notify = move || _ = inbox.try_push(RaftDriverInput::Wake);
        let disk = DiskThread::start(disk, Box::new(notify))?;
        ConsensusCore::open(&self.settings, disk, loaded)
    }
}

pub struct RaftDriver {
    parts: RaftDriverParts,
    core: ConsensusCore<DiskThread>,
    state: EffectState,
    snapshots: u64,
}

/// The reply channels of pending requests by number or ticket, and the id of the last Raft message.
#[derive(Default)]
struct EffectState {
    proposals: HashMap<u64, ProposeReply>,
    reads: HashMap<u64, ReadReply>,
    locks: HashMap<u64, LockReply>,
    last_message_id: u64,
}

impl RaftDriver {
    pub fn new(parts: RaftDriverParts, core: ConsensusCore<DiskThread>) -> Self {
        parts.shared.replace(core.machine());
        Self { parts, core, state: EffectState::default(), snapshots: 0 }
    }

    /// Runs until the node stops or a fatal error occurs.
    pub fn run(mut self) -> Result<(), FatalError> {
        let tick = self.parts.tick;
        let mut next_tick = Instant::now() + tick;
        let mut close_deadline: Option<Instant> = None;
        loop {
            let wait = next_tick.saturating_duration_since(Instant::now());
            let inputs = self.parts.inbox.recv_batch(wait, MAX_INPUTS_PER_STEP);
            let now = Instant::now();
            for input in inputs {
                self.handle_input(input, now)?;
            }
            for (request, reply) in self.parts.shared.locks.take_overflow() {
                self.submit_lock_request(request, reply);
            }
            let is_tick_due = now >= next_tick;
            if is_tick_due {
                // Missed ticks are coalesced into one. Replaying them after a pause would start an
                // election although the leader is healthy.
                next_tick = (next_tick + tick).max(now);
            }
            if self.parts.shared.is_stopping() && close_deadline.is_none() {
                close_deadline = Some(now + CLOSE_TIMEOUT);
                self.core.close(now + CLOSE_TIMEOUT, now);
            }
            if let Some(key) = self.parts.shared.key() {
                self.core.set_key(key);
            }
            self.step(now, is_tick_due)?;
            let can_exit = self.core.can_exit();
            if close_deadline.is_some_and(|until| can_exit || now >= until) {
                return Ok(());
            }
        }
    }

    fn handle_input(&mut self, input: RaftDriverInput, now: Instant) -> Result<(), FatalError> {
        // Sending a reply fails only if the caller has stopped waiting.
        match input {
            RaftDriverInput::Propose(command, bytes, deadline, reply) => {
                match self.core.propose(command, bytes, deadline, now) {
                    Ok(number) => drop(self.state.proposals.insert(number, reply)),
                    Err(full) => drop(reply.send(Err(full))),
                }
            }
            RaftDriverInput::Read(deadline, reply) => match self.core.read(deadline) {
                Ok(number) => drop(self.state.reads.insert(number, reply)),
                Err(full) => drop(reply.send(Err(full))),
            },
            RaftDriverInput::Raft(message, _) => self.core.on_raft_message(message)?,
            RaftDriverInput::Peer(from, message) => self.core.on_message(from, message),
            RaftDriverInput::Lock(request, reply) => self.submit_lock_request(request, reply),
            RaftDriverInput::ListLocks(limit, reply) => {
                let _ = reply.send(self.core.machine().locks().view(limit));
            }
            RaftDriverInput::FindDeadlock(waits, reply) => {
                let _ = reply.send(self.core.find_deadlock(waits));
            }
            RaftDriverInput::Wake => {}
        }
        Ok(())
    }

    fn submit_lock_request(&mut self, request: LockRequest, reply: Option<LockReply>) {
        match &request {
            LockRequest::Lock { ticket, .. }
            | LockRequest::Resume { ticket, .. }
            | LockRequest::End { ticket, .. } => {
                self.state.locks.extend(reply.map(|reply| (*ticket, reply)));
            }
            LockRequest::Withdraw { ticket, .. } => drop(self.state.locks.remove(ticket)),
            _ => {}
        }
        self.core.submit_lock_request(request);
    }

    fn step(&mut self, now: Instant, is_tick_due: bool) -> Result<(), FatalError> {
        let mut runner = EffectRunner {
            parts: &self.parts,
            state: &mut self.state,
            unreachable: Vec::new(),
            restored: false,
            replies: Vec::new(),
        };
        if is_tick_due {
            self.core.tick(now, &mut |effect| runner.perform(effect));
        }
        self.core.flush(now, &mut |effect| runner.perform(effect))?;
        let EffectRunner { unreachable, restored, replies, .. } = runner;
        unreachable.into_iter().for_each(|node| self.core.report_unreachable(node));
        if restored {
            self.parts.shared.replace(self.core.machine());
        }
        self.publish();
        // Reply only after publishing, so that callers read their own writes.
        replies.into_iter().for_each(DeferredReply::send);
        Ok(())
    }

    fn publish(&mut self) {
        let shared = &self.parts.shared;
        if !shared.is_stopping() {
            shared.set_live_until(self.core.live_until());
        }
        let status = self.core.status();
        ::metrics::gauge!(metrics::TERM).set(status.term as f64);
        ::metrics::gauge!(metrics::COMMIT).set(status.commit as f64);
        ::metrics::gauge!(metrics::APPLIED).set(status.applied as f64);
        ::metrics::gauge!(metrics::IS_LEADER).set(u8::from(self.core.raft().is_leader()));
        ::metrics::gauge!(metrics::PENDING).set(self.core.pending_proposals() as f64);
        ::metrics::gauge!(metrics::LAG).set(self.core.lag().unwrap_or(0) as f64);
        let snapshots = self.core.raft().snapshot_count();
        ::metrics::counter!(metrics::SNAPSHOTS).increment(snapshots - self.snapshots);
        self.snapshots = snapshots;
        shared.set_status(status);
    }
}

/// Performs the effects of one step.
struct EffectRunner<'a> {
    parts: &'a RaftDriverParts,
    state: &'a mut EffectState,
    unreachable: Vec<NodeId>,
    restored: bool,
    replies: Vec<DeferredReply>,
}

/// A reply that is deferred until the step's changes have been published.
enum DeferredReply {
    Proposal(ProposeReply, super::AppliedCommand),
    Read(ReadReply, u64),
    Lock(LockReply, Result<LockGrant, LockError>),
}

impl DeferredReply {
    fn send(self) {
        // Sending fails only if the caller has stopped waiting.
        match self {
            Self::Proposal(reply, applied) => drop(reply.send(Ok(applied))),
            Self::Read(reply, index) => drop(reply.send(Ok(index))),
            Self::Lock(LockReply::Grant(reply), result) => drop(reply.send(result)),
            Self::Lock(LockReply::Done(reply), _) => drop(reply.send(())),
        }
    }
}

impl EffectRunner<'_> {
    fn perform(&mut self, effect: CoreEffect) {
        match effect {
            CoreEffect::Raft(message) => self.send_raft(&message),
            CoreEffect::Send(to, message) => {
                // Treat the message as lost. The core resends whatever is still needed.
                if let Err(error) = self.parts.transport.send(to, &message, Bytes::new()) {
                    tracing::debug!(%to, %error, "failed to send a consensus message");
                }
            }
            CoreEffect::Changed(changes) => self.parts.shared.apply_changes(changes),
            CoreEffect::Restored => self.restored = true,
            CoreEffect::ConfigChanged(index, conf) => tracing::info!(
                index,
                voters = ?conf.voters(),
                outgoing = ?conf.outgoing(),
                learners = ?conf.learners(),
                "Raft configuration changed"
            ),
            CoreEffect::ProposalApplied(number, applied, latency) => {
                ::metrics::histogram!(metrics::APPLY_SECONDS).record(latency.as_secs_f64());
                let reply = self.state.proposals.remove(&number);
                self.replies.extend(reply.map(|reply| DeferredReply::Proposal(reply, applied)));
            }
            CoreEffect::ReadReady(number, index) => {
                let reply = self.state.reads.remove(&number);
                self.replies.extend(reply.map(|reply| DeferredReply::Read(reply, index)));
            }
            CoreEffect::Lock(event) => self.on_lock_event(event),
            CoreEffect::ProposalTimedOut(number) => drop(self.state.proposals.remove(&number)),
            CoreEffect::ReadTimedOut(number) => drop(self.state.reads.remove(&number)),
        }
    }

    fn on_lock_event(&mut self, event: LockEvent) {
        let shared = &self.parts.shared.locks;
        match event {
            LockEvent::Response { ticket, call, key, mode, result } => {
                if result.is_ok() {
                    shared.on_granted(call, key, mode);
                }
                let reply = self.state.locks.remove(&ticket);
                self.replies.extend(reply.map(|reply| DeferredReply::Lock(reply, result)));
            }
            LockEvent::Queued(call) => shared.on_queued(call),
            LockEvent::Done(ticket) => {
                let (reply, result) = (self.state.locks.remove(&ticket), Err(LockError::NotHeld));
                self.replies.extend(reply.map(|reply| DeferredReply::Lock(reply, result)));
            }
            LockEvent::Revoked { call, key, mode } => shared.on_revoked(call, &key, mode),
        }
    }

    fn send_raft(&mut self, message: &RaftMessage) {
        let to = NodeId(message.to);
        let bytes = match message.write_to_bytes() {
            Ok(bytes) => Bytes::from(bytes),
            Err(error) => return tracing::error!(%error, "failed to encode a Raft message"),
        };
        self.state.last_message_id += 1;
        for (header, bytes) in frames::split(self.state.last_message_id, &bytes) {
            let fragment = ConsensusMessage::Raft(header);
            if let Err(error) = self.parts.transport.send(to, &fragment, bytes) {
                tracing::debug!(%to, %error, "failed to send a Raft message");
                self.unreachable.push(to);
                return;
            }
        }
    }
}
