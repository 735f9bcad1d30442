//! Cartesian grids. Ranks are numbered in row-major order: the last coordinate changes fastest.

use crate::constants as c;

pub const MAX_DIMS: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CartesianGrid {
    /// The number of ranks in each dimension.
    pub dims: Vec<u32>,
    /// Whether each dimension is periodic.
    pub periods: Vec<bool>,
}

impl CartesianGrid {
    /// Returns the number of ranks, or `None` on overflow.
    pub fn size(&self) -> Option<u32> {
        self.dims.iter().try_fold(1_u32, |size, dim| size.checked_mul(*dim))
    }

    pub fn coords(&self, rank: u32) -> Vec<u32> {
        let mut rest = rank;
        let mut coords = vec![0; self.dims.len()];
        for (coord, dim) in coords.iter_mut().zip(&self.dims).rev() {
            let dim = (*dim).max(1);
            *coord = rest % dim;
            rest /= dim;
        }
        coords
    }

    /// Returns the rank at these coordinates, or `None` outside the grid. Periodic dimensions wrap
    /// around.
    pub fn rank(&self, coords: &[i64]) -> Option<u32> {
        let mut rank = 0_u32;
        for ((dim, periodic), coord) in self.dims.iter().zip(&self.periods).zip(coords) {
            let size = i64::from(*dim).max(1);
            let coord = if *periodic { coord.rem_euclid(size) } else { *coord };
            if !(0..size).contains(&coord) {
                return None;
            }
            rank = rank.checked_mul(*dim)?.checked_add(u32::try_from(coord).ok()?)?;
        }
        Some(rank)
    }

    /// Returns the rank at a displacement along one dimension, or `MPI_PROC_NULL`.
    pub fn shift(&self, rank: u32, direction: usize, displacement: i64) -> i32 {
        let mut coords: Vec<i64> = self.coords(rank).into_iter().map(i64::from).collect();
        if let Some(coord) = coords.get_mut(direction) {
            *coord = coord.saturating_add(displacement);
        }
        let found = self.rank(&coords).and_then(|rank| i32::try_from(rank).ok());
        found.unwrap_or(c::MPI_PROC_NULL)
    }

    /// Returns the neighbours in the negative and then the positive direction of each dimension.
    pub fn neighbours(&self, rank: u32) -> Vec<i32> {
        let both = |dim| [self.shift(rank, dim, -1), self.shift(rank, dim, 1)];
        (0..self.dims.len()).flat_map(both).collect()
    }

    /// Splits the grid into subgrids of the dimensions that `remain`. Returns their shape, the
    /// index of the subgrid that contains `rank`, and its rank in that subgrid.
    pub fn subgrid(&self, remain: &[bool], rank: u32) -> (Self, u32, u32) {
        let mut sub = Self::default();
        let (mut subgrid_index, mut subgrid_rank) = (0, 0);
        let all = self.dims.iter().zip(&self.periods).zip(self.coords(rank)).zip(remain);
        for (((dim, periodic), coord), remains) in all {
            if *remains {
                sub.dims.push(*dim);
                sub.periods.push(*periodic);
                subgrid_rank = subgrid_rank * dim + coord;
            } else {
                subgrid_index = subgrid_index * dim + coord;
            }
        }
        (sub, subgrid_index, subgrid_rank)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grid(dims: &[u32], periods: &[bool]) -> CartesianGrid {
        CartesianGrid { dims: dims.to_vec(), periods: periods.to_vec() }
    }

    #[test]
    fn ranks_and_coordinates_are_each_others_inverse() {
        let cart = grid(&[3, 4, 2], &[false, true, false]);
        let mut at = 0;
        for x in 0..3 {
            for y in 0..4 {
                for z in 0..2 {
                    assert_eq!(cart.coords(at), [x, y, z]);
                    let coords = [x, y, z].map(i64::from);
                    assert_eq!(cart.rank(&coords), Some(at));
                    at += 1;
                }
            }
        }
        assert_eq!(cart.size(), Some(24));
        assert_eq!(cart.rank(&[0, -1, 0]), cart.rank(&[0, 3, 0]));
        assert_eq!(cart.rank(&[0, 9, 0]), cart.rank(&[0, 1, 0]));
        assert_eq!(cart.rank(&[-1, 0, 0]), None);
        assert_eq!(cart.rank(&[0, 0, 2]), None);
        assert_eq!(cart.rank(&[i64::from(i32::MIN), 0, 0]), None);
        assert_eq!(grid(&[1 << 16, 1 << 16], &[false; 2]).size(), None);
    }

    #[test]
    fn a_grid_without_dimensions_has_one_rank() {
        let cart = grid(&[], &[]);
        assert_eq!((cart.size(), cart.rank(&[])), (Some(1), Some(0)));
        assert!(cart.coords(0).is_empty() && cart.neighbours(0).is_empty());
    }

    #[test]
    fn shifts_stop_at_a_boundary_and_wrap_in_a_periodic_dimension() {
        let cart = grid(&[3, 3], &[false, true]);
        assert_eq!(cart.neighbours(0), [c::MPI_PROC_NULL, 3, 2, 1]);
        assert_eq!(cart.neighbours(8), [5, c::MPI_PROC_NULL, 7, 6]);
        assert_eq!(cart.shift(4, 0, 0), 4);
        assert_eq!(cart.shift(4, 1, -7), 3);
        assert_eq!(cart.shift(4, 0, i64::from(i32::MAX)), c::MPI_PROC_NULL);
        // A ring of one is its own neighbour, twice.
        assert_eq!(grid(&[1], &[true]).neighbours(0), [0, 0]);
    }

    #[test]
    fn subgrids_keep_the_remaining_dimensions() {
        let cart = grid(&[2, 3, 4], &[true, false, true]);
        let (sub, subgrid_index, subgrid_rank) = cart.subgrid(&[true, false, true], 23);
        assert_eq!(sub, grid(&[2, 4], &[true, true]));
        assert_eq!((subgrid_index, subgrid_rank), (2, 7));
        let (none, subgrid_index, subgrid_rank) = cart.subgrid(&[false; 3], 17);
        assert_eq!((none, subgrid_index, subgrid_rank), (CartesianGrid::default(), 17, 0));
        for rank in 0..24 {
            let (sub, _, subgrid_rank) = cart.subgrid(&[true, false, true], rank);
            let coords = cart.coords(rank);
            assert_eq!(sub.coords(subgrid_rank), [coords[0], coords[2]]);
        }
    }
}
