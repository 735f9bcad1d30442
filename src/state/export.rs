//! Reads one version of a value for a backup: its written chunks, and the bounds of its elements.
//!
//! Each read renews the primary's pin of its version. If the version is lost nevertheless, as in a
//! failover, a read fails with [`Retry`](faasm_wire::state::OpRejection::Retry).

use bytes::Bytes;
use faasm_wire::state::{ByteExtent, OwnerResponse, PullOp, PulledBytes, ValueOp, ValueVersion};

use super::global::StateError;
use super::stream::GlobalValue;

/// The data at the start of a range. Bytes before `next_offset` that no part covers are zero.
#[derive(Debug)]
pub struct WrittenParts {
    pub version: ValueVersion,
    /// The length of the value.
    pub len: u64,
    /// Data with its offsets, in order.
    pub parts: Vec<(u64, Bytes)>,
    pub next_offset: u64,
}

/// Consecutive appended elements.
#[derive(Debug)]
pub struct ElementPage {
    pub version: ValueVersion,
    /// The number of elements of the value.
    pub count: u64,
    /// Their positions in the value.
    pub elements: Vec<ByteExtent>,
}

impl GlobalValue {
    /// Reads as much of `start..end` as fits into one response, by default at the current version.
    pub async fn read_written(
        &self,
        (start, end): (u64, u64),
        at: Option<ValueVersion>,
    ) -> Result<WrittenParts, StateError> {
        let range = ByteExtent { off: start, len: end - start };
        let pull = PullOp { range, since: Some(ValueVersion::ZEROS), extra_chunks: Vec::new(), at };
        let (pulled, mut body) = self.request(ValueOp::Pull(pull)).await?;
        let mut parts = Vec::new();
        for extent in pulled.extents {
            let len = usize::try_from(extent.len).ok().filter(|len| *len <= body.len());
            let bytes = body.split_to(len.ok_or_else(invalid_reply)?);
            // The primary sends whole chunks.
            let (from, to) =
                (extent.off.max(start), extent.off.saturating_add(extent.len).min(end));
            if from < to {
                let index = |offset: u64| (offset - extent.off) as usize;
                parts.push((from, bytes.slice(index(from)..index(to))));
            }
        }
        if pulled.next_offset <= start && start < end {
            return Err(invalid_reply());
        }
        let PulledBytes { version, len, next_offset, .. } = pulled;
        Ok(WrittenParts { version, len, parts, next_offset })
    }

    /// Lists elements from index `first` on, by default at the current version. After the elements
    /// have been cleared, an older version appears to have none.
    pub async fn elements(
        &self,
        first: u64,
        at: Option<ValueVersion>,
    ) -> Result<ElementPage, StateError> {
        let (pulled, _) = self.request(ValueOp::ElementBounds { first, at }).await?;
        Ok(ElementPage { version: pulled.version, count: pulled.len, elements: pulled.extents })
    }

    async fn request(&self, op: ValueOp) -> Result<(PulledBytes, Bytes), StateError> {
        match self.global.read(self.destination(), op).await? {
            (OwnerResponse::Pulled(pulled), body) => Ok((pulled, body)),
            _ => Err(invalid_reply()),
        }
    }
}

fn invalid_reply() -> StateError {
    StateError::Unavailable("the primary sent an invalid reply".into())
}
