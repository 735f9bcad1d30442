//! Virtual topologies: how the ranks of a communicator are arranged, and which are neighbours.

mod cart;
mod dims;
mod graph;

pub use cart::{CartesianGrid, MAX_DIMS};
pub use dims::balanced_factors;
pub use graph::{DistGraph, GraphTopology};

use super::constants as c;
use crate::image::persist;

/// The topology of a communicator, as one rank stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Topology {
    Cart(CartesianGrid),
    Graph(GraphTopology),
    Dist(DistGraph),
}

/// A rank's neighbours, in the order that neighbourhood collectives use. A neighbour beyond the
/// boundary of a grid is `MPI_PROC_NULL`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Neighbours {
    pub sources: Vec<i32>,
    pub destinations: Vec<i32>,
}

impl Topology {
    /// The constant that `MPI_Topo_test` returns.
    pub fn kind(&self) -> i32 {
        match self {
            Self::Cart(_) => c::MPI_CART,
            Self::Graph(_) => c::MPI_GRAPH,
            Self::Dist(_) => c::MPI_DIST_GRAPH,
        }
    }

    /// `rank` must be the calling rank, because a distributed graph stores only that rank's edges.
    pub fn neighbours(&self, rank: u32) -> Neighbours {
        match self {
            Self::Cart(cart) => {
                let adjacent = cart.neighbours(rank);
                Neighbours { sources: adjacent.clone(), destinations: adjacent }
            }
            Self::Graph(graph) => {
                let adjacent: Vec<i32> = graph.neighbours(rank).to_vec();
                Neighbours { sources: adjacent.clone(), destinations: adjacent }
            }
            Self::Dist(graph) => Neighbours {
                sources: graph.sources.clone(),
                destinations: graph.destinations.clone(),
            },
        }
    }
}

persist! { enum Topology { 0 => Cart(grid), 1 => Graph(graph), 2 => Dist(graph) } }
persist! { struct CartesianGrid { dims, periods } if |it| it.dims.len() == it.periods.len() }
persist! { struct GraphTopology { index, edges } }
persist! { struct DistGraph { sources, destinations, weights } }
