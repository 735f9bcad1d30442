//! Builds derived datatypes from their constructor arguments.

use super::map::{TypeMap, TypeMapBlock, TypeMapBuilder};
use super::{
    BasicType, Datatype, DatatypeInner, DatatypeStorage, MAX_DEPTH, MAX_STORED_ARGUMENTS,
    TypeBudget, TypeRecipe,
};
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::image::{ImageReader, ImageWriter, InvalidImage, Persist, Restored};

/// The fixed amount that each datatype charges to the budget, in addition to its arguments.
const BASE_COST: u64 = 16;

impl Datatype {
    /// Creates a derived datatype. `large` records that a large-count (`_c`) function was used.
    pub fn derive(
        recipe: TypeRecipe,
        components: Vec<Self>,
        large: bool,
        budget: &TypeBudget,
    ) -> Result<Self> {
        let inner = DatatypeInner::derive(recipe, components, large, budget)?;
        Ok(Self(DatatypeStorage::Derived(inner.into())))
    }
}

impl DatatypeInner {
    fn derive(
        recipe: TypeRecipe,
        components: Vec<Datatype>,
        large: bool,
        budget: &TypeBudget,
    ) -> Result<Self> {
        let depth = 1 + components.iter().map(|component| component.depth).max().unwrap_or(0);
        if depth > MAX_DEPTH {
            let reason = format!("the datatype is nested more than {MAX_DEPTH} levels deep");
            return error(c::MPI_ERR_NO_MEM, reason);
        }
        let cost = BASE_COST + recipe.stored_len() as u64 + components.len() as u64;
        let Some(share) = budget.reserve(cost) else {
            let reason = format!(
                "the datatypes of this rank exceed the limit of {MAX_STORED_ARGUMENTS} constructor \
                 arguments; free those that are unused"
            );
            return error(c::MPI_ERR_NO_MEM, reason);
        };
        let map = build_map(&recipe, &components)?;
        let (size, extent) = (map.signature.bytes, map.extent());
        let _share = Some(share);
        Ok(Self {
            map,
            size,
            extent,
            predefined_type: None,
            recipe,
            components,
            large,
            depth,
            _share,
        })
    }
}

fn build_map(recipe: &TypeRecipe, components: &[Datatype]) -> Result<TypeMap> {
    let old = || match components.first() {
        Some(component) => Ok(&component.map),
        None => error(c::MPI_ERR_TYPE, "the constructor has no input datatype"),
    };
    match recipe {
        TypeRecipe::Named | TypeRecipe::Dup => old().cloned(),
        TypeRecipe::Contiguous { count: n } => old()?.repeated(checked_count(*n)?, old()?.extent()),
        TypeRecipe::Vector { count: n, length, stride } => {
            let stride = old()?.extent().checked_mul(*stride).ok_or_else(displacement_overflow)?;
            vector(old()?, *n, *length, stride)
        }
        TypeRecipe::Hvector { count: n, length, stride } => vector(old()?, *n, *length, *stride),
        TypeRecipe::Indexed { lengths, displacements } => {
            indexed_blocks(old()?, lengths, displacements, old()?.extent())
        }
        TypeRecipe::Hindexed { lengths, displacements } => {
            indexed_blocks(old()?, lengths, displacements, 1)
        }
        TypeRecipe::IndexedBlock { length, displacements } => {
            equal_blocks(old()?, *length, displacements, old()?.extent())
        }
        TypeRecipe::HindexedBlock { length, displacements } => {
            equal_blocks(old()?, *length, displacements, 1)
        }
        TypeRecipe::Struct { lengths, displacements } => {
            let mut joiner = TypeMapBuilder::default();
            for ((component, n), displacements) in components.iter().zip(lengths).zip(displacements)
            {
                joiner.push(
                    &component.map,
                    &TypeMapBlock::new(&component.map, checked_length(*n)?)?,
                    *displacements,
                )?;
            }
            Ok(joiner.finish())
        }
        TypeRecipe::Subarray(array) => array.type_map(old()?),
        TypeRecipe::Darray(array) => array.type_map(old()?),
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
    let block = old.repeated(checked_length(blocklength)?, old.extent())?;
    block.repeated(checked_count(n)?, stride)
}

fn indexed_blocks(old: &TypeMap, lengths: &[i64], at: &[i64], unit: i64) -> Result<TypeMap> {
    let mut joiner = TypeMapBuilder::default();
    let mut block = TypeMapBlock::new(old, 0)?;
    for (n, at) in lengths.iter().zip(at) {
        let n = checked_length(*n)?;
        // Consecutive blocks of the same length share one layout.
        if block.count != n {
            block = TypeMapBlock::new(old, n)?;
        }
        joiner.push(old, &block, at.checked_mul(unit).ok_or_else(displacement_overflow)?)?;
    }
    Ok(joiner.finish())
}

fn equal_blocks(old: &TypeMap, blocklength: i64, at: &[i64], unit: i64) -> Result<TypeMap> {
    let mut joiner = TypeMapBuilder::default();
    let block = TypeMapBlock::new(old, checked_length(blocklength)?)?;
    for at in at {
        joiner.push(old, &block, at.checked_mul(unit).ok_or_else(displacement_overflow)?)?;
    }
    Ok(joiner.finish())
}

fn checked_count(n: i64) -> Result<u64> {
    u64::try_from(n).map_err(|_| MpiError::new(c::MPI_ERR_COUNT, format!("invalid count {n}")))
}

fn checked_length(n: i64) -> Result<u64> {
    u64::try_from(n).map_err(|_| MpiError::arg(format!("invalid block length {n}")))
}

fn displacement_overflow() -> MpiError {
    MpiError::arg("a displacement is too large")
}

/// Returns the smallest predefined type with the requested decimal precision and exponent range.
/// For real and complex types, one of the two may be `MPI_UNDEFINED`.
pub fn find_f90(recipe: &TypeRecipe) -> Option<BasicType> {
    let within =
        |requested: i32, max: i32| requested == c::MPI_UNDEFINED || (0..=max).contains(&requested);
    let real = |p: i32, r: i32, handles: [i32; 3]| {
        let requested = p != c::MPI_UNDEFINED || r != c::MPI_UNDEFINED;
        let sizes = [(6, 37), (15, 307), (33, 4931)].into_iter().zip(handles);
        let mut fit = sizes.filter(|((digits, range), _)| within(p, *digits) && within(r, *range));
        fit.next().filter(|_| requested).and_then(|(_, handle)| BasicType::from_handle(handle))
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
            fit.and_then(|(_, handle)| BasicType::from_handle(handle))
        }
        _ => None,
    }
}

/// A derived datatype is constructed again from its arguments.
impl Persist for DatatypeInner {
    fn save(&self, image: &mut ImageWriter) {
        #[rustfmt::skip]
        let Self {
            recipe, components, large,
            // These are derived from the others.
            map: _, size: _, extent: _, predefined_type: _, depth: _, _share: _,
        } = self;
        image.write(recipe).write(components).write(large);
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        let (recipe, components, large) = image.read()?;
        Self::derive(recipe, components, large, &image.type_budget)
            .map_err(|_| InvalidImage("datatype"))
    }
}

impl Persist for Datatype {
    fn save(&self, image: &mut ImageWriter) {
        image.write(&self.predefined_type.map(BasicType::handle));
        if let DatatypeStorage::Derived(inner) = &self.0 {
            image.write(inner);
        }
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        match image.read()? {
            Some(handle) => Self::predefined(handle).ok_or(InvalidImage("datatype")),
            None => Ok(Self(DatatypeStorage::Derived(image.read()?))),
        }
    }
}
