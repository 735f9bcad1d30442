//! The write-ahead log. All shards of a node share one raft-engine instance, so that one fsync
//! commits the writes of many shards.
//!
//! The engine truncates its newest file at the first bad checksum, whether a crash tore the last
//! write or the disk corrupted an earlier one. To distinguish the two, each commit stores its
//! number, as in the Raft log, and the number of the last durable commit is recorded [outside the
//! log](faasm_consensus::durability_marker). A log that ends before that commit has lost acknowledged
//! writes.
//!
//! From protocol version 14 on, a `summary` also says what the log should contain. A start then
//! compares the two (`inspection`, `batches`), and replaces a damaged log by what is readable of it
//! (`salvage`, `trailer`).

mod batches;
mod commit_state;
pub mod copy;
pub mod engine_files;
pub mod hashes;
pub mod inspection;
mod layout;
pub mod marker;
pub mod salvage;
mod steps;
mod summary;
#[cfg(test)]
pub mod test_access;
mod trailer;

use std::collections::BTreeSet;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use faasm_consensus::{ENGINE_PANICKED, catch_open_panic};
use faasm_types::id::CallId;
use faasm_wire::MalformedMessage;
use faasm_wire::protocol::{ClusterVersion, PROTOCOL_0_5};
use faasm_wire::state::shards::{SHARDS, ShardId};
use parking_lot::Mutex;
use raft::eraftpb::Entry;
use raft_engine::{Config, LogBatch, ReadableSize, RecoveryMode};

use self::batches::LogFileName;
use self::commit_state::{CommitState, RECORDING_FAILED};
use self::engine_files::{LogEngine, TailHandler};
use self::hashes::PendingHashes;
use self::layout::{
    EngineEntries, KEY_COMMITS, KEY_LOG_ID, KEY_METADATA, NODE_REGION, hash_region, region,
    remains_of, to_entry, to_record,
};
pub use self::layout::{RecordPoint, ShardLogMetadata, ShardRecord};
pub use self::marker::CONFIRMED_FILE;
use self::marker::CommitMarker;
pub use self::steps::LogStep;
use self::steps::{add_step, add_summary, advance, summarize};
pub use self::summary::SUMMARY_FILE;
use self::summary::{LogSummary, SummaryFile};
pub use self::trailer::CheckedRecord;
use super::StoreError;
use super::disk::{DiskPath, OpenMode, is_medium_error};
use crate::values::LoggedHash;

/// With more threads, the order of the reads would not be deterministic.
const RECOVERY_THREADS: usize = 1;
/// The most records returned by one read.
const MAX_READ_RECORDS: u64 = 4_096;
/// The bytes that one read of a long range returns.
const READ_BYTES: usize = 1 << 20;

const KEY_FORMAT: &[u8] = b"format";
/// The format version of the engine's keys and values.
const FORMAT: u8 = 1;

#[derive(Debug, Clone, Copy)]
pub struct LogFileSizes {
    /// The size at which the engine starts a new file.
    pub file: u64,
    /// Above this total size, the engine rewrites the live entries of old files and removes those
    /// files.
    pub purge: u64,
}

impl Default for LogFileSizes {
    fn default() -> Self {
        Self { file: 16 << 20, purge: 64 << 20 }
    }
}

#[derive(Clone, Default)]
pub struct LogOptions {
    pub sizes: LogFileSizes,
    pub version: ClusterVersion,
    pub on_tail: Option<TailHandler>,
    /// Whether an empty log replaces one that was lost. All its replicas then start blank.
    pub replaces_lost: bool,
    /// Whether to continue after damage in any file, which can leave gaps.
    pub skips_damage: bool,
    /// The id for a log that has none yet. By default it is random.
    pub new_id: Option<u64>,
}

pub struct ShardLog {
    engine: LogEngine,
    sizes: LogFileSizes,
    failed: AtomicBool,
    /// Compactions to repeat in the next commit; see [`ShardLog::repeat_compaction`].
    repeated_compactions: Mutex<Vec<(ShardId, u64)>>,
    commits: Mutex<CommitState>,
    hashes: Arc<PendingHashes>,
    version: ClusterVersion,
    /// Whether an earlier process has already written summaries.
    had_summary: bool,
    truncated: bool,
}

