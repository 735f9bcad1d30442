//! A compact form of the standard's type map: bounds, memory layout and type signature. All
//! constructors are built from three steps, repeat, shift and join, each of which checks for
//! overflow.

use super::BasicType;
use super::layout::{LayoutBuilder, LayoutNode};
use super::signature::{SignatureBuilder, TypeSignature};
use crate::error::{MpiError, Result};

/// Limits the magnitude of bounds, so that their sums and differences cannot overflow.
const MAX_BOUND: i64 = 1 << 61;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TypeBounds {
    /// The true bounds: the offset of the first data byte and of the end of the data.
    data: Option<(i64, i64)>,
    /// Explicit bounds, from resizing this datatype or one of its components.
    explicit: Option<(i64, i64)>,
    /// The largest alignment of any component.
    align: i64,
}

#[derive(Debug, Clone)]
pub struct TypeMap {
    pub bounds: TypeBounds,
    pub layout: LayoutNode,
    pub signature: TypeSignature,
}

impl TypeBounds {
    const NONE: Self = Self { data: None, explicit: None, align: 1 };

    pub fn lb(&self) -> i64 {
        self.explicit.or(self.data).map_or(0, |(lb, _)| lb)
    }

    /// The explicit upper bound, or else the end of the data, padded for alignment.
    pub fn ub(&self) -> i64 {
        match (self.explicit, self.data) {
            (Some((_, ub)), _) => ub,
            (None, Some((lb, ub))) => {
                let remainder = (ub - lb) % self.align;
                ub + if remainder == 0 { 0 } else { self.align - remainder }
            }
            (None, None) => 0,
        }
    }

    /// The true bounds, which are both 0 if there is no data.
    pub fn data(&self) -> (i64, i64) {
        self.data.unwrap_or((0, 0))
    }

    fn shifted(&self, low: i64, high: i64) -> Result<Self> {
        type Ends = Option<(i64, i64)>;
        let moved = |bounds: Ends| -> Result<Ends> {
            let Some((lb, ub)) = bounds else { return Ok(None) };
            Ok(Some((checked_bound(lb.checked_add(low))?, checked_bound(ub.checked_add(high))?)))
        };
        Ok(Self { data: moved(self.data)?, explicit: moved(self.explicit)?, align: self.align })
    }

    fn join(&mut self, other: &Self) {
        let join = |a: Option<(i64, i64)>, b: Option<(i64, i64)>| match (a, b) {
            (Some(a), Some(b)) => Some((a.0.min(b.0), a.1.max(b.1))),
            (a, b) => a.or(b),
        };
        self.data = join(self.data, other.data);
        self.explicit = join(self.explicit, other.explicit);
        self.align = self.align.max(other.align);
    }

    fn repeated(&self, count: u64, stride: i64) -> Result<Self> {
        let Some(last) = count.checked_sub(1) else { return Ok(Self::NONE) };
        let last =
            checked_bound(i64::try_from(last).ok().and_then(|last| last.checked_mul(stride)))?;
        self.shifted(last.min(0), last.max(0))
    }
}

fn checked_bound(value: Option<i64>) -> Result<i64> {
    match value {
        Some(value) if (-MAX_BOUND..=MAX_BOUND).contains(&value) => Ok(value),
        _ => Err(too_large()),
    }
}

fn too_large() -> MpiError {
    MpiError::arg("the datatype would be larger than 2^61 bytes")
}

impl TypeMap {
    pub fn basic(basic: BasicType) -> Self {
        let mut builder = TypeMapBuilder::default();
        let align = i64::try_from(basic.align()).unwrap_or(1);
        let parts = match basic.pair() {
            None => vec![(0, basic)],
            Some((value, index)) => {
                vec![(0, value), (value.size().next_multiple_of(index.align()), index)]
            }
        };
        for (at, part) in parts {
            let (at, len) = (at.cast_signed(), part.size());
            builder
                .layout
                .push(LayoutNode { displacement: at, form: super::layout::LayoutForm::Run(len) });
            let data = Some((at, at + len.cast_signed()));
            builder.bounds.join(&TypeBounds { data, explicit: None, align });
        }
        let signature = TypeSignature::basics(basic, 1).expect("one element cannot overflow");
        Self { signature, ..builder.finish() }
    }

    pub fn extent(&self) -> i64 {
        self.bounds.ub() - self.bounds.lb()
    }

    /// Returns `count` copies, `stride` bytes apart.
    pub fn repeated(&self, count: u64, stride: i64) -> Result<Self> {
        let signature = self.signature.repeated(count).ok_or_else(too_large)?;
        let bounds = self.bounds.repeated(count, stride)?;
        Ok(Self { bounds, layout: self.layout.repeated(count, stride), signature })
    }

    /// Sets explicit bounds.
    pub fn resized(&self, lb: i64, extent: i64) -> Result<Self> {
        let explicit = Some((checked_bound(Some(lb))?, checked_bound(lb.checked_add(extent))?));
        Ok(Self { bounds: TypeBounds { explicit, ..self.bounds }, ..self.clone() })
    }
}

/// Concatenates type maps.
#[derive(Debug)]
pub struct TypeMapBuilder {
    bounds: TypeBounds,
    layout: LayoutBuilder,
    signature: SignatureBuilder,
}

impl Default for TypeMapBuilder {
    fn default() -> Self {
        let (layout, signature) = (LayoutBuilder::default(), SignatureBuilder::default());
        Self { bounds: TypeBounds::NONE, layout, signature }
    }
}

impl TypeMapBuilder {
    /// Appends a block at a displacement. `block` must have been built from `map`.
    pub fn push(&mut self, map: &TypeMap, block: &TypeMapBlock, displacement: i64) -> Result<()> {
        self.signature.push(&map.signature, block.count).ok_or_else(too_large)?;
        self.bounds.join(&block.bounds.shifted(displacement, displacement)?);
        self.layout.push(block.layout.shifted(displacement));
        Ok(())
    }

    pub fn finish(self) -> TypeMap {
        let (layout, signature) = (self.layout.finish(), self.signature.finish());
        TypeMap { bounds: self.bounds, layout, signature }
    }
}

/// Consecutive copies of a type map, one extent apart.
#[derive(Debug)]
pub struct TypeMapBlock {
    pub count: u64,
    bounds: TypeBounds,
    layout: LayoutNode,
}

impl TypeMapBlock {
    pub fn new(map: &TypeMap, count: u64) -> Result<Self> {
        // Repeating the signature checks that the total size does not overflow.
        map.signature.repeated(count).ok_or_else(too_large)?;
        let bounds = map.bounds.repeated(count, map.extent())?;
        Ok(Self { count, bounds, layout: map.layout.repeated(count, map.extent()) })
    }
}
