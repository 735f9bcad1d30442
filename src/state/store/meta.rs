//! The file format of checkpoints: a shard's metadata as a sequence of checksummed items.
//! Incremental checkpoints append to the file, and the log records how much of it is valid.

use std::fs::{File, OpenOptions};
use std::io::{BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::id::CallId;
use crate::state::values::{
    AppendedElements, KeyEntry, RowPlace, ShardValues, StageId, StagedBytes, StoredChunk,
    StoredChunks, StoredRow, StoredValue, WriterSession,
};
use crate::wire;
use crate::wire::consensus::SessionId;
use crate::wire::records::CallRow;
use crate::wire::shards::StateKey;
use crate::wire::state::{ByteExtent, ValueVersion, WriteOutcome};

/// The most chunks in one item.
const MAX_CHUNKS: usize = 4_096;
/// Limits the allocation for an item whose length is corrupt.
const MAX_ITEM: usize = 64 << 20;
/// Each item starts with its length and its hash.
const HEAD: usize = 12;

/// A chunk's index, last record and hash.
pub type ChunkRow = (u64, u64, u128);

/// The serialised metadata of a value, without its chunks.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ValueRow {
    pub version: ValueVersion,
    pub len: u64,
    pub file: u64,
    /// The fields of [`AppendedElements`]: file, count, bytes and end.
    pub elements: (u64, u64, u64, u64),
    pub cuts: Vec<(u64, u64)>,
}

/// A serialised [`KeyEntry`], without its chunks.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct KeyRow {
    pub key: StateKey,
    pub seq: u64,
    pub token: u64,
    pub value: Option<ValueRow>,
}

/// The serialised metadata of a push's staged data.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct StageRow {
    pub id: StageId,
    pub key: StateKey,
    pub file: u64,
    pub pieces: Vec<(Vec<ByteExtent>, u128)>,
}

/// A serialised [`WriterSession`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SessionRow {
    pub session: SessionId,
    pub settled: u64,
    pub answers: Vec<(u64, WriteOutcome)>,
}

/// One item of a checkpoint. Later items supersede earlier ones.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum CheckpointItem {
    /// A key with its first chunks.
    Key(KeyRow, Vec<ChunkRow>),
    /// More chunks of the preceding key.
    More(Vec<ChunkRow>),
    /// A key that has neither a value nor a fencing token any more.
    Gone(StateKey),
    Session(SessionRow),
    SessionGone(SessionId),
    /// Replaces all staged data.
    Staged(Vec<StageRow>),
    /// Ends a checkpoint, with the last applied record, its epoch, and
    /// [`ShardValues::replay_through`].
    Done(u64, u64, u64),
    Row(Box<StoredRowItem>),
    RowGone(CallId),
}

/// A serialised [`StoredRow`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct StoredRowItem {
    pub row: CallRow,
    pub seq: u64,
    /// The file, offset, length and hash of each fragment.
    pub order: Vec<(u64, u64, u64, u64)>,
    pub end: Vec<(u64, u64, u64, u64)>,
}

impl StoredRowItem {
    pub fn of(stored: &StoredRow) -> Self {
        let places =
            |all: &[RowPlace]| all.iter().map(|p| (p.file, p.off, p.len, p.hash)).collect();
        let (order, end) = (places(&stored.order), places(&stored.end));
        Self { row: stored.row.clone(), seq: stored.seq, order, end }
    }

    pub fn stored(self) -> StoredRow {
        let places = |all: Vec<(u64, u64, u64, u64)>| {
            let place = |(file, off, len, hash)| RowPlace { file, off, len, hash };
            all.into_iter().map(place).collect()
        };
        StoredRow { row: self.row, seq: self.seq, order: places(self.order), end: places(self.end) }
    }
}

impl KeyRow {
    pub fn of(key: &StateKey, entry: &KeyEntry) -> Self {
        let value = entry.value.as_ref().map(|value| ValueRow {
            version: value.version,
            len: value.len,
            file: value.file,
            elements: {
                let of = &value.elements;
                (of.file, of.count, of.bytes, of.end)
            },
            cuts: value.chunks.cuts().to_vec(),
        });
        Self { key: key.clone(), seq: entry.seq, token: entry.token, value }
    }

    /// Converts to an entry without chunks.
    pub fn entry(self) -> (StateKey, KeyEntry) {
        let value = self.value.map(|row| {
            let (file, count, bytes, end) = row.elements;
            StoredValue {
                version: row.version,
                len: row.len,
                file: row.file,
                elements: AppendedElements { file, count, bytes, end },
                chunks: StoredChunks::with_cuts(row.cuts),
            }
        });
        (self.key, KeyEntry { seq: self.seq, token: self.token, value })
    }
}

