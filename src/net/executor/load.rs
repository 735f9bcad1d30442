//! How long a thread has needed a core. The time in the kernel's run queue counts, because an
//! executor on an overloaded host would otherwise appear to be idle.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// The scheduler statistics of one thread, which any thread may read.
pub(super) struct ThreadLoad(PathBuf);

impl ThreadLoad {
    pub fn of_current_thread() -> Option<Self> {
        Path::new("/proc/thread-self/schedstat").canonicalize().ok().map(Self)
    }

    /// How long the thread has run or waited for a core, unless the kernel does not report it.
    pub fn runnable_time(&self) -> Option<Duration> {
        parse_runnable_time(&std::fs::read_to_string(&self.0).ok()?)
    }
}

fn parse_runnable_time(statistics: &str) -> Option<Duration> {
    let mut times = statistics.split(' ').map(|ns| ns.parse().ok().map(Duration::from_nanos));
    Some(times.next()?? + times.next()??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_core_counts_as_load() {
        assert_eq!(parse_runnable_time("1000 9000 7\n"), Some(Duration::from_micros(10)));
        assert_eq!(parse_runnable_time(""), None);
    }
}
