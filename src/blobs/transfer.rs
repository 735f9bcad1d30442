//! The protocol that transfers one blob over one stream, independent of the transport.

use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::remote::{BlobSink, RemoteBlobs};
use super::transfer_error::TransferError;
use super::{MAX_BLOB, metrics};
use crate::id::{BlobHash, NodeId};
use crate::wire::blobs::{BlobBulk, BulkReply, MAX_REPLY};
use crate::wire::{MalformedMessage, decode, encode};

/// Large enough for good throughput, and small enough not to delay other traffic.
const CHUNK: usize = 256 << 10;
/// A transfer that is slower than this, in bytes per second, is aborted, so that a stalled peer
/// cannot hold resources for long.
const SLOWEST: u64 = 4 << 20;
/// Allows for the peer's queues for memory and disk, and for the latency of the disk.
pub const REPLY_WAIT: Duration = Duration::from_secs(5);

/// Limits the total size and the number of the blobs in flight.
pub struct TransferBudget {
    units: Semaphore,
}

impl TransferBudget {
    /// A blob takes at least one unit.
    const UNIT: u64 = 1 << 20;
    /// Enough for two blobs of the maximum size, or for 512 small ones.
    const UNITS: usize = 2 * (MAX_BLOB / Self::UNIT) as usize;

    pub fn new() -> Self {
        Self { units: Semaphore::new(Self::UNITS) }
    }

    /// Waits until `len` bytes are available. Dropping the permit releases them.
    pub async fn take(&self, len: u64) -> Result<SemaphorePermit<'_>, TransferError> {
        let units = len.div_ceil(Self::UNIT).clamp(1, Self::UNITS as u64);
        // There are at most 512 units, so the cast is lossless.
        self.units
            .acquire_many(units as u32)
            .await
            .map_err(|e| TransferError::Stream(e.to_string()))
    }
}

/// The time allowed for transferring `len` bytes, excluding the wait for the first one.
pub fn time_for(len: u64) -> Duration {
    Duration::from_secs(len / SLOWEST)
}

/// `what` completes the error message "timed out while …".
pub async fn within<T>(
    deadline: Instant,
    what: &'static str,
    work: impl Future<Output = Result<T, TransferError>>,
) -> Result<T, TransferError> {
    match tokio::time::timeout_at(deadline.into(), work).await {
        Ok(done) => done,
        Err(_) => Err(TransferError::TimedOut(what)),
    }
}

/// Downloads a blob from a node and verifies it. `budget` limits concurrent downloads.
pub async fn fetch(
    remote: &dyn RemoteBlobs,
    from: NodeId,
    hash: BlobHash,
    budget: &TransferBudget,
    deadline: Instant,
) -> Result<Bytes, TransferError> {
    let first = deadline.min(Instant::now() + REPLY_WAIT);
    let mut stream = remote.open(from, BlobBulk::Fetch(hash), first).await?;
    let reply = within(first, "waiting for a reply", receive_reply(&mut stream.recv)).await?;
    let len = match reply {
        BulkReply::Found(len) if len <= MAX_BLOB => len,
        BulkReply::Found(len) => return Err(TransferError::TooBig(len)),
        BulkReply::NotFound => return Err(TransferError::NotFound),
        BulkReply::Refused(why) => return Err(TransferError::Refused(why)),
        reply => return Err(unexpected(&reply)),
    };
    let last = deadline.min(Instant::now() + REPLY_WAIT + time_for(len));
    let body = async {
        let _room = budget.take(len).await?;
        send_reply(&mut stream.send, &BulkReply::Go).await?;
        receive_blob(&mut stream.recv, hash, len).await
    };
    within(last, "receiving the blob", body).await
}

/// Uploads a blob to a node, and returns when it is durable there.
pub async fn offer(
    remote: &dyn RemoteBlobs,
    to: NodeId,
    hash: BlobHash,
    bytes: &Bytes,
    deadline: Instant,
) -> Result<(), TransferError> {
    let len = bytes.len() as u64;
    let deadline = deadline.min(Instant::now() + REPLY_WAIT + time_for(len));
    let mut stream = remote.open(to, BlobBulk::Store(hash, len), deadline).await?;
    let work = async {
        match receive_reply(&mut stream.recv).await? {
            BulkReply::Go => {}
            BulkReply::Refused(why) => return Err(TransferError::Refused(why)),
            BulkReply::Full(why) => return Err(TransferError::Full(why)),
            reply => return Err(unexpected(&reply)),
        }
        let sent = send_blob(&mut *stream.send, bytes).await;
        // A node that rejects the blob stops reading and sends its reason, which is more useful
        // than the resulting write error.
        match (receive_reply(&mut stream.recv).await, sent) {
            (Ok(BulkReply::Stored), _) => Ok(()),
            (Ok(BulkReply::Refused(why)), _) => Err(TransferError::Refused(why)),
            (Ok(BulkReply::Full(why)), _) => Err(TransferError::Full(why)),
            (_, Err(error)) | (Err(error), Ok(())) => Err(error),
            (Ok(reply), Ok(())) => Err(unexpected(&reply)),
        }
    };
    within(deadline, "storing the blob", work).await
}

/// Writes a blob and closes the sending half of the stream.
pub async fn send_blob(to: &mut dyn BlobSink, bytes: &Bytes) -> Result<(), TransferError> {
    for chunk in bytes.chunks(CHUNK) {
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
    let size = usize::try_from(len).map_err(|_| TransferError::TooBig(len))?;
    // Pages are not committed until data arrives for them.
    let mut bytes = BytesMut::with_capacity(size);
    let (mut hasher, mut hashed) = (blake3::Hasher::new(), 0);
    while hashed < size {
        let end = size.min(hashed + CHUNK);
        while bytes.len() < end {
            let most = end - bytes.len();
            if from.read_buf(&mut (&mut bytes).limit(most)).await? == 0 {
                return Err(TransferError::Ended { got: bytes.len() as u64, len });
            }
        }
        hasher.update(&bytes[hashed..]);
        hashed = end;
        // Hashing a chunk occupies the control runtime for about 100 µs.
        tokio::task::yield_now().await;
    }
    if BlobHash(hasher.finalize().into()) != hash {
        return Err(TransferError::WrongHash);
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
        let why = format!("its length of {len} bytes exceeds {MAX_REPLY}");
        return Err(MalformedMessage { what: "blob stream reply", why }.into());
    }
    let mut archive = vec![0; len];
    from.read_exact(&mut archive).await?;
    Ok(decode("blob stream reply", &archive)?)
}

/// The error for a reply that is invalid at this point of the protocol.
pub fn unexpected(reply: &BulkReply) -> TransferError {
    MalformedMessage { what: "blob stream reply", why: format!("unexpected {reply:?}") }.into()
}
