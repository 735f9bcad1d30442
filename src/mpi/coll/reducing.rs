//! Reductions among the ranks of one node.
//!
//! One rank reduces a small vector. A large vector is split into segments, which the running ranks
//! claim one at a time. The rank that claims a segment reduces it in rank order and writes the
//! result to every receiver, or keeps it for the node's leader. For a user-defined operation, each
//! rank calls the function in its own instance.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::SMALL;
use super::buffers::{pack, room};
use super::combine::Combiner;
use super::local::piece;
use super::meeting::{Attendance, ContributedPiece, Contribution, MeetingNeed};
use crate::mpi::constants as c;
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::{MpiError, Result};

/// The size of a segment, before it is rounded to whole elements.
const STEP: u64 = 16 << 10;

/// How the result is distributed.
#[derive(Debug, Clone, Copy)]
pub enum ReductionShare<'w> {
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
    pub share: ReductionShare<'w>,
}

pub async fn run(meeting: &Attendance<'_>, of: &Reduction<'_>) -> Result<()> {
    let len = of.send.bytes();
    // In place, a reduce-scatter writes one segment's result over the input of another, so its
    // input is copied first.
    let block = match of.share {
        ReductionShare::Counts(_) => ContributedPiece::Bytes(pack(of.send)?),
        _ => piece(of.send)?,
    };
    let into = of.receive.cloned();
    let last = meeting.give(Contribution { into, ..Contribution::of(vec![block]) });
    if len <= SMALL {
        if last {
            combine(meeting, of, 0, len).await?;
            meeting.combined();
        } else if of.receive.is_some() {
            meeting.until(MeetingNeed::Combined).await?;
        }
        return Ok(());
    }
    in_pieces(meeting, of).await
}

/// Reduces the vectors of this node's ranks, and returns the result on the leader. Other ranks get
/// empty bytes, as soon as their buffers are no longer needed.
pub async fn for_leader(
    meeting: &Attendance<'_>,
    leads: bool,
    send: &MemorySpan,
    combine_by: &Combiner,
) -> Result<Bytes> {
    let of = Reduction { send, receive: None, combine: combine_by, share: ReductionShare::Leader };
    let len = send.bytes();
    meeting.give(Contribution::of(vec![piece(send)?]));
    match (len <= SMALL, leads) {
        (true, false) => return Ok(Bytes::new()),
        (true, true) => {
            meeting.until(MeetingNeed::AllArrived).await?;
            combine(meeting, &of, 0, len).await?;
        }
        (false, _) => in_pieces(meeting, &of).await?,
    }
    match leads {
        true => Ok(std::mem::take(&mut *meeting.meeting().sum.lock()).into()),
        false => Ok(Bytes::new()),
    }
}

/// Claims and reduces segments until none is left, then waits for those of the other ranks.
async fn in_pieces(meeting: &Attendance<'_>, of: &Reduction<'_>) -> Result<()> {
    meeting.until(MeetingNeed::AllArrived).await?;
    let len = of.send.bytes();
    let element = of.combine.element().max(1);
    let step = (STEP / element).max(1) * element;
    let steps = len.div_ceil(step);
    let shared = meeting.meeting();
    loop {
        let at = shared.next.fetch_add(1, Ordering::Relaxed);
        if at >= steps {
            break;
        }
        combine(meeting, of, at * step, step.min(len - at * step)).await?;
        if shared.done.fetch_add(1, Ordering::AcqRel) + 1 == steps {
            meeting.combined();
        }
    }
    meeting.until(MeetingNeed::Combined).await
}

/// Reduces one segment. An error fails the collective, so that no rank waits forever.
async fn combine(meeting: &Attendance<'_>, of: &Reduction<'_>, at: u64, len: u64) -> Result<()> {
    let gifts = meeting.gifts();
    let combined = match of.combine {
        Combiner::Builtin(..) => combine_now(meeting, &gifts, of, at, len),
        Combiner::User(_) => combine_by_program(meeting, &gifts, of, at, len).await,
    };
    if let Err(error) = &combined {
        meeting.meeting().fail(error.class().unwrap_or(c::MPI_ERR_OTHER));
    }
    combined
}

