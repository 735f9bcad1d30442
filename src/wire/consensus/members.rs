//! Cluster members and their credentials.

use faasm_types::id::NodeId;
use rkyv::{Archive, Deserialize, Serialize};

/// The BLAKE3 hash of a node's public key, encoded as in a certificate (SubjectPublicKeyInfo, DER).
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct KeyHash(pub [u8; 32]);

impl KeyHash {
    /// Hashes a DER-encoded public key.
    pub fn of(public_key: &[u8]) -> Self {
        Self(*blake3::hash(public_key).as_bytes())
    }
}

/// The BLAKE3 hash of a token. The cluster never stores the token itself.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// Hashes a token. A fast hash is sufficient, because tokens have 256 random bits.
    pub fn of(token: &str) -> Self {
        Self(*blake3::hash(token.as_bytes()).as_bytes())
    }

    /// Reads what [`Display`](std::fmt::Display) writes.
    pub fn parse(hex: &str) -> Option<Self> {
        if hex.len() != 64 || !hex.is_ascii() {
            return None;
        }
        let mut hash = [0; 32];
        for (at, byte) in hash.iter_mut().enumerate() {
            *byte = u8::from_str_radix(hex.get(2 * at..2 * at + 2)?, 16).ok()?;
        }
        Some(Self(hash))
    }

    /// The id by which users refer to the token: the first 12 hexadecimal digits of its hash.
    pub fn short_id(&self) -> String {
        self.0.iter().take(6).map(|byte| format!("{byte:02x}")).collect()
    }
}

impl std::fmt::Display for TokenHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A node of the cluster.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ClusterMember {
    pub node: NodeId,
    /// Its QUIC address, `host:port`.
    pub quic: String,
    /// Its HTTP address, `host:port`.
    pub http: String,
    /// The public keys that it may present, with the newest last. Until its first session this may
    /// be empty, and any certificate that the cluster issued for the node is accepted.
    pub keys: Vec<KeyHash>,
    /// Whether an admin is draining it, so that it accepts no new calls.
    pub draining: bool,
}

/// The certificate authority of the cluster. Its key is part of the replicated state, so that any
/// node can admit another one.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq)]
pub struct ClusterCa {
    /// Starts at 1 and increases with each rotation.
    pub generation: u64,
    /// Its certificate, in PEM.
    pub cert_pem: String,
    /// Its private key, in PEM.
    pub key_pem: String,
    /// The previous certificate, in PEM. It remains trusted until the rotation is complete.
    pub previous: Option<String>,
}

impl std::fmt::Debug for ClusterCa {
    /// Leaves the private key out.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").field("generation", &self.generation).finish_non_exhaustive()
    }
}

/// A token that allows new nodes to join.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct JoinToken {
    pub hash: TokenHash,
    /// The expiry time, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The number of nodes that may still use it.
    pub uses: u32,
}

/// A command of the member table.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum MemberCommand {
    /// The first command of a cluster, which defines its initial members. It has no effect
    /// afterwards.
    Bootstrap {
        members: Vec<ClusterMember>,
        /// The certificate authority, if the proposer has its key.
        ca: Option<ClusterCa>,
        /// Hash of the first admin's token.
        admin: Option<TokenHash>,
        /// The proposer's current time, in milliseconds since 1970.
        now_ms: u64,
    },
    PutJoinToken(JoinToken),
    /// Revokes the join token with this id; see [`TokenHash::short_id`].
    RemoveJoinToken(String),
    /// Adds a node. The response is [`crate::consensus::CommandResponse::Joined`].
    Join {
        /// The join token that it presented.
        token: TokenHash,
        /// Its public key. If the key is already registered, the response is the existing node id.
        key: KeyHash,
        quic: String,
        http: String,
        /// The node that it replaces, which is removed.
        replaces: Option<NodeId>,
        /// The current time of the node that received the request, in milliseconds since 1970.
        now_ms: u64,
    },
    /// Starts or stops draining a node.
    SetDraining {
        node: NodeId,
        draining: bool,
    },
    /// Removes a node permanently. Its id is never reused.
    Remove {
        node: NodeId,
    },
    /// Registers an additional key for a node.
    AddKey {
        node: NodeId,
        key: KeyHash,
    },
    /// Revokes all keys of a node except this one.
    RetainKey {
        node: NodeId,
        /// The key, which must already be registered.
        key: KeyHash,
    },
    /// Replaces the certificate authority with the next generation, or with the same one to drop
    /// `previous`.
    SetCa(ClusterCa),
    /// Records the addresses of a node that has moved.
    SetAddress {
        node: NodeId,
        quic: String,
        http: String,
    },
    /// Like [`Self::Join`], for a node that holds no replica and no vote. Requires protocol version 14.
    JoinWorker {
        token: TokenHash,
        key: KeyHash,
        quic: String,
        http: String,
        /// It must be a worker node too.
        replaces: Option<NodeId>,
        now_ms: u64,
    },
    /// Removes a worker node, unless it has a session. Requires protocol version 14.
    ExpireWorker {
        node: NodeId,
    },
}
