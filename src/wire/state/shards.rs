//! The shards of the state: how keys map to them, and which nodes are their primaries and replicas.

use faasm_types::id::NodeId;
use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The number of shards in a cluster. It can never change, because it determines where keys are
/// stored.
pub const SHARDS: u16 = 128;
/// The default number of replicas of a shard, if the cluster has that many nodes.
pub const SHARD_REPLICAS: usize = 3;
/// Maximum length of a key, in bytes.
pub const MAX_KEY: usize = 512;

/// The prefix of the keys that store file trees. It cannot occur in a user's key.
pub const FILE_KEY_PREFIX: char = '\0';
/// The prefix of the keys that store actors, which are hidden like those of file trees.
pub const ACTOR_KEY_PREFIX: &str = "\0actors/";
/// The prefix of the keys that keep replaced actors for a backup. The id of its cut follows.
pub const ACTOR_COPY_PREFIX: &str = "\0cut/";
/// The prefix of the keys that store the headers of jobs with checkpoints.
pub const JOB_HEADER_PREFIX: &str = "\0jobs/";
/// The bit of a piece's random number that is set if compaction wrote the piece.
pub const COMPACTED_PIECE: u64 = 1 << 63;

/// A set of shards, such as those that a response to a listing covers.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShardSet(u128);

const _: () = assert!(SHARDS as u32 <= u128::BITS, "a set has one bit for each shard");

impl ShardSet {
    /// The shards that are in either set.
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The number of shards in it.
    pub fn count(self) -> u32 {
        self.0.count_ones()
    }
}

impl FromIterator<ShardId> for ShardSet {
    fn from_iter<I: IntoIterator<Item = ShardId>>(shards: I) -> Self {
        let bits = shards.into_iter().filter_map(|shard| 1_u128.checked_shl(shard.0.into()));
        Self(bits.fold(0, |set, bit| set | bit))
    }
}

/// The name of a value.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StateKey {
    pub user: String,
    /// 1 to [`MAX_KEY`] bytes, none of them NUL.
    pub key: String,
}

impl StateKey {
    /// The shard that it belongs to.
    pub fn shard(&self) -> ShardId {
        // A user name contains no slash, so different keys give different texts.
        let text = format!("{}/{}", self.user, self.key);
        ShardId((xxh3_64(text.as_bytes()) % u64::from(SHARDS)) as u16)
    }

    /// Whether this is a valid key for a user's value.
    pub fn is_valid(&self) -> bool {
        (1..=MAX_KEY).contains(&self.key.len()) && !self.key.contains('\0')
    }

    /// Whether the key is hidden from users, because it stores part of a file tree, or an actor.
    pub fn is_file_key(&self) -> bool {
        let rest = self.key.strip_prefix(FILE_KEY_PREFIX);
        rest.is_some_and(|rest| (1..MAX_KEY).contains(&rest.len()) && !rest.contains('\0'))
    }

    /// Whether the value is one that compaction of a file tree writes: a new log, the pointer to
    /// it, or a pack. These replace bytes that the user already has, so the quota never stops them.
    /// The same goes for the records of pins and the copies of actors, so that a user at the quota
    /// can be backed up, and for the header of a job, which records why its checkpoints fail.
    pub fn is_compaction_output(&self) -> bool {
        if self.key.starts_with(JOB_HEADER_PREFIX) || self.key.starts_with(ACTOR_COPY_PREFIX) {
            return true;
        }
        // Users choose how the key of an actor ends.
        let is_tree = self.is_file_key() && !self.key.starts_with(ACTOR_KEY_PREFIX);
        let Some((_, name)) = self.key.rsplit_once('/').filter(|_| is_tree) else {
            return false;
        };
        match name.split('-').collect::<Vec<_>>()[..] {
            ["newest" | "pins" | "deferred"] | ["log", _] => true,
            // Lazily uploaded pieces have no creation time, and their number is not random.
            ["piece", created, random, _] => {
                let number = |hex| u64::from_str_radix(hex, 16).unwrap_or(0);
                number(created) != 0 && number(random) & COMPACTED_PIECE != 0
            }
            _ => false,
        }
    }
}

impl std::fmt::Display for StateKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.user, self.key)
    }
}

/// One of [`SHARDS`].
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct ShardId(pub u16);

impl std::fmt::Display for ShardId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "shard {}", self.0)
    }
}

/// The primary and replicas of a shard, as stored in Raft.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ShardEntry {
    /// Starts at 1 and increases with every new primary.
    pub epoch: u64,
    /// Increases with every change to this entry. Changes are conditional on it.
    pub revision: u64,
    /// The primary, which serves the shard. It is always in the in-sync set.
    pub owner: NodeId,
    /// The replicas that have every acknowledged write. It changes only through Raft.
    pub in_sync: Vec<NodeId>,
    /// The nodes that should have a replica. The first is the preferred primary.
    pub targets: Vec<NodeId>,
}

impl ShardEntry {
    /// The minimum size of the in-sync set for acknowledging writes: a majority of the targets.
    pub fn quorum(&self) -> usize {
        self.targets.len() / 2 + 1
    }
}

/// A change to one shard, which is rejected unless the shard has the expected revision.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ShardChange {
    pub shard: ShardId,
    /// 0 if the shard has not been created yet.
    pub expected_revision: u64,
    pub step: ShardStep,
}

/// An operation on a shard's entry.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ShardStep {
    /// Creates an empty shard on these nodes. The first is the primary, and all are in sync.
    Create { targets: Vec<NodeId> },
    /// Changes which nodes should have a replica, or which should be the primary.
    SetTargets { targets: Vec<NodeId> },
    /// Makes this in-sync replica the primary, in the next epoch. It is proposed by the leader
    /// after the primary's session has ended, or by the primary to hand over.
    Promote { owner: NodeId },
    /// Adds a replica that has caught up to the in-sync set. Only the primary may propose it.
    Admit { node: NodeId },
    /// Removes a replica from the in-sync set because its session ended, its disk failed, or it is
    /// no longer a target. It is rejected for the primary, or if fewer than the quorum would
    /// remain.
    Drop { node: NodeId },
}

/// A batch of changes, each of which is applied or rejected independently.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ShardCommand {
    /// At most [`SHARDS`].
    pub changes: Vec<ShardChange>,
}
