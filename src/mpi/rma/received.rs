//! Validates a batch from another node, and applies it to the target's memory.

use std::sync::atomic::{Ordering, fence};

use bytes::Bytes;
use faasm_wire::mpi::rma::{
    LockKind, MAX_BATCH_ACCESSES, MAX_BATCH_BYTES, MAX_BATCH_SEGMENTS, RmaAccess, RmaAction,
    RmaBatch, RmaReply, RmaSegment,
};

use super::error::ProtocolViolation;
use super::exposure::Exposure;
use crate::error::Result;

/// A batch whose sizes are consistent and within the limits. Its addresses are checked when it is
/// applied, because regions may be attached while it waits for a lock.
#[derive(Debug)]
pub struct ReceivedBatch {
    pub lock: Option<LockKind>,
    pub unlock: bool,
    accesses: Vec<RmaAccess>,
    segments: Vec<RmaSegment>,
    operands: Bytes,
}

impl ReceivedBatch {
    pub fn parse(batch: RmaBatch, operands: Bytes) -> std::result::Result<Self, ProtocolViolation> {
        let RmaBatch { lock, accesses, segments, unlock } = batch;
        if accesses.len() > MAX_BATCH_ACCESSES || segments.len() > MAX_BATCH_SEGMENTS {
            return Err(ProtocolViolation::BatchTooLarge);
        }
        let total = |field: fn(&RmaAccess) -> u32| {
            accesses.iter().map(|access| field(access) as usize).sum::<usize>()
        };
        if total(|access| access.segments) != segments.len()
            || total(|access| access.operand_len) != operands.len()
            || segments.iter().any(|segment| segment.bytes() == 0)
        {
            return Err(ProtocolViolation::InconsistentBatch);
        }
        let batch = Self { lock, unlock, accesses, segments, operands };
        let mut cost = 0_u64;
        for (access, segments, operand) in batch.parts() {
            if !super::action::accepts(access.action, packed_len(segments), operand.len() as u64) {
                return Err(ProtocolViolation::InconsistentBatch);
            }
            cost = cost.saturating_add(access_cost(access, segments));
        }
        match cost <= MAX_BATCH_BYTES as u64 {
            true => Ok(batch),
            false => Err(ProtocolViolation::BatchTooLarge),
        }
    }

    /// Applies the accesses, and returns the reply and its body. `rejected` is the number of the
    /// origin's latest operation that was out of range.
    pub fn apply(&self, target: &Exposure, rejected: &mut u64) -> Result<(RmaReply, Vec<u8>)> {
        let (mut reply, mut fetched, mut scratch) = (RmaReply::default(), Vec::new(), Vec::new());
        let regions = target.regions.read();
        for (index, (access, segments, operand)) in (0..).zip(self.parts()) {
            if let (RmaAction::Counter { replaces }, Some(value)) =
                (access.action, operand.first_chunk::<8>())
            {
                let previous = target.update_counter(i64::from_le_bytes(*value), replaces);
                fetched.extend_from_slice(&previous.to_le_bytes());
            } else if access.operation == *rejected
                || !segments.iter().all(|segment| regions.covers(*segment))
            {
                *rejected = access.operation;
                reply.out_of_range.push(index);
            } else if access.action != RmaAction::Verify {
                let is_read = access.action != RmaAction::Put;
                scratch.resize(if is_read { packed_len(segments) as usize } else { 0 }, 0);
                target.apply(access.action, segments, (operand, &mut scratch[..]), |data| {
                    fetched.extend_from_slice(data);
                    Ok(())
                })?;
            }
        }
        // The reply tells the origin that the updates are visible to all ranks.
        fence(Ordering::SeqCst);
        Ok((reply, fetched))
    }

    /// Returns each access with its segments and its operand.
    fn parts(&self) -> impl Iterator<Item = (&RmaAccess, &[RmaSegment], &[u8])> {
        let (mut all_segments, mut operands) = (&self.segments[..], &self.operands[..]);
        self.accesses.iter().map(move |access| {
            let (segments, later_segments) = all_segments.split_at(access.segments as usize);
            let (operand, later_operands) = operands.split_at(access.operand_len as usize);
            (all_segments, operands) = (later_segments, later_operands);
            (access, segments, operand)
        })
    }
}

/// Returns how much of [`MAX_BATCH_BYTES`] an access uses.
pub fn access_cost(access: &RmaAccess, segments: &[RmaSegment]) -> u64 {
    match access.action {
        RmaAction::Verify => segments.iter().map(|segment| u64::from(segment.count)).sum(),
        _ => packed_len(segments).max(access.operand_len.into()),
    }
}

fn packed_len(segments: &[RmaSegment]) -> u64 {
    segments.iter().fold(0, |len, segment| len.saturating_add(segment.bytes()))
}
