//! Handlers for distributed graph topologies, in which each rank stores only its own edges.

use bytes::{BufMut, Bytes};

use super::graph::MAX_EDGES;
use super::{
    checked_rank, clear_handle, create_with_topology, intracomm, missing_topology, read_ints,
    write_comm, write_ints,
};
use crate::api::context::CallContext;
use crate::api::env::info::hints;
use crate::arguments::*;
use crate::comm::Communicator;
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::exchange::{ExchangeGroup, mismatched_calls};
use crate::topology::{DistGraph, Topology};

/// Source, destination and weight.
type WeightedEdge = [i32; 3];

fn is_unweighted(at: u32) -> bool {
    at == c::MPI_UNWEIGHTED.cast_unsigned()
}

fn read_weights(cx: &CallContext<'_>, at: u32, len: usize) -> Result<Vec<i32>> {
    if len > 0 && at == c::MPI_WEIGHTS_EMPTY.cast_unsigned() {
        return Err(MpiError::arg("MPI_WEIGHTS_EMPTY is not allowed for a nonzero degree"));
    }
    let weight = |weight: i64| match i32::try_from(weight) {
        Ok(weight) if weight >= 0 => Ok(weight),
        _ => Err(MpiError::arg(format!("edge weight {weight} is negative"))),
    };
    read_ints(cx, at, len)?.into_iter().map(weight).collect()
}

fn read_ranks(cx: &CallContext<'_>, comm: &Communicator, at: u32, len: usize) -> Result<Vec<i32>> {
    let rank = |rank: i64| checked_rank(comm, rank).map(u32::cast_signed);
    read_ints(cx, at, len)?.into_iter().map(rank).collect()
}

pub async fn create_adjacent(
    cx: &mut CallContext<'_>,
    args: MPI_Dist_graph_create_adjacent,
) -> Result<()> {
    let comm = intracomm(cx, args.comm_old)?;
    clear_handle(cx, args.comm_dist_graph)?;
    let edges = |count: i32| checked_count(count.into(), MAX_EDGES, c::MPI_ERR_ARG, "edges");
    let (indegree, outdegree) = (edges(args.indegree)?, edges(args.outdegree)?);
    let sources = read_ranks(cx, &comm, args.sources, indegree)?;
    let destinations = read_ranks(cx, &comm, args.destinations, outdegree)?;
    // A correct program passes `MPI_UNWEIGHTED` for both directions or for neither.
    let weights = match is_unweighted(args.sourceweights) || is_unweighted(args.destweights) {
        true => None,
        false => Some((
            read_weights(cx, args.sourceweights, indegree)?,
            read_weights(cx, args.destweights, outdegree)?,
        )),
    };
    hints(cx, args.info)?;
    let graph = DistGraph { sources, destinations, weights };
    let size = comm.group.size();
    let new_comm = create_with_topology(cx, comm, size, Topology::Dist(graph)).await?;
    write_comm(cx, args.comm_dist_graph, new_comm)
}

/// Parses the edges that this rank contributes to `MPI_Dist_graph_create`.
fn parse_edges(
    cx: &CallContext<'_>,
    args: MPI_Dist_graph_create,
    comm: &Communicator,
) -> Result<Vec<WeightedEdge>> {
    let nodes = checked_count(args.n.into(), MAX_EDGES, c::MPI_ERR_ARG, "nodes")?;
    let sources = read_ranks(cx, comm, args.sources, nodes)?;
    let (mut degrees, mut total) = (Vec::with_capacity(nodes), 0);
    for degree in read_ints(cx, args.degrees, nodes)? {
        let degree = checked_count(degree, MAX_EDGES - total, c::MPI_ERR_ARG, "edges")?;
        total += degree;
        degrees.push(degree);
    }
    let destinations = read_ranks(cx, comm, args.destinations, total)?;
    let weights = match is_unweighted(args.weights) {
        true => vec![0; total],
        false => read_weights(cx, args.weights, total)?,
    };
    let from =
        sources.iter().zip(degrees).flat_map(|(rank, degree)| std::iter::repeat_n(*rank, degree));
    let all = from.zip(destinations).zip(weights);
    Ok(all.map(|((from, to), weight)| [from, to, weight]).collect())
}

pub async fn create(cx: &mut CallContext<'_>, args: MPI_Dist_graph_create) -> Result<()> {
    let comm = intracomm(cx, args.comm_old)?;
    clear_handle(cx, args.comm_dist_graph)?;
    let edges = parse_edges(cx, args, &comm)?;
    hints(cx, args.info)?;
    let exchange_group = ExchangeGroup::for_comm(&cx.rank().endpoint, &comm);
    let size = comm.group.members().len();
    let sorted = |all: Vec<Bytes>| distribute_edges(size, &all);
    let own_edges = cx.wait(exchange_group.gather_scatter(Ok(encode(&edges)), sorted)).await?;
    let (mut sources, mut destinations) = (Vec::new(), Vec::new());
    let (mut source_weights, mut destination_weights) = (Vec::new(), Vec::new());
    let rank = comm.rank.cast_signed();
    for [source, destination, weight] in decode(&own_edges)? {
        if destination == rank {
            sources.push(source);
            source_weights.push(weight);
        }
        if source == rank {
            destinations.push(destination);
            destination_weights.push(weight);
        }
    }
    let weights = (!is_unweighted(args.weights)).then_some((source_weights, destination_weights));
    let graph = DistGraph { sources, destinations, weights };
    let size = comm.group.size();
    let new_comm = create_with_topology(cx, comm, size, Topology::Dist(graph)).await?;
    write_comm(cx, args.comm_dist_graph, new_comm)
}

