//! The file format of checkpoints: a shard's metadata as a sequence of checksummed items.
//! Incremental checkpoints append to the file, and the log records how much of it is valid.
//!
//! From protocol version 14 on, each file has a second copy. A damaged checkpoint would cost a whole
//! replica, and without it nobody could even say which values are affected. The checksum of an item
//! then also covers where it belongs, so that a block in the wrong place is detected.

use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};

use faasm_wire::state::shards::StateKey;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::checkpoint::FullCheckpointSize;
use super::checkpoint_items::{
    CheckpointItem, ChunkMetadata, KeyMetadata, StageMetadata, StoredRowItem, WriterSessionMetadata,
};
use super::disk::{DiskFile, DiskPath, FileCursor, OpenMode, if_found, is_medium_error};
use super::error::{CheckpointDamage, ShardLoadError};
use crate::values::{KeyEntry, ShardValues, StoredChunk};

/// The most chunks in one item.
const MAX_ITEM_CHUNKS: usize = 4_096;
/// Limits the allocation for an item whose length is corrupt.
const MAX_ITEM_BYTES: usize = 64 << 20;
/// Each item starts with its length and its hash.
const ITEM_HEADER_BYTES: usize = 12;
const BUFFER_BYTES: usize = 1 << 18;
/// The names of the two copies of a file, without its number.
const PREFIXES: [&str; 2] = ["meta-", "copy-"];

/// The paths of both copies.
pub fn paths(dir: &DiskPath, number: u64) -> [DiskPath; 2] {
    PREFIXES.map(|prefix| dir.join(format!("{prefix}{number}")))
}

/// Parses the number from a file name that [`paths`] produced.
pub fn parse_number(name: &str) -> Option<u64> {
    PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))?.parse().ok()
}

/// Whether the file with this number, and its copy if it should have one, are not too short.
pub fn has_length(dir: &DiskPath, (number, len): (u64, u64), has_copy: bool) -> bool {
    let copies = paths(dir, number).into_iter().take(1 + usize::from(has_copy));
    copies.into_iter().all(|path| path.status().is_ok_and(|file| file.len >= len))
}

/// Identifies a checkpoint file by the name of its directory, which is the shard, and its number.
#[derive(Clone, Copy)]
struct FileIdentity(u64);

impl FileIdentity {
    fn new(dir: &DiskPath, number: u64) -> Self {
        Self(xxh3_64_with_seed(dir.name().as_bytes(), number))
    }

    /// What is added to the checksum of the item at this offset.
    fn mask(self, offset: u64) -> u64 {
        xxh3_64_with_seed(&offset.to_le_bytes(), self.0)
    }
}

/// Writes the same bytes to several files.
struct AllCopies(Vec<FileCursor>);

impl Write for AllCopies {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.iter_mut().try_for_each(|copy| copy.write_all(bytes))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct CheckpointWriter {
    copies: BufWriter<AllCopies>,
    len: u64,
    /// `None` before protocol version 14.
    identity: Option<FileIdentity>,
}

impl CheckpointWriter {
    fn write_item(&mut self, item: &CheckpointItem) -> std::io::Result<()> {
        let bytes = faasm_wire::encode(item);
        let len = u32::try_from(bytes.len()).map_err(std::io::Error::other)?;
        let mask = self.identity.map_or(0, |identity| identity.mask(self.len));
        self.copies.write_all(&len.to_le_bytes())?;
        self.copies.write_all(&(xxh3_64(&bytes) ^ mask).to_le_bytes())?;
        self.copies.write_all(&bytes)?;
        self.len += (ITEM_HEADER_BYTES + bytes.len()) as u64;
        Ok(())
    }

