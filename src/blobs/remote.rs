//! What the blob store asks of other nodes: over [`Net`], or over an in-process fabric in tests.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

use super::transfer_error::TransferError;
use crate::id::{BlobHash, NodeId};
use crate::net::{BulkSender, BulkStream, Net, PeerTable, ServiceId};
use crate::wire::blobs::{BlobBulk, HaveBlobs, LackingBlobs};
use crate::wire::decode;

/// Bytes both ways. Dropping it ends it.
pub struct RemoteStream {
    /// To the other node.
    pub send: Box<dyn BlobSink>,
    /// From the other node.
    pub recv: Box<dyn AsyncRead + Send + Unpin>,
}

/// The sending half of a stream.
pub trait BlobSink: AsyncWrite + Send + Unpin {
    /// Writes bytes that it may keep instead of copying them.
    fn write_shared(&mut self, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.write_all(&bytes).await })
    }
}

impl BlobSink for BulkSender {
    fn write_shared(&mut self, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { Ok(self.write_chunk(bytes).await?) })
    }
}

impl From<BulkStream> for RemoteStream {
    fn from(stream: BulkStream) -> Self {
        Self { send: Box::new(stream.send), recv: Box::new(stream.recv) }
    }
}

/// The other nodes.
pub trait RemoteBlobs: Send + Sync + 'static {
    /// Opens a bulk stream that begins with `request`.
    fn open(
        &self,
        to: NodeId,
        request: BlobBulk,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<RemoteStream, TransferError>>;

    /// Asks which of these blobs a node lacks.
    fn lacking(
        &self,
        of: NodeId,
        hashes: Vec<BlobHash>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<BlobHash>, TransferError>>;

    /// The other nodes and which of them are connected; changes at each connect and disconnect.
    fn peers(&self) -> watch::Receiver<Arc<PeerTable>>;
}

impl RemoteBlobs for Net {
    fn open(
        &self,
        to: NodeId,
        request: BlobBulk,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<RemoteStream, TransferError>> {
        Box::pin(async move {
            let stream = self.bulk(to, ServiceId::Blobs, &request, deadline).await?;
            Ok(stream.into())
        })
    }

    fn lacking(
        &self,
        of: NodeId,
        hashes: Vec<BlobHash>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<BlobHash>, TransferError>> {
        Box::pin(async move {
            let question = HaveBlobs(hashes);
            let reply =
                self.request(of, ServiceId::Blobs, &question, Bytes::new(), deadline).await?;
            let LackingBlobs(hashes) = decode("answer to Have", &reply.head)?;
            Ok(hashes)
        })
    }

    fn peers(&self) -> watch::Receiver<Arc<PeerTable>> {
        Net::peers(self)
    }
}
