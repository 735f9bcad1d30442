//! Serves the requests of peers: to fetch a blob, to store one, and to list those that are missing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_net::{BulkStream, Inbound, Peer, Replier};
use faasm_types::id::{BlobHash, NodeId};
use faasm_wire::blobs::{BlobBulk, BulkReply, HaveBlobs, MAX_HAVE_HASHES, MissingBlobs};
use faasm_wire::{MalformedMessage, decode};
use tokio::sync::Semaphore;

use super::bucket_store::BucketStore;
use super::local::LocalBlobs;
use super::remote::RemoteStream;
use super::store::BlobSource;
use super::transfer::{
    self, TransferBudget, receive_reply, send_reply, transfer_time, unexpected_reply, with_deadline,
};
use super::transfer_error::TransferError;
use super::{BlobError, MAX_BLOB};

/// Admission control for transfers that peers start, whether running or waiting; further streams
/// are closed. The transfer budgets limit their memory.
const MAX_INBOUND_TRANSFERS: usize = 256;

/// Cheap to clone.
#[derive(Clone)]
pub struct BlobServer {
    inner: Arc<BlobServerInner>,
}

struct BlobServerInner {
    local: LocalBlobs,
    /// Where blobs that are not on the disk come from.
    bucket: Option<Arc<BucketStore>>,
    closed: AtomicBool,
    /// The number of blobs that are being received.
    incoming: AtomicUsize,
    admission: Arc<Semaphore>,
    /// The two directions have separate budgets, so that nodes that fetch from each other cannot
    /// deadlock.
    send_budget: TransferBudget,
    receive_budget: TransferBudget,
    timeout: Duration,
}

impl BlobServer {
    /// A transfer is aborted after `timeout`, plus an allowance for the size of the blob.
    pub fn new(local: LocalBlobs, timeout: Duration) -> Self {
        Self::with_sources(local, None, timeout)
    }

    /// Also serves the blobs in a bucket, for the peers that have not been configured with it yet.
    pub fn for_bucket(store: Arc<BucketStore>) -> Self {
        Self::with_sources(store.local().clone(), Some(store), transfer::REPLY_TIMEOUT)
    }

    fn with_sources(
        local: LocalBlobs,
        bucket: Option<Arc<BucketStore>>,
        timeout: Duration,
    ) -> Self {
        let transfer_bytes = local.transfer_bytes;
        let inner = BlobServerInner {
            local,
            bucket,
            closed: AtomicBool::new(false),
            incoming: AtomicUsize::new(0),
            admission: Arc::new(Semaphore::new(MAX_INBOUND_TRANSFERS)),
            send_budget: TransferBudget::new(transfer_bytes),
            receive_budget: TransferBudget::new(transfer_bytes),
            timeout,
        };
        Self { inner: Arc::new(inner) }
    }

    /// A closed server rejects new blobs. A leaving node closes it after handing over its blobs.
    pub fn set_closed(&self, closed: bool) {
        self.inner.closed.store(closed, Ordering::SeqCst);
    }

    /// Whether no blob is being received.
    pub fn is_idle(&self) -> bool {
        self.inner.incoming.load(Ordering::SeqCst) == 0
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
            let reason =
                format!("the announced size of {len} bytes exceeds the limit of {MAX_BLOB} bytes");
            return Err(MalformedMessage { what: "blob stream", reason });
        }
        let Ok(permit) = self.inner.admission.clone().try_acquire_owned() else {
            tracing::warn!(%from, "rejected a blob transfer: too many are in flight");
            return Ok(());
        };
        let inner = self.inner.clone();
        self.inner.local.runtime().spawn(async move {
            let _permit = permit;
            let (what, result) = match request {
                BlobBulk::Fetch(hash) => ("send", inner.send(hash, stream).await),
                BlobBulk::Store(hash, len) => ("keep", inner.receive(hash, len, stream).await),
            };
            if let Err(error) = result {
                let reason = error.describe(from);
                tracing::warn!(%from, what, ?request, reason, "failed to serve a blob transfer");
            }
        });
        Ok(())
    }

    /// Replies to a [`HaveBlobs`] query.
    pub fn lacking(&self, head: &[u8]) -> Result<MissingBlobs, MalformedMessage> {
        let HaveBlobs(hashes) = decode("blob request", head)?;
        if hashes.len() > MAX_HAVE_HASHES {
            let reason = format!("{} hashes exceed the limit of {MAX_HAVE_HASHES}", hashes.len());
            return Err(MalformedMessage { what: "blob request", reason });
        }
        Ok(MissingBlobs(self.inner.local.lacking(&hashes)))
    }
}

impl BlobServerInner {
    async fn send(&self, hash: BlobHash, mut stream: RemoteStream) -> Result<(), TransferError> {
        // The size of a blob in the bucket is not known before its download.
        let Some(len) = self.local.len_of(&hash).or(self.bucket.as_ref().map(|_| MAX_BLOB)) else {
            let reply = send_reply(&mut stream.send, &BulkReply::NotFound);
            return with_deadline(self.deadline_for(0), "sending the reply", reply).await;
        };
        let work = async {
            let _memory = self.send_budget.acquire(len).await?;
            let found = match &self.bucket {
                Some(bucket) => bucket.find(hash, self.deadline_for(len)).await,
                None => self.local.read(&hash).await,
            };
            match found {
                Ok(Some(bytes)) => {
                    let found = BulkReply::Found(bytes.len() as u64);
                    send_reply(&mut stream.send, &found).await?;
                    match receive_reply(&mut stream.recv).await? {
                        BulkReply::Proceed => {}
                        reply => return Err(unexpected_reply(&reply)),
                    }
                    transfer::send_blob(&mut *stream.send, &bytes).await
                }
                Ok(None) => send_reply(&mut stream.send, &BulkReply::NotFound).await,
                Err(e) => send_reply(&mut stream.send, &BulkReply::rejected(e.to_string())).await,
            }
        };
        with_deadline(self.deadline_for(len), "sending the blob", work).await
    }

    async fn receive(
        &self,
        hash: BlobHash,
        len: u64,
        mut stream: RemoteStream,
    ) -> Result<(), TransferError> {
        let _incoming = IncomingBlob::new(&self.incoming);
        let work = async {
            if self.closed.load(Ordering::SeqCst) {
                return Err(TransferError::Leaving);
            }
            let _memory = self.receive_budget.acquire(len).await?;
            let reservation = self.local.reserve(len).await?;
            send_reply(&mut stream.send, &BulkReply::Proceed).await?;
            let bytes = transfer::receive_blob(&mut stream.recv, hash, len).await?;
            // Store the blob even if this node does not consider itself a target: the sender counts
            // the reply as a durable replica.
            Ok(self.local.persist(hash, bytes, reservation).await?)
        };
        let result = with_deadline(self.deadline_for(len), "receiving the blob", work).await;
        let reply = match &result {
            Ok(()) => BulkReply::Stored,
            Err(TransferError::Local(BlobError::Full(reason))) => BulkReply::full(reason),
            Err(error) => BulkReply::rejected(error.to_string()),
        };
        let reply = send_reply(&mut stream.send, &reply);
        let replied = with_deadline(self.deadline_for(0), "sending the reply", reply).await;
        result.and(replied)
    }

    fn deadline_for(&self, len: u64) -> Instant {
        Instant::now() + self.timeout + transfer_time(len)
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
