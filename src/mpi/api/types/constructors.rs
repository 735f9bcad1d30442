//! Handlers for the datatype constructors.

use super::{TypeEntry, write_output};
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::error::{MpiError, Result, error};
use crate::types::{
    BasicType, DarrayArgs, Datatype, MAX_STORED_ARGUMENTS, SubarrayArgs, TypeRecipe, find_f90,
};

pub(super) fn contiguous(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    derive_from_arg(cx, args, TypeRecipe::Contiguous { count: checked_count(args.int(0))? }, 1)
}

pub(super) fn vector(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (count, length, stride) = (checked_count(args.int(0))?, args.int(1), args.int(2));
    derive_from_arg(cx, args, TypeRecipe::Vector { count, length, stride }, 3)
}

pub(super) fn hvector(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (count, length, stride) = (checked_count(args.int(0))?, args.int(1), args.int(2));
    derive_from_arg(cx, args, TypeRecipe::Hvector { count, length, stride }, 3)
}

pub(super) fn indexed(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (lengths, displacements) = (read_counts(cx, args, 1, 0)?, read_counts(cx, args, 2, 0)?);
    derive_from_arg(cx, args, TypeRecipe::Indexed { lengths, displacements }, 3)
}

pub(super) fn hindexed(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (lengths, displacements) = (read_counts(cx, args, 1, 0)?, read_counts(cx, args, 2, 0)?);
    derive_from_arg(cx, args, TypeRecipe::Hindexed { lengths, displacements }, 3)
}

pub(super) fn indexed_block(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (length, displacements) = (args.int(1), read_counts(cx, args, 2, 0)?);
    derive_from_arg(cx, args, TypeRecipe::IndexedBlock { length, displacements }, 3)
}

pub(super) fn hindexed_block(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (length, displacements) = (args.int(1), read_counts(cx, args, 2, 0)?);
    derive_from_arg(cx, args, TypeRecipe::HindexedBlock { length, displacements }, 3)
}

pub(super) fn structure(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (lengths, displacements) = (read_counts(cx, args, 1, 0)?, read_counts(cx, args, 2, 0)?);
    let handles = read_array(cx, args.ptr(3), args.int(0), false)?;
    let resolve = |handle: &i64| super::any_datatype(cx, i32::try_from(*handle).unwrap_or(0));
    let components = handles.iter().map(resolve).collect::<Result<Vec<_>>>()?;
    insert(cx, args, TypeRecipe::Struct { lengths, displacements }, components, 4)
}

pub(super) fn subarray(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let sizes = read_counts(cx, args, 1, 0)?;
    let (subsizes, starts) = (read_counts(cx, args, 2, 0)?, read_counts(cx, args, 3, 0)?);
    let array = SubarrayArgs { sizes, subsizes, starts, order: args.i32(4) };
    derive_from_arg(cx, args, TypeRecipe::Subarray(array), 5)
}

pub(super) fn darray(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let dimensions = args.int(2);
    let array = DarrayArgs {
        size: args.i32(0),
        rank: args.i32(1),
        gsizes: read_counts(cx, args, 3, 2)?,
        distribs: read_array(cx, args.ptr(4), dimensions, false)?,
        dargs: read_array(cx, args.ptr(5), dimensions, false)?,
        psizes: read_array(cx, args.ptr(6), dimensions, false)?,
        order: args.i32(7),
    };
    derive_from_arg(cx, args, TypeRecipe::Darray(array), 8)
}

pub(super) fn resized(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let component = super::any_datatype(cx, args.i32(0))?;
    let recipe = TypeRecipe::Resized { lb: args.int(1), extent: args.int(2) };
    insert(cx, args, recipe, vec![component], 3)
}

pub(super) fn f90_real(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    f90_type(cx, TypeRecipe::F90Real { p: args.i32(0), r: args.i32(1) }, args.ptr(2))
}

pub(super) fn f90_complex(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    f90_type(cx, TypeRecipe::F90Complex { p: args.i32(0), r: args.i32(1) }, args.ptr(2))
}

pub(super) fn f90_integer(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    f90_type(cx, TypeRecipe::F90Integer { r: args.i32(0) }, args.ptr(1))
}

