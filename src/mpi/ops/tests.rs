//! Compares the reduction operations with Rust's own arithmetic.
use super::*;

fn basic(handle: i32) -> Option<BasicType> {
    BasicType::from_handle(handle)
}

fn bytes<T: PackedElement>(values: &[T]) -> Vec<u8> {
    let mut all = vec![0; values.len() * T::SIZE];
    all.chunks_exact_mut(T::SIZE).zip(values).for_each(|(chunk, value)| value.store(chunk));
    all
}

fn run<T: PackedElement>(op: i32, datatype: i32, input: &[T], inout: &[T]) -> Vec<T> {
    let (op, basic) =
        (ReductionOp::from_handle(op).expect("an operation"), basic(datatype).expect("a type"));
    assert!(op.supports(basic), "{op:?} takes {datatype:#x}");
    let mut out = bytes(inout);
    op.apply(basic, &bytes(input), &mut out);
    out.chunks_exact(T::SIZE).map(T::load).collect()
}

#[test]
fn integer_operations_match_rust() {
    let (a, b) = ([i32::MAX, -5, 12, 0], [1, 3, 10, 7]);
    assert_eq!(run(c::MPI_SUM, c::MPI_INT, &a, &b), [i32::MIN, -2, 22, 7]);
    assert_eq!(run(c::MPI_PROD, c::MPI_INT, &a, &b), [i32::MAX, -15, 120, 0]);
    assert_eq!(run(c::MPI_MIN, c::MPI_INT, &a, &b), [1, -5, 10, 0]);
    assert_eq!(run(c::MPI_MAX, c::MPI_INT, &a, &b), [i32::MAX, 3, 12, 7]);
    assert_eq!(run(c::MPI_BAND, c::MPI_INT, &a, &b), [1, -5 & 3, 8, 0]);
    assert_eq!(run(c::MPI_BOR, c::MPI_INT, &a, &b), [i32::MAX, -5 | 3, 14, 7]);
    assert_eq!(run(c::MPI_BXOR, c::MPI_INT, &a, &b), [i32::MAX ^ 1, -5 ^ 3, 6, 7]);
    assert_eq!(run(c::MPI_LAND, c::MPI_INT, &a, &b), [1, 1, 1, 0]);
    assert_eq!(run(c::MPI_LOR, c::MPI_INT, &a, &[0, 0, 0, 0]), [1, 1, 1, 0]);
    assert_eq!(run(c::MPI_LXOR, c::MPI_INT, &a, &b), [0, 0, 0, 1]);
}

#[test]
fn the_lower_index_wins_among_equal_values() {
    let (a, b) = (
        [LocatedValue(3, 1), LocatedValue(2, 9), LocatedValue(5, 4)],
        [LocatedValue(3, 0), LocatedValue(4, 2), LocatedValue(1, 7)],
    );
    let least = run(c::MPI_MINLOC, c::MPI_2INT, &a, &b);
    assert_eq!(least, [LocatedValue(3, 0), LocatedValue(2, 9), LocatedValue(1, 7)]);
    let greatest = run(c::MPI_MAXLOC, c::MPI_2INT, &a, &b);
    assert_eq!(greatest, [LocatedValue(3, 0), LocatedValue(4, 2), LocatedValue(5, 4)]);
}

#[test]
fn undefined_combinations_of_operation_and_type_are_rejected() {
    let takes = |op, datatype| {
        BasicType::from_handle(datatype)
            .map(|datatype| ReductionOp::from_handle(op).expect("an operation").supports(datatype))
    };
    assert_eq!(takes(c::MPI_SUM, c::MPI_BYTE), Some(false));
    assert_eq!(takes(c::MPI_BAND, c::MPI_DOUBLE), Some(false));
    assert_eq!(takes(c::MPI_BAND, c::MPI_BYTE), Some(true));
    assert_eq!(takes(c::MPI_SUM, c::MPI_WCHAR), Some(false));
    assert_eq!(takes(c::MPI_MINLOC, c::MPI_INT), Some(false));
    assert_eq!(takes(c::MPI_LAND, c::MPI_FLOAT), Some(false));
    assert_eq!(takes(c::MPI_REPLACE, c::MPI_WCHAR), Some(true));
}

