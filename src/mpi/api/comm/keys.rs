//! Creates and frees attribute keys.

use super::non_null;
use crate::attributes::AttributeOwner;
use crate::constants as c;
use crate::context::{CallArguments, CallContext, terminate_rank};
use crate::error::{Result, error};

fn create(cx: &mut CallContext<'_>, args: &CallArguments, owner: AttributeOwner) -> Result<()> {
    let (copy, delete, address) = (args.ptr(0), args.ptr(1), non_null(args.ptr(2))?);
    if delete == c::MPI_COMM_DUP_FN.cast_unsigned() {
        // Index 1 is reserved, because as a copy callback it would mean "copy the value".
        return Err(terminate_rank(
            "a callback is at index 1 of the function table, which is reserved for \
             MPI_COMM_DUP_FN; link with --table-base=16, as faasm-mpicc does",
        ));
    }
    match cx.rank().comm.keys.create(owner, copy, delete, args.ptr(3)) {
        Some(number) => cx.memory().write_i32(address, number),
        None => error(c::MPI_ERR_NO_MEM, "too many attribute keys; free those that are unused"),
    }
}

fn free(cx: &mut CallContext<'_>, args: &CallArguments, owner: AttributeOwner) -> Result<()> {
    let address = non_null(args.ptr(0))?;
    let number = cx.memory().read_i32(address)?;
    match cx.rank().comm.keys.free(owner, number) {
        true => cx.memory().write_i32(address, c::MPI_KEYVAL_INVALID),
        false => {
            error(c::MPI_ERR_KEYVAL, format!("attribute key {number} is invalid or predefined"))
        }
    }
}

pub fn create_comm(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    create(cx, args, AttributeOwner::Comm)
}

pub fn create_type(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    create(cx, args, AttributeOwner::Type)
}

pub fn create_win(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    create(cx, args, AttributeOwner::Win)
}

pub fn free_comm(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    free(cx, args, AttributeOwner::Comm)
}

pub fn free_type(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    free(cx, args, AttributeOwner::Type)
}

pub fn free_win(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    free(cx, args, AttributeOwner::Win)
}
