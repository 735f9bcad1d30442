//! The contents of a shard's log records. Every offset, length and version is resolved before a
//! record is logged, so replaying it is idempotent.

use bytes::Bytes;
use faasm_wire::MalformedMessage;
use faasm_wire::calls::records::RowChange;
use faasm_wire::consensus::SessionId;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, ValueVersion, WriteId};
use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ShardChangeRecord {
    /// Raises the key's fencing token.
    Fence { key: StateKey, token: u64 },
    Write {
        id: WriteId,
        key: StateKey,
        /// The fencing token of the writer's lock.
        token: Option<u64>,
        /// The value's version after the write. For a deletion, the deleted version; for
        /// [`WriteEffect::Stage`], the current one.
        version: ValueVersion,
        effect: WriteEffect,
    },
    /// Discards abandoned staged data.
    Unstage { pushes: Vec<(SessionId, u64)> },
    /// Discards the write outcomes of sessions that have ended.
    ForgetSessions { sessions: Vec<SessionId> },
    /// Changes the rows of durable calls.
    Rows(Box<RowChange>),
    /// Makes each replica compute its digest. Requires protocol version 14.
    Digest,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum WriteEffect {
    /// Creates a value filled with zeros.
    Create {
        len: u64,
    },
    /// Stages the payload for a later push. `at` is the number of bytes staged before it.
    Stage {
        push: u64,
        at: u64,
        extents: Vec<ByteExtent>,
    },
    /// Writes the staged data, and then the payload.
    Push {
        staged: Option<u64>,
        extents: Vec<ByteExtent>,
        /// The value's length afterwards.
        len: u64,
        /// Whether the value is created or replaced, and so starts as zeros.
        fresh: bool,
        /// Whether the bounds of the appended elements are discarded.
        clears_elements: bool,
    },
    /// Appends the payload as an element.
    Append {
        /// The offset in the value.
        at: u64,
        /// The element's index, from 0.
        index: u64,
        /// The total length of the earlier elements.
        preceding_bytes: u64,
        len: u64,
        /// Whether this creates the value.
        fresh: bool,
    },
    /// Empties the value.
    Clear,
    Delete,
    /// Discards the data staged for a push, and leaves the value unchanged.
    Unstage {
        push: u64,
    },
    /// Like [`Self::Append`], for consecutive elements of these lengths.
    AppendBatch {
        at: u64,
        index: u64,
        preceding_bytes: u64,
        lengths: Vec<u32>,
        fresh: bool,
    },
}

// Released logs stay readable only while new variants leave this size unchanged.
const _: () = assert!(size_of::<ArchivedWriteEffect>() == 48);

/// The total length of a batch of elements.
pub fn batch_len(lengths: &[u32]) -> u64 {
    lengths.iter().copied().map(u64::from).sum()
}

/// A body starts with the length of the encoded change.
const LENGTH_PREFIX: usize = 4;

impl ShardChangeRecord {
    /// Builds a record's body: the encoded change, followed by the payload `bytes`.
    pub fn encode(&self, bytes: &[u8]) -> Bytes {
        let header = faasm_wire::encode(self);
        let mut body = Vec::with_capacity(LENGTH_PREFIX + header.len() + bytes.len());
        body.extend_from_slice(&u32::try_from(header.len()).unwrap_or(u32::MAX).to_le_bytes());
        body.extend_from_slice(&header);
        body.extend_from_slice(bytes);
        body.into()
    }

    pub fn decode(body: &Bytes) -> Result<(Self, Bytes), MalformedMessage> {
        let truncated = || MalformedMessage { what: "shard record", reason: "truncated".into() };
        let (len, rest) = body.split_first_chunk::<LENGTH_PREFIX>().ok_or_else(truncated)?;
        let len = u32::from_le_bytes(*len) as usize;
        let header = rest.get(..len).ok_or_else(truncated)?;
        Ok((faasm_wire::decode("shard record", header)?, body.slice(LENGTH_PREFIX + len..)))
    }

    /// The key that the change affects, if there is exactly one.
    pub fn key(&self) -> Option<&StateKey> {
        match self {
            Self::Fence { key, .. } | Self::Write { key, .. } => Some(key),
            Self::Unstage { .. } | Self::ForgetSessions { .. } | Self::Rows(_) | Self::Digest => {
                None
            }
        }
    }
}
