//! Packs operations on a remote target into batches, and splits those that do not fit into one.

use std::sync::Arc;

use faasm_wire::mpi::rma::{
    MAX_BATCH_ACCESSES, MAX_BATCH_SEGMENTS, RmaAccess, RmaAction, RmaBatch,
};

use super::buffer::TypedBuffer;
use super::operation::Operation;
use super::received::access_cost;
use crate::engine::RankRequest;
use crate::error::Result;
use crate::memory::RankMemory;

/// An operand of up to this size is copied when its operation is issued. Many programs reuse such a
/// buffer at once, although the standard does not allow that.
const MAX_COPIED_OPERAND: u64 = 1 << 10;
/// The host memory that a queued operation uses in addition to its operand, roughly.
const OPERATION_OVERHEAD: u64 = 128;
/// A batch with less capacity is full. This holds any element, and the operand of any atomic.
const MIN_CAPACITY: u64 = 32;

/// An operation that has not been sent completely.
#[derive(Debug)]
pub struct QueuedOperation {
    pub operation: Operation,
    /// Completed when the origin's buffers may be used again.
    pub request: Option<Arc<RankRequest>>,
    /// A copy of the whole operand, if it is small.
    operand: Option<Vec<u8>>,
    /// The bytes of the target's data that the current pass has covered.
    offset: u64,
    /// An operation on a dynamic window that has several parts takes two passes. The first only
    /// sends the addresses, so that the target can reject it before any part takes effect.
    is_verifying: bool,
}

impl QueuedOperation {
    pub fn new(
        operation: Operation,
        origin: &RankMemory,
        request: Option<Arc<RankRequest>>,
    ) -> Result<Self> {
        let len = operation.operand_len(0, operation.bytes);
        let mut operand = (len <= MAX_COPIED_OPERAND).then(|| vec![0; len as usize]);
        if let Some(operand) = &mut operand {
            operation.read_operand(origin, 0, operand)?;
        }
        Ok(Self { operation, request, operand, offset: 0, is_verifying: false })
    }

    /// Returns an update of the target's counter, whose previous value goes to the request.
    pub fn on_counter(value: i64, replaces: bool, request: Arc<RankRequest>) -> Self {
        let (operation, operand) = (Operation::on_counter(replaces), value.to_le_bytes().to_vec());
        let (request, operand) = (Some(request), Some(operand));
        Self { operation, request, operand, offset: 0, is_verifying: false }
    }

    /// Returns how much the operation counts against the limit of its queue.
    pub fn backlog(&self) -> u64 {
        OPERATION_OVERHEAD + self.operation.bytes.min(MAX_COPIED_OPERAND)
    }

    /// Appends the operand for the next `len` bytes of the target's data to `body`.
    fn append_operand(&self, origin: &RankMemory, len: u64, body: &mut Vec<u8>) -> Result<()> {
        let operand_len = self.operation.operand_len(self.offset, len);
        if operand_len == 0 {
            return Ok(());
        }
        if let Some(operand) = &self.operand {
            body.extend_from_slice(&operand[self.offset as usize..][..operand_len as usize]);
            return Ok(());
        }
        let source = self.operation.source.as_ref();
        if let Some(address) = source.and_then(TypedBuffer::contiguous_address) {
            return origin.append_to(address + self.offset, operand_len, body);
        }
        let start = body.len();
        body.resize(start + operand_len as usize, 0);
        self.operation.read_operand(origin, self.offset, &mut body[start..])
    }
}

/// What the origin does with the reply to one access.
#[derive(Debug, Default)]
pub struct ExpectedResult {
    /// The number of bytes that the access fetches.
    pub len: usize,
    /// Their offset in the packed data of `buffer`.
    pub offset: u64,
    pub buffer: Option<TypedBuffer>,
    /// The request of an operation that fetches.
    pub request: Option<Arc<RankRequest>>,
    pub is_last_part: bool,
}

#[derive(Debug)]
pub struct BatchBuilder {
    pub batch: RmaBatch,
    pub body: Vec<u8>,
    /// One entry for each access.
    pub results: Vec<ExpectedResult>,
    capacity: u64,
}

impl BatchBuilder {
    /// Starts a batch that accesses at most `capacity` bytes.
    pub fn new(capacity: usize) -> Self {
        let capacity = capacity as u64;
        Self { batch: RmaBatch::default(), body: Vec::new(), results: Vec::new(), capacity }
    }

    /// Adds as much of an operation as fits, and returns whether that was all of it. An operation
    /// is split only if it does not fit into an empty batch. An error ends the operation.
    pub fn append(
        &mut self,
        number: u64,
        queued: &mut QueuedOperation,
        origin: &RankMemory,
    ) -> Result<bool> {
        if self.capacity < MIN_CAPACITY || self.batch.accesses.len() >= MAX_BATCH_ACCESSES {
            return Ok(false);
        }
        let (first_segment, body_len) = (self.batch.segments.len(), self.body.len());
        let remaining = queued.operation.bytes - queued.offset;
        let mut len = self.append_segments(queued);
        if len < remaining && queued.offset == 0 {
            if !self.batch.accesses.is_empty() {
                len = 0;
            } else if std::mem::take(&mut queued.operation.needs_verification) {
                queued.is_verifying = true;
                self.batch.segments.truncate(first_segment);
                len = self.append_segments(queued);
            }
        }
        let appended = match len == 0 || queued.is_verifying {
            true => Ok(()),
            false => queued.append_operand(origin, len, &mut self.body),
        };
        if len == 0 || appended.is_err() {
            self.batch.segments.truncate(first_segment);
            self.body.truncate(body_len);
            return appended.map(|()| false);
        }
        let action = if queued.is_verifying { RmaAction::Verify } else { queued.operation.action };
        let segments = &self.batch.segments[first_segment..];
        let access = RmaAccess {
            operation: number,
            action,
            segments: segments.len() as u32,
            operand_len: (self.body.len() - body_len) as u32,
        };
        self.capacity -= access_cost(&access, segments);
        self.batch.accesses.push(access);
        let is_last_part = len == remaining && !queued.is_verifying;
        self.results.push(ExpectedResult {
            len: if action.fetches() { len as usize } else { 0 },
            offset: queued.offset,
            buffer: queued.operation.result.clone(),
            request: queued.request.clone().filter(|_| queued.operation.action.fetches()),
            is_last_part,
        });
        queued.offset += len;
        if len == remaining && queued.is_verifying {
            (queued.offset, queued.is_verifying) = (0, false);
        }
        Ok(is_last_part)
    }

    /// Appends the segments of as many whole elements as fit, and returns their size in bytes.
    fn append_segments(&mut self, queued: &QueuedOperation) -> u64 {
        let (operation, offset) = (&queued.operation, queued.offset);
        let (segments, mut len) = (&mut self.batch.segments, operation.bytes - offset);
        // Verifying contiguous data costs the same whatever its size.
        if !(queued.is_verifying && operation.target.contiguous_address().is_some()) {
            len = operation.whole_elements(len.min(self.capacity));
        }
        let first = segments.len();
        while len > 0 {
            let mut covered = 0;
            operation.target.all_segments(offset..offset + len, |segment| {
                let fits = segments.len() < MAX_BATCH_SEGMENTS;
                if fits {
                    segments.push(segment);
                    covered += segment.bytes();
                }
                fits
            });
            len = operation.whole_elements(covered);
            if len == covered {
                break;
            }
            segments.truncate(first);
        }
        len
    }
}
