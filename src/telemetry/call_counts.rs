//! The results and latencies of one function's calls. Recording takes three atomic additions, and
//! no lock or lookup.

use std::sync::atomic::{AtomicU64, Ordering};

use faasm_types::errno::Errno;

/// The upper bounds of the latency histogram, in microseconds. There are few, because each is a
/// series per function and node.
pub const BUCKETS_US: [u64; 6] = [1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];

/// The values of the label `result`, in the order of [`result_index`].
pub const RESULTS: [&str; 4] = ["ok", "nonzero", "error", "cancelled"];

/// Classifies a call's return value or negative error code as an index into [`RESULTS`].
pub fn result_index(code: i32) -> usize {
    match code {
        0 => 0,
        1.. => 1,
        _ if code == Errno::Cancelled.code() => 3,
        _ => 2,
    }
}

#[derive(Debug, Default)]
pub struct CallCounts<T = AtomicU64> {
    pub results: [T; RESULTS.len()],
    /// Not cumulative. The last bucket has no upper bound.
    pub buckets: [T; BUCKETS_US.len() + 1],
    pub latency_us: T,
}

impl CallCounts {
    /// `code` is the call's return value, or a negative error code.
    pub fn record(&self, code: i32, latency_us: u64) {
        let bucket = BUCKETS_US.partition_point(|bound| *bound < latency_us);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.latency_us.fetch_add(latency_us, Ordering::Relaxed);
        self.results[result_index(code)].fetch_add(1, Ordering::Relaxed);
    }

    pub fn is_empty(&self) -> bool {
        self.results.iter().all(|count| count.load(Ordering::Relaxed) == 0)
    }

    /// Adds the counts to `total`, and resets them.
    pub fn move_to(&self, total: &mut CallCounts<u64>) {
        let from = self.results.iter().chain(&self.buckets).chain([&self.latency_us]);
        let to = total.results.iter_mut().chain(&mut total.buckets).chain([&mut total.latency_us]);
        from.zip(to).for_each(|(from, to)| *to += from.swap(0, Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_once_by_result_and_latency() {
        let (counts, mut total) = (<CallCounts>::default(), CallCounts::<u64>::default());
        counts.record(0, 1_000);
        counts.record(3, 1_001);
        counts.move_to(&mut total);
        assert!(counts.is_empty());
        counts.record(Errno::TimedOut.code(), 300_000_000);
        counts.record(Errno::Cancelled.code(), 0);
        counts.move_to(&mut total);
        assert_eq!(total.results, [1, 1, 1, 1]);
        assert_eq!(total.buckets, [2, 1, 0, 0, 0, 0, 1]);
        assert_eq!(total.latency_us, 300_002_001);
    }
}
