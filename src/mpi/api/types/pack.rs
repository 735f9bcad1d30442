//! `MPI_Pack`, `MPI_Unpack` and their external32 variants.

use super::query::write_or_undefined;
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};
use crate::types::Datatype;

/// The only supported data representation.
const EXTERNAL32: &[u8] = b"external32";

pub fn pack(cx: &mut CallContext<'_>, args: MPI_Pack) -> Result<()> {
    let datatype = datatype_arg(cx, args.datatype, args.comm)?;
    let count = element_count(args.incount)?;
    let packed = PackBuffer::from_args(cx, args.outbuf, args.outsize, args.position, args.large)?;
    let end = packed.position_after(datatype.packed_size(count)?)?;
    datatype.pack_to(cx.memory(), args.inbuf.into(), count, packed.current_address())?;
    packed.advance(cx, end)
}

pub fn unpack(cx: &mut CallContext<'_>, args: MPI_Unpack) -> Result<()> {
    let datatype = datatype_arg(cx, args.datatype, args.comm)?;
    let count = element_count(args.outcount)?;
    let packed = PackBuffer::from_args(cx, args.inbuf, args.insize, args.position, args.large)?;
    let end = packed.position_after(datatype.packed_size(count)?)?;
    datatype.unpack_from(cx.memory(), packed.current_address(), args.outbuf.into(), count)?;
    packed.advance(cx, end)
}

pub fn pack_size(cx: &mut CallContext<'_>, args: MPI_Pack_size) -> Result<()> {
    let datatype = datatype_arg(cx, args.datatype, args.comm)?;
    let size = datatype.packed_size(element_count(args.incount)?)?;
    write_or_undefined(cx, args.size, i64::try_from(size).unwrap_or(i64::MAX), args.large)
}

pub fn pack_external(cx: &mut CallContext<'_>, args: MPI_Pack_external) -> Result<()> {
    check_datarep(cx, args.datarep)?;
    let datatype = super::committed_datatype(cx, args.datatype)?;
    let count = element_count(args.incount)?;
    let packed = PackBuffer::from_args(cx, args.outbuf, args.outsize, args.position, args.large)?;
    let end = packed.position_after(datatype.external_packed_size(count)?)?;
    datatype.pack_external(cx.memory(), args.inbuf.into(), count, packed.current_address())?;
    packed.advance(cx, end)
}

pub fn unpack_external(cx: &mut CallContext<'_>, args: MPI_Unpack_external) -> Result<()> {
    check_datarep(cx, args.datarep)?;
    let datatype = super::committed_datatype(cx, args.datatype)?;
    let count = element_count(args.outcount)?;
    let packed = PackBuffer::from_args(cx, args.inbuf, args.insize, args.position, args.large)?;
    let end = packed.position_after(datatype.external_packed_size(count)?)?;
    datatype.unpack_external(cx.memory(), packed.current_address(), args.outbuf.into(), count)?;
    packed.advance(cx, end)
}

pub fn pack_external_size(cx: &mut CallContext<'_>, args: MPI_Pack_external_size) -> Result<()> {
    check_datarep(cx, args.datarep)?;
    let size = super::committed_datatype(cx, args.datatype)?
        .external_packed_size(element_count(args.incount)?)?;
    write_or_undefined(cx, args.size, i64::try_from(size).unwrap_or(i64::MAX), args.large)
}

/// Validates the communicator argument, and resolves the datatype argument.
fn datatype_arg(cx: &mut CallContext<'_>, datatype: i32, comm: i32) -> Result<Datatype> {
    cx.rank().comm(comm)?;
    super::committed_datatype(cx, datatype)
}

fn check_datarep(cx: &CallContext<'_>, datarep: u32) -> Result<()> {
    let datarep = cx.memory().read_string(datarep, EXTERNAL32.len())?;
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
    fn from_args(
        cx: &CallContext<'_>,
        buffer: u32,
        size: i64,
        position_address: u32,
        wide: bool,
    ) -> Result<Self> {
        let wide = wide || cx.is_lp64();
        let position = match wide {
            true => cx.memory().read_i64(position_address)?,
            false => i64::from(cx.memory().read_i32(position_address)?),
        };
        match (u64::try_from(size), u64::try_from(position)) {
            (Ok(size), Ok(position)) if position <= size => {
                Ok(Self { buffer: u64::from(buffer), size, position, position_address, wide })
            }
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
