//! Recovery of the store at startup, and wiping of replicas.

use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;

use super::files::{ReplacedChunks, ShardFiles};
use super::log::{CONFIRMED_FILE, LogStep, ShardLog, ShardNote};
use super::meta;
use super::shard::{OpenedShard, ShardOutline, StoredShard};
use super::{ShardStore, StoreError, StoreOptions};
use crate::state::values::{ApplyFault, FileId, IMPORTED};
use crate::wire::shards::{SHARDS, ShardId};

/// The log metadata of a replica that must be rebuilt.
const BLANK: ShardNote =
    ShardNote { before: (0, 0), starts: Vec::new(), end: None, meta: None, blank: true };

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
        let kept =
            ReplacedChunks::new(dir).map_err(|error| failed("create a temporary file", error))?;
        let kept = Arc::new(kept);
        let opened: Vec<(ShardOutline, StoredShard)> = (0..SHARDS)
            .map(ShardId)
            .collect::<Vec<_>>()
            .into_iter()
            .map(|shard| {
                let files = dir.join("values").join(shard.0.to_string());
                open_shard(&log, shard, ShardFiles::new(files, Arc::clone(&kept)), now)
            })
            .collect();
        let (outlines, shards): (Vec<_>, Vec<_>) = opened
            .into_iter()
            .map(|(outline, shard)| (Mutex::new(outline), Mutex::new(shard)))
            .unzip();
        let store = Self {
            options,
            is_new,
            log,
            values_dir,
            outlines,
            shards,
            writer: Mutex::new(()),
            checkpoints: Mutex::new(()),
            left: AtomicU64::new(0),
            room: Mutex::default(),
        };
        if let Some(why) = damage {
            let all: Vec<ShardId> = (0..SHARDS).map(ShardId).collect();
            store.wipe_all(&all, true)?;
            for shard in all {
                store.shard(shard)?.lock().damage = Some(why.clone());
            }
        }
        Ok(store)
    }

    /// Whether the log did not exist when the store was opened.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The current state of a shard's log and values.
    pub fn opened(&self, shard: ShardId) -> Result<OpenedShard, StoreError> {
        let (note, last, is_new) = {
            let outline = self.outline(shard)?.lock();
            (outline.note.clone(), outline.last, outline.is_new)
        };
        let copy = self.shard(shard)?.lock();
        Ok(OpenedShard {
            before: note.before,
            starts: note.starts,
            last,
            applied: copy.values.applied.max(note.before.1),
            blank: note.blank || copy.damage.is_some(),
            is_new,
            damage: copy.damage.clone(),
        })
    }

    /// Removes a replica's log and values. The shard is then either `blank`, awaiting an import, or
    /// new, as if it had never been stored.
    pub fn wipe(&self, shard: ShardId, blank: bool) -> Result<OpenedShard, StoreError> {
        self.wipe_all(&[shard], blank)?;
        self.opened(shard)
    }

    /// Wipes several replicas with one fsync.
    pub fn wipe_all(&self, shards: &[ShardId], blank: bool) -> Result<(), StoreError> {
        let mut copies = self.hold(shards)?;
        let begun: Vec<_> =
            copies.iter().map(|(shard, _)| (*shard, blank.then_some(BLANK))).collect();
        self.begin_logs(&begun)?;
        let mut result = Ok(());
        for (shard, copy) in &mut copies {
            let wiped = copy.files.wipe();
            let fault = wiped
                .map_err(|error| super::files::fault("failed to remove the shard's files", &error));
            copy.forget();
            copy.damage = fault.as_ref().err().map(ToString::to_string);
            result = result.and(fault.map_err(|fault| StoreError::copy(*shard, &fault)));
        }
        result
    }

    /// Rolls a replica back to its checkpoint, as after a crash, when the disk filled up while a
    /// record was being applied. Later records are replayed from the log.
    pub(super) fn fall_back(&self, shard: ShardId, copy: &mut StoredShard, now: u64) -> StoreError {
        // The lock prevents a checkpoint commit, and the new generation invalidates one in
        // progress.
        let _writer = self.writer.lock();
        match self.outline(shard) {
            Ok(outline) => outline.lock().life += 1,
            Err(error) => return error,
        }
        copy.forget();
        match load(&self.log, shard, copy, now) {
            Ok(_) => StoreError::Full,
            Err(why) => copy.failed(shard, &ApplyFault::Damaged(why)),
        }
    }

    /// Marks replicas as blank and empties their logs with one fsync, in preparation for an import.
    /// Skips those that are already in that state.
    pub fn blank(&self, shards: &[ShardId]) -> Result<(), StoreError> {
        let mut others = Vec::new();
        for shard in shards {
            let outline = self.outline(*shard)?.lock();
            if !outline.note.blank || outline.last > 0 {
                others.push((*shard, Some(BLANK)));
            }
        }
        self.begin_logs(&others)
    }

    /// Empties logs and sets their metadata. Without metadata, a shard becomes new.
    pub(super) fn begin_logs(
        &self,
        logs: &[(ShardId, Option<ShardNote>)],
    ) -> Result<(), StoreError> {
        if logs.is_empty() {
            return Ok(());
        }
        let _writer = self.writer.lock();
        let mut steps = Vec::new();
        for (shard, note) in logs {
            steps.push(LogStep::Clean(*shard));
            steps.extend(note.iter().map(|note| LogStep::Note(*shard, note)));
        }
        self.log.commit(&steps)?;
        for (shard, note) in logs {
            let mut outline = self.outline(*shard)?.lock();
            let (is_new, life) = (note.is_none(), outline.life + 1);
            let note = note.clone().unwrap_or_default();
            let last = note.before.1;
            *outline = ShardOutline { note, last, is_new, life, ..ShardOutline::default() };
        }
        Ok(())
    }
}

