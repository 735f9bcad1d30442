//! Creates and frees attribute keys.

use crate::api::context::{CallContext, terminate_rank};
use crate::arguments::*;
use crate::attributes::AttributeOwner;
use crate::constants as c;
use crate::error::{Result, error};

pub fn create(
    cx: &mut CallContext<'_>,
    args: MPI_Keyval_create,
    owner: AttributeOwner,
) -> Result<()> {
    let address = non_null(args.keyval)?;
    if args.delete_fn == c::MPI_COMM_DUP_FN.cast_unsigned() {
        // Index 1 is reserved, because as a copy callback it would mean "copy the value".
        return Err(terminate_rank(
            "a callback is at index 1 of the function table, which is reserved for \
             MPI_COMM_DUP_FN; link with --table-base=16, as faasm-mpicc does",
        ));
    }
    let extra_state = cx.opaque_pointer(args.extra_state);
    match cx.rank().attributes.keys.create(owner, args.copy_fn, args.delete_fn, extra_state) {
        Some(number) => cx.memory().write_i32(address, number),
        None => error(c::MPI_ERR_NO_MEM, "too many attribute keys; free those that are unused"),
    }
}

pub fn free(cx: &mut CallContext<'_>, keyval: u32, owner: AttributeOwner) -> Result<()> {
    let address = non_null(keyval)?;
    let number = cx.memory().read_i32(address)?;
    match cx.rank().attributes.keys.free(owner, number) {
        true => cx.memory().write_i32(address, c::MPI_KEYVAL_INVALID),
        false => {
            error(c::MPI_ERR_KEYVAL, format!("attribute key {number} is invalid or predefined"))
        }
    }
}
