//! The info hints of a window. Only those for its memory have an effect: the others allow weaker
//! guarantees, which would not be faster here.

use crate::hints::InfoHints;

pub const ALIGNMENT: &[u8] = b"mpi_minimum_memory_alignment";
pub const NONCONTIGUOUS: &[u8] = b"alloc_shared_noncontig";

/// A hint that a program may change at any time: its key, its default, and which values are valid.
type KnownHint = (&'static str, &'static str, fn(&str) -> bool);

const KNOWN: [KnownHint; 6] = [
    ("no_locks", "false", is_boolean),
    ("accumulate_ordering", "rar,raw,war,waw", is_ordering),
    ("accumulate_ops", "same_op_no_op", |value| matches!(value, "same_op" | "same_op_no_op")),
    ("mpi_accumulate_granularity", "0", |value| value.parse::<u32>().is_ok()),
    ("same_size", "false", is_boolean),
    ("same_disp_unit", "false", is_boolean),
];

/// Returns the hints of a new window. Unknown keys and invalid values are ignored.
pub fn initial(given: &InfoHints) -> InfoHints {
    let mut hints: InfoHints =
        KNOWN.iter().map(|(key, default, _)| ((*key).into(), (*default).into())).collect();
    hints.insert(b"mpi_memory_alloc_kinds".to_vec(), b"mpi,system".to_vec());
    update(&mut hints, given);
    hints
}

/// Applies the valid ones of the given hints.
pub fn update(hints: &mut InfoHints, given: &InfoHints) {
    for (key, _, is_valid) in KNOWN {
        if let Some(value) = text(given, key.as_bytes()).filter(|value| is_valid(value)) {
            hints.insert(key.into(), value.into());
        }
    }
}

pub fn is_true(hints: &InfoHints, key: &[u8]) -> bool {
    text(hints, key) == Some("true")
}

fn text<'a>(hints: &'a InfoHints, key: &[u8]) -> Option<&'a str> {
    Some(std::str::from_utf8(hints.get(key)?).ok()?.trim())
}

fn is_boolean(value: &str) -> bool {
    matches!(value, "true" | "false")
}

fn is_ordering(value: &str) -> bool {
    let is_pair = |pair: &str| matches!(pair.trim(), "rar" | "raw" | "war" | "waw");
    value == "none" || value.split(',').all(is_pair)
}
