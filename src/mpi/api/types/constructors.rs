//! Handlers for the datatype constructors.

use super::{TypeEntry, write_output};
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::types::{
    BasicType, DarrayArgs, Datatype, MAX_STORED_ARGUMENTS, SubarrayArgs, TypeRecipe, find_f90,
};

pub fn contiguous(cx: &mut CallContext<'_>, args: MPI_Type_contiguous) -> Result<()> {
    let recipe = TypeRecipe::Contiguous { count: checked_count(args.count)? };
    derive(cx, recipe, args.oldtype, args.newtype, args.large)
}

pub fn vector(cx: &mut CallContext<'_>, args: MPI_Type_vector) -> Result<()> {
    let (count, length, stride) = (checked_count(args.count)?, args.blocklength, args.stride);
    let recipe = TypeRecipe::Vector { count, length, stride };
    derive(cx, recipe, args.oldtype, args.newtype, args.large)
}

pub fn hvector(cx: &mut CallContext<'_>, args: MPI_Type_create_hvector) -> Result<()> {
    let (count, length, stride) = (checked_count(args.count)?, args.blocklength, args.stride);
    let recipe = TypeRecipe::Hvector { count, length, stride };
    derive(cx, recipe, args.oldtype, args.newtype, args.large)
}

pub fn indexed(cx: &mut CallContext<'_>, args: MPI_Type_indexed) -> Result<()> {
    let lengths = read_array(cx, args.array_of_blocklengths, args.count, args.large)?;
    let displacements = read_array(cx, args.array_of_displacements, args.count, args.large)?;
    let recipe = TypeRecipe::Indexed { lengths, displacements };
    derive(cx, recipe, args.oldtype, args.newtype, args.large)
}

pub fn hindexed(cx: &mut CallContext<'_>, args: MPI_Type_create_hindexed) -> Result<()> {
    let lengths = read_array(cx, args.array_of_blocklengths, args.count, args.large)?;
    let displacements = read_offsets(cx, args.array_of_displacements, args.count, args.large)?;
    let recipe = TypeRecipe::Hindexed { lengths, displacements };
    derive(cx, recipe, args.oldtype, args.newtype, args.large)
}

pub fn indexed_block(cx: &mut CallContext<'_>, args: MPI_Type_create_indexed_block) -> Result<()> {
    let displacements = read_array(cx, args.array_of_displacements, args.count, args.large)?;
    let recipe = TypeRecipe::IndexedBlock { length: args.blocklength, displacements };
    derive(cx, recipe, args.oldtype, args.newtype, args.large)
}

pub fn hindexed_block(
    cx: &mut CallContext<'_>,
    args: MPI_Type_create_hindexed_block,
) -> Result<()> {
    let displacements = read_offsets(cx, args.array_of_displacements, args.count, args.large)?;
    let recipe = TypeRecipe::HindexedBlock { length: args.blocklength, displacements };
    derive(cx, recipe, args.oldtype, args.newtype, args.large)
}

pub fn structure(cx: &mut CallContext<'_>, args: MPI_Type_create_struct) -> Result<()> {
    let lengths = read_array(cx, args.array_of_blocklengths, args.count, args.large)?;
    let displacements = read_offsets(cx, args.array_of_displacements, args.count, args.large)?;
    let handles = read_array(cx, args.array_of_types, args.count, false)?;
    let resolve = |handle: &i64| super::any_datatype(cx, i32::try_from(*handle).unwrap_or(0));
    let components = handles.iter().map(resolve).collect::<Result<Vec<_>>>()?;
    insert(cx, TypeRecipe::Struct { lengths, displacements }, components, args.newtype, args.large)
}

pub fn subarray(cx: &mut CallContext<'_>, args: MPI_Type_create_subarray) -> Result<()> {
    let sizes = read_array(cx, args.array_of_sizes, args.ndims.into(), args.large)?;
    let subsizes = read_array(cx, args.array_of_subsizes, args.ndims.into(), args.large)?;
    let starts = read_array(cx, args.array_of_starts, args.ndims.into(), args.large)?;
    let array = SubarrayArgs { sizes, subsizes, starts, order: args.order };
    let recipe = TypeRecipe::Subarray(array);
    derive(cx, recipe, args.oldtype, args.newtype, args.large)
}

