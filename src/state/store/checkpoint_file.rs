//! The file format of checkpoints: a shard's metadata as a sequence of checksummed items.
//! Incremental checkpoints append to the file, and the log records how much of it is valid.

use std::io::{BufReader, BufWriter, Read, Write};

use faasm_types::id::CallId;
use faasm_wire::calls::records::CallRow;
use faasm_wire::consensus::SessionId;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, ValueVersion, WriteOutcome};
use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::checkpoint::FullCheckpointSize;
use super::disk::{DiskPath, FileCursor, OpenMode};
use super::error::{CheckpointDamage, ShardLoadError};
use crate::values::{
    AppendedElements, KeyEntry, RowFragment, ShardValues, StageId, StagedBytes, StoredChunk,
    StoredChunks, StoredRow, StoredValue, WriterSession,
};

/// The most chunks in one item.
const MAX_ITEM_CHUNKS: usize = 4_096;
/// Limits the allocation for an item whose length is corrupt.
const MAX_ITEM_BYTES: usize = 64 << 20;
/// Each item starts with its length and its hash.
const ITEM_HEADER_BYTES: usize = 12;

/// A chunk's index, last record and hash.
pub type ChunkMetadata = (u64, u64, u128);

/// The serialised metadata of a value, without its chunks.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ValueMetadata {
    pub version: ValueVersion,
    pub len: u64,
    pub file: u64,
    /// The fields of [`AppendedElements`]: file, count, bytes and end.
    pub elements: (u64, u64, u64, u64),
    pub truncations: Vec<(u64, u64)>,
}

/// A serialised [`KeyEntry`], without its chunks.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct KeyMetadata {
    pub key: StateKey,
    pub seq: u64,
    pub token: u64,
    pub value: Option<ValueMetadata>,
}

/// The serialised metadata of a push's staged data.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct StageMetadata {
    pub id: StageId,
    pub key: StateKey,
    pub file: u64,
    pub fragments: Vec<(Vec<ByteExtent>, u128)>,
}

/// A serialised [`WriterSession`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct WriterSessionMetadata {
    pub session: SessionId,
    pub acknowledged_below: u64,
    pub outcomes: Vec<(u64, WriteOutcome)>,
}

/// One item of a checkpoint. Later items supersede earlier ones.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum CheckpointItem {
    /// A key with its first chunks.
    Key(KeyMetadata, Vec<ChunkMetadata>),
    /// More chunks of the preceding key.
    MoreChunks(Vec<ChunkMetadata>),
    /// A key that has neither a value nor a fencing token any more.
    KeyRemoved(StateKey),
    Session(WriterSessionMetadata),
    SessionRemoved(SessionId),
    /// Replaces all staged data.
    Staged(Vec<StageMetadata>),
    /// Ends a checkpoint, with the last applied record, its epoch, and
    /// [`ShardValues::replay_through`].
    Done(u64, u64, u64),
    Row(Box<StoredRowItem>),
    RowRemoved(CallId),
}

/// A serialised [`StoredRow`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct StoredRowItem {
    pub row: CallRow,
    pub seq: u64,
    /// The file, offset, length and hash of each fragment.
    pub spec: Vec<(u64, u64, u64, u64)>,
    pub outcome: Vec<(u64, u64, u64, u64)>,
}

impl StoredRowItem {
    pub fn new(stored: &StoredRow) -> Self {
        let fragments =
            |all: &[RowFragment]| all.iter().map(|p| (p.file, p.off, p.len, p.hash)).collect();
        let (spec, outcome) = (fragments(&stored.spec), fragments(&stored.outcome));
        Self { row: stored.row.clone(), seq: stored.seq, spec, outcome }
    }

    pub fn into_row(self) -> StoredRow {
        let fragments = |all: Vec<(u64, u64, u64, u64)>| {
            let fragment = |(file, off, len, hash)| RowFragment { file, off, len, hash };
            all.into_iter().map(fragment).collect()
        };
        let (spec, outcome) = (fragments(self.spec), fragments(self.outcome));
        StoredRow { row: self.row, seq: self.seq, spec, outcome }
    }
}

impl KeyMetadata {
    pub fn new(key: &StateKey, entry: &KeyEntry) -> Self {
        let value = entry.value.as_ref().map(|value| ValueMetadata {
            version: value.version,
            len: value.len,
            file: value.file,
            elements: {
                let elements = &value.elements;
                (elements.file, elements.count, elements.bytes, elements.end)
            },
            truncations: value.chunks.truncations().to_vec(),
        });
        Self { key: key.clone(), seq: entry.seq, token: entry.token, value }
    }

    /// Converts to an entry without chunks.
    pub fn into_entry(self) -> (StateKey, KeyEntry) {
        let value = self.value.map(|row| {
            let (file, count, bytes, end) = row.elements;
            StoredValue {
                version: row.version,
                len: row.len,
                file: row.file,
                elements: AppendedElements { file, count, bytes, end },
                chunks: StoredChunks::with_truncations(row.truncations),
            }
        });
        (self.key, KeyEntry { seq: self.seq, token: self.token, value })
    }
}

impl StageMetadata {
    pub fn new(id: StageId, staged: &StagedBytes) -> Self {
        let fragments =
            staged.fragments().iter().map(|fragment| (fragment.extents.clone(), fragment.hash));
        Self { id, key: staged.key.clone(), file: staged.file, fragments: fragments.collect() }
    }

    pub fn into_staged(self, now: u64) -> (StageId, StagedBytes) {
        let mut staged = StagedBytes::new(self.key, self.file, now);
        for (extents, hash) in self.fragments {
            staged.register(extents, hash);
        }
        (self.id, staged)
    }
}

