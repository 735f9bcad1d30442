//! Queries of versions, the ABI and the processor name.

use crate::api::context::CallContext;
use crate::api::env::info;
use crate::api::handler::{HandlerTable, handlers};
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};

pub const TABLE: HandlerTable = handlers! {
    MPI_Get_version => Now(version),
    MPI_Get_library_version => Now(library_version),
    MPI_Get_processor_name => Now(processor_name),
    MPI_Get_hw_resource_info => Now(hw_resource_info),
    MPI_Abi_get_version => Now(abi_version),
    MPI_Abi_get_info => Now(abi_info),
    MPI_Abi_get_fortran_info => Now(fortran_info),
    MPI_Abi_set_fortran_info | MPI_Abi_set_fortran_booleans => Now(|_, _| fortran_is_fixed()),
    MPI_Abi_get_fortran_booleans => Now(fortran_booleans),
};

fn version(cx: &mut CallContext<'_>, args: MPI_Get_version) -> Result<()> {
    cx.memory().write_i32(args.version, c::MPI_VERSION)?;
    cx.memory().write_i32(args.subversion, c::MPI_SUBVERSION)
}

fn library_version(cx: &mut CallContext<'_>, args: MPI_Get_library_version) -> Result<()> {
    let text = format!("faasm {}, MPI 5.0", env!("CARGO_PKG_VERSION"));
    let capacity = c::MPI_MAX_LIBRARY_VERSION_STRING;
    cx.write_string_with_len(args.version, args.resultlen, text.as_bytes(), capacity)
}

fn processor_name(cx: &mut CallContext<'_>, args: MPI_Get_processor_name) -> Result<()> {
    let name = cx.rank().endpoint.node_name();
    cx.write_string_with_len(args.name, args.resultlen, name.as_bytes(), c::MPI_MAX_PROCESSOR_NAME)
}

/// Ranks are not bound to hardware resources, so the info object is empty.
fn hw_resource_info(cx: &mut CallContext<'_>, args: MPI_Get_hw_resource_info) -> Result<()> {
    info::write_info(cx, args.hw_info, info::InfoHints::new())
}

fn abi_version(cx: &mut CallContext<'_>, args: MPI_Abi_get_version) -> Result<()> {
    // With 8-byte pointers, handles are integers, which the standard's ABI does not allow.
    let (major, minor) =
        if cx.is_lp64() { (-1, -1) } else { (c::MPI_ABI_VERSION, c::MPI_ABI_SUBVERSION) };
    cx.memory().write_i32(args.abi_major, major)?;
    cx.memory().write_i32(args.abi_minor, minor)
}

fn abi_info(cx: &mut CallContext<'_>, args: MPI_Abi_get_info) -> Result<()> {
    let aint = cx.pointer_bytes().to_string();
    let sizes = [("mpi_aint_size", &*aint), ("mpi_count_size", "8"), ("mpi_offset_size", "8")];
    let hints = sizes.map(|(key, value)| (key.into(), value.into())).into();
    info::write_info(cx, args.info, hints)
}

/// The sizes of the default Fortran types.
const FORTRAN_SIZES: [(&str, &str); 4] =
    [("logical", "4"), ("integer", "4"), ("real", "4"), ("double_precision", "8")];
/// The optional Fortran datatypes, all of which are supported.
const FORTRAN_OPTIONAL_TYPES: &str = "logical1 logical2 logical4 logical8 logical16 integer1 \
    integer2 integer4 integer8 integer16 real2 real4 real8 real16 complex4 complex8 complex16 \
    complex32 double_complex";

fn fortran_info(cx: &mut CallContext<'_>, args: MPI_Abi_get_fortran_info) -> Result<()> {
    let sizes = FORTRAN_SIZES.map(|(name, size)| (format!("mpi_{name}_size"), size));
    let types = FORTRAN_OPTIONAL_TYPES.split(' ');
    let types = types.map(|name| (format!("mpi_{name}_supported"), "true"));
    let hints = sizes.into_iter().chain(types).map(|(key, value)| (key.into_bytes(), value.into()));
    info::write_info(cx, args.info, hints.collect())
}

/// `.TRUE.` is 1 and `.FALSE.` is 0, in a logical of any size.
fn fortran_booleans(cx: &mut CallContext<'_>, args: MPI_Abi_get_fortran_booleans) -> Result<()> {
    let Ok(size @ (1 | 2 | 4 | 8 | 16)) = usize::try_from(args.logical_size) else {
        return error(c::MPI_ERR_ARG, format!("no Fortran logical has size {}", args.logical_size));
    };
    if args.logical_true == 0 || args.logical_false == 0 {
        return error(c::MPI_ERR_ARG, "`logical_true` or `logical_false` is a null pointer");
    }
    cx.memory().write(u64::from(args.logical_true), &1_u128.to_le_bytes()[..size])?;
    cx.memory().write(u64::from(args.logical_false), &0_u128.to_le_bytes()[..size])?;
    cx.memory().write_i32(args.is_set, 1)
}

/// The standard lets a program describe its Fortran compiler only if the library knows none.
fn fortran_is_fixed() -> Result<()> {
    error(c::MPI_ERR_ABI, "the properties of the Fortran types are already set")
}
