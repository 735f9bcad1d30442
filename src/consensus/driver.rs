//! The driver: a thread that owns a [`ConsensusCore`], feeds it inputs and performs its effects.
//!
//! It is a thread rather than a task so that a slow Raft step and a busy control runtime cannot
//! delay each other. Disk writes run on a [separate thread](crate::consensus::raft::disk_thread).

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::Message as RaftMessage;

use super::core::{ConsensusCore, CoreEffect, CoreSettings};
use super::inbox::{DriverInbox, DriverInput, LockReply, ProposeReply, ReadReply};
use super::locks::request::{LockError, LockGrant, LockNews, LockRequest};
use super::metrics;
use super::raft::disk_thread::DiskThread;
use super::raft::engine_disk::EngineDisk;
use super::raft::fatal_error::FatalError;
use super::raft::frames;
use super::raft::transport::RaftTransport;
use super::shared::LocalReplica;
use crate::id::NodeId;
use crate::wire::consensus::ConsensusMessage;

/// The maximum number of inputs handled per step. The proposals of one step share an fsync.
const MAX_INPUTS: usize = 1024;
/// How long a stopping driver waits for its session's expiry to commit.
const CLOSE_WAIT: Duration = Duration::from_millis(500);

/// Everything needed to create a driver. The supervisor keeps it for restarts.
#[derive(Clone)]
pub struct DriverParts {
    pub settings: CoreSettings,
    /// The directory of the Raft log.
    pub dir: PathBuf,
    pub tick: Duration,
    pub inbox: DriverInbox,
    /// The published state, which the driver updates.
    pub shared: Arc<LocalReplica>,
    pub transport: Arc<dyn RaftTransport>,
}

impl DriverParts {
    /// Loads the log and creates the core. Blocks on disk I/O.
    pub fn open(&self) -> Result<ConsensusCore<DiskThread>, FatalError> {
        let (disk, loaded) = EngineDisk::open(&self.dir)?;
        let inbox = self.inbox.clone();
        let notify = move || {
            // If the inbox is full, the driver is awake anyway.
            let _ = inbox.put(DriverInput::Wake);
        };
        let disk = DiskThread::start(disk, Box::new(notify))?;
        ConsensusCore::open(&self.settings, disk, loaded)
    }
}

pub struct ConsensusDriver {
    parts: DriverParts,
    core: ConsensusCore<DiskThread>,
    proposals: HashMap<u64, ProposeReply>,
    reads: HashMap<u64, ReadReply>,
    locks: HashMap<u64, LockReply>,
    messages: u64,
    snapshots: u64,
}

impl ConsensusDriver {
    pub fn new(parts: DriverParts, core: ConsensusCore<DiskThread>) -> Self {
        parts.shared.replace(core.machine());
        Self {
            parts,
            core,
            proposals: HashMap::new(),
            reads: HashMap::new(),
            locks: HashMap::new(),
            messages: 0,
            snapshots: 0,
        }
    }

    /// Runs until the node stops or a fatal error occurs.
    pub fn run(mut self) -> Result<(), FatalError> {
        let tick = self.parts.tick;
        let mut next_tick = Instant::now() + tick;
        let mut closing: Option<Instant> = None;
        loop {
            let wait = next_tick.saturating_duration_since(Instant::now());
            let inputs = self.parts.inbox.take(wait, MAX_INPUTS);
            let now = Instant::now();
            for input in inputs {
                self.input(input, now)?;
            }
            for (ask, reply) in self.parts.shared.locks.take_late() {
                self.ask(ask, reply);
            }
            let ticks = now >= next_tick;
            if ticks {
                // Missed ticks are coalesced into one. Replaying them after a pause would start an
                // election although the leader is healthy.
                next_tick = (next_tick + tick).max(now);
            }
            if self.parts.shared.stopping() && closing.is_none() {
                closing = Some(now + CLOSE_WAIT);
                self.core.close(now + CLOSE_WAIT, now);
            }
            if let Some(key) = self.parts.shared.key() {
                self.core.set_key(key);
            }
            self.step(now, ticks)?;
            let ended = self.core.may_end();
            if closing.is_some_and(|until| ended || now >= until) {
                return Ok(());
            }
        }
    }

    fn input(&mut self, input: DriverInput, now: Instant) -> Result<(), FatalError> {
        match input {
            DriverInput::Propose(command, bytes, deadline, reply) => {
                match self.core.propose(command, bytes, deadline, now) {
                    Ok(number) => drop(self.proposals.insert(number, reply)),
                    // Sending fails only if the caller has stopped waiting.
                    Err(full) => drop(reply.send(Err(full))),
                }
            }
            DriverInput::Read(deadline, reply) => match self.core.read(deadline) {
                Ok(number) => drop(self.reads.insert(number, reply)),
                Err(full) => drop(reply.send(Err(full))),
            },
            DriverInput::Raft(message, _) => self.core.raft_message(message)?,
            DriverInput::Peer(from, message) => self.core.message(from, message),
            DriverInput::Lock(ask, reply) => self.ask(ask, reply),
            DriverInput::Locks(most, reply) => {
                // Sending fails only if the caller has stopped waiting.
                let _ = reply.send(self.core.machine().locks().view(most));
            }
            DriverInput::Circle(waits, reply) => {
                let _ = reply.send(self.core.circle(waits));
            }
            DriverInput::Wake => {}
        }
        Ok(())
    }

