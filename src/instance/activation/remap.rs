//! Decides when a durable actor gives up its private pages and maps its mirror again. Pure.
//!
//! Every turn compares all private pages, at about 0.4 µs each, whether it wrote to them or not.
//! After a remap, the first write to a page faults, which costs twenty times as much.

/// Comparing this many pages takes a fraction of the time of a commit.
pub const FEW_PAGES: usize = 384;
/// The first remap costs memory. A larger actor pays that once it has proved to be busy.
const SMALL_ACTOR_PAGES: usize = 128;
/// The most turns between two remaps while there are more pages than that.
const BUSY_INTERVAL: u32 = 64;
/// The same with few pages. Those that were only read also slow down the scan.
const QUIET_INTERVAL: u32 = 512;

#[derive(Debug, Default)]
pub struct RemapPolicy {
    has_remapped: bool,
    /// The turns since the last remap, and the pages that the first of them wrote to.
    turns: u32,
    working_set: usize,
    /// How many turns a large working set lasted before that remap. It is kept for twice as many
    /// now, so that one large turn does not slow down many small ones.
    lasted: u32,
}

impl RemapPolicy {
    pub fn has_remapped(&self) -> bool {
        self.has_remapped
    }

    pub fn on_remap(&mut self) {
        *self = Self { has_remapped: true, turns: 0, working_set: 0, lasted: self.lasted };
    }

    /// Whether to remap after a turn that left this many private pages.
    pub fn on_turn(&mut self, pages: usize) -> bool {
        self.turns = self.turns.saturating_add(1);
        if !self.has_remapped {
            return pages > if self.turns < QUIET_INTERVAL { FEW_PAGES } else { SMALL_ACTOR_PAGES };
        }
        if self.turns == 1 {
            self.working_set = pages;
        }
        if pages <= FEW_PAGES || pages > 2 * self.working_set {
            self.lasted = 0;
            return pages > FEW_PAGES || self.turns >= QUIET_INTERVAL;
        }
        let is_due = self.turns >= (2 * self.lasted).clamp(2, BUSY_INTERVAL);
        if is_due {
            self.lasted = self.turns;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_actor_never_remaps() {
        let mut policy = RemapPolicy::default();
        assert!((0..2 * QUIET_INTERVAL).all(|_| !policy.on_turn(SMALL_ACTOR_PAGES)));
        assert!(policy.on_turn(FEW_PAGES + 1));
    }

    #[test]
    fn an_actor_with_few_pages_remaps_only_after_many_turns() {
        let mut policy = RemapPolicy::default();
        assert_eq!((1..=QUIET_INTERVAL).find(|_| policy.on_turn(FEW_PAGES)), Some(QUIET_INTERVAL));
    }

    #[test]
    fn the_pages_of_one_large_turn_are_dropped_but_a_large_working_set_is_kept() {
        let mut policy = RemapPolicy::default();
        policy.on_remap();
        assert_eq!([100, 5000].map(|pages| policy.on_turn(pages)), [false, true]);
        for interval in [2, 4, 8, 16, 32, BUSY_INTERVAL, BUSY_INTERVAL] {
            policy.on_remap();
            assert_eq!((1..=QUIET_INTERVAL).find(|_| policy.on_turn(5000)), Some(interval));
        }
    }
}
