//! Tracks this node's pending proposals. A proposal is sent to the leader, and resent after a
//! leader change or a timeout. It completes when an entry with its request id is applied on this
//! node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::{ConsensusCommand, LogProposal, MAX_PROPOSALS, RequestId};

use super::dedup::DEDUP_WINDOW;

/// Further proposals are rejected with `ProposalsFull`.
pub const MAX_PENDING_PROPOSALS: usize = 512;
/// The proposal bytes per message, well below the message size limit.
pub const MAX_BATCH_BYTES: usize = 256 << 10;
/// A pending proposal is resent after this interval, because a message or a log entry can be lost
/// without a leader change.
pub const RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// Whether peer `from` may submit `proposal`. A peer must use its own node id, and can expire only
/// its own session.
pub fn can_propose(from: NodeId, proposal: &LogProposal) -> bool {
    let own = match &proposal.command {
        ConsensusCommand::ExpireSession { session } => session.node == from,
        _ => true,
    };
    own && proposal.id.node == from
}

/// Too many proposals or reads are pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProposalsFull;

/// Proposals to send to the leader in one message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposalBatch {
    pub to: NodeId,
    /// At most [`MAX_PROPOSALS`] proposals and [`MAX_BATCH_BYTES`] bytes.
    pub proposals: Vec<LogProposal>,
}

#[derive(Debug)]
struct PendingProposal {
    command: ConsensusCommand,
    bytes: usize,
    deadline: Instant,
    submitted: Instant,
    sent: Option<Instant>,
}

/// The pending proposals of one incarnation of a node.
#[derive(Debug)]
pub struct PendingProposals {
    node: NodeId,
    incarnation: Incarnation,
    numbers: Arc<AtomicU64>,
    open: BTreeMap<u64, PendingProposal>,
    leader: Option<NodeId>,
}

impl PendingProposals {
    /// `last_number` is the last proposal number of this incarnation. It is shared so that a
    /// restarted driver does not reuse numbers.
    pub fn new(node: NodeId, incarnation: Incarnation, last_number: Arc<AtomicU64>) -> Self {
        Self { node, incarnation, numbers: last_number, open: BTreeMap::new(), leader: None }
    }

    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// Allocates a request id without tracking a proposal for it.
    pub fn next_id(&mut self) -> RequestId {
        self.id(self.numbers.fetch_add(1, Ordering::Relaxed) + 1)
    }

    pub fn id(&self, number: u64) -> RequestId {
        RequestId { node: self.node, incarnation: self.incarnation, number }
    }

    /// Starts tracking a proposal of `bytes` bytes, and returns its number.
    pub fn open(
        &mut self,
        command: ConsensusCommand,
        bytes: usize,
        deadline: Instant,
        now: Instant,
    ) -> Result<u64, ProposalsFull> {
        let next = self.numbers.load(Ordering::Relaxed) + 1;
        let lowest = self.open.first_key_value().map_or(next, |(number, _)| *number);
        if self.open.len() >= MAX_PENDING_PROPOSALS || next - lowest >= DEDUP_WINDOW {
            return Err(ProposalsFull);
        }
        let number = self.next_id().number;
        let proposal = PendingProposal { command, bytes, deadline, submitted: now, sent: None };
        self.open.insert(number, proposal);
        Ok(number)
    }

    /// If the leader has changed, marks all pending proposals for resending.
    pub fn set_leader(&mut self, leader: Option<NodeId>) {
        if self.leader != leader {
            self.leader = leader;
            self.open.values_mut().for_each(|open| open.sent = None);
        }
    }

    /// Completes the proposal with this id. Returns its number and latency if it was pending.
    pub fn complete(&mut self, id: RequestId, now: Instant) -> Option<(u64, Duration)> {
        if id != self.id(id.number) {
            return None;
        }
        let open = self.open.remove(&id.number)?;
        Some((id.number, now.saturating_duration_since(open.submitted)))
    }

    /// The numbers of all pending proposals.
    pub fn numbers(&self) -> Vec<u64> {
        self.open.keys().copied().collect()
    }

    /// Removes the proposals whose deadline has passed, and returns their numbers.
    pub fn expire(&mut self, now: Instant) -> Vec<u64> {
        let expired = self.open.extract_if(.., |_, open| open.deadline <= now);
        expired.map(|(number, _)| number).collect()
    }

    /// Returns the proposals that are due, in order, and marks them as sent.
    pub fn take_due_batches(&mut self, now: Instant) -> Vec<ProposalBatch> {
        let Some(to) = self.leader else { return Vec::new() };
        let (node, incarnation) = (self.node, self.incarnation);
        let mut batches: Vec<ProposalBatch> = Vec::new();
        let mut bytes = 0;
        for (&number, open) in &mut self.open {
            if open.sent.is_some_and(|sent| now.saturating_duration_since(sent) < RESEND_INTERVAL) {
                continue;
            }
            open.sent = Some(now);
            let id = RequestId { node, incarnation, number };
            let proposal = LogProposal { id, command: open.command.clone() };
            let has_capacity = |batch: &&mut ProposalBatch| {
                batch.proposals.len() < MAX_PROPOSALS && bytes + open.bytes <= MAX_BATCH_BYTES
            };
            match batches.last_mut().filter(has_capacity) {
                Some(batch) => batch.proposals.push(proposal),
                None => {
                    bytes = 0;
                    batches.push(ProposalBatch { to, proposals: vec![proposal] });
                }
            }
            bytes += open.bytes;
        }
        batches
    }
}

#[cfg(test)]
#[path = "proposals_tests.rs"]
mod tests;
