//! Parsers for the values of the info keys of process management. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_wire::mpi::MAX_RANKS;

use crate::comm::Errhandler;
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::hints::InfoHints;

pub const INITIAL_ERRHANDLER: &str = "mpi_initial_errhandler";
/// No job runs longer, so a longer timeout is the same as this one.
const MAX_TIMEOUT_SECONDS: f64 = 24.0 * 3600.0;

/// Parses the value of a key, if it is set. `expected` describes a valid value.
pub fn parse<T>(
    hints: &InfoHints,
    key: &str,
    expected: &str,
    parser: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>> {
    let Some(value) = hints.get(key.as_bytes()) else { return Ok(None) };
    let invalid = || {
        let value = String::from_utf8_lossy(value);
        let reason = format!("invalid value {value:?} of the info key {key}; expected {expected}");
        MpiError::new(c::MPI_ERR_INFO_VALUE, reason)
    };
    std::str::from_utf8(value).ok().map(str::trim).and_then(parser).map(Some).ok_or_else(invalid)
}

pub fn text(hints: &InfoHints, key: &str) -> Result<Option<String>> {
    parse(hints, key, "UTF-8 text", |value| Some(value.to_owned()))
}

pub fn timeout(hints: &InfoHints) -> Result<Option<Duration>> {
    parse(hints, "timeout", "a number of seconds", |value| {
        let seconds = value.parse::<f64>().ok().filter(|seconds| *seconds >= 0.0)?;
        Some(Duration::from_secs_f64(seconds.min(MAX_TIMEOUT_SECONDS)))
    })
}

pub fn errhandler(value: &str) -> Option<Errhandler> {
    match value.trim().to_ascii_lowercase().as_str() {
        "mpi_errors_are_fatal" => Some(Errhandler::Fatal),
        "mpi_errors_abort" => Some(Errhandler::Abort),
        "mpi_errors_return" => Some(Errhandler::Return),
        _ => None,
    }
}

/// Parses the triplets `a`, `a:b` and `a:b:c` of the key `soft`. Returns their numbers from `max`
/// down to 0, because the standard ignores all others.
pub fn soft_sizes(value: &str, max: u32) -> Option<Vec<u32>> {
    let mut sizes = BTreeSet::new();
    for triplet in value.split(',') {
        let numbers = triplet.split(':').map(|it| it.trim().parse::<i32>().ok().map(i64::from));
        let (first, last, stride) = match numbers.collect::<Option<Vec<_>>>()?[..] {
            [only] => (only, only, 1),
            [first, last] => (first, last, if last < first { -1 } else { 1 }),
            [first, last, stride] if stride != 0 => (first, last, stride),
            _ => return None,
        };
        let range = if stride > 0 { first..=last } else { last..=first };
        sizes.extend((0..=max.min(MAX_RANKS)).filter(|size| {
            let size = i64::from(*size);
            range.contains(&size) && (size - first) % stride == 0
        }));
    }
    Some(sizes.into_iter().rev().collect())
}

/// Parses a list such as `n1,n2:4`. `localhost` is the node `local`. A repeated node gets the sum of
/// its limits, and no limit if one of its entries has none.
pub fn hosts(value: &str, local: NodeId) -> Option<Vec<(NodeId, Option<u32>)>> {
    let mut hosts: Vec<(NodeId, Option<u32>)> = Vec::new();
    for entry in value.split(',') {
        let (name, slots) = match entry.split_once(':') {
            Some((name, slots)) => (name.trim(), Some(slots.trim().parse::<u32>().ok()?)),
            None => (entry.trim(), None),
        };
        let node = if name == "localhost" { local } else { name.parse().ok()? };
        match hosts.iter_mut().find(|(known, _)| *known == node) {
            Some((_, known)) => *known = known.zip(slots).map(|(a, b)| a.saturating_add(b)),
            None => hosts.push((node, slots)),
        }
    }
    Some(hosts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn soft_sizes_are_the_union_of_the_triplets_up_to_the_maximum() {
        assert_eq!(soft_sizes("2:10:2, 7", 9), Some(vec![8, 7, 6, 4, 2]));
        assert_eq!(soft_sizes("-3:1", 5), Some(vec![1, 0]));
        assert_eq!(soft_sizes("9:1:-3", 100), Some(vec![9, 6, 3]));
        assert_eq!(soft_sizes("8", 4), Some(Vec::new()));
        assert_eq!(soft_sizes("1:2147483647", u32::MAX).unwrap().len(), MAX_RANKS as usize);
        for invalid in ["", "a", "1:2:0", "1:2:3:4", "1,"] {
            assert_eq!(soft_sizes(invalid, 4), None, "{invalid}");
        }
    }

    #[test]
    fn repeated_hosts_are_merged() {
        let expected = vec![(NodeId(2), Some(3)), (NodeId(7), None)];
        assert_eq!(hosts("n2:1, localhost,n2:2", NodeId(7)), Some(expected));
        assert_eq!(hosts("example.org", NodeId(1)), None);
    }
}
