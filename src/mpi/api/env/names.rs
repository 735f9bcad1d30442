//! Queries of versions, the ABI and the processor name.

use crate::api::env::info;
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::dispatch::{HandlerTable, MpiHandler};
use crate::error::{Result, error};

pub const TABLE: HandlerTable = &[
    ("MPI_Get_version", MpiHandler::Now(version)),
    ("MPI_Get_library_version", MpiHandler::Now(library_version)),
    ("MPI_Get_processor_name", MpiHandler::Now(processor_name)),
    ("MPI_Get_hw_resource_info", MpiHandler::Now(hw_resource_info)),
    ("MPI_Abi_get_version", MpiHandler::Now(abi_version)),
    ("MPI_Abi_get_info", MpiHandler::Now(abi_info)),
    ("MPI_Abi_get_fortran_info", MpiHandler::Now(fortran_info)),
    ("MPI_Abi_set_fortran_info", MpiHandler::Now(|_, _| fortran_is_fixed())),
    ("MPI_Abi_get_fortran_booleans", MpiHandler::Now(fortran_booleans)),
    ("MPI_Abi_set_fortran_booleans", MpiHandler::Now(|_, _| fortran_is_fixed())),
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

/// The sizes of the default Fortran types.
const FORTRAN_SIZES: [(&str, &str); 4] =
    [("logical", "4"), ("integer", "4"), ("real", "4"), ("double_precision", "8")];
/// The optional Fortran datatypes, all of which are supported.
const FORTRAN_OPTIONAL_TYPES: &str = "logical1 logical2 logical4 logical8 logical16 integer1 \
    integer2 integer4 integer8 integer16 real2 real4 real8 real16 complex4 complex8 complex16 \
    complex32 double_complex";

fn fortran_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let sizes = FORTRAN_SIZES.map(|(name, size)| (format!("mpi_{name}_size"), size));
    let types = FORTRAN_OPTIONAL_TYPES.split(' ');
    let types = types.map(|name| (format!("mpi_{name}_supported"), "true"));
    let hints = sizes.into_iter().chain(types).map(|(key, value)| (key.into_bytes(), value.into()));
    let handle = info::insert(cx.rank(), hints.collect())?;
    cx.memory().write_i32(args.ptr(0), handle)
}

/// `.TRUE.` is 1 and `.FALSE.` is 0, in a logical of any size.
fn fortran_booleans(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let Ok(size @ (1 | 2 | 4 | 8 | 16)) = usize::try_from(args.int(0)) else {
        return error(c::MPI_ERR_ARG, format!("no Fortran logical has size {}", args.int(0)));
    };
    if args.ptr(1) == 0 || args.ptr(2) == 0 {
        return error(c::MPI_ERR_ARG, "`logical_true` or `logical_false` is a null pointer");
    }
    cx.memory().write(u64::from(args.ptr(1)), &1_u128.to_le_bytes()[..size])?;
    cx.memory().write(u64::from(args.ptr(2)), &0_u128.to_le_bytes()[..size])?;
    cx.memory().write_i32(args.ptr(3), 1)
}

/// The standard lets a program describe its Fortran compiler only if the library knows none.
fn fortran_is_fixed() -> Result<()> {
    error(c::MPI_ERR_ABI, "the properties of the Fortran types are already set")
}
