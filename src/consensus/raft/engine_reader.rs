//! Reads and verifies the Raft log on disk, without changing it.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use faasm_types::id::NodeId;
use raft::eraftpb::{Entry, HardState};
use raft_engine::Engine;
use raft_engine::env::FileSystem;
use tempfile::TempDir;

use super::engine_files::ReadOnlyFiles;
use super::engine_layout::{
    FORMAT, GROUP, KEY_BASE, KEY_FORMAT, KEY_HARD_STATE, KEY_LOG_ID, KEY_SNAPSHOT, KEY_WITNESSED,
    KEY_WRITES, LOG, LogEntries, MARKER_FILE, NEW_LOG, OLD_LOG, open_engine, open_error,
};
use super::engine_panic::ENGINE_PANICKED;
use super::log::{DiskError, LoadedLog, LogPosition};
use super::snapshot_file;
use crate::durability_marker::{DurabilityMarker, read_marker};

/// The empty file in a log's directory that the engine creates and locks.
const LOCK_FILE: &str = "LOCK";

/// Keeps other processes from opening a log until it is dropped.
pub struct RaftLogLock(Option<File>);

impl RaftLogLock {
    /// Has no effect if the lock file is missing, in which case no process has the log open.
    fn acquire(log: &Path) -> Result<Self, DiskError> {
        let what = format!("locking {}", log.display());
        let file = match File::open(log.join(LOCK_FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self(None)),
            opened => opened.map_err(|error| DiskError::from_io(&what, &error))?,
        };
        // NFS grants only shared locks on a file that is open for reading.
        match file.try_lock_shared() {
            Ok(()) => Ok(Self(Some(file))),
            Err(TryLockError::WouldBlock) => {
                Err(DiskError::io(&what, "another process is using it; stop that process first"))
            }
            Err(TryLockError::Error(error)) => Err(DiskError::from_io(what, &error)),
        }
    }
}

impl Drop for RaftLogLock {
    fn drop(&mut self) {
        // Closing the file is not enough while a child process that is starting shares it.
        if let Some(Err(error)) = self.0.as_ref().map(File::unlock) {
            tracing::warn!(%error, "failed to unlock the Raft log");
        }
    }
}

/// Loads and verifies the log in `dir` as a start would, and locks it. The result is blank if no log
/// was ever written there. Blocks on disk I/O.
pub fn inspect(dir: &Path) -> Result<(LoadedLog, RaftLogLock), DiskError> {
    let failed = |error| DiskError::from_io(format!("reading {}", dir.display()), &error);
    let log = current_log(dir).map_err(failed)?;
    let lock = RaftLogLock::acquire(&log)?;
    let files = log_files(&log).map_err(failed)?;
    if files.is_empty() {
        verify_never_written(dir)?;
        return Ok((LoadedLog::default(), lock));
    }
    let load = |path: &Path| -> Result<LoadedLog, DiskError> {
        let engine = open_engine(path, ReadOnlyFiles).map_err(|error| open_error(&log, error))?;
        let stored = EngineReader { engine: &engine, dir }.load()?;
        Ok(stored.map(|(loaded, _)| loaded).unwrap_or_default())
    };
    match link_from_temporary_directory(&files) {
        Ok(links) => Ok((load(links.path())?, lock)),
        // Containers often have no temporary directory. Only the lock file is touched then.
        Err(_) => {
            drop(lock);
            Ok((load(&log)?, RaftLogLock::acquire(&log)?))
        }
    }
}

/// Whether `dir` has the files of a log, whatever they contain.
pub fn has_log(dir: &Path) -> io::Result<bool> {
    Ok(!log_files(&current_log(dir)?)?.is_empty())
}

/// Between the two renames of a rewrite, the log is in the directory of its copy.
fn current_log(dir: &Path) -> io::Result<PathBuf> {
    let is_between = !dir.join(LOG).try_exists()? && dir.join(OLD_LOG).try_exists()?;
    Ok(dir.join(if is_between { NEW_LOG } else { LOG }))
}

/// The absolute paths of the files that hold records.
pub fn log_files(log: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(std::path::absolute(log)?) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|queue| queue == "raftlog" || queue == "rewrite") {
            // The engine would silently skip a file that it cannot examine.
            fs::metadata(&path)?;
            files.push(path);
        }
    }
    Ok(files)
}

