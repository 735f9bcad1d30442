//! The list of the places in which a cluster keeps data that it cannot recreate.

/// A replicated store. Its directory in a node's data directory comes from here, and a test rejects
/// any other directory that is not known to be disposable, so a new store cannot be left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Store {
    /// Members, users, functions, encrypted secrets, locks and the audit log.
    Raft,
    /// The keys that encrypt secrets, which must not be in the Raft log.
    Keys,
    /// Values, files, actors, schedules and durable calls.
    Shards,
    /// Modules, layers and snapshots.
    Blobs,
    /// Objects, which are in memory or spilled, and have no directory of their own.
    Objects,
}

impl Store {
    pub const ALL: [Self; 5] = [Self::Raft, Self::Keys, Self::Shards, Self::Blobs, Self::Objects];

    /// The name of its directory, which also identifies it in metrics and in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Raft => "raft",
            Self::Keys => "keys",
            Self::Shards => "state",
            Self::Blobs => "blobs",
            Self::Objects => "objects",
        }
    }

    /// The unit in which it is replicated.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::Raft => "Raft log",
            Self::Keys => "encryption key",
            Self::Shards => "shard",
            Self::Blobs => "blob",
            Self::Objects => "object",
        }
    }
}