    fn write_key(&mut self, values: &ShardValues, key: &StateKey) -> std::io::Result<()> {
        let Some(entry) = values.keys.get(key) else {
            return self.write_item(&CheckpointItem::KeyRemoved(key.clone()));
        };
        let chunks = entry.value.iter().flat_map(|value| value.chunks.iter_from(0));
        let mut rows = chunks.map(|(at, chunk)| (at, chunk.seq, chunk.hash));
        let mut next = || rows.by_ref().take(MAX_ITEM_CHUNKS).collect::<Vec<_>>();
        self.write_item(&CheckpointItem::Key(KeyMetadata::new(key, entry), next()))?;
        loop {
            let more = next();
            if more.is_empty() {
                return Ok(());
            }
            self.write_item(&CheckpointItem::MoreChunks(more))?;
        }
    }
}

/// Writes a checkpoint at `at`, a file number and offset: either everything, or the changes since
/// the last one. Returns the file's new length. Does not sync.
pub fn write(
    dir: &DiskPath,
    at: (u64, u64),
    values: &mut ShardValues,
    is_full: bool,
) -> std::io::Result<u64> {
    let (number, len) = at;
    let is_guarded = values.is_guarded();
    let paths = paths(dir, number);
    let mut copies = Vec::new();
    for path in &paths[..1 + usize::from(is_guarded)] {
        let file = path.open(OpenMode::Create)?;
        file.set_len(len)?;
        copies.push(FileCursor { file, offset: len });
    }
    if !is_guarded {
        if_found(paths[1].remove_file())?;
    }
    let copies = BufWriter::with_capacity(BUFFER_BYTES, AllCopies(copies));
    let identity = is_guarded.then(|| FileIdentity::new(dir, number));
    let mut out = CheckpointWriter { copies, len, identity };
    if is_full {
        for key in values.keys.keys() {
            out.write_key(values, key)?;
        }
        for (id, session) in &values.sessions.all {
            out.write_item(&CheckpointItem::Session(WriterSessionMetadata::new(*id, session)))?;
        }
        for stored in values.rows.iter_after(None) {
            out.write_item(&CheckpointItem::Row(Box::new(StoredRowItem::new(stored))))?;
        }
    } else {
        for call in &values.rows.dirty {
            out.write_item(&match values.rows.get(*call) {
                Some(stored) => CheckpointItem::Row(Box::new(StoredRowItem::new(stored))),
                None => CheckpointItem::RowRemoved(*call),
            })?;
        }
        for key in &values.dirty {
            out.write_key(values, key)?;
        }
        for id in &values.sessions.dirty {
            out.write_item(&match values.sessions.all.get(id) {
                Some(session) => CheckpointItem::Session(WriterSessionMetadata::new(*id, session)),
                None => CheckpointItem::SessionRemoved(*id),
            })?;
        }
    }
    let staged = values.staged.iter().map(|(id, staged)| StageMetadata::new(*id, staged));
    out.write_item(&CheckpointItem::Staged(staged.collect()))?;
    if is_guarded {
        out.write_item(&CheckpointItem::Guarded)?;
    }
    out.write_item(&CheckpointItem::Done(values.applied, values.epoch, values.replay_through))?;
    out.copies.flush()?;
    values.dirty.clear();
    values.sessions.dirty.clear();
    values.rows.dirty.clear();
    Ok(out.len)
}

/// Reads the items in a range of one copy of a file.
struct ItemReader {
    path: DiskPath,
    identity: FileIdentity,
    file: BufReader<FileCursor>,
    /// Where `file` is, unless its last read has failed.
    position: Option<u64>,
    end: u64,
}

impl ItemReader {
    fn open(path: DiskPath, (number, end): (u64, u64)) -> Result<Self, ShardLoadError> {
        let file: DiskFile =
            path.open(OpenMode::Read).map_err(|error| ShardLoadError::reading(&path, error))?;
        let file = BufReader::with_capacity(BUFFER_BYTES, FileCursor { file, offset: 0 });
        let identity = FileIdentity::new(&path.parent(), number);
        Ok(Self { path, identity, file, position: Some(0), end })
    }