/// The engine creates its lock file without its file system layer, so it gets another directory.
fn link_from_temporary_directory(files: &[PathBuf]) -> io::Result<TempDir> {
    let links = tempfile::Builder::new().prefix("faasm-raft-").tempdir()?;
    File::create(links.path().join(LOCK_FILE))?;
    for file in files {
        let name = file.file_name().expect("a directory entry has a name");
        std::os::unix::fs::symlink(file, links.path().join(name))?;
    }
    Ok(links)
}

/// Fails if another file shows that a log without records once had some.
fn verify_never_written(dir: &Path) -> Result<(), DiskError> {
    let failed = |error| DiskError::from_io(format!("reading {}", dir.display()), &error);
    if stored_marker(dir)?.is_some()
        || snapshot_file::any_exists(dir).map_err(failed)?
        || dir.join(OLD_LOG).try_exists().map_err(failed)?
    {
        return Err(lost_data_error(dir));
    }
    Ok(())
}

fn stored_marker(dir: &Path) -> Result<Option<DurabilityMarker>, DiskError> {
    let path = dir.join(MARKER_FILE);
    read_marker(&path)
        .map_err(|error| DiskError::from_io(format!("reading {}", path.display()), &error))
}

fn lost_data_error(dir: &Path) -> DiskError {
    corrupt_error(dir, "data that this node has acknowledged is missing")
}

fn corrupt_error(dir: &Path, reason: &str) -> DiskError {
    DiskError::Corrupt { what: dir.join(LOG).display().to_string(), reason: reason.to_owned() }
}

pub struct EngineReader<'a, F: FileSystem> {
    pub engine: &'a Engine<F>,
    /// The directory with the snapshots and the marker.
    pub dir: &'a Path,
}

impl<F: FileSystem> EngineReader<'_, F> {
    /// Returns the contents of the log and its position, or `None` if it is new.
    pub fn load(&self) -> Result<Option<(LoadedLog, DurabilityMarker)>, DiskError> {
        match self.read_u64(KEY_FORMAT)? {
            None => return verify_never_written(self.dir).map(|()| None),
            Some(FORMAT) => {}
            Some(other) => {
                return Err(self.corrupt(&format!(
                    "unsupported format version {other}; this build reads version {FORMAT}"
                )));
            }
        }
        let log_id =
            self.read_u64(KEY_LOG_ID)?.ok_or_else(|| self.corrupt("the log id is missing"))?;
        let witnessed = self.read_witnessed()?;
        let hard_state: HardState = self.read_message(KEY_HARD_STATE)?.unwrap_or_default();
        let marker = self.verify_marker(&hard_state)?;
        let base = self.read_position(KEY_BASE)?.unwrap_or_default();
        let snapshot = match self.read_position(KEY_SNAPSHOT)? {
            Some(at) => Some((at, snapshot_file::read(self.dir, at)?)),
            None => None,
        };
        let entries = self.read_entries_after(base.index)?;
        let loaded = LoadedLog { hard_state, base, entries, snapshot, log_id, witnessed };
        loaded.validate()?;
        Ok(Some((loaded, marker)))
    }

    /// Checks that the log contains everything that the marker records, and returns its position.
    fn verify_marker(&self, hard_state: &HardState) -> Result<DurabilityMarker, DiskError> {
        let stored = stored_marker(self.dir)?.unwrap_or_default();
        let counted = self.read_u64(KEY_WRITES)?;
        let HardState { term, vote, commit, .. } = *hard_state;
        let writes = counted.unwrap_or_default().max(stored.writes);
        let marker = DurabilityMarker { writes, term, vote, commit };
        if !marker.covers(counted, &stored) {
            return Err(lost_data_error(self.dir));
        }
        Ok(marker)
    }

    fn read_entries_after(&self, base: u64) -> Result<Vec<Entry>, DiskError> {
        let mut entries = Vec::new();
        if let (Some(first), Some(last)) =
            (self.engine.first_index(GROUP), self.engine.last_index(GROUP))
            && last > base
        {
            let first = first.max(base + 1);
            let end = last + 1;
            let fetch = || {
                self.engine.fetch_entries_to::<LogEntries>(GROUP, first, end, None, &mut entries)
            };
            // No checksum covers the byte that says whether entries are compressed.
            catch_unwind(AssertUnwindSafe(fetch))
                .map_err(|_| self.corrupt(ENGINE_PANICKED))?
                .map_err(|error| match error {
                    raft_engine::Error::Io(error) => DiskError::from_io("reading the log", &error),
                    damage => self.corrupt(&damage.to_string()),
                })?;
        }
        Ok(entries)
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

    pub fn read_u64(&self, key: &[u8]) -> Result<Option<u64>, DiskError> {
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
        corrupt_error(self.dir, reason)
    }
}
