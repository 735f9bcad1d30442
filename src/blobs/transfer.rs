//! The protocol that transfers one blob over one stream, independent of the transport.

use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use faasm_types::id::{BlobHash, NodeId};
use faasm_wire::blobs::{BlobBulk, BulkReply, MAX_REPLY};
use faasm_wire::{MalformedMessage, decode, encode};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::remote::{BlobSink, RemoteBlobs};
use super::transfer_error::TransferError;
use super::{MAX_BLOB, metrics};

/// Large enough for good throughput, and small enough not to delay other traffic.
const CHUNK_SIZE: usize = 256 << 10;
/// A transfer that is slower than this, in bytes per second, is aborted, so that a stalled peer
/// cannot hold resources for long.
const MIN_TRANSFER_RATE: u64 = 4 << 20;
/// Allows for the peer's queues for memory and disk, and for the latency of the disk.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits the total size and the number of the blobs in flight.
pub struct TransferBudget {
    units: Semaphore,
    capacity: u64,
}

impl TransferBudget {
    /// A blob takes at least one unit.
    const UNIT: u64 = 1 << 20;
    /// Enough for two blobs of the maximum size, or for 512 small ones.
    const MAX_UNITS: u64 = 2 * MAX_BLOB / Self::UNIT;
    /// On a small node, one stalled transfer must not hold up all other small blobs.
    const MIN_UNITS: u64 = 8;
    /// A node has separate budgets for sending, receiving, fetching and searching, so that two
    /// nodes never wait for each other.
    const PER_NODE: u64 = 4;

    /// Takes one part of `node_bytes`, the node's memory for all transfers. A blob that is larger
    /// than that part is transferred alone.
    pub fn new(node_bytes: u64) -> Self {
        let units = node_bytes / Self::PER_NODE / Self::UNIT;
        let capacity = units.clamp(Self::MIN_UNITS, Self::MAX_UNITS);
        Self { units: Semaphore::new(capacity as usize), capacity }
    }

    /// Waits until `len` bytes are available. Dropping the permit releases them.
    pub async fn acquire(&self, len: u64) -> Result<SemaphorePermit<'_>, TransferError> {
        let units = len.div_ceil(Self::UNIT).clamp(1, self.capacity);
        // There are at most 512 units, so the cast is lossless.
        let permit = self.units.acquire_many(units as u32).await;
        permit.map_err(|e| TransferError::Stream(e.to_string()))
    }
}

/// The time allowed for transferring `len` bytes, excluding the wait for the first one.
pub fn transfer_time(len: u64) -> Duration {
    Duration::from_secs(len / MIN_TRANSFER_RATE)
}

/// `what` completes the error message "timed out while …".
pub async fn with_deadline<T>(
    deadline: Instant,
    what: &'static str,
    work: impl Future<Output = Result<T, TransferError>>,
) -> Result<T, TransferError> {
    tokio::time::timeout_at(deadline.into(), work)
        .await
        .map_err(|_| TransferError::TimedOut(what))?
}

/// Downloads a blob from a node and verifies it. `budget` limits concurrent downloads.
pub async fn fetch(
    remote: &dyn RemoteBlobs,
    from: NodeId,
    hash: BlobHash,
    budget: &TransferBudget,
    deadline: Instant,
) -> Result<Bytes, TransferError> {
    let reply_deadline = deadline.min(Instant::now() + REPLY_TIMEOUT);
    let mut stream = remote.open(from, BlobBulk::Fetch(hash), reply_deadline).await?;
    let reply = receive_reply(&mut stream.recv);
    let len = match with_deadline(reply_deadline, "waiting for a reply", reply).await? {
        BulkReply::Found(len) if len <= MAX_BLOB => len,
        BulkReply::Found(len) => return Err(TransferError::TooLarge(len)),
        BulkReply::NotFound => return Err(TransferError::NotFound),
        BulkReply::Rejected(reason) => return Err(TransferError::Rejected(reason)),
        reply => return Err(unexpected_reply(&reply)),
    };
    let body_deadline = deadline.min(Instant::now() + REPLY_TIMEOUT + transfer_time(len));
    let body = async {
        let _memory = budget.acquire(len).await?;
        send_reply(&mut stream.send, &BulkReply::Proceed).await?;
        receive_blob(&mut stream.recv, hash, len).await
    };
    with_deadline(body_deadline, "receiving the blob", body).await
}

