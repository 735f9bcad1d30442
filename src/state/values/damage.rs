//! The damaged parts of a replica that otherwise works, and their restoration from the copies of
//! other replicas.
//!
//! A record that overwrites a part of a damaged chunk is applied nevertheless. The chunk's hash is
//! then unknown, so a copy is identified by the record that last wrote it instead. Replicas apply
//! records at different times, so the bytes written since the damage are kept as a *patch*, which
//! brings an older copy up to date.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{CHUNK, OpRejection, chunk_hash};

use super::chunks::StoredChunk;
use super::file_system::{ApplyFault, FileId, ShardFileSystem};
use super::table::ShardValues;

/// The hash of a chunk whose correct contents this replica has never seen. Nothing matches it.
pub const UNKNOWN_HASH: u128 = 0;
/// The most patches of a shard. A chunk without one needs a copy that is exactly as new.
const MAX_PATCHES: usize = 256;
/// The delay after a failed repair. It doubles up to about an hour, because an attempt reads the
/// whole item.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DOUBLINGS: u32 = 12;
const CHUNK_LEN: usize = CHUNK as usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamageState {
    /// No repair has been attempted.
    Found,
    /// The last repair has failed, but some replica may yet have a copy.
    Unrepaired,
    /// No running replica has a copy.
    Lost,
}

#[derive(Debug)]
struct DamagedItem {
    state: DamageState,
    /// The value of [`ShardDamage::findings`] when damage was last found in it.
    found_at: u64,
    attempts: u32,
    /// `None` if a repair is due.
    retry_at: Option<Instant>,
}

impl DamagedItem {
    fn is_due(&self, now: Instant) -> bool {
        self.retry_at.is_none_or(|at| at <= now)
    }
}

/// What has been written to a chunk since it was last known to be intact.
#[derive(Debug)]
struct ChunkPatch {
    /// The chunk before the first write.
    base: StoredChunk,
    /// The record of the last write.
    last: u64,
    bytes: Box<[Option<u8>; CHUNK_LEN]>,
}

/// The items in which damage was found. It is kept only in memory: the next read or scrub finds the
/// damage again.
#[derive(Debug, Default)]
pub struct ShardDamage {
    items: BTreeMap<StoredItem, DamagedItem>,
    findings: u64,
    /// By value file and chunk.
    patches: BTreeMap<(u64, u64), ChunkPatch>,
}

impl ShardDamage {
    /// Records damage in an item, and returns the item's state.
    pub fn record(&mut self, item: StoredItem) -> DamageState {
        self.findings += 1;
        let new =
            DamagedItem { state: DamageState::Found, found_at: 0, attempts: 0, retry_at: None };
        let damaged = self.items.entry(item).or_insert(new);
        damaged.found_at = self.findings;
        damaged.state
    }

    /// Like [`Self::record`], for a finding that may only repeat an earlier one.
    pub fn record_if_new(&mut self, item: StoredItem) {
        if !self.items.contains_key(&item) {
            self.record(item);
        }
    }

    /// Increases whenever damage is found.
    pub fn findings(&self) -> u64 {
        self.findings
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn is_lost(&self, key: &StateKey) -> bool {
        !self.is_empty()
            && (self.items.get(&StoredItem::Value(key.clone())))
                .is_some_and(|damaged| damaged.state == DamageState::Lost)
    }

    /// The items that a repair has failed for.
    pub fn unrepaired(&self) -> impl Iterator<Item = &StoredItem> {
        self.items.iter().filter(|(_, it)| it.state != DamageState::Found).map(|(item, _)| item)
    }

    /// The items for which a repair should be attempted now.
    pub fn due(&self, now: Instant) -> impl Iterator<Item = &StoredItem> {
        self.items.iter().filter(move |(_, it)| it.is_due(now)).map(|(item, _)| item)
    }

    /// Makes a repair of the item due, because it has been changed or removed.
    pub fn reconsider(&mut self, item: impl FnOnce() -> StoredItem) {
        if !self.is_empty()
            && let Some(damaged) = self.items.get_mut(&item())
            && damaged.state != DamageState::Found
        {
            damaged.state = DamageState::Unrepaired;
            damaged.retry_at = None;
        }
    }

    /// Makes all repairs due, because another replica has become reachable.
    pub fn retry_all(&mut self) {
        self.items.values_mut().for_each(|damaged| damaged.retry_at = None);
    }

    pub fn record_failed_repair(&mut self, item: &StoredItem, state: DamageState, now: Instant) {
        if let Some(damaged) = self.items.get_mut(item) {
            damaged.state = state;
            if damaged.is_due(now) {
                let delay = RETRY_DELAY * (1 << damaged.attempts.min(MAX_RETRY_DOUBLINGS));
                damaged.retry_at = Some(now + delay);
                damaged.attempts += 1;
            }
        }
    }

    /// Forgets an item that a complete verification has found intact, unless damage was found in it
    /// after that began. `findings` is from that time.
    pub fn clear(&mut self, item: &StoredItem, findings: u64) {
        if self.items.get(item).is_some_and(|damaged| damaged.found_at <= findings) {
            self.items.remove(item);
        }
        if self.items.is_empty() {
            self.patches.clear();
        }
    }

    /// Records that record `seq` has written `fragments` over the damaged chunk `old`.
    pub(super) fn patch(
        &mut self,
        at: (u64, u64),
        old: StoredChunk,
        seq: u64,
        fragments: &[(u64, &[u8])],
    ) {
        let known = self.patches.remove(&at);
        let known = known.filter(|patch| old.hash == UNKNOWN_HASH && patch.last == old.seq);
        if self.patches.len() >= MAX_PATCHES {
            return;
        }
        let new = || ChunkPatch { base: old, last: seq, bytes: Box::new([None; CHUNK_LEN]) };
        let mut patch = known.unwrap_or_else(new);
        patch.last = seq;
        for (off, fragment) in fragments {
            let patched = &mut patch.bytes[(off % CHUNK) as usize..];
            patched.iter_mut().zip(*fragment).for_each(|(to, byte)| *to = Some(*byte));
        }
        self.patches.insert(at, patch);
    }

    /// Forgets the patch of a chunk, which no longer describes it.
    pub(super) fn drop_patch(&mut self, at: (u64, u64)) {
        self.patches.remove(&at);
    }

    fn patch_of(&self, at: (u64, u64), chunk: StoredChunk) -> Option<&ChunkPatch> {
        self.patches.get(&at).filter(|patch| chunk.hash == UNKNOWN_HASH && patch.last == chunk.seq)
    }

    /// The hash by which another replica can find a copy of the chunk.
    pub fn wanted_hash(&self, at: (u64, u64), chunk: StoredChunk) -> u128 {
        self.patch_of(at, chunk).map_or(chunk.hash, |patch| patch.base.hash)
    }
}

/// Another replica's copy of a chunk, which matches that replica's hash.
#[derive(Debug, Clone, Copy)]
pub struct ChunkCopy<'a> {
    pub index: u64,
    /// The record that last wrote it, or 0 if that is unknown.
    pub seq: u64,
    pub bytes: &'a [u8; CHUNK_LEN],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restoration {
    Restored,
    /// The part has been overwritten, removed or repaired in the meantime.
    Unneeded,
    /// The copy may fit once this replica has applied more records.
    TooNew,
    /// The other replica may have a copy once it has applied more records.
    TooOld,
    Unusable,
}