/// Opens the log. If it is unreadable, replaces it with an empty one and also returns the reason.
fn open_log(options: &StoreOptions) -> Result<(ShardLog, Option<String>), StoreError> {
    let dir = &options.dir.join("log");
    let damaged = match ShardLog::open(dir) {
        Ok(log) if log.was_truncated() && !options.has_peers => {
            return Err(StoreError::Log(format!(
                "{} is corrupt: acknowledged writes are missing, and no other node has a replica. \
                 Restore the data directory from a backup, or delete {} to start without them",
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
        Err(raft_engine::Error::Corruption(why)) => why,
        Err(raft_engine::Error::InvalidArgument(why)) => why,
        // The engine tries to truncate a corrupt file that is not the last, and that it has opened
        // read-only.
        Err(raft_engine::Error::Io(error)) if error.kind() == ErrorKind::InvalidInput => {
            error.to_string()
        }
        Err(other) => {
            return Err(StoreError::Log(format!("failed to open {}: {other}", dir.display())));
        }
    };
    if !options.has_peers {
        return Err(StoreError::Log(format!(
            "{} is corrupt ({damaged}), and no other node has a replica. Restore the data directory \
             from a backup",
            dir.display()
        )));
    }
    tracing::error!(
        why = damaged,
        "the state log is corrupt; rebuilding all replicas from other nodes"
    );
    let again = std::fs::remove_dir_all(dir)
        .map_err(|error| error.to_string())
        .and_then(|()| ShardLog::open(dir).map_err(|error| error.to_string()));
    let log = again
        .map_err(|why| StoreError::Log(format!("failed to recreate {}: {why}", dir.display())))?;
    Ok((log, Some(format!("the log is corrupt: {damaged}"))))
}

fn open_shard(
    log: &ShardLog,
    shard: ShardId,
    files: ShardFiles,
    now: u64,
) -> (ShardOutline, StoredShard) {
    let mut copy = StoredShard::new(files);
    let mut outline = ShardOutline::default();
    match load(log, shard, &mut copy, now) {
        Ok(Some(loaded)) => outline = loaded,
        Ok(None) => outline.is_new = true,
        Err(why) => {
            tracing::error!(%shard, why, "failed to load a shard replica");
            copy.damage = Some(why);
        }
    }
    (outline, copy)
}

fn load(
    log: &ShardLog,
    shard: ShardId,
    copy: &mut StoredShard,
    now: u64,
) -> Result<Option<ShardOutline>, String> {
    std::fs::create_dir_all(copy.files.dir())
        .map_err(|error| format!("failed to create {}: {error}", copy.files.dir().display()))?;
    let Some(note) = log.note(shard)? else {
        return match log.span(shard) {
            None if is_empty(copy) => Ok(None),
            None => Err("the shard has files but no log".into()),
            Some(_) => Err("the log has records but no metadata".into()),
        };
    };
    let mut outline = ShardOutline { last: note.before.1, note, ..ShardOutline::default() };
    if let Some((first, last)) = log.span(shard) {
        let before = outline.note.before.1;
        if first > before + 1 {
            return Err(format!("the log is missing the records before {first}"));
        }
        if first <= before {
            log.remove_again(shard, before + 1);
        }
        outline.last = outline.note.end.unwrap_or(last).min(last).max(outline.note.before.1);
    }
    if outline.note.blank {
        return Ok(Some(outline));
    }
    if let Some((number, len, applied)) = outline.note.meta {
        copy.values = meta::read(copy.files.dir(), (number, len), now)?;
        if copy.values.applied != applied {
            return Err("the checkpoint does not match the log's metadata".into());
        }
        copy.whole = len;
    }
    let applied = copy.values.applied;
    if applied < outline.note.before.1 || applied > outline.last {
        let log = (outline.note.before.1, outline.last);
        return Err(format!(
            "the checkpoint at record {applied} is outside the log's range {log:?}"
        ));
    }
    let newest = meta::newest(copy.files.dir());
    if newest > outline.last {
        return Err(format!(
            "the log ends at record {}, but a checkpoint includes record {newest}",
            outline.last
        ));
    }
    copy.values.lenient = copy.values.lenient.max(outline.last);
    remove_others(copy, outline.note.meta.map(|(number, ..)| number), false);
    Ok(Some(outline))
}

fn is_empty(copy: &StoredShard) -> bool {
    std::fs::read_dir(copy.files.dir()).is_ok_and(|mut entries| entries.next().is_none())
}

/// Removes unreferenced files, and all checkpoints except `number`. Unless `all` is set, keeps
/// files that unapplied records created.
pub(super) fn remove_others(copy: &StoredShard, number: Option<u64>, all: bool) {
    let (values, bounds, stages) = copy.values.files();
    let rows = copy.values.rows.files();
    // Replay recreates or reuses the files of later records.
    let applied = if all { u64::MAX } else { copy.values.applied };
    let needed = |file: &FileId| match file {
        FileId::Value(seq) => *seq > applied || values.contains(seq),
        FileId::Bounds(seq) => *seq > applied || bounds.contains(seq),
        FileId::Stage(seq) | FileId::Packed(seq) => *seq > applied || stages.contains(seq),
        FileId::Rows(seq) => (*seq > applied && *seq < IMPORTED) || rows.contains(seq),
    };
    let others: Vec<_> =
        copy.files.list().unwrap_or_default().into_iter().filter(|file| !needed(file)).collect();
    copy.files.remove(&others);
    remove_metas(copy, number);
}

/// Removes all checkpoint files except `number`.
pub(super) fn remove_metas(copy: &StoredShard, number: Option<u64>) {
    for entry in std::fs::read_dir(copy.files.dir()).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let other = name.to_str().and_then(meta::number).filter(|found| Some(*found) != number);
        if other.is_some() {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}
