//! Counts with their nouns, for messages: "1 file", "2 files".

use std::fmt::Display;

/// Formats a count with a noun whose plural ends in "s".
pub fn counted(count: impl Display, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// Formats a count with a noun that has an irregular plural.
pub fn counted_as(count: impl Display, singular: &str, plural: &str) -> String {
    // Comparing the text accepts every integer type.
    let count = count.to_string();
    format!("{count} {}", if count == "1" { singular } else { plural })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 11].map(|n| counted(n, "file")), ["0 files", "1 file", "11 files"]);
        assert_eq!([1, 2].map(|n| counted_as(n, "entry", "entries")), ["1 entry", "2 entries"]);
    }
}
