//! Whether to spin for a moment before sleeping. Those who wait for each other share one history:
//! who spins for one that sleeps would have to wake it each time.

use std::sync::atomic::{AtomicU32, Ordering};

/// Most waits in a row that begin without spinning.
const MOST: u32 = 255;

/// Whether spinning helped lately.
#[derive(Debug, Default)]
pub struct SpinHistory {
    /// How many of the next waits begin without spinning, and how many that was the last time.
    skip: AtomicU32,
    skipped: AtomicU32,
}

impl SpinHistory {
    /// Whether the next wait is to begin with spinning.
    pub fn is_good(&self) -> bool {
        match self.skip.load(Ordering::Relaxed) {
            0 => true,
            left => {
                self.skip.store(left - 1, Ordering::Relaxed);
                false
            }
        }
    }

    /// Notes whether a spin was in vain. Each one in vain doubles the number of waits without
    /// spinning. A spin that was not in vain changes nothing if another one's was in vain
    /// meanwhile.
    pub fn was(&self, in_vain: bool) {
        let before = self.skipped.load(Ordering::Relaxed);
        if in_vain {
            let skip = (before * 2 + 1).min(MOST);
            self.skip.store(skip, Ordering::Relaxed);
            self.skipped.store(skip, Ordering::Relaxed);
        } else if before > 0 && self.skip.load(Ordering::Relaxed) == 0 {
            self.skipped.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_in_vain_become_rare_until_one_is_not() {
        let spin = SpinHistory::default();
        let skips = || (0..).take_while(|_| !spin.is_good()).count();
        let mut seen = Vec::new();
        for _ in 0..10 {
            spin.was(true);
            seen.push(skips());
        }
        assert_eq!(seen, [1, 3, 7, 15, 31, 63, 127, 255, 255, 255]);
        spin.was(false);
        spin.was(true);
        spin.was(false);
        assert_eq!(skips(), 1, "one in vain counts, whatever came of those that began before");
        spin.was(true);
        assert_eq!(skips(), 3);
    }
}
