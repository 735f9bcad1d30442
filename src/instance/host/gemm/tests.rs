//! Fuzzes the validation of tiles, with a triple loop over a slice as the oracle.

use std::collections::HashSet;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::tile::{GemmTile, GuestMatrix, TileError};

const ELEMENTS: u32 = 1024;
const EXTREMES: [u32; 10] = [0, 1, 2, 3, 256, 257, 1 << 29, 1 << 31, u32::MAX - 7, u32::MAX];

#[repr(align(8))]
struct AlignedMemory<T>([T; ELEMENTS as usize]);

/// A plausible tile, in which some values are replaced with extreme ones.
fn random_tile(rng: &mut StdRng, size: u32) -> GemmTile {
    let mut draw = |low: u32, high: u32, unit: u32| match rng.random_ratio(1, 12) {
        true => EXTREMES[rng.random_range(0..EXTREMES.len())],
        false => rng.random_range(low..=high) * unit,
    };
    let [a, b, c] = [(); 3].map(|()| {
        let mut strides = [draw(1, 2, 1), draw(8, 24, 1)];
        strides.rotate_left(draw(0, 1, 1) as usize % 2);
        GuestMatrix { address: draw(0, ELEMENTS, size), strides }
    });
    let [rows, columns, depth] = [(); 3].map(|()| draw(1, 17, 1));
    GemmTile { element_size: draw(1, 1, size), rows, columns, depth, alpha: -2.0, a, b, c }
}

/// Panics if the tile has an element outside the memory, or one of its results twice.
fn check_product(tile: &GemmTile, before: &[f64], after: &[f64]) {
    let at = |GuestMatrix { address, strides }, row: u32, column: u32| {
        assert_eq!(address % tile.element_size, 0, "{tile:?}");
        (address / tile.element_size + row * strides[0] + column * strides[1]) as usize
    };
    let (mut expected, mut read, mut written) = (before.to_vec(), Vec::new(), HashSet::new());
    for (row, column) in (0..tile.rows).flat_map(|i| (0..tile.columns).map(move |j| (i, j))) {
        let c = at(tile.c, row, column);
        assert!(written.insert(c), "{tile:?}");
        for k in 0..tile.depth {
            let (a, b) = (at(tile.a, row, k), at(tile.b, k, column));
            expected[c] += tile.alpha * before[a] * before[b];
            read.extend([a, b]);
        }
    }
    if read.iter().any(|index| written.contains(index)) {
        written.iter().for_each(|&index| expected[index] = after[index]);
    }
    assert!(after == expected, "{tile:?}");
}

fn fuzz<T: Copy + PartialEq + From<i8> + Into<f64>>(rounds: usize) {
    let mut rng = StdRng::seed_from_u64(1);
    let before = std::array::from_fn(|_| T::from(rng.random_range(-9..=9)));
    let mut results = Vec::new();
    for _ in 0..rounds {
        let tile = random_tile(&mut rng, size_of::<T>() as u32);
        let mut memory = AlignedMemory(before);
        // SAFETY: the array is aligned, and has this size.
        let result = unsafe { tile.multiply(memory.0.as_mut_ptr().cast(), size_of_val(&before)) };
        match result {
            Ok(()) => check_product(&tile, &before.map(T::into), &memory.0.map(T::into)),
            Err(_) => assert!(memory.0 == before, "{tile:?}"),
        }
        results.push(result);
    }
    for kind in [Ok(()), Err(TileError::Unsupported), Err(TileError::OutOfBounds)] {
        assert!(results.iter().filter(|it| **it == kind).count() > rounds / 50, "{kind:?} is rare");
    }
}

#[test]
fn random_tiles_are_rejected_or_change_only_their_result() {
    let factor = std::env::var("FAASM_FUZZ").map_or(1, |text| text.parse().expect("a number"));
    fuzz::<f32>(20_000 * factor);
    fuzz::<f64>(20_000 * factor);
}
