//! Reads and writes the tar archives of file transfers, layers and job bundles. Pure.
//!
//! The format is encoded and decoded by [`tar_core`]. This crate feeds it from a stream, turns
//! sparse members into data and holes, and rejects damage that the parser would skip.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use tar_core::parse::{Limits, ParseEvent, ParsedEntry, Parser};
use tar_core::{EntryBuilder, EntryType, HEADER_SIZE, PaxExtensions, SparseEntry};

/// The end-of-archive marker.
pub const END: [u8; 2 * HEADER_SIZE] = [0; 2 * HEADER_SIZE];
/// Maximum size of one member's headers, which are held in memory: long names, pax records and the
/// sparse map.
const MAX_HEADERS: u32 = 4 << 20;
/// Maximum number of data regions in a sparse member.
const MAX_REGIONS: usize = 100_000;
const SECOND: u64 = 1_000_000_000;
/// The magic numbers of compressed streams.
const COMPRESSIONS: [(&[u8], &str); 9] = [
    (GZIP_MAGIC, "gzip"),
    (b"BZh", "bzip2"),
    (b"\xfd7zXZ\0", "xz"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\x04\x22\x4d\x18", "lz4"),
    (b"LZIP", "lzip"),
    (b"\x5d\0\0", "lzma"),
    (b"\x1f\x9d", "compress"),
    (b"PK\x03\x04", "zip"),
];
/// The first bytes of a gzip stream.
pub const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Why an archive cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TarError {
    #[error("it is compressed with {0}")]
    Compressed(&'static str),
    /// It ends inside a member.
    #[error("it is truncated")]
    Truncated,
    /// It ends between two members.
    #[error("it is truncated: the end-of-archive marker is missing")]
    MissingEnd,
    #[error("it is damaged or not a tar archive: {0}")]
    Damaged(String),
    #[error("the name {0:?} is not valid UTF-8")]
    NotUtf8(String),
}

fn damaged(reason: impl ToString) -> TarError {
    TarError::Damaged(reason.to_string())
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TarKind {
    File,
    Directory,
    /// A symbolic link to this path.
    Link(String),
    /// A hard link to the member with this path.
    HardLink(String),
    /// A device, a FIFO, or a type that is not known.
    Special,
}

/// A member of an archive, without its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TarMember {
    /// Its path as the archive spells it, which may be absolute or contain `..`; see [`relative`].
    pub path: String,
    pub kind: TarKind,
    /// POSIX permission bits.
    pub mode: u32,
    /// The length of its content, including the holes of a sparse file.
    pub size: u64,
    /// The modification time, in nanoseconds since 1970.
    pub modified: u64,
}

impl TarMember {
    /// The headers that precede its content, in the pax format.
    pub fn pax_header(&self) -> Vec<u8> {
        let mut entry = EntryBuilder::new_ustar();
        let (seconds, nanos) = (self.modified / SECOND, self.modified % SECOND);
        let head = self.fill(&mut entry);
        // Added last, so that it overrides the whole seconds.
        if nanos > 0 {
            head.add_pax(tar_core::PAX_MTIME, format!("{seconds}.{nanos:09}"));
        }
        head.finish_bytes()
    }

    /// The same in the GNU format, which has no fractions of a second.
    pub fn gnu_header(&self) -> Vec<u8> {
        self.fill(&mut EntryBuilder::new_gnu()).finish_bytes()
    }

    fn fill<'a>(&self, entry: &'a mut EntryBuilder) -> &'a mut EntryBuilder {
        let (kind, target) = match &self.kind {
            TarKind::File => (EntryType::Regular, ""),
            TarKind::Directory => (EntryType::Directory, ""),
            TarKind::Link(target) => (EntryType::Symlink, target.as_str()),
            TarKind::HardLink(target) => (EntryType::Link, target.as_str()),
            TarKind::Special => (EntryType::Fifo, ""),
        };
        match self.path.as_str() {
            "" => entry.path("./"),
            path if kind.is_dir() && !path.ends_with('/') => entry.path(format!("{path}/")),
            path => entry.path(path),
        };
        let entry = entry.entry_type(kind).link_name(target).mode(self.mode & 0o7777);
        entry
            .and_then(|entry| entry.uid(0)?.gid(0)?.size(self.size)?.mtime(self.modified / SECOND))
            .expect("both formats can hold any 64-bit size and time")
    }
}

