//! The file that lists the replicas which may lack acknowledged records. It is outside the log,
//! because a damaged log is the usual reason, and it exists only while there is such a replica.
//!
//! Each line has a shard, its trust, and its witnesses. The last line is a checksum. If the file is
//! corrupt, every replica is suspect.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

use faasm_wire::state::shards::{SHARDS, ShardId};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::StoreError;
use super::disk::{DiskPath, is_not_found};
use crate::replica::{ReplicaDoubt, ReplicaTrust};

const FILE: &str = "suspects";

type Doubts = BTreeMap<ShardId, ReplicaDoubt>;

#[derive(Default)]
struct DoubtState {
    doubts: Doubts,
    is_dirty: bool,
}

pub struct StoredDoubts {
    path: DiskPath,
    state: Mutex<DoubtState>,
}

impl StoredDoubts {
    /// Reads the file in a store's directory, and changes nothing.
    pub fn read(dir: &DiskPath) -> Result<Self, StoreError> {
        let stored = Self { path: dir.join(FILE), state: Mutex::default() };
        match stored.path.read().map(|bytes| decode(&bytes)) {
            Ok(Some(doubts)) => stored.state.lock().doubts = doubts,
            Ok(None) => stored.suspect_all(),
            Err(error) if is_not_found(&error) => {}
            Err(error) => return Err(stored.failed("read", &error)),
        }
        Ok(stored)
    }

    pub fn get(&self, shard: ShardId) -> ReplicaDoubt {
        self.state.lock().doubts.get(&shard).cloned().unwrap_or_default()
    }

    pub fn set(&self, shard: ShardId, doubt: ReplicaDoubt) {
        let mut state = self.state.lock();
        let previous = if doubt == ReplicaDoubt::default() {
            state.doubts.remove(&shard)
        } else {
            state.doubts.insert(shard, doubt.clone())
        };
        state.is_dirty |= previous.unwrap_or_default() != doubt;
    }

    pub fn suspect(&self, shards: impl IntoIterator<Item = ShardId>) {
        for shard in shards {
            self.set(shard, ReplicaDoubt { trust: ReplicaTrust::Suspect, ..self.get(shard) });
        }
    }

    pub fn suspect_all(&self) {
        self.suspect((0..SHARDS).map(ShardId));
    }

    /// Like [`Self::suspect_all`], but keeps the operator's decision to accept a replica as it is.
    pub fn suspect_unless_accepted(&self) {
        let shards = (0..SHARDS).map(ShardId);
        self.suspect(shards.filter(|shard| self.get(*shard).trust != ReplicaTrust::Accepted));
    }

    /// Makes the changes durable.
    pub fn save(&self) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        if !state.is_dirty {
            return Ok(());
        }
        let saved = if state.doubts.is_empty() {
            self.path.remove_durably()
        } else {
            self.path.replace_atomically(encode(&state.doubts).as_bytes())
        };
        saved.map_err(|error| self.failed("write", &error))?;
        state.is_dirty = false;
        Ok(())
    }

    fn failed(&self, operation: &str, error: &io::Error) -> StoreError {
        let context = format!("failed to {operation} {}", self.path);
        StoreError::from_io(&context, error)
    }
}

fn encode(doubts: &Doubts) -> String {
    let mut text = String::new();
    for (shard, ReplicaDoubt { trust, witnesses }) in doubts {
        let trust = match trust {
            ReplicaTrust::Trusted => "trusted",
            ReplicaTrust::Suspect => "suspect",
            ReplicaTrust::Accepted => "accepted",
        };
        let witnesses: String =
            witnesses.iter().flat_map(|node| [" ".to_owned(), node.to_string()]).collect();
        writeln!(text, "{} {trust}{witnesses}", shard.0).expect("a string accepts any text");
    }
    format!("{text}{:016x}\n", xxh3_64(text.as_bytes()))
}

fn decode(bytes: &[u8]) -> Option<Doubts> {
    let mut lines = str::from_utf8(bytes).ok()?.lines();
    lines.next_back()?;
    let mut doubts = Doubts::new();
    for line in lines {
        let mut words = line.split(' ');
        let shard = ShardId(words.next()?.parse().ok()?);
        let trust = match words.next()? {
            "trusted" => ReplicaTrust::Trusted,
            "suspect" => ReplicaTrust::Suspect,
            "accepted" => ReplicaTrust::Accepted,
            _ => return None,
        };
        let witnesses = words.map(|node| node.parse().ok()).collect::<Option<_>>()?;
        doubts.insert(shard, ReplicaDoubt { trust, witnesses });
    }
    (encode(&doubts).as_bytes() == bytes).then_some(doubts)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use faasm_types::id::NodeId;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;
    use crate::sim::disk::SimDisk;

    #[test]
    fn the_removal_of_the_last_doubt_is_not_saved_until_its_directory_is_synced() {
        let root = tempfile::tempdir().unwrap();
        let disk = SimDisk::new(root.path().to_owned(), StdRng::seed_from_u64(1));
        let dir = DiskPath::new(disk.clone(), root.path().join("state"));
        dir.ensure_dir().unwrap();
        let stored = StoredDoubts::read(&dir).unwrap();
        stored.suspect([ShardId(7)]);
        stored.save().unwrap();
        stored.set(ShardId(7), ReplicaDoubt::default());
        // A directory cannot be synced without a descriptor, but a file can be removed.
        disk.lock().faults.descriptor_limit = Some(0);
        stored.save().unwrap_err();
        stored.save().unwrap_err();
        disk.lock().faults.descriptor_limit = None;
        stored.save().unwrap();
        assert!(!dir.join(FILE).exists().unwrap());
    }

    #[test]
    fn doubts_survive_a_restart_and_any_flipped_bit_makes_all_replicas_suspect() {
        let dir = tempfile::tempdir().unwrap();
        let read =
            |shard| StoredDoubts::read(&DiskPath::os(dir.path())).unwrap().get(ShardId(shard));
        let doubt = ReplicaDoubt { trust: ReplicaTrust::Accepted, witnesses: vec![NodeId(12)] };
        let stored = StoredDoubts::read(&DiskPath::os(dir.path())).unwrap();
        stored.set(ShardId(7), doubt.clone());
        stored.save().unwrap();
        assert_eq!(read(7), doubt);
        assert_eq!(read(8), ReplicaDoubt::default());

        let path = dir.path().join(FILE);
        let intact = fs::read(&path).unwrap();
        for at in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[at] ^= 1;
            fs::write(&path, damaged).unwrap();
            assert_eq!(read(8).trust, ReplicaTrust::Suspect, "byte {at}");
        }

        stored.set(ShardId(7), ReplicaDoubt::default());
        stored.save().unwrap();
        assert!(!path.exists());
    }
}