pub fn darray(cx: &mut CallContext<'_>, args: MPI_Type_create_darray) -> Result<()> {
    let dimensions = i64::from(args.ndims);
    let array = DarrayArgs {
        size: args.size,
        rank: args.rank,
        gsizes: read_array(cx, args.array_of_gsizes, dimensions, args.large)?,
        distribs: read_array(cx, args.array_of_distribs, dimensions, false)?,
        dargs: read_array(cx, args.array_of_dargs, dimensions, false)?,
        psizes: read_array(cx, args.array_of_psizes, dimensions, false)?,
        order: args.order,
    };
    let recipe = TypeRecipe::Darray(array);
    derive(cx, recipe, args.oldtype, args.newtype, args.large)
}

pub fn resized(cx: &mut CallContext<'_>, args: MPI_Type_create_resized) -> Result<()> {
    let component = super::any_datatype(cx, args.oldtype)?;
    let recipe = TypeRecipe::Resized { lb: args.lb, extent: args.extent };
    insert(cx, recipe, vec![component], args.newtype, args.large)
}

pub fn f90_real(cx: &mut CallContext<'_>, args: MPI_Type_create_f90_real) -> Result<()> {
    f90_type(cx, TypeRecipe::F90Real { p: args.p, r: args.r }, args.newtype)
}

pub fn f90_complex(cx: &mut CallContext<'_>, args: MPI_Type_create_f90_complex) -> Result<()> {
    f90_type(cx, TypeRecipe::F90Complex { p: args.p, r: args.r }, args.newtype)
}

pub fn f90_integer(cx: &mut CallContext<'_>, args: MPI_Type_create_f90_integer) -> Result<()> {
    f90_type(cx, TypeRecipe::F90Integer { r: args.r }, args.newtype)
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

pub fn match_size(cx: &mut CallContext<'_>, args: MPI_Type_match_size) -> Result<()> {
    let handles: &[i32] = match args.typeclass {
        c::MPI_TYPECLASS_INTEGER => {
            &[c::MPI_INTEGER1, c::MPI_INTEGER2, c::MPI_INTEGER4, c::MPI_INTEGER8, c::MPI_INTEGER16]
        }
        c::MPI_TYPECLASS_REAL => &[c::MPI_REAL2, c::MPI_REAL4, c::MPI_REAL8, c::MPI_REAL16],
        c::MPI_TYPECLASS_COMPLEX => {
            &[c::MPI_COMPLEX4, c::MPI_COMPLEX8, c::MPI_COMPLEX16, c::MPI_COMPLEX32]
        }
        class => return error(c::MPI_ERR_ARG, format!("invalid type class {class}")),
    };
    let size = u64::try_from(args.size).ok();
    let fits = |handle: &&i32| BasicType::from_handle(**handle).map(BasicType::size) == size;
    match handles.iter().find(fits) {
        Some(handle) => write_output(cx, args.datatype, i64::from(*handle), false),
        None => error(c::MPI_ERR_ARG, format!("no datatype of this class has size {}", args.size)),
    }
}

pub fn value_index(cx: &mut CallContext<'_>, args: MPI_Type_get_value_index) -> Result<()> {
    let value = super::any_datatype(cx, args.value_type)?.as_predefined();
    let index = super::any_datatype(cx, args.index_type)?.as_predefined();
    let pair = value.zip(index).and_then(|(value, index)| BasicType::pair_of(value, index));
    let handle = pair.map_or(c::MPI_DATATYPE_NULL, BasicType::handle);
    write_output(cx, args.pair_type, i64::from(handle), false)
}

/// Derives a datatype from `oldtype`, and writes its handle to `newtype`.
fn derive(
    cx: &mut CallContext<'_>,
    recipe: TypeRecipe,
    oldtype: i32,
    newtype: u32,
    large: bool,
) -> Result<()> {
    let component = super::any_datatype(cx, oldtype)?;
    insert(cx, recipe, vec![component], newtype, large)
}

fn insert(
    cx: &mut CallContext<'_>,
    recipe: TypeRecipe,
    components: Vec<Datatype>,
    newtype: u32,
    large: bool,
) -> Result<()> {
    let types = &mut cx.rank().types;
    let datatype = Datatype::derive(recipe, components, large, &types.budget)?;
    let handle = types.insert(TypeEntry::new(datatype, false))?;
    write_output(cx, newtype, i64::from(handle), false)
}

fn checked_count(count: i64) -> Result<i64> {
    match count {
        0.. => Ok(count),
        _ => error(c::MPI_ERR_COUNT, format!("invalid count {count}")),
    }
}

/// Reads displacements in bytes, which are `MPI_Aint` unless the function takes large counts.
fn read_offsets(cx: &CallContext<'_>, address: u32, len: i64, large: bool) -> Result<Vec<i64>> {
    read_array(cx, address, len, large || cx.is_lp64())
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
