//! The Raft log on disk: raft-engine stores the entries and metadata, and each snapshot is a
//! separate file.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use faasm_types::id::NodeId;
use raft::eraftpb::{Entry, HardState};
use raft_engine::{Command, Config, Engine, LogBatch, MessageExt, ReadableSize};

use super::disk_thread::BlockingStore;
use super::log::{DiskError, DiskWrite, LoadedLog, LogPosition};
use super::snapshot_file;
use crate::durability_marker::{DurabilityMarker, DurabilityMarkerFile};

/// The only group in the engine.
const GROUP: u64 = 1;
/// The version of the key layout.
const FORMAT: u64 = 2;
/// The size at which the engine starts a new log file.
const FILE_SIZE: ReadableSize = ReadableSize::mb(8);
/// The total size above which the engine rewrites and deletes old files.
const PURGE_SIZE: ReadableSize = ReadableSize::mb(32);

const KEY_FORMAT: &[u8] = b"format";
const KEY_HARD_STATE: &[u8] = b"hard-state";
const KEY_BASE: &[u8] = b"base";
const KEY_LOG_ID: &[u8] = b"birth";
const KEY_WITNESSED: &[u8] = b"witnessed";
const KEY_SNAPSHOT: &[u8] = b"snapshot";
const KEY_WRITES: &[u8] = b"writes";
const KEY_ERASED: &[u8] = b"erased";

/// While the log is rewritten, the directories of its copy and of its original.
const NEW_LOG: &str = "log.new";
const OLD_LOG: &str = "log.old";

struct LogEntries;

impl MessageExt for LogEntries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

pub struct EngineDisk {
    engine: Engine,
    dir: PathBuf,
    log_id: u64,
    witnessed: BTreeMap<NodeId, u64>,
    /// The current position of the log, written to `marker_file` after each sync.
    marker: DurabilityMarker,
    marker_file: DurabilityMarkerFile,
}

impl EngineDisk {
    /// Opens or creates the log in `dir`. Blocks on disk I/O.
    pub fn open(dir: &Path) -> Result<(Self, LoadedLog), DiskError> {
        std::fs::create_dir_all(dir)
            .map_err(|e| DiskError::from_io("creating the log directory", &e))?;
        finish_rewrite(dir).map_err(|e| DiskError::from_io("replacing the log", &e))?;
        let engine = open_engine(&dir.join("log"))?;
        let (marker_file, stored_marker) = DurabilityMarkerFile::open(&dir.join("confirmed"))
            .map_err(|error| DiskError::from_io("opening the durability marker", &error))?;
        let (log_id, witnessed, marker) =
            (rand::random(), BTreeMap::new(), DurabilityMarker::default());
        let mut disk = Self { engine, dir: dir.to_owned(), log_id, witnessed, marker, marker_file };
        let loaded = disk.load(stored_marker)?;
        Ok((disk, loaded))
    }

    fn load(&mut self, stored_marker: Option<DurabilityMarker>) -> Result<LoadedLog, DiskError> {
        match self.read_u64(KEY_FORMAT)? {
            None if stored_marker.is_some() => return Err(self.lost_data_error()),
            None => {
                let mut batch = LogBatch::default();
                self.put_constants(&mut batch)?;
                self.commit(&mut batch, true)?;
                return Ok(LoadedLog { log_id: self.log_id, ..LoadedLog::default() });
            }
            Some(FORMAT) => {}
            Some(other) => {
                return Err(self.corrupt(&format!(
                    "unsupported format version {other}; this build reads version {FORMAT}"
                )));
            }
        }
        self.log_id =
            self.read_u64(KEY_LOG_ID)?.ok_or_else(|| self.corrupt("the log id is missing"))?;
        self.witnessed = self.read_witnessed()?;
        let hard_state: HardState = self.read_message(KEY_HARD_STATE)?.unwrap_or_default();
        self.verify_marker(&hard_state, stored_marker)?;
        let base = self.read_position(KEY_BASE)?.unwrap_or_default();
        let snapshot = match self.read_position(KEY_SNAPSHOT)? {
            Some(at) => Some((at, snapshot_file::read(&self.dir, at)?)),
            None => None,
        };
        snapshot_file::remove_others(&self.dir, snapshot.as_ref().map(|(at, _)| *at));
        if self.engine.first_index(GROUP).is_some_and(|first| first <= base.index) {
            // The engine rewrites old entries into new files. Deleting an old file can lose the
            // record of their compaction, so compact them again.
            let mut batch = LogBatch::default();
            batch.add_command(GROUP, Command::Compact { index: base.index + 1 });
            self.commit(&mut batch, true)?;
        }
        let mut entries = Vec::new();
        if let (Some(first), Some(last)) =
            (self.engine.first_index(GROUP), self.engine.last_index(GROUP))
        {
            self.engine
                .fetch_entries_to::<LogEntries>(GROUP, first, last + 1, None, &mut entries)
                .map_err(|error| match error {
                    raft_engine::Error::Io(error) => DiskError::from_io("reading the log", &error),
                    damage => self.corrupt(&damage.to_string()),
                })?;
        }
        let (log_id, witnessed) = (self.log_id, self.witnessed.clone());
        Ok(LoadedLog { hard_state, base, entries, snapshot, log_id, witnessed })
    }

