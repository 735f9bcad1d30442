//! Whether the calls of a module have been short lately. Pure; times are passed in.

use std::sync::atomic::{AtomicU64, Ordering};

/// A call that lasts this long at most is short, in microseconds: about what handing it to another thread and back takes.
const SHORT_US: u64 = 100;
/// A longer one counts for as many short ones as fit into it, up to a slice: after that it goes to a worker anyway.
const MOST_OF_ONE: u64 = 10;
/// Below this debt calls are expected to be short. It leaves room for some whose thread only lost its core.
const TRUSTED: u64 = 2 * MOST_OF_ONE;
/// What a module begins with, and the most.
const MOST_DEBT: u64 = 2 * TRUSTED;

/// Longer calls make a debt, and each short one pays some of it.
#[derive(Debug)]
pub struct CallBrevity {
    debt: AtomicU64,
}

impl Default for CallBrevity {
    fn default() -> Self {
        Self { debt: AtomicU64::new(MOST_DEBT) }
    }
}

impl CallBrevity {
    /// Whether the next call is expected to be short.
    pub fn is_short(&self) -> bool {
        self.debt.load(Ordering::Relaxed) < TRUSTED
    }

    /// A call has lasted so many microseconds. Of two notes at once, one may be lost.
    pub fn note(&self, lasted_us: u64) {
        let before = self.debt.load(Ordering::Relaxed);
        let debt = match lasted_us <= SHORT_US {
            true => before.saturating_sub(1),
            false => (before + (lasted_us / SHORT_US).min(MOST_OF_ONE)).min(MOST_DEBT),
        };
        if debt != before {
            self.debt.store(debt, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of 1,000 calls that last so long in turn, how many are expected to be short.
    fn trusted(times_us: &[u64]) -> usize {
        let brevity = CallBrevity::default();
        let is_trusted = |lasted_us: &&u64| {
            let is_short = brevity.is_short();
            brevity.note(**lasted_us);
            is_short
        };
        times_us.iter().cycle().take(1_000).filter(is_trusted).count()
    }

    #[test]
    fn a_module_is_trusted_after_some_short_calls_and_only_while_long_ones_are_rare() {
        let one_long_in = |count: usize| [vec![10; count - 1], vec![u64::MAX]].concat();
        assert_eq!(trusted(&[10]), 979);
        assert_eq!(trusted(&one_long_in(50)), 979);
        assert_eq!(trusted(&one_long_in(10)), 0);
        assert_eq!(trusted(&[SHORT_US + 1]), 0);
    }
}
