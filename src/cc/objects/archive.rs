//! Reads the members and the symbol index of an `ar` archive in the GNU or BSD format.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use object::archive::{MAGIC, THIN_MAGIC};
use object::read::archive::ArchiveFile;

#[derive(Debug, thiserror::Error)]
#[error("the archive is truncated or damaged")]
pub struct DamagedArchive;

impl From<object::read::Error> for DamagedArchive {
    fn from(_: object::read::Error) -> Self {
        Self
    }
}

#[derive(Debug)]
pub struct ArchiveContents {
    pub members: Vec<ArchiveMember>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ArchiveMember {
    /// In a thin archive, a path relative to the archive's directory.
    pub name: PathBuf,
    /// The location of the member's bytes, which is empty in a thin archive.
    pub range: Range<usize>,
}

pub fn is_archive(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC) || is_thin(bytes)
}

/// A thin archive holds only the paths of its members.
pub fn is_thin(bytes: &[u8]) -> bool {
    bytes.starts_with(&THIN_MAGIC)
}

pub fn parse(bytes: &[u8]) -> Result<ArchiveContents, DamagedArchive> {
    let archive = ArchiveFile::parse(bytes)?;
    // An archive that is truncated within its index would otherwise appear to be empty.
    archive.symbols()?;
    let mut members = Vec::new();
    for member in archive.members() {
        let member = member?;
        // Unlike `file_range`, `data` checks the bounds, and is empty in a thin archive.
        let size = member.data(bytes)?.len();
        let start = member.file_range().0 as usize;
        let name = OsStr::from_bytes(member.name()).into();
        members.push(ArchiveMember { name, range: start..start + size });
    }
    Ok(ArchiveContents { members })
}

/// Writes an archive in the BSD format. It has no symbol index, which LLVM 19 and later ignore.
pub fn write<'a>(members: impl Iterator<Item = (&'a str, &'a [u8])>) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    for (name, data) in members {
        bytes.extend(
            format!("#1/{:<45}{:<10}`\n{name}", name.len(), name.len() + data.len()).bytes(),
        );
        bytes.extend(data);
        bytes.resize(bytes.len().next_multiple_of(2), b'\n');
    }
    bytes
}

/// The names in an archive's symbol index, grouped by member.
pub fn indexed_symbols(bytes: &[u8]) -> Result<Vec<Vec<&str>>, DamagedArchive> {
    // The index of a truncated archive names members that are missing.
    parse(bytes)?;
    let mut members: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for symbol in ArchiveFile::parse(bytes)?.symbols()?.into_iter().flatten() {
        let symbol = symbol?;
        let name = std::str::from_utf8(symbol.name()).map_err(|_| DamagedArchive)?;
        members.entry(symbol.offset().0).or_default().push(name);
    }
    Ok(members.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, data: &str) -> String {
        let padding = "\n".repeat(data.len() % 2);
        format!("{name:<48}{:<10}`\n{data}{padding}", data.len())
    }

    #[test]
    fn short_long_and_bsd_names_are_read() {
        let text = [
            "!<arch>\n".to_owned(),
            member("/", "\0\0\0\x01\0\0\0\0main\0"),
            member("//", "a rather long name.o/\n"),
            member("a.o/", "odd"),
            member("/0", "second"),
            member("#1/4", "c.o\0third"),
        ]
        .concat();
        let members = parse(text.as_bytes()).unwrap().members;
        let members: Vec<_> =
            members.iter().map(|it| (it.name.to_str().unwrap(), &text[it.range.clone()])).collect();
        assert_eq!(members, [("a.o", "odd"), ("a rather long name.o", "second"), ("c.o", "third")]);
        assert_eq!(indexed_symbols(text.as_bytes()).unwrap(), [["main"]]);
        assert!(parse(&text.as_bytes()[..text.len() - 4]).is_err());
    }

    #[test]
    fn an_archive_that_ends_within_its_index_is_damaged() {
        let text = format!("!<arch>\n{}", member("/", "\0\0\0\x01\0\0\0\0main\0"));
        assert!(parse(&text.as_bytes()[..text.len() - 4]).is_err());
    }

    #[test]
    fn a_member_of_a_thin_archive_has_a_path_and_no_bytes() {
        let text = format!("!<thin>\n{}{:<48}{:<10}`\n", member("//", "lib/a.o/\n"), "/0", 500);
        let members = parse(text.as_bytes()).unwrap().members;
        assert_eq!(members, [ArchiveMember { name: "lib/a.o".into(), range: 0..0 }]);
    }
}
