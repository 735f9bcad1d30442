//! The write-ahead log. All shards of a node share one raft-engine instance, so that one fsync
//! commits the writes of many shards.
//!
//! The engine truncates its newest file at the first bad checksum, whether a crash tore the last
//! write or the disk corrupted an earlier one. To distinguish the two, each commit stores its
//! number, as in the Raft log, and the number of the last durable commit is recorded [outside the
//! log](faasm_consensus::durability_marker). A log that ends before that commit has lost acknowledged
//! writes.

pub mod copy;
pub mod engine_files;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use faasm_consensus::durability_marker::{DurabilityMarker, DurabilityMarkerFile};
use faasm_wire::MalformedMessage;
use faasm_wire::state::shards::{SHARDS, ShardId};
use parking_lot::Mutex;
use raft::eraftpb::Entry;
use raft_engine::{Command, Config, LogBatch, MessageExt, ReadableSize, RecoveryMode};
use rkyv::{Archive, Deserialize, Serialize};

use self::engine_files::{LogEngine, TailHandler};
use super::StoreError;
use super::disk::{DiskPath, OpenMode};
use super::error::is_medium_error;

/// With more threads, the order of the reads would not be deterministic.
const RECOVERY_THREADS: usize = 1;
/// The most records returned by one read.
const MAX_READ_RECORDS: u64 = 4_096;

const KEY_METADATA: &[u8] = b"shard";
const KEY_FORMAT: &[u8] = b"format";
/// The number of the last commit. Logs of earlier releases do not have it.
const KEY_COMMITS: &[u8] = b"commits";
/// The file beside the log directory that holds the number of the last durable commit.
pub const CONFIRMED_FILE: &str = "confirmed";
/// The engine region for keys that belong to no shard.
const NODE_REGION: u64 = 1_000;
/// The format version of the engine's keys and values.
const FORMAT: u8 = 1;
const ENGINE_PANICKED: &str = "the storage engine panicked; see stderr for details";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardRecord {
    /// The epoch of the primary that created the record.
    pub epoch: u64,
    pub seq: u64,
    /// Empty for a no-op.
    pub body: Bytes,
}

/// A record's epoch and sequence number.
pub type RecordPoint = (u64, u64);

/// The metadata that the engine stores with a shard's records.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardLogMetadata {
    /// The last compacted record. The log starts after it.
    pub base: RecordPoint,
    /// The first record of each epoch in the log.
    pub epoch_starts: Vec<RecordPoint>,
    /// The last valid record, if the engine still holds later ones that were truncated.
    pub end: Option<u64>,
    /// The checkpoint's file number, valid length and last applied record.
    pub checkpoint: Option<(u64, u64, u64)>,
    /// Whether the values are incomplete.
    pub blank: bool,
}

impl ShardLogMetadata {
    /// The metadata of a replica that must be rebuilt.
    pub const BLANK: Self =
        Self { base: (0, 0), epoch_starts: Vec::new(), end: None, checkpoint: None, blank: true };
}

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
    pub on_tail: Option<TailHandler>,
    /// Whether an empty log replaces one that was lost. All its replicas then start blank.
    pub replaces_lost: bool,
    /// Whether to continue after damage in any file, which can leave gaps.
    pub skips_damage: bool,
}

struct EngineEntries;

