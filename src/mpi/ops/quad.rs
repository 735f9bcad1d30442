//! Software implementations of IEEE 754 binary16 and binary128; the latter is WebAssembly's
//! `long double`. Results are rounded to nearest, with ties to even.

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

const FRACTION_BITS: u32 = 112;
const SIGN: u128 = 1 << 127;
const INFINITY: u128 = 0x7fff << FRACTION_BITS;
const NAN: u128 = INFINITY | (1 << (FRACTION_BITS - 1));
/// The guard, round and sticky bits, which are kept below the fraction during a computation.
const GUARD_BITS: u32 = 3;

/// A binary128 number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QuadFloat(pub u128);

impl QuadFloat {
    fn magnitude(self) -> u128 {
        self.0 & !SIGN
    }

    fn is_nan(self) -> bool {
        self.magnitude() > INFINITY
    }

    /// Returns the biased exponent, which is at least 1, and the significand, including the
    /// implicit bit.
    fn decompose(self) -> (i32, u128) {
        let exponent = (self.magnitude() >> FRACTION_BITS) as i32;
        let fraction = self.0 & ((1 << FRACTION_BITS) - 1);
        if exponent == 0 { (1, fraction) } else { (exponent, fraction | (1 << FRACTION_BITS)) }
    }
}

/// Shifts right, and sets the lowest bit if any set bit was shifted out.
fn shift_right_sticky(significand: u128, distance: u32) -> u128 {
    match distance {
        0 => significand,
        1..128 => (significand >> distance) | u128::from(significand << (128 - distance) != 0),
        _ => u128::from(significand != 0),
    }
}

/// Rounds and encodes a number. `significand` includes the guard bits, and may have one carry bit.
fn round(sign: u128, exponent: i32, significand: u128) -> QuadFloat {
    let (mut exponent, mut significand) = (exponent, significand);
    if significand >> (FRACTION_BITS + GUARD_BITS + 1) != 0 {
        significand = shift_right_sticky(significand, 1);
        exponent += 1;
    }
    if exponent < 1 {
        significand = shift_right_sticky(significand, exponent.abs_diff(1));
        exponent = 1;
    }
    let (rest, mut significand) = (significand & 7, significand >> GUARD_BITS);
    if rest > 4 || (rest == 4 && significand & 1 == 1) {
        significand += 1;
    }
    if significand >> (FRACTION_BITS + 1) != 0 {
        significand >>= 1;
        exponent += 1;
    }
    if exponent >= 0x7fff {
        return QuadFloat(sign | INFINITY);
    }
    match significand >> FRACTION_BITS {
        0 => QuadFloat(sign | significand),
        _ => {
            let exponent = u128::from(exponent.unsigned_abs()) << FRACTION_BITS;
            QuadFloat(sign | exponent | (significand & ((1 << FRACTION_BITS) - 1)))
        }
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
        if self.is_nan() || other.is_nan() {
            return Self(NAN);
        }
        let (a, b) =
            if self.magnitude() < other.magnitude() { (other, self) } else { (self, other) };
        if a.magnitude() == INFINITY {
            let opposed = b.magnitude() == INFINITY && a.0 != b.0;
            return if opposed { Self(NAN) } else { a };
        }
        let ((exponent, high), (lower, low)) = (a.decompose(), b.decompose());
        let (high, low) =
            (high << GUARD_BITS, shift_right_sticky(low << GUARD_BITS, exponent.abs_diff(lower)));
        let sign = a.0 & SIGN;
        if sign == b.0 & SIGN {
            return round(sign, exponent, high + low);
        }
        let difference = high - low;
        if difference == 0 {
            return Self(0);
        }
        let leading_zeros = difference.leading_zeros() - (127 - FRACTION_BITS - GUARD_BITS);
        let distance = leading_zeros.min(exponent.abs_diff(1));
        round(sign, exponent - distance.cast_signed(), difference << distance)
    }

    fn times(self, other: Self) -> Self {
        let sign = (self.0 ^ other.0) & SIGN;
        let (a, b) = (self.magnitude(), other.magnitude());
        if self.is_nan() || other.is_nan() || (a.max(b) == INFINITY && a.min(b) == 0) {
            return Self(NAN);
        }
        if a.max(b) == INFINITY {
            return Self(sign | INFINITY);
        }
        if a.min(b) == 0 {
            return Self(sign);
        }
        let (left, right) = (normalize(self), normalize(other));
        let (high, low) = widening_product(left.1, right.1);
        // Keep the top of the 226-bit product, and fold the rest into the sticky bit.
        let significand = (high << 19) | shift_right_sticky(low, 109);
        round(sign, left.0 + right.0 - 0x3fff, significand)
    }
}

/// Returns the exponent and the significand, shifted so that a subnormal number also has a leading
/// 1.
fn normalize(number: QuadFloat) -> (i32, u128) {
    let (exponent, significand) = number.decompose();
    let distance = significand.leading_zeros() - (127 - FRACTION_BITS);
    (exponent - distance.cast_signed(), significand << distance)
}

/// Returns the high and low halves of the 256-bit product.
fn widening_product(a: u128, b: u128) -> (u128, u128) {
    let low = u128::from(u64::MAX);
    let ((a1, a0), (b1, b0)) = ((a >> 64, a & low), (b >> 64, b & low));
    let (mid, carry) = (a1 * b0).overflowing_add(a0 * b1);
    let (bottom, over) = (a0 * b0).overflowing_add(mid << 64);
    (a1 * b1 + (mid >> 64) + (u128::from(carry) << 64) + u128::from(over), bottom)
}

impl SignedElement for QuadFloat {
    fn negative(self) -> Self {
        Self(self.0 ^ SIGN)
    }
}

impl OrderedElement for QuadFloat {
    fn less(self, other: Self) -> bool {
        if self.is_nan() || other.is_nan() || (self.magnitude() == 0 && other.magnitude() == 0) {
            return false;
        }
        match (self.0 & SIGN != 0, other.0 & SIGN != 0) {
            (false, false) => self.0 < other.0,
            (true, true) => self.0 > other.0,
            (negative, _) => negative,
        }
    }
}