/// Repeated calls with the same arguments return the same handle, which cannot be freed.
fn f90_type(cx: &mut CallContext<'_>, recipe: TypeRecipe, address: u32) -> Result<()> {
    let key = match recipe {
        TypeRecipe::F90Real { p, r } | TypeRecipe::F90Complex { p, r } => (recipe.combiner(), p, r),
        TypeRecipe::F90Integer { r } => (recipe.combiner(), 0, r),
        _ => return error(c::MPI_ERR_INTERN, "the constructor is not that of a Fortran type"),
    };
    if find_f90(&recipe).is_none() {
        return error(c::MPI_ERR_ARG, "no Fortran type has the requested precision and range");
    }
    let types = &mut cx.rank().types;
    let handle = match types.f90.get(&key) {
        Some(handle) => *handle,
        None => {
            let datatype = Datatype::derive(recipe, Vec::new(), false, &types.budget)?;
            let entry = TypeEntry { permanent: true, ..TypeEntry::new(datatype, true) };
            let handle = types.insert(entry)?;
            types.f90.insert(key, handle);
            handle
        }
    };
    write_output(cx, address, i64::from(handle), false)
}

pub(super) fn match_size(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handles: &[i32] = match args.i32(0) {
        c::MPI_TYPECLASS_INTEGER => {
            &[c::MPI_INTEGER1, c::MPI_INTEGER2, c::MPI_INTEGER4, c::MPI_INTEGER8, c::MPI_INTEGER16]
        }
        c::MPI_TYPECLASS_REAL => &[c::MPI_REAL2, c::MPI_REAL4, c::MPI_REAL8, c::MPI_REAL16],
        c::MPI_TYPECLASS_COMPLEX => {
            &[c::MPI_COMPLEX4, c::MPI_COMPLEX8, c::MPI_COMPLEX16, c::MPI_COMPLEX32]
        }
        class => return error(c::MPI_ERR_ARG, format!("invalid type class {class}")),
    };
    let size = u64::try_from(args.int(1)).ok();
    let fits = |handle: &&i32| BasicType::from_handle(**handle).map(BasicType::size) == size;
    match handles.iter().find(fits) {
        Some(handle) => write_output(cx, args.ptr(2), i64::from(*handle), false),
        None => {
            error(c::MPI_ERR_ARG, format!("no datatype of this class has size {}", args.int(1)))
        }
    }
}

pub(super) fn value_index(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let value = super::any_datatype(cx, args.i32(0))?.as_predefined();
    let index = super::any_datatype(cx, args.i32(1))?.as_predefined();
    let pair = value.zip(index).and_then(|(value, index)| BasicType::pair_of(value, index));
    let handle = pair.map_or(c::MPI_DATATYPE_NULL, BasicType::handle);
    write_output(cx, args.ptr(2), i64::from(handle), false)
}

/// Derives a datatype from the one at argument `old_index`. The next argument receives the new
/// handle.
fn derive_from_arg(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    recipe: TypeRecipe,
    old_index: usize,
) -> Result<()> {
    let component = super::any_datatype(cx, args.i32(old_index))?;
    insert(cx, args, recipe, vec![component], old_index + 1)
}

fn insert(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    recipe: TypeRecipe,
    components: Vec<Datatype>,
    output_index: usize,
) -> Result<()> {
    let types = &mut cx.rank().types;
    let datatype = Datatype::derive(recipe, components, args.large, &types.budget)?;
    let handle = types.insert(TypeEntry::new(datatype, false))?;
    write_output(cx, args.ptr(output_index), i64::from(handle), false)
}

fn checked_count(count: i64) -> Result<i64> {
    match count {
        0.. => Ok(count),
        _ => error(c::MPI_ERR_COUNT, format!("invalid count {count}")),
    }
}

/// Reads an array of counts, whose length is the argument at `len_index`. Its elements have 64 bits
/// in a large-count function.
fn read_counts(
    cx: &CallContext<'_>,
    args: &CallArguments,
    index: usize,
    len_index: usize,
) -> Result<Vec<i64>> {
    read_array(cx, args.ptr(index), args.int(len_index), args.large)
}

fn read_array(cx: &CallContext<'_>, address: u32, len: i64, wide: bool) -> Result<Vec<i64>> {
    let len = checked_count(len)?;
    match usize::try_from(len) {
        Ok(0) => Ok(Vec::new()),
        // A longer array would exceed the type budget, so reject it before allocating.
        Ok(len) if len as u64 <= MAX_STORED_ARGUMENTS => {
            match cx.memory().read_array(address, len, wide) {
                Err(MpiError::Mpi(_, reason)) => {
                    error(c::MPI_ERR_ARG, format!("invalid array: {reason}"))
                }
                read => read,
            }
        }
        _ => error(
            c::MPI_ERR_NO_MEM,
            format!("{len} blocks exceed the limit of {MAX_STORED_ARGUMENTS}"),
        ),
    }
}