impl ShardLog {
    /// Opens or creates the log.
    pub fn open(dir: &DiskPath, options: &LogOptions) -> Result<Self, raft_engine::Error> {
        let engine = open_engine(dir, options)?;
        let (marker, confirmed) = CommitMarker::open(&dir.parent())?;
        let summarized = summary::read(&dir.parent())?.commit;
        let confirmed = confirmed.max(summarized);
        match engine.get(NODE_REGION, KEY_FORMAT) {
            Some(format) if format == [FORMAT] => {}
            Some(other) => {
                let reason = format!(
                    "unsupported log format {other:?}; this build supports format {FORMAT}"
                );
                return Err(raft_engine::Error::Other(reason.into()));
            }
            None => {
                let mut batch = LogBatch::default();
                batch.put(NODE_REGION, KEY_FORMAT.to_vec(), vec![FORMAT])?;
                if options.replaces_lost && engine.raft_groups().is_empty() {
                    // This is not counted as a commit, so the lost log can still be put back.
                    let number = confirmed.to_be_bytes().to_vec();
                    batch.put(NODE_REGION, KEY_COMMITS.to_vec(), number)?;
                    for shard in (0..SHARDS).map(ShardId) {
                        add_step(
                            &mut batch,
                            &LogStep::Metadata(shard, &ShardLogMetadata::BLANK),
                            None,
                        )?;
                    }
                }
                // The engine panics when an fsync fails.
                catch_unwind(AssertUnwindSafe(|| engine.write(&mut batch, true)))
                    .map_err(|_| raft_engine::Error::Other(ENGINE_PANICKED.into()))??;
            }
        }
        let commits = match engine.get(NODE_REGION, KEY_COMMITS).map(<[u8; 8]>::try_from) {
            None => 0,
            Some(Ok(bytes)) => u64::from_be_bytes(bytes),
            Some(Err(_)) => {
                return Err(raft_engine::Error::Corruption("invalid commit number".into()));
            }
        };
        let log_id = engine.get(NODE_REGION, KEY_LOG_ID).and_then(|id| id.try_into().ok());
        let summary = LogSummary {
            log_id: (log_id.map(u64::from_be_bytes).or(options.new_id))
                .unwrap_or_else(|| CallId::random().0 as u64),
            commit: commits.max(confirmed),
            shards: (0..SHARDS).map(|shard| summarize(&engine, ShardId(shard))).collect(),
        };
        let summary_file = SummaryFile::new(&dir.parent(), summarized > 0 && log_id.is_some());
        let mut state = CommitState { batch: LogBatch::default(), summary, marker, summary_file };
        // A process may have ended before it recorded its last commit, which can be acknowledged now.
        if commits > confirmed && state.has_space_to_record() {
            sync_files(dir)?;
            state.record_commit(log_id.is_some())?;
        }
        Ok(Self {
            engine,
            sizes: options.sizes,
            failed: AtomicBool::new(false),
            repeated_compactions: Mutex::default(),
            commits: Mutex::new(state),
            hashes: Arc::default(),
            version: options.version.clone(),
            had_summary: log_id.is_some(),
            truncated: commits < confirmed,
        })
    }

    /// Whether the log has a summary, or gets one with its next commit.
    pub fn has_summary(&self) -> bool {
        self.had_summary || self.version.allows(PROTOCOL_0_5)
    }

    pub fn pending_hashes(&self) -> &Arc<PendingHashes> {
        &self.hashes
    }

    /// The options for a log that receives copies of these records.
    pub fn options_for_copy(&self) -> LogOptions {
        LogOptions { sizes: self.sizes, ..LogOptions::default() }
    }

    /// Whether durable commits were missing when the log was opened. Every start detects this again
    /// until the next commit.
    pub fn was_truncated(&self) -> bool {
        self.truncated
    }

