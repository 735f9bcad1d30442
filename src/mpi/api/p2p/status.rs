//! `MPI_Status` and its accessors. In guest memory, a status has the public fields source, tag and
//! error, followed by a 64-bit byte count and a 32-bit cancellation flag.

use std::ops::Range;

use crate::api::context::CallContext;
use crate::api::types;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::RequestStatus;
use crate::error::{Result, error};
use crate::memory::RankMemory;
use crate::types::Datatype;

use super::check::check_non_null;

pub const STATUS_SIZE: u32 = 32;

/// The status of a receive from `MPI_PROC_NULL`.
pub const PROC_NULL_STATUS: RequestStatus =
    RequestStatus { source: c::MPI_PROC_NULL, ..RequestStatus::EMPTY };

const ERROR_OFFSET: u64 = 8;
const PRIVATE_OFFSET: u64 = 12;
/// The byte ranges of all fields except the error.
pub const WITHOUT_ERROR: [Range<usize>; 2] =
    [0..ERROR_OFFSET as usize, PRIVATE_OFFSET as usize..STATUS_SIZE as usize];

/// Writes a status, unless the address is `MPI_STATUS_IGNORE`. The error field is written only if
/// `with_error` is set, because a call that completes a single request must leave it unchanged.
pub fn write_status(
    memory: &RankMemory,
    address: u32,
    status: &RequestStatus,
    with_error: bool,
) -> Result<()> {
    if address.cast_signed() == c::MPI_STATUS_IGNORE {
        return Ok(());
    }
    let (address, bytes) = (u64::from(address), encode_status(status));
    if with_error {
        return memory.write(address, &bytes);
    }
    WITHOUT_ERROR
        .into_iter()
        .try_for_each(|range| memory.write(address + range.start as u64, &bytes[range]))
}

pub fn encode_status(status: &RequestStatus) -> [u8; STATUS_SIZE as usize] {
    let mut bytes = [0; STATUS_SIZE as usize];
    bytes[..4].copy_from_slice(&status.source.to_le_bytes());
    bytes[4..8].copy_from_slice(&status.tag.to_le_bytes());
    bytes[8..12].copy_from_slice(&status.error.to_le_bytes());
    bytes[12..20].copy_from_slice(&status.bytes.to_le_bytes());
    bytes[20..24].copy_from_slice(&i32::from(status.cancelled).to_le_bytes());
    bytes
}

pub fn read_status(memory: &RankMemory, at: u32) -> Result<RequestStatus> {
    if at.cast_signed() == c::MPI_STATUS_IGNORE {
        return error(c::MPI_ERR_ARG, "MPI_STATUS_IGNORE is not allowed here");
    }
    let mut bytes = [0; STATUS_SIZE as usize];
    memory.read(u64::from(at), &mut bytes)?;
    let word = |at: usize| {
        let word = bytes.get(at..at + 4).and_then(|word| <[u8; 4]>::try_from(word).ok());
        word.map_or(0, i32::from_le_bytes)
    };
    let half = |at| u64::from(word(at).cast_unsigned());
    Ok(RequestStatus {
        source: word(0),
        tag: word(4),
        error: word(8),
        bytes: half(12) | half(16) << 32,
        cancelled: word(20) != 0,
    })
}

/// Writes a count, or `MPI_UNDEFINED` if it is `None` or does not fit the output type.
pub fn write_count(cx: &CallContext<'_>, at: u32, count: Option<u64>, wide: bool) -> Result<()> {
    let undefined = i64::from(c::MPI_UNDEFINED);
    let count = count.and_then(|count| i64::try_from(count).ok()).unwrap_or(undefined);
    match wide {
        true => cx.memory().write_i64(at, count),
        false => cx.memory().write_i32(at, i32::try_from(count).unwrap_or(c::MPI_UNDEFINED)),
    }
}

fn status_and_datatype(
    cx: &mut CallContext<'_>,
    args: MPI_Get_count,
) -> Result<(RequestStatus, Datatype)> {
    let status = read_status(cx.memory(), args.status)?;
    let datatype = types::any_datatype(cx, args.datatype)?;
    check_non_null(args.count, "count")?;
    Ok((status, datatype))
}

pub fn get_count(cx: &mut CallContext<'_>, args: MPI_Get_count) -> Result<()> {
    let (status, datatype) = status_and_datatype(cx, args)?;
    write_count(cx, args.count, datatype.count_in(status.bytes), args.large)
}

pub fn get_elements(cx: &mut CallContext<'_>, args: MPI_Get_elements) -> Result<()> {
    let (status, datatype) = status_and_datatype(cx, args)?;
    write_count(cx, args.count, datatype.elements_in(status.bytes), args.large)
}

pub fn set_elements(cx: &mut CallContext<'_>, args: MPI_Status_set_elements) -> Result<()> {
    let mut status = read_status(cx.memory(), args.status)?;
    let datatype = types::any_datatype(cx, args.datatype)?;
    let count = element_count(args.count)?;
    let Some(bytes) = datatype.bytes_of(count) else {
        return error(c::MPI_ERR_COUNT, format!("count {count} is too large"));
    };
    status.bytes = bytes;
    write_status(cx.memory(), args.status, &status, true)
}

pub fn set_cancelled(cx: &mut CallContext<'_>, args: MPI_Status_set_cancelled) -> Result<()> {
    let mut status = read_status(cx.memory(), args.status)?;
    status.cancelled = args.flag != 0;
    write_status(cx.memory(), args.status, &status, true)
}

pub fn test_cancelled(cx: &mut CallContext<'_>, args: MPI_Test_cancelled) -> Result<()> {
    let status = read_status(cx.memory(), args.status)?;
    check_non_null(args.flag, "flag")?;
    cx.memory().write_i32(args.flag, i32::from(status.cancelled))
}

/// A public field of a status. The discriminant is its offset.
#[derive(Clone, Copy)]
#[repr(u64)]
pub enum StatusField {
    Source = 0,
    Tag = 4,
    Error = ERROR_OFFSET,
}

/// `MPI_Status_get_source`, `_tag` and `_error`
pub fn get_field(
    cx: &mut CallContext<'_>,
    status: u32,
    output: u32,
    field: StatusField,
) -> Result<()> {
    let status = read_status(cx.memory(), status)?;
    check_non_null(output, "result")?;
    let value = match field {
        StatusField::Source => status.source,
        StatusField::Tag => status.tag,
        StatusField::Error => status.error,
    };
    cx.memory().write_i32(output, value)
}

/// `MPI_Status_set_source`, `_tag` and `_error`
pub fn set_field(
    cx: &mut CallContext<'_>,
    status: u32,
    value: i32,
    field: StatusField,
) -> Result<()> {
    read_status(cx.memory(), status)?;
    let address = u64::from(status) + field as u64;
    cx.memory().write(address, &value.to_le_bytes())
}
