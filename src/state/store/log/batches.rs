//! Reads raft-engine's files without the engine, which stops at the first damage.
//!
//! A file has a header, followed by batches. A batch has its length and the offset of its items, the
//! entries with a checksum, and the items with another. The items name the entries, and hold the keys
//! and commands. The log compresses nothing.

use std::io;
use std::ops::Range;

use super::layout::{KEY_LOG_ID, NODE_REGION};
use crate::store::disk::{BLOCK_BYTES, DiskPath, OpenMode, is_zeros, read_around_damage};

/// The magic text, format version 2, and no alignment.
const FILE_HEADER: &[u8] =
    b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\0";
/// Format version 1, whose checksums do not depend on the file. The engine writes this header if a
/// crash has left its last file without one.
const UNSIGNED_FILE_HEADER: &[u8] =
    b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5\0\0\0\0\0\0\0\x01";
const BATCH_HEADER_BYTES: usize = 16;

/// One of the engine's files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogFileName {
    /// Whether it has new commits, rather than old entries that were rewritten. Those come first.
    pub is_append: bool,
    pub number: u64,
    pub name: String,
}

impl LogFileName {
    pub fn parse(name: &str) -> Option<Self> {
        let (number, queue) = name.split_once('.')?;
        let is_append = queue == "raftlog";
        let number = number.parse().ok().filter(|_| is_append || queue == "rewrite")?;
        Some(Self { is_append, number, name: name.to_owned() })
    }

    /// The name of another file of the same queue.
    pub fn with_number(&self, number: u64) -> String {
        format!("{number:016}.{}", if self.is_append { "raftlog" } else { "rewrite" })
    }
}

#[derive(Debug)]
pub enum BatchItem<'a> {
    /// Consecutive entries, with their positions in [`Batch::entries`].
    Entries {
        first: u64,
        positions: Vec<Range<usize>>,
    },
    Put {
        key: &'a [u8],
        value: &'a [u8],
    },
    Clean,
    /// A compaction, or the deletion of a key.
    Other,
}

#[derive(Debug)]
pub struct Batch<'a> {
    /// Each item with its region.
    pub items: Vec<(u64, BatchItem<'a>)>,
    pub entries: &'a [u8],
    /// Whether the entries match their checksum.
    pub is_intact: bool,
}

impl<'a> Batch<'a> {
    /// The value of a key that belongs to no shard.
    pub fn node_value(&self, wanted: &[u8]) -> Option<&'a [u8]> {
        self.items.iter().find_map(|(region, item)| match item {
            BatchItem::Put { key, value } if *region == NODE_REGION && *key == wanted => {
                Some(*value)
            }
            _ => None,
        })
    }

    pub fn node_number(&self, key: &[u8]) -> Option<u64> {
        Some(u64::from_be_bytes(self.node_value(key)?.try_into().ok()?))
    }
}

/// The contents of a file.
pub struct LogFileContents {
    pub bytes: Vec<u8>,
    number: u64,
    /// Whether the disk has failed to read a part, which is then zeros.
    pub has_unreadable_blocks: bool,
}

impl LogFileContents {
    /// Reads what is on the disk, rather than in the page cache: Linux keeps pages that it has
    /// failed to write. Pages that a killed process has left unsynced are synced first.
    pub fn read(dir: &DiskPath, name: &LogFileName) -> io::Result<Self> {
        let file = dir.join(&name.name).open(OpenMode::Read)?;
        file.sync_data()?;
        file.evict(0, 0);
        let (bytes, has_unreadable_blocks) = read_around_damage(&*file)?;
        Ok(Self { bytes, number: name.number, has_unreadable_blocks })
    }

    pub fn is_empty(&self) -> bool {
        is_zeros(&self.bytes)
    }

    pub fn has_header(&self) -> bool {
        self.bytes.starts_with(FILE_HEADER) || self.bytes.starts_with(UNSIGNED_FILE_HEADER)
    }

