//! A one-sided operation whose arguments have been validated.

use faasm_wire::mpi::rma::RmaAction;

use super::action::COUNTER_BYTES;
use super::buffer::{DataLocation, TypedBuffer};
use crate::error::Result;
use crate::memory::RankMemory;
use crate::types::Datatype;

/// `target` is in the target's memory, and the other buffers are in the origin's.
#[derive(Debug, Clone)]
pub struct Operation {
    pub action: RmaAction,
    pub target: TypedBuffer,
    /// How many bytes of the target's packed data are accessed. Less than 4 GiB.
    pub bytes: u64,
    /// The operand, which is not larger than `bytes`.
    pub source: Option<TypedBuffer>,
    /// The expected value of a compare-and-swap.
    pub compare: Option<TypedBuffer>,
    /// Receives the fetched data. Without it, the data goes to the operation's request.
    pub result: Option<TypedBuffer>,
    /// Whether only the target knows if the addresses are in its window, which is a dynamic one.
    pub needs_verification: bool,
}

impl Operation {
    /// Returns an update of the target's counter. Its buffers only give the size of the data.
    pub(super) fn on_counter(replaces: bool) -> Self {
        let target = TypedBuffer { address: 0, count: COUNTER_BYTES, datatype: Datatype::byte() };
        Self {
            action: RmaAction::Counter { replaces },
            source: Some(target.clone()),
            target,
            bytes: COUNTER_BYTES,
            compare: None,
            result: None,
            needs_verification: false,
        }
    }

    /// Returns the size of the operand for `len` bytes of the target's data, starting at `offset`.
    pub(super) fn operand_len(&self, offset: u64, len: u64) -> u64 {
        let available = self.source.as_ref().map_or(0, TypedBuffer::bytes).saturating_sub(offset);
        available.min(len) * if self.compare.is_some() { 2 } else { 1 }
    }

    /// Reads the operand for the target's data from `offset`.
    pub(super) fn read_operand(
        &self,
        origin: &RankMemory,
        offset: u64,
        into: &mut [u8],
    ) -> Result<()> {
        match (&self.source, &self.compare) {
            (Some(source), Some(compare)) => {
                let (new, expected) = into.split_at_mut(into.len() / 2);
                source.at(offset).read(origin, new)?;
                compare.at(offset).read(origin, expected)
            }
            (Some(source), None) if !into.is_empty() => source.at(offset).read(origin, into),
            _ => Ok(()),
        }
    }

    /// Rounds a length down to whole elements.
    pub(super) fn whole_elements(&self, len: u64) -> u64 {
        len - len % super::action::element_size(self.action)
    }
}
