//! The chunks that readers on this node have fetched from another.

use std::sync::Arc;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_wire::objects::OBJECT_CHUNK_BYTES;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::error::ObjectError;
use super::storage::{ENTRY_BYTES, ObjectReplica, compact};

/// What this node has of an object.
#[derive(Clone)]
pub enum LocalObject {
    Replica(Arc<ObjectReplica>),
    Cached(Arc<CachedObject>),
}

impl LocalObject {
    pub fn is_in_memory(&self) -> bool {
        match self {
            Self::Replica(replica) => replica.is_in_memory(),
            Self::Cached(_) => true,
        }
    }
}

type CachedChunk = OnceCell<(Bytes, ByteShare)>;

/// Why a chunk stays out of the cache.
enum Uncached {
    NoMemory(Bytes),
    Failed(ObjectError),
}

pub struct CachedObject {
    /// The node that is asked first for a chunk.
    pub holder: Mutex<NodeId>,
    chunks: Vec<CachedChunk>,
    /// Accounts for this structure. Without it, the object must not outlive its reader.
    pub share: Option<ByteShare>,
}

impl CachedObject {
    pub fn new(len: u64, holder: NodeId, memory: &Arc<ByteBudget>) -> Self {
        let count = len.div_ceil(OBJECT_CHUNK_BYTES);
        Self {
            holder: Mutex::new(holder),
            chunks: (0..count).map(|_| OnceCell::new()).collect(),
            share: memory.share(ENTRY_BYTES + count * size_of::<CachedChunk>() as u64),
        }
    }

    pub fn get(&self, index: u64) -> Option<&Bytes> {
        self.chunks[index as usize].get().map(|(bytes, _)| bytes)
    }

    /// Returns a chunk, and caches it if there is memory. Concurrent readers then share one fetch.
    pub async fn get_or_fetch(
        &self,
        index: u64,
        memory: &Arc<ByteBudget>,
        fetch: impl Future<Output = Result<Bytes, ObjectError>>,
    ) -> Result<Bytes, ObjectError> {
        let load = || async {
            let bytes = fetch.await.map_err(Uncached::Failed)?;
            match memory.share(bytes.len() as u64) {
                Some(share) => Ok((compact(bytes), share)),
                None => Err(Uncached::NoMemory(bytes)),
            }
        };
        match self.chunks[index as usize].get_or_try_init(load).await {
            Ok((bytes, _)) => Ok(bytes.clone()),
            Err(Uncached::NoMemory(bytes)) => Ok(bytes),
            Err(Uncached::Failed(error)) => Err(error),
        }
    }
}