    /// The readable batches. After damage, only one with `log_id` is recognised.
    pub fn batches(&self, log_id: Option<u64>) -> Batches<'_> {
        let is_unsigned = self.bytes.starts_with(UNSIGNED_FILE_HEADER)
            || self.batch_at(UNSIGNED_FILE_HEADER.len()).is_some();
        let header = if is_unsigned { UNSIGNED_FILE_HEADER } else { FILE_HEADER };
        Batches { file: self, log_id, at: header.len(), has_skipped: false }
    }

    /// The offset of the items and the length of the batch at `at`, if its header is plausible.
    fn header_at(&self, at: usize) -> Option<(usize, usize)> {
        let (len_and_compression, rest) = self.bytes.get(at..)?.split_first_chunk()?;
        let len_and_compression = u64::from_be_bytes(*len_and_compression);
        let len = usize::try_from(len_and_compression >> 8).ok()?;
        let items = usize::try_from(u64::from_be_bytes(*rest.first_chunk()?)).ok()?;
        let is_plausible = len_and_compression & 0xff == 0
            && (BATCH_HEADER_BYTES..len).contains(&items)
            && len <= self.bytes.len() - at;
        is_plausible.then_some((items, len))
    }

    /// The batch at `at` and its length, if its items are intact.
    fn batch_at(&self, at: usize) -> Option<(Batch<'_>, usize)> {
        let (items, len) = self.header_at(at)?;
        let encoded = &self.bytes[at + items..at + len];
        // Decoding rejects most other bytes at once, whereas the checksum reads all of them.
        let decoded = decode_items(encoded.split_last_chunk::<4>()?.0)?;
        // The engine mixes the low bits of the file's number into this checksum, except in format
        // version 1. If the header is damaged, the file may have either version.
        let may_be_unsigned = !self.bytes.starts_with(FILE_HEADER);
        verified(encoded, self.number as u32)
            .or_else(|| verified(encoded, 0).filter(|_| may_be_unsigned))?;
        let entries = &self.bytes[at + BATCH_HEADER_BYTES..at + items];
        let is_intact = entries.is_empty() || verified(entries, 0).is_some();
        Some((Batch { items: decoded, entries, is_intact }, len))
    }
}

pub struct Batches<'a> {
    file: &'a LogFileContents,
    log_id: Option<u64>,
    /// The end of the last batch.
    at: usize,
    /// Whether a batch has followed bytes that were unreadable.
    pub has_skipped: bool,
}

impl Batches<'_> {
    /// Whether the last batch so far ends the file.
    pub fn is_at_end(&self) -> bool {
        self.at == self.file.bytes.len()
    }

    /// Finds the first batch after the unreadable one at the current position.
    fn find_next(&self) -> Option<usize> {
        let file = self.file;
        let following = file.header_at(self.at).map(|(_, len)| self.at + len);
        let rest = file.bytes.get(self.at..)?;
        let blocks = rest.chunks(BLOCK_BYTES).rposition(|block| !is_zeros(block))? + 1;
        let mut candidates = self.at + 1..self.at + rest.len().min(blocks * BLOCK_BYTES);
        let is_own = |at: &usize| {
            let id = file.batch_at(*at).and_then(|(batch, _)| batch.node_number(KEY_LOG_ID));
            id == self.log_id
        };
        // Rewritten batches have no id.
        let own = self.log_id.and_then(|_| candidates.find(is_own));
        own.or(following.filter(|at| file.batch_at(*at).is_some()))
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Batch<'a>;

    fn next(&mut self) -> Option<Batch<'a>> {
        let (batch, len) = match self.file.batch_at(self.at) {
            Some(found) => found,
            None => {
                self.at = self.find_next()?;
                self.has_skipped = true;
                self.file.batch_at(self.at)?
            }
        };
        self.at += len;
        self.log_id = self.log_id.or_else(|| batch.node_number(KEY_LOG_ID));
        Some(batch)
    }
}

/// Returns the bytes before their checksum, if they match it.
fn verified(bytes: &[u8], signature: u32) -> Option<&[u8]> {
    let (bytes, checksum) = bytes.split_last_chunk()?;
    let is_intact = crc32fast::hash(bytes) ^ signature == u32::from_le_bytes(*checksum);
    (is_intact && !bytes.is_empty()).then_some(bytes)
}

fn decode_items(mut bytes: &[u8]) -> Option<Vec<(u64, BatchItem<'_>)>> {
    let bytes = &mut bytes;
    let mut items = Vec::new();
    let mut entries_end = 0;
    for _ in 0..take_number(bytes)? {
        let region = take_number(bytes)?;
        let item = match *bytes.split_off_first()? {
            1 => decode_entries(bytes, &mut entries_end)?,
            2 => match *bytes.split_off_first()? {
                1 => BatchItem::Clean,
                _ => take_number(bytes).map(|_| BatchItem::Other)?,
            },
            3 => match *bytes.split_off_first()? {
                1 => BatchItem::Put { key: take_bytes(bytes)?, value: take_bytes(bytes)? },
                _ => take_bytes(bytes).map(|_| BatchItem::Other)?,
            },
            _ => return None,
        };
        items.push((region, item));
    }
    Some(items)
}

fn decode_entries<'a>(bytes: &mut &[u8], end: &mut usize) -> Option<BatchItem<'a>> {
    let count = take_number(bytes)?;
    if count == 0 {
        return Some(BatchItem::Other);
    }
    let first = take_number(bytes)?;
    let mut positions = Vec::new();
    for _ in 0..count {
        let start = std::mem::replace(end, usize::try_from(take_number(bytes)?).ok()?);
        positions.push(start..*end);
    }
    Some(BatchItem::Entries { first, positions })
}

/// Takes a number in the LEB128 encoding.
fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take_number(bytes)?).ok()?;
    bytes.split_off(..len)
}