    /// Applies the steps atomically and durably.
    pub fn commit(&self, steps: &[LogStep<'_>]) -> Result<(), StoreError> {
        if self.has_failed() {
            let reason = "an earlier failure has made the log read-only; restart the node";
            return Err(StoreError::Log(reason.into()));
        }
        let mut repeated = self.repeated_compactions.lock();
        let compactions = repeated.iter().map(|(shard, below)| LogStep::Compact(*shard, *below));
        let state = &mut *self.commits.lock();
        state.reserve_space_to_record()?;
        // Reuse the last commit's buffer. It is put back only on success.
        let mut batch = std::mem::take(&mut state.batch);
        let invalid = |error: raft_engine::Error| StoreError::InvalidRequest(error.to_string());
        let log_id = self.has_summary().then_some(state.summary.log_id);
        for step in compactions.collect::<Vec<_>>().iter().chain(steps) {
            add_step(&mut batch, step, log_id).map_err(invalid)?;
        }
        let number = (state.summary.commit + 1).to_be_bytes().to_vec();
        batch.put(NODE_REGION, KEY_COMMITS.to_vec(), number).map_err(invalid)?;
        let hashes = self.add_hashes(&mut batch).map_err(invalid)?;
        if log_id.is_some() {
            add_summary(&mut batch, &state.summary, steps).map_err(invalid)?;
        }
        // The engine panics when an fsync fails. From then on it is unknown what is durable.
        let written = catch_unwind(AssertUnwindSafe(|| self.engine.write(&mut batch, true)));
        let reason = match written {
            Ok(Ok(_)) => {
                if advance(&mut state.summary, steps) {
                    state.summary_file.invalidate();
                }
                // Damage to a commit that is not recorded would look like a torn write.
                state
                    .record_commit(self.has_summary())
                    .map_err(|error| self.fail(&format!("{RECORDING_FAILED}: {error}")))?;
                self.hashes.mark_durable(hashes);
                repeated.clear();
                state.batch = batch;
                return Ok(());
            }
            // In these cases, the engine has rolled back the partial write. It returns the first
            // only for a full disk, after trying a new file.
            Ok(Err(raft_engine::Error::TryAgain(_))) => return Err(StoreError::Full),
            Ok(Err(raft_engine::Error::Io(error))) if !is_medium_error(&error) => {
                return Err(StoreError::from_io("failed to write the state log", &error));
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => ENGINE_PANICKED.into(),
        };
        Err(self.fail(&reason))
    }

    /// Writes the marker and the summary again, in case they are damaged.
    pub fn rewrite_summary(&self) -> Result<(), StoreError> {
        let state = &mut *self.commits.lock();
        // Before its first commit, a log may yet be replaced by the one that it stands in for.
        if self.engine.get(NODE_REGION, KEY_LOG_ID).is_some() && !self.has_failed() {
            state.summary_file.invalidate();
            state
                .record_commit(self.has_summary())
                .map_err(|error| StoreError::from_io(RECORDING_FAILED, &error))?;
        }
        Ok(())
    }

    /// Adds the pending hashes to a batch, and returns their number.
    fn add_hashes(&self, batch: &mut LogBatch) -> raft_engine::Result<usize> {
        let (count, entries) = self.hashes.to_entries();
        for (shard, entry) in entries {
            let index = self.last_hash_entry(shard) + 1;
            batch.add_entries::<EngineEntries>(hash_region(shard), &[Entry { index, ..entry }])?;
        }
        Ok(count)
    }

    /// The index of a shard's last entry of hashes, or 0 if there is none.
    pub fn last_hash_entry(&self, shard: ShardId) -> u64 {
        self.engine.last_index(hash_region(shard)).unwrap_or(0)
    }

    /// The hashes that records after `applied` have logged. Those that are damaged are omitted.
    pub fn logged_hashes(
        &self,
        shard: ShardId,
        applied: u64,
    ) -> Result<BTreeSet<LoggedHash>, StoreError> {
        let region = hash_region(shard);
        let mut hashes = BTreeSet::new();
        for index in self.engine.first_index(region).unwrap_or(1)..=self.last_hash_entry(shard) {
            match self.read_entries(shard, region, index..index + 1, 0) {
                Err(StoreError::Replica { .. }) => {}
                read => hashes.extend(hashes::decode(&read?[0]).filter(|it| it.seq > applied)),
            }
        }
        Ok(hashes)
    }

    /// Schedules the removal of compacted records that have reappeared. The engine rewrites old
    /// records into new files, and can lose the compaction command with the old file. The next
    /// commit must remove them again, because the engine cannot handle the gap that follows them.
    pub fn repeat_compaction(&self, shard: ShardId, below: u64) {
        self.repeated_compactions.lock().push((shard, below));
    }

    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Rejects all further commits, and returns the error to report.
    pub fn fail(&self, reason: &str) -> StoreError {
        self.failed.store(true, Ordering::Release);
        StoreError::Log(reason.to_owned())
    }

    pub fn metadata(&self, shard: ShardId) -> Result<Option<ShardLogMetadata>, MalformedMessage> {
        let Some(bytes) = self.engine.get(region(shard), KEY_METADATA) else { return Ok(None) };
        faasm_wire::decode("shard log metadata", &bytes).map(Some)
    }

    /// The sequence numbers of the first and last records in the engine.
    pub fn span(&self, shard: ShardId) -> Option<RecordPoint> {
        Some((self.engine.first_index(region(shard))?, self.engine.last_index(region(shard))?))
    }

    /// Reads records from `from..end`, up to `bytes` bytes but at least one record.
    pub fn read(
        &self,
        shard: ShardId,
        from: u64,
        end: u64,
        bytes: usize,
    ) -> Result<Vec<ShardRecord>, StoreError> {
        if from >= end {
            return Ok(Vec::new());
        }
        let entries = self.read_entries(shard, region(shard), from..end, bytes)?;
        let records: Vec<_> = entries.into_iter().map_while(to_record).collect();
        if records.is_empty() {
            return Err(StoreError::Replica { shard, reason: format!("record {from} is lost") });
        }
        Ok(records)
    }

    /// Reads up to `bytes` bytes from the start of a range, but at least one entry.
    fn read_entries(
        &self,
        shard: ShardId,
        region: u64,
        Range { start: from, end }: Range<u64>,
        bytes: usize,
    ) -> Result<Vec<Entry>, StoreError> {
        let mut entries = Vec::new();
        let end = end.min(from.saturating_add(MAX_READ_RECORDS));
        let read = catch_unwind(AssertUnwindSafe(|| {
            self.engine.fetch_entries_to::<EngineEntries>(
                region,
                from,
                end,
                Some(bytes),
                &mut entries,
            )
        }));
        let reason = match read {
            Ok(Ok(_)) if entries.is_empty() => format!("record {from} is missing from the log"),
            Ok(Ok(_)) => return Ok(entries),
            Ok(Err(raft_engine::Error::Io(error))) if !is_medium_error(&error) => {
                return Err(StoreError::from_io("failed to read the state log", &error));
            }
            Ok(Err(error)) => format!("failed to read the log: {error}"),
            Err(_) => format!("failed to read the log: {ENGINE_PANICKED}"),
        };
        Err(StoreError::Replica { shard, reason })
    }

    /// The first `max` records of a range for which a salvage has left a placeholder.
    pub fn lost_records(
        &self,
        shard: ShardId,
        mut range: Range<u64>,
        max: usize,
    ) -> Result<Vec<RecordPoint>, StoreError> {
        let mut lost = Vec::new();
        while !range.is_empty() && lost.len() < max {
            for entry in self.read_entries(shard, region(shard), range.clone(), READ_BYTES)? {
                range.start += 1;
                let point = (entry.term, entry.index);
                lost.extend(to_record(entry).is_none().then_some(point));
            }
        }
        lost.truncate(max);
        Ok(lost)
    }

    /// What the placeholder of a lost record has of it.
    pub fn damaged_record(
        &self,
        shard: ShardId,
        seq: u64,
    ) -> Result<Option<CheckedRecord>, StoreError> {
        let entries = self.read_entries(shard, region(shard), seq..seq + 1, 0)?;
        Ok(entries.iter().find_map(remains_of))
    }

    /// Replaces placeholders in a range that extends to the end of the log.
    pub fn restore_records(
        &self,
        shard: ShardId,
        range: Range<u64>,
        records: &[ShardRecord],
    ) -> Result<(), StoreError> {
        let mut entries = Vec::new();
        while range.start + (entries.len() as u64) < range.end {
            let rest = range.start + entries.len() as u64..range.end;
            entries.extend(self.read_entries(shard, region(shard), rest, READ_BYTES)?);
        }
        let log_id = self.commits.lock().summary.log_id;
        for record in records.iter().filter(|record| range.contains(&record.seq)) {
            let entry = &mut entries[(record.seq - range.start) as usize];
            if entry.term == record.epoch {
                *entry = to_entry(shard, record, Some(log_id));
            }
        }
        self.commit(&[LogStep::Rewrite(shard, &entries)])
    }

    /// Frees the write buffer, which is as large as the largest commit so far.
    pub fn free_buffer(&self) {
        self.commits.lock().batch = LogBatch::default();
    }

    pub fn size(&self) -> u64 {
        self.engine.get_used_size() as u64
    }

    /// Removes log files that are no longer needed.
    pub fn purge(&self) {
        let purged = catch_unwind(AssertUnwindSafe(|| self.engine.purge_expired_files()));
        match purged {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to remove old files of the state log"),
            Err(_) => self.failed.store(true, Ordering::Release),
        }
    }
}

/// Syncs the files of a log. The engine's `sync` writes an empty batch, which has no effect.
fn sync_files(dir: &DiskPath) -> std::io::Result<()> {
    for name in dir.list()?.iter().filter(|name| LogFileName::parse(name).is_some()) {
        dir.join(name).open(OpenMode::Read)?.sync_all()?;
    }
    Ok(())
}

fn open_engine(dir: &DiskPath, options: &LogOptions) -> raft_engine::Result<LogEngine> {
    let config = Config {
        dir: dir.as_path().to_string_lossy().into_owned(),
        target_file_size: ReadableSize(options.sizes.file),
        purge_threshold: ReadableSize(options.sizes.purge),
        recovery_threads: RECOVERY_THREADS,
        recovery_mode: if options.skips_damage {
            RecoveryMode::TolerateAnyCorruption
        } else {
            RecoveryMode::TolerateTailCorruption
        },
        // Records are mostly bytes of values, which compress badly.
        batch_compression_threshold: ReadableSize(0),
        ..Config::default()
    };
    let open = || engine_files::open(dir, config, options.on_tail.clone());
    catch_open_panic(dir.as_path(), open)
}
