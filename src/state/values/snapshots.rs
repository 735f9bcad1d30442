//! Snapshot reads. A reader pins the version at which it starts, and chunks and values that are
//! overwritten later are retained until the pin expires.

use std::collections::BTreeMap;

use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{CHUNK, ValueVersion};

use super::table::StoredValue;

/// How long a version stays pinned after a read of it, so that the reader can request the rest.
pub const SNAPSHOT_PIN_MS: u64 = 30_000;
/// The pin for a read that fits in one response, which only needs to outlast the disk read.
pub const SINGLE_READ_PIN_MS: u64 = 2_000;
/// The most pinned versions per value.
const MAX_VERSIONS: usize = 64;
/// The most values with pinned versions per shard.
const MAX_KEYS: usize = 65_536;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplacedChunk {
    /// The record that replaced it.
    pub until: u64,
    /// The slot that holds the old contents, or `None` if they were zeros.
    pub slot: Option<u64>,
    pub hash: u128,
}

#[derive(Debug, Clone, Copy)]
struct PinnedVersion {
    version: ValueVersion,
    len: u64,
    until: u64,
}

/// The overwritten versions of each chunk of one file, oldest first.
type ReplacedChunksOfFile = BTreeMap<u64, Vec<ReplacedChunk>>;

#[derive(Debug, Default)]
struct KeySnapshots {
    pins: Vec<PinnedVersion>,
    /// By file.
    replaced_chunks: BTreeMap<u64, ReplacedChunksOfFile>,
    /// Values that were deleted or replaced entirely, with the record that did so.
    replaced_values: Vec<(StoredValue, u64)>,
}

/// The pinned versions and retained data of one shard.
#[derive(Debug, Default)]
pub struct ValueSnapshots {
    keys: BTreeMap<StateKey, KeySnapshots>,
    /// Slots that are no longer needed, for the store to free.
    pub freed_slots: Vec<u64>,
    /// Value files that are no longer needed, for the store to remove.
    pub obsolete_files: Vec<u64>,
}

impl ValueSnapshots {
    /// Pins a version until at least `until`. At the limits, this evicts the value's pin that
    /// expires first, or does nothing.
    pub fn pin(&mut self, key: &StateKey, (version, len): (ValueVersion, u64), until: u64) {
        if !self.keys.contains_key(key) {
            if self.keys.len() >= MAX_KEYS {
                return;
            }
            self.keys.insert(key.clone(), KeySnapshots::default());
        }
        let Some(snapshots) = self.keys.get_mut(key) else { return };
        if let Some(pin) = snapshots.pins.iter_mut().find(|pin| pin.version == version) {
            pin.until = pin.until.max(until);
            return;
        }
        if snapshots.pins.len() >= MAX_VERSIONS
            && let Some(first) = (0..MAX_VERSIONS).min_by_key(|at| snapshots.pins[*at].until)
        {
            snapshots.pins.remove(first);
        }
        snapshots.pins.push(PinnedVersion { version, len, until });
    }

    /// Sets the expiry of an existing pin, even to an earlier time.
    pub fn set_pin_expiry(&mut self, key: &StateKey, version: ValueVersion, until: u64) {
        let snapshots =
            self.keys.get_mut(key).map(|snapshots| snapshots.pins.iter_mut()).into_iter().flatten();
        snapshots.filter(|pin| pin.version == version).for_each(|pin| pin.until = until);
    }

    /// The value's length at `version`, if that version has an unexpired pin.
    pub fn pinned_len(&self, key: &StateKey, version: ValueVersion, now: u64) -> Option<u64> {
        let snapshots = self.keys.get(key)?;
        let pin = snapshots.pins.iter().find(|pin| pin.version == version && pin.until > now)?;
        Some(pin.len)
    }

    pub fn is_pinned(&self, key: &StateKey, version: ValueVersion) -> bool {
        let snapshots = self.keys.get(key);
        snapshots.is_some_and(|snapshots| snapshots.pins.iter().any(|pin| pin.version == version))
    }

    /// Whether any version of this key is pinned.
    pub fn has_readers(&self, key: &StateKey) -> bool {
        self.keys.get(key).is_some_and(|snapshots| !snapshots.pins.is_empty())
    }

    /// Whether a pinned version includes the contents that a chunk has had since record `written`.
    /// Only the current version can get a new pin, so other contents are never read again.
    pub fn is_chunk_pinned(&self, key: &StateKey, chunk: u64, written: u64) -> bool {
        let includes = |pin: &PinnedVersion| pin.version.seq >= written && chunk * CHUNK < pin.len;
        self.keys.get(key).is_some_and(|snapshots| snapshots.pins.iter().any(includes))
    }

