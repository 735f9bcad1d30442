//! Graph and distributed graph topologies.

/// A graph that every rank stores completely, in the format of `MPI_Graph_create`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GraphTopology {
    /// For each rank, the end of its neighbours in `edges`.
    pub index: Vec<u32>,
    /// The concatenated neighbour lists of all ranks.
    pub edges: Vec<i32>,
}

impl GraphTopology {
    /// Returns the neighbours of a rank, in the order in which they were specified.
    pub fn neighbours(&self, rank: u32) -> &[i32] {
        let rank = rank as usize;
        let end = self.index.get(rank).copied().unwrap_or(0) as usize;
        let start = rank.checked_sub(1).and_then(|before| self.index.get(before)).copied();
        self.edges.get(start.unwrap_or(0) as usize..end).unwrap_or(&[])
    }
}

/// The edges of a distributed graph that start or end at this rank.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DistGraph {
    pub sources: Vec<i32>,
    pub destinations: Vec<i32>,
    /// The weights of `sources` and of `destinations`, if the graph is weighted.
    pub weights: Option<(Vec<i32>, Vec<i32>)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_delimits_each_ranks_neighbours() {
        // The example of the standard.
        let graph = GraphTopology { index: vec![2, 3, 4, 6], edges: vec![1, 3, 0, 3, 0, 2] };
        assert_eq!(graph.neighbours(0), [1, 3]);
        assert_eq!(graph.neighbours(1), [0]);
        assert_eq!(graph.neighbours(2), [3]);
        assert_eq!(graph.neighbours(3), [0, 2]);
        assert_eq!(graph.neighbours(4), [0; 0]);
    }
}
