//! Builds derived datatypes from their constructor arguments.

use super::map::{MapBlock, MapJoiner, TypeMap};
use super::{
    BasicType, Datatype, DatatypeInner, MAX_DEPTH, MAX_NUMBERS, TypeBudget, TypeHold, TypeRecipe,
};
use crate::mpi::constants as c;
use crate::mpi::error::{MpiError, Result, error};

/// The fixed amount that each datatype charges to the budget, in addition to its arguments.
const OWN: u64 = 16;

impl Datatype {
    /// Creates a derived datatype. `large` records that a large-count (`_c`) function was used.
    pub fn make(
        recipe: TypeRecipe,
        parts: Vec<Self>,
        large: bool,
        budget: &TypeBudget,
    ) -> Result<Self> {
        let depth = 1 + parts.iter().map(|part| part.depth).max().unwrap_or(0);
        if depth > MAX_DEPTH {
            let why = format!("the datatype is nested more than {MAX_DEPTH} levels deep");
            return error(c::MPI_ERR_NO_MEM, why);
        }
        let cost = OWN + recipe.len() as u64 + parts.len() as u64;
        let Some(share) = budget.take(cost) else {
            let why = format!(
                "the datatypes of this rank exceed the limit of {MAX_NUMBERS} constructor \
                 arguments; free those that are unused"
            );
            return error(c::MPI_ERR_NO_MEM, why);
        };
        let map = map(&recipe, &parts)?;
        let (size, extent) = (map.signature.bytes, map.extent());
        let _share = Some(share);
        let made =
            DatatypeInner { map, size, extent, named: None, recipe, parts, large, depth, _share };
        Ok(Self(TypeHold::Made(made.into())))
    }
}

fn map(recipe: &TypeRecipe, parts: &[Datatype]) -> Result<TypeMap> {
    let old = || match parts.first() {
        Some(part) => Ok(&part.map),
        None => error(c::MPI_ERR_TYPE, "the constructor has no input datatype"),
    };
    match recipe {
        TypeRecipe::Named | TypeRecipe::Dup => old().cloned(),
        TypeRecipe::Contiguous { count: n } => old()?.repeated(count(*n)?, old()?.extent()),
        TypeRecipe::Vector { count: n, length, stride } => {
            let stride = old()?.extent().checked_mul(*stride).ok_or_else(too_far)?;
            vector(old()?, *n, *length, stride)
        }
        TypeRecipe::Hvector { count: n, length, stride } => vector(old()?, *n, *length, *stride),
        TypeRecipe::Indexed { lengths, at } => blocks(old()?, lengths, at, old()?.extent()),
        TypeRecipe::Hindexed { lengths, at } => blocks(old()?, lengths, at, 1),
        TypeRecipe::IndexedBlock { length, at } => {
            equal_blocks(old()?, *length, at, old()?.extent())
        }
        TypeRecipe::HindexedBlock { length, at } => equal_blocks(old()?, *length, at, 1),
        TypeRecipe::Struct { lengths, at } => {
            let mut all = MapJoiner::default();
            for ((part, n), at) in parts.iter().zip(lengths).zip(at) {
                all.push(&part.map, &MapBlock::of(&part.map, length(*n)?)?, *at)?;
            }
            Ok(all.finish())
        }
        TypeRecipe::Subarray(array) => array.map(old()?),
        TypeRecipe::Darray(array) => array.map(old()?),
        TypeRecipe::Resized { lb, extent } => old()?.resized(*lb, *extent),
        TypeRecipe::F90Real { .. }
        | TypeRecipe::F90Complex { .. }
        | TypeRecipe::F90Integer { .. } => match find_f90(recipe) {
            Some(basic) => Ok(TypeMap::basic(basic)),
            None => error(c::MPI_ERR_ARG, "no Fortran type has the requested precision and range"),
        },
    }
}

fn vector(old: &TypeMap, n: i64, blocklength: i64, stride: i64) -> Result<TypeMap> {
    let block = old.repeated(length(blocklength)?, old.extent())?;
    block.repeated(count(n)?, stride)
}

fn blocks(old: &TypeMap, lengths: &[i64], at: &[i64], unit: i64) -> Result<TypeMap> {
    let mut all = MapJoiner::default();
    let mut block = MapBlock::of(old, 0)?;
    for (n, at) in lengths.iter().zip(at) {
        let n = length(*n)?;
        // Consecutive blocks of the same length share one layout.
        if block.count != n {
            block = MapBlock::of(old, n)?;
        }
        all.push(old, &block, at.checked_mul(unit).ok_or_else(too_far)?)?;
    }
    Ok(all.finish())
}

fn equal_blocks(old: &TypeMap, blocklength: i64, at: &[i64], unit: i64) -> Result<TypeMap> {
    let mut all = MapJoiner::default();
    let block = MapBlock::of(old, length(blocklength)?)?;
    for at in at {
        all.push(old, &block, at.checked_mul(unit).ok_or_else(too_far)?)?;
    }
    Ok(all.finish())
}

fn count(n: i64) -> Result<u64> {
    u64::try_from(n).map_err(|_| MpiError::new(c::MPI_ERR_COUNT, format!("invalid count {n}")))
}

fn length(n: i64) -> Result<u64> {
    u64::try_from(n).map_err(|_| MpiError::arg(format!("invalid block length {n}")))
}

fn too_far() -> MpiError {
    MpiError::arg("a displacement is too large")
}

/// Returns the smallest predefined type with the requested decimal precision and exponent range.
/// For real and complex types, one of the two may be `MPI_UNDEFINED`.
pub fn find_f90(recipe: &TypeRecipe) -> Option<BasicType> {
    let within = |asked: i32, most: i32| asked == c::MPI_UNDEFINED || (0..=most).contains(&asked);
    let real = |p: i32, r: i32, handles: [i32; 3]| {
        let asked = p != c::MPI_UNDEFINED || r != c::MPI_UNDEFINED;
        let sizes = [(6, 37), (15, 307), (33, 4931)].into_iter().zip(handles);
        let mut fit = sizes.filter(|((digits, range), _)| within(p, *digits) && within(r, *range));
        fit.next().filter(|_| asked).and_then(|(_, handle)| BasicType::of(handle))
    };
    match *recipe {
        TypeRecipe::F90Real { p, r } => real(p, r, [c::MPI_REAL4, c::MPI_REAL8, c::MPI_REAL16]),
        TypeRecipe::F90Complex { p, r } => {
            real(p, r, [c::MPI_COMPLEX8, c::MPI_COMPLEX16, c::MPI_COMPLEX32])
        }
        TypeRecipe::F90Integer { r } => {
            let sizes = [
                (2, c::MPI_INTEGER1),
                (4, c::MPI_INTEGER2),
                (9, c::MPI_INTEGER4),
                (18, c::MPI_INTEGER8),
                (38, c::MPI_INTEGER16),
            ];
            let fit = sizes.into_iter().find(|(digits, _)| (0..=*digits).contains(&r));
            fit.and_then(|(_, handle)| BasicType::of(handle))
        }
        _ => None,
    }
}
