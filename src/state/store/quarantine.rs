//! Holds damaged replicas and logs until their replacements are complete.
//!
//! Each entry is a numbered directory with the layout of a store: `log/` has the records of the
//! replicas in `values/`. An entry whose name ends in `-kept` has data that no other replica has,
//! so only the operator deletes it.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use faasm_wire::state::shards::{SHARDS, ShardId};
use parking_lot::Mutex;

use super::disk::{DiskPath, if_found};
use super::log::{CONFIRMED_FILE, LogStep, ShardLog};
use super::{LOG_DIR, ShardStore, StoreError, VALUES_DIR};

const DIR: &str = "quarantine";
const KEPT_SUFFIX: &str = "-kept";
/// The bytes of records that share an fsync when they are copied.
const COPY_BATCH_BYTES: usize = 16 << 20;

#[derive(Debug, Clone)]
pub(super) struct QuarantineEntry {
    number: u64,
    pub is_kept: bool,
    pub dir: DiskPath,
}

impl QuarantineEntry {
    pub fn replica_dir(&self, shard: ShardId) -> DiskPath {
        self.dir.join(VALUES_DIR).join(shard.0.to_string())
    }

    /// The directory for files that a salvaged replica no longer uses.
    pub fn leftover_dir(&self, shard: ShardId) -> DiskPath {
        self.dir.join("leftovers").join(shard.0.to_string())
    }
}

/// The proof that quarantined replicas are no longer needed.
#[derive(Debug)]
pub struct QuarantineRelease {
    /// The shards that are fully in sync on at least two nodes.
    replaced: BTreeSet<ShardId>,
    /// Later entries were added after that was checked.
    through: u64,
}

pub(super) struct Quarantine {
    dir: DiskPath,
    /// In ascending order.
    entries: Mutex<Vec<QuarantineEntry>>,
    /// The highest number so far. Numbers are not reused, because a release may still be pending.
    last_number: AtomicU64,
    releasing: Mutex<()>,
}

impl Quarantine {
    /// Lists the quarantine of the store in `store`, and changes nothing.
    pub fn open(store: &DiskPath) -> Result<Self, StoreError> {
        let dir = store.join(DIR);
        let entries = list(&dir)
            .map_err(|error| StoreError::from_io(&format!("failed to list {dir}"), &error))?;
        let last_number = AtomicU64::new(entries.last().map_or(0, |last| last.number));
        Ok(Self { dir, entries: Mutex::new(entries), last_number, releasing: Mutex::new(()) })
    }

    pub fn failed(&self, error: &io::Error) -> StoreError {
        StoreError::from_io(&format!("failed to use {}", self.dir), error)
    }

    /// The entries that have a replica of the shard, newest first.
    pub fn entries_of(&self, shard: ShardId) -> Result<Vec<QuarantineEntry>, StoreError> {
        let mut found = Vec::new();
        for entry in self.entries.lock().iter().rev() {
            if entry.replica_dir(shard).exists().map_err(|error| self.failed(&error))? {
                found.push(entry.clone());
            }
        }
        Ok(found)
    }

    /// The newest entry of [`Self::take_log`]. The logs of other entries were created in place, and
    /// so have a durability marker.
    pub fn newest_whole_log(&self) -> Result<Option<QuarantineEntry>, StoreError> {
        for entry in self.entries.lock().iter().rev() {
            let has = |name| entry.dir.join(name).exists().map_err(|error| self.failed(&error));
            if has(LOG_DIR)? && !has(CONFIRMED_FILE)? {
                return Ok(Some(entry.clone()));
            }
        }
        Ok(None)
    }

    /// Leaves the deletion of all current entries to the operator.
    pub fn keep_all(&self) -> io::Result<()> {
        for entry in self.entries.lock().iter_mut().filter(|entry| !entry.is_kept) {
            let dir = self.dir.join(format!("{}{KEPT_SUFFIX}", entry.number));
            entry.dir.move_durably(&dir)?;
            *entry = QuarantineEntry { number: entry.number, is_kept: true, dir };
        }
        Ok(())
    }

    /// Creates an empty entry, durably.
    pub fn add_entry(&self, is_kept: bool) -> io::Result<QuarantineEntry> {
        let mut entries = self.entries.lock();
        let number = self.last_number.load(Ordering::Relaxed) + 1;
        let dir = self.dir.join(format!("{number}{}", if is_kept { KEPT_SUFFIX } else { "" }));
        for dir in [&self.dir, &dir, &dir.join(VALUES_DIR)] {
            dir.ensure_dir()?;
            dir.sync_parent()?;
        }
        let entry = QuarantineEntry { number, is_kept, dir };
        entries.push(entry.clone());
        self.last_number.store(number, Ordering::Relaxed);
        Ok(entry)
    }

