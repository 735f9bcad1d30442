//! Names and info hints of communicators.

use crate::api::context::CallContext;
use crate::api::env::info;
use crate::arguments::*;
use crate::constants as c;
use crate::error::Result;

/// A name that is too long is truncated.
pub fn set_name(cx: &mut CallContext<'_>, args: MPI_Comm_set_name) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let name = cx.read_object_name(non_null(args.comm_name)?)?;
    comm.state.lock().name = name;
    Ok(())
}

pub fn get_name(cx: &mut CallContext<'_>, args: MPI_Comm_get_name) -> Result<()> {
    let name = match args.comm {
        c::MPI_COMM_NULL => b"MPI_COMM_NULL".to_vec(),
        handle => cx.rank().comm(handle)?.state.lock().name.clone(),
    };
    let (address, len_address) = (non_null(args.comm_name)?, non_null(args.resultlen)?);
    cx.write_string_with_len(address, len_address, &name, c::MPI_MAX_OBJECT_NAME)
}

/// Merges the given hints into the existing ones.
pub fn set_info(cx: &mut CallContext<'_>, args: MPI_Comm_set_info) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let info = info::hints(cx, args.info)?;
    comm.state.lock().info.extend(info);
    Ok(())
}

pub fn get_info(cx: &mut CallContext<'_>, args: MPI_Comm_get_info) -> Result<()> {
    let info = cx.rank().comm(args.comm)?.state.lock().info.clone();
    let address = non_null(args.info_used)?;
    info::write_info(cx, address, info)
}
