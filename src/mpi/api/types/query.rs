//! Queries of datatype sizes and extents, and of addresses.

use super::write_output;
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::error::Result;

pub fn size(cx: &mut CallContext<'_>, args: MPI_Type_size) -> Result<()> {
    let size = super::any_datatype(cx, args.datatype)?.size();
    write_or_undefined(cx, args.size, i64::try_from(size).unwrap_or(i64::MAX), args.large)
}

pub fn extent(cx: &mut CallContext<'_>, args: MPI_Type_get_extent) -> Result<()> {
    let datatype = super::any_datatype(cx, args.datatype)?;
    write_or_undefined(cx, args.lb, datatype.lb(), args.large)?;
    write_or_undefined(cx, args.extent, datatype.extent(), args.large)
}

pub fn true_extent(cx: &mut CallContext<'_>, args: MPI_Type_get_true_extent) -> Result<()> {
    let datatype = super::any_datatype(cx, args.datatype)?;
    write_or_undefined(cx, args.true_lb, datatype.true_lb(), args.large)?;
    write_or_undefined(cx, args.true_extent, datatype.true_extent(), args.large)
}

/// Writes a number, or `MPI_UNDEFINED` if it does not fit the output type.
pub fn write_or_undefined(
    cx: &mut CallContext<'_>,
    address: u32,
    value: i64,
    wide: bool,
) -> Result<()> {
    // A function that has a form for LP64 returns its numbers as `MPI_Aint`.
    let wide = wide || cx.is_lp64();
    let fits = wide || i32::try_from(value).is_ok();
    write_output(cx, address, if fits { value } else { i64::from(c::MPI_UNDEFINED) }, wide)
}

pub fn address(cx: &mut CallContext<'_>, args: MPI_Get_address) -> Result<()> {
    cx.write_pointer(args.address, args.location)
}
