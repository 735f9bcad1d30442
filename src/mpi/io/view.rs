//! File views. A view turns the bytes of a file that its tiled filetype selects into one stream.
//! *Positions* count etypes of that stream, and *offsets* count bytes of the file.

use super::representation::DataRepresentation;
use super::runs::RunCursor;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::image::{ImageReader, ImageWriter, InvalidImage, Persist, Restored};
use crate::types::{Datatype, TypeBudget};

/// Limits the offset of a tile, so that adding the bounds of a datatype cannot overflow.
const MAX_TILE_OFFSET: u128 = 1 << 62;

#[derive(Debug, Clone)]
pub struct FileView {
    pub displacement: i64,
    pub etype: Datatype,
    pub filetype: Datatype,
    /// The handles with which the etype and the filetype were set.
    pub handles: [i32; 2],
    pub representation: DataRepresentation,
    /// The filetype with the sizes that its elements have in the file.
    layout: Datatype,
    /// The size of an etype in the file.
    etype_size: u64,
}

impl Default for FileView {
    fn default() -> Self {
        Self {
            displacement: 0,
            etype: Datatype::byte(),
            filetype: Datatype::byte(),
            handles: [c::MPI_BYTE; 2],
            representation: DataRepresentation::Native,
            layout: Datatype::byte(),
            etype_size: 1,
        }
    }
}

impl FileView {
    /// Creates a view at displacement 0. The standard requires the displacements of a filetype to
    /// be in ascending order, but any order works here.
    pub fn new(
        [etype, filetype]: [Datatype; 2],
        handles: [i32; 2],
        representation: DataRepresentation,
        budget: &TypeBudget,
    ) -> Result<Self> {
        let etype_size = representation.file_layout(&etype, budget)?.size();
        let layout = representation.file_layout(&filetype, budget)?;
        if !layout.size().is_multiple_of(etype_size) {
            return error(c::MPI_ERR_ARG, "the filetype does not consist of whole etypes");
        }
        Ok(Self { displacement: 0, etype, filetype, handles, representation, layout, etype_size })
    }

    /// Whether the view selects no bytes, so that accesses transfer nothing.
    pub fn is_empty(&self) -> bool {
        self.layout.size() == 0
    }

    /// Returns the number of etypes in `len` bytes of file data.
    pub fn etypes_in(&self, len: u64) -> Result<u64> {
        if !len.is_multiple_of(self.etype_size) {
            return error(c::MPI_ERR_IO, "the buffer does not consist of whole etypes of the view");
        }
        Ok(len.checked_div(self.etype_size).unwrap_or(0))
    }

    /// Returns the byte of the stream at a position, after checking that the offsets of the `len`
    /// bytes from there are representable.
    pub fn stream_start(&self, position: u64, len: u64) -> Result<u64> {
        let too_large = || MpiError::arg(format!("offset {position} is too large for the view"));
        let start = position.checked_mul(self.etype_size).ok_or_else(too_large)?;
        let end = start.checked_add(len).filter(|end| i64::try_from(*end).is_ok());
        let tiles = end.ok_or_else(too_large)?.checked_div(self.layout.size()).unwrap_or(0);
        let reach = u128::from(tiles) * u128::from(self.layout.extent().unsigned_abs());
        match reach + u128::from(self.displacement.unsigned_abs()) <= MAX_TILE_OFFSET {
            true => Ok(start),
            false => Err(too_large()),
        }
    }

    /// Returns the file ranges of `len` bytes of the stream. `start` must come from
    /// [`Self::stream_start`].
    pub(super) fn runs(&self, start: u64, len: u64) -> RunCursor {
        RunCursor::new(self.layout.clone(), self.displacement, start..start + len)
    }

    /// Returns the offset of the etype at a position.
    pub fn offset_of(&self, position: u64) -> Result<u64> {
        let first = self.runs(self.stream_start(position, 1)?, 1).next_group()?;
        Ok(first.map_or(self.displacement.cast_unsigned(), |group| group.offset))
    }

    /// Returns the end of a file of this size: the position of the first etype that starts after
    /// its last byte.
    pub fn end_position(&self, size: u64) -> u64 {
        if self.is_empty() {
            return 0;
        }
        let (mut low, mut high) = (0, i64::MAX.cast_unsigned());
        while low < high {
            let middle = low + (high - low) / 2;
            // A position whose offset is not representable lies beyond every file.
            match self.offset_of(middle) {
                Ok(offset) if offset < size => low = middle + 1,
                _ => high = middle,
            }
        }
        low
    }
}

impl Persist for FileView {
    fn save(&self, image: &mut ImageWriter) {
        let Self {
            displacement,
            etype,
            filetype,
            handles,
            representation,
            layout: _,
            etype_size: _,
        } = self;
        image.write(etype).write(filetype).write(&handles[0]).write(&handles[1]);
        image.write(representation).write(displacement);
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        let (types, handles) = ([image.read()?, image.read()?], [image.read()?, image.read()?]);
        let view = Self::new(types, handles, image.read()?, &image.layout_budget);
        Ok(Self { displacement: image.read()?, ..view.map_err(|_| InvalidImage("file view"))? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TypeRecipe;

    /// Two of every five elements, from byte 100.
    fn strided_view(element: i32, representation: DataRepresentation) -> FileView {
        let budget = TypeBudget::default();
        let etype = Datatype::predefined(element).unwrap();
        let recipe = TypeRecipe::Vector { count: 2, length: 1, stride: 4 };
        let filetype = Datatype::derive(recipe, vec![etype.clone()], false, &budget).unwrap();
        let mut view = FileView::new([etype, filetype], [0; 2], representation, &budget).unwrap();
        view.displacement = 100;
        view
    }

    #[test]
    fn positions_skip_holes_and_tile_the_filetype() {
        let view = strided_view(c::MPI_INT, DataRepresentation::Native);
        assert_eq!([0, 1, 2, 3].map(|at| view.offset_of(at).unwrap()), [100, 116, 120, 136]);
        assert!(view.offset_of(1 << 61).is_err());
    }

    #[test]
    fn the_end_is_the_first_etype_after_the_last_byte() {
        let view = strided_view(c::MPI_INT, DataRepresentation::Native);
        let sizes = [0, 100, 101, 116, 117, 121];
        assert_eq!(sizes.map(|size| view.end_position(size)), [0, 0, 1, 1, 2, 3]);
    }

    #[test]
    fn external32_scales_portable_displacements() {
        let view = strided_view(c::MPI_WCHAR, DataRepresentation::External32);
        assert_eq!([0, 1, 2].map(|at| view.offset_of(at).unwrap()), [100, 108, 110]);
    }
}