/// The number of zeros that follow a content of this size.
pub fn padding(size: u64) -> usize {
    let last = (size % HEADER_SIZE as u64) as usize;
    (HEADER_SIZE - last) % HEADER_SIZE
}

/// A member's path without leading, trailing or repeated slashes and without `.`; `None` if it
/// contains `..`.
pub fn relative(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    (!parts.contains(&"..")).then(|| parts.join("/"))
}

/// An item that [`TarReader`] produces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TarEvent {
    /// A member begins. Its content follows as `Bytes` and `Hole`, [`TarMember::size`] bytes in all.
    Member(TarMember),
    /// The next bytes of the content.
    Bytes(Bytes),
    /// The content continues with this many zeros, which are not stored.
    Hole(u64),
    /// The end of the archive. As in GNU tar, whatever follows the marker is ignored.
    End,
}

/// A part of a member that is still to be read.
#[derive(Debug, Clone, Copy)]
enum MemberPart {
    Data(u64),
    Hole(u64),
    Skipped(u64),
}

/// Reads an archive as it arrives.
#[derive(Debug)]
pub struct TarReader {
    parser: Parser,
    input: Bytes,
    /// The parser cannot make progress with less input than this.
    needed: usize,
    parts: VecDeque<MemberPart>,
    /// The time that a global pax header gives to the members after it.
    modified: Option<u64>,
    has_started: bool,
    is_closed: bool,
    has_ended: bool,
}

impl Default for TarReader {
    fn default() -> Self {
        let mut parser = Parser::new(Limits {
            max_metadata_size: MAX_HEADERS,
            max_sparse_entries: MAX_REGIONS,
            ..Limits::default()
        });
        // The parser rejects times before 1970. The values that matter are checked by `pax_time`.
        parser.set_ignore_pax_errors(true);
        Self {
            parser,
            input: Bytes::new(),
            needed: 0,
            parts: VecDeque::new(),
            modified: None,
            has_started: false,
            is_closed: false,
            has_ended: false,
        }
    }
}

impl TarReader {
    /// Adds the next bytes of the archive. They are copied only if earlier ones are still unread.
    pub fn feed(&mut self, bytes: Bytes) {
        if self.input.is_empty() || self.has_ended {
            self.input = bytes;
        } else {
            self.input = [&self.input[..], &bytes[..]].concat().into();
        }
    }

    /// Declares the end of the input.
    pub fn close(&mut self) {
        self.is_closed = true;
    }

    /// The number of bytes that have been fed but not yet read.
    pub fn buffered(&self) -> usize {
        self.input.len()
    }

    /// The next event, or `None` if more input is needed, which never happens after
    /// [`close`](Self::close).
    pub fn next_event(&mut self) -> Result<Option<TarEvent>, TarError> {
        let next = match self.advance() {
            Ok(None) if self.is_closed && self.parts.is_empty() && self.input.is_empty() => {
                Err(TarError::MissingEnd)
            }
            Ok(None) if self.is_closed => Err(TarError::Truncated),
            next => next,
        };
        next.map_err(|error| {
            let found = COMPRESSIONS.iter().find(|(magic, _)| self.input.starts_with(magic));
            let found = found.filter(|_| !self.has_started);
            found.map_or(error, |(_, name)| TarError::Compressed(name))
        })
    }

    fn advance(&mut self) -> Result<Option<TarEvent>, TarError> {
        while !self.has_ended {
            let Some(part) = self.parts.front_mut() else {
                let before = self.input.len();
                match self.read_header()? {
                    Some(member) => return Ok(Some(TarEvent::Member(member))),
                    None if self.input.len() == before && !self.has_ended => return Ok(None),
                    None => continue,
                }
            };
            match *part {
                MemberPart::Data(0) | MemberPart::Hole(0) | MemberPart::Skipped(0) => {
                    self.parts.pop_front();
                }
                MemberPart::Hole(len) => {
                    self.parts.pop_front();
                    return Ok(Some(TarEvent::Hole(len)));
                }
                _ if self.input.is_empty() => return Ok(None),
                MemberPart::Data(len) => {
                    let bytes = split(&mut self.input, len);
                    *part = MemberPart::Data(len - bytes.len() as u64);
                    return Ok(Some(TarEvent::Bytes(bytes)));
                }
                MemberPart::Skipped(len) => {
                    *part = MemberPart::Skipped(len - split(&mut self.input, len).len() as u64);
                }
            }
        }
        Ok(Some(TarEvent::End))
    }

