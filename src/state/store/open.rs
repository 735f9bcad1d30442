//! Opens the store at startup, and decides what to do about a damaged log.
//!
//! A damaged log with a summary is replaced by what is readable of it, and only the replicas that
//! have lost records need others. Without a summary, it is unknown what has been lost:
//!
//! | Log | With peers | Without peers |
//! |---|---|---|
//! | Ends in a torn write | The tail is quarantined | The same |
//! | Lacks durable commits | The same, and all replicas are suspect | Error |
//! | Unreadable | It is quarantined, and all replicas are blank | Error |
//! | Missing | All replicas are blank | Error |

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use faasm_wire::state::shards::{SHARDS, ShardId};
use parking_lot::Mutex;

use super::disk::{DiskPath, OpenMode};
use super::doubts::StoredDoubts;
use super::files::{ReplacedChunks, ShardFiles};
use super::load::load_replica;
use super::log::copy::LogCopy;
use super::log::engine_files::{TailHandler, corruption_of};
use super::log::inspection::{LogCondition, inspect};
use super::log::marker::confirm_commit;
use super::log::salvage::SalvagedLog;
use super::log::{CONFIRMED_FILE, LogOptions, ShardLog};
use super::open_files::OpenValueFiles;
use super::quarantine::Quarantine;
use super::shard::StoredShard;
use super::{LOG_DIR, ShardStore, StoreError, StoreOptions, VALUES_DIR};

/// A salvaged log is written to the first of these, and has the second name until it replaces the
/// damaged one.
const UNFINISHED_LOG_DIR: &str = "log.tmp";
const SALVAGED_LOG_DIR: &str = "log.new";

impl ShardStore {
    /// Opens or creates the store.
    pub fn open(options: StoreOptions, now: u64) -> Result<Self, StoreError> {
        let dir = &options.dir;
        let failed = |operation: &str, error: io::Error| {
            StoreError::Log(format!("failed to {operation} in {dir}: {error}"))
        };
        let has_existed = options.has_existed
            || has_traces(dir).map_err(|error| failed("list the files", error))?;
        let values = dir.join(VALUES_DIR);
        values.create_dirs().map_err(|error| failed("create the values directory", error))?;
        let values_dir = values
            .open(OpenMode::Read)
            .map_err(|error| failed("open the values directory", error))?;
        let doubts = Arc::new(StoredDoubts::read(dir)?);
        if options.is_outdated {
            doubts.suspect_unless_accepted();
            doubts.save()?;
        }
        let quarantine = Arc::new(Quarantine::open(dir)?);
        let log = if repair_log(&options, &quarantine)? {
            open_verified_log(&options, &quarantine)?
        } else if options.has_peers {
            open_replicated_log(&options, has_existed, &doubts, &quarantine)?
        } else {
            open_only_log(&options, has_existed, &quarantine)?
        };
        let retained =
            ReplacedChunks::new(dir).map_err(|error| failed("create a temporary file", error))?;
        let retained = Arc::new(retained);
        let open_files = Arc::new(OpenValueFiles::new(options.open_files));
        let opened = (0..SHARDS).map(ShardId).map(|shard| {
            let dir = values.join(shard.0.to_string());
            let files = ShardFiles::new(
                shard,
                dir,
                retained.clone(),
                open_files.clone(),
                log.pending_hashes().clone(),
            );
            let mut replica = StoredShard::new(files);
            let log_state = load_replica(&log, shard, &mut replica, now);
            (Mutex::new(log_state), Mutex::new(replica))
        });
        let (log_states, shards): (Vec<_>, Vec<_>) = opened.unzip();
        let is_damaged = |replica: &Mutex<StoredShard>| replica.lock().needs_full_checkpoint;
        let is_old = |replica: &Mutex<StoredShard>| {
            let values = &replica.lock().values;
            values.applied > 0 && !values.has_guarded_checkpoint
        };
        Ok(Self {
            has_old_checkpoints: AtomicBool::new(shards.iter().any(is_old)),
            is_checkpoint_requested: AtomicBool::new(shards.iter().any(is_damaged)),
            options,
            log,
            doubts,
            quarantine,
            open_files,
            values_dir,
            log_states,
            shards,
            writer: Mutex::new(()),
            checkpoints: Mutex::new(0),
            log_size_after_checkpoint: AtomicU64::new(0),
            free_space: Mutex::default(),
        })
    }
}

