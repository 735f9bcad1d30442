//! Reads the members and the symbol index of an `ar` archive in the GNU or BSD format.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

const MAGIC: &[u8] = b"!<arch>\n";
/// A thin archive holds only the paths of its members.
const THIN_MAGIC: &[u8] = b"!<thin>\n";
const HEADER_SIZE: usize = 60;

#[derive(Debug, thiserror::Error)]
#[error("the archive is truncated or damaged")]
pub struct DamagedArchive;

#[derive(Debug, Default)]
pub struct ArchiveContents {
    pub members: Vec<ArchiveMember>,
    /// The location of the GNU symbol index.
    index: Range<usize>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ArchiveMember {
    /// In a thin archive, a path relative to the archive's directory.
    pub name: PathBuf,
    /// The location of the member's bytes, which is empty in a thin archive.
    pub range: Range<usize>,
}

pub fn is_archive(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC) || is_thin(bytes)
}

pub fn is_thin(bytes: &[u8]) -> bool {
    bytes.starts_with(THIN_MAGIC)
}

pub fn parse(bytes: &[u8]) -> Result<ArchiveContents, DamagedArchive> {
    let number = |text: &[u8]| {
        let text = std::str::from_utf8(text).map_err(|_| DamagedArchive)?;
        text.trim().parse::<usize>().map_err(|_| DamagedArchive)
    };
    let (mut contents, mut long_names) = (ArchiveContents::default(), &[][..]);
    let mut offset = MAGIC.len();
    while offset < bytes.len() {
        let header = bytes.get(offset..offset + HEADER_SIZE).ok_or(DamagedArchive)?;
        let mut name = header[..16].trim_ascii_end();
        let is_table = matches!(name, b"/" | b"//" | b"/SYM64/");
        let size = if is_thin(bytes) && !is_table { 0 } else { number(&header[48..58])? };
        let mut range = offset + HEADER_SIZE..offset + HEADER_SIZE + size;
        let data = bytes.get(range.clone()).ok_or(DamagedArchive)?;
        offset = range.end.next_multiple_of(2);
        if is_table {
            match name {
                b"/" => contents.index = range,
                b"//" => long_names = data,
                _ => {}
            }
            continue;
        }
        if let Some(length) = name.strip_prefix(b"#1/") {
            name = data.get(..number(length)?).ok_or(DamagedArchive)?;
            range.start += name.len();
        } else if let Some(start) = name.strip_prefix(b"/") {
            name = long_names.get(number(start)?..).ok_or(DamagedArchive)?;
        }
        let name = name.split(|byte| matches!(byte, b'\n' | 0)).next().unwrap_or(name);
        let name = OsStr::from_bytes(name.strip_suffix(b"/").unwrap_or(name)).into();
        contents.members.push(ArchiveMember { name, range });
    }
    Ok(contents)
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

/// The names in an archive's symbol index, grouped by member. The index has a count, the offset of
/// a member for each name, and then the names.
pub fn indexed_symbols(bytes: &[u8]) -> Result<Vec<Vec<&str>>, DamagedArchive> {
    let Some((count, rest)) = bytes[parse(bytes)?.index].split_first_chunk() else {
        return Ok(Vec::new());
    };
    let count = u32::from_be_bytes(*count) as usize;
    let (offsets, names) = rest.split_at_checked(4 * count).ok_or(DamagedArchive)?;
    let mut members: BTreeMap<&[u8], Vec<&str>> = BTreeMap::new();
    for (offset, name) in offsets.chunks(4).zip(names.split(|byte| *byte == 0)) {
        members
            .entry(offset)
            .or_default()
            .push(std::str::from_utf8(name).map_err(|_| DamagedArchive)?);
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
}
