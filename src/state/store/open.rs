//! Recovery of the store at startup, and wiping of replicas.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use faasm_wire::shards::{SHARDS, ShardId};
use parking_lot::Mutex;

use super::error::ShardLoadError;
use super::files::{ReplacedChunks, ShardFiles, io_fault};
use super::log::{CONFIRMED_FILE, LogStep, ShardLog, ShardLogMetadata};
use super::log_files::corruption_of;
use super::shard::{OpenedShard, ShardLogState, StoredShard};
use super::{ShardStore, StoreError, StoreOptions, checkpoint_file};
use crate::values::{ApplyFault, FIRST_IMPORTED_FILE, FileId};

/// The log metadata of a replica that must be rebuilt.
const BLANK: ShardLogMetadata = ShardLogMetadata {
    base: (0, 0),
    epoch_starts: Vec::new(),
    end: None,
    checkpoint: None,
    blank: true,
};

impl ShardStore {
    /// Opens or creates the store. A corrupt log leaves all replicas blank, or is an error if the
    /// node [has no peers](StoreOptions::has_peers).
    pub fn open(options: StoreOptions, now: u64) -> Result<Self, StoreError> {
        let dir = &options.dir;
        let failed = |operation: &str, error: std::io::Error| {
            StoreError::Log(format!("failed to {operation} in {}: {error}", dir.display()))
        };
        let is_new = !dir.join("log").exists();
        std::fs::create_dir_all(dir.join("values"))
            .map_err(|error| failed("create the values directory", error))?;
        let values_dir = File::open(dir.join("values"))
            .map_err(|error| failed("open the values directory", error))?;
        let (log, damage) = open_log(&options)?;
        let retained =
            ReplacedChunks::new(dir).map_err(|error| failed("create a temporary file", error))?;
        let retained = Arc::new(retained);
        let opened = (0..SHARDS).map(ShardId).map(|shard| {
            let files =
                ShardFiles::new(dir.join("values").join(shard.0.to_string()), retained.clone());
            let (log_state, replica) = open_shard(&log, shard, files, now);
            (Mutex::new(log_state), Mutex::new(replica))
        });
        let (log_states, shards): (Vec<_>, Vec<_>) = opened.unzip();
        let store = Self {
            options,
            is_new,
            log,
            values_dir,
            log_states,
            shards,
            writer: Mutex::new(()),
            checkpoints: Mutex::new(()),
            log_size_after_checkpoint: AtomicU64::new(0),
            free_space: Mutex::default(),
        };
        if let Some(reason) = damage {
            let all: Vec<ShardId> = (0..SHARDS).map(ShardId).collect();
            store.wipe_all(&all, true)?;
            for shard in all {
                store.shard(shard)?.lock().damage = Some(reason.clone());
            }
        }
        Ok(store)
    }

    /// Whether the log did not exist when the store was opened.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The current state of a shard's log and values.
    pub fn shard_status(&self, shard: ShardId) -> Result<OpenedShard, StoreError> {
        let (metadata, last, is_new) = {
            let log_state = self.log_state(shard)?.lock();
            (log_state.metadata.clone(), log_state.last, log_state.is_new)
        };
        let replica = self.shard(shard)?.lock();
        Ok(OpenedShard {
            base: metadata.base,
            epoch_starts: metadata.epoch_starts,
            last,
            applied: replica.values.applied.max(metadata.base.1),
            blank: metadata.blank || replica.damage.is_some(),
            is_new,
            damage: replica.damage.clone(),
        })
    }

    /// Removes a replica's log and values. The shard is then either `blank`, awaiting an import, or
    /// new, as if it had never been stored.
    pub fn wipe(&self, shard: ShardId, blank: bool) -> Result<OpenedShard, StoreError> {
        self.wipe_all(&[shard], blank)?;
        self.shard_status(shard)
    }

    /// Wipes several replicas with one fsync.
    pub fn wipe_all(&self, shards: &[ShardId], blank: bool) -> Result<(), StoreError> {
        let mut replicas = self.lock_shards(shards)?;
        let resets: Vec<_> =
            replicas.iter().map(|(shard, _)| (*shard, blank.then_some(BLANK))).collect();
        self.reset_logs(&resets)?;
        let mut result = Ok(());
        for (shard, replica) in &mut replicas {
            let wiped = replica.files.wipe();
            let fault =
                wiped.map_err(|error| io_fault("failed to remove the shard's files", &error));
            replica.reset();
            replica.damage = fault.as_ref().err().map(ToString::to_string);
            result = result.and(fault.map_err(|fault| StoreError::from_fault(*shard, &fault)));
        }
        result
    }