/// Whether the directory shows that a store has written to it, whatever has become of its log.
fn has_traces(dir: &DiskPath) -> io::Result<bool> {
    if dir.join(CONFIRMED_FILE).status().is_ok_and(|file| file.len > 0) {
        return Ok(true);
    }
    for shard in 0..SHARDS {
        if dir.join(VALUES_DIR).join(shard.to_string()).has_entries()? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn failed_to_open(log: &DiskPath, error: &raft_engine::Error) -> StoreError {
    StoreError::Log(format!("failed to open {log}: {error}"))
}

fn log_options(store: &StoreOptions, on_tail: Option<TailHandler>) -> LogOptions {
    let version = store.version.clone();
    LogOptions {
        sizes: store.log_files,
        version,
        on_tail,
        new_id: store.new_log_id,
        ..LogOptions::default()
    }
}

/// Replaces the log if it is damaged and has a summary. Returns whether it is then known to have
/// every durable commit.
fn repair_log(store: &StoreOptions, quarantine: &Quarantine) -> Result<bool, StoreError> {
    let path = store.dir.join(LOG_DIR);
    let failed = |error: io::Error| failed_to_open(&path, &error.into());
    let unfinished = store.dir.join(UNFINISHED_LOG_DIR);
    let replacement = store.dir.join(SALVAGED_LOG_DIR);
    unfinished.remove_tree().map_err(failed)?;
    if !replacement.exists().map_err(failed)? {
        let damaged = match inspect(&store.dir).map_err(failed)? {
            LogCondition::Intact => return Ok(true),
            LogCondition::Unreadable if store.has_peers => {
                let moved_to = quarantine.take_log(&path)?;
                tracing::error!(%moved_to, "the state log is unreadable; rebuilding all replicas from other nodes");
                return Ok(false);
            }
            LogCondition::Unknown { durable: Some(commit) } => {
                confirm_commit(&store.dir, commit).map_err(failed)?;
                return Ok(false);
            }
            LogCondition::Unknown { durable: None } | LogCondition::Unreadable => return Ok(false),
            LogCondition::Damaged(damaged) => damaged,
        };
        let has_files = !damaged.files.is_empty();
        let reason = damaged.reason.clone();
        let salvaged = SalvagedLog::read(&path, damaged).map_err(failed)?;
        let lost_records = salvaged.lost_records().count();
        // The log may only have been moved, and nothing else has these records.
        if lost_records > 0 && !has_files && !store.has_peers {
            return Ok(false);
        }
        tracing::error!(dir = %path, reason, lost_records, "the state log is damaged; salvaging it");
        let written = salvaged.write(&unfinished, &log_options(store, None));
        written.map_err(|error| failed_to_open(&unfinished, &error))?;
        unfinished.move_durably(&replacement).map_err(failed)?;
    }
    if path.exists().map_err(failed)? {
        quarantine.take_log(&path)?;
    }
    replacement.move_durably(&path).map_err(failed)?;
    Ok(true)
}

/// Opens a log in which at most the last write is torn.
fn open_verified_log(
    store: &StoreOptions,
    quarantine: &Arc<Quarantine>,
) -> Result<ShardLog, StoreError> {
    let path = store.dir.join(LOG_DIR);
    let quarantine = quarantine.clone();
    let on_tail: TailHandler = Arc::new(move |file, offset| quarantine.save_tail(file, offset));
    let log = ShardLog::open(&path, &log_options(store, Some(on_tail)));
    let log = log.map_err(|error| failed_to_open(&path, &error))?;
    if log.was_truncated() {
        return Err(StoreError::Log(format!("{path} has changed while it was opened")));
    }
    Ok(log)
}

/// Opens the log of a node whose peers can replace what it has lost.
fn open_replicated_log(
    store: &StoreOptions,
    has_existed: bool,
    doubts: &Arc<StoredDoubts>,
    quarantine: &Arc<Quarantine>,
) -> Result<ShardLog, StoreError> {
    let dir = &store.dir;
    let path = dir.join(LOG_DIR);
    let on_tail: TailHandler = {
        let doubts = doubts.clone();
        let quarantine = quarantine.clone();
        Arc::new(move |file, offset| {
            // Rewritten records are old, so the number of the last commit does not cover them.
            if file.name().ends_with(".rewrite") {
                doubts.suspect_all();
                doubts.save().map_err(io::Error::other)?;
            }
            quarantine.save_tail(file, offset)
        })
    };
    let mut options =
        LogOptions { replaces_lost: has_existed, ..log_options(store, Some(on_tail)) };
    let log = match ShardLog::open(&path, &options) {
        Ok(log) => log,
        Err(error) => {
            let reason = corruption_of(&error).ok_or_else(|| failed_to_open(&path, &error))?;
            let moved_to = quarantine.take_log(&path)?;
            tracing::error!(
                reason,
                moved_to = %moved_to,
                "the state log is corrupt; rebuilding all replicas from other nodes"
            );
            options.replaces_lost = true;
            ShardLog::open(&path, &options).map_err(|error| failed_to_open(&path, &error))?
        }
    };
    if log.was_truncated() {
        // The next commit hides the loss.
        doubts.suspect_all();
        doubts.save()?;
        tracing::error!(
            dir = %path,
            "the state log is corrupt: acknowledged writes are missing, and will be recovered from \
             the other replicas"
        );
    }
    Ok(log)
}

/// Opens the log of an only member. If it is damaged, fails without changing it.
fn open_only_log(
    store: &StoreOptions,
    has_existed: bool,
    quarantine: &Arc<Quarantine>,
) -> Result<ShardLog, StoreError> {
    let dir = &store.dir;
    let path = dir.join(LOG_DIR);
    let corrupt = |damage: &str| {
        StoreError::Log(format!(
            "{} {damage}, and no other node has a replica. Run `faasm recover --data-dir {}` to \
             see what is lost and to continue with the rest, or run `faasm restore` on a new \
             cluster",
            path,
            dir.parent()
        ))
    };
    let lacks_writes = || corrupt("is corrupt: acknowledged writes are missing");
    let has_log = path.has_entries().map_err(|error| failed_to_open(&path, &error.into()))?;
    if has_existed && !has_log {
        return Err(corrupt("is missing"));
    }
    let has_lost_writes = Arc::new(Mutex::new(false));
    let on_tail: TailHandler = {
        let dir = dir.clone();
        let has_lost_writes = has_lost_writes.clone();
        let quarantine = quarantine.clone();
        Arc::new(move |file, offset| {
            // A copy shows whether this is more than a torn write. If there is no space for one,
            // the quarantine still keeps the tail.
            if LogCopy::open(&dir).is_ok_and(|copy| copy.damage.is_some()) {
                *has_lost_writes.lock() = true;
                return Err(io::Error::other("the tail has acknowledged writes"));
            }
            quarantine.save_tail(file, offset)
        })
    };
    match ShardLog::open(&path, &log_options(store, Some(on_tail))) {
        Ok(log) if log.was_truncated() => Err(lacks_writes()),
        Ok(log) => Ok(log),
        Err(_) if *has_lost_writes.lock() => Err(lacks_writes()),
        Err(error) => Err(match corruption_of(&error) {
            Some(reason) => corrupt(&format!("is corrupt ({reason})")),
            None => failed_to_open(&path, &error),
        }),
    }
}