impl WriterSessionMetadata {
    pub fn new(id: SessionId, session: &WriterSession) -> Self {
        let outcomes = session.outcomes.iter().map(|(number, outcome)| (*number, outcome.clone()));
        let acknowledged_below = session.acknowledged_below;
        Self { session: id, acknowledged_below, outcomes: outcomes.collect() }
    }

    pub fn into_session(self) -> (SessionId, WriterSession) {
        let outcomes = self.outcomes.into_iter().collect();
        (self.session, WriterSession { acknowledged_below: self.acknowledged_below, outcomes })
    }
}

pub fn path(dir: &DiskPath, number: u64) -> DiskPath {
    dir.join(format!("meta-{number}"))
}

/// Parses the number from a file name that [`path`] produced.
pub fn parse_number(name: &str) -> Option<u64> {
    name.strip_prefix("meta-")?.parse().ok()
}

struct CheckpointWriter(BufWriter<FileCursor>, u64);

impl CheckpointWriter {
    fn write_item(&mut self, item: &CheckpointItem) -> std::io::Result<()> {
        let bytes = faasm_wire::encode(item);
        let len = u32::try_from(bytes.len()).map_err(std::io::Error::other)?;
        self.0.write_all(&len.to_le_bytes())?;
        self.0.write_all(&xxh3_64(&bytes).to_le_bytes())?;
        self.0.write_all(&bytes)?;
        self.1 += (ITEM_HEADER_BYTES + bytes.len()) as u64;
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
    let file = path(dir, number).open(OpenMode::Create)?;
    file.set_len(len)?;
    let file = FileCursor { file, offset: len };
    let mut out = CheckpointWriter(BufWriter::with_capacity(1 << 18, file), len);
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
    out.write_item(&CheckpointItem::Done(values.applied, values.epoch, values.replay_through))?;
    out.0.flush()?;
    values.dirty.clear();
    values.sessions.dirty.clear();
    values.rows.dirty.clear();
    Ok(out.1)
}

/// Loads a checkpoint from `at`, a file number and valid length.
pub(super) fn read(
    dir: &DiskPath,
    at: (u64, u64),
    now: u64,
) -> Result<(ShardValues, FullCheckpointSize), ShardLoadError> {
    let (number, len) = at;
    let path = path(dir, number);
    let corrupt = |damage: CheckpointDamage| ShardLoadError::reading(&path, damage);
    let file = path.open(OpenMode::Read).map_err(|error| corrupt(error.into()))?;
    if file.size().map_err(|error| corrupt(error.into()))? < len {
        return Err(corrupt(CheckpointDamage::Truncated));
    }
    let mut reader = BufReader::with_capacity(1 << 18, FileCursor { file, offset: 0 }.take(len));
    let mut values = ShardValues::default();
    let mut last: Option<StateKey> = None;
    let (mut done, mut full) = (false, None);
    while let Some(item) = read_item(&mut reader).map_err(corrupt)? {
        done = matches!(item, CheckpointItem::Done(..));
        load_item(&mut values, &mut last, item, now);
        if done && full.is_none() {
            let unread = reader.get_ref().limit() + reader.buffer().len() as u64;
            full = Some(FullCheckpointSize::new(len - unread, &values));
        }
    }
    let full = full.filter(|_| done).ok_or_else(|| corrupt(CheckpointDamage::NoEndMarker))?;
    values.dirty.clear();
    values.sessions.dirty.clear();
    values.rows.finish_loading();
    Ok((values, full))
}

/// The last applied record of any checkpoint file in `dir`, even one that was never committed. The
/// log must have contained that record.
pub(super) fn newest_applied(dir: &DiskPath) -> Result<u64, ShardLoadError> {
    let mut newest = 0;
    for number in numbers(dir).map_err(|error| ShardLoadError::reading(dir, error))? {
        let path = path(dir, number);
        let file =
            path.open(OpenMode::Read).map_err(|error| ShardLoadError::reading(&path, error))?;
        let mut reader = BufReader::with_capacity(1 << 18, FileCursor { file, offset: 0 });
        while let Ok(Some(found)) = read_item(&mut reader) {
            if let CheckpointItem::Done(applied, ..) = found {
                newest = newest.max(applied);
            }
        }
    }
    Ok(newest)
}

/// The numbers of the checkpoint files in `dir`, in ascending order.
pub fn numbers(dir: &DiskPath) -> std::io::Result<Vec<u64>> {
    let mut numbers: Vec<u64> = dir.list()?.iter().filter_map(|name| parse_number(name)).collect();
    numbers.sort_unstable();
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

/// Loads every intact item of a checkpoint file, and skips the others.
pub(super) fn salvage(mut bytes: &[u8]) -> SalvagedCheckpoint {
    let mut found = SalvagedCheckpoint::default();
    let mut last: Option<StateKey> = None;
    let mut may_have_more_chunks = false;
    let mut is_in_gap = false;
    let mut gaps = 0;
    while !bytes.is_empty() {
        let mut rest = bytes;
        let Ok(Some(item)) = read_item(&mut rest) else {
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

fn read_item(reader: &mut impl Read) -> Result<Option<CheckpointItem>, CheckpointDamage> {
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
    if xxh3_64(&bytes) != u64::from_le_bytes(hash) {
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
    }
}

pub fn add_chunks(entry: &mut KeyEntry, chunks: &[ChunkMetadata]) {
    if let Some(value) = &mut entry.value {
        for (at, seq, hash) in chunks {
            value.chunks.set(*at, StoredChunk { seq: *seq, hash: *hash });
        }
    }
}
