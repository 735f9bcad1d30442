//! The predefined reduction operations, which work on packed elements.

mod numbers;
mod quad;
mod types;

#[cfg(test)]
mod tests;

use super::constants as c;
use super::types::BasicType;
use crate::image::persist;
use numbers::{
    ArithmeticElement, BitElement, LocatedValue, LogicalElement, OrderedElement, PackedElement,
};
use quad::{HalfFloat, QuadFloat};
use types::{ElementLayout, TypeClass};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReductionOp {
    Sum,
    Prod,
    Min,
    Max,
    Band,
    Bor,
    Bxor,
    Land,
    Lor,
    Lxor,
    Minloc,
    Maxloc,
    Replace,
    NoOp,
}

impl ReductionOp {
    pub fn from_handle(handle: i32) -> Option<Self> {
        Some(match handle {
            c::MPI_SUM => Self::Sum,
            c::MPI_PROD => Self::Prod,
            c::MPI_MIN => Self::Min,
            c::MPI_MAX => Self::Max,
            c::MPI_BAND => Self::Band,
            c::MPI_BOR => Self::Bor,
            c::MPI_BXOR => Self::Bxor,
            c::MPI_LAND => Self::Land,
            c::MPI_LOR => Self::Lor,
            c::MPI_LXOR => Self::Lxor,
            c::MPI_MINLOC => Self::Minloc,
            c::MPI_MAXLOC => Self::Maxloc,
            c::MPI_REPLACE => Self::Replace,
            c::MPI_NO_OP => Self::NoOp,
            _ => return None,
        })
    }

    pub fn is_commutative(self) -> bool {
        !matches!(self, Self::Replace | Self::NoOp)
    }

    /// Whether the standard defines this operation on the given type.
    pub fn supports(self, basic: BasicType) -> bool {
        use TypeClass::{Byte, CInteger, Complex, FInteger, Floating, Logical, Pair};
        let Some((class, _)) = types::classify(basic.handle()) else {
            return matches!(self, Self::Replace | Self::NoOp);
        };
        match self {
            Self::Replace | Self::NoOp => true,
            Self::Max | Self::Min => matches!(class, CInteger | FInteger | Floating),
            Self::Sum | Self::Prod => {
                matches!(class, CInteger | FInteger | Floating | Complex)
            }
            Self::Land | Self::Lor | Self::Lxor => matches!(class, CInteger | Logical),
            Self::Band | Self::Bor | Self::Bxor => {
                matches!(class, CInteger | FInteger | Byte)
            }
            Self::Minloc | Self::Maxloc => class == Pair,
        }
    }

    /// Computes `inout[i] = input[i] op inout[i]`. Both slices must hold the same number of
    /// elements, of a type that the operation [`supports`](Self::supports).
    pub fn apply(self, basic: BasicType, input: &[u8], inout: &mut [u8]) {
        if self == Self::Replace {
            let len = input.len().min(inout.len());
            inout[..len].copy_from_slice(&input[..len]);
        }
        let Some((_, layout)) = types::classify(basic.handle()) else { return };
        match layout {
            ElementLayout::I8 => self.apply_integer::<i8>(input, inout),
            ElementLayout::U8 => self.apply_integer::<u8>(input, inout),
            ElementLayout::I16 => self.apply_integer::<i16>(input, inout),
            ElementLayout::U16 => self.apply_integer::<u16>(input, inout),
            ElementLayout::I32 => self.apply_integer::<i32>(input, inout),
            ElementLayout::U32 => self.apply_integer::<u32>(input, inout),
            ElementLayout::I64 => self.apply_integer::<i64>(input, inout),
            ElementLayout::U64 => self.apply_integer::<u64>(input, inout),
            ElementLayout::I128 => self.apply_integer::<i128>(input, inout),
            ElementLayout::F16 => self.apply_float::<HalfFloat>(input, inout),
            ElementLayout::F32 => self.apply_float::<f32>(input, inout),
            ElementLayout::F64 => self.apply_float::<f64>(input, inout),
            ElementLayout::F128 => self.apply_float::<QuadFloat>(input, inout),
            ElementLayout::C16 => {
                self.apply_arithmetic::<numbers::ComplexNumber<HalfFloat>>(input, inout)
            }
            ElementLayout::C32 => {
                self.apply_arithmetic::<numbers::ComplexNumber<f32>>(input, inout)
            }
            ElementLayout::C64 => {
                self.apply_arithmetic::<numbers::ComplexNumber<f64>>(input, inout)
            }
            ElementLayout::C128 => {
                self.apply_arithmetic::<numbers::ComplexNumber<QuadFloat>>(input, inout)
            }
            ElementLayout::F32I32 => self.apply_located::<LocatedValue<f32, i32>>(input, inout),
            ElementLayout::F64I32 => self.apply_located::<LocatedValue<f64, i32>>(input, inout),
            ElementLayout::I32I32 => self.apply_located::<LocatedValue<i32, i32>>(input, inout),
            ElementLayout::I16I32 => self.apply_located::<LocatedValue<i16, i32>>(input, inout),
            ElementLayout::I64I32 => self.apply_located::<LocatedValue<i64, i32>>(input, inout),
            ElementLayout::F128I32 => {
                self.apply_located::<LocatedValue<QuadFloat, i32>>(input, inout)
            }
            ElementLayout::F32F32 => self.apply_located::<LocatedValue<f32, f32>>(input, inout),
            ElementLayout::F64F64 => self.apply_located::<LocatedValue<f64, f64>>(input, inout),
        }
    }