    /// Reads the next headers, if they are complete, and returns the member that they describe.
    fn read_header(&mut self) -> Result<Option<TarMember>, TarError> {
        if self.input.len() < self.needed.max(HEADER_SIZE) {
            return Ok(None);
        }
        // The parser would skip a single zero block, which is what a wiped header looks like.
        let marker = &self.input[..self.input.len().min(END.len())];
        match marker.iter().position(|byte| *byte != 0) {
            Some(at) if at >= HEADER_SIZE => return Err(damaged("a header is all zeros")),
            Some(_) => {}
            None => {
                self.has_ended = self.is_closed || marker.len() == END.len();
                return Ok(None);
            }
        }
        let input = self.input.clone();
        let (consumed, member) = match self.parser.parse(&input).map_err(damaged)? {
            ParseEvent::NeedData { min_bytes } if min_bytes > MAX_HEADERS as usize => {
                return Err(damaged("the headers of a member are too large"));
            }
            ParseEvent::NeedData { min_bytes } => {
                self.needed = min_bytes;
                return Ok(None);
            }
            ParseEvent::End { .. } => return Err(damaged("a member is missing")),
            ParseEvent::GlobalExtensions { consumed, pax_data } => {
                self.apply_global_header(pax_data, consumed)?;
                (consumed, None)
            }
            ParseEvent::Entry { consumed, entry } => (consumed, self.queue_member(&entry, None)?),
            ParseEvent::SparseEntry { consumed, entry, sparse_map, real_size } => {
                (consumed, self.queue_member(&entry, Some((&sparse_map, real_size)))?)
            }
        };
        self.input.advance(consumed);
        (self.needed, self.has_started) = (0, true);
        Ok(member)
    }

    fn apply_global_header(&mut self, records: &[u8], consumed: usize) -> Result<(), TarError> {
        // The parser drops the extended headers that precede a global one.
        if consumed != HEADER_SIZE + records.len().next_multiple_of(HEADER_SIZE) {
            return Err(damaged("a global header separates a member from its extended header"));
        }
        self.modified = pax_time(records)?.or(self.modified);
        let keys = [tar_core::PAX_PATH, tar_core::PAX_LINKPATH, tar_core::PAX_SIZE];
        match keys.iter().find(|key| PaxExtensions::new(records).get(key).is_some()) {
            Some(key) => Err(damaged(format!("a global header sets the {key} of all members"))),
            None => Ok(()),
        }
    }

    /// Queues the content of a member. A volume label is not a member.
    fn queue_member(
        &mut self,
        entry: &ParsedEntry<'_>,
        sparse: Option<(&[SparseEntry], u64)>,
    ) -> Result<Option<TarMember>, TarError> {
        let records = entry.pax.unwrap_or_default();
        // A negative time in the header appears as a huge one.
        let seconds = if entry.mtime > i64::MAX as u64 { 0 } else { entry.mtime };
        let modified = pax_time(records)?.or(self.modified);
        let modified = modified.unwrap_or(seconds.saturating_mul(SECOND));
        let path = decode_name(&entry.path)?;
        let target = || decode_name(entry.link_target.as_deref().unwrap_or_default());
        // As in GNU tar, directories and links have no content, whatever size they state.
        let (kind, stored) = match entry.entry_type {
            EntryType::Regular | EntryType::Continuous if path.ends_with('/') => {
                (Some(TarKind::Directory), 0)
            }
            EntryType::Regular | EntryType::Continuous => (Some(TarKind::File), entry.size),
            EntryType::GnuSparse if sparse.is_some() => (Some(TarKind::File), entry.size),
            EntryType::Directory => (Some(TarKind::Directory), 0),
            EntryType::Symlink => (Some(TarKind::Link(target()?)), 0),
            EntryType::Link => (Some(TarKind::HardLink(target()?)), 0),
            // A directory of an incremental archive, followed by a list of its names.
            EntryType::Other(b'D') => (Some(TarKind::Directory), entry.size),
            EntryType::Other(b'V') => (None, entry.size),
            _ => (Some(TarKind::Special), entry.size),
        };
        let size = match sparse {
            _ if kind != Some(TarKind::File) => {
                self.parts.push_back(MemberPart::Skipped(stored));
                0
            }
            Some((regions, size)) => {
                self.parts = sparse_parts(regions, size, stored)
                    .ok_or_else(|| damaged(format!("the sparse map of {path:?} is invalid")))?;
                size
            }
            None if is_sparse(records) => {
                return Err(damaged(format!("the sparse format of {path:?} is not supported")));
            }
            None => {
                self.parts.push_back(MemberPart::Data(stored));
                stored
            }
        };
        self.parts.push_back(MemberPart::Skipped(padding(stored) as u64));
        Ok(kind.map(|kind| TarMember { path, kind, mode: entry.mode & 0o7777, size, modified }))
    }
}