/// Takes the edges that all ranks contributed, and returns for each rank those that start or end at
/// it.
fn distribute_edges(size: usize, all: &[Bytes]) -> Result<Vec<Bytes>> {
    let mut sorted = vec![Vec::new(); size];
    for contributed in all {
        for edge in decode(contributed)? {
            let [from, to, _] = edge;
            let at = |rank: i32| usize::try_from(rank).ok();
            if let Some(edges) = at(from).and_then(|from| sorted.get_mut(from)) {
                edges.push(edge);
            }
            if from != to
                && let Some(edges) = at(to).and_then(|to| sorted.get_mut(to))
            {
                edges.push(edge);
            }
        }
    }
    Ok(sorted.iter().map(|edges| encode(edges)).collect())
}

fn encode(edges: &[WeightedEdge]) -> Bytes {
    let mut bytes = Vec::with_capacity(edges.len() * 12);
    edges.as_flattened().iter().for_each(|number| bytes.put_i32_le(*number));
    bytes.into()
}

fn decode(bytes: &[u8]) -> Result<Vec<WeightedEdge>> {
    let (edges, rest) = bytes.as_chunks::<12>();
    if !rest.is_empty() {
        return Err(mismatched_calls());
    }
    let number = |edge: &[u8; 12], at: usize| match edge.get(at * 4..at * 4 + 4) {
        Some(&[a, b, c, d]) => i32::from_le_bytes([a, b, c, d]),
        _ => 0,
    };
    Ok(edges.iter().map(|edge| [0, 1, 2].map(|at| number(edge, at))).collect())
}

fn dist_graph_of(cx: &mut CallContext<'_>, handle: i32) -> Result<DistGraph> {
    match cx.rank().comm(handle)?.topology.as_deref() {
        Some(Topology::Dist(graph)) => Ok(graph.clone()),
        _ => missing_topology("distributed graph"),
    }
}

pub fn neighbours_count(
    cx: &mut CallContext<'_>,
    args: MPI_Dist_graph_neighbors_count,
) -> Result<()> {
    let graph = dist_graph_of(cx, args.comm)?;
    let len = |all: &[i32]| i32::try_from(all.len()).unwrap_or(i32::MAX);
    cx.memory().write_i32(non_null(args.indegree)?, len(&graph.sources))?;
    cx.memory().write_i32(non_null(args.outdegree)?, len(&graph.destinations))?;
    cx.memory().write_i32(non_null(args.weighted)?, graph.weights.is_some().into())
}

/// Writes no more neighbours than the program's arrays can hold.
pub fn neighbours(cx: &mut CallContext<'_>, args: MPI_Dist_graph_neighbors) -> Result<()> {
    let graph = dist_graph_of(cx, args.comm)?;
    let max_indegree =
        checked_count(args.maxindegree.into(), usize::MAX, c::MPI_ERR_ARG, "sources")?;
    let max_outdegree =
        checked_count(args.maxoutdegree.into(), usize::MAX, c::MPI_ERR_ARG, "destinations")?;
    write_ints(cx, args.sources, graph.sources.into_iter().take(max_indegree))?;
    write_ints(cx, args.destinations, graph.destinations.into_iter().take(max_outdegree))?;
    let Some((sources, destinations)) = graph.weights else { return Ok(()) };
    for (at, weights, capacity) in [
        (args.sourceweights, sources, max_indegree),
        (args.destweights, destinations, max_outdegree),
    ] {
        if !is_unweighted(at) && at != c::MPI_WEIGHTS_EMPTY.cast_unsigned() {
            write_ints(cx, at, weights.into_iter().take(capacity))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rank_gets_its_edges_and_a_loop_once() {
        let contributed =
            [encode(&[[0, 1, 5], [2, 2, 6]]), encode(&[]), encode(&[[1, 0, 7], [0, 1, 8]])];
        let sorted = distribute_edges(3, &contributed).unwrap();
        assert_eq!(decode(&sorted[0]).unwrap(), [[0, 1, 5], [1, 0, 7], [0, 1, 8]]);
        assert_eq!(decode(&sorted[1]).unwrap(), [[0, 1, 5], [1, 0, 7], [0, 1, 8]]);
        assert_eq!(decode(&sorted[2]).unwrap(), [[2, 2, 6]]);
        // Invalid edges of a rank are ignored.
        assert!(distribute_edges(3, &[encode(&[[-1, 99, 0]])]).is_ok());
        assert!(distribute_edges(3, &[Bytes::from_static(b"odd")]).is_err());
    }
}