    /// Rolls a replica back to its checkpoint, as after a crash, when the disk filled up while a
    /// record was being applied. Later records are replayed from the log.
    pub(super) fn roll_back(
        &self,
        shard: ShardId,
        replica: &mut StoredShard,
        now: u64,
    ) -> StoreError {
        // The lock prevents a checkpoint commit, and the new generation invalidates one in
        // progress.
        let _writer = self.writer.lock();
        match self.log_state(shard) {
            Ok(log_state) => log_state.lock().generation += 1,
            Err(error) => return error,
        }
        replica.reset();
        match load_shard(&self.log, shard, replica, now) {
            Ok(_) => StoreError::Full,
            Err(error) => replica.record_fault(shard, &ApplyFault::Damaged(error.to_string())),
        }
    }

    /// Marks replicas as blank and empties their logs with one fsync, in preparation for an import.
    /// Skips those that are already in that state.
    pub fn mark_blank(&self, shards: &[ShardId]) -> Result<(), StoreError> {
        let mut resets = Vec::new();
        for shard in shards {
            let log_state = self.log_state(*shard)?.lock();
            if !log_state.metadata.blank || log_state.last > 0 {
                resets.push((*shard, Some(BLANK)));
            }
        }
        self.reset_logs(&resets)
    }

    /// Empties logs and sets their metadata. Without metadata, a shard becomes new.
    pub(super) fn reset_logs(
        &self,
        logs: &[(ShardId, Option<ShardLogMetadata>)],
    ) -> Result<(), StoreError> {
        if logs.is_empty() {
            return Ok(());
        }
        let _writer = self.writer.lock();
        let mut steps = Vec::new();
        for (shard, metadata) in logs {
            steps.push(LogStep::Clean(*shard));
            steps.extend(metadata.iter().map(|metadata| LogStep::Metadata(*shard, metadata)));
        }
        self.log.commit(&steps)?;
        for (shard, metadata) in logs {
            let mut log_state = self.log_state(*shard)?.lock();
            let (is_new, generation) = (metadata.is_none(), log_state.generation + 1);
            let metadata = metadata.clone().unwrap_or_default();
            let last = metadata.base.1;
            *log_state =
                ShardLogState { metadata, last, is_new, generation, ..ShardLogState::default() };
        }
        Ok(())
    }
}

/// Opens the log. If it is unreadable, replaces it with an empty one and also returns the reason.
fn open_log(options: &StoreOptions) -> Result<(ShardLog, Option<String>), StoreError> {
    let dir = &options.dir.join("log");
    let corruption = match ShardLog::open(dir) {
        Ok(log) if log.was_truncated() && !options.has_peers => {
            return Err(StoreError::Log(format!(
                "{} is corrupt: acknowledged writes are missing, and no other node has a replica. \
                 Start a new cluster in an empty directory and run `faasm restore`, or delete {} \
                 to start without them",
                dir.display(),
                options.dir.join(CONFIRMED_FILE).display()
            )));
        }
        Ok(log) if log.was_truncated() => {
            // This is safe because no replica is assumed to be complete after a start. Each
            // compares its log with the others.
            tracing::error!(
                dir = %dir.display(),
                "the state log is corrupt: acknowledged writes are missing, and will be recovered \
                 from the other replicas"
            );
            return Ok((log, None));
        }
        Ok(log) => return Ok((log, None)),
        Err(error) => corruption_of(&error)
            .ok_or_else(|| StoreError::Log(format!("failed to open {}: {error}", dir.display())))?,
    };
    if !options.has_peers {
        return Err(StoreError::Log(format!(
            "{} is corrupt ({corruption}), and no other node has a replica. Start a new cluster \
             in an empty directory and run `faasm restore`",
            dir.display()
        )));
    }
    tracing::error!(
        reason = corruption,
        "the state log is corrupt; rebuilding all replicas from other nodes"
    );
    let recreated = std::fs::remove_dir_all(dir)
        .map_err(|error| error.to_string())
        .and_then(|()| ShardLog::open(dir).map_err(|error| error.to_string()));
    let log = recreated.map_err(|reason| {
        StoreError::Log(format!("failed to recreate {}: {reason}", dir.display()))
    })?;
    Ok((log, Some(format!("the log is corrupt: {corruption}"))))
}