    /// Reads the item at an offset before the end, and returns it with the offset of the next.
    fn read_at(&mut self, offset: u64) -> Result<(CheckpointItem, u64), ShardLoadError> {
        let failed = |damage| ShardLoadError::reading(&self.path, damage);
        if self.position.take() != Some(offset) {
            self.file.seek(SeekFrom::Start(offset)).map_err(|error| failed(error.into()))?;
        }
        let mut rest = (&mut self.file).take(self.end - offset);
        let mask = self.identity.mask(offset);
        let (item, next) = match read_item(&mut rest, mask) {
            // The buffer may have covered a bad block that this item does not touch.
            Err(CheckpointDamage::Io(error)) if is_medium_error(&error) => {
                let file = FileCursor { file: self.file.get_ref().file.clone(), offset };
                let mut rest = file.take(self.end - offset);
                (read_item(&mut rest, mask), self.end - rest.limit())
            }
            item => {
                let next = self.end - rest.limit();
                self.position = Some(next);
                (item, next)
            }
        };
        Ok((item.and_then(|item| item.ok_or(CheckpointDamage::Truncated)).map_err(failed)?, next))
    }
}

/// A checkpoint as it was loaded.
#[derive(Default)]
pub(super) struct LoadedCheckpoint {
    pub values: ShardValues,
    pub full: FullCheckpointSize,
    /// Whether a part had to be read from the second copy.
    pub is_damaged: bool,
}

/// Loads a checkpoint from `at`, a file number and valid length.
pub(super) fn read(
    dir: &DiskPath,
    (number, len): (u64, u64),
    now: u64,
) -> Result<LoadedCheckpoint, ShardLoadError> {
    let [first, second] = paths(dir, number);
    let mut loaded = LoadedCheckpoint::default();
    let mut reader = match ItemReader::open(first.clone(), (number, len)) {
        Err(error @ ShardLoadError::Missing(_)) => {
            loaded.is_damaged = true;
            ItemReader::open(second.clone(), (number, len))
                .map_err(|other| other.or_if_missing(error))?
        }
        opened => opened?,
    };
    let mut second_reader = None;
    let mut last: Option<StateKey> = None;
    let (mut offset, mut is_done, mut full) = (0, false, None);
    while offset < len {
        let (item, next) = match reader.read_at(offset) {
            Err(error @ ShardLoadError::Corrupt(..)) => {
                loaded.is_damaged = true;
                let opened = second_reader
                    .take()
                    .map_or_else(|| ItemReader::open(second.clone(), (number, len)), Ok);
                let opened = opened.map_err(|other| other.or_if_missing(error))?;
                second_reader.insert(opened).read_at(offset)?
            }
            read => read?,
        };
        offset = next;
        is_done = matches!(item, CheckpointItem::Done(..));
        load_item(&mut loaded.values, &mut last, item, now);
        if is_done && full.is_none() {
            full = Some(FullCheckpointSize::new(offset, &loaded.values));
        }
    }
    let no_end = || ShardLoadError::reading(&first, CheckpointDamage::NoEndMarker);
    loaded.full = full.filter(|_| is_done).ok_or_else(no_end)?;
    loaded.values.dirty.clear();
    loaded.values.sessions.dirty.clear();
    loaded.values.rows.finish_loading();
    Ok(loaded)
}

/// Checks every copy of a checkpoint on the disk, rather than in the page cache.
pub(super) fn verify(dir: &DiskPath, (number, len): (u64, u64)) -> Result<(), ShardLoadError> {
    for path in paths(dir, number) {
        let mut reader = ItemReader::open(path, (number, len))?;
        reader.file.get_ref().file.evict(0, 0);
        let (mut offset, mut has_copy) = (0, false);
        while offset < len {
            let (item, next) = reader.read_at(offset)?;
            has_copy |= item == CheckpointItem::Guarded;
            offset = next;
        }
        if !has_copy {
            break;
        }
    }
    Ok(())
}

/// The last applied record of any checkpoint in `dir` that follows `committed`, a file number and
/// length. The log must have contained that record.
pub(super) fn newest_applied(
    dir: &DiskPath,
    committed: Option<(u64, u64)>,
) -> Result<u64, ShardLoadError> {
    let mut newest = 0;
    for number in numbers(dir).map_err(|error| ShardLoadError::reading(dir, error))? {
        let start = committed.filter(|(of, _)| *of == number).map_or(0, |(_, len)| len);
        // Damage to one copy must not hide what the other has.
        for path in paths(dir, number) {
            newest = newest.max(last_applied(path, number, start)?);
        }
    }
    Ok(newest)
}

/// The last applied record in the readable items of a file that follow `offset`, or 0.
fn last_applied(path: DiskPath, number: u64, mut offset: u64) -> Result<u64, ShardLoadError> {
    let mut reader = match ItemReader::open(path, (number, u64::MAX)) {
        Err(ShardLoadError::Missing(_) | ShardLoadError::Corrupt(..)) => return Ok(0),
        opened => opened?,
    };
    let mut last = 0;
    loop {
        let (item, next) = match reader.read_at(offset) {
            // The file ends here, or is torn or damaged.
            Err(ShardLoadError::Corrupt(..)) => return Ok(last),
            read => read?,
        };
        if let CheckpointItem::Done(applied, ..) = item {
            last = last.max(applied);
        }
        offset = next;
    }
}

/// The numbers of the checkpoint files in `dir`, in ascending order.
pub fn numbers(dir: &DiskPath) -> std::io::Result<Vec<u64>> {
    let mut numbers: Vec<u64> = dir.list()?.iter().filter_map(|name| parse_number(name)).collect();
    numbers.sort_unstable();
    numbers.dedup();
    Ok(numbers)
}

/// What remains of a checkpoint file that may be damaged.
#[derive(Default)]
pub(super) struct SalvagedCheckpoint {
    pub values: ShardValues,
    /// The number of damaged stretches before the last end marker.
    pub gaps: usize,
    /// Whether the file has an end marker.
    pub is_complete: bool,
}

impl SalvagedCheckpoint {
    /// Is higher for the better one of two copies.
    pub fn rank(&self) -> impl Ord {
        (std::cmp::Reverse(self.gaps), self.values.applied)
    }
}

/// Loads every intact item of a checkpoint file, and skips the others.
pub(super) fn salvage(dir: &DiskPath, number: u64, mut bytes: &[u8]) -> SalvagedCheckpoint {
    let (identity, len) = (FileIdentity::new(dir, number), bytes.len());
    let mut found = SalvagedCheckpoint::default();
    let mut last: Option<StateKey> = None;
    let mut may_have_more_chunks = false;
    let mut is_in_gap = false;
    let mut gaps = 0;
    while !bytes.is_empty() {
        let mut rest = bytes;
        let mask = identity.mask((len - bytes.len()) as u64);
        let Ok(Some(item)) = read_item(&mut rest, mask) else {
            // A value without the rest of its chunk list would read as zeros.
            if let Some(key) = last.take().filter(|_| may_have_more_chunks) {
                found.values.put(&key, KeyEntry::default());
            }
            gaps += usize::from(!is_in_gap);
            is_in_gap = true;
            bytes = &bytes[1..];
            continue;
        };
        bytes = rest;
        is_in_gap = false;
        may_have_more_chunks = matches!(&item,
            CheckpointItem::Key(_, chunks) | CheckpointItem::MoreChunks(chunks)
                if chunks.len() == MAX_ITEM_CHUNKS);
        if matches!(item, CheckpointItem::Done(..)) {
            found.is_complete = true;
            found.gaps = gaps;
        }
        load_item(&mut found.values, &mut last, item, 0);
    }
    if let Some(key) = last.filter(|_| may_have_more_chunks) {
        found.values.put(&key, KeyEntry::default());
    }
    found.values.rows.finish_loading();
    found
}

/// Accepts a checksum with the `mask` of the item's position, and one without any.
fn read_item(
    reader: &mut impl Read,
    mask: u64,
) -> Result<Option<CheckpointItem>, CheckpointDamage> {
    let mut header = [0; ITEM_HEADER_BYTES];
    let mut filled = 0;
    while let Some(rest) = header.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match reader.read(rest)? {
            0 if filled == 0 => return Ok(None),
            0 => return Err(CheckpointDamage::Truncated),
            read => filled += read,
        }
    }
    let [a, b, c, d, hash @ ..] = header;
    let len = u32::from_le_bytes([a, b, c, d]) as usize;
    if len > MAX_ITEM_BYTES {
        return Err(CheckpointDamage::ItemTooLarge);
    }
    let mut bytes = vec![0; len];
    reader.read_exact(&mut bytes)?;
    if ![0, mask].contains(&(xxh3_64(&bytes) ^ u64::from_le_bytes(hash))) {
        return Err(CheckpointDamage::Checksum);
    }
    Ok(Some(faasm_wire::decode("checkpoint item", &bytes)?))
}