    /// Checks that the log contains everything that the marker records, and resumes the write
    /// count.
    fn verify_marker(
        &mut self,
        hard_state: &HardState,
        stored_marker: Option<DurabilityMarker>,
    ) -> Result<(), DiskError> {
        let writes = self.read_u64(KEY_WRITES)?;
        self.update_marker(hard_state);
        let stored_marker = stored_marker.unwrap_or_default();
        if !self.marker.covers(writes, &stored_marker) {
            return Err(self.lost_data_error());
        }
        self.marker.writes = writes.unwrap_or_default().max(stored_marker.writes);
        Ok(())
    }

    fn update_marker(&mut self, hard_state: &HardState) {
        let HardState { term, vote, commit, .. } = *hard_state;
        self.marker = DurabilityMarker { writes: self.marker.writes, term, vote, commit };
    }

    fn lost_data_error(&self) -> DiskError {
        self.corrupt("data that this node has acknowledged is missing")
    }

    fn put_constants(&self, batch: &mut LogBatch) -> Result<(), DiskError> {
        put(batch, KEY_FORMAT, FORMAT.to_be_bytes().to_vec())?;
        put(batch, KEY_LOG_ID, self.log_id.to_be_bytes().to_vec())?;
        put(batch, KEY_WITNESSED, encode_witnessed(&self.witnessed))
    }

    fn read_witnessed(&self) -> Result<BTreeMap<NodeId, u64>, DiskError> {
        let bytes = self.engine.get(GROUP, KEY_WITNESSED).unwrap_or_default();
        let (pairs, rest) = bytes.as_chunks::<16>();
        if !rest.is_empty() {
            return Err(self.corrupt("the table of witnessed log ids has an invalid size"));
        }
        let pair = |bytes: &[u8; 16]| {
            let (node, log_id) = bytes.split_first_chunk::<8>()?;
            let log_id = u64::from_be_bytes(log_id.try_into().ok()?);
            Some((NodeId(u64::from_be_bytes(*node)), log_id))
        };
        Ok(pairs.iter().filter_map(pair).collect())
    }

    fn commit(&mut self, batch: &mut LogBatch, sync: bool) -> Result<(), DiskError> {
        self.marker.writes += 1;
        put(batch, KEY_WRITES, self.marker.writes.to_be_bytes().to_vec())?;
        // raft-engine panics if an fsync fails. That must become a fatal error rather than a driver
        // restart, because it is then unknown what is durable.
        let written = catch_unwind(AssertUnwindSafe(|| self.engine.write(batch, sync)));
        written
            .map_err(|_| DiskError::io("syncing the log", "raft-engine panicked; see stderr"))?
            .map_err(|error| engine_error("writing the log", error))?;
        if sync {
            self.marker_file.write(&self.marker);
        }
        Ok(())
    }

    fn read_u64(&self, key: &[u8]) -> Result<Option<u64>, DiskError> {
        let Some(bytes) = self.engine.get(GROUP, key) else { return Ok(None) };
        let bytes =
            bytes.try_into().map_err(|_| self.corrupt("a stored integer has an invalid size"))?;
        Ok(Some(u64::from_be_bytes(bytes)))
    }

    fn read_message<M: protobuf::Message>(&self, key: &[u8]) -> Result<Option<M>, DiskError> {
        self.engine.get_message(GROUP, key).map_err(|error| self.corrupt(&error.to_string()))
    }

