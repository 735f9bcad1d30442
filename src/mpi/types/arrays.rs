//! The type maps of `MPI_Type_create_subarray` and `MPI_Type_create_darray`.

use super::map::{MapBlock, MapJoiner, TypeMap};
use super::recipe::{DarrayArgs, SubarrayArgs};
use crate::mpi::constants as c;
use crate::mpi::error::{MpiError, Result, error};

/// The indices selected in one dimension: `full_blocks` blocks of `length` elements, starting at
/// `start` and `stride` apart, followed by one partial block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct DimensionPart {
    start: i64,
    length: i64,
    full: i64,
    stride: i64,
    /// The length of the partial block.
    rest: i64,
}

impl SubarrayArgs {
    pub fn map(&self, old: &TypeMap) -> Result<TypeMap> {
        if self.sizes.is_empty() {
            return error(c::MPI_ERR_ARG, "an array must have at least one dimension");
        }
        let mut taken = Vec::with_capacity(self.sizes.len());
        for ((size, subsize), start) in self.sizes.iter().zip(&self.subsizes).zip(&self.starts) {
            if *size < 1 || !(1..=*size).contains(subsize) {
                let why = format!("invalid subsize {subsize} for a dimension of size {size}");
                return error(c::MPI_ERR_ARG, why);
            }
            if !(0..=size - subsize).contains(start) {
                let why = format!("start {start} is out of range for subsize {subsize} of {size}");
                return error(c::MPI_ERR_ARG, why);
            }
            taken.push(DimensionPart {
                start: *start,
                length: *subsize,
                full: 1,
                ..DimensionPart::default()
            });
        }
        array(old, &self.sizes, &taken, self.order)
    }
}

impl DarrayArgs {
    /// Builds the type map of the elements that the process owns.
    pub fn map(&self, old: &TypeMap) -> Result<TypeMap> {
        if self.gsizes.is_empty() {
            return error(c::MPI_ERR_ARG, "an array must have at least one dimension");
        }
        let product = self.psizes.iter().try_fold(1_i64, |all, each| match each {
            1.. => all.checked_mul(*each),
            _ => None,
        });
        if self.size < 1 || product != Some(i64::from(self.size)) {
            let why =
                format!("`array_of_psizes` does not describe a process grid of size {}", self.size);
            return error(c::MPI_ERR_ARG, why);
        }
        if !(0..self.size).contains(&self.rank) {
            let why =
                format!("invalid rank {} for a process grid of size {}", self.rank, self.size);
            return error(c::MPI_ERR_ARG, why);
        }
        // The process grid is always in row-major order.
        let (mut rank, mut below) = (i64::from(self.rank), i64::from(self.size));
        let mut taken = Vec::with_capacity(self.gsizes.len());
        for (dimension, processes) in self.psizes.iter().enumerate() {
            below /= processes;
            taken.push(self.taken(dimension, rank / below, *processes)?);
            rank %= below;
        }
        array(old, &self.gsizes, &taken, self.order)
    }

    fn taken(&self, dimension: usize, place: i64, processes: i64) -> Result<DimensionPart> {
        let of = |array: &[i64]| array.get(dimension).copied().unwrap_or(0);
        let (size, darg) = (of(&self.gsizes), of(&self.dargs));
        if size < 1 {
            return error(c::MPI_ERR_ARG, format!("invalid dimension size {size}"));
        }
        let default = darg == i64::from(c::MPI_DISTRIBUTE_DFLT_DARG);
        let kind = i32::try_from(of(&self.distribs)).unwrap_or(0);
        match kind {
            c::MPI_DISTRIBUTE_NONE if processes == 1 => {
                Ok(DimensionPart { length: size, full: 1, ..DimensionPart::default() })
            }
            c::MPI_DISTRIBUTE_NONE => {
                error(c::MPI_ERR_ARG, "MPI_DISTRIBUTE_NONE requires a process count of 1")
            }
            c::MPI_DISTRIBUTE_BLOCK => {
                let least = size / processes + i64::from(size % processes != 0);
                let length = if default { least } else { darg };
                if length < least {
                    let why = format!("block size {length} does not cover dimension size {size}");
                    return error(c::MPI_ERR_ARG, why);
                }
                let start = length.checked_mul(place).unwrap_or(size).min(size);
                let length = length.min(size - start);
                Ok(DimensionPart { start, length, full: 1, ..DimensionPart::default() })
            }
            c::MPI_DISTRIBUTE_CYCLIC => {
                let length = if default { 1 } else { darg };
                if length < 1 {
                    return error(c::MPI_ERR_ARG, format!("invalid block size {length}"));
                }
                cyclic(size, length, place, processes)
                    .ok_or_else(|| MpiError::arg("the block size is too large"))
            }
            _ => error(c::MPI_ERR_ARG, format!("invalid distribution {kind}")),
        }
    }
}

fn cyclic(size: i64, length: i64, place: i64, processes: i64) -> Option<DimensionPart> {
    let (start, stride) = (length.checked_mul(place)?, length.checked_mul(processes)?);
    if start >= size {
        return Some(DimensionPart::default());
    }
    let full = match size - start - length {
        room @ 0.. => room / stride + 1,
        _ => 0,
    };
    let next = start.checked_add(full.checked_mul(stride)?)?;
    let rest = (size - next).clamp(0, length);
    Some(DimensionPart { start, length, full, stride, rest })
}

/// Builds the type map of a selection from an array with the given sizes.
fn array(old: &TypeMap, sizes: &[i64], taken: &[DimensionPart], order: i32) -> Result<TypeMap> {
    let too_large = || MpiError::arg("the array is too large");
    let mut dimensions: Vec<(i64, DimensionPart)> =
        sizes.iter().copied().zip(taken.iter().copied()).collect();
    match order {
        c::MPI_ORDER_C => dimensions.reverse(),
        c::MPI_ORDER_FORTRAN => {}
        _ => return error(c::MPI_ERR_ARG, format!("invalid array order {order}")),
    }
    let mut map = old.clone();
    let mut pitch = old.extent();
    for (size, taken) in dimensions {
        let at = |place: i64| pitch.checked_mul(place).ok_or_else(too_large);
        let run = |length: i64| map.repeated(u64::try_from(length).unwrap_or(0), pitch);
        let full = run(taken.length)?;
        let full = full.repeated(u64::try_from(taken.full).unwrap_or(0), at(taken.stride)?)?;
        let mut all = MapJoiner::default();
        all.push(&full, &MapBlock::of(&full, 1)?, at(taken.start)?)?;
        if taken.rest > 0 {
            let rest = run(taken.rest)?;
            let behind = taken.full.checked_mul(taken.stride).ok_or_else(too_large)?;
            all.push(&rest, &MapBlock::of(&rest, 1)?, at(taken.start + behind)?)?;
        }
        pitch = at(size)?;
        map = all.finish();
    }
    map.resized(0, pitch)
}
