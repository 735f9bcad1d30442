//! Handlers for graph topologies, in which every rank stores the whole graph.

use super::{
    checked_rank, clear_handle, create_with_topology, intracomm, missing_topology, read_ints,
    write_comm, write_ints,
};
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::comm::Communicator;
use crate::constants as c;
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
    nnodes: i32,
    index_addr: u32,
    edges_addr: u32,
    comm: &Communicator,
) -> Result<GraphTopology> {
    let size = comm.group.members().len();
    let nodes = checked_count(nnodes.into(), size, c::MPI_ERR_ARG, "graph nodes")?;
    let (mut index, mut previous) = (Vec::with_capacity(nodes), 0);
    for end in read_ints(cx, index_addr, nodes)? {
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
    let edges = read_ints(cx, edges_addr, edges)?.into_iter().map(node).collect::<Result<_>>()?;
    Ok(GraphTopology { index, edges })
}

pub async fn create(cx: &mut CallContext<'_>, args: MPI_Graph_create) -> Result<()> {
    let comm = intracomm(cx, args.comm_old)?;
    clear_handle(cx, args.comm_graph)?;
    let graph = parse_graph(cx, args.nnodes, args.indx, args.edges, &comm)?;
    let size = u32::try_from(graph.index.len()).unwrap_or(0);
    let new_comm = create_with_topology(cx, comm, size, Topology::Graph(graph)).await?;
    write_comm(cx, args.comm_graph, new_comm)
}

pub fn map(cx: &mut CallContext<'_>, args: MPI_Graph_map) -> Result<()> {
    let comm = intracomm(cx, args.comm)?;
    let nodes = parse_graph(cx, args.nnodes, args.indx, args.edges, &comm)?.index.len();
    let rank =
        if (comm.rank as usize) < nodes { comm.rank.cast_signed() } else { c::MPI_UNDEFINED };
    cx.memory().write_i32(non_null(args.newrank)?, rank)
}

pub fn dims_get(cx: &mut CallContext<'_>, args: MPI_Graphdims_get) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let graph = graph_of(&comm)?;
    let len = |len: usize| i32::try_from(len).unwrap_or(i32::MAX);
    cx.memory().write_i32(non_null(args.nnodes)?, len(graph.index.len()))?;
    cx.memory().write_i32(non_null(args.nedges)?, len(graph.edges.len()))
}

/// Writes no more entries than the program's arrays can hold.
pub fn get(cx: &mut CallContext<'_>, args: MPI_Graph_get) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let graph = graph_of(&comm)?;
    let nodes = checked_count(args.maxindex.into(), usize::MAX, c::MPI_ERR_ARG, "nodes")?;
    let edges = checked_count(args.maxedges.into(), usize::MAX, c::MPI_ERR_ARG, "edges")?;
    write_ints(cx, args.indx, graph.index.iter().take(nodes).map(|end| end.cast_signed()))?;
    write_ints(cx, args.edges, graph.edges.iter().take(edges).copied())
}

pub fn neighbours_count(cx: &mut CallContext<'_>, args: MPI_Graph_neighbors_count) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let count = graph_of(&comm)?.neighbours(checked_rank(&comm, args.rank.into())?).len();
    cx.memory().write_i32(non_null(args.nneighbors)?, i32::try_from(count).unwrap_or(i32::MAX))
}

pub fn neighbours(cx: &mut CallContext<'_>, args: MPI_Graph_neighbors) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let neighbours = graph_of(&comm)?.neighbours(checked_rank(&comm, args.rank.into())?);
    let capacity =
        checked_count(args.maxneighbors.into(), usize::MAX, c::MPI_ERR_ARG, "neighbours")?;
    write_ints(cx, args.neighbors, neighbours.iter().take(capacity).copied())
}
