//! One-sided MPI operations between nodes. An origin sends batches to a target on the job's ordered
//! stream, and the target's node answers each batch with one reply, in order.

use std::ops::Range;

use rkyv::{Archive, Deserialize, Serialize};

/// The most bytes of the target's memory that one batch accesses. It bounds the bodies of the batch
/// and of its reply, and the time for which a batch occupies the data plane.
pub const MAX_BATCH_BYTES: usize = 64 << 10;
/// The most accesses and segments in one batch, which bound the size of its head.
pub const MAX_BATCH_ACCESSES: usize = 512;
pub const MAX_BATCH_SEGMENTS: usize = 2048;
/// The most unanswered batches from one origin to one target of a window.
pub const MAX_BATCHES_IN_FLIGHT: usize = 32;

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct RmaMessage {
    /// Identifies the window within its job.
    pub window: u64,
    pub kind: RmaMessageKind,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RmaMessageKind {
    /// The body holds the operands of the accesses, in order.
    Batch(RmaBatch),
    /// The body holds the data that the successful accesses fetched, in order.
    Reply(RmaReply),
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockKind {
    Shared,
    Exclusive,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct RmaBatch {
    /// A lock to acquire first. This batch and all later ones of its origin wait for it.
    pub lock: Option<LockKind>,
    pub accesses: Vec<RmaAccess>,
    /// The segments of all accesses, in order.
    pub segments: Vec<RmaSegment>,
    /// Whether to release the origin's lock afterwards.
    pub unlock: bool,
}

/// An operation, or a part of one that is too large for a batch.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct RmaAccess {
    /// The origin's number for the operation. Once a part is out of range, the rest is rejected.
    pub operation: u64,
    pub action: RmaAction,
    /// The number of its segments.
    pub segments: u32,
    /// The size of its operand, in bytes.
    pub operand_len: u32,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum RmaAction {
    /// Only checks that the segments are in the window.
    Verify,
    Put,
    Get,
    /// `op` and `datatype` are predefined handles. Data beyond the end of the operand is unchanged.
    Accumulate {
        op: i32,
        datatype: i32,
        fetches: bool,
    },
    /// The operand is the new value, followed by the expected one.
    CompareAndSwap,
    /// Adds to, or replaces, a 64-bit counter that is not in the target's memory.
    Counter {
        replaces: bool,
    },
}

impl RmaAction {
    /// Whether the origin receives the target's previous data.
    pub fn fetches(self) -> bool {
        match self {
            Self::Verify | Self::Put => false,
            Self::Get | Self::CompareAndSwap | Self::Counter { .. } => true,
            Self::Accumulate { fetches, .. } => fetches,
        }
    }
}

/// `count` runs of `len` bytes in the target's memory, `stride` apart. Addresses wrap at 4 GiB.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct RmaSegment {
    pub address: u32,
    pub len: u32,
    pub stride: i32,
    pub count: u32,
}

impl RmaSegment {
    pub fn bytes(self) -> u64 {
        u64::from(self.len) * u64::from(self.count)
    }

    /// Returns the smallest range that contains all runs, or `None` if it starts below address 0.
    pub fn bounds(self) -> Option<Range<u64>> {
        let first = i64::from(self.address);
        let last = first + i64::from(self.stride) * i64::from(self.count.saturating_sub(1));
        let start = u64::try_from(first.min(last)).ok()?;
        Some(start..first.max(last).cast_unsigned() + u64::from(self.len))
    }

    /// Returns each run as a segment of its own.
    pub fn runs(self) -> impl Iterator<Item = Self> {
        (0..self.count).map(move |index| {
            let offset = self.stride.cast_unsigned().wrapping_mul(index);
            Self { address: self.address.wrapping_add(offset), len: self.len, stride: 0, count: 1 }
        })
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct RmaReply {
    /// The error class if the whole batch failed, or `MPI_SUCCESS`.
    pub error: i32,
    /// The indices of the accesses that were outside the window, in ascending order.
    pub out_of_range: Vec<u32>,
}