fn open_shard(
    log: &ShardLog,
    shard: ShardId,
    files: ShardFiles,
    now: u64,
) -> (ShardLogState, StoredShard) {
    let mut replica = StoredShard::new(files);
    let mut log_state = ShardLogState::default();
    match load_shard(log, shard, &mut replica, now) {
        Ok(Some(loaded)) => log_state = loaded,
        Ok(None) => log_state.is_new = true,
        Err(reason) => {
            tracing::error!(%shard, %reason, "failed to load a shard replica");
            replica.damage = Some(reason.to_string());
        }
    }
    (log_state, replica)
}

fn load_shard(
    log: &ShardLog,
    shard: ShardId,
    replica: &mut StoredShard,
    now: u64,
) -> Result<Option<ShardLogState>, ShardLoadError> {
    std::fs::create_dir_all(replica.files.dir())
        .map_err(|error| ShardLoadError::Create(replica.files.dir().to_owned(), error))?;
    let Some(metadata) = log.metadata(shard)? else {
        return match log.span(shard) {
            None if is_empty(replica) => Ok(None),
            None => Err(ShardLoadError::NoLog),
            Some(_) => Err(ShardLoadError::NoMetadata),
        };
    };
    let mut log_state =
        ShardLogState { last: metadata.base.1, metadata, ..ShardLogState::default() };
    if let Some((first, last)) = log.span(shard) {
        let base = log_state.metadata.base.1;
        if first > base + 1 {
            return Err(ShardLoadError::MissingRecords(first));
        }
        if first <= base {
            log.repeat_compaction(shard, base + 1);
        }
        log_state.last = log_state.metadata.end.unwrap_or(last).min(last).max(base);
    }
    if log_state.metadata.blank {
        return Ok(Some(log_state));
    }
    if let Some((number, len, applied)) = log_state.metadata.checkpoint {
        (replica.values, replica.full_checkpoint) =
            checkpoint_file::read(replica.files.dir(), (number, len), now)?;
        if replica.values.applied != applied {
            return Err(ShardLoadError::CheckpointMismatch);
        }
    }
    let applied = replica.values.applied;
    if applied < log_state.metadata.base.1 || applied > log_state.last {
        let log = (log_state.metadata.base.1, log_state.last);
        return Err(ShardLoadError::CheckpointOutsideLog(applied, log));
    }
    let newest = checkpoint_file::newest_applied(replica.files.dir());
    if newest > log_state.last {
        return Err(ShardLoadError::LogTruncated(log_state.last, newest));
    }
    replica.values.replay_through = replica.values.replay_through.max(log_state.last);
    remove_unused_files(replica, log_state.metadata.checkpoint.map(|(number, ..)| number), false);
    Ok(Some(log_state))
}

fn is_empty(replica: &StoredShard) -> bool {
    std::fs::read_dir(replica.files.dir()).is_ok_and(|mut entries| entries.next().is_none())
}

/// Removes unreferenced files, and all checkpoints except `number`. Unless `all` is set, keeps
/// files that unapplied records created.
pub(super) fn remove_unused_files(replica: &StoredShard, number: Option<u64>, all: bool) {
    let (values, bounds, stages) = replica.values.files_in_use();
    let rows = replica.values.rows.files();
    // Replay recreates or reuses the files of later records.
    let applied = if all { u64::MAX } else { replica.values.applied };
    let needed = |file: &FileId| match file {
        FileId::Value(seq) => *seq > applied || values.contains(seq),
        FileId::Bounds(seq) => *seq > applied || bounds.contains(seq),
        FileId::Stage(seq) | FileId::Packed(seq) => *seq > applied || stages.contains(seq),
        FileId::Rows(seq) => (*seq > applied && *seq < FIRST_IMPORTED_FILE) || rows.contains(seq),
    };
    let unused: Vec<_> =
        replica.files.list().unwrap_or_default().into_iter().filter(|file| !needed(file)).collect();
    replica.files.remove(&unused);
    remove_checkpoints_except(replica, number);
}

/// Removes all checkpoint files except `number`.
pub(super) fn remove_checkpoints_except(replica: &StoredShard, number: Option<u64>) {
    for entry in std::fs::read_dir(replica.files.dir()).into_iter().flatten().flatten() {
        let found = entry.file_name().to_str().and_then(checkpoint_file::parse_number);
        if found.is_some() && found != number {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}
