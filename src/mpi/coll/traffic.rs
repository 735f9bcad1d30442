//! Accounts for shared-memory collectives in a job's traffic matrix.
//!
//! Each block that one rank reads from another counts as one direct message: from the root to each
//! rank in a broadcast, and between all pairs in an exchange. The operands of a reduction count as
//! messages to its root. A collective without a root is counted through rank 0 and back. On several
//! nodes, everything is counted between a rank and its node's leader.

use super::{CollectiveRoot, CollectiveWork};
use crate::mpi::engine::MemorySpan;

/// Calls `record(from, to, bytes)` for each transfer of rank `me` in a single-node collective.
pub fn on_one_node(
    work: &CollectiveWork,
    me: u32,
    size: u32,
    mut moved: impl FnMut(u32, u32, u64),
) {
    let hub = 0;
    let mut one = |from: u32, to: u32, bytes: u64| {
        if from != to {
            moved(from, to, bytes);
        }
    };
    match work {
        CollectiveWork::Barrier => {
            one(me, hub, 0);
            one(hub, me, 0);
        }
        CollectiveWork::Bcast { root: CollectiveRoot::At(root), buffer } => {
            one(*root, me, buffer.bytes())
        }
        CollectiveWork::Scatter { root: CollectiveRoot::At(root), receive, .. } => {
            one(*root, me, receive.as_ref().map_or(0, MemorySpan::bytes));
        }
        CollectiveWork::Gather { receive, .. }
        | CollectiveWork::Allgather { receive, .. }
        | CollectiveWork::Alltoall { receive, .. } => {
            (0..).zip(receive).for_each(|(from, span)| one(from, me, span.bytes()));
        }
        CollectiveWork::Neighbours { receive, .. } => {
            receive.iter().for_each(|(from, span)| one(*from, me, span.bytes()));
        }
        CollectiveWork::Reduce { root: CollectiveRoot::At(root), send, .. } => {
            one(me, *root, send.bytes())
        }
        CollectiveWork::Allreduce { send, receive, .. }
        | CollectiveWork::ReduceScatter { send, receive, .. } => {
            one(me, hub, send.bytes());
            one(hub, me, receive.bytes());
        }
        CollectiveWork::Scan { send, .. } if me + 1 < size => one(me, me + 1, send.bytes()),
        _ => {}
    }
}

/// Calls `record(from, to, bytes)` for all that rank `me` passes to its leader, and all that it
/// gets back.
pub fn with_leader(
    work: &CollectiveWork,
    me: u32,
    leader: u32,
    mut moved: impl FnMut(u32, u32, u64),
) {
    if me == leader {
        return;
    }
    let sum =
        |spans: &[MemorySpan]| spans.iter().map(MemorySpan::bytes).fold(0, u64::saturating_add);
    let of = |span: &Option<MemorySpan>| span.as_ref().map(MemorySpan::bytes);
    let (up, down) = match work {
        CollectiveWork::Barrier => (Some(0), Some(0)),
        CollectiveWork::Bcast { buffer, .. } => (None, Some(buffer.bytes())),
        CollectiveWork::Gather { send, .. } => (of(send), None),
        CollectiveWork::Scatter { receive, .. } => (None, of(receive)),
        CollectiveWork::Allgather { send, receive, .. } => {
            let own = receive.get(me as usize).map_or(0, MemorySpan::bytes);
            (Some(of(send).unwrap_or(own)), Some(sum(receive).saturating_sub(own)))
        }
        CollectiveWork::Alltoall { send, receive, .. } => {
            (Some(sum(send.as_ref().unwrap_or(receive))), Some(sum(receive)))
        }
        CollectiveWork::Reduce { send, .. } => (Some(send.bytes()), None),
        CollectiveWork::Allreduce { send, receive, .. }
        | CollectiveWork::ReduceScatter { send, receive, .. } => {
            (Some(send.bytes()), Some(receive.bytes()))
        }
        CollectiveWork::Neighbours { .. } | CollectiveWork::Scan { .. } => (None, None),
    };
    if let Some(bytes) = up {
        moved(me, leader, bytes);
    }
    if let Some(bytes) = down {
        moved(leader, me, bytes);
    }
}
