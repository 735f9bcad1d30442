//! The format of a line table. Stored resumable modules contain it, so it never changes.
//!
//! | field | content |
//! |---|---|
//! | header | the numbers of rows and of locations |
//! | rows | an offset in the code section, and the location of the code from there to the next row |
//! | locations | an inlined function, a file, a line, and the location of the inlined call |
//! | strings | each with its length |
//!
//! All numbers are little-endian `u32`. Locations count from 1, and a string is identified by its
//! offset. The first string is empty. A module can bring its own table, so no field is trusted.

/// The name of the custom section.
pub const SECTION: &str = "faasm.lines";
pub const NO_LOCATION: u32 = 0;
pub const NO_STRING: u32 = 0;
/// Longer names and paths are truncated.
pub const MAX_STRING_BYTES: usize = 1024;
/// Calls that are inlined more deeply are omitted.
const MAX_INLINE_DEPTH: usize = 64;

type Word = [u8; 4];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LineRow {
    pub offset: u32,
    pub location: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LineLocation {
    /// The inlined function, or [`NO_STRING`] for the function that contains the code.
    pub function: u32,
    pub file: u32,
    pub line: u32,
    pub caller: u32,
}

/// A place in the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceLine<'a> {
    /// The function's name, which may be mangled, if the function was inlined.
    pub inlined: Option<&'a str>,
    pub file: &'a str,
    /// 0 if it is unknown.
    pub line: u32,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct LineTable<'a> {
    rows: &'a [[Word; 2]],
    locations: &'a [[Word; 4]],
    strings: &'a [u8],
}

impl<'a> LineTable<'a> {
    /// Takes constant time. Returns `None` if the bytes are truncated.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (row_count, rest) = split_number(bytes)?;
        let (location_count, rest) = split_number(rest)?;
        let (rows, rest) = split_records(rest, row_count)?;
        let (locations, strings) = split_records(rest, location_count)?;
        Some(Self { rows, locations, strings })
    }

    /// The places of the instruction at an offset, from the innermost inlined function outwards.
    pub fn find(self, offset: u32) -> impl Iterator<Item = SourceLine<'a>> {
        let location = self.rows_from(offset).next().map_or(NO_LOCATION, |row| row.location);
        let chain = std::iter::successors(self.location(location), move |inner| {
            self.location(inner.caller)
        });
        chain.take(MAX_INLINE_DEPTH).map(move |location| SourceLine {
            inlined: (location.function != NO_STRING).then(|| self.string(location.function)),
            file: self.string(location.file),
            line: location.line,
        })
    }

    pub(crate) fn rows(self) -> impl Iterator<Item = LineRow> {
        self.rows.iter().map(decode_row)
    }

    /// The rows from the one that covers `offset`, which is changed to start there.
    pub(crate) fn rows_from(self, offset: u32) -> impl Iterator<Item = LineRow> {
        let after = self.rows.partition_point(|row| decode_row(row).offset <= offset);
        let covering = self.rows[..after].last().map(decode_row);
        let location = covering.map_or(NO_LOCATION, |row| row.location);
        std::iter::once(LineRow { offset, location })
            .chain(self.rows[after..].iter().map(decode_row))
    }

    /// Encodes a table with other rows.
    pub(crate) fn with_rows(self, rows: &[LineRow]) -> Vec<u8> {
        encode_parts(rows, self.locations, self.strings)
    }

    fn location(self, number: u32) -> Option<LineLocation> {
        let words = self.locations.get(number.checked_sub(1)? as usize)?;
        let [function, file, line, caller] = words.map(u32::from_le_bytes);
        Some(LineLocation { function, file, line, caller })
    }

    fn string(self, offset: u32) -> &'a str {
        let read = || {
            let (len, rest) = split_number(self.strings.get(offset as usize..)?)?;
            std::str::from_utf8(rest.get(..len.min(MAX_STRING_BYTES))?).ok()
        };
        read().unwrap_or_default()
    }
}

pub fn encode(rows: &[LineRow], locations: &[LineLocation], strings: &[u8]) -> Vec<u8> {
    let words =
        |it: &LineLocation| [it.function, it.file, it.line, it.caller].map(u32::to_le_bytes);
    encode_parts(rows, &locations.iter().map(words).collect::<Vec<_>>(), strings)
}

fn encode_parts(rows: &[LineRow], locations: &[[Word; 4]], strings: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.extend((rows.len() as u32).to_le_bytes());
    bytes.extend((locations.len() as u32).to_le_bytes());
    for row in rows {
        bytes.extend(row.offset.to_le_bytes());
        bytes.extend(row.location.to_le_bytes());
    }
    bytes.extend_from_slice(locations.as_flattened().as_flattened());
    bytes.extend_from_slice(strings);
    bytes
}

fn decode_row(words: &[Word; 2]) -> LineRow {
    let [offset, location] = words.map(u32::from_le_bytes);
    LineRow { offset, location }
}

fn split_number(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (word, rest) = bytes.split_first_chunk()?;
    Some((u32::from_le_bytes(*word) as usize, rest))
}

/// Splits off `count` records of `N` words.
fn split_records<const N: usize>(bytes: &[u8], count: usize) -> Option<(&[[Word; N]], &[u8])> {
    let (records, rest) = bytes.split_at_checked(count.checked_mul(size_of::<[Word; N]>())?)?;
    Some((records.as_chunks().0.as_chunks().0, rest))
}
