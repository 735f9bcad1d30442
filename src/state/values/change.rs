//! The contents of a shard's log records. Every offset, length and version is resolved before a
//! record is logged, so replaying it is idempotent.

use std::ops::Range;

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

/// The ranges of a value to which `extents` map a range of their payload.
pub fn destinations(
    extents: &[ByteExtent],
    range: &Range<usize>,
) -> impl Iterator<Item = ByteExtent> {
    let mut position = 0;
    extents.iter().filter_map(move |extent| {
        let start = (range.start as u64).saturating_sub(position);
        let end = (range.end as u64).saturating_sub(position).min(extent.len);
        position += extent.len;
        (start < end).then(|| ByteExtent { off: extent.off + start, len: end - start })
    })
}

/// A body starts with the length of the encoded change.
const LENGTH_PREFIX: usize = 4;
/// A prefix with this bit instead counts the lost ranges of the payload. They follow it, and precede
/// the usual body. Requires protocol version 14.
const HAS_LOST_RANGES: u32 = 1 << 31;
const RANGE_BYTES: usize = 8;

/// Splits a body into its encoded lost ranges and the rest.
fn split_lost_ranges(body: &[u8]) -> (&[u8], &[u8]) {
    let split = || {
        let (prefix, rest) = body.split_first_chunk::<LENGTH_PREFIX>()?;
        let count = u32::from_le_bytes(*prefix).checked_sub(HAS_LOST_RANGES)?;
        rest.split_at_checked(count as usize * RANGE_BYTES)
    };
    split().unwrap_or((&[], body))
}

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
        let body = body.slice(body.len() - split_lost_ranges(body).1.len()..);
        let (len, rest) = body.split_first_chunk::<LENGTH_PREFIX>().ok_or_else(truncated)?;
        let len = u32::from_le_bytes(*len) as usize;
        let header = rest.get(..len).ok_or_else(truncated)?;
        Ok((faasm_wire::decode("shard record", header)?, body.slice(LENGTH_PREFIX + len..)))
    }

    /// The length of everything in a body that precedes its payload.
    pub fn head_len(body: &[u8]) -> usize {
        let (_, rest) = split_lost_ranges(body);
        let Some((len, rest)) = rest.split_first_chunk::<LENGTH_PREFIX>() else {
            return body.len();
        };
        body.len() - rest.len().saturating_sub(u32::from_le_bytes(*len) as usize)
    }

    /// The ranges of the payload that were damaged in every log, and so have arbitrary contents.
    pub fn lost_ranges(body: &[u8]) -> Vec<Range<usize>> {
        let (offsets, _) = split_lost_ranges(body).0.as_chunks::<{ RANGE_BYTES / 2 }>();
        let offset = |bytes: [u8; RANGE_BYTES / 2]| u32::from_le_bytes(bytes) as usize;
        offsets.chunks_exact(2).map(|pair| offset(pair[0])..offset(pair[1])).collect()
    }

    /// Adds to the lost ranges of a body.
    pub fn with_lost_ranges(body: &Bytes, lost: &[Range<usize>]) -> Bytes {
        if lost.is_empty() {
            return body.clone();
        }
        let (known, rest) = split_lost_ranges(body);
        let count = (known.len() / RANGE_BYTES + lost.len()) as u32;
        let mut marked = (HAS_LOST_RANGES | count).to_le_bytes().to_vec();
        marked.extend_from_slice(known);
        for offset in lost.iter().flat_map(|range| [range.start, range.end]) {
            marked.extend_from_slice(&(offset as u32).to_le_bytes());
        }
        marked.extend_from_slice(rest);
        marked.into()
    }

    /// Where in its value the payload belongs.
    pub fn extents(&self) -> Vec<ByteExtent> {
        let Self::Write { effect, .. } = self else { return Vec::new() };
        match effect {
            WriteEffect::Stage { extents, .. } | WriteEffect::Push { extents, .. } => {
                extents.clone()
            }
            WriteEffect::Append { at, len, .. } => vec![ByteExtent { off: *at, len: *len }],
            WriteEffect::AppendBatch { at, lengths, .. } => {
                vec![ByteExtent { off: *at, len: batch_len(lengths) }]
            }
            WriteEffect::Create { .. }
            | WriteEffect::Clear
            | WriteEffect::Delete
            | WriteEffect::Unstage { .. } => Vec::new(),
        }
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