    fn read_position(&self, key: &[u8]) -> Result<Option<LogPosition>, DiskError> {
        let Some(bytes) = self.engine.get(GROUP, key) else { return Ok(None) };
        let parts = bytes.split_first_chunk::<8>().and_then(|(index, rest)| {
            Some((u64::from_be_bytes(*index), u64::from_be_bytes(rest.try_into().ok()?)))
        });
        let (index, term) =
            parts.ok_or_else(|| self.corrupt("a stored log position has an invalid size"))?;
        Ok(Some(LogPosition { index, term }))
    }

    fn corrupt(&self, reason: &str) -> DiskError {
        let what = self.dir.join("log").display().to_string();
        DiskError::Corrupt { what, reason: reason.to_owned() }
    }

    fn reset(&mut self, hard_state: &HardState, snapshot: LogPosition) -> Result<(), DiskError> {
        let mut batch = LogBatch::default();
        batch.add_command(GROUP, Command::Clean);
        self.put_constants(&mut batch)?;
        put(&mut batch, KEY_HARD_STATE, encode_protobuf(hard_state)?)?;
        self.update_marker(hard_state);
        put_position(&mut batch, KEY_BASE, snapshot)?;
        put_position(&mut batch, KEY_SNAPSHOT, snapshot)?;
        self.commit(&mut batch, true)?;
        self.purge_old_files(snapshot)
    }

    fn compact(&mut self, snapshot: LogPosition, base: LogPosition) -> Result<(), DiskError> {
        let mut batch = LogBatch::default();
        batch.add_command(GROUP, Command::Compact { index: base.index + 1 });
        put_position(&mut batch, KEY_BASE, base)?;
        put_position(&mut batch, KEY_SNAPSHOT, snapshot)?;
        self.commit(&mut batch, true)?;
        self.purge_old_files(snapshot)
    }

    /// Copies the live contents into new files. The engine's own garbage collection would leave
    /// discarded entries on disk until its files exceed [`PURGE_SIZE`].
    fn erase(&mut self, through: u64) -> Result<(), DiskError> {
        if self.read_u64(KEY_ERASED)? >= Some(through) {
            return Ok(());
        }
        let failed = |error| engine_error("rewriting the log", error);
        let (mut batch, mut entries, mut values) = (LogBatch::default(), Vec::new(), Vec::new());
        if let Some((first, last)) =
            self.engine.first_index(GROUP).zip(self.engine.last_index(GROUP))
        {
            let fetched = self.engine.fetch_entries_to::<LogEntries>(
                GROUP,
                first,
                last + 1,
                None,
                &mut entries,
            );
            fetched.map_err(failed)?;
        }
        batch.add_entries::<LogEntries>(GROUP, &entries).map_err(failed)?;
        let copy_value = |key: &[u8], value: &[u8]| {
            values.push((key.to_vec(), value.to_vec()));
            true
        };
        self.engine.scan_raw_messages(GROUP, None, None, false, copy_value).map_err(failed)?;
        values.into_iter().try_for_each(|(key, value)| put(&mut batch, &key, value))?;
        put(&mut batch, KEY_ERASED, through.to_be_bytes().to_vec())?;
        let (path, copy) = (self.dir.join("log"), self.dir.join(NEW_LOG));
        let io_failed = |error| DiskError::from_io("replacing the log", &error);
        if copy.exists() {
            // A crash has interrupted an earlier attempt.
            std::fs::remove_dir_all(&copy).map_err(io_failed)?;
        }
        open_engine(&copy)?.write(&mut batch, true).map_err(failed)?;
        std::fs::File::open(&self.dir).and_then(|dir| dir.sync_all()).map_err(io_failed)?;
        std::fs::rename(&path, self.dir.join(OLD_LOG)).map_err(io_failed)?;
        std::fs::rename(&copy, &path).map_err(io_failed)?;
        self.engine = open_engine(&path)?;
        finish_rewrite(&self.dir).map_err(io_failed)
    }

    fn purge_old_files(&self, snapshot: LogPosition) -> Result<(), DiskError> {
        snapshot_file::remove_others(&self.dir, Some(snapshot));
        let purged = self.engine.purge_expired_files();
        purged.map(drop).map_err(|error| engine_error("deleting old log files", error))
    }
}

