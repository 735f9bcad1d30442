//! Groups: ordered sets of processes, each identified by its world rank.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use super::constants as c;
use super::error::{Result, error};
use crate::image::persist;

/// Groups of at least this size build a hash index for rank lookups.
const MIN_INDEXED_SIZE: usize = 16;

/// An immutable, ordered set of processes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ProcessGroup(Arc<GroupMembers>);

#[derive(Debug)]
struct GroupMembers {
    list: Vec<u32>,
    session: i32,
    index: OnceLock<HashMap<u32, u32>>,
}

impl PartialEq for ProcessGroup {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.list == other.0.list
    }
}

impl Eq for ProcessGroup {}

/// The result of `MPI_Group_compare`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupComparison {
    /// The same members in the same order.
    Identical,
    /// The same members in a different order.
    Similar,
    Unequal,
}

impl ProcessGroup {
    /// Creates a group of these world ranks, in this order.
    pub fn new(members: Vec<u32>) -> Self {
        Self::in_session(members, 0)
    }

    /// Creates a group that derives from the session with this handle.
    pub fn in_session(members: Vec<u32>, session: i32) -> Self {
        Self(Arc::new(GroupMembers { list: members, session, index: OnceLock::new() }))
    }

    /// Returns the handle of the session that the group derives from, or 0.
    pub fn session(&self) -> i32 {
        self.0.session
    }

    /// Creates a group in the same session as this one.
    fn derive(&self, members: Vec<u32>) -> Self {
        Self::in_session(members, self.0.session)
    }

    pub fn size(&self) -> u32 {
        u32::try_from(self.0.list.len()).unwrap_or(u32::MAX)
    }

    /// Translates a rank in this group to a world rank.
    pub fn world_rank(&self, rank: u32) -> Option<u32> {
        self.0.list.get(rank as usize).copied()
    }

    /// Translates a world rank to a rank in this group.
    pub fn rank_of(&self, world_rank: u32) -> Option<u32> {
        let list = &self.0.list;
        // Fast path: in most groups, the two ranks are equal.
        if list.get(world_rank as usize) == Some(&world_rank) {
            return Some(world_rank);
        }
        if list.len() < MIN_INDEXED_SIZE {
            let at = list.iter().position(|member| *member == world_rank)?;
            return u32::try_from(at).ok();
        }
        let index = self.0.index.get_or_init(|| list.iter().copied().zip(0..).collect());
        index.get(&world_rank).copied()
    }

    /// Returns the world ranks of the members, in group order.
    pub fn members(&self) -> &[u32] {
        &self.0.list
    }

    pub fn is_subset_of(&self, other: &Self) -> bool {
        self.members().iter().all(|member| other.rank_of(*member).is_some())
    }

    pub fn is_disjoint_from(&self, other: &Self) -> bool {
        !self.members().iter().any(|member| other.rank_of(*member).is_some())
    }

    pub fn compare(&self, other: &Self) -> GroupComparison {
        match self == other {
            true => GroupComparison::Identical,
            false if self.size() == other.size() && self.is_subset_of(other) => {
                GroupComparison::Similar
            }
            false => GroupComparison::Unequal,
        }
    }

    /// Returns the members of `self`, followed by the remaining members of `other`.
    pub fn union(&self, other: &Self) -> Self {
        let more = other.members().iter().filter(|member| self.rank_of(**member).is_none());
        self.derive(self.members().iter().chain(more).copied().collect())
    }

    /// Returns the members that are also in `other`, in the order of `self`.
    pub fn intersection(&self, other: &Self) -> Self {
        let both = self.members().iter().filter(|member| other.rank_of(**member).is_some());
        self.derive(both.copied().collect())
    }

    /// Returns the members that are not in `other`, in the order of `self`.
    pub fn difference(&self, other: &Self) -> Self {
        let rest = self.members().iter().filter(|member| other.rank_of(**member).is_none());
        self.derive(rest.copied().collect())
    }

    /// `MPI_Group_incl`: returns the members with these ranks, in the given order. The ranks must
    /// be distinct.
    pub fn incl(&self, ranks: &[i64]) -> Result<Self> {
        let mut seen = HashSet::with_capacity(ranks.len().min(self.members().len()));
        let members = ranks.iter().map(|rank| {
            let member = self.member(*rank)?;
            match seen.insert(member) {
                true => Ok(member),
                false => error(c::MPI_ERR_RANK, format!("rank {rank} is listed more than once")),
            }
        });
        Ok(self.derive(members.collect::<Result<_>>()?))
    }

    /// `MPI_Group_excl`: returns all members except those with these ranks.
    pub fn excl(&self, ranks: &[i64]) -> Result<Self> {
        Ok(self.difference(&self.incl(ranks)?))
    }

    /// Expands `[first, last, stride]` triplets into ranks.
    pub fn expand_ranges(&self, ranges: &[[i64; 3]]) -> Result<Vec<i64>> {
        let mut ranks = Vec::new();
        for &[first, last, stride] in ranges {
            if stride == 0 {
                return error(c::MPI_ERR_ARG, "the stride of a rank range must not be 0");
            }
            if (last - first) * stride.signum() < 0 {
                let reason = format!(
                    "invalid rank range: stride {stride} does not lead from {first} to {last}"
                );
                return error(c::MPI_ERR_ARG, reason);
            }
            let mut rank = first;
            while (last - rank) * stride.signum() >= 0 {
                self.member(rank)?;
                // More ranks than members implies a duplicate.
                if ranks.len() >= self.members().len() {
                    return error(c::MPI_ERR_RANK, "the rank ranges overlap");
                }
                ranks.push(rank);
                rank += stride;
            }
        }
        Ok(ranks)
    }

