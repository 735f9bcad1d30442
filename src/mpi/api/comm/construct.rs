//! The steps that all communicator constructors share.
//!
//! Each rank allocates a context that is unique in the job, and the ranks exchange their
//! [`CommPlan`]s in an allgather. The members of each new communicator then choose the same one of
//! these contexts, so no further agreement is needed.

use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::too_many_handles;
use crate::api::context::CallContext;
use crate::arguments::non_null;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::RankEndpoint;
use crate::error::{Result, error};
use crate::exchange::{self, ExchangeGroup};
use crate::group::ProcessGroup;

/// One rank's contribution to the creation of a communicator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommPlan {
    /// The context that the new communicator gets if this rank is its leader.
    pub context: u64,
    /// Arguments of the constructor, such as the color and key of a split.
    pub numbers: (i32, i32),
    /// The constructor's group argument, as world ranks.
    pub group: Vec<u32>,
}

impl CommPlan {
    pub fn with_new_context(cx: &mut CallContext<'_>) -> Self {
        let world_rank = cx.rank().endpoint.rank();
        Self { context: cx.rank().comm.allocate_context(world_rank), ..Self::default() }
    }

    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(16 + 4 * self.group.len());
        bytes.put_u64_le(self.context);
        bytes.put_i32_le(self.numbers.0);
        bytes.put_i32_le(self.numbers.1);
        self.group.iter().for_each(|member| bytes.put_u32_le(*member));
        bytes.into()
    }

    pub fn decode(bytes: &Bytes) -> Result<Self> {
        let (context, rest) =
            bytes.split_first_chunk::<8>().ok_or_else(exchange::mismatched_calls)?;
        let (words, rest) = rest.as_chunks::<4>();
        let (&[one, two], group) = words
            .split_first_chunk::<2>()
            .filter(|_| rest.is_empty())
            .ok_or_else(exchange::mismatched_calls)?;
        Ok(Self {
            context: u64::from_le_bytes(*context),
            numbers: (i32::from_le_bytes(one), i32::from_le_bytes(two)),
            group: group.iter().map(|member| u32::from_le_bytes(*member)).collect(),
        })
    }
}

/// The plans of all ranks of a communicator.
#[derive(Debug, Default)]
pub struct CommPlans {
    /// The local group, by rank.
    pub local: Vec<CommPlan>,
    /// The remote group of an intercommunicator, by rank.
    pub remote: Vec<CommPlan>,
}

impl CommPlans {
    pub fn decode(round: &exchange::GatheredPayloads) -> Result<Self> {
        let plans = |all: &[Bytes]| all.iter().map(CommPlan::decode).collect::<Result<Vec<_>>>();
        Ok(Self { local: plans(&round.local)?, remote: plans(&round.remote)? })
    }

    /// Chooses the context for a duplicate of `comm`. Both groups of an intercommunicator choose
    /// the same one.
    pub fn duplicate_context(&self, comm: &Communicator) -> Result<u64> {
        let (local, remote) = (self.local.first(), self.remote.first());
        let first = match comm.remote.as_ref().and_then(|remote| remote.world_rank(0)) {
            Some(remote_leader) if Some(remote_leader) < comm.group.world_rank(0) => remote,
            _ => local,
        };
        first.map(|plan| plan.context).ok_or_else(exchange::mismatched_calls)
    }
}

/// Sends this rank's plan, or its error, to all ranks of the communicator, and returns all plans.
pub async fn exchange_plans(
    cx: &mut CallContext<'_>,
    comm: &Arc<Communicator>,
    own_plan: Result<CommPlan>,
) -> Result<CommPlans> {
    let exchange_group = ExchangeGroup::for_comm(&cx.rank().endpoint, comm);
    let contribution = own_plan.as_ref().map(CommPlan::encode).map_err(exchange::class_of);
    let round = cx.wait(exchange::allgather_comm(exchange_group, comm.clone(), contribution)).await;
    // This rank's own error is more specific than the error of the exchange.
    own_plan?;
    CommPlans::decode(&round?)
}

/// The communicator from which a new one inherits its session and error handler.
#[derive(Debug, Clone)]
pub struct ParentComm(pub Arc<Communicator>);

impl ParentComm {
    /// Returns `None` if this rank is not in `group`.
    pub fn create_child(
        &self,
        cx: &mut CallContext<'_>,
        context: u64,
        group: ProcessGroup,
        remote: Option<ProcessGroup>,
    ) -> Option<Communicator> {
        let rank = group.rank_of(cx.rank().endpoint.rank())?;
        let mut comm = Communicator::new(context, group, rank, remote);
        comm.session = self.0.session;
        comm.state.lock().errhandler = self.0.state.lock().errhandler;
        Some(comm)
    }
}

/// Writes `MPI_COMM_NULL` to the output argument, which keeps that value if no communicator is
/// created.
pub fn clear_handle(cx: &mut CallContext<'_>, address: u32) -> Result<()> {
    let address = non_null(address)?;
    cx.memory().write_i32(address, c::MPI_COMM_NULL)
}

/// Registers a communicator with the engine, and returns a new handle for it.
pub fn insert(cx: &mut CallContext<'_>, comm: Communicator) -> Result<i32> {
    register_members(&cx.rank().endpoint, &comm, comm.context);
    insert_unregistered(cx, comm)
}

/// Returns a new handle for a communicator, without registering it with the engine.
pub fn insert_unregistered(cx: &mut CallContext<'_>, comm: Communicator) -> Result<i32> {
    cx.rank().comms.insert(comm.into()).ok_or_else(too_many_handles)
}

/// Tells the engine that `context` has the same members as `comm`.
pub fn register_members(endpoint: &RankEndpoint, comm: &Communicator, context: u64) {
    let remote = comm.remote.as_ref().map_or(&[][..], ProcessGroup::members);
    endpoint.register_members(context, &[comm.group.members(), remote].concat());
}

/// Registers the new communicator, if any, and writes its handle to guest memory.
pub fn write_comm(
    cx: &mut CallContext<'_>,
    address: u32,
    comm: Option<Communicator>,
) -> Result<()> {
    let handle = match comm {
        Some(comm) => insert(cx, comm)?,
        None => c::MPI_COMM_NULL,
    };
    cx.memory().write_i32(address, handle)
}

/// Resolves a handle that must refer to an intracommunicator.
pub fn intracomm(cx: &mut CallContext<'_>, handle: i32) -> Result<Arc<Communicator>> {
    let comm = cx.rank().comm(handle)?;
    match comm.remote {
        None => Ok(comm),
        Some(_) => error(c::MPI_ERR_COMM, "intercommunicators are not allowed in this call"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_round_trip_and_truncated_ones_are_rejected() {
        let plan = CommPlan { context: 1 << 41, numbers: (-1, 7), group: vec![3, 0, u32::MAX] };
        assert_eq!(CommPlan::decode(&plan.encode()).unwrap(), plan);
        for len in [0, 7, 15, 17, 27] {
            assert!(CommPlan::decode(&plan.encode().slice(..len)).is_err());
        }
    }
}
