//! Serves the requests of peers: to fetch a blob, to store a blob, and to list the blobs that this
//! node lacks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::local::LocalBlobs;
use super::remote::RemoteStream;
use super::transfer::{
    self, TransferBudget, receive_reply, send_reply, time_for, unexpected, within,
};
use super::transfer_error::TransferError;
use super::{BlobError, MAX_BLOB};
use crate::id::{BlobHash, NodeId};
use crate::net::{BulkStream, Inbound, Peer, Replier};
use crate::wire::blobs::{BlobBulk, BulkReply, HaveBlobs, LackingBlobs, MAX_HAVE};
use crate::wire::{MalformedMessage, decode};

/// Admission control for transfers that peers start, whether running or waiting; further streams
/// are closed. The transfer budgets limit their memory.
const ADMITTED: usize = 256;

/// Cheap to clone.
#[derive(Clone)]
pub struct BlobServer {
    inner: Arc<BlobServerInner>,
}

struct BlobServerInner {
    local: LocalBlobs,
    closed: AtomicBool,
    /// The number of blobs that are being received.
    taking: AtomicUsize,
    admitted: Arc<Semaphore>,
    /// The two directions have separate budgets, so that nodes that fetch from each other cannot
    /// deadlock.
    sending: TransferBudget,
    keeping: TransferBudget,
    patience: Duration,
}

impl BlobServer {
    /// Serves the blobs in `local`. A transfer is aborted after `timeout`, plus an allowance for
    /// the size of the blob.
    pub fn new(local: LocalBlobs, patience: Duration) -> Self {
        let admitted = Arc::new(Semaphore::new(ADMITTED));
        let (sending, keeping) = (TransferBudget::new(), TransferBudget::new());
        let (closed, taking) = (AtomicBool::new(false), AtomicUsize::new(0));
        let inner = BlobServerInner { local, closed, taking, admitted, sending, keeping, patience };
        Self { inner: Arc::new(inner) }
    }

    /// A closed server rejects new blobs. It is closed when this node is leaving the cluster and
    /// has handed over its blobs.
    pub fn set_closed(&self, closed: bool) {
        self.inner.closed.store(closed, Ordering::SeqCst);
    }

    /// Whether no blob is being received.
    pub fn is_idle(&self) -> bool {
        self.inner.taking.load(Ordering::SeqCst) == 0
    }

    /// Serves a bulk stream from a peer in the background.
    pub fn accept(
        &self,
        from: NodeId,
        head: &[u8],
        stream: RemoteStream,
    ) -> Result<(), MalformedMessage> {
        let request: BlobBulk = decode("blob stream", head)?;
        if let BlobBulk::Store(_, len) = request
            && len > MAX_BLOB
        {
            let why =
                format!("the announced size of {len} bytes exceeds the limit of {MAX_BLOB} bytes");
            return Err(MalformedMessage { what: "blob stream", why });
        }
        let Ok(admitted) = self.inner.admitted.clone().try_acquire_owned() else {
            tracing::warn!(%from, "rejected a blob transfer: too many are in flight");
            return Ok(());
        };
        let inner = self.inner.clone();
        self.inner.local.runtime().spawn(async move {
            let _admitted = admitted;
            let (what, done) = match request {
                BlobBulk::Fetch(hash) => ("send", inner.send(hash, stream).await),
                BlobBulk::Store(hash, len) => ("keep", inner.keep(hash, len, stream).await),
            };
            if let Err(error) = done {
                let why = error.told(from);
                tracing::warn!(%from, what, ?request, why, "failed to serve a blob transfer");
            }
        });
        Ok(())
    }

    /// Replies to a [`HaveBlobs`] query.
    pub fn lacking(&self, head: &[u8]) -> Result<LackingBlobs, MalformedMessage> {
        let HaveBlobs(hashes) = decode("blob request", head)?;
        if hashes.len() > MAX_HAVE {
            let why = format!("{} hashes exceed the limit of {MAX_HAVE}", hashes.len());
            return Err(MalformedMessage { what: "blob request", why });
        }
        Ok(LackingBlobs(self.inner.local.lacking(&hashes)))
    }
}

impl BlobServerInner {
    async fn send(&self, hash: BlobHash, mut stream: RemoteStream) -> Result<(), TransferError> {
        let Some(len) = self.local.len_of(&hash) else {
            let reply = send_reply(&mut stream.send, &BulkReply::NotFound);
            return within(self.until(0), "sending the reply", reply).await;
        };
        let work = async {
            let _room = self.sending.take(len).await?;
            match self.local.read(&hash).await {
                Ok(Some(bytes)) => {
                    let found = BulkReply::Found(bytes.len() as u64);
                    send_reply(&mut stream.send, &found).await?;
                    match receive_reply(&mut stream.recv).await? {
                        BulkReply::Go => {}
                        reply => return Err(unexpected(&reply)),
                    }
                    transfer::send_blob(&mut *stream.send, &bytes).await
                }
                Ok(None) => send_reply(&mut stream.send, &BulkReply::NotFound).await,
                Err(e) => send_reply(&mut stream.send, &BulkReply::refused(e.to_string())).await,
            }
        };
        within(self.until(len), "sending the blob", work).await
    }

    async fn keep(
        &self,
        hash: BlobHash,
        len: u64,
        mut stream: RemoteStream,
    ) -> Result<(), TransferError> {
        let _taking = IncomingBlob::new(&self.taking);
        let work = async {
            if self.closed.load(Ordering::SeqCst) {
                return Err(TransferError::Leaving);
            }
            let _memory = self.keeping.take(len).await?;
            let room = self.local.room(len).await?;
            send_reply(&mut stream.send, &BulkReply::Go).await?;
            let bytes = transfer::receive_blob(&mut stream.recv, hash, len).await?;
            // Store the blob even if this node does not consider itself a target: the sender counts
            // the reply as a durable replica.
            Ok(self.local.keep(hash, bytes, room).await?)
        };
        let done = within(self.until(len), "receiving the blob", work).await;
        let reply = match &done {
            Ok(()) => BulkReply::Stored,
            Err(TransferError::Here(BlobError::Full(why))) => BulkReply::full(why),
            Err(error) => BulkReply::refused(error.to_string()),
        };
        let reply = send_reply(&mut stream.send, &reply);
        let told = within(self.until(0), "sending the reply", reply).await;
        done.and(told)
    }

    fn until(&self, len: u64) -> Instant {
        Instant::now() + self.patience + time_for(len)
    }
}

/// Counts a blob as being received until it is dropped.
struct IncomingBlob<'a>(&'a AtomicUsize);

impl<'a> IncomingBlob<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(count)
    }
}

impl Drop for IncomingBlob<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Inbound for BlobServer {
    fn request(
        &self,
        _from: Peer,
        head: &[u8],
        _body: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        reply.send(&self.lacking(head)?, Bytes::new());
        Ok(())
    }

    fn bulk(&self, from: Peer, head: &[u8], stream: BulkStream) -> Result<(), MalformedMessage> {
        self.accept(from.node, head, stream.into())
    }
}
