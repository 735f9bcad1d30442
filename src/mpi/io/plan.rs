//! Decides whether a collective access uses collective buffering, and divides the file among the
//! aggregators.
//!
//! The file is cut into windows, which are dealt to the aggregators in turn. In each round, every
//! aggregator handles one window. A round thus covers a contiguous range, and each rank passes
//! through its buffer once, in order.

use std::ops::Range;

use super::hints::BufferingHints;
use super::runs::RunGroup;

/// Windows are multiples of the cache's page size.
const WINDOW_ALIGNMENT: u64 = 4 << 10;
/// Larger windows are no faster, and use more memory.
pub const MAX_WINDOW_BYTES: u64 = 4 << 20;
/// Limits the data that a rank has in flight.
const MAX_ROUND_BYTES: u64 = 64 << 20;
/// Runs of this average size cost less to store separately than to send to an aggregator.
const LARGE_RUN_BYTES: u64 = 32 << 10;
/// Fewer runs cost less than the additional messages.
const MIN_RUNS: u64 = 256;
/// A sparse access has rounds with little data. A round is worthwhile if it has this many runs on
/// average, or if its data fills this fraction of it.
const MIN_RUNS_PER_ROUND: u64 = 32;
const MIN_DENSITY_DIVISOR: u64 = 4;

/// What one rank accesses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AccessSummary {
    pub start: u64,
    pub end: u64,
    pub bytes: u64,
    pub runs: u64,
    /// Set if the runs are not in ascending order, or if the rank has no memory for buffering.
    pub must_be_direct: bool,
}

impl AccessSummary {
    pub fn add(&mut self, group: &RunGroup) {
        if self.bytes == 0 {
            self.start = group.offset;
        }
        let continues = self.bytes > 0 && group.offset == self.end;
        self.must_be_direct |= !group.is_ascending() || group.offset < self.end;
        self.runs += group.count - u64::from(continues);
        self.bytes += group.bytes();
        self.end = group.end();
    }

    pub fn to_words(self) -> [u64; 5] {
        [self.start, self.end, self.bytes, self.runs, u64::from(self.must_be_direct)]
    }

    pub fn from_words([start, end, bytes, runs, must_be_direct]: [u64; 5]) -> Self {
        Self { start, end, bytes, runs, must_be_direct: must_be_direct != 0 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BufferingPlan {
    start: u64,
    end: u64,
    pub window: u64,
    pub aggregators: u64,
}

impl BufferingPlan {
    /// Returns `None` if each rank should access the file directly.
    pub fn choose(summaries: &[AccessSummary], hints: BufferingHints) -> Option<Self> {
        if summaries.iter().any(|rank| rank.must_be_direct) {
            return None;
        }
        let mut active: Vec<_> = summaries.iter().filter(|rank| rank.bytes > 0).collect();
        active.sort_unstable_by_key(|rank| rank.start);
        let start = active.first()?.start / WINDOW_ALIGNMENT * WINDOW_ALIGNMENT;
        let end = active.iter().map(|rank| rank.end).max()?;
        let bytes: u64 = active.iter().map(|rank| rank.bytes).sum();
        let runs: u64 = active.iter().map(|rank| rank.runs).sum();
        let is_interleaved = active.windows(2).any(|pair| pair[1].start < pair[0].end);
        let is_fragmented = is_interleaved && runs >= MIN_RUNS && bytes / runs < LARGE_RUN_BYTES;
        let aggregators = hints.aggregators;
        let limit = hints.buffer_size.min(MAX_WINDOW_BYTES).min(MAX_ROUND_BYTES / aggregators);
        let window =
            (end - start).div_ceil(aggregators).min(limit).next_multiple_of(WINDOW_ALIGNMENT);
        let plan = Self { start, end, window, aggregators };
        let max_rounds = (bytes * MIN_DENSITY_DIVISOR).div_ceil(window * aggregators);
        let is_dense = plan.rounds() <= max_rounds.max(runs / MIN_RUNS_PER_ROUND);
        (is_dense && hints.is_enabled.unwrap_or(is_fragmented)).then_some(plan)
    }

    pub fn rounds(&self) -> u64 {
        (self.end - self.start).div_ceil(self.window * self.aggregators)
    }

    /// Returns the range that an aggregator handles in a round, or `None` if it is beyond the end.
    pub fn window_of(&self, round: u64, aggregator: u64) -> Option<Range<u64>> {
        let start = self.start + (round * self.aggregators + aggregator) * self.window;
        (start < self.end).then(|| start..self.end.min(start + self.window))
    }

    pub fn to_words(self) -> [u64; 4] {
        [self.start, self.end, self.window, self.aggregators]
    }

    /// Returns `None` unless the words are a valid plan for this many nodes.
    pub fn from_words([start, end, window, aggregators]: [u64; 4], nodes: usize) -> Option<Self> {
        let is_valid = start < end
            && i64::try_from(end).is_ok()
            && (1..=MAX_WINDOW_BYTES).contains(&window)
            && (1..=nodes as u64).contains(&aggregators);
        is_valid.then_some(Self { start, end, window, aggregators })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AUTOMATIC: BufferingHints =
        BufferingHints { is_enabled: None, buffer_size: 16 << 20, aggregators: 3 };

    /// Three ranks that access blocks in turn.
    fn interleaved(block: u64, stride: u64, count: u64) -> [AccessSummary; 3] {
        [0, 1, 2].map(|rank| {
            let mut summary = AccessSummary::default();
            let stride = stride.cast_signed();
            summary.add(&RunGroup { offset: rank * block, len: block, stride, count });
            summary
        })
    }

    #[test]
    fn small_interleaved_blocks_are_buffered_in_windows_that_cover_the_range() {
        let plan = BufferingPlan::choose(&interleaved(64, 192, 100_000), AUTOMATIC).unwrap();
        let mut next = 0;
        for round in 0..plan.rounds() {
            for window in (0..3).filter_map(|aggregator| plan.window_of(round, aggregator)) {
                assert_eq!(window.start, next);
                next = window.end;
            }
        }
        assert_eq!(next, 192 * 100_000);
    }

    #[test]
    fn large_sparse_overlapping_or_empty_accesses_are_direct() {
        for summaries in [
            interleaved(1 << 20, 3 << 20, 100),
            interleaved(64, 1 << 30, 1_000),
            interleaved(64, 32, 1_000),
            [AccessSummary::default(); 3],
        ] {
            assert_eq!(BufferingPlan::choose(&summaries, AUTOMATIC), None);
        }
    }

    #[test]
    fn hints_override_the_block_size() {
        let hints = |is_enabled| BufferingHints { is_enabled: Some(is_enabled), ..AUTOMATIC };
        assert!(BufferingPlan::choose(&interleaved(1 << 20, 3 << 20, 9), hints(true)).is_some());
        assert!(BufferingPlan::choose(&interleaved(64, 192, 1_000), hints(false)).is_none());
    }
}
