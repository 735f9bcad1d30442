//! The blob store's interface to other nodes, implemented by [`Net`] and by a fabric in tests.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use faasm_net::{BulkSender, BulkStream, Net, PeerTable, ServiceId};
use faasm_types::id::{BlobHash, NodeId};
use faasm_wire::blobs::{BlobBulk, HaveBlobs, MissingBlobs};
use faasm_wire::decode;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

use super::transfer_error::TransferError;

/// A bidirectional stream, which is closed when it is dropped.
pub struct RemoteStream {
    pub send: Box<dyn BlobSink>,
    pub recv: Box<dyn AsyncRead + Send + Unpin>,
}

/// The sending half of a stream.
pub trait BlobSink: AsyncWrite + Send + Unpin {
    /// Writes bytes, without copying them if the transport allows it.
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

pub trait RemoteBlobs: Send + Sync + 'static {
    /// Opens a bulk stream that begins with `request`.
    fn open(
        &self,
        to: NodeId,
        request: BlobBulk,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<RemoteStream, TransferError>>;

    /// Returns those of `hashes` that a node does not have.
    fn lacking(
        &self,
        node: NodeId,
        hashes: Vec<BlobHash>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<BlobHash>, TransferError>>;

    /// The connection status of all peers, updated at every connect and disconnect.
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
            let stream = self.open_bulk(to, ServiceId::Blobs, &request, deadline).await?;
            Ok(stream.into())
        })
    }

    fn lacking(
        &self,
        node: NodeId,
        hashes: Vec<BlobHash>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<BlobHash>, TransferError>> {
        Box::pin(async move {
            let query = HaveBlobs(hashes);
            let reply =
                self.request(node, ServiceId::Blobs, &query, Bytes::new(), deadline).await?;
            let MissingBlobs(hashes) = decode("reply to a blob query", &reply.head)?;
            Ok(hashes)
        })
    }

    fn peers(&self) -> watch::Receiver<Arc<PeerTable>> {
        Net::peers(self)
    }
}