/// Splits off at most `len` bytes.
fn split(input: &mut Bytes, len: u64) -> Bytes {
    input.split_to(usize::try_from(len).unwrap_or(usize::MAX).min(input.len()))
}

/// The data and holes of a sparse file; `None` if the regions overlap or contradict the sizes.
fn sparse_parts(regions: &[SparseEntry], size: u64, stored: u64) -> Option<VecDeque<MemberPart>> {
    let (mut parts, mut end, mut left) = (VecDeque::new(), 0, stored);
    for region in regions {
        // GNU tar starts every region at a block boundary, and other programs do not.
        if region.length > 0 && padding(stored - left) > 0 {
            return None;
        }
        parts.push_back(MemberPart::Hole(region.offset.checked_sub(end)?));
        parts.push_back(MemberPart::Data(region.length));
        end = region.offset.checked_add(region.length)?;
        left = left.checked_sub(region.length)?;
    }
    parts.push_back(MemberPart::Hole(size.checked_sub(end)?));
    (left == 0).then_some(parts)
}

fn is_sparse(records: &[u8]) -> bool {
    let mut records = PaxExtensions::new(records).map_while(Result::ok);
    records.any(|record| record.key_bytes().starts_with(tar_core::PAX_GNU_SPARSE.as_bytes()))
}

/// Validates pax records, and returns the modification time that they set.
fn pax_time(records: &[u8]) -> Result<Option<u64>, TarError> {
    let (mut modified, mut read) = (None, 0);
    for record in PaxExtensions::new(records) {
        let record = record.map_err(damaged)?;
        read = record.value_bytes().as_ptr_range().end.addr() + 1 - records.as_ptr().addr();
        let (key, value) = (record.key().map_err(damaged)?, record.value().unwrap_or_default());
        let invalid = || damaged(format!("the pax record {key} is invalid"));
        match key {
            tar_core::PAX_MTIME => modified = Some(nanoseconds(value).ok_or_else(invalid)?),
            tar_core::PAX_SIZE
            | tar_core::PAX_GNU_SPARSE_SIZE
            | tar_core::PAX_GNU_SPARSE_REALSIZE
                if value.parse::<u64>().is_err() =>
            {
                return Err(invalid());
            }
            _ => {}
        }
    }
    // The iterator stops silently at a record whose length is not a number.
    let is_complete = records.iter().skip(read).all(|byte| *byte == 0);
    if is_complete { Ok(modified) } else { Err(damaged("a pax record is malformed")) }
}

/// Parses seconds with a fraction. Times before 1970 become 1970.
fn nanoseconds(text: &str) -> Option<u64> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits: String = fraction.chars().chain("000000000".chars()).take(9).collect();
    let (seconds, nanos): (i64, u64) = (seconds.parse().ok()?, digits.parse().ok()?);
    let time = seconds.unsigned_abs().saturating_mul(SECOND).saturating_add(nanos);
    Some(if text.starts_with('-') { 0 } else { time })
}

fn decode_name(bytes: &[u8]) -> Result<String, TarError> {
    let name = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
    let lossy = || String::from_utf8_lossy(name).chars().take(100).collect();
    String::from_utf8(name.to_vec()).map_err(|_| TarError::NotUtf8(lossy()))
}

#[cfg(test)]
mod tests;
