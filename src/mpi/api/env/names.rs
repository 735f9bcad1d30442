//! Queries of versions, the ABI and the processor name.

use crate::mpi::api::env::info;
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::dispatch::{HandlerTable, MpiHandler};
use crate::mpi::error::{Result, error};

pub const TABLE: HandlerTable = &[
    ("MPI_Get_version", MpiHandler::Now(version)),
    ("MPI_Get_library_version", MpiHandler::Now(library_version)),
    ("MPI_Get_processor_name", MpiHandler::Now(processor_name)),
    ("MPI_Get_hw_resource_info", MpiHandler::Now(hw_resource_info)),
    ("MPI_Abi_get_version", MpiHandler::Now(abi_version)),
    ("MPI_Abi_get_info", MpiHandler::Now(abi_info)),
    ("MPI_Abi_get_fortran_info", MpiHandler::Now(fortran_info)),
    ("MPI_Abi_set_fortran_info", MpiHandler::Now(|_, _| no_fortran())),
    ("MPI_Abi_get_fortran_booleans", MpiHandler::Now(fortran_booleans)),
    ("MPI_Abi_set_fortran_booleans", MpiHandler::Now(|_, _| no_fortran())),
];

fn version(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    cx.memory().write_i32(args.ptr(0), c::MPI_VERSION)?;
    cx.memory().write_i32(args.ptr(1), c::MPI_SUBVERSION)
}

fn library_version(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let text = format!("faasm {}, MPI 5.0", env!("CARGO_PKG_VERSION"));
    let capacity = c::MPI_MAX_LIBRARY_VERSION_STRING;
    cx.write_string_with_len(args.ptr(0), args.ptr(1), text.as_bytes(), capacity)
}

fn processor_name(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let name = cx.rank().endpoint.node_name();
    cx.write_string_with_len(args.ptr(0), args.ptr(1), name.as_bytes(), c::MPI_MAX_PROCESSOR_NAME)
}

/// Ranks are not bound to hardware resources, so the info object is empty.
fn hw_resource_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handle = info::insert(cx.rank(), info::InfoHints::new())?;
    cx.memory().write_i32(args.ptr(0), handle)
}

fn abi_version(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    cx.memory().write_i32(args.ptr(0), c::MPI_ABI_VERSION)?;
    cx.memory().write_i32(args.ptr(1), c::MPI_ABI_SUBVERSION)
}

fn abi_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let sizes = [("mpi_aint_size", "4"), ("mpi_count_size", "8"), ("mpi_offset_size", "8")];
    let hints = sizes.map(|(key, value)| (key.into(), value.into())).into();
    let handle = info::insert(cx.rank(), hints)?;
    cx.memory().write_i32(args.ptr(0), handle)
}

fn fortran_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    cx.memory().write_i32(args.ptr(0), c::MPI_INFO_NULL)
}

fn fortran_booleans(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    cx.memory().write_i32(args.ptr(3), 0)
}

fn no_fortran() -> Result<()> {
    error(c::MPI_ERR_ABI, "Fortran is not supported")
}
