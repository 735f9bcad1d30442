//! Requests of the garbage collector to other nodes.

use faasm_types::id::BlobHash;
use rkyv::{Archive, Deserialize, Serialize};

/// Maximum number of hashes in one [`UseQuery`], which is also what S3 deletes in one request.
pub const MAX_QUERY_HASHES: usize = 1000;

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum GcRequest {
    /// The response is a [`UseReport`].
    Query(UseQuery),
    /// Ends the deletion lease with this id. The response is `()`.
    EndLease(u64),
    /// Collects the garbage on the node's disk now. The response is a [`FreedSpace`].
    Collect,
}

/// Asks which of some blobs a node still uses.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct UseQuery {
    /// The node must have applied this Raft log index before it responds.
    pub index: u64,
    pub hashes: Vec<BlobHash>,
    /// If set, the node also grants a deletion lease with this id on the blobs.
    pub lease: Option<u64>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct UseReport {
    /// Those of the query's blobs that a call or a pin on the node needs.
    pub used: Vec<BlobHash>,
    /// The fingerprint of the node's engine, which determines the compiled code that it can load.
    pub engine: u64,
}

/// What a garbage collection has deleted.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
    Default,
)]
pub struct FreedSpace {
    /// The number of files or objects.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
}

impl FreedSpace {
    pub fn add_file(&mut self, bytes: u64) {
        self.files += 1;
        self.bytes += bytes;
    }
}