/// Uploads a blob to a node, and returns when it is durable there.
pub async fn upload(
    remote: &dyn RemoteBlobs,
    to: NodeId,
    hash: BlobHash,
    bytes: &Bytes,
    deadline: Instant,
) -> Result<(), TransferError> {
    let len = bytes.len() as u64;
    let deadline = deadline.min(Instant::now() + REPLY_TIMEOUT + transfer_time(len));
    let mut stream = remote.open(to, BlobBulk::Store(hash, len), deadline).await?;
    let work = async {
        match receive_reply(&mut stream.recv).await? {
            BulkReply::Proceed => {}
            BulkReply::Rejected(reason) => return Err(TransferError::Rejected(reason)),
            BulkReply::Full(reason) => return Err(TransferError::Full(reason)),
            reply => return Err(unexpected_reply(&reply)),
        }
        let sent = send_blob(&mut *stream.send, bytes).await;
        // A node that rejects the blob stops reading and sends its reason, which is more useful
        // than the resulting write error.
        match (receive_reply(&mut stream.recv).await, sent) {
            (Ok(BulkReply::Stored), _) => Ok(()),
            (Ok(BulkReply::Rejected(reason)), _) => Err(TransferError::Rejected(reason)),
            (Ok(BulkReply::Full(reason)), _) => Err(TransferError::Full(reason)),
            (_, Err(error)) | (Err(error), Ok(())) => Err(error),
            (Ok(reply), Ok(())) => Err(unexpected_reply(&reply)),
        }
    };
    with_deadline(deadline, "storing the blob", work).await
}

/// Writes a blob and closes the sending half of the stream.
pub async fn send_blob(to: &mut dyn BlobSink, bytes: &Bytes) -> Result<(), TransferError> {
    for chunk in bytes.chunks(CHUNK_SIZE) {
        to.write_shared(bytes.slice_ref(chunk)).await?;
        ::metrics::counter!(metrics::SENT_BYTES).increment(chunk.len() as u64);
    }
    Ok(to.shutdown().await?)
}

/// Reads a blob of `len` bytes, hashing it as it arrives. The caller must have checked `len`
/// against [`MAX_BLOB`] and acquired memory for it.
pub async fn receive_blob<R>(from: &mut R, hash: BlobHash, len: u64) -> Result<Bytes, TransferError>
where
    R: AsyncRead + Unpin + ?Sized,
{
    let size = usize::try_from(len).map_err(|_| TransferError::TooLarge(len))?;
    // Pages are not committed until data arrives for them.
    let mut bytes = BytesMut::with_capacity(size);
    let (mut hasher, mut hashed) = (blake3::Hasher::new(), 0);
    while hashed < size {
        let end = size.min(hashed + CHUNK_SIZE);
        while bytes.len() < end {
            let remaining = end - bytes.len();
            if from.read_buf(&mut (&mut bytes).limit(remaining)).await? == 0 {
                return Err(TransferError::Truncated { received: bytes.len() as u64, len });
            }
        }
        hasher.update(&bytes[hashed..]);
        hashed = end;
        // Hashing a chunk occupies the control runtime for about 100 µs.
        tokio::task::yield_now().await;
    }
    if BlobHash(hasher.finalize().into()) != hash {
        return Err(TransferError::HashMismatch);
    }
    ::metrics::counter!(metrics::RECEIVED_BYTES).increment(len);
    Ok(bytes.freeze())
}

/// Writes a length-prefixed reply.
pub async fn send_reply<W>(to: &mut W, reply: &BulkReply) -> Result<(), TransferError>
where
    W: AsyncWrite + Unpin + ?Sized,
{
    let archive = encode(reply);
    let mut frame = Vec::with_capacity(4 + archive.len());
    frame.extend_from_slice(&(archive.len() as u32).to_le_bytes());
    frame.extend_from_slice(&archive);
    Ok(to.write_all(&frame).await?)
}

/// Reads a reply of at most [`MAX_REPLY`] bytes.
pub async fn receive_reply<R>(from: &mut R) -> Result<BulkReply, TransferError>
where
    R: AsyncRead + Unpin + ?Sized,
{
    let len = from.read_u32_le().await? as usize;
    if len > MAX_REPLY {
        let reason = format!("its length of {len} bytes exceeds {MAX_REPLY}");
        return Err(MalformedMessage { what: "blob stream reply", reason }.into());
    }
    let mut archive = vec![0; len];
    from.read_exact(&mut archive).await?;
    Ok(decode("blob stream reply", &archive)?)
}

/// The error for a reply that is invalid at this point of the protocol.
pub fn unexpected_reply(reply: &BulkReply) -> TransferError {
    MalformedMessage { what: "blob stream reply", reason: format!("unexpected {reply:?}") }.into()
}
