//! What each kind of operation does to the target's data.

use faasm_wire::mpi::rma::RmaAction;

use crate::ops::ReductionOp;
use crate::types::BasicType;

/// The size of the counter of [`RmaAction::Counter`].
pub const COUNTER_BYTES: u64 = 8;

/// An operation may be split only at multiples of this many bytes.
pub(super) fn element_size(action: RmaAction) -> u64 {
    reduction(action).map_or(1, |(_, basic)| basic.size())
}

/// Whether the action can be applied to `len` bytes with an operand of this size.
pub(super) fn accepts(action: RmaAction, len: u64, operand_len: u64) -> bool {
    match action {
        RmaAction::Verify | RmaAction::Get => operand_len == 0,
        RmaAction::Put => operand_len == len,
        RmaAction::CompareAndSwap => len.checked_mul(2) == Some(operand_len),
        RmaAction::Counter { .. } => len == COUNTER_BYTES && operand_len == COUNTER_BYTES,
        RmaAction::Accumulate { .. } => reduction(action).is_some_and(|(op, basic)| {
            op.supports(basic)
                && operand_len <= len
                && len.is_multiple_of(basic.size())
                && operand_len.is_multiple_of(basic.size())
        }),
    }
}

/// Updates a copy of the target's data, and returns whether it must be written back.
pub(super) fn combine(action: RmaAction, operand: &[u8], data: &mut [u8]) -> bool {
    if action == RmaAction::CompareAndSwap {
        let (new, expected) = operand.split_at(data.len());
        let is_equal = *data == *expected;
        if is_equal {
            data.copy_from_slice(new);
        }
        return is_equal;
    }
    let Some((op, basic)) = reduction(action).filter(|_| !operand.is_empty()) else {
        return false;
    };
    op.apply(basic, operand, &mut data[..operand.len()]);
    true
}

fn reduction(action: RmaAction) -> Option<(ReductionOp, BasicType)> {
    let RmaAction::Accumulate { op, datatype, .. } = action else { return None };
    ReductionOp::from_handle(op).zip(BasicType::from_handle(datatype))
}
