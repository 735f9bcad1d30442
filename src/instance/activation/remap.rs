//! Decides when a durable actor gives up its private pages and maps its mirror again. Pure.
//!
//! Every turn compares all private pages, at about 0.4 µs each, whether it wrote to them or not.
//! After a remap, the first write to a page faults, which costs twenty times as much.

/// Comparing this many pages takes a fraction of the time of a commit.
const FEW_PAGES: usize = 384;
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
}

impl RemapPolicy {
    pub fn has_remapped(&self) -> bool {
        self.has_remapped
    }

    pub fn on_remap(&mut self) {
        *self = Self { has_remapped: true, turns: 0, working_set: 0 };
    }

    /// Whether to remap after a turn that left this many private pages.
    pub fn on_turn(&mut self, pages: usize) -> bool {
        if !self.has_remapped {
            return pages > FEW_PAGES;
        }
        self.turns += 1;
        if self.turns == 1 {
            self.working_set = pages;
        }
        match pages > FEW_PAGES {
            true => pages > 2 * self.working_set || self.turns >= BUSY_INTERVAL,
            false => self.turns >= QUIET_INTERVAL,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_actor_never_remaps() {
        let mut policy = RemapPolicy::default();
        assert!((0..2 * QUIET_INTERVAL).all(|_| !policy.on_turn(FEW_PAGES)));
        assert!(policy.on_turn(FEW_PAGES + 1));
    }

    #[test]
    fn the_pages_of_one_large_turn_are_dropped_but_a_large_working_set_is_kept() {
        let mut policy = RemapPolicy::default();
        policy.on_remap();
        assert_eq!([100, 5000].map(|pages| policy.on_turn(pages)), [false, true]);
        policy.on_remap();
        assert_eq!((1..=QUIET_INTERVAL).find(|_| policy.on_turn(5000)), Some(BUSY_INTERVAL));
    }
}