impl StageRow {
    pub fn of(id: StageId, staged: &StagedBytes) -> Self {
        let pieces = staged.pieces().iter().map(|piece| (piece.extents.clone(), piece.hash));
        Self { id, key: staged.key.clone(), file: staged.file, pieces: pieces.collect() }
    }

    pub fn staged(self, now: u64) -> (StageId, StagedBytes) {
        let mut staged = StagedBytes::new(self.key, self.file, now);
        for (extents, hash) in self.pieces {
            staged.add_known(extents, hash);
        }
        (self.id, staged)
    }
}

impl SessionRow {
    pub fn of(id: SessionId, session: &WriterSession) -> Self {
        let answers = session.answers.iter().map(|(number, written)| (*number, written.clone()));
        Self { session: id, settled: session.settled, answers: answers.collect() }
    }

    pub fn session(self) -> (SessionId, WriterSession) {
        let answers = self.answers.into_iter().collect();
        (self.session, WriterSession { settled: self.settled, answers })
    }
}

pub fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("meta-{number}"))
}

/// Parses the number from a file name that [`path`] produced.
pub fn number(name: &str) -> Option<u64> {
    name.strip_prefix("meta-")?.parse().ok()
}

struct CheckpointWriter(BufWriter<File>, u64);

impl CheckpointWriter {
    fn item(&mut self, item: &CheckpointItem) -> std::io::Result<()> {
        let bytes = wire::encode(item);
        let len = u32::try_from(bytes.len()).map_err(std::io::Error::other)?;
        self.0.write_all(&len.to_le_bytes())?;
        self.0.write_all(&xxh3_64(&bytes).to_le_bytes())?;
        self.0.write_all(&bytes)?;
        self.1 += (HEAD + bytes.len()) as u64;
        Ok(())
    }

    fn key(&mut self, values: &ShardValues, key: &StateKey) -> std::io::Result<()> {
        let Some(entry) = values.keys.get(key) else {
            return self.item(&CheckpointItem::Gone(key.clone()));
        };
        let mut rows = chunk_rows(entry, 0);
        let mut next = || rows.by_ref().take(MAX_CHUNKS).collect::<Vec<_>>();
        self.item(&CheckpointItem::Key(KeyRow::of(key, entry), next()))?;
        loop {
            let more = next();
            if more.is_empty() {
                return Ok(());
            }
            self.item(&CheckpointItem::More(more))?;
        }
    }
}

/// The metadata of an entry's chunks, starting at index `from`.
pub fn chunk_rows(entry: &KeyEntry, from: u64) -> impl Iterator<Item = ChunkRow> + '_ {
    let value = entry.value.as_ref();
    let rows = move |value: &'_ StoredValue| {
        value
            .chunks
            .iter_from(from)
            .map(|(at, chunk)| (at, chunk.seq, chunk.hash))
            .collect::<Vec<_>>()
    };
    value.map(rows).unwrap_or_default().into_iter()
}

/// Writes a checkpoint at `at`, a file number and offset: either everything, or the changes since
/// the last one. Returns the file's new length. Does not sync.
pub fn write(
    dir: &Path,
    at: (u64, u64),
    values: &mut ShardValues,
    all: bool,
) -> std::io::Result<u64> {
    let (number, len) = at;
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(false).open(path(dir, number))?;
    file.set_len(len)?;
    file.seek(SeekFrom::Start(len))?;
    let mut out = CheckpointWriter(BufWriter::with_capacity(1 << 18, file), len);
    if all {
        for key in values.keys.keys() {
            out.key(values, key)?;
        }
        for (id, session) in &values.sessions.all {
            out.item(&CheckpointItem::Session(SessionRow::of(*id, session)))?;
        }
        for stored in values.rows.after(None) {
            out.item(&CheckpointItem::Row(Box::new(StoredRowItem::of(stored))))?;
        }
    } else {
        for call in &values.rows.dirty {
            out.item(&match values.rows.get(*call) {
                Some(stored) => CheckpointItem::Row(Box::new(StoredRowItem::of(stored))),
                None => CheckpointItem::RowGone(*call),
            })?;
        }
        for key in &values.dirty {
            out.key(values, key)?;
        }
        for id in &values.sessions.dirty {
            out.item(&match values.sessions.all.get(id) {
                Some(session) => CheckpointItem::Session(SessionRow::of(*id, session)),
                None => CheckpointItem::SessionGone(*id),
            })?;
        }
    }
    let staged = values.staged.iter().map(|(id, staged)| StageRow::of(*id, staged));
    out.item(&CheckpointItem::Staged(staged.collect()))?;
    out.item(&CheckpointItem::Done(values.applied, values.term, values.lenient))?;
    out.0.flush()?;
    values.dirty.clear();
    values.sessions.dirty.clear();
    values.rows.dirty.clear();
    Ok(out.1)
}