impl MessageExt for EngineEntries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// One change in a [`ShardLog::commit`].
pub enum LogStep<'a> {
    /// Appends records, replacing any existing ones from the first sequence number on.
    Entries(ShardId, &'a [ShardRecord]),
    Metadata(ShardId, &'a ShardLogMetadata),
    /// Removes the records below this sequence number.
    Compact(ShardId, u64),
    /// Removes a shard's records and metadata.
    Clean(ShardId),
}

pub struct ShardLog {
    engine: LogEngine,
    sizes: LogFileSizes,
    failed: AtomicBool,
    /// Compactions to repeat in the next commit; see [`ShardLog::repeat_compaction`].
    repeated_compactions: Mutex<Vec<(ShardId, u64)>>,
    /// The buffer of the last commit, for reuse.
    batch: Mutex<LogBatch>,
    /// The number of the last durable commit, and the file that records it.
    confirmed: Mutex<(u64, DurabilityMarkerFile)>,
    truncated: bool,
}

impl ShardLog {
    /// Opens or creates the log.
    pub fn open(dir: &DiskPath, options: &LogOptions) -> Result<Self, raft_engine::Error> {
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
        let engine =
            catch_unwind(AssertUnwindSafe(open)).map_err(|_| cause_of_panic(dir.as_path()))??;
        let marker = dir.parent().join(CONFIRMED_FILE).open(OpenMode::Create)?;
        let (file, confirmed) = DurabilityMarkerFile::new(marker)?;
        let confirmed = confirmed.map_or(0, |confirmed| confirmed.writes);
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
                        add_step(&mut batch, &LogStep::Metadata(shard, &ShardLogMetadata::BLANK))?;
                    }
                }
                engine.write(&mut batch, true)?;
            }
        }
        let commits = match engine.get(NODE_REGION, KEY_COMMITS).map(<[u8; 8]>::try_from) {
            None => 0,
            Some(Ok(bytes)) => u64::from_be_bytes(bytes),
            Some(Err(_)) => {
                return Err(raft_engine::Error::Corruption("invalid commit number".into()));
            }
        };
        Ok(Self {
            engine,
            sizes: options.sizes,
            failed: AtomicBool::new(false),
            repeated_compactions: Mutex::default(),
            batch: Mutex::default(),
            confirmed: Mutex::new((commits.max(confirmed), file)),
            truncated: commits < confirmed,
        })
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
        // Reuse the last commit's buffer. It is put back only on success.
        let mut batch = std::mem::take(&mut *self.batch.lock());
        for step in compactions.collect::<Vec<_>>().iter().chain(steps) {
            add_step(&mut batch, step)
                .map_err(|error| StoreError::InvalidRequest(error.to_string()))?;
        }
        let (commits, file) = &mut *self.confirmed.lock();
        let number = (*commits + 1).to_be_bytes().to_vec();
        let numbered = batch.put(NODE_REGION, KEY_COMMITS.to_vec(), number);
        numbered.map_err(|error| StoreError::InvalidRequest(error.to_string()))?;
        // The engine panics when an fsync fails. From then on it is unknown what is durable.
        let written = catch_unwind(AssertUnwindSafe(|| self.engine.write(&mut batch, true)));
        let reason = match written {
            Ok(Ok(_)) => {
                *commits += 1;
                file.write(&DurabilityMarker { writes: *commits, ..DurabilityMarker::default() });
                repeated.clear();
                *self.batch.lock() = batch;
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
        let mut entries = Vec::new();
        let end = end.min(from.saturating_add(MAX_READ_RECORDS));
        if from >= end {
            return Ok(Vec::new());
        }
        let (engine, region) = (&self.engine, region(shard));
        let read = catch_unwind(AssertUnwindSafe(|| {
            engine.fetch_entries_to::<EngineEntries>(region, from, end, Some(bytes), &mut entries)
        }));
        let reason = match read {
            Ok(Ok(_)) if entries.is_empty() => format!("record {from} is missing from the log"),
            Ok(Ok(_)) => {
                let record =
                    |it: Entry| ShardRecord { epoch: it.term, seq: it.index, body: it.data };
                return Ok(entries.into_iter().map(record).collect());
            }
            Ok(Err(raft_engine::Error::Io(error))) if !is_medium_error(&error) => {
                return Err(StoreError::from_io("failed to read the state log", &error));
            }
            Ok(Err(error)) => format!("failed to read the log: {error}"),
            Err(_) => format!("failed to read the log: {ENGINE_PANICKED}"),
        };
        Err(StoreError::Replica { shard, reason })
    }

    /// Frees the write buffer, which is as large as the largest commit so far.
    pub fn free_buffer(&self) {
        *self.batch.lock() = LogBatch::default();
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

/// The engine panics on some kinds of corruption, but also if it cannot start its threads or open
/// its directory. Only a panic that has neither cause is evidence.
fn cause_of_panic(dir: &Path) -> raft_engine::Error {
    let start = |_| std::thread::Builder::new().spawn(|| {});
    let threads: std::io::Result<Vec<_>> = (0..=RECOVERY_THREADS).map(start).collect();
    let files = std::fs::read_dir(dir).and_then(|entries| {
        let paths = entries.map(|entry| Ok(entry?.path())).chain([Ok(dir.to_owned())]);
        paths.map(|path| path.and_then(std::fs::File::open)).collect::<std::io::Result<Vec<_>>>()
    });
    match threads.and(files) {
        Ok(_) => raft_engine::Error::Corruption(ENGINE_PANICKED.into()),
        Err(error) => raft_engine::Error::Other(error.into()),
    }
}

fn add_step(batch: &mut LogBatch, step: &LogStep<'_>) -> Result<(), raft_engine::Error> {
    match step {
        LogStep::Entries(shard, records) => {
            let entry = |record: &ShardRecord| Entry {
                term: record.epoch,
                index: record.seq,
                data: record.body.clone(),
                ..Entry::default()
            };
            let entries: Vec<Entry> = records.iter().map(entry).collect();
            batch.add_entries::<EngineEntries>(region(*shard), &entries)
        }
        LogStep::Metadata(shard, metadata) => {
            batch.put(region(*shard), KEY_METADATA.to_vec(), faasm_wire::encode(*metadata).to_vec())
        }
        LogStep::Compact(shard, index) => {
            batch.add_command(region(*shard), Command::Compact { index: *index });
            Ok(())
        }
        LogStep::Clean(shard) => {
            batch.add_command(region(*shard), Command::Clean);
            Ok(())
        }
    }
}

fn region(shard: ShardId) -> u64 {
    u64::from(shard.0) + 1
}
