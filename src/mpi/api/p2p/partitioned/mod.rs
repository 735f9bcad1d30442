//! Partitioned communication. Each pair of `MPI_Psend_init` and `MPI_Precv_init` forms a channel.
//!
//! The sender first sends a setup message with the channel number and the count and size of its
//! partitions. Setup messages match in order, so the nth send to a rank with a tag pairs with the
//! nth such receive. Each partition is then a separate message, in a context that is unique to the
//! channel.

mod incoming;
mod outgoing;

use std::sync::Arc;

use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::engine::MemorySpan;
use crate::error::{Result, error};

use super::check::{self, ArgumentPositions, check_non_null};
use super::completion::read_handles;
use super::test::report_pending;
use super::{PersistentOperation, RequestEntry};

const MAX_PARTITIONS: u64 = 100_000;

/// The positions in `MPI_Psend_init` and `MPI_Precv_init`.
const INIT_POSITIONS: ArgumentPositions =
    ArgumentPositions { buffer: 0, count: 2, datatype: 3, peer: 4, tag: 5, comm: 6 };

/// The per-partition operations of a partitioned request.
pub trait PartitionedOperation {
    /// Sends a partition. Fails on a receive request.
    fn mark_ready(&self, cx: &mut CallContext<'_>, partition: u64) -> Result<()>;
    /// Whether a partition has arrived. Fails on a send request.
    fn has_arrived(&self, partition: u64) -> Result<bool>;
    fn count(&self) -> u64;
}

fn partition_count_arg(args: &CallArguments) -> Result<u64> {
    match u64::try_from(args.i32(1)) {
        Ok(partitions) if partitions <= MAX_PARTITIONS => Ok(partitions),
        _ => error(c::MPI_ERR_ARG, format!("invalid number of partitions: {}", args.i32(1))),
    }
}

/// Extends the span of the first partition to the whole message.
fn whole_message(partition: &MemorySpan, partitions: u64) -> Result<MemorySpan> {
    match partition.count.checked_mul(partitions) {
        Some(count) if partition.datatype.size().checked_mul(count).is_some() => {
            Ok(MemorySpan { count, ..partition.clone() })
        }
        _ => error(c::MPI_ERR_COUNT, "the message is too large"),
    }
}

/// `MPI_Psend_init`
pub fn send_init(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let message = check::check_send(cx, args, INIT_POSITIONS)?;
    let partitions = partition_count_arg(args)?;
    check::check_buffer(&whole_message(&message.span, partitions)?, args.i32(3), true)?;
    check_non_null(args.ptr(8), "request")?;
    cx.rank().p2p.check_capacity()?;
    let comm = message.comm.clone();
    let operation = Arc::new(outgoing::PartitionedSend::open(cx, message, partitions));
    let handle =
        cx.rank().p2p.insert_on(&comm, RequestEntry::Persistent { operation, active: None })?;
    cx.memory().write_i32(args.ptr(8), handle)
}

/// `MPI_Precv_init`
pub fn receive_init(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let message = check::check_receive(cx, args, INIT_POSITIONS)?;
    if args.i32(4) == c::MPI_ANY_SOURCE {
        return error(c::MPI_ERR_RANK, "MPI_ANY_SOURCE is not allowed in a partitioned receive");
    }
    if args.i32(5) == c::MPI_ANY_TAG {
        return error(c::MPI_ERR_TAG, "MPI_ANY_TAG is not allowed in a partitioned receive");
    }
    let partitions = partition_count_arg(args)?;
    check::check_buffer(&whole_message(&message.span, partitions)?, args.i32(3), false)?;
    check_non_null(args.ptr(8), "request")?;
    cx.rank().p2p.check_capacity()?;
    let comm = message.comm.clone();
    let operation = Arc::new(incoming::PartitionedReceive::open(cx, message, partitions));
    let handle =
        cx.rank().p2p.insert_on(&comm, RequestEntry::Persistent { operation, active: None })?;
    cx.memory().write_i32(args.ptr(8), handle)
}

/// Resolves the handle of a partitioned request.
fn find_partitioned(
    cx: &mut CallContext<'_>,
    handle: i32,
    must_be_active: bool,
) -> Result<Arc<dyn PersistentOperation>> {
    let registered = cx.rank().p2p.request(handle)?;
    let comm = registered.comm.clone();
    let reason = match &registered.entry {
        RequestEntry::Persistent { operation, active } if operation.partitions().is_some() => {
            match active {
                None if must_be_active => "the request has not been started",
                _ => return Ok(operation.clone()),
            }
        }
        _ => "the request is not a partitioned request",
    };
    cx.rank().p2p.error_comm = comm;
    error(c::MPI_ERR_REQUEST, reason)
}

fn mark_all_ready(
    cx: &mut CallContext<'_>,
    handle: i32,
    indices: impl Iterator<Item = i64> + Clone,
) -> Result<()> {
    let operation = find_partitioned(cx, handle, true)?;
    let partitions = operation.partitions().expect("the request was checked to be partitioned");
    for partition in indices.clone() {
        check_partition(partition, partitions.count())?;
    }
    indices.map(i64::cast_unsigned).try_for_each(|partition| partitions.mark_ready(cx, partition))
}

fn check_partition(partition: i64, count: u64) -> Result<()> {
    match u64::try_from(partition) {
        Ok(partition) if partition < count => Ok(()),
        _ => error(c::MPI_ERR_ARG, format!("invalid partition {partition} of {count}")),
    }
}

/// `MPI_Pready`
pub fn ready(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    mark_all_ready(cx, args.i32(1), std::iter::once(args.int(0)))
}

/// `MPI_Pready_range`
pub fn ready_range(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (low, high) = (args.int(0), args.int(1));
    if low > high {
        return error(c::MPI_ERR_ARG, format!("invalid partition range {low} to {high}"));
    }
    // Validation stops at the first invalid partition, so a huge range is cheap.
    mark_all_ready(cx, args.i32(2), low..=high)
}

/// `MPI_Pready_list`
pub fn ready_list(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let list = read_handles(cx, args.int(0), args.ptr(1))?;
    mark_all_ready(cx, args.i32(2), list.iter().map(|partition| i64::from(*partition)))
}

/// `MPI_Parrived`
pub async fn arrived(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    check_non_null(args.ptr(2), "flag")?;
    if args.i32(0) == c::MPI_REQUEST_NULL {
        return cx.memory().write_i32(args.ptr(2), 1);
    }
    let arrived = {
        let operation = find_partitioned(cx, args.i32(0), false)?;
        let partitions = operation.partitions().expect("the request was checked to be partitioned");
        check_partition(args.int(1), partitions.count())?;
        partitions.has_arrived(args.int(1).cast_unsigned())?
    };
    match arrived {
        true => cx.memory().write_i32(args.ptr(2), 1),
        false => report_pending(cx, args.ptr(2)).await,
    }
}
