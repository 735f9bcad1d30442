//! Inspects the store of a stopped node without changing it, and accepts the loss that it finds.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use faasm_wire::state::shards::ShardId;
use parking_lot::Mutex;

use super::disk::DiskPath;
use super::doubts::StoredDoubts;
use super::error::io_fault;
use super::files::file_name;
use super::load::unused_files;
use super::log::copy::LogCopy;
use super::log::{ShardLog, ShardLogMetadata};
use super::quarantine::{Quarantine, QuarantineEntry};
use super::salvage::ReplicaRemains;
pub use super::salvage::SalvageReport;
use super::scratch_files::ScratchFiles;
use super::shard::StoredShard;
use super::{
    ReplicaDoubt, ReplicaTrust, ShardStore, StoreError, StoreOptions, VALUES_DIR, checkpoint_file,
};
use crate::replica::SEQUENCE_GAP;

/// A replica as an inspection has found it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InspectedReplica {
    /// Whether the node has no data of the shard at all.
    pub is_absent: bool,
    pub salvage: SalvageReport,
}

pub struct OfflineStore {
    dir: DiskPath,
    log: LogCopy,
    /// The log that a start has moved to the quarantine because it was damaged.
    replaced_log: Option<LogCopy>,
    /// The logs of the quarantine's entries that were needed so far. Many shards share one.
    quarantined_logs: Mutex<BTreeMap<PathBuf, Arc<LogCopy>>>,
    doubts: StoredDoubts,
    quarantine: Quarantine,
}

/// A quarantined replica that is used because the current one is an unfinished import.
struct QuarantinedSource {
    dir: DiskPath,
    log: Arc<LogCopy>,
}

impl OfflineStore {
    /// The directory may be missing. Blocks on disk I/O, like all methods.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        let dir = &DiskPath::os(dir);
        let quarantine = Quarantine::open(dir)?;
        let replaced_log = quarantine.newest_whole_log()?;
        Ok(Self {
            dir: dir.clone(),
            log: LogCopy::open(dir)?,
            replaced_log: replaced_log.map(|entry| LogCopy::open(&entry.dir)).transpose()?,
            quarantined_logs: Mutex::default(),
            doubts: StoredDoubts::read(dir)?,
            quarantine,
        })
    }

    /// Replays a replica's log on a temporary copy, and verifies all its data.
    pub fn inspect(&self, shard: ShardId) -> Result<InspectedReplica, StoreError> {
        let current = self.replica_dir(shard);
        let quarantined = self.quarantined_source(shard)?;
        let dir = quarantined.as_ref().map_or(&current, |it| &it.dir);
        let log = self.log_of(shard, quarantined.as_ref());
        let remains = ReplicaRemains { shard, log: log.log.as_ref(), dir };
        let mut files = ScratchFiles::new(dir, self.dir.parent().as_path())
            .map_err(|fault| StoreError::from_fault(shard, &fault))?;
        let (values, mut salvage) = remains.salvage(&mut files)?;
        let doubts = [
            self.log.damage.clone(),
            (self.doubts.get(shard).trust == ReplicaTrust::Suspect)
                .then(|| "it may lack acknowledged writes".to_owned()),
            (!std::ptr::eq(log, &self.log)).then(|| "it is in the quarantine".to_owned()),
        ];
        salvage.problems.splice(0..0, doubts.into_iter().flatten());
        Ok(InspectedReplica { is_absent: values.applied == 0 && values.keys.is_empty(), salvage })
    }

    /// Replaces these replicas by what can be salvaged of them, and lets them serve their shards if
    /// no other replica is complete. Their logs and the files that they no longer use are kept in
    /// the quarantine. If this is interrupted, it can be repeated.
    pub fn accept_loss(self, shards: &[ShardId]) -> Result<(), StoreError> {
        let mut sources = Vec::new();
        for shard in shards {
            sources.push(self.quarantined_source(*shard)?);
        }
        // A store with peers sets a damaged log aside, and does not serve the other shards.
        let options =
            StoreOptions { has_existed: true, ..StoreOptions::new(self.dir.as_path().into()) };
        let store = ShardStore::open(options, 0)?;
        if shards.is_empty() {
            return Ok(());
        }
        let kept = store.quarantine.add_records(&store.log, shards, true)?;
        let mut logs = Vec::new();
        for (shard, quarantined) in shards.iter().zip(&sources) {
            let mut replica = store.shard(*shard)?.lock();
            replica.reset();
            let dir = self.replica_dir(*shard);
            let restored = match quarantined {
                Some(source) => keep_directory(&dir, &kept.leftover_dir(*shard))
                    .and_then(|()| source.dir.move_durably(&dir)),
                None => dir.ensure_dir(),
            };
            restored.map_err(|error| store.quarantine.failed(&error))?;
            let log = self.log_of(*shard, quarantined.as_ref()).log.as_ref();
            logs.push((*shard, Some(write_salvaged(&store, *shard, &mut replica, log, &kept)?)));
            let accepted = ReplicaDoubt { trust: ReplicaTrust::Accepted, witnesses: Vec::new() };
            store.doubts.set(*shard, accepted);
        }
        store.quarantine.keep_all().map_err(|error| store.quarantine.failed(&error))?;
        store.sync_values()?;
        store.doubts.save()?;
        store.reset_logs(&logs)
    }

    /// The log that has a replica's records.
    fn log_of<'a>(
        &'a self,
        shard: ShardId,
        quarantined: Option<&'a QuarantinedSource>,
    ) -> &'a LogCopy {
        let metadata = |copy: &LogCopy| copy.log.as_ref()?.metadata(shard).ok()?;
        let own = quarantined.map_or(&self.log, |it| &*it.log);
        match &self.replaced_log {
            Some(replaced)
                if metadata(own).is_some_and(|it| it.blank)
                    && metadata(replaced).is_some_and(|it| !it.blank) =>
            {
                replaced
            }
            _ => own,
        }
    }

    fn replica_dir(&self, shard: ShardId) -> DiskPath {
        self.dir.join(VALUES_DIR).join(shard.0.to_string())
    }

    fn quarantined_source(&self, shard: ShardId) -> Result<Option<QuarantinedSource>, StoreError> {
        let entries = self.quarantine.entries_of(shard)?;
        let Some(newest) = entries.first() else { return Ok(None) };
        let metadata = self.log.log.as_ref().and_then(|log| log.metadata(shard).ok()?);
        let dir = self.replica_dir(shard);
        let has_checkpoint = dir
            .has_entries()
            .and_then(|has_files| Ok(has_files && !checkpoint_file::numbers(&dir)?.is_empty()))
            .map_err(|error| self.quarantine.failed(&error))?;
        // A replica with a checkpoint in the log but not on disk was interrupted on its way there.
        let is_unfinished = metadata.is_some_and(|it| it.blank || it.checkpoint.is_some());
        if has_checkpoint || !is_unfinished {
            return Ok(None);
        }
        let mut logs = self.quarantined_logs.lock();
        if !logs.contains_key(newest.dir.as_path()) {
            logs.insert(newest.dir.as_path().into(), Arc::new(LogCopy::open(&newest.dir)?));
        }
        let log = logs[newest.dir.as_path()].clone();
        Ok(Some(QuarantinedSource { dir: newest.replica_dir(shard), log }))
    }
}