    /// Saves the part of a log file from `offset` on, without its preallocated zeros.
    pub fn save_tail(&self, file: &DiskPath, offset: u64) -> io::Result<()> {
        let bytes = file.read()?;
        let tail = bytes.get(offset as usize..).unwrap_or_default();
        let tail = &tail[..tail.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)];
        let path = self.add_entry(false)?.dir.join(format!("{}.from-{offset}", file.name()));
        path.write(tail)?.sync_all()?;
        tracing::warn!(file = %path, "saved the unreadable end of the state log");
        path.sync_parent()
    }

    /// Moves a whole log into a new entry, and returns its new path.
    pub fn take_log(&self, log: &DiskPath) -> Result<DiskPath, StoreError> {
        let moved = self.add_entry(false).and_then(|entry| {
            let destination = entry.dir.join(LOG_DIR);
            log.move_durably(&destination).map(|()| destination)
        });
        moved.map_err(|error| self.failed(&error))
    }

    /// Creates an entry with the records and log metadata of these shards. The caller adds their
    /// files.
    pub fn add_records(
        &self,
        log: &ShardLog,
        shards: &[ShardId],
        is_kept: bool,
    ) -> Result<QuarantineEntry, StoreError> {
        let entry = self.add_entry(is_kept).map_err(|error| self.failed(&error))?;
        let copied = ShardLog::open(&entry.dir.join(LOG_DIR), &log.options_for_copy())
            .map_err(|error| self.failed(&io::Error::other(error)))
            .and_then(|copy| shards.iter().try_for_each(|shard| copy_records(log, &copy, *shard)));
        if let Err(error) = copied {
            // The entry has only copies so far. Retries must not fill the disk with them.
            self.remove_entry(&entry).map_err(|error| self.failed(&error))?;
            // The log that has failed is not the store's.
            return Err(match error {
                StoreError::Log(reason) => StoreError::Io(reason),
                error => error,
            });
        }
        Ok(entry)
    }

    fn remove_entry(&self, entry: &QuarantineEntry) -> io::Result<()> {
        entry.dir.remove_tree()?;
        self.entries.lock().retain(|other| other.number != entry.number);
        Ok(())
    }
}

impl ShardStore {
    /// The number of entries in the quarantine. Forgets those that the operator has deleted.
    pub fn quarantine_size(&self) -> usize {
        let mut entries = self.quarantine.entries.lock();
        entries.retain(|entry| entry.dir.exists().unwrap_or(true));
        entries.len()
    }

    pub(super) fn quarantined_directories(
        &self,
        shard: ShardId,
    ) -> Result<Vec<DiskPath>, StoreError> {
        Ok(self.quarantine.entries_of(shard)?.iter().map(|it| it.replica_dir(shard)).collect())
    }

    /// Returns the proof for [`Self::release_quarantine`], unless there is nothing to release.
    /// `is_replaced` tells whether a shard is fully in sync on at least two nodes.
    pub fn plan_release(&self, is_replaced: impl Fn(ShardId) -> bool) -> Option<QuarantineRelease> {
        let through = self.quarantine.entries.lock().iter().rfind(|entry| !entry.is_kept)?.number;
        let replaced: BTreeSet<_> =
            (0..SHARDS).map(ShardId).filter(|it| is_replaced(*it)).collect();
        (!replaced.is_empty()).then_some(QuarantineRelease { replaced, through })
    }

    /// Deletes the replicas that have been replaced. A log covers all shards, so it is deleted when
    /// all have been. This can be slow.
    pub fn release_quarantine(&self, release: &QuarantineRelease) -> Result<(), StoreError> {
        // The next call catches up with what a concurrent one leaves.
        let Some(_guard) = self.quarantine.releasing.try_lock() else { return Ok(()) };
        let entries = self.quarantine.entries.lock().clone();
        for entry in entries.iter().filter(|it| !it.is_kept && it.number <= release.through) {
            let removed = if release.replaced.len() == usize::from(SHARDS) {
                self.quarantine.remove_entry(entry)
            } else {
                release.replaced.iter().try_for_each(|it| entry.replica_dir(*it).remove_tree())
            };
            removed.map_err(|error| self.quarantine.failed(&error))?;
        }
        Ok(())
    }
}

fn list(dir: &DiskPath) -> io::Result<Vec<QuarantineEntry>> {
    let mut entries = Vec::new();
    for name in if_found(dir.list())?.unwrap_or_default() {
        let kept = name.strip_suffix(KEPT_SUFFIX);
        if let Ok(number) = kept.unwrap_or(&name).parse() {
            entries.push(QuarantineEntry { number, is_kept: kept.is_some(), dir: dir.join(&name) });
        }
    }
    entries.sort_by_key(|entry| entry.number);
    Ok(entries)
}

/// Copies a shard's metadata, and its records up to the first that is damaged.
fn copy_records(from: &ShardLog, to: &ShardLog, shard: ShardId) -> Result<(), StoreError> {
    let metadata = from.metadata(shard).ok().flatten();
    let mut steps = Vec::from_iter(metadata.iter().map(|it| LogStep::Metadata(shard, it)));
    let (mut next, last) = from.span(shard).unwrap_or((1, 0));
    // A salvage needs them to verify the chunks that these records have overwritten.
    for hash in from.logged_hashes(shard, next.saturating_sub(1))? {
        to.pending_hashes().add(shard, hash);
    }
    loop {
        let records = match from.read(shard, next, last + 1, COPY_BATCH_BYTES) {
            // Smaller reads find the records before the damage.
            Err(StoreError::Replica { .. }) => {
                from.read(shard, next, next + 1, 0).or_else(|error| match error {
                    StoreError::Replica { .. } => Ok(Vec::new()),
                    error => Err(error),
                })?
            }
            records => records?,
        };
        let mut batch: Vec<LogStep<'_>> = std::mem::take(&mut steps);
        batch.extend((!records.is_empty()).then_some(LogStep::Entries(shard, &records)));
        if !batch.is_empty() {
            to.commit(&batch)?;
        }
        next += records.len() as u64;
        if records.is_empty() || next > last {
            return Ok(());
        }
    }
}
