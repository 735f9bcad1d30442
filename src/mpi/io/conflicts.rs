//! Detects when a collective write overlaps data that another node has not flushed. Pure.
//!
//! Nodes flush in any order, so the older data could otherwise replace the newer. The first rank
//! sees every collective write of a file, and remembers which node wrote which range.

use std::ops::Range;

use bytes::Bytes;
use faasm_types::id::NodeId;
use rangemap::RangeMap;

use super::agreement::{decode_words, encode_words};
use super::runs::RunGroup;
use crate::error::Result;
use crate::exchange::mismatched_calls;

/// Keeps a notice within an eager message. Further runs widen the last range.
const MAX_NOTICE_RANGES: usize = 256;
/// Bounds the first rank's memory. Beyond it, all nodes flush.
const MAX_UNFLUSHED_RANGES: usize = 1 << 14;

/// What a rank tells the first rank about its part in a collective write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteNotice {
    /// Whether the rank has entered the call without flushing its writes to this or another file.
    pub has_deferred: bool,
    /// Whether its earlier writes to this file may be unflushed.
    pub is_dirty: bool,
    /// They cover what it writes now.
    pub ranges: Vec<Range<u64>>,
}

impl WriteNotice {
    pub fn add(&mut self, group: &RunGroup) {
        let run = |index| group.offset_of(index)..group.offset_of(index) + group.len;
        let listed = group.count.min((MAX_NOTICE_RANGES - self.ranges.len()) as u64);
        self.ranges.extend((0..listed).map(run));
        if let Some(last) = self.ranges.last_mut().filter(|_| listed < group.count) {
            for run in [run(listed), run(group.count - 1)] {
                *last = last.start.min(run.start)..last.end.max(run.end);
            }
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut words = vec![u64::from(self.has_deferred), u64::from(self.is_dirty)];
        words.extend(self.ranges.iter().flat_map(|range| [range.start, range.end]));
        encode_words(&words)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut pairs = bytes.chunks(size_of::<[u64; 2]>()).map(decode_words::<2>);
        let [has_deferred, is_dirty] = pairs.next().ok_or_else(mismatched_calls)??;
        let ranges = pairs.map(|pair| pair.map(|[start, end]| start..end));
        let ranges = ranges.collect::<Result<Vec<_>>>()?;
        if ranges.len() > MAX_NOTICE_RANGES || ranges.iter().any(Range::is_empty) {
            return Err(mismatched_calls());
        }
        Ok(Self { has_deferred: has_deferred != 0, is_dirty: is_dirty != 0, ranges })
    }
}

/// The ranges that may be unflushed, each with its node, or with `None` if there are several.
#[derive(Debug, Default)]
pub struct UnflushedRanges(RangeMap<u64, Option<NodeId>>);

impl UnflushedRanges {
    /// Whether all nodes must flush before this write. If so, call [`Self::clear`] once they have.
    pub fn needs_flush(&mut self, notices: &[(NodeId, WriteNotice)]) -> bool {
        if notices.iter().all(|(_, notice)| !notice.is_dirty) {
            self.clear();
        }
        self.0.len() > MAX_UNFLUSHED_RANGES
            || ranges_of(notices).any(|(node, range)| self.conflicts(node, range))
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    pub fn record(&mut self, notices: &[(NodeId, WriteNotice)]) {
        for (node, range) in ranges_of(notices) {
            let writer = (!self.conflicts(node, range)).then_some(node);
            self.0.insert(range.clone(), writer);
        }
    }

    fn conflicts(&self, node: NodeId, range: &Range<u64>) -> bool {
        self.0.overlapping(range).any(|(_, writer)| *writer != Some(node))
    }
}

fn ranges_of(notices: &[(NodeId, WriteNotice)]) -> impl Iterator<Item = (NodeId, &Range<u64>)> {
    notices.iter().flat_map(|(node, notice)| notice.ranges.iter().map(|range| (*node, range)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten bytes from a node with unflushed data.
    fn write(node: u64, offset: u64) -> (NodeId, WriteNotice) {
        let mut notice = WriteNotice { is_dirty: true, ..WriteNotice::default() };
        notice.add(&RunGroup::single(offset, 10));
        (NodeId(node), notice)
    }

    #[test]
    fn only_the_unflushed_data_of_another_node_needs_a_flush() {
        let mut unflushed = UnflushedRanges::default();
        unflushed.record(&[write(1, 0), write(2, 10), write(1, 50), write(2, 50)]);
        assert!(!unflushed.needs_flush(&[write(1, 0), write(1, 20), write(2, 10)]));
        for overlapping in [write(1, 1), write(1, 50), write(2, 50)] {
            assert!(unflushed.needs_flush(&[overlapping]));
        }
        let (node, notice) = write(1, 10);
        assert!(!unflushed.needs_flush(&[(node, WriteNotice { is_dirty: false, ..notice })]));
    }

    #[test]
    fn a_notice_of_many_runs_is_bounded_and_covers_them() {
        let group = RunGroup { offset: 100_000, len: 4, stride: -8, count: 1_000 };
        let mut notice = WriteNotice::default();
        notice.add(&group);
        for offset in (0..group.count).map(|index| group.offset_of(index)) {
            assert!(notice.ranges.iter().any(|it| it.start <= offset && offset + 4 <= it.end));
        }
        assert_eq!(WriteNotice::decode(&notice.encode()).ok(), Some(notice));
    }
}
