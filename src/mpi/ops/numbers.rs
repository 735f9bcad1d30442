//! The element types of reductions, with one trait for each family of operations.

/// An element that is stored in little-endian bytes, without padding.
pub trait PackedElement: Copy {
    const SIZE: usize;
    fn load(bytes: &[u8]) -> Self;
    fn store(self, bytes: &mut [u8]);
}

/// Supports `MPI_SUM` and `MPI_PROD`. Integers wrap on overflow.
pub trait ArithmeticElement: PackedElement {
    fn plus(self, other: Self) -> Self;
    fn times(self, other: Self) -> Self;
}

/// Supports `MPI_MIN` and `MPI_MAX`.
pub trait OrderedElement: PackedElement {
    fn less(self, other: Self) -> bool;
}

/// Supports the bitwise operations.
pub trait BitElement: PackedElement {
    fn and(self, other: Self) -> Self;
    fn or(self, other: Self) -> Self;
    fn xor(self, other: Self) -> Self;
}

/// Supports the logical operations.
pub trait LogicalElement: PackedElement {
    /// Whether the value is nonzero.
    fn truth(self) -> bool;
    /// Converts a boolean to 1 or 0.
    fn of(truth: bool) -> Self;
}

/// Can be negated, as complex multiplication requires.
pub trait SignedElement: ArithmeticElement {
    fn negative(self) -> Self;
}

macro_rules! values {
    ($($number:ty)*) => { $(
        impl PackedElement for $number {
            const SIZE: usize = size_of::<$number>();
            #[inline]
            fn load(bytes: &[u8]) -> Self {
                bytes.first_chunk().map_or(Default::default(), |all| Self::from_le_bytes(*all))
            }
            #[inline]
            fn store(self, bytes: &mut [u8]) {
                if let Some(all) = bytes.first_chunk_mut() {
                    *all = self.to_le_bytes();
                }
            }
        }
        impl OrderedElement for $number {
            #[inline]
            fn less(self, other: Self) -> bool {
                self < other
            }
        }
    )* };
}

macro_rules! integers {
    ($($number:ty)*) => { $(
        impl ArithmeticElement for $number {
            #[inline]
            fn plus(self, other: Self) -> Self {
                self.wrapping_add(other)
            }
            #[inline]
            fn times(self, other: Self) -> Self {
                self.wrapping_mul(other)
            }
        }
        impl BitElement for $number {
            #[inline]
            fn and(self, other: Self) -> Self {
                self & other
            }
            #[inline]
            fn or(self, other: Self) -> Self {
                self | other
            }
            #[inline]
            fn xor(self, other: Self) -> Self {
                self ^ other
            }
        }
        impl LogicalElement for $number {
            #[inline]
            fn truth(self) -> bool {
                self != 0
            }
            #[inline]
            fn of(truth: bool) -> Self {
                Self::from(truth)
            }
        }
    )* };
}

macro_rules! floats {
    ($($number:ty)*) => { $(
        impl ArithmeticElement for $number {
            #[inline]
            fn plus(self, other: Self) -> Self {
                self + other
            }
            #[inline]
            fn times(self, other: Self) -> Self {
                self * other
            }
        }
        impl SignedElement for $number {
            fn negative(self) -> Self {
                -self
            }
        }
    )* };
}

values!(i8 u8 i16 u16 i32 u32 i64 u64 i128 f32 f64);
integers!(i8 u8 i16 u16 i32 u32 i64 u64 i128);
floats!(f32 f64);

/// A real and an imaginary part.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ComplexNumber<T>(pub T, pub T);

impl<T: PackedElement> PackedElement for ComplexNumber<T> {
    const SIZE: usize = 2 * T::SIZE;
    fn load(bytes: &[u8]) -> Self {
        let (real, imaginary) = bytes.split_at(T::SIZE);
        Self(T::load(real), T::load(imaginary))
    }
    fn store(self, bytes: &mut [u8]) {
        let (real, imaginary) = bytes.split_at_mut(T::SIZE);
        self.0.store(real);
        self.1.store(imaginary);
    }
}

impl<T: SignedElement> ArithmeticElement for ComplexNumber<T> {
    fn plus(self, other: Self) -> Self {
        Self(self.0.plus(other.0), self.1.plus(other.1))
    }
    fn times(self, other: Self) -> Self {
        let real = self.0.times(other.0).plus(self.1.times(other.1).negative());
        Self(real, self.0.times(other.1).plus(self.1.times(other.0)))
    }
}

/// A value and its index.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LocatedValue<V, P>(pub V, pub P);

impl<V: PackedElement, P: PackedElement> PackedElement for LocatedValue<V, P> {
    const SIZE: usize = V::SIZE + P::SIZE;
    fn load(bytes: &[u8]) -> Self {
        let (value, index) = bytes.split_at(V::SIZE);
        Self(V::load(value), P::load(index))
    }
    fn store(self, bytes: &mut [u8]) {
        let (value, index) = bytes.split_at_mut(V::SIZE);
        self.0.store(value);
        self.1.store(index);
    }
}

/// Supports `MPI_MINLOC` and `MPI_MAXLOC`.
pub trait LocatedElement: PackedElement {
    /// Returns the element with the lesser value, or the greater if `greatest` is set. Among equal
    /// values, the lower index wins.
    fn select(a: Self, b: Self, greatest: bool) -> Self;
}

impl<V: OrderedElement, P: OrderedElement> LocatedElement for LocatedValue<V, P> {
    fn select(a: Self, b: Self, greatest: bool) -> Self {
        let (a_first, b_first) = match greatest {
            true => (b.0.less(a.0), a.0.less(b.0)),
            false => (a.0.less(b.0), b.0.less(a.0)),
        };
        match (a_first, b_first) {
            (true, _) => a,
            (_, true) => b,
            _ if a.1.less(b.1) => a,
            _ => b,
        }
    }
}
