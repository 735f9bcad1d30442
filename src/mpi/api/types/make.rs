//! Handlers for the datatype constructors.

use super::{TypeEntry, put};
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::error::{MpiError, Result, error};
use crate::mpi::types::{
    BasicType, DarrayArgs, Datatype, MAX_NUMBERS, SubarrayArgs, TypeRecipe, find_f90,
};

pub(super) fn contiguous(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    make(cx, args, TypeRecipe::Contiguous { count: count(args.int(0))? }, 1)
}

pub(super) fn vector(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (count, length, stride) = (count(args.int(0))?, args.int(1), args.int(2));
    make(cx, args, TypeRecipe::Vector { count, length, stride }, 3)
}

pub(super) fn hvector(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (count, length, stride) = (count(args.int(0))?, args.int(1), args.int(2));
    make(cx, args, TypeRecipe::Hvector { count, length, stride }, 3)
}

pub(super) fn indexed(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (lengths, at) = (counts(cx, args, 1, 0)?, counts(cx, args, 2, 0)?);
    make(cx, args, TypeRecipe::Indexed { lengths, at }, 3)
}

pub(super) fn hindexed(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (lengths, at) = (counts(cx, args, 1, 0)?, counts(cx, args, 2, 0)?);
    make(cx, args, TypeRecipe::Hindexed { lengths, at }, 3)
}

pub(super) fn indexed_block(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (length, at) = (args.int(1), counts(cx, args, 2, 0)?);
    make(cx, args, TypeRecipe::IndexedBlock { length, at }, 3)
}

pub(super) fn hindexed_block(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (length, at) = (args.int(1), counts(cx, args, 2, 0)?);
    make(cx, args, TypeRecipe::HindexedBlock { length, at }, 3)
}

pub(super) fn structure(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (lengths, at) = (counts(cx, args, 1, 0)?, counts(cx, args, 2, 0)?);
    let handles = array(cx, args.ptr(3), args.int(0), false)?;
    let of = |handle: &i64| super::any(cx, i32::try_from(*handle).unwrap_or(0));
    let parts = handles.iter().map(of).collect::<Result<Vec<_>>>()?;
    insert(cx, args, TypeRecipe::Struct { lengths, at }, parts, 4)
}

pub(super) fn subarray(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let sizes = counts(cx, args, 1, 0)?;
    let (subsizes, starts) = (counts(cx, args, 2, 0)?, counts(cx, args, 3, 0)?);
    let order = args.i32(4);
    make(cx, args, TypeRecipe::Subarray(SubarrayArgs { sizes, subsizes, starts, order }), 5)
}

pub(super) fn darray(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let dimensions = args.int(2);
    let array = DarrayArgs {
        size: args.i32(0),
        rank: args.i32(1),
        gsizes: counts(cx, args, 3, 2)?,
        distribs: array(cx, args.ptr(4), dimensions, false)?,
        dargs: array(cx, args.ptr(5), dimensions, false)?,
        psizes: array(cx, args.ptr(6), dimensions, false)?,
        order: args.i32(7),
    };
    make(cx, args, TypeRecipe::Darray(array), 8)
}

pub(super) fn resized(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let part = super::any(cx, args.i32(0))?;
    let recipe = TypeRecipe::Resized { lb: args.int(1), extent: args.int(2) };
    insert(cx, args, recipe, vec![part], 3)
}

pub(super) fn f90_real(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    f90(cx, TypeRecipe::F90Real { p: args.i32(0), r: args.i32(1) }, args.ptr(2))
}

pub(super) fn f90_complex(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    f90(cx, TypeRecipe::F90Complex { p: args.i32(0), r: args.i32(1) }, args.ptr(2))
}

pub(super) fn f90_integer(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    f90(cx, TypeRecipe::F90Integer { r: args.i32(0) }, args.ptr(1))
}

/// Repeated calls with the same arguments return the same handle, which cannot be freed.
fn f90(cx: &mut CallContext<'_>, recipe: TypeRecipe, at: u32) -> Result<()> {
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
            let datatype = Datatype::make(recipe, Vec::new(), false, &types.budget)?;
            let entry = TypeEntry { permanent: true, ..TypeEntry::new(datatype, true) };
            let handle = types.insert(entry)?;
            types.f90.insert(key, handle);
            handle
        }
    };
    put(cx, at, i64::from(handle), false)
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
    let fits = |handle: &&i32| BasicType::of(**handle).map(BasicType::size) == size;
    match handles.iter().find(fits) {
        Some(handle) => put(cx, args.ptr(2), i64::from(*handle), false),
        None => {
            error(c::MPI_ERR_ARG, format!("no datatype of this class has size {}", args.int(1)))
        }
    }
}

pub(super) fn value_index(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (value, index) = (super::any(cx, args.i32(0))?, super::any(cx, args.i32(1))?);
    let pair = value.named().zip(index.named()).and_then(|(v, i)| BasicType::pair_of(v, i));
    let handle = pair.map_or(c::MPI_DATATYPE_NULL, BasicType::handle);
    put(cx, args.ptr(2), i64::from(handle), false)
}

/// Derives a datatype from the one at argument `old_index`. The next argument receives the new
/// handle.
fn make(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    recipe: TypeRecipe,
    old: usize,
) -> Result<()> {
    let part = super::any(cx, args.i32(old))?;
    insert(cx, args, recipe, vec![part], old + 1)
}

fn insert(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    recipe: TypeRecipe,
    parts: Vec<Datatype>,
    new: usize,
) -> Result<()> {
    let types = &mut cx.rank().types;
    let datatype = Datatype::make(recipe, parts, args.large, &types.budget)?;
    let handle = types.insert(TypeEntry::new(datatype, false))?;
    put(cx, args.ptr(new), i64::from(handle), false)
}

fn count(count: i64) -> Result<i64> {
    match count {
        0.. => Ok(count),
        _ => error(c::MPI_ERR_COUNT, format!("invalid count {count}")),
    }
}

/// Reads an array of counts, whose length is the argument at `len_index`. Its elements have 64 bits
/// in a large-count function.
fn counts(cx: &CallContext<'_>, args: &CallArguments, at: usize, many: usize) -> Result<Vec<i64>> {
    array(cx, args.ptr(at), args.int(many), args.large)
}

fn array(cx: &CallContext<'_>, at: u32, many: i64, wide: bool) -> Result<Vec<i64>> {
    let many = count(many)?;
    match usize::try_from(many) {
        Ok(0) => Ok(Vec::new()),
        // A longer array would exceed the type budget, so reject it before allocating.
        Ok(many) if many as u64 <= MAX_NUMBERS => match cx.memory().read_array(at, many, wide) {
            Err(MpiError::Mpi(_, why)) => error(c::MPI_ERR_ARG, format!("invalid array: {why}")),
            read => read,
        },
        _ => error(c::MPI_ERR_NO_MEM, format!("{many} blocks exceed the limit of {MAX_NUMBERS}")),
    }
}
