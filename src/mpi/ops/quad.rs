//! Software implementations of IEEE 754 binary16 and binary128; the latter is WebAssembly's
//! `long double`. Results are rounded to nearest, with ties to even.

use rustc_apfloat::Float;
use rustc_apfloat::ieee::Quad;

use super::numbers::{ArithmeticElement, OrderedElement, PackedElement, SignedElement};

/// A binary16 number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HalfFloat(pub u16);

impl HalfFloat {
    /// The conversion is exact.
    pub fn to_f64(self) -> f64 {
        let fraction = f64::from(self.0 & 0x3ff);
        let value = match (self.0 >> 10) & 0x1f {
            0 => fraction * 2f64.powi(-24),
            31 if fraction > 0.0 => f64::NAN,
            31 => f64::INFINITY,
            exponent => (1024.0 + fraction) * 2f64.powi(i32::from(exponent) - 25),
        };
        if self.0 >> 15 == 1 { -value } else { value }
    }

    /// Rounds to the nearest binary16 number.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is in range")]
    pub fn from_f64(value: f64) -> Self {
        let sign = if value.is_sign_negative() { 0x8000 } else { 0 };
        let magnitude = value.abs();
        let bits = if magnitude.is_nan() {
            0x7e00
        } else if magnitude >= 65520.0 {
            0x7c00
        } else if magnitude < 2f64.powi(-14) {
            (magnitude * 2f64.powi(24)).round_ties_even() as u16
        } else {
            let exponent = ((magnitude.to_bits() >> 52) as i32) - 1023;
            let fraction = (magnitude * 2f64.powi(10 - exponent)).round_ties_even() as u16;
            (((exponent + 15) as u16) << 10) + (fraction - 1024)
        };
        Self(sign | bits)
    }
}

impl PackedElement for HalfFloat {
    const SIZE: usize = 2;
    fn load(bytes: &[u8]) -> Self {
        Self(u16::load(bytes))
    }
    fn store(self, bytes: &mut [u8]) {
        self.0.store(bytes);
    }
}

impl ArithmeticElement for HalfFloat {
    fn plus(self, other: Self) -> Self {
        Self::from_f64(self.to_f64() + other.to_f64())
    }
    fn times(self, other: Self) -> Self {
        Self::from_f64(self.to_f64() * other.to_f64())
    }
}

impl SignedElement for HalfFloat {
    fn negative(self) -> Self {
        Self(self.0 ^ 0x8000)
    }
}

impl OrderedElement for HalfFloat {
    fn less(self, other: Self) -> bool {
        self.to_f64() < other.to_f64()
    }
}

/// A binary128 number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QuadFloat(pub u128);

impl QuadFloat {
    fn value(self) -> Quad {
        Quad::from_bits(self.0)
    }

    /// Every NaN becomes the canonical one, so that a result does not depend on the operand order.
    fn from_result(result: Quad) -> Self {
        Self(if result.is_nan() { Quad::NAN } else { result }.to_bits())
    }
}

impl PackedElement for QuadFloat {
    const SIZE: usize = 16;
    fn load(bytes: &[u8]) -> Self {
        Self(i128::load(bytes).cast_unsigned())
    }
    fn store(self, bytes: &mut [u8]) {
        self.0.cast_signed().store(bytes);
    }
}

impl ArithmeticElement for QuadFloat {
    fn plus(self, other: Self) -> Self {
        Self::from_result((self.value() + other.value()).value)
    }
    fn times(self, other: Self) -> Self {
        Self::from_result((self.value() * other.value()).value)
    }
}

impl SignedElement for QuadFloat {
    fn negative(self) -> Self {
        Self(self.0 ^ (1 << 127))
    }
}

impl OrderedElement for QuadFloat {
    fn less(self, other: Self) -> bool {
        self.value() < other.value()
    }
}