fn combine_now(
    meeting: &Attendance<'_>,
    gifts: &[Arc<Contribution>],
    of: &Reduction<'_>,
    at: u64,
    len: u64,
) -> Result<()> {
    let Combiner::Builtin(op, basic) = of.combine else { return Ok(()) };
    let (mut sum, mut next) = (room(len)?, room(len)?);
    for (rank, gift) in gifts.iter().enumerate() {
        if rank == 0 {
            read(gift, at, of.send.bytes(), &mut sum)?;
        } else {
            // Read before writing, because the receive buffer may be the send buffer.
            read(gift, at, of.send.bytes(), &mut next)?;
            before(of, gift, at, &sum)?;
            op.apply(*basic, &next, &mut sum);
        }
        after(of, gift, at, &sum)?;
    }
    share(meeting, gifts, of, at, &sum)
}

async fn combine_by_program(
    meeting: &Attendance<'_>,
    gifts: &[Arc<Contribution>],
    of: &Reduction<'_>,
    at: u64,
    len: u64,
) -> Result<()> {
    let mut sum = Vec::new();
    for (rank, gift) in gifts.iter().enumerate() {
        let mut next = room(len)?;
        read(gift, at, of.send.bytes(), &mut next)?;
        if rank == 0 {
            sum = next;
        } else {
            before(of, gift, at, &sum)?;
            sum = of.combine.apply(&sum.into(), next).await?;
        }
        after(of, gift, at, &sum)?;
    }
    share(meeting, gifts, of, at, &sum)
}

/// Writes a rank's result of an exclusive scan, before its own operand is applied.
fn before(of: &Reduction<'_>, gift: &Contribution, at: u64, sum: &[u8]) -> Result<()> {
    if matches!(of.share, ReductionShare::Scan(true)) { write(gift, at, sum) } else { Ok(()) }
}

/// Writes a rank's result of an inclusive scan, after its own operand is applied.
fn after(of: &Reduction<'_>, gift: &Contribution, at: u64, sum: &[u8]) -> Result<()> {
    if matches!(of.share, ReductionShare::Scan(false)) { write(gift, at, sum) } else { Ok(()) }
}

/// Writes a segment of the result to the ranks that receive it.
fn share(
    meeting: &Attendance<'_>,
    gifts: &[Arc<Contribution>],
    of: &Reduction<'_>,
    at: u64,
    sum: &[u8],
) -> Result<()> {
    match of.share {
        ReductionShare::Scan(_) => Ok(()),
        ReductionShare::All => gifts.iter().try_for_each(|gift| write(gift, at, sum)),
        ReductionShare::Leader => {
            let begin = usize::try_from(at).unwrap_or(usize::MAX);
            let mut all = meeting.meeting().sum.lock();
            if all.is_empty() {
                *all = room(of.send.bytes())?;
            }
            if let Some(place) = all.get_mut(begin..).and_then(|rest| rest.get_mut(..sum.len())) {
                place.copy_from_slice(sum);
            }
            Ok(())
        }
        ReductionShare::Counts(counts) => {
            let (mut begin, end_of_sum) = (0, at + sum.len() as u64);
            for (gift, count) in gifts.iter().zip(counts) {
                let end = begin + count * of.combine.element();
                let (low, high) = (begin.max(at), end.min(end_of_sum));
                if low < high {
                    let range = usize::try_from(low - at).unwrap_or(0)
                        ..usize::try_from(high - at).unwrap_or(0);
                    write(gift, low - begin, &sum[range])?;
                }
                begin = end;
            }
            Ok(())
        }
    }
}

fn read(gift: &Contribution, at: u64, due: u64, out: &mut [u8]) -> Result<()> {
    let differ = || {
        let why = "the ranks passed different element counts to the reduction";
        MpiError::new(c::MPI_ERR_COUNT, why)
    };
    match gift.piece(0) {
        Some(ContributedPiece::Bytes(bytes)) if bytes.len() as u64 == due => {
            let begin = usize::try_from(at).unwrap_or(usize::MAX);
            let from = begin.checked_add(out.len()).and_then(|end| bytes.get(begin..end));
            out.copy_from_slice(from.ok_or_else(differ)?);
            Ok(())
        }
        Some(ContributedPiece::Span(span)) if span.bytes() == due => {
            span.datatype.pack(&span.memory, span.at, span.count, at, out)
        }
        _ => Err(differ()),
    }
}

fn write(gift: &Contribution, at: u64, bytes: &[u8]) -> Result<()> {
    match &gift.into {
        Some(span) if !bytes.is_empty() => {
            span.datatype.unpack(&span.memory, span.at, span.count, at, bytes)
        }
        _ => Ok(()),
    }
}
