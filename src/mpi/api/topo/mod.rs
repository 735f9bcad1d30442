//! Virtual topologies: Cartesian grids, graphs and distributed graphs.

mod cart;
mod dist;
mod graph;

use std::sync::Arc;

use crate::api::comm::{CommPlan, ParentComm, clear_handle, exchange_plans, intracomm, write_comm};
use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::arguments::*;
use crate::comm::Communicator;
use crate::constants as c;
use crate::error::{Result, error};
use crate::exchange::mismatched_calls;
use crate::group::ProcessGroup;
use crate::topology::Topology;

pub const TABLE: HandlerTable = handlers! {
    MPI_Topo_test => Now(test),
    MPI_Dims_create => Now(cart::dims_create),
    MPI_Cart_create => Wait(cart::create),
    MPI_Cart_sub => Wait(cart::sub),
    MPI_Cart_map => Now(cart::map),
    MPI_Cartdim_get => Now(cart::dim_get),
    MPI_Cart_get => Now(cart::get),
    MPI_Cart_rank => Now(cart::rank),
    MPI_Cart_coords => Now(cart::coords),
    MPI_Cart_shift => Now(cart::shift),
    MPI_Graph_create => Wait(graph::create),
    MPI_Graph_map => Now(graph::map),
    MPI_Graphdims_get => Now(graph::dims_get),
    MPI_Graph_get => Now(graph::get),
    MPI_Graph_neighbors_count => Now(graph::neighbours_count),
    MPI_Graph_neighbors => Now(graph::neighbours),
    MPI_Dist_graph_create => Wait(dist::create),
    MPI_Dist_graph_create_adjacent => Wait(dist::create_adjacent),
    MPI_Dist_graph_neighbors_count => Now(dist::neighbours_count),
    MPI_Dist_graph_neighbors => Now(dist::neighbours),
};

fn test(cx: &mut CallContext<'_>, args: MPI_Topo_test) -> Result<()> {
    let topology = cx.rank().comm(args.comm)?.topology.clone();
    let kind = topology.map_or(c::MPI_UNDEFINED, |topology| topology.kind());
    cx.memory().write_i32(non_null(args.status)?, kind)
}

/// Creates a communicator with a topology from the first `size` ranks of `comm`. Ranks are never
/// reordered, because no better order is known. Returns `None` on the remaining ranks.
async fn create_with_topology(
    cx: &mut CallContext<'_>,
    comm: Arc<Communicator>,
    size: u32,
    topology: Topology,
) -> Result<Option<Communicator>> {
    let plan = CommPlan::with_new_context(cx);
    let plans = exchange_plans(cx, &comm, Ok(plan)).await?;
    let context = plans.local.first().ok_or_else(mismatched_calls)?.context;
    let members = comm.group.members().iter().take(size as usize);
    let group = ProcessGroup::new(members.copied().collect());
    let new_comm = ParentComm(comm).create_child(cx, context, group, None);
    Ok(new_comm.map(|new_comm| new_comm.with_topology(topology)))
}

/// Reads an array of `int`. The pointer may be null if the array is empty.
fn read_ints(cx: &CallContext<'_>, address: u32, len: usize) -> Result<Vec<i64>> {
    match len {
        0 => Ok(Vec::new()),
        _ => cx.memory().read_array(non_null(address)?, len, false),
    }
}

/// Writes an array of `int`. The pointer may be null if the array is empty.
fn write_ints(
    cx: &CallContext<'_>,
    address: u32,
    values: impl IntoIterator<Item = i32>,
) -> Result<()> {
    let values: Vec<i64> = values.into_iter().map(i64::from).collect();
    match values.len() {
        0 => Ok(()),
        _ => cx.memory().write_array(non_null(address)?, &values, false),
    }
}

fn checked_rank(comm: &Communicator, rank: i64) -> Result<u32> {
    match u32::try_from(rank).ok().filter(|rank| *rank < comm.group.size()) {
        Some(rank) => Ok(rank),
        None => {
            let reason =
                format!("invalid rank {rank} for a communicator of size {}", comm.group.size());
            error(c::MPI_ERR_RANK, reason)
        }
    }
}

fn missing_topology<T>(what: &str) -> Result<T> {
    error(c::MPI_ERR_TOPOLOGY, format!("the communicator has no {what} topology"))
}
