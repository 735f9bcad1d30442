//! `MPI_Pack`, `MPI_Unpack` and their external32 variants.

use super::query::write_or_undefined;
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::error::{Result, error};
use crate::types::Datatype;

/// The only supported data representation.
const EXTERNAL32: &[u8] = b"external32";

pub(super) fn pack(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = datatype_arg(cx, args, 2, 6)?;
    let count = checked_count(args.int(1))?;
    let packed = PackBuffer::from_args(cx, args, 3, args.large)?;
    let end = packed.position_after(datatype.packed_size(count)?)?;
    datatype.pack_to(cx.memory(), u64::from(args.ptr(0)), count, packed.current_address())?;
    packed.advance(cx, end)
}

pub(super) fn unpack(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = datatype_arg(cx, args, 5, 6)?;
    let count = checked_count(args.int(4))?;
    let packed = PackBuffer::from_args(cx, args, 0, args.large)?;
    let end = packed.position_after(datatype.packed_size(count)?)?;
    datatype.unpack_from(cx.memory(), packed.current_address(), u64::from(args.ptr(3)), count)?;
    packed.advance(cx, end)
}

pub(super) fn pack_size(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = datatype_arg(cx, args, 1, 2)?;
    let size = datatype.packed_size(checked_count(args.int(0))?)?;
    write_or_undefined(cx, args.ptr(3), i64::try_from(size).unwrap_or(i64::MAX), args.large)
}

pub(super) fn pack_external(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    check_datarep(cx, args)?;
    let datatype = super::committed_datatype(cx, args.i32(3))?;
    let count = checked_count(args.int(2))?;
    let packed = PackBuffer::from_args(cx, args, 4, args.large)?;
    let end = packed.position_after(datatype.external_packed_size(count)?)?;
    datatype.pack_external(cx.memory(), u64::from(args.ptr(1)), count, packed.current_address())?;
    packed.advance(cx, end)
}

pub(super) fn unpack_external(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    check_datarep(cx, args)?;
    let datatype = super::committed_datatype(cx, args.i32(6))?;
    let count = checked_count(args.int(5))?;
    let packed = PackBuffer::from_args(cx, args, 1, args.large)?;
    let end = packed.position_after(datatype.external_packed_size(count)?)?;
    datatype.unpack_external(
        cx.memory(),
        packed.current_address(),
        u64::from(args.ptr(4)),
        count,
    )?;
    packed.advance(cx, end)
}

pub(super) fn pack_external_size(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    check_datarep(cx, args)?;
    let size = super::committed_datatype(cx, args.i32(2))?
        .external_packed_size(checked_count(args.int(1))?)?;
    write_or_undefined(cx, args.ptr(3), i64::try_from(size).unwrap_or(i64::MAX), args.large)
}

/// Validates the communicator argument, and resolves the datatype argument.
fn datatype_arg(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    datatype: usize,
    comm: usize,
) -> Result<Datatype> {
    cx.rank().comm(args.i32(comm))?;
    super::committed_datatype(cx, args.i32(datatype))
}

fn checked_count(count: i64) -> Result<u64> {
    match u64::try_from(count) {
        Ok(count) => Ok(count),
        Err(_) => error(c::MPI_ERR_COUNT, format!("invalid count {count}")),
    }
}

fn check_datarep(cx: &CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datarep = cx.memory().read_string(args.ptr(0), EXTERNAL32.len())?;
    match datarep {
        Some(name) if name == EXTERNAL32 => Ok(()),
        _ => error(c::MPI_ERR_ARG, "unsupported data representation; use \"external32\""),
    }
}

/// The program's buffer of packed data, with its size and the current position.
struct PackBuffer {
    buffer: u64,
    size: u64,
    position: u64,
    position_address: u32,
    wide: bool,
}

impl PackBuffer {
    /// Parses three consecutive arguments: the buffer, its size and a pointer to the position.
    fn from_args(
        cx: &CallContext<'_>,
        args: &CallArguments,
        first: usize,
        wide: bool,
    ) -> Result<Self> {
        let (size, position_address) = (args.int(first + 1), args.ptr(first + 2));
        let position = match wide {
            true => cx.memory().read_i64(position_address)?,
            false => i64::from(cx.memory().read_i32(position_address)?),
        };
        match (u64::try_from(size), u64::try_from(position)) {
            (Ok(size), Ok(position)) if position <= size => Ok(Self {
                buffer: u64::from(args.ptr(first)),
                size,
                position,
                position_address,
                wide,
            }),
            _ => error(c::MPI_ERR_ARG, format!("invalid position {position} (buffer size {size})")),
        }
    }

    fn current_address(&self) -> u64 {
        self.buffer.saturating_add(self.position)
    }

    /// Checks that `bytes` more bytes fit in the buffer, and returns the position after them.
    fn position_after(&self, bytes: u64) -> Result<u64> {
        match self.position.checked_add(bytes) {
            Some(end) if end <= self.size => Ok(end),
            _ => {
                let left = self.size - self.position;
                error(
                    c::MPI_ERR_TRUNCATE,
                    format!("the data needs {bytes} bytes, but the buffer has {left} left"),
                )
            }
        }
    }

    fn advance(&self, cx: &mut CallContext<'_>, end: u64) -> Result<()> {
        write_or_undefined(
            cx,
            self.position_address,
            i64::try_from(end).unwrap_or(i64::MAX),
            self.wide,
        )
    }
}
