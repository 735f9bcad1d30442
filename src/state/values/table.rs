//! The in-memory metadata of one shard's values.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use faasm_wire::state::shards::{FILE_KEY_PREFIX, StateKey};
use faasm_wire::state::{CHUNK, ListValues, ListedValue, ValueStat, ValueVersion};

use super::chunk_blocks::allocated_bytes;
use super::chunks::StoredChunks;
use super::damage::ShardDamage;
use super::file_system::LoggedHash;
use super::rows::CallRows;
use super::sessions::WriterSessions;
use super::snapshots::ValueSnapshots;
use super::staged::{StageId, StagedBytes};
use super::unapplied::UnappliedRecords;

/// The bytes that each key counts towards its user's quota, in addition to its chunks.
pub const KEY_COST: u64 = 1 << 10;
/// A key's share of the nodes of the map, which are about half full after a checkpoint is loaded.
const KEY_SLOT_BYTES: u64 = 352;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyEntry {
    /// The last record that changed the key.
    pub seq: u64,
    /// The highest fencing token seen. It outlives the value.
    pub token: u64,
    pub value: Option<StoredValue>,
}

/// The metadata of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredValue {
    pub version: ValueVersion,
    pub len: u64,
    /// The record that created the value's file, which identifies it.
    pub file: u64,
    pub elements: AppendedElements,
    pub chunks: StoredChunks,
}

/// The elements appended to a value since it was last cleared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppendedElements {
    /// The record that appended the first element, which identifies the bounds file. 0 if there are
    /// no elements.
    pub file: u64,
    pub count: u64,
    /// Their total length.
    pub bytes: u64,
    /// The offset in the value at which the last element ends.
    pub end: u64,
}

/// A large push that is being applied one fragment at a time. Readers see the previous version
/// until it completes.
#[derive(Debug)]
pub(super) struct PartialPush {
    pub seq: u64,
    pub key: StateKey,
    pub id: StageId,
    /// The number of fragments written so far.
    pub fragments: usize,
    /// The chunks that they wrote partially, with their hashes.
    pub partial_chunks: Vec<(u64, u128)>,
    /// The new value, if the push creates or replaces one.
    pub value: Option<StoredValue>,
    /// The number of later records that are already applied, and the epoch of the last of them.
    pub ahead: (u64, u64),
}

/// The state machine that a shard's log is applied to.
#[derive(Debug, Default)]
pub struct ShardValues {
    /// All records up to this one are fully applied.
    pub applied: u64,
    /// The epoch of that record.
    pub epoch: u64,
    /// The files may already reflect records up to this one, fully or in part, after a crash or an
    /// import.
    pub replay_through: u64,
    /// A record that has found damage instead of being applied, so the files are not ahead of it.
    pub failed_record: Option<u64>,
    /// Whether damage to a value leaves the replica in service, which protocol version 14 allows.
    pub repairs: bool,
    /// Records up to this one may have reached the files without logging hashes, so their replay
    /// must trust the bytes that they do not overwrite.
    pub unhashed_through: u64,
    /// Whether the last checkpoint says that all later records log their hashes.
    pub has_guarded_checkpoint: bool,
    /// The hashes that the log has for the records that await their replay.
    pub logged_hashes: BTreeSet<LoggedHash>,
    /// The last record that has logged a hash.
    pub last_hashed: u64,
    pub damage: ShardDamage,
    /// The latest digests with their records, newest first.
    pub(super) digests: VecDeque<(u64, u128)>,
    pub keys: BTreeMap<StateKey, KeyEntry>,
    pub staged: BTreeMap<StageId, StagedBytes>,
    pub sessions: WriterSessions,
    pub rows: CallRows,
    pub unapplied: UnappliedRecords,
    pub snapshots: ValueSnapshots,
    /// The bytes that each user's keys and chunks count towards the quota.
    usage: HashMap<String, u64>,
    /// The memory of `keys`.
    pub(super) key_bytes: u64,
    /// Keys that changed since the last checkpoint.
    pub dirty: BTreeSet<StateKey>,
    pub(super) partial: Option<PartialPush>,
}