/// Salvages a replica in place, and writes the result as a new checkpoint. Returns the log metadata
/// that commits it. The next start then removes the files that it does not use.
fn write_salvaged(
    store: &ShardStore,
    shard: ShardId,
    replica: &mut StoredShard,
    log: Option<&ShardLog>,
    kept: &QuarantineEntry,
) -> Result<ShardLogMetadata, StoreError> {
    let dir = replica.files.dir().clone();
    let failed = |error: io::Error| {
        let context = format!("failed to salvage {dir}");
        StoreError::from_fault(shard, &io_fault(&context, &error))
    };
    let (mut values, _) = ReplicaRemains { shard, log, dir: &dir }.salvage(&mut replica.files)?;
    store.commit_hashes()?;
    replica.files.flush().map_err(|fault| StoreError::from_fault(shard, &fault))?;
    let numbers = checkpoint_file::numbers(&dir).map_err(failed)?;
    let unused = unused_files(&values, &dir, true).map_err(failed)?;
    let obsolete = (unused.into_iter().map(|file| dir.join(file_name(file)))).chain(
        dir.list()
            .map_err(failed)?
            .into_iter()
            .filter(|name| checkpoint_file::parse_number(name).is_some())
            .map(|name| dir.join(name)),
    );
    keep_files(obsolete, &kept.leftover_dir(shard)).map_err(failed)?;
    let changed = values.keys.values().map(|entry| entry.seq);
    let changed = changed.chain(values.rows.iter_after(None).map(|row| row.seq));
    values.applied = changed.fold(values.applied, u64::max) + SEQUENCE_GAP;
    let number = numbers.last().map_or(1, |last| last + 1);
    let len = checkpoint_file::write(&dir, (number, 0), &mut values, true).map_err(failed)?;
    Ok(ShardLogMetadata {
        base: (values.epoch, values.applied),
        checkpoint: Some((number, len, values.applied)),
        ..ShardLogMetadata::default()
    })
}

/// Moves a replica without a checkpoint out of the way. It is usually an unfinished import, but may
/// be newer than the quarantined one.
fn keep_directory(replica: &DiskPath, leftovers: &DiskPath) -> io::Result<()> {
    if !replica.has_entries()? {
        return Ok(());
    }
    leftovers.create_dirs()?;
    replica.move_durably(&leftovers.join("without-checkpoint"))
}

fn keep_files(files: impl Iterator<Item = DiskPath>, dir: &DiskPath) -> io::Result<()> {
    for file in files {
        std::fs::create_dir_all(dir.as_path())?;
        let copy = dir.join(file.name());
        file.hard_link(&copy)
            .or_else(|_| std::fs::copy(file.as_path(), copy.as_path()).map(drop))?;
    }
    Ok(())
}
