//! The key-value pairs of an `MPI_Info` object.

use indexmap::IndexMap;

/// Kept in insertion order. The standard does not require that, but programs rely on it when they
/// access keys by number.
pub type InfoHints = IndexMap<Vec<u8>, Vec<u8>>;

/// The alignment that the program's `malloc` guarantees.
pub const DEFAULT_ALIGNMENT: u32 = 16;
/// The largest alignment that a hint may request.
const MAX_ALIGNMENT: u32 = 1 << 20;

/// Returns the alignment that the hints request. An invalid value is ignored.
pub fn alignment(hints: &InfoHints) -> u32 {
    let hint = hints.get(&b"mpi_minimum_memory_alignment"[..]);
    let number = hint.and_then(|hint| std::str::from_utf8(hint).ok()?.trim().parse::<u32>().ok());
    number.filter(|n| n.is_power_of_two() && *n <= MAX_ALIGNMENT).unwrap_or(DEFAULT_ALIGNMENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_powers_of_two_are_alignments() {
        for (hint, expected) in
            [("64", 64), ("4096", 4096), ("1", 1), ("48", 16), ("x", 16), ("4294967296", 16)]
        {
            let key = b"mpi_minimum_memory_alignment".to_vec();
            assert_eq!(alignment(&[(key, hint.into())].into()), expected, "{hint}");
        }
        assert_eq!(alignment(&InfoHints::new()), DEFAULT_ALIGNMENT);
    }
}