/// Loads a checkpoint from `at`, a file number and valid length.
pub fn read(dir: &Path, at: (u64, u64), now: u64) -> Result<ShardValues, String> {
    let (number, len) = at;
    let path = path(dir, number);
    let file =
        File::open(&path).map_err(|error| format!("failed to open {}: {error}", path.display()))?;
    let damaged = |why: &str| format!("{} is corrupt: {why}", path.display());
    if file.metadata().map_err(|error| damaged(&error.to_string()))?.len() < len {
        return Err(damaged("the file is truncated"));
    }
    let mut reader = BufReader::with_capacity(1 << 18, file.take(len));
    let mut values = ShardValues::default();
    let mut last: Option<StateKey> = None;
    let mut done = false;
    while let Some(item) = item(&mut reader).map_err(|why| damaged(&why))? {
        done = matches!(item, CheckpointItem::Done(..));
        load(&mut values, &mut last, item, now);
    }
    if !done {
        return Err(damaged("the end marker is missing"));
    }
    values.dirty.clear();
    values.sessions.dirty.clear();
    values.rows.loaded();
    Ok(values)
}

/// The last applied record of any checkpoint file in `dir`, even one that was never committed. The
/// log must have contained that record.
pub fn newest(dir: &Path) -> u64 {
    let mut newest = 0;
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_name().to_str().and_then(number).is_none() {
            continue;
        }
        let Ok(file) = File::open(entry.path()) else { continue };
        let mut reader = BufReader::with_capacity(1 << 18, file);
        while let Ok(Some(found)) = item(&mut reader) {
            if let CheckpointItem::Done(applied, ..) = found {
                newest = newest.max(applied);
            }
        }
    }
    newest
}

fn item(reader: &mut impl Read) -> Result<Option<CheckpointItem>, String> {
    let mut head = [0; HEAD];
    let mut got = 0;
    while let Some(rest) = head.get_mut(got..).filter(|rest| !rest.is_empty()) {
        match reader.read(rest).map_err(|error| error.to_string())? {
            0 if got == 0 => return Ok(None),
            0 => return Err("the file is truncated".into()),
            read => got += read,
        }
    }
    let [a, b, c, d, hash @ ..] = head;
    let len = u32::from_le_bytes([a, b, c, d]) as usize;
    if len > MAX_ITEM {
        return Err("an item exceeds the size limit".into());
    }
    let mut bytes = vec![0; len];
    reader.read_exact(&mut bytes).map_err(|error| error.to_string())?;
    if xxh3_64(&bytes) != u64::from_le_bytes(hash) {
        return Err("checksum mismatch".into());
    }
    wire::decode("checkpoint item", &bytes).map(Some).map_err(|error| error.to_string())
}

fn load(values: &mut ShardValues, last: &mut Option<StateKey>, item: CheckpointItem, now: u64) {
    match item {
        CheckpointItem::Key(row, chunks) => {
            let (key, mut entry) = row.entry();
            add(&mut entry, &chunks);
            values.put(&key, entry);
            *last = Some(key);
        }
        CheckpointItem::More(chunks) => {
            if let Some(key) = last {
                let mut entry = values.take(key);
                add(&mut entry, &chunks);
                values.put(key, entry);
            }
        }
        CheckpointItem::Gone(key) => values.put(&key, KeyEntry::default()),
        CheckpointItem::Session(row) => {
            let (id, session) = row.session();
            values.sessions.all.insert(id, session);
        }
        CheckpointItem::SessionGone(id) => {
            values.sessions.all.remove(&id);
        }
        CheckpointItem::Staged(rows) => {
            values.staged = rows.into_iter().map(|row| row.staged(now)).collect();
        }
        CheckpointItem::Done(applied, term, lenient) => {
            (values.applied, values.term, values.lenient) = (applied, term, lenient);
        }
        // The caller removes unused files after loading.
        CheckpointItem::Row(item) => values.rows.put(item.stored()),
        CheckpointItem::RowGone(call) => values.rows.remove(call),
    }
}

pub fn add(entry: &mut KeyEntry, chunks: &[ChunkRow]) {
    if let Some(value) = &mut entry.value {
        for (at, seq, hash) in chunks {
            value.chunks.set(*at, StoredChunk { seq: *seq, hash: *hash });
        }
    }
}
