//! Divides the memory that actors may hold outside their instances among their users.
//!
//! As with the node's mappings and descriptors, a user may hold as much as is still free: the first
//! gets half of the capacity, and the second half of the rest.

use std::collections::BTreeMap;

use faasm_types::id::Name;

/// A user may hold this much even if nothing is free, but at most an eighth of the capacity.
const ASSURED_BYTES: u64 = 1 << 20;
const ASSURED_DIVISOR: u64 = 8;
/// An actor keeps this fraction of the capacity in replies without spilling them. The default
/// number of a user's active actors then fits into that user's half.
const MIN_SPILL_DIVISOR: u64 = 4_096;

/// What a user's actors may do, given the memory that they hold.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemoryAllowance {
    /// The bytes that they may add.
    pub headroom: u64,
    /// Set if each of them must spill its replies once those have this many bytes.
    pub spill_from: Option<u64>,
}

impl MemoryAllowance {
    pub fn is_exhausted(self) -> bool {
        self.headroom == 0
    }
}

/// The bytes that the activations of one node hold.
#[derive(Default)]
pub(crate) struct UsageByUser {
    total: u64,
    users: BTreeMap<Name, u64>,
}

impl UsageByUser {
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Records that one of the user's activations has grown or shrunk.
    pub fn replace(&mut self, user: &Name, before: u64, after: u64) {
        if before == after {
            return;
        }
        self.total = self.total + after - before;
        match self.users.get_mut(user) {
            Some(held) if *held + after == before => _ = self.users.remove(user),
            Some(held) => *held = *held + after - before,
            None => _ = self.users.insert(user.clone(), after),
        }
    }

    pub fn allowance(&self, user: &Name, capacity: u64) -> MemoryAllowance {
        let held = self.users.get(user).copied().unwrap_or(0);
        let free = capacity.saturating_sub(self.total);
        let assured = ASSURED_BYTES.min(capacity / ASSURED_DIVISOR);
        // Each byte that the user adds is also one byte less that is free.
        let headroom = (free.saturating_sub(held) / 2).max(assured.saturating_sub(held));
        let must_spill = headroom < held / 4;
        let spill_from = must_spill.then_some((capacity / MIN_SPILL_DIVISOR).max(1));
        MemoryAllowance { headroom, spill_from }
    }

    pub fn exhausted_users(&self, capacity: u64) -> impl Iterator<Item = &Name> {
        self.users.keys().filter(move |user| self.allowance(user, capacity).is_exhausted())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: u64 = 1 << 30;

    fn fill(usage: &mut UsageByUser, user: &str) -> u64 {
        let user = Name::new(user).unwrap();
        let headroom = usage.allowance(&user, CAPACITY).headroom;
        usage.replace(&user, 0, headroom);
        assert!(usage.allowance(&user, CAPACITY).is_exhausted());
        headroom
    }

    #[test]
    fn each_user_gets_half_of_what_is_free() {
        let mut usage = UsageByUser::default();
        let held = ["alice", "bob", "carol"].map(|user| fill(&mut usage, user));
        assert_eq!(held, [CAPACITY / 2, CAPACITY / 4, CAPACITY / 8]);
    }

    #[test]
    fn a_user_who_exceeds_the_capacity_does_not_stop_a_small_one() {
        let mut usage = UsageByUser::default();
        usage.replace(&Name::new("alice").unwrap(), 0, 2 * CAPACITY);
        assert_eq!(fill(&mut usage, "bob"), ASSURED_BYTES);
    }

    #[test]
    fn spilling_begins_before_the_headroom_is_exhausted() {
        let mut usage = UsageByUser::default();
        let alice = Name::new("alice").unwrap();
        usage.replace(&alice, 0, CAPACITY / 4);
        assert_eq!(usage.allowance(&alice, CAPACITY).spill_from, None);
        usage.replace(&alice, 0, CAPACITY / 6);
        let allowance = usage.allowance(&alice, CAPACITY);
        assert!(allowance.spill_from.is_some() && !allowance.is_exhausted());
    }
}
