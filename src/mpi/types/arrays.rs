//! The type maps of `MPI_Type_create_subarray` and `MPI_Type_create_darray`.

use super::map::{TypeMap, TypeMapBlock, TypeMapBuilder};
use super::recipe::{DarrayArgs, SubarrayArgs};
use crate::constants as c;
use crate::error::{MpiError, Result, error};

/// The indices selected in one dimension: `full_blocks` blocks of `length` elements, starting at
/// `start` and `stride` apart, followed by one partial block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct DimensionSelection {
    start: i64,
    length: i64,
    full_blocks: i64,
    stride: i64,
    /// The length of the partial block.
    partial_length: i64,
}

impl SubarrayArgs {
    pub fn type_map(&self, old: &TypeMap) -> Result<TypeMap> {
        if self.sizes.is_empty() {
            return error(c::MPI_ERR_ARG, "an array must have at least one dimension");
        }
        let mut selection = Vec::with_capacity(self.sizes.len());
        for ((size, subsize), start) in self.sizes.iter().zip(&self.subsizes).zip(&self.starts) {
            if *size < 1 || !(1..=*size).contains(subsize) {
                let reason = format!("invalid subsize {subsize} for a dimension of size {size}");
                return error(c::MPI_ERR_ARG, reason);
            }
            if !(0..=size - subsize).contains(start) {
                let reason =
                    format!("start {start} is out of range for subsize {subsize} of {size}");
                return error(c::MPI_ERR_ARG, reason);
            }
            selection.push(DimensionSelection {
                start: *start,
                length: *subsize,
                full_blocks: 1,
                ..DimensionSelection::default()
            });
        }
        selection_map(old, &self.sizes, &selection, self.order)
    }
}

impl DarrayArgs {
    /// Builds the type map of the elements that the process owns.
    pub fn type_map(&self, old: &TypeMap) -> Result<TypeMap> {
        if self.gsizes.is_empty() {
            return error(c::MPI_ERR_ARG, "an array must have at least one dimension");
        }
        let product = self.psizes.iter().try_fold(1_i64, |all, each| match each {
            1.. => all.checked_mul(*each),
            _ => None,
        });
        if self.size < 1 || product != Some(i64::from(self.size)) {
            let reason =
                format!("`array_of_psizes` does not describe a process grid of size {}", self.size);
            return error(c::MPI_ERR_ARG, reason);
        }
        if !(0..self.size).contains(&self.rank) {
            let reason =
                format!("invalid rank {} for a process grid of size {}", self.rank, self.size);
            return error(c::MPI_ERR_ARG, reason);
        }
        // The process grid is always in row-major order.
        let (mut rank, mut below) = (i64::from(self.rank), i64::from(self.size));
        let mut selection = Vec::with_capacity(self.gsizes.len());
        for (dimension, processes) in self.psizes.iter().enumerate() {
            below /= processes;
            selection.push(self.select(dimension, rank / below, *processes)?);
            rank %= below;
        }
        selection_map(old, &self.gsizes, &selection, self.order)
    }

    fn select(
        &self,
        dimension: usize,
        coordinate: i64,
        processes: i64,
    ) -> Result<DimensionSelection> {
        let of = |array: &[i64]| array.get(dimension).copied().unwrap_or(0);
        let (size, darg) = (of(&self.gsizes), of(&self.dargs));
        if size < 1 {
            return error(c::MPI_ERR_ARG, format!("invalid dimension size {size}"));
        }
        let default = darg == i64::from(c::MPI_DISTRIBUTE_DFLT_DARG);
        let kind = i32::try_from(of(&self.distribs)).unwrap_or(0);
        match kind {
            c::MPI_DISTRIBUTE_NONE if processes == 1 => Ok(DimensionSelection {
                length: size,
                full_blocks: 1,
                ..DimensionSelection::default()
            }),
            c::MPI_DISTRIBUTE_NONE => {
                error(c::MPI_ERR_ARG, "MPI_DISTRIBUTE_NONE requires a process count of 1")
            }
            c::MPI_DISTRIBUTE_BLOCK => {
                let min_length = size / processes + i64::from(size % processes != 0);
                let length = if default { min_length } else { darg };
                if length < min_length {
                    let reason =
                        format!("block size {length} does not cover dimension size {size}");
                    return error(c::MPI_ERR_ARG, reason);
                }
                let start = length.checked_mul(coordinate).unwrap_or(size).min(size);
                let length = length.min(size - start);
                Ok(DimensionSelection {
                    start,
                    length,
                    full_blocks: 1,
                    ..DimensionSelection::default()
                })
            }
            c::MPI_DISTRIBUTE_CYCLIC => {
                let length = if default { 1 } else { darg };
                if length < 1 {
                    return error(c::MPI_ERR_ARG, format!("invalid block size {length}"));
                }
                cyclic(size, length, coordinate, processes)
                    .ok_or_else(|| MpiError::arg("the block size is too large"))
            }
            _ => error(c::MPI_ERR_ARG, format!("invalid distribution {kind}")),
        }
    }
}

fn cyclic(size: i64, length: i64, coordinate: i64, processes: i64) -> Option<DimensionSelection> {
    let (start, stride) = (length.checked_mul(coordinate)?, length.checked_mul(processes)?);
    if start >= size {
        return Some(DimensionSelection::default());
    }
    let full_blocks = match size - start - length {
        remaining @ 0.. => remaining / stride + 1,
        _ => 0,
    };
    let next = start.checked_add(full_blocks.checked_mul(stride)?)?;
    let partial_length = (size - next).clamp(0, length);
    Some(DimensionSelection { start, length, full_blocks, stride, partial_length })
}

/// Builds the type map of a selection from an array with the given sizes.
fn selection_map(
    old: &TypeMap,
    sizes: &[i64],
    selection: &[DimensionSelection],
    order: i32,
) -> Result<TypeMap> {
    let too_large = || MpiError::arg("the array is too large");
    let mut dimensions: Vec<(i64, DimensionSelection)> =
        sizes.iter().copied().zip(selection.iter().copied()).collect();
    match order {
        c::MPI_ORDER_C => dimensions.reverse(),
        c::MPI_ORDER_FORTRAN => {}
        _ => return error(c::MPI_ERR_ARG, format!("invalid array order {order}")),
    }
    let mut map = old.clone();
    let mut pitch = old.extent();
    for (size, selection) in dimensions {
        let at = |coordinate: i64| pitch.checked_mul(coordinate).ok_or_else(too_large);
        let run = |length: i64| map.repeated(u64::try_from(length).unwrap_or(0), pitch);
        let full = run(selection.length)?;
        let full = full
            .repeated(u64::try_from(selection.full_blocks).unwrap_or(0), at(selection.stride)?)?;
        let mut all = TypeMapBuilder::default();
        all.push(&full, &TypeMapBlock::new(&full, 1)?, at(selection.start)?)?;
        if selection.partial_length > 0 {
            let rest = run(selection.partial_length)?;
            let partial_offset =
                selection.full_blocks.checked_mul(selection.stride).ok_or_else(too_large)?;
            all.push(&rest, &TypeMapBlock::new(&rest, 1)?, at(selection.start + partial_offset)?)?;
        }
        pitch = at(size)?;
        map = all.finish();
    }
    map.resized(0, pitch)
}
