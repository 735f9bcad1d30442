//! Handles of control variables, all of which are constant.

use super::catalog::CONTROL_VARIABLES;
use super::query::checked_index;
use super::state;
use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::handles::HandleTable;

pub const TABLE: HandlerTable = handlers! {
    MPI_T_cvar_handle_alloc => Now(allocate),
    MPI_T_cvar_handle_free => Now(free),
    MPI_T_cvar_read => Now(read),
    MPI_T_cvar_write => Now(write),
};

/// The index of each handle's variable.
pub type ControlHandles = HandleTable<usize, 12>;

fn variable_index(cx: &mut CallContext<'_>, handle: i32) -> Result<usize> {
    state(cx)?.control.get(handle).copied().ok_or(MpiError::Code(c::MPI_T_ERR_INVALID_HANDLE))
}

fn allocate(cx: &mut CallContext<'_>, args: MPI_T_cvar_handle_alloc) -> Result<()> {
    let index = checked_index(cx, CONTROL_VARIABLES, args.cvar_index)?;
    cx.memory().write_i32(args.handle, c::MPI_T_CVAR_HANDLE_NULL)?;
    cx.memory().write_i32(args.count, 1)?;
    let handle = state(cx)?.control.insert(index);
    cx.memory().write_i32(args.handle, handle.ok_or(MpiError::Code(c::MPI_T_ERR_OUT_OF_HANDLES))?)
}

fn free(cx: &mut CallContext<'_>, args: MPI_T_cvar_handle_free) -> Result<()> {
    state(cx)?;
    let handle = cx.memory().read_i32(args.handle)?;
    state(cx)?.control.remove(handle).ok_or(MpiError::Code(c::MPI_T_ERR_INVALID_HANDLE))?;
    cx.memory().write_i32(args.handle, c::MPI_T_CVAR_HANDLE_NULL)
}

fn read(cx: &mut CallContext<'_>, args: MPI_T_cvar_read) -> Result<()> {
    let value = CONTROL_VARIABLES[variable_index(cx, args.handle)?].value;
    cx.memory().write_i32(args.buf, i32::try_from(value).expect("every limit fits an int"))
}

fn write(cx: &mut CallContext<'_>, args: MPI_T_cvar_write) -> Result<()> {
    variable_index(cx, args.handle)?;
    Err(MpiError::Code(c::MPI_T_ERR_CVAR_SET_NEVER))
}