    fn apply_integer<T: ArithmeticElement + OrderedElement + BitElement + LogicalElement>(
        self,
        input: &[u8],
        inout: &mut [u8],
    ) {
        match self {
            Self::Min | Self::Max => self.apply_min_max::<T>(input, inout),
            Self::Band => combine_elements(input, inout, T::and),
            Self::Bor => combine_elements(input, inout, T::or),
            Self::Bxor => combine_elements(input, inout, T::xor),
            Self::Land => {
                combine_elements(input, inout, |a: T, b: T| T::of(a.truth() && b.truth()))
            }
            Self::Lor => combine_elements(input, inout, |a: T, b: T| T::of(a.truth() || b.truth())),
            Self::Lxor => {
                combine_elements(input, inout, |a: T, b: T| T::of(a.truth() != b.truth()))
            }
            _ => self.apply_arithmetic::<T>(input, inout),
        }
    }

    fn apply_float<T: ArithmeticElement + OrderedElement>(self, input: &[u8], inout: &mut [u8]) {
        match self {
            Self::Min | Self::Max => self.apply_min_max::<T>(input, inout),
            _ => self.apply_arithmetic::<T>(input, inout),
        }
    }

    fn apply_min_max<T: OrderedElement>(self, input: &[u8], inout: &mut [u8]) {
        match self {
            Self::Min => combine_elements(input, inout, |a: T, b: T| if a.less(b) { a } else { b }),
            Self::Max => combine_elements(input, inout, |a: T, b: T| if b.less(a) { a } else { b }),
            _ => {}
        }
    }

    fn apply_arithmetic<T: ArithmeticElement>(self, input: &[u8], inout: &mut [u8]) {
        match self {
            Self::Sum => combine_elements(input, inout, T::plus),
            Self::Prod => combine_elements(input, inout, T::times),
            _ => {}
        }
    }

    /// `MPI_MINLOC` and `MPI_MAXLOC`. Among equal values, the lower index wins.
    fn apply_located<T: numbers::LocatedElement>(self, input: &[u8], inout: &mut [u8]) {
        match self {
            Self::Minloc => combine_elements(input, inout, |a: T, b: T| T::select(a, b, false)),
            Self::Maxloc => combine_elements(input, inout, |a: T, b: T| T::select(a, b, true)),
            _ => {}
        }
    }
}

fn combine_elements<T: PackedElement>(input: &[u8], inout: &mut [u8], op: impl Fn(T, T) -> T) {
    let pairs = input.chunks_exact(T::SIZE).zip(inout.chunks_exact_mut(T::SIZE));
    for (a, b) in pairs {
        op(T::load(a), T::load(b)).store(b);
    }
}

persist! {
    enum ReductionOp {
        0 => Sum,
        1 => Prod,
        2 => Min,
        3 => Max,
        4 => Band,
        5 => Bor,
        6 => Bxor,
        7 => Land,
        8 => Lor,
        9 => Lxor,
        10 => Minloc,
        11 => Maxloc,
        12 => Replace,
        13 => NoOp,
    }
}
