//! Lists of shards as users read and type them, such as `1-3,7`.

use std::collections::BTreeSet;

use faasm_wire::state::shards::{SHARDS, ShardId};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardList(pub BTreeSet<ShardId>);

/// Formats ascending numbers, with each run of consecutive ones as a range.
pub fn format_shards(shards: &[u16]) -> String {
    let runs = shards.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(",")
}

pub fn parse_shards(text: &str) -> Result<ShardList, String> {
    let number = |word: &str| {
        let number = word.trim().parse().ok().filter(|number| *number < SHARDS);
        number.ok_or_else(|| format!("`{}` is not a shard from 0 to {}", word.trim(), SHARDS - 1))
    };
    let mut shards = BTreeSet::new();
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let range = number(first)?..=number(last)?;
        if range.is_empty() {
            return Err(format!("the range {first}-{last} is empty"));
        }
        shards.extend(range.map(ShardId));
    }
    Ok(ShardList(shards))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_list_can_be_typed() {
        let shards = [0, 1, 2, 7, 126, 127];
        assert_eq!(format_shards(&shards), "0-2,7,126-127");
        let expected = ShardList(shards.map(ShardId).into());
        assert_eq!(parse_shards("0-2, 7,126-127"), Ok(expected));
        for invalid in ["", "128", "3-1", "1-", "x"] {
            assert!(parse_shards(invalid).is_err(), "{invalid}");
        }
    }
}
