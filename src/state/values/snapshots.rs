//! Snapshot reads. A reader pins the version at which it starts, and chunks and values that are
//! overwritten later are retained until the pin expires.

use std::collections::{BTreeMap, HashMap};

use super::table::StoredValue;
use crate::wire::shards::StateKey;
use crate::wire::state::ValueVersion;

/// How long a version stays pinned after a read of it, so that the reader can request the rest.
pub const SNAPSHOT_MS: u64 = 30_000;
/// The pin for a read that fits in one response, which only needs to outlast the disk read.
pub const READ_MS: u64 = 2_000;
/// The most pinned versions per value.
const MAX_VERSIONS: usize = 64;
/// The most values with pinned versions per shard.
const MAX_KEYS: usize = 65_536;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplacedChunk {
    /// The record that replaced it.
    pub until: u64,
    /// The slot that holds the old contents, or `None` if they were zeros.
    pub kept: Option<u64>,
    pub hash: u128,
}

#[derive(Debug, Clone, Copy)]
struct ReadableVersion {
    version: ValueVersion,
    len: u64,
    until: u64,
}

/// The overwritten versions of each chunk of one file, oldest first.
type ReplacedOfFile = BTreeMap<u64, Vec<ReplacedChunk>>;

#[derive(Debug, Default)]
struct KeySnapshots {
    held: Vec<ReadableVersion>,
    /// By file.
    olds: HashMap<u64, ReplacedOfFile>,
    /// Values that were deleted or replaced entirely, with the record that did so.
    gone: Vec<(StoredValue, u64)>,
}

/// The pinned versions and retained data of one shard.
#[derive(Debug, Default)]
pub struct ValueSnapshots {
    keys: HashMap<StateKey, KeySnapshots>,
    /// Slots that are no longer needed, for the store to free.
    pub freed: Vec<u64>,
    /// Value files that are no longer needed, for the store to remove.
    pub files: Vec<u64>,
}

impl ValueSnapshots {
    /// Pins a version until at least `until`. At the limits, this evicts the value's oldest pin or
    /// does nothing.
    pub fn hold(&mut self, key: &StateKey, (version, len): (ValueVersion, u64), until: u64) {
        if !self.keys.contains_key(key) {
            if self.keys.len() >= MAX_KEYS {
                return;
            }
            self.keys.insert(key.clone(), KeySnapshots::default());
        }
        let Some(of) = self.keys.get_mut(key) else { return };
        if let Some(held) = of.held.iter_mut().find(|held| held.version == version) {
            held.until = held.until.max(until);
            return;
        }
        if of.held.len() >= MAX_VERSIONS {
            of.held.remove(0);
        }
        of.held.push(ReadableVersion { version, len, until });
    }

    /// Sets the expiry of an existing pin, even to an earlier time.
    pub fn let_go(&mut self, key: &StateKey, version: ValueVersion, until: u64) {
        let of = self.keys.get_mut(key).map(|of| of.held.iter_mut()).into_iter().flatten();
        of.filter(|held| held.version == version).for_each(|held| held.until = until);
    }

    /// The value's length at `version`, if that version has an unexpired pin.
    pub fn held(&self, key: &StateKey, version: ValueVersion, now: u64) -> Option<u64> {
        let of = self.keys.get(key)?;
        let held = of.held.iter().find(|held| held.version == version && held.until > now)?;
        Some(held.len)
    }

    pub fn is_held(&self, key: &StateKey, version: ValueVersion) -> bool {
        let of = self.keys.get(key);
        of.is_some_and(|of| of.held.iter().any(|held| held.version == version))
    }

    /// Whether overwritten data of this key must be retained.
    pub fn wants(&self, key: &StateKey) -> bool {
        self.keys.get(key).is_some_and(|of| !of.held.is_empty())
    }

    pub fn keep(&mut self, key: &StateKey, file: u64, chunk: u64, old: ReplacedChunk) {
        if let Some(of) = self.keys.get_mut(key) {
            of.olds.entry(file).or_default().entry(chunk).or_default().push(old);
        }
    }

    /// Retains a value that is deleted or replaced entirely. Returns false if no reader needs it.
    pub fn keep_all(&mut self, key: &StateKey, value: StoredValue, until: u64) -> bool {
        match self.keys.get_mut(key) {
            Some(of) if !of.held.is_empty() => {
                of.gone.push((value, until));
                true
            }
            _ => false,
        }
    }

    /// Drops all pins and retained data of a value, so that its readers must restart.
    pub fn give_up(&mut self, key: &StateKey) {
        if let Some(of) = self.keys.remove(key) {
            self.free(of);
        }
    }

    fn free(&mut self, of: KeySnapshots) {
        let olds = of.olds.values().flat_map(BTreeMap::values).flatten();
        self.freed.extend(olds.filter_map(|old| old.kept));
        self.files.extend(of.gone.iter().map(|(value, _)| value.file));
    }

    /// The deleted or replaced value that had this version.
    pub fn gone(&self, key: &StateKey, version: ValueVersion) -> Option<&StoredValue> {
        let of = self.keys.get(key)?;
        let mut all = of.gone.iter();
        let fits = |value: &StoredValue, until: u64| {
            value.version.generation == version.generation
                && value.file <= version.seq
                && version.seq < until
        };
        all.find(|(value, until)| fits(value, *until)).map(|(value, _)| value)
    }

    /// The chunk's contents as of record `seq`, if it was overwritten since. The version must be
    /// pinned, or this may return later contents.
    pub fn old(&self, key: &StateKey, file: u64, chunk: u64, seq: u64) -> Option<ReplacedChunk> {
        let olds = self.keys.get(key)?.olds.get(&file)?.get(&chunk)?;
        olds.iter().find(|old| old.until > seq).copied()
    }

    /// Drops expired pins, and the data that only they needed.
    pub fn expire(&mut self, now: u64) {
        let (freed, files) = (&mut self.freed, &mut self.files);
        self.keys.retain(|_, of| of.expire(now, freed, files));
    }

    /// Like [`Self::expire`], for one value.
    pub fn expire_of(&mut self, key: &StateKey, now: u64) {
        let Some(of) = self.keys.get_mut(key) else { return };
        if of.held.iter().all(|held| held.until > now) {
            return;
        }
        if !of.expire(now, &mut self.freed, &mut self.files) {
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
        self.held.retain(|held| held.until > now);
        let first = self.held.iter().map(|held| held.version.seq).min().unwrap_or(u64::MAX);
        for olds in self.olds.values_mut().flat_map(BTreeMap::values_mut) {
            let needed = |old: &ReplacedChunk| old.until > first;
            freed.extend(olds.iter().filter(|old| !needed(old)).filter_map(|old| old.kept));
            olds.retain(needed);
        }
        for olds in self.olds.values_mut() {
            olds.retain(|_, olds| !olds.is_empty());
        }
        self.olds.retain(|_, olds| !olds.is_empty());
        let needed = |until: u64| until > first;
        files.extend(self.gone.iter().filter(|(_, u)| !needed(*u)).map(|(value, _)| value.file));
        self.gone.retain(|(_, until)| needed(*until));
        !self.held.is_empty()
    }
}
