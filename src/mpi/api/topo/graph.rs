//! Handlers for graph topologies, in which every rank stores the whole graph.

use super::{
    checked_count, checked_rank, clear_handle, create_with_topology, intracomm, missing_topology,
    non_null, read_ints, write_comm, write_ints,
};
use crate::comm::Communicator;
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::error::{MpiError, Result};
use crate::topology::{GraphTopology, Topology};

/// The maximum number of edges that one rank may specify.
pub const MAX_EDGES: usize = 1 << 24;

/// Returns a communicator's graph topology.
fn graph_of(comm: &Communicator) -> Result<&GraphTopology> {
    match comm.topology.as_deref() {
        Some(Topology::Graph(graph)) => Ok(graph),
        _ => missing_topology("graph"),
    }
}

fn parse_graph(
    cx: &CallContext<'_>,
    args: &CallArguments,
    comm: &Communicator,
) -> Result<GraphTopology> {
    let size = comm.group.members().len();
    let nodes = checked_count(args.int(1), size, c::MPI_ERR_ARG, "graph nodes")?;
    let (mut index, mut previous) = (Vec::with_capacity(nodes), 0);
    for end in read_ints(cx, args.ptr(2), nodes)? {
        if end < previous {
            return Err(MpiError::arg(format!("`index` decreases from {previous} to {end}")));
        }
        previous = end;
        let end = checked_count(end, MAX_EDGES, c::MPI_ERR_ARG, "graph edges")?;
        index.push(u32::try_from(end).unwrap_or(0));
    }
    let edges = index.last().copied().unwrap_or(0) as usize;
    let node = |edge: i64| match i32::try_from(edge) {
        Ok(node) if usize::try_from(node).is_ok_and(|node| node < nodes) => Ok(node),
        _ => Err(MpiError::arg(format!("invalid edge to node {edge} (the node count is {nodes})"))),
    };
    let edges = read_ints(cx, args.ptr(3), edges)?.into_iter().map(node).collect::<Result<_>>()?;
    Ok(GraphTopology { index, edges })
}

pub async fn create(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = intracomm(cx, args.i32(0))?;
    clear_handle(cx, args.ptr(5))?;
    let graph = parse_graph(cx, args, &comm)?;
    let size = u32::try_from(graph.index.len()).unwrap_or(0);
    let new_comm = create_with_topology(cx, comm, size, Topology::Graph(graph)).await?;
    write_comm(cx, args.ptr(5), new_comm)
}

pub fn map(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = intracomm(cx, args.i32(0))?;
    let nodes = parse_graph(cx, args, &comm)?.index.len();
    let rank =
        if (comm.rank as usize) < nodes { comm.rank.cast_signed() } else { c::MPI_UNDEFINED };
    cx.memory().write_i32(non_null(args.ptr(4))?, rank)
}

pub fn dims_get(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let graph = graph_of(&comm)?;
    let len = |len: usize| i32::try_from(len).unwrap_or(i32::MAX);
    cx.memory().write_i32(non_null(args.ptr(1))?, len(graph.index.len()))?;
    cx.memory().write_i32(non_null(args.ptr(2))?, len(graph.edges.len()))
}

/// Writes no more entries than the program's arrays can hold.
pub fn get(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let graph = graph_of(&comm)?;
    let nodes = checked_count(args.int(1), usize::MAX, c::MPI_ERR_ARG, "nodes")?;
    let edges = checked_count(args.int(2), usize::MAX, c::MPI_ERR_ARG, "edges")?;
    write_ints(cx, args.ptr(3), graph.index.iter().take(nodes).map(|end| end.cast_signed()))?;
    write_ints(cx, args.ptr(4), graph.edges.iter().take(edges).copied())
}

pub fn neighbours_count(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let count = graph_of(&comm)?.neighbours(checked_rank(&comm, args.int(1))?).len();
    cx.memory().write_i32(non_null(args.ptr(2))?, i32::try_from(count).unwrap_or(i32::MAX))
}

pub fn neighbours(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let neighbours = graph_of(&comm)?.neighbours(checked_rank(&comm, args.int(1))?);
    let capacity = checked_count(args.int(2), usize::MAX, c::MPI_ERR_ARG, "neighbours")?;
    write_ints(cx, args.ptr(3), neighbours.iter().take(capacity).copied())
}
