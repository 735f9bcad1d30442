//! Operations on a target on the same node, which the origin performs itself.

use std::ops::Range;

use faasm_util::coop::yield_now;
use faasm_wire::mpi::rma::RmaAction;

use super::buffer::DataLocation;
use super::error::rma_error;
use super::exposure::{Exposure, target_lost};
use super::operation::Operation;
use crate::constants as c;
use crate::error::Result;

/// The bytes that are packed and combined at a time. Two such buffers fit into the L1 cache, and an
/// accumulate holds the target's mutex for no longer than this takes. An operation of at most this
/// size leaves the target unchanged if it fails.
pub const SLICE_BYTES: u64 = 16 << 10;
/// An operation of up to this size needs no allocation. It holds the operand of any atomic.
const STACK_BYTES: usize = 256;
/// The same for a single element, which is not worth clearing larger buffers for.
const ELEMENT_BYTES: usize = 32;
/// The bytes that a large operation processes between yields to the worker's other tasks.
const YIELD_BYTES: u64 = 1 << 20;

/// An operation with the two ranks that it involves.
#[derive(Clone, Copy)]
pub struct LocalOperation<'a> {
    pub operation: &'a Operation,
    pub origin: &'a Exposure,
    pub target: &'a Exposure,
}

impl LocalOperation<'_> {
    /// Performs the operation.
    pub fn run(self) -> Result<()> {
        self.verify(0..self.operation.bytes)?;
        self.transfer(0..self.operation.bytes)?;
        self.record_traffic();
        Ok(())
    }

    /// Performs a large operation in steps.
    pub async fn run_yielding(self) -> Result<()> {
        let (bytes, step) = (self.operation.bytes, self.operation.whole_elements(YIELD_BYTES));
        let steps = (0..bytes.div_ceil(step)).map(move |n| n * step..bytes.min((n + 1) * step));
        if self.operation.needs_verification {
            for range in steps.clone() {
                self.verify(range)?;
                yield_now().await;
            }
        }
        for range in steps {
            self.transfer(range)?;
            yield_now().await;
        }
        self.record_traffic();
        Ok(())
    }

    fn verify(self, range: Range<u64>) -> Result<()> {
        if !self.operation.needs_verification {
            return Ok(());
        }
        let regions = self.target.regions.read();
        match self.operation.target.all_segments(range, |segment| regions.covers(segment)) {
            true => Ok(()),
            false => Err(rma_error(c::MPI_ERR_RMA_RANGE)),
        }
    }

    fn transfer(self, range: Range<u64>) -> Result<()> {
        let len = range.end - range.start;
        if len <= ELEMENT_BYTES as u64 {
            return self.transfer_slice(range, &mut [0; 2 * ELEMENT_BYTES]);
        }
        if let Some(copied) = self.copy_directly(range.start, len) {
            return copied;
        }
        if len <= STACK_BYTES as u64 {
            return self.transfer_slice(range, &mut [0; 2 * STACK_BYTES]);
        }
        let step =
            if len <= SLICE_BYTES { len } else { self.operation.whole_elements(SLICE_BYTES) };
        let mut scratch = vec![0; 2 * step as usize];
        let mut starts = range.clone().step_by(step as usize);
        starts.try_for_each(|at| self.transfer_slice(at..range.end.min(at + step), &mut scratch))
    }

    /// Copies without a staging buffer, if this is a put or a get of contiguous data. The origin's
    /// buffer has then been validated, so only the loss of the target can cause an error.
    fn copy_directly(self, offset: u64, len: u64) -> Option<Result<()>> {
        let (origin, target) = (&self.origin.memory, &self.target.memory);
        let target_at = self.operation.target.contiguous_address()? + offset;
        let copied = match self.operation.action {
            RmaAction::Put => {
                let origin_at = self.operation.source.as_ref()?.contiguous_address()? + offset;
                target.copy(target_at, origin, origin_at, len)
            }
            RmaAction::Get => {
                let origin_at = self.operation.result.as_ref()?.contiguous_address()? + offset;
                origin.copy(origin_at, target, target_at, len)
            }
            _ => return None,
        };
        Some(copied.map_err(target_lost))
    }

    /// One half of `scratch` must hold the target's data, and the other the operand.
    fn transfer_slice(self, range: Range<u64>, scratch: &mut [u8]) -> Result<()> {
        let (operation, origin) = (self.operation, &self.origin.memory);
        let (offset, len) = (range.start, range.end - range.start);
        let (data, operand) = scratch.split_at_mut(scratch.len() / 2);
        let operand = &mut operand[..operation.operand_len(offset, len) as usize];
        operation.read_operand(origin, offset, operand)?;
        let store = |fetched: &[u8]| match &operation.result {
            Some(result) => result.at(offset).write(origin, fetched),
            None => Ok(()),
        };
        let location = operation.target.at(offset);
        self.target.apply(
            operation.action,
            &location,
            (&*operand, &mut data[..len as usize]),
            store,
        )
    }

    fn record_traffic(self) {
        let endpoint = &self.origin.endpoint;
        let (origin, target) = (endpoint.rank(), self.target.endpoint.rank());
        if let Some(source) = &self.operation.source {
            endpoint.record_traffic(origin, target, source.bytes());
        }
        if self.operation.result.is_some() {
            endpoint.record_traffic(target, origin, self.operation.bytes);
        }
    }
}
