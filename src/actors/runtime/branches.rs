//! Decides for how long an actor keeps the objects of its completed children. Pure.
//!
//! Only the nodes that have such objects know of them, and they keep asking whether their owner has
//! ended. That makes the instance search its memory for references, between two turns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use faasm_wire::objects::ActorBranch;

/// Objects outlast their last reference by this long, for whoever has just been sent it.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
/// A branch that nobody has asked about for this long has no objects any more.
const FORGET_AFTER: Duration = Duration::from_secs(5);
/// Searches take at most this fraction of the actor's time.
const SEARCH_SHARE_DIVISOR: u32 = 20;

struct KnownBranch {
    asked_at: Instant,
    unreferenced_since: Option<Instant>,
}

#[derive(Default)]
pub(super) struct BranchObjects {
    branches: BTreeMap<ActorBranch, KnownBranch>,
    /// The number of the turn that the last conclusive search has followed, unless a branch is newer.
    searched_turn: Option<u64>,
    pub is_search_due: bool,
    search_started_at: Option<Instant>,
    next_search_at: Option<Instant>,
}

impl BranchObjects {
    /// `turn` is the number of the actor's latest turn.
    pub fn keeps(&mut self, branch: ActorBranch, turn: u64, now: Instant) -> bool {
        let known = self.branches.entry(branch).or_insert_with(|| {
            self.searched_turn = None;
            KnownBranch { asked_at: now, unreferenced_since: None }
        });
        known.asked_at = now;
        let may_search = self.next_search_at.is_none_or(|at| at <= now);
        self.is_search_due |= may_search && self.searched_turn != Some(turn);
        known.unreferenced_since.is_none_or(|since| now < since + GRACE_PERIOD)
    }

    pub fn keeps_any(&self, now: Instant) -> bool {
        self.branches.values().any(|known| now < known.asked_at + FORGET_AFTER)
    }

    /// Returns whether the instance must search now.
    pub fn begin_search(&mut self, now: impl FnOnce() -> Instant) -> bool {
        let is_due = std::mem::take(&mut self.is_search_due);
        if is_due {
            self.search_started_at = Some(now());
        }
        is_due
    }

    /// `found` is `None` if the search was not conclusive.
    pub fn on_searched(&mut self, found: Option<BTreeSet<ActorBranch>>, turn: u64, now: Instant) {
        let started_at = self.search_started_at.take().expect("a search has begun");
        self.next_search_at = Some(now + (now - started_at) * SEARCH_SHARE_DIVISOR);
        self.is_search_due = false;
        self.branches.retain(|_, known| now < known.asked_at + FORGET_AFTER);
        self.searched_turn = found.is_some().then_some(turn);
        let Some(found) = found else { return };
        for (branch, known) in &mut self.branches {
            let since = known.unreferenced_since.unwrap_or(now);
            known.unreferenced_since = (!found.contains(branch)).then_some(since);
        }
    }
}

#[cfg(test)]
mod tests {
    use faasm_util::clock;

    use super::*;

    #[test]
    fn a_branch_is_kept_until_a_search_has_missed_it_and_an_idle_actor_is_searched_once() {
        let [kept, dropped] = [1, 2].map(ActorBranch);
        let mut objects = BranchObjects::default();
        let start = clock::now();
        assert!(objects.keeps(kept, 1, start) && objects.keeps(dropped, 1, start));
        for found in [None, Some(BTreeSet::from([kept]))] {
            assert!(objects.keeps(dropped, 1, start) && objects.begin_search(|| start));
            objects.on_searched(found, 1, start);
        }
        assert!(objects.keeps(dropped, 1, start + GRACE_PERIOD / 2));
        let later = start + GRACE_PERIOD;
        assert_eq!([kept, dropped].map(|branch| objects.keeps(branch, 1, later)), [true, false]);
        assert!(!objects.is_search_due);
        assert!(objects.keeps(kept, 2, later) && objects.is_search_due);
    }
}
