//! Collective operations.
//!
//! An MPI call becomes a [`CollectivePlan`], which runs as a future. A blocking call awaits it, and
//! a non-blocking call spawns it as a task. The strategy depends on where the ranks are:
//!
//! | ranks | module | strategy |
//! |---|---|---|
//! | on one node, if the call is blocking and its data small | [`small`], [`direct`] | copies through [`cells`] |
//! | on one node | [`local`], [`local_reduce`] | direct copies, coordinated through [`shared_memory`] |
//! | on several nodes | [`hierarchical`] | shared memory within a node, and messages between node leaders |
//! | on several nodes, if leaders would be slower or reorder operands | [`flat`] | messages between all ranks |
//! | in the two groups of an intercommunicator | [`intercomm`] | messages |
//!
//! Messages follow the classic algorithms: binomial trees and recursive doubling ([`tree`]) to
//! minimise latency for small data, and rings and pairwise exchange ([`ring`]) to maximise
//! bandwidth for large data. [`selection`] chooses between them. Every result of a reduction is
//! computed once, or in the same order by every rank that needs it, so all ranks get identical
//! bits. [`traffic`] accounts for the data that moves through shared memory.
//!
//! [`cells`]: crate::engine::cells
//! [`shared_memory`]: crate::engine::shared_memory

pub mod buffers;
mod bundle;
pub mod combine;
pub mod direct;
mod flat;
mod hierarchical;
mod intercomm;
mod local;
mod local_reduce;
pub mod queue;
pub mod ring;
mod run;
mod selection;
mod small;
mod traffic;
pub mod tree;

#[cfg(test)]
mod stress;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use faasm_util::plural::counted;

use super::comm::Communicator;
use super::constants as c;
use super::engine::{
    Envelope, MatchPattern, MemorySpan, RankEndpoint, RankRequest, ReceiveTarget, RequestStatus,
    SendCompletion, SendPayload,
};
use super::error::{MpiError, Result};
use super::group::ProcessGroup;
use crate::image::persist;
use combine::Combiner;

/// The largest buffer, in bytes, that counts as small. Within a node it is passed as a copy and
/// reduced by one rank; between nodes it is reduced with a tree algorithm.
const MAX_SMALL_BYTES: u64 = 16 << 10;
/// Set in the tags of messages within the local group of an intercommunicator.
const LOCAL_GROUP_TAG: i32 = 1 << 30;

/// The root of a collective.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CollectiveRoot {
    /// A rank in the group, or in the remote group of an intercommunicator.
    Rank(u32),
    /// `MPI_ROOT`: this rank is the root of an intercommunicator collective.
    ThisRank,
    /// `MPI_PROC_NULL`: another rank of the local group is the root.
    NonParticipant,
}

/// A collective operation with this rank's buffers.
///
/// `uniform_len` is the size of a block in bytes, or `None` in the `v` and `w` variants, whose
/// blocks may differ. A buffer that is `MPI_IN_PLACE`, or not significant on this rank, is `None`
/// or empty.
#[derive(Debug, Clone)]
pub enum CollectiveOperation {
    Barrier,
    Bcast {
        root: CollectiveRoot,
        buffer: MemorySpan,
    },
    Gather {
        root: CollectiveRoot,
        send: Option<MemorySpan>,
        receive: Vec<MemorySpan>,
        uniform_len: Option<u64>,
    },
    Scatter {
        root: CollectiveRoot,
        send: Vec<MemorySpan>,
        receive: Option<MemorySpan>,
        uniform_len: Option<u64>,
    },
    Allgather {
        send: Option<MemorySpan>,
        receive: Vec<MemorySpan>,
        uniform_len: Option<u64>,
    },
    Alltoall {
        send: Option<Vec<MemorySpan>>,
        receive: Vec<MemorySpan>,
        uniform_len: Option<u64>,
    },
    /// Each buffer is paired with its neighbour's rank. Buffers for the same neighbour match in
    /// order.
    Neighbours {
        send: Vec<(u32, MemorySpan)>,
        receive: Vec<(u32, MemorySpan)>,
    },
    Reduce {
        root: CollectiveRoot,
        send: MemorySpan,
        receive: Option<MemorySpan>,
        combine: Combiner,
    },
    Allreduce {
        send: MemorySpan,
        receive: MemorySpan,
        combine: Combiner,
    },
    /// `counts` is the number of result elements for each rank.
    ReduceScatter {
        send: MemorySpan,
        receive: MemorySpan,
        counts: Vec<u64>,
        combine: Combiner,
    },
    Scan {
        send: MemorySpan,
        receive: MemorySpan,
        combine: Combiner,
        exclusive: bool,
    },
}

/// One rank's part in a collective, ready to run.
#[derive(Debug)]
pub struct CollectivePlan {
    pub endpoint: Arc<RankEndpoint>,
    pub comm: Arc<Communicator>,
    /// Distinguishes this collective from the others on the communicator.
    pub tag: i32,
    pub operation: CollectiveOperation,
}

/// The ranks that exchange the messages of one collective.
#[derive(Debug, Clone)]
pub struct CollectivePeers {
    endpoint: Arc<RankEndpoint>,
    context: u64,
    tag: i32,
    /// This rank's number, as its peers see it.
    pub me: u32,
    group: ProcessGroup,
}

impl CollectivePeers {
    /// The communicator's own group, which is the local group of an intercommunicator.
    pub fn local_group(plan: &CollectivePlan) -> Self {
        let bit = if plan.comm.remote.is_some() { LOCAL_GROUP_TAG } else { 0 };
        Self::new(&plan.endpoint, &plan.comm, plan.tag | bit, plan.comm.group.clone())
    }

