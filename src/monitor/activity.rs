//! The number, the failures and the latency of each function's calls in a sliding window. Pure: the
//! time is passed in, in microseconds since 1970.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use faasm_types::id::FunctionKey;
use faasm_wire::monitor::{ActivityQuery, FunctionActivity, NodeActivity};

/// The window advances in steps of this length.
const STEP_US: u64 = 30_000_000;
/// The complete steps in the window, which also has the current one.
const STEPS: u64 = 10;
/// Bounds the memory. Further functions are not counted in that step.
const MAX_FUNCTIONS_PER_STEP: usize = 2000;
/// A node reports only its busiest functions, so that they fit in one message.
const MAX_REPORTED_FUNCTIONS: usize = 200;
/// Latencies are rounded to this many significant bits, which is an error of at most 6%.
const LATENCY_BITS: u32 = 4;

/// The length of the window that ends now.
pub fn window_us(now_us: u64) -> u64 {
    STEPS * STEP_US + now_us % STEP_US
}

fn is_in_window(step: u64, now_us: u64) -> bool {
    step.abs_diff(now_us / STEP_US) <= STEPS
}

#[derive(Debug, Default)]
pub struct CallHistogram {
    pub calls: u64,
    pub failed: u64,
    /// The number of calls for each rounded latency.
    latencies: BTreeMap<u64, u64>,
}

impl CallHistogram {
    pub(super) fn add(&mut self, failed: u64, latencies: impl IntoIterator<Item = (u64, u64)>) {
        // Saturating, because the numbers may come from a peer.
        self.failed = self.failed.saturating_add(failed);
        for (latency_us, count) in latencies {
            let count = count.min(u64::MAX - self.calls);
            self.calls += count;
            *self.latencies.entry(latency_us).or_default() += count;
        }
    }

    /// The latency that this percentage of the calls did not exceed; 0 if there are none.
    pub fn percentile_us(&self, percent: u64) -> u64 {
        let (rank, mut seen) = (self.calls.saturating_mul(percent).div_ceil(100), 0);
        let found = self.latencies.iter().find(|(_, count)| {
            seen += **count;
            seen >= rank
        });
        found.map_or(0, |(latency_us, _)| *latency_us)
    }
}

#[derive(Default)]
pub(super) struct ActivityWindow {
    steps: BTreeMap<u64, BTreeMap<FunctionKey, CallHistogram>>,
}

impl ActivityWindow {
    pub fn record(&mut self, key: &FunctionKey, has_failed: bool, latency_us: u64, now_us: u64) {
        if !self.steps.contains_key(&(now_us / STEP_US)) {
            self.steps.retain(|step, _| is_in_window(*step, now_us));
        }
        let functions = self.steps.entry(now_us / STEP_US).or_default();
        let unit = 1 << (u64::BITS - latency_us.leading_zeros()).saturating_sub(LATENCY_BITS);
        let call = [(latency_us - latency_us % unit + unit / 2, 1)];
        if let Some(histogram) = functions.get_mut(key) {
            histogram.add(has_failed.into(), call);
        } else if functions.len() < MAX_FUNCTIONS_PER_STEP {
            functions.entry(key.clone()).or_default().add(has_failed.into(), call);
        }
    }

    pub fn report(&self, query: &ActivityQuery, now_us: u64) -> NodeActivity {
        let mut totals = BTreeMap::<_, CallHistogram>::new();
        let steps = self.steps.iter().filter(|(step, _)| is_in_window(**step, now_us));
        for (key, part) in steps.flat_map(|(_, functions)| functions) {
            if query.user.as_ref().is_none_or(|user| user == key.user.as_str())
                && query.name.as_ref().is_none_or(|name| name == key.name.as_str())
            {
                let latencies = part.latencies.iter().map(|(us, count)| (*us, *count));
                totals.entry(key).or_default().add(part.failed, latencies);
            }
        }
        let mut totals = Vec::from_iter(totals);
        totals.sort_by_key(|(_, total)| Reverse(total.calls));
        totals.truncate(MAX_REPORTED_FUNCTIONS);
        let functions = totals.into_iter().map(|(key, total)| FunctionActivity {
            function: key.to_string(),
            failed: total.failed,
            latencies: total.latencies.into_iter().collect(),
        });
        NodeActivity { functions: functions.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_summarized_until_they_leave_the_window() {
        let (mut window, key) = (ActivityWindow::default(), "alice/f".parse().unwrap());
        (1..=100).for_each(|n| window.record(&key, n > 90, n * 1000, n * 1_000_000));
        let total_at = |seconds: u64| {
            let mut total = CallHistogram::default();
            for part in window.report(&ActivityQuery::default(), seconds * 1_000_000).functions {
                total.add(part.failed, part.latencies);
            }
            total
        };
        let all = total_at(100);
        assert_eq!((all.calls, all.failed), (100, 10));
        assert_eq!([50, 99].map(|percent| all.percentile_us(percent)), [51_200, 102_400]);
        assert_eq!([329, 330, 420].map(|seconds| total_at(seconds).calls), [100, 71, 0]);
    }
}