    fn ask(&mut self, ask: LockRequest, reply: Option<LockReply>) {
        match &ask {
            LockRequest::Lock { ticket, .. }
            | LockRequest::Resume { ticket, .. }
            | LockRequest::End { ticket, .. } => {
                self.locks.extend(reply.map(|reply| (*ticket, reply)));
            }
            LockRequest::GiveUp { ticket, .. } => drop(self.locks.remove(ticket)),
            LockRequest::Unlock { .. } | LockRequest::Await { .. } | LockRequest::Late { .. } => {}
        }
        self.core.ask(ask);
    }

    fn step(&mut self, now: Instant, ticks: bool) -> Result<(), FatalError> {
        let mut outside = EffectRunner {
            parts: &self.parts,
            proposals: &mut self.proposals,
            reads: &mut self.reads,
            locks: &mut self.locks,
            messages: &mut self.messages,
            unreachable: Vec::new(),
            restored: false,
            done: Vec::new(),
        };
        if ticks {
            self.core.tick(now, &mut |effect| outside.perform(effect));
        }
        self.core.flush(now, &mut |effect| outside.perform(effect))?;
        let EffectRunner { unreachable, restored, done, .. } = outside;
        unreachable.into_iter().for_each(|node| self.core.unreachable(node));
        if restored {
            self.parts.shared.replace(self.core.machine());
        }
        self.publish();
        // Reply only after publishing, so that callers read their own writes.
        done.into_iter().for_each(StepWaiter::tell);
        Ok(())
    }

    fn publish(&mut self) {
        let shared = &self.parts.shared;
        if !shared.stopping() {
            shared.set_live_until(self.core.live_until());
        }
        let status = self.core.status();
        ::metrics::gauge!(metrics::TERM).set(status.term as f64);
        ::metrics::gauge!(metrics::COMMIT).set(status.commit as f64);
        ::metrics::gauge!(metrics::APPLIED).set(status.applied as f64);
        ::metrics::gauge!(metrics::IS_LEADER).set(u8::from(self.core.raft().leads()));
        ::metrics::gauge!(metrics::PENDING).set(self.core.open_proposals() as f64);
        ::metrics::gauge!(metrics::LAG).set(self.core.lag().unwrap_or(0) as f64);
        let snapshots = self.core.raft().snapshots();
        ::metrics::counter!(metrics::SNAPSHOTS).increment(snapshots - self.snapshots);
        self.snapshots = snapshots;
        shared.set_status(status);
    }
}

/// Performs the effects of one step.
struct EffectRunner<'a> {
    parts: &'a DriverParts,
    proposals: &'a mut HashMap<u64, ProposeReply>,
    reads: &'a mut HashMap<u64, ReadReply>,
    locks: &'a mut HashMap<u64, LockReply>,
    messages: &'a mut u64,
    unreachable: Vec<NodeId>,
    restored: bool,
    done: Vec<StepWaiter>,
}

/// A reply that is deferred until the step's changes have been published.
enum StepWaiter {
    Proposal(ProposeReply, super::AppliedCommand),
    Read(ReadReply, u64),
    Lock(LockReply, Result<LockGrant, LockError>),
}

impl StepWaiter {
    fn tell(self) {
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
            CoreEffect::Changed(changes) => self.parts.shared.change(changes),
            CoreEffect::Restored => self.restored = true,
            CoreEffect::Group(index, conf) => tracing::info!(
                index,
                voters = ?conf.voters(),
                outgoing = ?conf.outgoing(),
                learners = ?conf.learners(),
                "Raft configuration changed"
            ),
            CoreEffect::Settled(number, applied, open) => {
                ::metrics::histogram!(metrics::APPLY_SECONDS).record(open.as_secs_f64());
                let reply = self.proposals.remove(&number);
                self.done.extend(reply.map(|reply| StepWaiter::Proposal(reply, applied)));
            }
            CoreEffect::ReadDone(number, index) => {
                let reply = self.reads.remove(&number);
                self.done.extend(reply.map(|reply| StepWaiter::Read(reply, index)));
            }
            CoreEffect::Lock(told) => self.tell(told),
            CoreEffect::GivenUp(number) => drop(self.proposals.remove(&number)),
            CoreEffect::ReadGivenUp(number) => drop(self.reads.remove(&number)),
        }
    }

    fn tell(&mut self, told: LockNews) {
        let shared = &self.parts.shared.locks;
        match told {
            LockNews::Answer { ticket, call, key, mode, result } => {
                if result.is_ok() {
                    shared.holds(call, key, mode);
                }
                let reply = self.locks.remove(&ticket);
                self.done.extend(reply.map(|reply| StepWaiter::Lock(reply, result)));
            }
            LockNews::Queued(call) => shared.queued(call),
            LockNews::Done(ticket) => {
                let reply = self.locks.remove(&ticket);
                self.done
                    .extend(reply.map(|reply| StepWaiter::Lock(reply, Err(LockError::NotHeld))));
            }
            LockNews::Ended { call, key, mode } => shared.ended(call, &key, mode),
        }
    }

    fn send_raft(&mut self, message: &RaftMessage) {
        let to = NodeId(message.to);
        let bytes = match message.write_to_bytes() {
            Ok(bytes) => Bytes::from(bytes),
            Err(error) => {
                tracing::error!(%error, "failed to encode a Raft message");
                return;
            }
        };
        *self.messages += 1;
        for (part, bytes) in frames::split(*self.messages, &bytes) {
            if let Err(error) = self.parts.transport.send(to, &ConsensusMessage::Raft(part), bytes)
            {
                tracing::debug!(%to, %error, "failed to send a Raft message");
                self.unreachable.push(to);
                return;
            }
        }
    }
}
