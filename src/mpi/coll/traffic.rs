//! Accounts for shared-memory collectives in a job's traffic matrix.
//!
//! Each block that one rank reads from another counts as one direct message: from the root to each
//! rank in a broadcast, and between all pairs in an exchange. The operands of a reduction count as
//! messages to its root. A collective without a root is counted through rank 0 and back. On several
//! nodes, everything is counted between a rank and its node's leader.

use super::{CollectiveOperation, CollectiveRoot};
use crate::comm::Communicator;
use crate::engine::{MemorySpan, RankEndpoint};

/// Counts a copy between two ranks of a communicator as a message.
pub fn record(endpoint: &RankEndpoint, comm: &Communicator, (from, to): (u32, u32), bytes: u64) {
    if let (Some(from), Some(to)) = (comm.group.world_rank(from), comm.group.world_rank(to)) {
        endpoint.record_traffic(from, to, bytes);
    }
}

/// Calls `record(from, to, bytes)` for each transfer of rank `me` in a single-node collective.
pub fn on_one_node(
    operation: &CollectiveOperation,
    me: u32,
    size: u32,
    mut record: impl FnMut(u32, u32, u64),
) {
    let first_rank = 0;
    let mut transfer = |from: u32, to: u32, bytes: u64| {
        if from != to {
            record(from, to, bytes);
        }
    };
    match operation {
        CollectiveOperation::Barrier => {
            transfer(me, first_rank, 0);
            transfer(first_rank, me, 0);
        }
        CollectiveOperation::Bcast { root: CollectiveRoot::Rank(root), buffer } => {
            transfer(*root, me, buffer.bytes())
        }
        CollectiveOperation::Scatter { root: CollectiveRoot::Rank(root), receive, .. } => {
            transfer(*root, me, receive.as_ref().map_or(0, MemorySpan::bytes));
        }
        CollectiveOperation::Gather { receive, .. }
        | CollectiveOperation::Allgather { receive, .. }
        | CollectiveOperation::Alltoall { receive, .. } => {
            (0..).zip(receive).for_each(|(from, span)| transfer(from, me, span.bytes()));
        }
        CollectiveOperation::Neighbours { receive, .. } => {
            receive.iter().for_each(|(from, span)| transfer(*from, me, span.bytes()));
        }
        CollectiveOperation::Reduce { root: CollectiveRoot::Rank(root), send, .. } => {
            transfer(me, *root, send.bytes())
        }
        CollectiveOperation::Allreduce { send, receive, .. }
        | CollectiveOperation::ReduceScatter { send, receive, .. } => {
            transfer(me, first_rank, send.bytes());
            transfer(first_rank, me, receive.bytes());
        }
        CollectiveOperation::Scan { send, .. } if me + 1 < size => {
            transfer(me, me + 1, send.bytes())
        }
        _ => {}
    }
}

/// Calls `record(from, to, bytes)` for all that rank `me` passes to its leader, and all that it
/// gets back.
pub fn with_leader(
    operation: &CollectiveOperation,
    me: u32,
    leader: u32,
    mut record: impl FnMut(u32, u32, u64),
) {
    if me == leader {
        return;
    }
    let sum =
        |spans: &[MemorySpan]| spans.iter().map(MemorySpan::bytes).fold(0, u64::saturating_add);
    let len_of = |span: &Option<MemorySpan>| span.as_ref().map(MemorySpan::bytes);
    let (up, down) = match operation {
        CollectiveOperation::Barrier => (Some(0), Some(0)),
        CollectiveOperation::Bcast { buffer, .. } => (None, Some(buffer.bytes())),
        CollectiveOperation::Gather { send, .. } => (len_of(send), None),
        CollectiveOperation::Scatter { receive, .. } => (None, len_of(receive)),
        CollectiveOperation::Allgather { send, receive, .. } => {
            let own = receive.get(me as usize).map_or(0, MemorySpan::bytes);
            (Some(len_of(send).unwrap_or(own)), Some(sum(receive).saturating_sub(own)))
        }
        CollectiveOperation::Alltoall { send, receive, .. } => {
            (Some(sum(send.as_ref().unwrap_or(receive))), Some(sum(receive)))
        }
        CollectiveOperation::Reduce { send, .. } => (Some(send.bytes()), None),
        CollectiveOperation::Allreduce { send, receive, .. }
        | CollectiveOperation::ReduceScatter { send, receive, .. } => {
            (Some(send.bytes()), Some(receive.bytes()))
        }
        CollectiveOperation::Neighbours { .. } | CollectiveOperation::Scan { .. } => (None, None),
    };
    if let Some(bytes) = up {
        record(me, leader, bytes);
    }
    if let Some(bytes) = down {
        record(leader, me, bytes);
    }
}