fn quad(value: f64) -> QuadFloat {
    // Every f64 but the least is exact with another exponent and zeros behind.
    let bits = value.to_bits();
    let sign = u128::from(bits >> 63) << 127;
    let exponent = (bits >> 52) & 0x7ff;
    let fraction = u128::from(bits & ((1 << 52) - 1)) << 60;
    match exponent {
        0 => QuadFloat(sign),
        0x7ff => QuadFloat(sign | (0x7fff << 112) | fraction),
        _ => QuadFloat(sign | (u128::from(exponent + 0x3fff - 1023) << 112) | fraction),
    }
}

#[test]
fn binary128_agrees_with_exact_f64_results() {
    let values = [0.0, 1.0, -1.0, 1.5, -2.25, 3e10, -7e-9, 1e15, 65537.0, f64::INFINITY];
    for a in values {
        for b in values {
            // Small enough sums and products of these are exact in 64 bits when they are whole.
            let whole = |x: f64| x.is_infinite() || (x.fract() == 0.0 && x.abs() < 1e16);
            let sum = a + b;
            if !sum.is_nan() && whole(a) && whole(b) && whole(sum) {
                assert_eq!(quad(a).plus(quad(b)), quad(sum), "{a} + {b}");
            }
            let product = a * b;
            if !product.is_nan() && whole(a) && whole(b) && whole(product) {
                assert_eq!(quad(a).times(quad(b)), quad(product), "{a} * {b}");
            }
            assert_eq!(quad(a).less(quad(b)), a < b, "{a} < {b}");
        }
    }
    assert!(quad(f64::INFINITY).plus(quad(f64::NEG_INFINITY)).0 & (0x7fff << 112) != 0);
}

#[test]
fn binary128_rounds_to_nearest_even() {
    let one = quad(1.0);
    // 2^-113 is half of the last digit of 1: the tie goes to even.
    let half = QuadFloat(u128::from(0x3fff_u32 - 113) << 112);
    assert_eq!(one.plus(half), one);
    let next = QuadFloat(one.0 + 1);
    assert_eq!(next.plus(half), QuadFloat(one.0 + 2));
    assert_eq!(one.plus(QuadFloat(half.0 + 1)), next);
    // (1 + e)^2 = 1 + 2e + e^2, of which the last is lost.
    assert_eq!(next.times(next), QuadFloat(one.0 + 2));
    // The least number, halved, is a tie between 0 and itself.
    let least = QuadFloat(1);
    assert_eq!(least.times(quad(0.5)), QuadFloat(0));
    assert_eq!(QuadFloat(3).times(quad(0.5)), QuadFloat(2));
    assert_eq!(least.plus(least), QuadFloat(2));
    let largest = QuadFloat((0x7fff << 112) - 1);
    assert_eq!(largest.plus(largest), QuadFloat(0x7fff << 112));
    assert_eq!(one.plus(QuadFloat(one.0 | SIGN_BIT)), QuadFloat(0));
    assert_eq!(
        next.plus(QuadFloat(one.0 | SIGN_BIT)),
        QuadFloat(u128::from(0x3fff_u32 - 112) << 112)
    );
}

const SIGN_BIT: u128 = 1 << 127;

#[test]
fn binary16_rounds_as_ieee_754_requires() {
    assert_eq!(HalfFloat::from_f64(1.0), HalfFloat(0x3c00));
    assert_eq!(HalfFloat::from_f64(65504.0), HalfFloat(0x7bff));
    assert_eq!(HalfFloat::from_f64(65520.0), HalfFloat(0x7c00));
    assert_eq!(HalfFloat::from_f64(2f64.powi(-24)), HalfFloat(1));
    assert_eq!(HalfFloat::from_f64(2f64.powi(-25)), HalfFloat(0));
    assert_eq!(HalfFloat::from_f64(2049.0), HalfFloat::from_f64(2048.0));
    for bits in (0..0x7c00).chain(0x8000..0xfc00) {
        assert_eq!(HalfFloat::from_f64(HalfFloat(bits).to_f64()), HalfFloat(bits));
    }
}

#[test]
fn complex_numbers_multiply() {
    let a = numbers::ComplexNumber(1.0, 2.0);
    let b = numbers::ComplexNumber(3.0, -1.0);
    assert_eq!(a.times(b), numbers::ComplexNumber(5.0, 5.0));
}

#[test]
fn a_binary128_nan_is_unordered_and_results_in_the_canonical_nan() {
    let (nan, canonical) = (QuadFloat(u128::MAX), QuadFloat(0xffff << 111));
    assert!(!nan.less(quad(1.0)) && !quad(1.0).less(nan));
    assert_eq!(nan.plus(quad(1.0)), canonical);
    assert_eq!(quad(-0.0).times(quad(f64::INFINITY)), canonical);
}
