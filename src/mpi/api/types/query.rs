//! Queries of datatype sizes and extents, and address arithmetic.

use super::put;
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::error::Result;

pub(super) fn size(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    size_of(cx, args, args.large)
}

pub(super) fn size_x(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    size_of(cx, args, true)
}

fn size_of(cx: &mut CallContext<'_>, args: &CallArguments, wide: bool) -> Result<()> {
    let size = super::any(cx, args.i32(0))?.size();
    number(cx, args.ptr(1), i64::try_from(size).unwrap_or(i64::MAX), wide)
}

pub(super) fn extent(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = super::any(cx, args.i32(0))?;
    both(cx, args, (datatype.lb(), datatype.extent()), args.large)
}

pub(super) fn extent_x(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = super::any(cx, args.i32(0))?;
    both(cx, args, (datatype.lb(), datatype.extent()), true)
}

pub(super) fn true_extent(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = super::any(cx, args.i32(0))?;
    both(cx, args, (datatype.true_lb(), datatype.true_extent()), args.large)
}

pub(super) fn true_extent_x(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = super::any(cx, args.i32(0))?;
    both(cx, args, (datatype.true_lb(), datatype.true_extent()), true)
}

fn both(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    values: (i64, i64),
    wide: bool,
) -> Result<()> {
    number(cx, args.ptr(1), values.0, wide)?;
    number(cx, args.ptr(2), values.1, wide)
}

/// Writes a number, or `MPI_UNDEFINED` if it does not fit the output type.
pub(super) fn number(cx: &mut CallContext<'_>, at: u32, value: i64, wide: bool) -> Result<()> {
    let fits = wide || i32::try_from(value).is_ok();
    put(cx, at, if fits { value } else { i64::from(c::MPI_UNDEFINED) }, wide)
}

pub(super) fn address(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    put(cx, args.ptr(1), args.int(0), false)
}

pub(super) fn aint_add(_cx: &mut CallContext<'_>, args: &CallArguments) -> i64 {
    args.int(0).wrapping_add(args.int(1))
}

pub(super) fn aint_diff(_cx: &mut CallContext<'_>, args: &CallArguments) -> i64 {
    args.int(0).wrapping_sub(args.int(1))
}