    /// The group that rank arguments refer to, which is the remote group of an intercommunicator.
    pub fn peer_group(plan: &CollectivePlan) -> Self {
        Self::new(&plan.endpoint, &plan.comm, plan.tag, plan.comm.peers().clone())
    }

    /// The node leaders, numbered by node. Returns `None` if this rank is not a leader.
    pub fn leaders(plan: &CollectivePlan, leaders: &[u32]) -> Option<Self> {
        let me = leaders.iter().position(|leader| *leader == plan.comm.rank)?;
        let world = leaders.iter().filter_map(|rank| plan.comm.group.world_rank(*rank)).collect();
        let me = u32::try_from(me).ok()?;
        let group = ProcessGroup::new(world);
        Some(Self { me, ..Self::new(&plan.endpoint, &plan.comm, plan.tag, group) })
    }

    pub fn new(
        endpoint: &Arc<RankEndpoint>,
        comm: &Communicator,
        tag: i32,
        group: ProcessGroup,
    ) -> Self {
        let (endpoint, context) = (endpoint.clone(), comm.collective_context());
        Self { endpoint, context, tag, me: comm.rank, group }
    }

    pub fn size(&self) -> u32 {
        self.group.size()
    }

    /// Starts a send.
    pub fn start_send(&self, to: u32, bytes: Bytes) -> Arc<RankRequest> {
        let Some(world) = self.group.world_rank(to) else {
            return RankRequest::completed(RequestStatus::failed(c::MPI_ERR_RANK));
        };
        let envelope = Envelope { context: self.context, source: self.me, tag: self.tag };
        self.endpoint.send(world, envelope, SendPayload::Host(bytes), SendCompletion::Standard)
    }

    /// Starts a receive of at most `max_len` bytes.
    pub fn start_receive(&self, from: u32, max_len: u64) -> Arc<RankRequest> {
        let pattern = MatchPattern {
            context: self.context,
            source: Some(from),
            world_source: self.group.world_rank(from),
            tag: Some(self.tag),
        };
        self.endpoint.receive(pattern, ReceiveTarget::Host(max_len))
    }

    pub async fn send_bytes(&self, to: u32, bytes: Bytes) -> Result<()> {
        wait_for_bytes(&self.start_send(to, bytes)).await.map(drop)
    }

    /// Receives exactly `len` bytes.
    pub async fn receive_exact(&self, from: u32, len: u64) -> Result<Bytes> {
        require_len(wait_for_bytes(&self.start_receive(from, len)).await?, len)
    }

    /// Receives a message of any length.
    pub async fn receive_any(&self, from: u32) -> Result<Bytes> {
        wait_for_bytes(&self.start_receive(from, buffers::MAX_PACKED_BYTES)).await
    }

    /// Sends to one rank and concurrently receives exactly `len` bytes from another.
    pub async fn sendrecv(&self, to: u32, bytes: Bytes, from: u32, len: u64) -> Result<Bytes> {
        let (receive, send) = (self.start_receive(from, len), self.start_send(to, bytes));
        let received = require_len(wait_for_bytes(&receive).await?, len)?;
        wait_for_bytes(&send).await?;
        Ok(received)
    }

    /// Runs many sends and receives concurrently. Messages between the same two ranks match in
    /// order. Each receive is a rank and a maximum length.
    pub async fn exchange(
        &self,
        send: Vec<(u32, Bytes)>,
        receive: &[(u32, u64)],
    ) -> Result<Vec<Bytes>> {
        let receives: Vec<_> =
            receive.iter().map(|(from, max_len)| self.start_receive(*from, *max_len)).collect();
        let sends: Vec<_> =
            send.into_iter().map(|(to, bytes)| self.start_send(to, bytes)).collect();
        let mut received = Vec::with_capacity(receives.len());
        for request in &receives {
            received.push(wait_for_bytes(request).await?);
        }
        for request in &sends {
            wait_for_bytes(request).await?;
        }
        Ok(received)
    }
}

async fn wait_for_bytes(request: &RankRequest) -> Result<Bytes> {
    match request.done().await.error {
        c::MPI_SUCCESS => Ok(request.take_bytes().unwrap_or_default()),
        class => Err(message_failed(class)),
    }
}

fn message_failed(class: i32) -> MpiError {
    let reason = "a message of the collective failed: the ranks passed mismatched arguments, or a \
                  rank exited";
    MpiError::new(class, reason)
}

fn require_len(bytes: Bytes, len: u64) -> Result<Bytes> {
    check_len(bytes.len() as u64, len).map(|()| bytes)
}

/// Checks that a rank contributed as many bytes as expected.
fn check_len(received: u64, expected: u64) -> Result<()> {
    if received == expected {
        return Ok(());
    }
    let received = counted(received, "byte");
    let reason =
        format!("mismatched sizes in a collective: received {received}, expected {expected}");
    Err(MpiError::new(c::MPI_ERR_TRUNCATE, reason))
}

// A checkpoint contains the plans of persistent collectives.
persist! { struct CollectivePlan { endpoint, comm, tag, operation } }
persist! { enum CollectiveRoot { 0 => Rank(rank), 1 => ThisRank, 2 => NonParticipant } }
persist! {
    enum CollectiveOperation {
        0 => Barrier,
        1 => Bcast { root, buffer },
        2 => Gather { root, send, receive, uniform_len },
        3 => Scatter { root, send, receive, uniform_len },
        4 => Allgather { send, receive, uniform_len },
        5 => Alltoall { send, receive, uniform_len },
        6 => Neighbours { send, receive },
        7 => Reduce { root, send, receive, combine },
        8 => Allreduce { send, receive, combine },
        9 => ReduceScatter { send, receive, counts, combine },
        10 => Scan { send, receive, combine, exclusive },
    }
}