impl ShardValues {
    /// Replaces a damaged chunk of the value whose file is `file`.
    pub fn restore_chunk(
        &mut self,
        (key, file): (&StateKey, u64),
        copy: ChunkCopy<'_>,
        files: &dyn ShardFileSystem,
    ) -> Result<Restoration, ApplyFault> {
        let value = self.value(key).filter(|value| value.file == file);
        let Some(chunk) = value.and_then(|value| value.chunks.get(copy.index)) else {
            return Ok(Restoration::Unneeded);
        };
        if self.is_being_pushed(key) {
            return Ok(Restoration::TooNew);
        }
        let mut contents = [0; CHUNK_LEN];
        if read_unless_damaged(files, FileId::Value(file), copy.index * CHUNK, &mut contents)?
            && chunk_hash(&contents) == chunk.hash
        {
            return Ok(Restoration::Unneeded);
        }
        contents = *copy.bytes;
        let hash = chunk_hash(&contents);
        let patch = self.damage.patch_of((file, copy.index), chunk).filter(|patch| {
            hash == patch.base.hash || (patch.base.seq..=patch.last).contains(&copy.seq)
        });
        if let Some(patch) = patch {
            let patched = contents.iter_mut().zip(patch.bytes.iter());
            patched.for_each(|(byte, written)| *byte = written.unwrap_or(*byte));
        } else if hash != chunk.hash && (chunk.hash != UNKNOWN_HASH || copy.seq != chunk.seq) {
            return Ok(match copy.seq.cmp(&chunk.seq) {
                std::cmp::Ordering::Greater => Restoration::TooNew,
                std::cmp::Ordering::Less => Restoration::TooOld,
                std::cmp::Ordering::Equal => Restoration::Unusable,
            });
        }
        files.write(FileId::Value(file), copy.index * CHUNK, &contents)?;
        if chunk.hash == UNKNOWN_HASH {
            let mut entry = self.take(key);
            let value = entry.value.as_mut().expect("the value was found above");
            value.chunks.set(copy.index, StoredChunk { hash: chunk_hash(&contents), ..chunk });
            self.put(key, entry);
            self.damage.drop_patch((file, copy.index));
        }
        Ok(Restoration::Restored)
    }

    /// Whether a push to the value is partly applied, so that its chunks belong to no record.
    pub fn is_being_pushed(&self, key: &StateKey) -> bool {
        self.partial.as_ref().is_some_and(|partial| partial.key == *key)
    }

    /// Records the values that were loaded with chunks of unknown hashes.
    pub fn find_unknown_chunks(&mut self) {
        for (key, entry) in &self.keys {
            let mut chunks = entry.value.iter().flat_map(|value| value.chunks.iter_from(0));
            if chunks.any(|(_, chunk)| chunk.hash == UNKNOWN_HASH) {
                self.damage.record(StoredItem::Value(key.clone()));
            }
        }
    }
}

/// Reads a range. If the disk reports it as damaged, zeroes `into` and returns false.
pub fn read_unless_damaged(
    files: &dyn ShardFileSystem,
    file: FileId,
    off: u64,
    into: &mut [u8],
) -> Result<bool, ApplyFault> {
    match files.read(file, off, into) {
        Err(ApplyFault::Damaged(_)) => {
            into.fill(0);
            Ok(false)
        }
        read => read.map(|()| true),
    }
}

/// The rejection of an operation that needs a part of which no running replica has a copy.
pub fn lost_item(item: &StoredItem, is_final: bool) -> OpRejection {
    let remedy = match item {
        StoredItem::Value(_) => "replace it, delete it or restore it from a backup",
        StoredItem::Call(_) => "submit it again",
    };
    let reason = if is_final {
        format!("{item} is damaged, and no node has an intact copy; {remedy}")
    } else {
        format!(
            "{item} is damaged, and no running node has an intact copy; start any nodes that are \
             down, or {remedy}"
        )
    };
    OpRejection::Damaged { reason, is_final }
}
