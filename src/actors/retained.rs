//! The replies that an actor retains for duplicates, in memory or on its node's disk.

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use faasm_types::errno::CallError;
use futures_util::future::BoxFuture;

/// The concatenated outputs of some replies. Dropping the last reference deletes it.
pub trait ReplyFile: Debug + Send + Sync {
    fn size(&self) -> u64;
    /// Returns exactly these bytes.
    fn read(self: Arc<Self>, range: Range<u64>) -> BoxFuture<'static, io::Result<Bytes>>;
}

#[derive(Debug, Clone)]
pub struct SpilledOutput {
    pub file: Arc<dyn ReplyFile>,
    pub range: Range<u64>,
}

impl PartialEq for SpilledOutput {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file) && self.range == other.range
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RetainedOutput {
    InMemory(Bytes),
    Spilled(SpilledOutput),
}

impl RetainedOutput {
    pub fn size(&self) -> usize {
        match self {
            Self::InMemory(bytes) => bytes.len(),
            Self::Spilled(SpilledOutput { range, .. }) => (range.end - range.start) as usize,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RetainedReply {
    pub result: Result<u8, CallError>,
    pub output: RetainedOutput,
}
