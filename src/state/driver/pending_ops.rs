//! Operations that the primary has not yet replied to.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_util::clock;
use faasm_wire::state::{
    OpRejection, OwnerRequest, OwnerResponse, StateNodeResponse, ValueOp, WriteOutcome,
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::ports::PeerReply;
use crate::replica::WriteTicket;

/// The maximum number of waiting operations per shard. Further ones are rejected.
const MAX_WAITING_OPS: usize = 16_384;

pub enum OpReplyTarget {
    /// A caller on this node.
    Local(oneshot::Sender<(OwnerResponse, Bytes)>),
    /// Another node. The permit limits the number of peer requests in flight.
    Peer { reply: Box<dyn PeerReply>, _permit: OwnedSemaphorePermit },
}

pub struct PendingOp {
    pub request: OwnerRequest,
    pub body: Bytes,
    pub deadline: Instant,
    /// Set if the key is locked. The operation is rejected if the key is still locked at this time.
    pub unlock_deadline: Option<Instant>,
    /// Whether the operation's own change is committed, although it has no reply yet.
    is_committed: bool,
    reply_to: OpReplyTarget,
}

impl PendingOp {
    pub fn new(
        request: OwnerRequest,
        body: Bytes,
        deadline: Instant,
        reply_to: OpReplyTarget,
    ) -> Self {
        let requested = clock::now() + Duration::from_millis(u64::from(request.wait_ms));
        let deadline = deadline.min(requested);
        Self { request, body, deadline, unlock_deadline: None, is_committed: false, reply_to }
    }

    pub fn reply(self, response: OwnerResponse, bytes: Bytes) {
        let response = match response {
            // These would tell the client that the operation has had no effect.
            OwnerResponse::Rejected(OpRejection::NotOwner | OpRejection::NoSpace)
                if self.is_committed =>
            {
                let reason = "the shard's primary stopped serving before it could reply";
                OwnerResponse::Rejected(OpRejection::Unavailable(reason.into()))
            }
            response => response,
        };
        match self.reply_to {
            // Sending fails only if the caller has terminated.
            OpReplyTarget::Local(reply) => drop(reply.send((response, bytes))),
            OpReplyTarget::Peer { reply, .. } => {
                reply.send(&StateNodeResponse::Owner(response), bytes)
            }
        }
    }

    pub fn reject(self, rejection: OpRejection) {
        self.reply(OwnerResponse::Rejected(rejection), Bytes::new());
    }

    fn is_expired(&self, now: Instant) -> bool {
        now >= self.deadline
            || matches!(&self.reply_to, OpReplyTarget::Local(reply) if reply.is_closed())
    }
}

/// What to do when a record is committed or lost.
pub enum AfterCommit {
    /// Reply to the write that produced the record.
    Reply(PendingOp),
    /// Decide the operation again.
    Retry(PendingOp),
    /// Send its sequence number.
    Report(oneshot::Sender<u64>),
    /// The primary logged the record for its own maintenance.
    Nothing,
}

/// The pending operations of one shard.
#[derive(Default)]
pub struct PendingOps {
    last_ticket: WriteTicket,
    logged: BTreeMap<WriteTicket, AfterCommit>,
    /// Operations that wait for a record to be applied, by its sequence number.
    by_record: BTreeMap<u64, Vec<PendingOp>>,
    /// Operations that wait because too many writes are in flight (backpressure).
    blocked: VecDeque<PendingOp>,
    /// The number of operations in `by_record` and `blocked`.
    waiting: usize,
    outcomes: HashMap<u64, WriteOutcome>,
}

impl PendingOps {
    pub fn issue_ticket(&mut self, logged: AfterCommit) -> WriteTicket {
        self.last_ticket += 1;
        self.logged.insert(self.last_ticket, logged);
        self.last_ticket
    }

    /// Cancels the ticket of a record that was not logged, and returns its operation.
    pub fn cancel_ticket(&mut self, ticket: WriteTicket) -> Option<PendingOp> {
        match self.logged.remove(&ticket)? {
            AfterCommit::Reply(op) | AfterCommit::Retry(op) => Some(op),
            AfterCommit::Report(_) | AfterCommit::Nothing => None,
        }
    }

    /// Parks an operation until record `seq` is applied.
    pub fn wait_for(&mut self, seq: u64, op: PendingOp) {
        if self.try_reserve() {
            self.by_record.entry(seq).or_default().push(op);
        } else {
            let reason = "too many operations are waiting for earlier writes";
            op.reject(OpRejection::Unavailable(reason.into()));
        }
    }

    /// Parks an operation until fewer writes are in flight.
    pub fn block(&mut self, op: PendingOp) {
        if self.try_reserve() {
            self.blocked.push_back(op);
        } else {
            op.reject(OpRejection::Unavailable("too many writes are waiting for the disks".into()));
        }
    }

    fn try_reserve(&mut self) -> bool {
        let has_capacity = self.waiting < MAX_WAITING_OPS;
        self.waiting += usize::from(has_capacity);
        has_capacity
    }

    /// Whether any operations are blocked. New writes must queue behind them.
    pub fn is_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// Keeps the outcome of an applied write until its ticket is settled.
    pub fn record_outcome(&mut self, seq: u64, written: WriteOutcome) {
        if !self.logged.is_empty() {
            self.outcomes.insert(seq, written);
        }
    }

    /// Takes the operations that waited for records up to `through`, other than record `except`.
    pub fn take_released(&mut self, through: u64, except: Option<u64>) -> Vec<PendingOp> {
        let later = self.by_record.split_off(&(through + 1));
        let mut released = std::mem::replace(&mut self.by_record, later);
        if let Some((seq, ops)) = except.and_then(|seq| released.remove_entry(&seq)) {
            self.by_record.insert(seq, ops);
        }
        let ops: Vec<PendingOp> = released.into_values().flatten().collect();
        self.waiting -= ops.len();
        ops
    }

    pub fn take_blocked(&mut self) -> VecDeque<PendingOp> {
        self.waiting -= self.blocked.len();
        std::mem::take(&mut self.blocked)
    }

    /// Takes the action for a settled record, and its outcome if it was a write.
    pub fn take_settled(
        &mut self,
        ticket: WriteTicket,
        seq: Option<u64>,
    ) -> Option<(AfterCommit, Option<WriteOutcome>)> {
        let written = seq.and_then(|seq| self.outcomes.remove(&seq));
        let mut logged = self.logged.remove(&ticket)?;
        match &mut logged {
            AfterCommit::Reply(op) => op.is_committed |= seq.is_some(),
            AfterCommit::Retry(op) if matches!(op.request.op, ValueOp::Row(_)) => {
                op.is_committed |= seq.is_some();
            }
            // The record was only a fencing token, or maintenance.
            AfterCommit::Retry(_) | AfterCommit::Report(_) | AfterCommit::Nothing => {}
        }
        Some((logged, written))
    }

    /// Rejects the operations whose deadline has passed or whose caller has gone.
    pub fn reject_expired(&mut self, now: Instant) {
        let before = self.waiting;
        for ops in self.by_record.values_mut() {
            let expired: Vec<PendingOp> = ops.extract_if(.., |op| op.is_expired(now)).collect();
            self.waiting -= expired.len();
            expired.into_iter().for_each(reject_as_timed_out);
        }
        if self.waiting != before {
            self.by_record.retain(|_, ops| !ops.is_empty());
        }
        let (expired, rest): (VecDeque<PendingOp>, VecDeque<PendingOp>) =
            std::mem::take(&mut self.blocked).into_iter().partition(|op| op.is_expired(now));
        self.waiting -= expired.len();
        self.blocked = rest;
        expired.into_iter().for_each(reject_as_timed_out);
        debug_assert_eq!(
            self.waiting,
            self.blocked.len() + self.by_record.values().map(Vec::len).sum::<usize>(),
            "the count of waiting operations should match the queues"
        );
    }

    /// Rejects all waiting operations, because this node no longer serves the shard.
    pub fn reject_all(&mut self) {
        let all = self.take_released(u64::MAX - 1, None);
        all.into_iter().chain(self.take_blocked()).for_each(|op| op.reject(OpRejection::NotOwner));
        self.outcomes.clear();
        debug_assert_eq!(self.waiting, 0, "no operation should be left waiting");
    }
}

fn reject_as_timed_out(op: PendingOp) {
    let reason = "timed out waiting for an earlier write to become durable on enough nodes";
    op.reject(OpRejection::Unavailable(reason.into()));
}

#[cfg(test)]
mod tests {
    use faasm_types::id::CallId;
    use faasm_wire::calls::records::{RowOp, RowRequest};
    use faasm_wire::state::WriteOp;
    use faasm_wire::state::shards::StateKey;

    use super::*;
    use crate::attempts::tests::write;

    /// Commits a record for an operation, rejects the operation, and returns what its client gets.
    fn reject_after_commit(
        op: ValueOp,
        action: fn(PendingOp) -> AfterCommit,
        rejection: OpRejection,
    ) -> OwnerResponse {
        let key = StateKey { user: "alice".into(), key: "value".into() };
        let request = OwnerRequest { key, proof: None, op, wait_ms: 0 };
        let (reply, mut response) = oneshot::channel();
        let op = PendingOp::new(request, Bytes::new(), Instant::now(), OpReplyTarget::Local(reply));
        let mut ops = PendingOps::default();
        let ticket = ops.issue_ticket(action(op));
        match ops.take_settled(ticket, Some(1)).unwrap().0 {
            AfterCommit::Reply(op) | AfterCommit::Retry(op) => {
                op.reply(OwnerResponse::Rejected(rejection), Bytes::new());
            }
            AfterCommit::Report(_) | AfterCommit::Nothing => {
                panic!("the record should have an operation")
            }
        }
        response.try_recv().unwrap().0
    }

    #[test]
    fn a_committed_change_is_never_reported_as_not_performed() {
        for rejection in [OpRejection::NotOwner, OpRejection::NoSpace] {
            let (call, op) = (CallId::random(), RowOp::Prepared { fencing_token: 1 });
            let row = ValueOp::Row(Box::new(RowRequest { call, user: "alice".into(), op }));
            let responses = [
                reject_after_commit(row.clone(), AfterCommit::Reply, rejection.clone()),
                reject_after_commit(row, AfterCommit::Retry, rejection.clone()),
                reject_after_commit(write(WriteOp::Append), AfterCommit::Reply, rejection.clone()),
            ];
            for response in responses {
                let is_indeterminate =
                    matches!(response, OwnerResponse::Rejected(OpRejection::Unavailable(_)));
                assert!(is_indeterminate, "{response:?}");
            }
            // A read has logged only its fencing token.
            let response =
                reject_after_commit(ValueOp::Stat, AfterCommit::Retry, rejection.clone());
            assert_eq!(response, OwnerResponse::Rejected(rejection));
        }
    }
}