impl ShardValues {
    /// A user's stored bytes and staged bytes, including unapplied records.
    pub fn usage(&self, user: &str) -> (u64, u64) {
        let staged = self.staged.values().filter(|staged| staged.key.user == user);
        let staged: u64 = staged.map(|staged| staged.bytes() + KEY_COST).sum();
        let (unapplied, unapplied_staged) = self.charged(user);
        let used = self.usage.get(user).copied().unwrap_or(0) + self.rows.usage(user);
        (used + unapplied, staged + unapplied_staged)
    }

    /// Keeps checkpoints from removing `logged_hashes` from the log before the replay has used them.
    pub fn keep_hashes_until_replayed(&mut self) {
        // Later records log their hashes anew, and a damaged hash can name any record.
        self.logged_hashes.retain(|hash| hash.seq <= self.replay_through);
        self.last_hashed = self.logged_hashes.last().map_or(0, |hash| hash.seq);
    }

    /// Whether all records after the last applied one log their hashes.
    pub fn is_guarded(&self) -> bool {
        self.repairs && self.applied >= self.unhashed_through
    }

    /// The bytes that a key counts towards the quota.
    pub(super) fn cost(&self, key: &StateKey) -> u64 {
        self.keys.get(key).map_or(0, cost)
    }

    /// Replaces a key's entry, or removes it if it has neither a value nor a fencing token.
    pub fn put(&mut self, key: &StateKey, entry: KeyEntry) {
        let cost = cost(&entry);
        let is_empty = entry.value.is_none() && entry.token == 0;
        self.key_bytes += if is_empty { 0 } else { key_bytes(key) + chunk_list_bytes(&entry) };
        let previous = if is_empty {
            self.keys.remove(key)
        } else if let Some(existing) = self.keys.get_mut(key) {
            Some(std::mem::replace(existing, entry))
        } else {
            self.keys.insert(key.clone(), entry)
        };
        self.key_bytes -= previous.as_ref().map_or(0, |it| key_bytes(key) + chunk_list_bytes(it));
        self.update_usage(key, previous.as_ref().map_or(0, self::cost), cost);
        if !self.dirty.contains(key) {
            self.dirty.insert(key.clone());
        }
    }

    /// Takes a key's entry for modification, leaving an empty one until it is put back.
    pub fn take(&mut self, key: &StateKey) -> KeyEntry {
        let entry = self.keys.get_mut(key).map(std::mem::take).unwrap_or_default();
        self.key_bytes -= chunk_list_bytes(&entry);
        self.update_usage(key, cost(&entry), 0);
        entry
    }

    fn update_usage(&mut self, key: &StateKey, old_cost: u64, new_cost: u64) {
        if old_cost == new_cost {
            return;
        }
        if !self.usage.contains_key(&key.user) {
            self.usage.insert(key.user.clone(), 0);
        }
        if let Some(bytes) = self.usage.get_mut(&key.user) {
            *bytes = (*bytes + new_cost).saturating_sub(old_cost);
        }
    }

    /// The metadata of a key's current value.
    pub fn value(&self, key: &StateKey) -> Option<&StoredValue> {
        self.keys.get(key)?.value.as_ref()
    }

    pub fn stat(&self, key: &StateKey) -> Option<ValueStat> {
        self.keys.get(key).and_then(stat)
    }

