//! Reductions among the ranks of one node.
//!
//! One rank reduces a small vector. A large vector is split into segments, which the running ranks
//! claim one at a time. The rank that claims a segment reduces it in rank order and writes the
//! result to every receiver, or keeps it for the node's leader. For a user-defined operation, each
//! rank calls the function in its own instance.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::MAX_SMALL_BYTES;
use super::buffers::{allocate, pack};
use super::combine::Combiner;
use super::local::block_of;
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::engine::shared_memory::{
    CollectiveParticipant, ContributedBlock, Contribution, WaitCondition,
};
use crate::error::{MpiError, Result};

/// The size of a segment, before it is rounded to whole elements.
const SEGMENT_BYTES: u64 = 16 << 10;

/// How the result is distributed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResultDistribution<'w> {
    /// Every rank with a receive buffer gets the whole result.
    All,
    /// Reduce-scatter: each rank gets this many elements.
    Counts(&'w [u64]),
    /// Each rank gets the prefix up to itself. The flag is `true` for an exclusive scan.
    Scan(bool),
    /// The node's leader gets the whole result.
    Leader,
}

/// One rank's arguments to a reduction.
#[derive(Debug)]
pub struct Reduction<'w> {
    pub send: &'w MemorySpan,
    /// `None` if this rank gets no result.
    pub receive: Option<&'w MemorySpan>,
    pub combine: &'w Combiner,
    pub distribution: ResultDistribution<'w>,
}

pub async fn run(participant: &CollectiveParticipant<'_>, reduction: &Reduction<'_>) -> Result<()> {
    let len = reduction.send.bytes();
    // In place, a reduce-scatter writes one segment's result over the input of another, so its
    // input is copied first.
    let block = match reduction.distribution {
        ResultDistribution::Counts(_) => ContributedBlock::Bytes(pack(reduction.send)?),
        _ => block_of(reduction.send)?,
    };
    let mut contribution = Contribution::from_blocks(vec![block]);
    contribution.receive_buffer = reduction.receive.cloned();
    let is_last = participant.contribute(contribution);
    if len <= MAX_SMALL_BYTES {
        if is_last {
            reduce_segment(participant, reduction, 0, len).await?;
            participant.mark_reduced();
        } else if reduction.receive.is_some() {
            participant.wait_until(WaitCondition::Reduced).await?;
        }
        return Ok(());
    }
    reduce_segments(participant, reduction).await
}

/// Reduces the vectors of this node's ranks, and returns the result on the leader. Other ranks get
/// empty bytes, as soon as their buffers are no longer needed.
pub async fn reduce_for_leader(
    participant: &CollectiveParticipant<'_>,
    is_leader: bool,
    send: &MemorySpan,
    combine: &Combiner,
) -> Result<Bytes> {
    let distribution = ResultDistribution::Leader;
    let reduction = Reduction { send, receive: None, combine, distribution };
    let len = send.bytes();
    participant.contribute(Contribution::from_blocks(vec![block_of(send)?]));
    match (len <= MAX_SMALL_BYTES, is_leader) {
        (true, false) => return Ok(Bytes::new()),
        (true, true) => {
            participant.wait_until(WaitCondition::AllArrived).await?;
            reduce_segment(participant, &reduction, 0, len).await?;
        }
        (false, _) => reduce_segments(participant, &reduction).await?,
    }
    match is_leader {
        true => Ok(std::mem::take(&mut *participant.shared().partial_result.lock()).into()),
        false => Ok(Bytes::new()),
    }
}

/// Claims and reduces segments until none is left, then waits for those of the other ranks.
async fn reduce_segments(
    participant: &CollectiveParticipant<'_>,
    reduction: &Reduction<'_>,
) -> Result<()> {
    participant.wait_until(WaitCondition::AllArrived).await?;
    let len = reduction.send.bytes();
    let element = reduction.combine.element_size().max(1);
    let segment_len = (SEGMENT_BYTES / element).max(1) * element;
    let segment_count = len.div_ceil(segment_len);
    let shared = participant.shared();
    loop {
        let segment = shared.next_segment.fetch_add(1, Ordering::Relaxed);
        if segment >= segment_count {
            break;
        }
        let offset = segment * segment_len;
        reduce_segment(participant, reduction, offset, segment_len.min(len - offset)).await?;
        if shared.reduced_segments.fetch_add(1, Ordering::AcqRel) + 1 == segment_count {
            participant.mark_reduced();
        }
    }
    participant.wait_until(WaitCondition::Reduced).await
}

/// Reduces one segment. An error fails the collective, so that no rank waits forever.
async fn reduce_segment(
    participant: &CollectiveParticipant<'_>,
    reduction: &Reduction<'_>,
    offset: u64,
    len: u64,
) -> Result<()> {
    let contributions = participant.contributions();
    let combined = match reduction.combine {
        Combiner::Builtin(..) => {
            reduce_builtin(participant, &contributions, reduction, offset, len)
        }
        Combiner::User(_) => {
            reduce_user_defined(participant, &contributions, reduction, offset, len).await
        }
    };
    if let Err(error) = &combined {
        participant.shared().fail(error.class().unwrap_or(c::MPI_ERR_OTHER));
    }
    combined
}

