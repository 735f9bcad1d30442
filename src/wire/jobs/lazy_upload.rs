//! Addresses the parts of a job's input files, which stay on the client until a rank reads them.

use std::fmt;
use std::str::FromStr;

use xxhash_rust::xxh3::xxh3_64;

/// The size of a part, in bytes. The last part of a file may be smaller.
pub const LAZY_PART_BYTES: u64 = 8 << 20;

/// Files up to this size are packed together, to save a request for each.
pub const MAX_PACKED_FILE_BYTES: u64 = 64 << 10;
/// Maximum size of a pack, in bytes.
const MAX_PACK_BYTES: u64 = 1 << 20;
/// The average number of files in a pack. As in content-defined chunking, the hash of a file's path
/// decides whether it ends its pack, so a new file does not shift the packs that follow.
const AVERAGE_FILES_PER_PACK: u64 = 256;
/// The bit that marks a file number as that of a pack.
const PACK_BIT: u32 = 1 << 31;

/// Assigns small files to packs. The client and the node compute the same assignment independently.
#[derive(Debug, Default)]
pub struct LazyFilePacker {
    packs: u32,
    /// The size of the last pack, if it can still take files.
    open_pack_bytes: Option<u64>,
}

impl LazyFilePacker {
    /// Assigns the next file, and returns the file number of its pack and its offset in it. Returns
    /// `None` if the file is too large to be packed.
    pub fn assign(&mut self, path: &str, size: u64) -> Option<(u32, u64)> {
        if size > MAX_PACKED_FILE_BYTES {
            return None;
        }
        let offset = self
            .open_pack_bytes
            .filter(|offset| offset + size <= MAX_PACK_BYTES)
            .unwrap_or_else(|| {
                self.packs += 1;
                0
            });
        let is_last = xxh3_64(path.as_bytes()).is_multiple_of(AVERAGE_FILES_PER_PACK);
        self.open_pack_bytes = (!is_last).then_some(offset + size);
        Some((PACK_BIT | (self.packs - 1), offset))
    }
}

/// The index of the pack that a file number refers to, or `None` if it refers to a single file.
pub fn pack_index(file: u32) -> Option<u32> {
    (file & PACK_BIT != 0).then_some(file & !PACK_BIT)
}

/// A part of a lazily uploaded file or pack. Its text form is `file.part`, such as `3.0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LazyPartId {
    /// The index among the job's lazy files, or the file number of a pack.
    pub file: u32,
    /// The index of the part, from 0.
    pub part: u32,
}

impl fmt::Display for LazyPartId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.file, self.part)
    }
}

impl FromStr for LazyPartId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = "invalid part id; expected two numbers, such as 3.0";
        let (file, part) = text.split_once('.').ok_or(invalid)?;
        let number = |text: &str| text.parse().map_err(|_| invalid);
        Ok(Self { file: number(file)?, part: number(part)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_changes_only_its_own_pack() {
        let packs = |names: &[String]| {
            let (mut packs, mut found) = (LazyFilePacker::default(), Vec::<Vec<String>>::new());
            for name in names {
                let (file, offset) = packs.assign(name, 1000).unwrap();
                let pack = pack_index(file).unwrap() as usize;
                found.resize(found.len().max(pack + 1), Vec::new());
                assert_eq!(offset, found[pack].len() as u64 * 1000);
                found[pack].push(name.clone());
            }
            found
        };
        let mut names: Vec<String> = (0..5_000).map(|name| format!("in/{name:04}")).collect();
        let before = packs(&names);
        names.insert(1_000, "in/0999a".to_owned());
        let after = packs(&names);
        let changed = after.iter().filter(|pack| !before.contains(pack)).count();
        assert!(before.len() < 50 && changed <= 2, "{changed} of {}", before.len());
        assert_eq!(LazyFilePacker::default().assign("long", MAX_PACKED_FILE_BYTES + 1), None);
        let mut packs = LazyFilePacker::default();
        let full = (0..40)
            .filter_map(|_| packs.assign("x", MAX_PACKED_FILE_BYTES))
            .map(|(file, _)| file)
            .max();
        assert_eq!(full.and_then(pack_index), Some(2), "16 files fill a pack of 1 MiB");
    }

    #[test]
    fn part_ids_round_trip_and_invalid_ones_are_rejected() {
        let part = LazyPartId { file: 3, part: u32::MAX };
        assert_eq!(part.to_string().parse(), Ok(part));
        for invalid in ["", "3", "3.", ".0", "3.0.0", "-1.0", "4294967296.0", "a.b"] {
            assert!(invalid.parse::<LazyPartId>().is_err(), "{invalid}");
        }
    }
}
