//! The contiguous ranges (runs) of a file that an access touches. They are computed incrementally,
//! and equally spaced runs form one group, so a regular view is never flattened.

use std::collections::VecDeque;
use std::ops::Range;

use crate::error::{MpiError, Result};
use crate::types::{Datatype, LayoutVisitor};

/// The number of bytes whose runs are computed at once, which bounds the memory for their groups.
const STEP_BYTES: u64 = 64 << 10;
/// The step in a view without holes.
const CONTIGUOUS_STEP_BYTES: u64 = 1 << 20;
/// The amount of work, in bytes copied, after which an access yields its thread.
const WORK_PER_YIELD: u64 = 1 << 20;
/// The fixed cost of a run in the same unit.
const WORK_PER_RUN: u64 = 256;

/// `count` runs of `len` bytes, `stride` apart. Neither number is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunGroup {
    pub offset: u64,
    pub len: u64,
    pub stride: i64,
    pub count: u64,
}

impl RunGroup {
    pub fn single(offset: u64, len: u64) -> Self {
        Self { offset, len, stride: 0, count: 1 }
    }

    pub fn bytes(&self) -> u64 {
        self.len * self.count
    }

    pub fn offset_of(&self, index: u64) -> u64 {
        self.offset.wrapping_add_signed(self.stride.wrapping_mul(index.cast_signed()))
    }

    /// The offset after the last run.
    pub fn end(&self) -> u64 {
        self.offset_of(self.count - 1) + self.len
    }

    /// Whether the runs are in ascending order and do not overlap.
    pub fn is_ascending(&self) -> bool {
        self.count == 1 || self.stride >= self.len.cast_signed()
    }
}

/// Iterates over the runs of a range of a view's stream, in the order of the stream.
pub struct RunCursor {
    layout: Datatype,
    displacement: i64,
    /// The part of the stream whose runs are not computed yet.
    remaining: Range<u64>,
    pending: RunQueue,
}

impl RunCursor {
    pub fn new(layout: Datatype, displacement: i64, stream: Range<u64>) -> Self {
        Self { layout, displacement, remaining: stream, pending: RunQueue(VecDeque::new()) }
    }

    /// Returns the next group, which has at most 1 MiB.
    pub fn next_group(&mut self) -> Result<Option<RunGroup>> {
        if self.pending.0.is_empty() && !self.remaining.is_empty() {
            let step = if self.layout.is_contiguous() { CONTIGUOUS_STEP_BYTES } else { STEP_BYTES };
            let (start, base) = (self.remaining.start, self.displacement.cast_unsigned());
            let len = step.min(self.remaining.end - start);
            self.layout.visit(base, start, len, &mut self.pending)?;
            self.remaining.start += len;
        }
        Ok(self.pending.0.pop_front())
    }

    /// Returns the next group, cut off at the offset `limit`. The runs must be in ascending order.
    pub fn next_before(&mut self, limit: u64) -> Result<Option<RunGroup>> {
        let Some(group) = self.next_group()? else { return Ok(None) };
        debug_assert!(group.is_ascending(), "only ascending runs can be cut at an offset");
        if group.end() <= limit {
            return Ok(Some(group));
        }
        let pending = &mut self.pending.0;
        if group.offset >= limit {
            pending.push_front(group);
            return Ok(None);
        }
        let rest = |at| RunGroup { offset: group.offset_of(at), count: group.count - at, ..group };
        let available = limit - group.offset;
        if available >= group.len {
            let count = (available - group.len) / group.stride.cast_unsigned() + 1;
            pending.push_front(rest(count));
            return Ok(Some(RunGroup { count, ..group }));
        }
        if group.count > 1 {
            pending.push_front(rest(1));
        }
        pending.push_front(RunGroup::single(limit, group.len - available));
        Ok(Some(RunGroup::single(group.offset, available)))
    }
}

struct RunQueue(VecDeque<RunGroup>);

impl LayoutVisitor for RunQueue {
    fn run(&mut self, at: i64, len: u64) -> Result<()> {
        let offset = checked_offset(at)?;
        match self.0.back_mut() {
            Some(last) if last.count == 1 && last.end() == offset => last.len += len,
            _ => self.0.push_back(RunGroup::single(offset, len)),
        }
        Ok(())
    }

    fn strided(&mut self, at: i64, stride: i64, len: u64, count: u64) -> Result<()> {
        if count == 1 || stride == len.cast_signed() {
            return self.run(at, len * count);
        }
        let group = RunGroup { offset: checked_offset(at)?, len, stride, count };
        checked_offset(group.offset_of(count - 1).cast_signed())?;
        self.0.push_back(group);
        Ok(())
    }
}

fn checked_offset(at: i64) -> Result<u64> {
    u64::try_from(at).map_err(|_| MpiError::arg("the view reaches before the start of the file"))
}

/// Decides when a long access yields. A non-blocking one shares its thread with the control plane.
#[derive(Default)]
pub struct AccessPacer(u64);

impl AccessPacer {
    /// Counts a run of `len` bytes, and returns whether the caller must yield.
    pub fn is_due(&mut self, len: u64) -> bool {
        self.0 += len + WORK_PER_RUN;
        let is_due = self.0 > WORK_PER_YIELD;
        if is_due {
            self.0 = 0;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{TypeBudget, TypeRecipe};

    fn offsets(group: RunGroup) -> impl Iterator<Item = u64> {
        (0..group.count).flat_map(move |at| group.offset_of(at)..group.offset_of(at) + group.len)
    }

    #[test]
    fn cutting_at_any_offsets_preserves_the_bytes_and_their_order() {
        let recipe = TypeRecipe::Vector { count: 7, length: 3, stride: 5 };
        let layout =
            Datatype::derive(recipe, vec![Datatype::byte()], false, &TypeBudget::default())
                .unwrap();
        let expected: Vec<u64> =
            (2..60).map(|at| 10 + at / 21 * 33 + at % 21 / 3 * 5 + at % 3).collect();
        for step in 1..40 {
            let (mut cursor, mut found) = (RunCursor::new(layout.clone(), 10, 2..60), Vec::new());
            for limit in (1..150).map(|index| index * step) {
                while let Some(group) = cursor.next_before(limit).unwrap() {
                    assert!(group.offset >= limit - step && group.end() <= limit);
                    found.extend(offsets(group));
                }
            }
            assert_eq!(found, expected, "windows of {step} bytes");
        }
    }
}