impl BlockingStore for EngineDisk {
    fn perform_write(&mut self, write: &DiskWrite, sync: bool) -> Result<(), DiskError> {
        match write {
            DiskWrite::Append { hard_state, entries, .. } => {
                let mut batch = LogBatch::default();
                batch
                    .add_entries::<LogEntries>(GROUP, entries)
                    .map_err(|error| engine_error("appending entries", error))?;
                if let Some(hard_state) = hard_state {
                    put(&mut batch, KEY_HARD_STATE, encode_protobuf(hard_state)?)?;
                    self.update_marker(hard_state);
                }
                self.commit(&mut batch, sync)
            }
            DiskWrite::Reset { hard_state, snapshot, data } => {
                snapshot_file::write(&self.dir, *snapshot, data)?;
                self.reset(hard_state, *snapshot)
            }
            DiskWrite::Compact { snapshot, data, base } => {
                snapshot_file::write(&self.dir, *snapshot, data)?;
                self.compact(*snapshot, *base)
            }
            DiskWrite::Erase { through } => self.erase(*through),
            DiskWrite::Witness(log_ids) => {
                self.witnessed.clone_from(log_ids);
                let mut batch = LogBatch::default();
                put(&mut batch, KEY_WITNESSED, encode_witnessed(log_ids))?;
                self.commit(&mut batch, true)
            }
        }
    }
}

fn open_engine(path: &Path) -> Result<Engine, DiskError> {
    let not_utf8 = || DiskError::io("opening the log", "the path is not valid UTF-8");
    let config = Config {
        dir: path.to_str().ok_or_else(not_utf8)?.to_owned(),
        target_file_size: FILE_SIZE,
        purge_threshold: PURGE_SIZE,
        recovery_threads: 1,
        enable_log_recycle: false,
        ..Config::default()
    };
    Engine::open(config).map_err(|error| open_error(path, error))
}

/// Completes a rewrite whose original has been renamed, which happens only once the copy is durable.
fn finish_rewrite(dir: &Path) -> std::io::Result<()> {
    if !dir.join(OLD_LOG).exists() {
        return Ok(());
    }
    if !dir.join("log").exists() {
        std::fs::rename(dir.join(NEW_LOG), dir.join("log"))?;
    }
    std::fs::File::open(dir)?.sync_all()?;
    std::fs::remove_dir_all(dir.join(OLD_LOG))
}

fn put(batch: &mut LogBatch, key: &[u8], value: Vec<u8>) -> Result<(), DiskError> {
    batch.put(GROUP, key.to_vec(), value).map_err(|error| engine_error("storing a value", error))
}

fn put_position(batch: &mut LogBatch, key: &[u8], at: LogPosition) -> Result<(), DiskError> {
    put(batch, key, [at.index.to_be_bytes(), at.term.to_be_bytes()].concat())
}

fn encode_witnessed(log_ids: &BTreeMap<NodeId, u64>) -> Vec<u8> {
    let words = log_ids.iter().flat_map(|(node, log_id)| [node.0, *log_id]);
    words.flat_map(u64::to_be_bytes).collect()
}

fn encode_protobuf<M: protobuf::Message>(message: &M) -> Result<Vec<u8>, DiskError> {
    message.write_to_bytes().map_err(|error| DiskError::io("encoding a value", error))
}

fn engine_error(what: &str, error: raft_engine::Error) -> DiskError {
    match error {
        raft_engine::Error::Io(error) => DiskError::from_io(what, &error),
        // The engine returns this only if the disk is full, after it has tried a new file.
        raft_engine::Error::TryAgain(reason) => DiskError::Full { what: what.into(), reason },
        other => DiskError::io(what, other),
    }
}

fn open_error(path: &Path, error: raft_engine::Error) -> DiskError {
    let what = path.display().to_string();
    match error {
        raft_engine::Error::Corruption(reason) => DiskError::Corrupt { what, reason },
        // The engine tried to truncate a corrupt file other than the last one, which it has opened
        // read-only.
        raft_engine::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidInput => {
            DiskError::Corrupt { what, reason: error.to_string() }
        }
        other => engine_error(&format!("opening {what}"), other),
    }
}

#[cfg(test)]
#[path = "engine_disk_tests.rs"]
mod tests;