    fn member(&self, rank: i64) -> Result<u32> {
        match u32::try_from(rank).ok().and_then(|rank| self.world_rank(rank)) {
            Some(member) => Ok(member),
            None => error(
                c::MPI_ERR_RANK,
                format!("invalid rank {rank} for a group of size {}", self.members().len()),
            ),
        }
    }
}

persist! { struct ProcessGroup(_) }
persist! { struct GroupMembers { list, session } rebuilt { index } }

#[cfg(test)]
mod tests {
    use super::*;

    fn next_random(seed: &mut u64) -> u32 {
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        u32::try_from(*seed >> 40).unwrap()
    }

    /// A group of members below 24, in any order.
    fn random_members(seed: &mut u64) -> Vec<u32> {
        let mut all: Vec<u32> = (0..24).collect();
        for at in (1..all.len()).rev() {
            all.swap(at, next_random(seed) as usize % (at + 1));
        }
        all.truncate(next_random(seed) as usize % 25);
        all
    }

    #[test]
    fn set_operations_do_what_a_naive_model_does() {
        let mut seed = 7;
        for _ in 0..2000 {
            let (a, b) = (random_members(&mut seed), random_members(&mut seed));
            let (one, other) = (ProcessGroup::new(a.clone()), ProcessGroup::new(b.clone()));
            let both: Vec<u32> = a.iter().copied().filter(|x| b.contains(x)).collect();
            let rest: Vec<u32> = a.iter().copied().filter(|x| !b.contains(x)).collect();
            let more = b.iter().copied().filter(|x| !a.contains(x));
            let all: Vec<u32> = a.iter().copied().chain(more).collect();
            assert_eq!(one.intersection(&other).members(), both);
            assert_eq!(one.difference(&other).members(), rest);
            assert_eq!(one.union(&other).members(), all);
            assert_eq!(one.is_disjoint_from(&other), both.is_empty());
            assert_eq!(one.is_subset_of(&other), rest.is_empty());
            for world in 0..30 {
                let at = a.iter().position(|x| *x == world).map(|at| u32::try_from(at).unwrap());
                assert_eq!(one.rank_of(world), at);
            }
            let (mut sorted_a, mut sorted_b) = (a.clone(), b.clone());
            sorted_a.sort_unstable();
            sorted_b.sort_unstable();
            let alike = match (a == b, sorted_a == sorted_b) {
                (true, _) => GroupComparison::Identical,
                (_, true) => GroupComparison::Similar,
                _ => GroupComparison::Unequal,
            };
            assert_eq!(one.compare(&other), alike);
            let mut turned = a.clone();
            turned.reverse();
            let alike =
                if a == turned { GroupComparison::Identical } else { GroupComparison::Similar };
            assert_eq!(one.compare(&ProcessGroup::new(turned)), alike);
        }
    }

    #[test]
    fn members_are_taken_by_rank_in_the_order_asked_for() {
        let group = ProcessGroup::new(vec![9, 7, 5, 3, 1]);
        assert_eq!(group.incl(&[4, 0, 2]).unwrap().members(), [1, 9, 5]);
        assert_eq!(group.excl(&[4, 0, 2]).unwrap().members(), [7, 3]);
        assert_eq!(group.incl(&[]).unwrap().size(), 0);
        for wrong in [&[5][..], &[-1], &[1, 1]] {
            assert_eq!(group.incl(wrong).unwrap_err().class(), Some(c::MPI_ERR_RANK));
            assert_eq!(group.excl(wrong).unwrap_err().class(), Some(c::MPI_ERR_RANK));
        }
    }

    #[test]
    fn ranges_count_up_and_down_and_must_not_overlap() {
        let group = ProcessGroup::new((0..10).collect());
        let ranks =
            |ranges: &[[i64; 3]]| group.expand_ranges(ranges).map_err(|e| e.class().unwrap());
        assert_eq!(ranks(&[[0, 9, 4], [7, 5, -1]]), Ok(vec![0, 4, 8, 7, 6, 5]));
        assert_eq!(ranks(&[[3, 3, -7]]), Ok(vec![3]));
        // The last computed rank counts, not the limit.
        assert_eq!(ranks(&[[0, 11, 5]]), Err(c::MPI_ERR_RANK));
        assert_eq!(ranks(&[[1, 11, 6]]), Ok(vec![1, 7]));
        assert_eq!(ranks(&[[1, 2, 0]]), Err(c::MPI_ERR_ARG));
        assert_eq!(ranks(&[[2, 1, 1]]), Err(c::MPI_ERR_ARG));
        assert_eq!(ranks(&[[0, 9, 1], [0, 0, 1]]), Err(c::MPI_ERR_RANK));
        let huge = i64::from(i32::MAX);
        assert_eq!(ranks(&[[0, huge, huge]]), Err(c::MPI_ERR_RANK));
        assert_eq!(ranks(&[[-1, 3, 1]]), Err(c::MPI_ERR_RANK));
        assert!(group.incl(&ranks(&[[0, 2, 1], [2, 3, 1]]).unwrap()).is_err());
    }
}
