//! Queries of datatype sizes and extents, and address arithmetic.

use super::write_output;
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::error::Result;

pub(super) fn size(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    write_size(cx, args, args.large)
}

pub(super) fn size_x(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    write_size(cx, args, true)
}

fn write_size(cx: &mut CallContext<'_>, args: &CallArguments, wide: bool) -> Result<()> {
    let size = super::any_datatype(cx, args.i32(0))?.size();
    write_or_undefined(cx, args.ptr(1), i64::try_from(size).unwrap_or(i64::MAX), wide)
}

pub(super) fn extent(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = super::any_datatype(cx, args.i32(0))?;
    write_bounds(cx, args, (datatype.lb(), datatype.extent()), args.large)
}

pub(super) fn extent_x(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = super::any_datatype(cx, args.i32(0))?;
    write_bounds(cx, args, (datatype.lb(), datatype.extent()), true)
}

pub(super) fn true_extent(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = super::any_datatype(cx, args.i32(0))?;
    write_bounds(cx, args, (datatype.true_lb(), datatype.true_extent()), args.large)
}

pub(super) fn true_extent_x(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = super::any_datatype(cx, args.i32(0))?;
    write_bounds(cx, args, (datatype.true_lb(), datatype.true_extent()), true)
}

fn write_bounds(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    values: (i64, i64),
    wide: bool,
) -> Result<()> {
    write_or_undefined(cx, args.ptr(1), values.0, wide)?;
    write_or_undefined(cx, args.ptr(2), values.1, wide)
}

/// Writes a number, or `MPI_UNDEFINED` if it does not fit the output type.
pub(super) fn write_or_undefined(
    cx: &mut CallContext<'_>,
    address: u32,
    value: i64,
    wide: bool,
) -> Result<()> {
    let fits = wide || i32::try_from(value).is_ok();
    write_output(cx, address, if fits { value } else { i64::from(c::MPI_UNDEFINED) }, wide)
}

pub(super) fn address(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    write_output(cx, args.ptr(1), args.int(0), false)
}

pub(super) fn aint_add(_cx: &mut CallContext<'_>, args: &CallArguments) -> i64 {
    args.int(0).wrapping_add(args.int(1))
}

pub(super) fn aint_diff(_cx: &mut CallContext<'_>, args: &CallArguments) -> i64 {
    args.int(0).wrapping_sub(args.int(1))
}
