//! What each kind of operation does to the target's data.

use crate::mpi::ops::ReductionOp;
use crate::mpi::types::BasicType;
use crate::wire::rma::RmaAction;

/// The size of the counter of [`RmaAction::Counter`].
pub const COUNTER_BYTES: u64 = 8;

impl RmaAction {
    /// Whether the origin receives the target's previous data.
    pub fn fetches(self) -> bool {
        match self {
            Self::Verify | Self::Put => false,
            Self::Get | Self::CompareAndSwap | Self::Counter { .. } => true,
            Self::Accumulate { fetches, .. } => fetches,
        }
    }

    /// An operation may be split only at multiples of this many bytes.
    pub(super) fn element_size(self) -> u64 {
        self.reduction().map_or(1, |(_, basic)| basic.size())
    }

    /// Whether the action can be applied to `len` bytes with an operand of this size.
    pub(super) fn accepts(self, len: u64, operand_len: u64) -> bool {
        match self {
            Self::Verify | Self::Get => operand_len == 0,
            Self::Put => operand_len == len,
            Self::CompareAndSwap => len.checked_mul(2) == Some(operand_len),
            Self::Counter { .. } => len == COUNTER_BYTES && operand_len == COUNTER_BYTES,
            Self::Accumulate { .. } => self.reduction().is_some_and(|(op, basic)| {
                op.supports(basic)
                    && operand_len <= len
                    && len.is_multiple_of(basic.size())
                    && operand_len.is_multiple_of(basic.size())
            }),
        }
    }

    /// Updates a copy of the target's data, and returns whether it must be written back.
    pub(super) fn combine(self, operand: &[u8], data: &mut [u8]) -> bool {
        if self == Self::CompareAndSwap {
            let (new, expected) = operand.split_at(data.len());
            let is_equal = *data == *expected;
            if is_equal {
                data.copy_from_slice(new);
            }
            return is_equal;
        }
        let Some((op, basic)) = self.reduction().filter(|_| !operand.is_empty()) else {
            return false;
        };
        op.apply(basic, operand, &mut data[..operand.len()]);
        true
    }

    fn reduction(self) -> Option<(ReductionOp, BasicType)> {
        let Self::Accumulate { op, datatype, .. } = self else { return None };
        ReductionOp::from_handle(op).zip(BasicType::from_handle(datatype))
    }
}
