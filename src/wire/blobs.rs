//! Blob transfers between nodes. Each uses a bulk stream that begins with a [`BlobBulk`]:
//!
//! | requester | responder |
//! |---|---|
//! | `Fetch(hash)` | `Found(len)`; or `NotFound` or `Rejected`, which end the stream |
//! | `Proceed` | the data |
//!
//! | requester | responder |
//! |---|---|
//! | `Store(hash, len)` | `Proceed`; or `Rejected` or `Full`, which end the stream |
//! | the data | `Stored`, `Rejected` or `Full` |
//!
//! Data is sent only after the receiver's `Proceed`. Otherwise, data that the receiver has no
//! capacity to read would exhaust the connection's flow control window and stall its other streams.
//!
//! A [`BulkReply`] is prefixed with its length as a little-endian `u32`, at most [`MAX_REPLY`].

use faasm_types::id::BlobHash;
use rkyv::{Archive, Deserialize, Serialize};

/// Maximum number of hashes in one [`HaveBlobs`], which keeps the request and the response well
/// below [`MAX_ARCHIVE_BYTES`](crate::MAX_ARCHIVE_BYTES).
pub const MAX_HAVE_HASHES: usize = 1024;
/// Maximum size of an encoded [`BulkReply`], in bytes. It is checked before allocation.
pub const MAX_REPLY: usize = 1024;
/// Maximum length of a reason in a [`BulkReply`], in bytes, so that it fits into [`MAX_REPLY`].
pub const MAX_REASON: usize = 512;

/// The request that opens a bulk stream.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum BlobBulk {
    Fetch(BlobHash),
    /// Stores a blob of this size.
    Store(BlobHash, u64),
}

/// A control message on a bulk stream, after its [`BlobBulk`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum BulkReply {
    /// The blob exists and has this size.
    Found(u64),
    /// The receiver is ready for the data.
    Proceed,
    NotFound,
    /// The blob is durable on the receiver's disk.
    Stored,
    /// The request failed for this reason.
    Rejected(String),
    /// The receiver's disk has too little free space; the text says how much.
    Full(String),
}

impl BulkReply {
    /// A `Rejected` reply, with the reason truncated to [`MAX_REASON`] bytes.
    pub fn rejected(reason: impl Into<String>) -> Self {
        Self::Rejected(truncate_reason(reason.into()))
    }

    /// A `Full` reply, with the reason truncated to [`MAX_REASON`] bytes.
    pub fn full(reason: impl Into<String>) -> Self {
        Self::Full(truncate_reason(reason.into()))
    }
}

fn truncate_reason(mut reason: String) -> String {
    if reason.len() > MAX_REASON {
        let mut end = MAX_REASON;
        while !reason.is_char_boundary(end) {
            end -= 1;
        }
        reason.truncate(end);
    }
    reason
}

/// Queries which of up to [`MAX_HAVE_HASHES`] blobs a node lacks. The response is [`MissingBlobs`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct HaveBlobs(pub Vec<BlobHash>);

/// The blobs of a [`HaveBlobs`] that the responding node lacks.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct MissingBlobs(pub Vec<BlobHash>);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode};

    #[test]
    fn a_rejection_of_any_length_fits_its_frame() {
        let reply = BulkReply::rejected("ä".repeat(MAX_REASON));
        let bytes = encode(&reply);
        assert!(bytes.len() <= MAX_REPLY, "{} bytes", bytes.len());
        assert_eq!(decode::<BulkReply>("reply", &bytes), Ok(reply));
    }

    #[test]
    fn truncated_or_corrupt_messages_do_not_panic() {
        let whole = encode(&BlobBulk::Store(BlobHash::of(b"x"), 7));
        for at in 0..whole.len() {
            let _ = decode::<BlobBulk>("bulk", &whole[..at]);
            let mut flipped = whole.to_vec();
            flipped[at] ^= 0xff;
            let _ = decode::<BlobBulk>("bulk", &flipped);
        }
        assert!(decode::<BlobBulk>("bulk", &[]).is_err());
        let have = encode(&HaveBlobs(vec![BlobHash::of(b"x"); MAX_HAVE_HASHES]));
        assert!(have.len() < crate::MAX_ARCHIVE_BYTES / 2);
    }
}