fn reduce_builtin(
    participant: &CollectiveParticipant<'_>,
    contributions: &[Arc<Contribution>],
    reduction: &Reduction<'_>,
    offset: u64,
    len: u64,
) -> Result<()> {
    let Combiner::Builtin(op, basic) = reduction.combine else { return Ok(()) };
    let (mut sum, mut next) = (allocate(len)?, allocate(len)?);
    for (rank, contribution) in contributions.iter().enumerate() {
        if rank == 0 {
            read_operand(contribution, offset, reduction.send.bytes(), &mut sum)?;
        } else {
            // Read before writing, because the receive buffer may be the send buffer.
            read_operand(contribution, offset, reduction.send.bytes(), &mut next)?;
            if reduction.distribution == ResultDistribution::Scan(true) {
                write_result(contribution, offset, &sum)?;
            }
            op.apply(*basic, &next, &mut sum);
        }
        if reduction.distribution == ResultDistribution::Scan(false) {
            write_result(contribution, offset, &sum)?;
        }
    }
    distribute(participant, contributions, reduction, offset, &sum)
}

async fn reduce_user_defined(
    participant: &CollectiveParticipant<'_>,
    contributions: &[Arc<Contribution>],
    reduction: &Reduction<'_>,
    offset: u64,
    len: u64,
) -> Result<()> {
    let mut sum = Vec::new();
    for (rank, contribution) in contributions.iter().enumerate() {
        let mut next = allocate(len)?;
        read_operand(contribution, offset, reduction.send.bytes(), &mut next)?;
        if rank == 0 {
            sum = next;
        } else {
            if reduction.distribution == ResultDistribution::Scan(true) {
                write_result(contribution, offset, &sum)?;
            }
            sum = reduction.combine.apply(&sum.into(), next).await?;
        }
        if reduction.distribution == ResultDistribution::Scan(false) {
            write_result(contribution, offset, &sum)?;
        }
    }
    distribute(participant, contributions, reduction, offset, &sum)
}

/// Writes a segment of the result to the ranks that receive it.
fn distribute(
    participant: &CollectiveParticipant<'_>,
    contributions: &[Arc<Contribution>],
    reduction: &Reduction<'_>,
    offset: u64,
    sum: &[u8],
) -> Result<()> {
    match reduction.distribution {
        ResultDistribution::Scan(_) => Ok(()),
        ResultDistribution::All => contributions
            .iter()
            .try_for_each(|contribution| write_result(contribution, offset, sum)),
        ResultDistribution::Leader => {
            let begin = usize::try_from(offset).unwrap_or(usize::MAX);
            let mut all = participant.shared().partial_result.lock();
            if all.is_empty() {
                *all = allocate(reduction.send.bytes())?;
            }
            if let Some(target) = all.get_mut(begin..).and_then(|rest| rest.get_mut(..sum.len())) {
                target.copy_from_slice(sum);
            }
            Ok(())
        }
        ResultDistribution::Counts(counts) => {
            let (mut begin, end_of_sum) = (0, offset + sum.len() as u64);
            for (contribution, count) in contributions.iter().zip(counts) {
                let end = begin + count * reduction.combine.element_size();
                let (low, high) = (begin.max(offset), end.min(end_of_sum));
                if low < high {
                    let range = usize::try_from(low - offset).unwrap_or(0)
                        ..usize::try_from(high - offset).unwrap_or(0);
                    write_result(contribution, low - begin, &sum[range])?;
                }
                begin = end;
            }
            Ok(())
        }
    }
}

fn read_operand(
    contribution: &Contribution,
    offset: u64,
    expected_len: u64,
    out: &mut [u8],
) -> Result<()> {
    match contribution.block_for(0) {
        Some(ContributedBlock::Bytes(bytes)) if bytes.len() as u64 == expected_len => {
            let begin = usize::try_from(offset).unwrap_or(usize::MAX);
            let from = begin.checked_add(out.len()).and_then(|end| bytes.get(begin..end));
            out.copy_from_slice(from.ok_or_else(count_mismatch)?);
            Ok(())
        }
        Some(ContributedBlock::Span(span)) if span.bytes() == expected_len => {
            span.datatype.pack(&span.memory, span.address, span.count, offset, out)
        }
        _ => Err(count_mismatch()),
    }
}

pub fn count_mismatch() -> MpiError {
    MpiError::new(c::MPI_ERR_COUNT, "the ranks passed different element counts to the reduction")
}

fn write_result(contribution: &Contribution, offset: u64, bytes: &[u8]) -> Result<()> {
    match &contribution.receive_buffer {
        Some(span) if !bytes.is_empty() => {
            span.datatype.unpack(&span.memory, span.address, span.count, offset, bytes)
        }
        _ => Ok(()),
    }
}