    pub fn retain_chunk(&mut self, key: &StateKey, file: u64, chunk: u64, old: ReplacedChunk) {
        if let Some(snapshots) = self.keys.get_mut(key) {
            snapshots.replaced_chunks.entry(file).or_default().entry(chunk).or_default().push(old);
        }
    }

    /// Retains a value that is deleted or replaced entirely. Returns false if no reader needs it.
    pub fn retain_value(&mut self, key: &StateKey, value: StoredValue, until: u64) -> bool {
        match self.keys.get_mut(key) {
            Some(snapshots) if snapshots.pins.iter().any(|pin| pin.version.seq >= value.file) => {
                snapshots.replaced_values.push((value, until));
                true
            }
            _ => false,
        }
    }

    /// Drops all pins and retained data of a value, so that its readers must restart.
    pub fn invalidate(&mut self, key: &StateKey) {
        if let Some(snapshots) = self.keys.remove(key) {
            self.free(snapshots);
        }
    }

    fn free(&mut self, snapshots: KeySnapshots) {
        let replaced = snapshots.replaced_chunks.values().flat_map(BTreeMap::values).flatten();
        self.freed_slots.extend(replaced.filter_map(|old| old.slot));
        self.obsolete_files.extend(snapshots.replaced_values.iter().map(|(value, _)| value.file));
    }

    /// The deleted or replaced value that had this version.
    pub fn replaced_value(&self, key: &StateKey, version: ValueVersion) -> Option<&StoredValue> {
        let snapshots = self.keys.get(key)?;
        let mut all = snapshots.replaced_values.iter();
        let covers_version = |value: &StoredValue, until: u64| {
            value.version.generation == version.generation
                && value.file <= version.seq
                && version.seq < until
        };
        all.find(|(value, until)| covers_version(value, *until)).map(|(value, _)| value)
    }

    /// The chunk's contents as of record `seq`, if it was overwritten since. The version must be
    /// pinned, or this may return later contents.
    pub fn replaced_chunk(
        &self,
        key: &StateKey,
        file: u64,
        chunk: u64,
        seq: u64,
    ) -> Option<ReplacedChunk> {
        let replaced = self.keys.get(key)?.replaced_chunks.get(&file)?.get(&chunk)?;
        replaced.iter().find(|old| old.until > seq).copied()
    }

    /// Drops expired pins, and the data that only they needed.
    pub fn expire(&mut self, now: u64) {
        let (freed, files) = (&mut self.freed_slots, &mut self.obsolete_files);
        self.keys.retain(|_, snapshots| snapshots.expire(now, freed, files));
    }

    /// Like [`Self::expire`], for one value.
    pub fn expire_key(&mut self, key: &StateKey, now: u64) {
        let Some(snapshots) = self.keys.get_mut(key) else { return };
        if snapshots.pins.iter().all(|pin| pin.until > now) {
            return;
        }
        if !snapshots.expire(now, &mut self.freed_slots, &mut self.obsolete_files) {
            self.keys.remove(key);
        }
    }

    pub fn clear(&mut self) {
        self.expire(u64::MAX);
    }
}

impl KeySnapshots {
    /// Drops expired pins and unneeded data. Returns whether any pin remains.
    fn expire(&mut self, now: u64, freed: &mut Vec<u64>, files: &mut Vec<u64>) -> bool {
        self.pins.retain(|pin| pin.until > now);
        let oldest_pin = self.pins.iter().map(|pin| pin.version.seq).min().unwrap_or(u64::MAX);
        for replaced in self.replaced_chunks.values_mut().flat_map(BTreeMap::values_mut) {
            let needed = |old: &ReplacedChunk| old.until > oldest_pin;
            freed.extend(replaced.iter().filter(|old| !needed(old)).filter_map(|old| old.slot));
            replaced.retain(needed);
        }
        for replaced in self.replaced_chunks.values_mut() {
            replaced.retain(|_, replaced| !replaced.is_empty());
        }
        self.replaced_chunks.retain(|_, replaced| !replaced.is_empty());
        let needed = |until: u64| until > oldest_pin;
        files.extend(
            self.replaced_values.iter().filter(|(_, u)| !needed(*u)).map(|(value, _)| value.file),
        );
        self.replaced_values.retain(|(_, until)| needed(*until));
        !self.pins.is_empty()
    }
}
