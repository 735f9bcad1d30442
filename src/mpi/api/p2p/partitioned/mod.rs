//! Partitioned communication. Each pair of `MPI_Psend_init` and `MPI_Precv_init` forms a channel.
//!
//! The sender first sends a setup message with the channel number and the count and size of its
//! partitions. Setup messages match in order, so the nth send to a rank with a tag pairs with the
//! nth such receive. Each partition is then a separate message, in a context that is unique to the
//! channel.

mod incoming;
mod outgoing;

use std::sync::Arc;

use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::{Result, error};

use super::check::{self, ArgumentPositions, out};
use super::finish::array;
use super::test::in_vain;
use super::{RequestEntry, Restartable};

const MAX_PARTS: u64 = 100_000;

/// The positions in `MPI_Psend_init` and `MPI_Precv_init`.
const PLACES: ArgumentPositions =
    ArgumentPositions { buffer: 0, count: 2, datatype: 3, peer: 4, tag: 5, comm: 6 };

/// The per-partition operations of a partitioned request.
pub trait StartedParts {
    /// Sends a partition. Fails on a receive request.
    fn ready(&self, cx: &mut CallContext<'_>, part: u64) -> Result<()>;
    /// Whether a partition has arrived. Fails on a send request.
    fn arrived(&self, part: u64) -> Result<bool>;
    fn count(&self) -> u64;
}

fn parts(args: &CallArguments) -> Result<u64> {
    match u64::try_from(args.i32(1)) {
        Ok(parts) if parts <= MAX_PARTS => Ok(parts),
        _ => error(c::MPI_ERR_ARG, format!("invalid number of partitions: {}", args.i32(1))),
    }
}

/// Extends the span of the first partition to the whole message.
fn whole(part: &MemorySpan, parts: u64) -> Result<MemorySpan> {
    match part.count.checked_mul(parts) {
        Some(count) if part.datatype.size().checked_mul(count).is_some() => {
            Ok(MemorySpan { count, ..part.clone() })
        }
        _ => error(c::MPI_ERR_COUNT, "the message is too large"),
    }
}

/// `MPI_Psend_init`
pub fn send(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let message = check::outgoing(cx, args, PLACES)?;
    let parts = parts(args)?;
    check::buffer(&whole(&message.span, parts)?, args.i32(3), true)?;
    out(args.ptr(8), "request")?;
    cx.rank().p2p.has_room()?;
    let comm = message.comm.clone();
    let again = Arc::new(outgoing::PartitionedSend::open(cx, message, parts));
    let handle =
        cx.rank().p2p.insert_on(&comm, RequestEntry::Persistent { again, active: None })?;
    cx.memory().write_i32(args.ptr(8), handle)
}

/// `MPI_Precv_init`
pub fn receive(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(6))?;
    let message = check::incoming(cx, args, PLACES)?;
    if args.i32(4) == c::MPI_ANY_SOURCE {
        return error(c::MPI_ERR_RANK, "MPI_ANY_SOURCE is not allowed in a partitioned receive");
    }
    if args.i32(5) == c::MPI_ANY_TAG {
        return error(c::MPI_ERR_TAG, "MPI_ANY_TAG is not allowed in a partitioned receive");
    }
    let parts = parts(args)?;
    check::buffer(&whole(&message.span, parts)?, args.i32(3), false)?;
    out(args.ptr(8), "request")?;
    cx.rank().p2p.has_room()?;
    let again = Arc::new(incoming::PartitionedReceive::open(cx, message, parts));
    let handle =
        cx.rank().p2p.insert_on(&comm, RequestEntry::Persistent { again, active: None })?;
    cx.memory().write_i32(args.ptr(8), handle)
}

/// Resolves the handle of a partitioned request.
fn of(cx: &mut CallContext<'_>, handle: i32, started: bool) -> Result<Arc<dyn Restartable>> {
    let held = cx.rank().p2p.request(handle)?;
    let comm = held.comm.clone();
    let why = match &held.entry {
        RequestEntry::Persistent { again, active } if again.parts().is_some() => match active {
            None if started => "the request has not been started",
            _ => return Ok(again.clone()),
        },
        _ => "the request is not a partitioned request",
    };
    cx.rank().p2p.blame = comm;
    error(c::MPI_ERR_REQUEST, why)
}

fn ready_each(
    cx: &mut CallContext<'_>,
    handle: i32,
    each: impl Iterator<Item = i64> + Clone,
) -> Result<()> {
    let again = of(cx, handle, true)?;
    let parts = again.parts().expect("the request was checked to be partitioned");
    for part in each.clone() {
        in_range(part, parts.count())?;
    }
    each.map(i64::cast_unsigned).try_for_each(|part| parts.ready(cx, part))
}

fn in_range(part: i64, count: u64) -> Result<()> {
    match u64::try_from(part) {
        Ok(part) if part < count => Ok(()),
        _ => error(c::MPI_ERR_ARG, format!("invalid partition {part} of {count}")),
    }
}

/// `MPI_Pready`
pub fn ready(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    ready_each(cx, args.i32(1), std::iter::once(args.int(0)))
}

/// `MPI_Pready_range`
pub fn ready_range(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (low, high) = (args.int(0), args.int(1));
    if low > high {
        return error(c::MPI_ERR_ARG, format!("invalid partition range {low} to {high}"));
    }
    // Validation stops at the first invalid partition, so a huge range is cheap.
    ready_each(cx, args.i32(2), low..=high)
}

/// `MPI_Pready_list`
pub fn ready_list(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let list = array(cx, args.int(0), args.ptr(1))?;
    ready_each(cx, args.i32(2), list.iter().map(|part| i64::from(*part)))
}

/// `MPI_Parrived`
pub async fn arrived(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    out(args.ptr(2), "flag")?;
    if args.i32(0) == c::MPI_REQUEST_NULL {
        return cx.memory().write_i32(args.ptr(2), 1);
    }
    let arrived = {
        let again = of(cx, args.i32(0), false)?;
        let parts = again.parts().expect("the request was checked to be partitioned");
        in_range(args.int(1), parts.count())?;
        parts.arrived(args.int(1).cast_unsigned())?
    };
    match arrived {
        true => cx.memory().write_i32(args.ptr(2), 1),
        false => in_vain(cx, args.ptr(2)).await,
    }
}
