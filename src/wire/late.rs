//! Addresses the parts of a job's input files, which stay on the client until a rank reads them.

use std::fmt;
use std::str::FromStr;

use xxhash_rust::xxh3::xxh3_64;

/// The size of a part, in bytes. The last part of a file may be smaller.
pub const PART: u64 = 8 << 20;

/// Files up to this size are packed together, to save a request for each.
pub const SHORT: u64 = 64 << 10;
/// Maximum size of a pack, in bytes.
const TOGETHER: u64 = 1 << 20;
/// The average number of files in a pack. As in content-defined chunking, the hash of a file's path
/// decides whether it ends its pack, so a new file does not shift the packs that follow.
const FILES: u64 = 256;
/// The bit that marks a file number as that of a pack.
const PACKS: u32 = 1 << 31;

/// Assigns small files to packs. The client and the node compute the same assignment independently.
#[derive(Debug, Default)]
pub struct LatePacks {
    packs: u32,
    /// The size of the last pack, if it can still take files.
    open: Option<u64>,
}

impl LatePacks {
    /// Assigns the next file, and returns the file number of its pack and its offset in it. Returns
    /// `None` if the file is too large to be packed.
    pub fn next(&mut self, path: &str, size: u64) -> Option<(u32, u64)> {
        if size > SHORT {
            return None;
        }
        let at = self.open.filter(|at| at + size <= TOGETHER).unwrap_or_else(|| {
            self.packs += 1;
            0
        });
        let is_last = xxh3_64(path.as_bytes()).is_multiple_of(FILES);
        self.open = (!is_last).then_some(at + size);
        Some((PACKS | (self.packs - 1), at))
    }
}

/// The index of the pack that a file number refers to, or `None` if it refers to a single file.
pub fn pack_of(file: u32) -> Option<u32> {
    (file & PACKS != 0).then_some(file & !PACKS)
}

/// A part of a lazily uploaded file or pack. Its text form is `file.part`, such as `3.0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LatePart {
    /// The index among the job's lazy files, or the file number of a pack.
    pub file: u32,
    /// The index of the part, from 0.
    pub part: u32,
}

impl fmt::Display for LatePart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.file, self.part)
    }
}

impl FromStr for LatePart {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = "invalid part id; expected two numbers, such as 3.0";
        let (file, part) = text.split_once('.').ok_or(wrong)?;
        let number = |text: &str| text.parse().map_err(|_| wrong);
        Ok(Self { file: number(file)?, part: number(part)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_changes_only_what_comes_with_it() {
        let packs = |names: &[String]| {
            let (mut packs, mut found) = (LatePacks::default(), Vec::<Vec<String>>::new());
            for name in names {
                let (file, at) = packs.next(name, 1000).unwrap();
                let pack = pack_of(file).unwrap() as usize;
                found.resize(found.len().max(pack + 1), Vec::new());
                assert_eq!(at, found[pack].len() as u64 * 1000);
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
        assert_eq!(LatePacks::default().next("long", SHORT + 1), None);
        let mut packs = LatePacks::default();
        let full = (0..40).filter_map(|_| packs.next("x", SHORT)).map(|(file, _)| file).max();
        assert_eq!(full.and_then(pack_of), Some(2), "16 files fill a pack of 1 MiB");
    }

    #[test]
    fn a_part_is_read_as_it_is_written_and_nothing_else_is_one() {
        let part = LatePart { file: 3, part: u32::MAX };
        assert_eq!(part.to_string().parse(), Ok(part));
        for wrong in ["", "3", "3.", ".0", "3.0.0", "-1.0", "4294967296.0", "a.b"] {
            assert!(wrong.parse::<LatePart>().is_err(), "{wrong}");
        }
    }
}