fn load_item(
    values: &mut ShardValues,
    last: &mut Option<StateKey>,
    item: CheckpointItem,
    now: u64,
) {
    match item {
        CheckpointItem::Key(row, chunks) => {
            let (key, mut entry) = row.into_entry();
            add_chunks(&mut entry, &chunks);
            values.put(&key, entry);
            *last = Some(key);
        }
        CheckpointItem::MoreChunks(chunks) => {
            if let Some(key) = last {
                let mut entry = values.take(key);
                add_chunks(&mut entry, &chunks);
                values.put(key, entry);
            }
        }
        CheckpointItem::KeyRemoved(key) => values.put(&key, KeyEntry::default()),
        CheckpointItem::Session(row) => {
            let (id, session) = row.into_session();
            values.sessions.all.insert(id, session);
        }
        CheckpointItem::SessionRemoved(id) => {
            values.sessions.all.remove(&id);
        }
        CheckpointItem::Staged(rows) => {
            values.staged = rows.into_iter().map(|row| row.into_staged(now)).collect();
        }
        CheckpointItem::Done(applied, epoch, replay_through) => {
            (values.applied, values.epoch, values.replay_through) =
                (applied, epoch, replay_through);
        }
        // The caller removes unused files after loading.
        CheckpointItem::Row(item) => values.rows.put(item.into_row()),
        CheckpointItem::RowRemoved(call) => values.rows.remove(call),
        CheckpointItem::Guarded => values.has_guarded_checkpoint = true,
    }
}

pub fn add_chunks(entry: &mut KeyEntry, chunks: &[ChunkMetadata]) {
    if let Some(value) = &mut entry.value {
        for (at, seq, hash) in chunks {
            value.chunks.set(*at, StoredChunk { seq: *seq, hash: *hash });
        }
    }
}
