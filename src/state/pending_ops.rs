//! Operations that the primary has not yet replied to.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::replica::WriteTicket;
use crate::net::Replier;
use crate::wire::state::{NodeAnswer, OpRefusal, OwnerAnswer, OwnerRequest, WriteOutcome};

/// The maximum number of waiting operations per shard. Further ones are rejected.
const MAX_WAITING: usize = 16_384;

pub enum AnswerTarget {
    /// A caller on this node.
    Here(oneshot::Sender<(OwnerAnswer, Bytes)>),
    /// Another node. The permit limits the number of peer requests in flight.
    Peer { reply: Replier, _admitted: OwnedSemaphorePermit },
}

pub struct OwnerOp {
    pub ask: OwnerRequest,
    pub body: Bytes,
    pub deadline: Instant,
    /// Set if the key is locked. The operation is rejected if the key is still locked at this time.
    pub unlocked_by: Option<Instant>,
    asker: AnswerTarget,
}

impl OwnerOp {
    pub fn new(ask: OwnerRequest, body: Bytes, deadline: Instant, asker: AnswerTarget) -> Self {
        let told = Instant::now() + Duration::from_millis(u64::from(ask.wait_ms));
        Self { ask, body, deadline: deadline.min(told), unlocked_by: None, asker }
    }

    pub fn answer(self, answer: OwnerAnswer, bytes: Bytes) {
        match self.asker {
            // Sending fails only if the caller has terminated.
            AnswerTarget::Here(reply) => drop(reply.send((answer, bytes))),
            AnswerTarget::Peer { reply, .. } => reply.send(&NodeAnswer::Answer(answer), bytes),
        }
    }

    pub fn refuse(self, refusal: OpRefusal) {
        self.answer(OwnerAnswer::Refused(refusal), Bytes::new());
    }

    fn is_over(&self, now: Instant) -> bool {
        now >= self.deadline
            || matches!(&self.asker, AnswerTarget::Here(reply) if reply.is_closed())
    }
}

/// What to do when a record is committed or lost.
pub enum OnceLogged {
    /// Reply to the write that produced the record.
    Write(OwnerOp),
    /// Decide the operation again.
    Again(OwnerOp),
    /// The primary logged the record for its own maintenance.
    Own,
}

/// The pending operations of one shard.
#[derive(Default)]
pub struct OwnerOps {
    last: WriteTicket,
    logged: HashMap<WriteTicket, OnceLogged>,
    /// Operations that wait for a record to be applied, by its sequence number.
    after: BTreeMap<u64, Vec<OwnerOp>>,
    /// Operations that wait because too many writes are in flight (backpressure).
    blocked: VecDeque<OwnerOp>,
    /// The number of operations in `by_record` and `blocked`.
    waiting: usize,
    answers: HashMap<u64, WriteOutcome>,
}

impl OwnerOps {
    pub fn ticket(&mut self, logged: OnceLogged) -> WriteTicket {
        self.last += 1;
        self.logged.insert(self.last, logged);
        self.last
    }

    /// Cancels the ticket of a record that was not logged, and returns its operation.
    pub fn untake(&mut self, ticket: WriteTicket) -> Option<OwnerOp> {
        match self.logged.remove(&ticket)? {
            OnceLogged::Write(job) | OnceLogged::Again(job) => Some(job),
            OnceLogged::Own => None,
        }
    }

    /// Parks an operation until record `seq` is applied.
    pub fn wait_for(&mut self, seq: u64, job: OwnerOp) {
        if self.has_room() {
            self.after.entry(seq).or_default().push(job);
        } else {
            job.refuse(OpRefusal::Unavailable(
                "too many operations are waiting for earlier writes".into(),
            ));
        }
    }

    /// Parks an operation until fewer writes are in flight.
    pub fn block(&mut self, job: OwnerOp) {
        if self.has_room() {
            self.blocked.push_back(job);
        } else {
            job.refuse(OpRefusal::Unavailable("too many writes are waiting for the disks".into()));
        }
    }

    fn has_room(&mut self) -> bool {
        let room = self.waiting < MAX_WAITING;
        self.waiting += usize::from(room);
        room
    }

    /// Whether any operations are blocked. New writes must queue behind them.
    pub fn is_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// Keeps the outcome of an applied write until its ticket is settled.
    pub fn applied(&mut self, seq: u64, written: WriteOutcome) {
        if !self.logged.is_empty() {
            self.answers.insert(seq, written);
        }
    }

    /// Takes the operations that waited for records up to `through`, other than record `except`.
    pub fn released(&mut self, through: u64, but: Option<u64>) -> Vec<OwnerOp> {
        let later = self.after.split_off(&(through + 1));
        let mut released = std::mem::replace(&mut self.after, later);
        if let Some((seq, jobs)) = but.and_then(|seq| released.remove_entry(&seq)) {
            self.after.insert(seq, jobs);
        }
        let jobs: Vec<OwnerOp> = released.into_values().flatten().collect();
        self.waiting -= jobs.len();
        jobs
    }

    pub fn unblocked(&mut self) -> VecDeque<OwnerOp> {
        self.waiting -= self.blocked.len();
        std::mem::take(&mut self.blocked)
    }

    /// Takes the action for a settled record, and its outcome if it was a write.
    pub fn settled(
        &mut self,
        ticket: WriteTicket,
        seq: Option<u64>,
    ) -> Option<(OnceLogged, Option<WriteOutcome>)> {
        let written = seq.and_then(|seq| self.answers.remove(&seq));
        Some((self.logged.remove(&ticket)?, written))
    }

    /// Rejects the operations whose deadline has passed or whose caller has gone.
    pub fn give_up(&mut self, now: Instant) {
        let before = self.waiting;
        for jobs in self.after.values_mut() {
            let over: Vec<OwnerOp> = jobs.extract_if(.., |job| job.is_over(now)).collect();
            self.waiting -= over.len();
            over.into_iter().for_each(late);
        }
        if self.waiting != before {
            self.after.retain(|_, jobs| !jobs.is_empty());
        }
        let (over, rest): (VecDeque<OwnerOp>, VecDeque<OwnerOp>) =
            std::mem::take(&mut self.blocked).into_iter().partition(|job| job.is_over(now));
        self.waiting -= over.len();
        self.blocked = rest;
        over.into_iter().for_each(late);
        debug_assert_eq!(
            self.waiting,
            self.blocked.len() + self.after.values().map(Vec::len).sum::<usize>(),
            "the count of waiting operations should match the queues"
        );
    }

    /// Rejects all waiting operations, because this node no longer serves the shard.
    pub fn refuse_all(&mut self) {
        let all = self.released(u64::MAX - 1, None);
        all.into_iter().chain(self.unblocked()).for_each(|job| job.refuse(OpRefusal::NotOwner));
        self.answers.clear();
        debug_assert_eq!(self.waiting, 0, "no operation should be left waiting");
    }
}

fn late(job: OwnerOp) {
    let why = "timed out waiting for an earlier write to become durable on enough nodes";
    job.refuse(OpRefusal::Unavailable(why.into()));
}
