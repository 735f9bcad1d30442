//! Partitioned communication. Each pair of `MPI_Psend_init` and `MPI_Precv_init` forms a channel.
//!
//! The sender first sends a setup message with the channel number and the count and size of its
//! partitions. Setup messages match in order, so the nth send to a rank with a tag pairs with the
//! nth such receive. Each partition is then a separate message, in a context that is unique to the
//! channel.

mod incoming;
mod outgoing;

use std::sync::Arc;

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::error::{Result, error};

use super::check::{self, check_non_null};
use super::completion::read_handles;
use super::entry::PartitionedOperation;
use super::test::report_pending;
use super::{PersistentOperation, RequestEntry};

const MAX_PARTITIONS: u64 = 100_000;

/// Returns the first partition.
fn partition_arg(args: MPI_Precv_init) -> BufferArguments {
    BufferArguments { address: args.buf, count: args.count, datatype: args.datatype }
}

fn partition_count_arg(args: MPI_Precv_init) -> Result<u64> {
    match u64::try_from(args.partitions) {
        Ok(partitions) if partitions <= MAX_PARTITIONS => Ok(partitions),
        _ => error(c::MPI_ERR_ARG, format!("invalid number of partitions: {}", args.partitions)),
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

pub fn send_init(cx: &mut CallContext<'_>, args: MPI_Psend_init) -> Result<()> {
    let message = check::check_send(cx, partition_arg(args), args.dest, args.tag, args.comm)?;
    let partitions = partition_count_arg(args)?;
    check::check_buffer(&whole_message(&message.span, partitions)?, args.datatype, true)?;
    check_non_null(args.request, "request")?;
    cx.rank().p2p.check_capacity()?;
    let comm = message.comm.clone();
    let operation = Arc::new(outgoing::PartitionedSend::open(cx, message, partitions));
    let handle =
        cx.rank().p2p.insert_on(&comm, RequestEntry::Persistent { operation, active: None })?;
    cx.memory().write_i32(args.request, handle)
}

pub fn receive_init(cx: &mut CallContext<'_>, args: MPI_Precv_init) -> Result<()> {
    let message = check::check_receive(cx, partition_arg(args), args.dest, args.tag, args.comm)?;
    // The table of functions names the source `dest`.
    if args.dest == c::MPI_ANY_SOURCE {
        return error(c::MPI_ERR_RANK, "MPI_ANY_SOURCE is not allowed in a partitioned receive");
    }
    if args.tag == c::MPI_ANY_TAG {
        return error(c::MPI_ERR_TAG, "MPI_ANY_TAG is not allowed in a partitioned receive");
    }
    let partitions = partition_count_arg(args)?;
    check::check_buffer(&whole_message(&message.span, partitions)?, args.datatype, false)?;
    check_non_null(args.request, "request")?;
    cx.rank().p2p.check_capacity()?;
    let comm = message.comm.clone();
    let operation = Arc::new(incoming::PartitionedReceive::open(cx, message, partitions));
    let handle =
        cx.rank().p2p.insert_on(&comm, RequestEntry::Persistent { operation, active: None })?;
    cx.memory().write_i32(args.request, handle)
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

pub fn ready(cx: &mut CallContext<'_>, args: MPI_Pready) -> Result<()> {
    mark_all_ready(cx, args.request, std::iter::once(i64::from(args.partition)))
}

pub fn ready_range(cx: &mut CallContext<'_>, args: MPI_Pready_range) -> Result<()> {
    let (low, high) = (i64::from(args.partition_low), i64::from(args.partition_high));
    if low > high {
        return error(c::MPI_ERR_ARG, format!("invalid partition range {low} to {high}"));
    }
    // Validation stops at the first invalid partition, so a huge range is cheap.
    mark_all_ready(cx, args.request, low..=high)
}

pub fn ready_list(cx: &mut CallContext<'_>, args: MPI_Pready_list) -> Result<()> {
    let list = read_handles(cx, args.length.into(), args.array_of_partitions)?;
    mark_all_ready(cx, args.request, list.iter().map(|partition| i64::from(*partition)))
}

pub async fn arrived(cx: &mut CallContext<'_>, args: MPI_Parrived) -> Result<()> {
    check_non_null(args.flag, "flag")?;
    if args.request == c::MPI_REQUEST_NULL {
        return cx.memory().write_i32(args.flag, 1);
    }
    let arrived = {
        let operation = find_partitioned(cx, args.request, false)?;
        let partitions = operation.partitions().expect("the request was checked to be partitioned");
        check_partition(args.partition.into(), partitions.count())?;
        partitions.has_arrived(i64::from(args.partition).cast_unsigned())?
    };
    match arrived {
        true => cx.memory().write_i32(args.flag, 1),
        false => report_pending(cx, args.flag).await,
    }
}