    /// Lists values in key order. It seeks to each user's keys with the prefix, because periodic
    /// listings of all users must not scan the whole shard.
    pub fn list(&self, list: &ListValues) -> Vec<ListedValue> {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let user_from = |user: String| {
            let (key, _) = self.keys.range(StateKey { user, key: String::new() }..).next()?;
            Some(&key.user)
        };
        let start = list.after.as_ref().map_or(&list.user, |after| (&after.user).max(&list.user));
        std::iter::successors(user_from(start.clone()), |user| user_from(format!("{user}\0")))
            .take_while(|user| list.user.is_empty() || **user == list.user)
            .flat_map(|user| {
                let first = StateKey { user: user.clone(), key: list.prefix.clone() };
                let after = list.after.as_ref().filter(|after| **after >= first);
                let from = after.map_or(Included(&first), Excluded);
                let keys = self.keys.range::<StateKey, _>((from, Unbounded));
                keys.take_while(move |(it, _)| it.user == *user && it.key.starts_with(&list.prefix))
            })
            // The keys of file trees are listed only if the prefix selects them.
            .filter(|(key, _)| !key.is_file_key() || list.prefix.starts_with(FILE_KEY_PREFIX))
            .filter_map(|(key, entry)| Some(ListedValue { key: key.clone(), stat: stat(entry)? }))
            .take(list.limit as usize)
            .collect()
    }

    /// The files that are in use: values, element bounds and staged data.
    pub fn files_in_use(&self) -> (BTreeSet<u64>, BTreeSet<u64>, BTreeSet<u64>) {
        let values = || self.keys.values().filter_map(|entry| entry.value.as_ref());
        (
            values().map(|value| value.file).collect(),
            values().map(|value| value.elements.file).collect(),
            self.staged.values().map(|staged| staged.file).collect(),
        )
    }
}

/// The memory of a key's entry, without the chunk list of its value.
pub(super) fn key_bytes(key: &StateKey) -> u64 {
    KEY_SLOT_BYTES + allocated_bytes(key.user.len()) + allocated_bytes(key.key.len())
}

fn chunk_list_bytes(entry: &KeyEntry) -> u64 {
    entry.value.as_ref().map_or(0, |value| value.chunks.heap_bytes())
}

fn cost(entry: &KeyEntry) -> u64 {
    let chunks = entry.value.as_ref().map(|value| value.chunks.count() * CHUNK);
    // A deleted key still costs its entry if it has a fencing token.
    let has_entry = chunks.is_some() || entry.token > 0;
    chunks.unwrap_or(0) + if has_entry { KEY_COST } else { 0 }
}

fn stat(entry: &KeyEntry) -> Option<ValueStat> {
    let value = entry.value.as_ref()?;
    let (version, len, appended) = (value.version, value.len, value.elements.count);
    Some(ValueStat { version, len, appended, token: entry.token })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_finds_the_same_keys_as_a_scan() {
        let of_user = |user: &str| {
            ["a", "b", "b1", "c"].map(|key| StateKey { user: user.into(), key: key.into() })
        };
        let (keys, mut shard) = (["u", "u1", "w"].map(of_user).concat(), ShardValues::default());
        let (len, file, elements, chunks) = Default::default();
        let version = ValueVersion { generation: 1, seq: 1 };
        let value = Some(StoredValue { version, len, file, elements, chunks });
        let entry = KeyEntry { value, ..KeyEntry::default() };
        shard.keys.extend(keys.iter().map(|key| (key.clone(), entry.clone())));
        for (user, prefix) in [("", ""), ("", "b"), ("", "z"), ("u", ""), ("u1", "b"), ("v", "")] {
            for after in keys.iter().cloned().chain(of_user("v")).map(Some).chain([None]) {
                let mut expected = keys.clone();
                expected.retain(|it| Some(it) > after.as_ref() && it.key.starts_with(prefix));
                expected.retain(|it| user.is_empty() || it.user == user);
                let list =
                    ListValues { user: user.into(), prefix: prefix.into(), after, limit: 99 };
                let listed = Vec::from_iter(shard.list(&list).into_iter().map(|it| it.key));
                assert_eq!(listed, expected, "{list:?}");
            }
        }
    }
}
