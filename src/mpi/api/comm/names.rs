//! Names and info hints of communicators.

use super::{non_null, support};
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::error::Result;

/// A name that is too long is truncated.
pub fn set_name(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let name = cx.read_object_name(non_null(args.ptr(1))?)?;
    comm.state.lock().name = name;
    Ok(())
}

pub fn get_name(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let name = match args.i32(0) {
        c::MPI_COMM_NULL => b"MPI_COMM_NULL".to_vec(),
        handle => cx.rank().comm(handle)?.state.lock().name.clone(),
    };
    let (address, len_address) = (non_null(args.ptr(1))?, non_null(args.ptr(2))?);
    cx.write_string_with_len(address, len_address, &name, c::MPI_MAX_OBJECT_NAME)
}

/// Merges the given hints into the existing ones.
pub fn set_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let info = support::hints(cx, args.i32(1))?;
    comm.state.lock().info.extend(info);
    Ok(())
}

pub fn get_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let info = cx.rank().comm(args.i32(0))?.state.lock().info.clone();
    let address = non_null(args.ptr(1))?;
    let handle = support::insert_hints(cx, info)?;
    cx.memory().write_i32(address, handle)
}
