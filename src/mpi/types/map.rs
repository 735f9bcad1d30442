//! A compact form of the standard's type map: bounds, memory layout and type signature. All
//! constructors are built from three steps, repeat, shift and join, each of which checks for
//! overflow.

use super::BasicType;
use super::layout::{LayoutLister, LayoutPiece};
use super::signature::{SignatureJoiner, TypeSignature};
use crate::mpi::error::{MpiError, Result};

/// Limits the magnitude of bounds, so that their sums and differences cannot overflow.
const MOST: i64 = 1 << 61;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TypeBounds {
    /// The true bounds: the offset of the first data byte and of the end of the data.
    data: Option<(i64, i64)>,
    /// Explicit bounds, from resizing this datatype or one of its components.
    marks: Option<(i64, i64)>,
    /// The largest alignment of any component.
    align: i64,
}

#[derive(Debug, Clone)]
pub struct TypeMap {
    pub bounds: TypeBounds,
    pub piece: LayoutPiece,
    pub signature: TypeSignature,
}

impl TypeBounds {
    const NONE: Self = Self { data: None, marks: None, align: 1 };

    pub fn lb(&self) -> i64 {
        self.marks.or(self.data).map_or(0, |(lb, _)| lb)
    }

    /// The explicit upper bound, or else the end of the data, padded for alignment.
    pub fn ub(&self) -> i64 {
        match (self.marks, self.data) {
            (Some((_, ub)), _) => ub,
            (None, Some((lb, ub))) => {
                let over = (ub - lb) % self.align;
                ub + if over == 0 { 0 } else { self.align - over }
            }
            (None, None) => 0,
        }
    }

    /// The true bounds, which are both 0 if there is no data.
    pub fn data(&self) -> (i64, i64) {
        self.data.unwrap_or((0, 0))
    }

    fn moved(&self, low: i64, high: i64) -> Result<Self> {
        type Ends = Option<(i64, i64)>;
        let moved = |bounds: Ends| -> Result<Ends> {
            let Some((lb, ub)) = bounds else { return Ok(None) };
            Ok(Some((fits(lb.checked_add(low))?, fits(ub.checked_add(high))?)))
        };
        Ok(Self { data: moved(self.data)?, marks: moved(self.marks)?, align: self.align })
    }

    fn join(&mut self, other: &Self) {
        let join = |a: Option<(i64, i64)>, b: Option<(i64, i64)>| match (a, b) {
            (Some(a), Some(b)) => Some((a.0.min(b.0), a.1.max(b.1))),
            (a, b) => a.or(b),
        };
        self.data = join(self.data, other.data);
        self.marks = join(self.marks, other.marks);
        self.align = self.align.max(other.align);
    }

    fn repeated(&self, count: u64, stride: i64) -> Result<Self> {
        let Some(last) = count.checked_sub(1) else { return Ok(Self::NONE) };
        let last = fits(i64::try_from(last).ok().and_then(|last| last.checked_mul(stride)))?;
        self.moved(last.min(0), last.max(0))
    }
}

fn fits(value: Option<i64>) -> Result<i64> {
    match value {
        Some(value) if (-MOST..=MOST).contains(&value) => Ok(value),
        _ => Err(too_large()),
    }
}

fn too_large() -> MpiError {
    MpiError::arg("the datatype would be larger than 2^61 bytes")
}

impl TypeMap {
    pub fn basic(basic: BasicType) -> Self {
        let mut map = MapJoiner::default();
        let align = i64::try_from(basic.align()).unwrap_or(1);
        let parts = match basic.pair() {
            None => vec![(0, basic)],
            Some((value, index)) => {
                vec![(0, value), (value.size().next_multiple_of(index.align()), index)]
            }
        };
        for (at, part) in parts {
            let (at, len) = (at.cast_signed(), part.size());
            map.pieces.push(LayoutPiece { at, form: super::layout::LayoutForm::Run(len) });
            let data = Some((at, at + len.cast_signed()));
            map.bounds.join(&TypeBounds { data, marks: None, align });
        }
        let signature = TypeSignature::basics(basic, 1).expect("one element cannot overflow");
        Self { signature, ..map.finish() }
    }

    pub fn extent(&self) -> i64 {
        self.bounds.ub() - self.bounds.lb()
    }

    /// Returns `count` copies, `stride` bytes apart.
    pub fn repeated(&self, count: u64, stride: i64) -> Result<Self> {
        let signature = self.signature.repeated(count).ok_or_else(too_large)?;
        let bounds = self.bounds.repeated(count, stride)?;
        Ok(Self { bounds, piece: self.piece.repeated(count, stride), signature })
    }

    /// Sets explicit bounds.
    pub fn resized(&self, lb: i64, extent: i64) -> Result<Self> {
        let marks = Some((fits(Some(lb))?, fits(lb.checked_add(extent))?));
        Ok(Self { bounds: TypeBounds { marks, ..self.bounds }, ..self.clone() })
    }
}

/// Concatenates type maps.
#[derive(Debug)]
pub struct MapJoiner {
    bounds: TypeBounds,
    pieces: LayoutLister,
    signature: SignatureJoiner,
}

impl Default for MapJoiner {
    fn default() -> Self {
        let (pieces, signature) = (LayoutLister::default(), SignatureJoiner::default());
        Self { bounds: TypeBounds::NONE, pieces, signature }
    }
}

impl MapJoiner {
    /// Appends a block at a displacement. `block` must have been built from `map`.
    pub fn push(&mut self, map: &TypeMap, block: &MapBlock, by: i64) -> Result<()> {
        self.signature.push(&map.signature, block.count).ok_or_else(too_large)?;
        self.bounds.join(&block.bounds.moved(by, by)?);
        self.pieces.push(block.piece.shifted(by));
        Ok(())
    }

    pub fn finish(self) -> TypeMap {
        let (piece, signature) = (self.pieces.finish(), self.signature.finish());
        TypeMap { bounds: self.bounds, piece, signature }
    }
}

/// Consecutive copies of a type map, one extent apart.
#[derive(Debug)]
pub struct MapBlock {
    pub count: u64,
    bounds: TypeBounds,
    piece: LayoutPiece,
}

impl MapBlock {
    pub fn of(map: &TypeMap, count: u64) -> Result<Self> {
        // Repeating the signature checks that the total size does not overflow.
        map.signature.repeated(count).ok_or_else(too_large)?;
        let bounds = map.bounds.repeated(count, map.extent())?;
        Ok(Self { count, bounds, piece: map.piece.repeated(count, map.extent()) })
    }
}
