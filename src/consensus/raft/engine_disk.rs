//! The Raft log on disk: raft-engine stores the entries and metadata, and each snapshot is a
//! separate file.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use faasm_types::id::NodeId;
use raft::eraftpb::HardState;
use raft_engine::{Command, Engine, LogBatch};

use super::disk_thread::BlockingStore;
use super::engine_files::{TAILS_DIR, TailSavingFiles};
use super::engine_layout::{
    FORMAT, GROUP, KEY_BASE, KEY_ERASED, KEY_FORMAT, KEY_HARD_STATE, KEY_LOG_ID, KEY_SNAPSHOT,
    KEY_WITNESSED, KEY_WRITES, LOG, LogEntries, MARKER_FILE, NEW_LOG, OLD_LOG, engine_error,
    open_engine, open_error,
};
use super::engine_reader::{EngineReader, inspect, log_files};
use super::log::{DiskError, DiskWrite, LoadedLog, LogPosition};
use super::snapshot_file;
use crate::durability_marker::{DurabilityMarker, DurabilityMarkerFile};

pub struct EngineDisk {
    engine: Engine<TailSavingFiles>,
    dir: PathBuf,
    log_id: u64,
    witnessed: BTreeMap<NodeId, u64>,
    /// The current position of the log, written to `marker_file` after each sync.
    marker: DurabilityMarker,
    marker_file: DurabilityMarkerFile,
}

impl EngineDisk {
    /// Opens or creates the log in `dir`. A log that is rejected stays unchanged. Blocks on disk
    /// I/O.
    pub fn open(dir: &Path) -> Result<(Self, LoadedLog), DiskError> {
        // Opening truncates the log and deletes files, so first verify that none of that is needed.
        drop(inspect(dir)?);
        std::fs::create_dir_all(dir)
            .map_err(|e| DiskError::from_io("creating the log directory", &e))?;
        finish_rewrite(dir).map_err(|e| DiskError::from_io("replacing the log", &e))?;
        let engine = open_writable(&dir.join(LOG))?;
        // A process may have been killed just after it had created the file that receives the
        // writes, or its directory.
        for directory in [&dir.join(LOG), dir] {
            sync_path(directory)
                .map_err(|error| DiskError::from_io("syncing the log directory", &error))?;
        }
        let stored = EngineReader { engine: &engine, dir }.load()?;
        let (marker_file, recorded) = DurabilityMarkerFile::open(&dir.join(MARKER_FILE))
            .map_err(|error| DiskError::from_io("opening the durability marker", &error))?;
        let is_new = stored.is_none();
        let (loaded, marker) = stored.unwrap_or_else(|| {
            let loaded = LoadedLog { log_id: rand::random(), ..LoadedLog::default() };
            (loaded, DurabilityMarker::default())
        });
        let log_id = loaded.log_id;
        let witnessed = loaded.witnessed.clone();
        let mut disk = Self { engine, dir: dir.to_owned(), log_id, witnessed, marker, marker_file };
        let mut batch = LogBatch::default();
        if is_new {
            disk.put_constants(&mut batch)?;
        } else if disk.engine.first_index(GROUP).is_some_and(|first| first <= loaded.base.index) {
            // The engine rewrites old entries into new files. Deleting an old file can lose the
            // record of their compaction, so compact them again.
            batch.add_command(GROUP, Command::Compact { index: loaded.base.index + 1 });
        }
        if !batch.is_empty() {
            disk.commit(&mut batch, true)?;
        } else if recorded.is_some_and(|recorded| recorded != marker) {
            // The last process did not sync or record these writes, which can be acknowledged now.
            // The engine's `sync` writes an empty batch, which has no effect.
            log_files(&dir.join(LOG))
                .and_then(|files| files.iter().try_for_each(|file| sync_path(file)))
                .map_err(|error| DiskError::from_io("syncing the log", &error))?;
            disk.write_marker()?;
        }
        snapshot_file::remove_others(dir, loaded.snapshot.as_ref().map(|(at, _)| *at));
        Ok((disk, loaded))
    }

    fn update_marker(&mut self, hard_state: &HardState) {
        let HardState { term, vote, commit, .. } = *hard_state;
        self.marker = DurabilityMarker { writes: self.marker.writes, term, vote, commit };
    }

    fn put_constants(&self, batch: &mut LogBatch) -> Result<(), DiskError> {
        put(batch, KEY_FORMAT, FORMAT.to_be_bytes().to_vec())?;
        put(batch, KEY_LOG_ID, self.log_id.to_be_bytes().to_vec())?;
        put(batch, KEY_WITNESSED, encode_witnessed(&self.witnessed))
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
        if sync { self.write_marker() } else { Ok(()) }
    }

    fn write_marker(&self) -> Result<(), DiskError> {
        let written = self.marker_file.write(&self.marker);
        written.map_err(|error| DiskError::from_io("writing the durability marker", &error))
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
    /// discarded entries on disk until its files are large.
    fn erase(&mut self, through: u64) -> Result<(), DiskError> {
        let reader = EngineReader { engine: &self.engine, dir: &self.dir };
        if reader.read_u64(KEY_ERASED)? >= Some(through) {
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
        let (path, copy) = (self.dir.join(LOG), self.dir.join(NEW_LOG));
        let io_failed = |error| DiskError::from_io("replacing the log", &error);
        // A crash may have interrupted an earlier attempt.
        remove_directory(&copy).map_err(io_failed)?;
        // The tails were never acknowledged, and may contain what is to be erased.
        remove_directory(&self.dir.join(TAILS_DIR)).map_err(io_failed)?;
        open_writable(&copy)?.write(&mut batch, true).map_err(failed)?;
        sync_path(&self.dir).map_err(io_failed)?;
        std::fs::rename(&path, self.dir.join(OLD_LOG)).map_err(io_failed)?;
        std::fs::rename(&copy, &path).map_err(io_failed)?;
        self.engine = open_writable(&path)?;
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

fn open_writable(path: &Path) -> Result<Engine<TailSavingFiles>, DiskError> {
    open_engine(path, TailSavingFiles).map_err(|error| open_error(path, error))
}

fn sync_path(path: &Path) -> std::io::Result<()> {
    std::fs::File::open(path)?.sync_all()
}

fn remove_directory(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Completes a rewrite whose original has been renamed, which happens only once the copy is durable.
fn finish_rewrite(dir: &Path) -> std::io::Result<()> {
    if !dir.join(OLD_LOG).try_exists()? {
        return Ok(());
    }
    if !dir.join(LOG).try_exists()? {
        std::fs::rename(dir.join(NEW_LOG), dir.join(LOG))?;
    }
    sync_path(dir)?;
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

#[cfg(test)]
#[path = "engine_disk_tests.rs"]
mod tests;
