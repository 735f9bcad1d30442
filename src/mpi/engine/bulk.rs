//! The payload transfer of a remote rendezvous.
//!
//! The receiver's node requests the payload on a new QUIC stream. Data-plane tasks on both nodes
//! then move it from the sender's memory to the receiver's, without involving either rank.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use faasm_net::{BulkStream, ServiceId};
use faasm_util::coop::yield_now;
use faasm_wire::mpi::{MpiPull, RankRoute};

use super::copy::{FRAGMENT_BYTES, allocate_empty};
use super::inbox::{PostedReceive, UnexpectedMessage};
use super::remote_ranks::PendingRemoteSend;
use super::world::RankWorld;
use super::{MemorySpan, ReceiveTarget, RequestStatus};
use crate::constants as c;

/// How long a stream may take to open, or go without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The most network chunks that one read returns.
const MAX_CHUNKS_PER_READ: usize = 32;

impl RankWorld {
    /// Fetches the payload of a matched rendezvous from the sender's node, in the background.
    pub(super) fn receive_remote_rendezvous(
        self: &Arc<Self>,
        to: u32,
        posted: PostedReceive,
        message: &UnexpectedMessage,
        send_id: u64,
    ) {
        let Some(remote) = &self.remote else { return posted.request.fail(c::MPI_ERR_INTERN) };
        let bytes = message.bytes();
        let transfer_len = bytes.min(posted.target.capacity());
        let error = if transfer_len < bytes { c::MPI_ERR_TRUNCATE } else { c::MPI_SUCCESS };
        let status = RequestStatus::received(&message.envelope, transfer_len, error);
        let route = RankRoute { from: to, to: message.from };
        if transfer_len == 0 {
            let host = matches!(posted.target, ReceiveTarget::Host(_)).then(Bytes::new);
            self.acknowledge_message(to, message);
            return posted.request.complete(status, host);
        }
        let pull = MpiPull { world: self.id, route, number: send_id, max_bytes: transfer_len };
        let world = Arc::clone(self);
        remote.net.spawn(self.abort_on_panic(async move {
            match world.fetch_payload(&pull, &posted.target).await {
                Ok(host) => posted.request.complete(status, host),
                Err(error) => posted.request.complete(RequestStatus { error, ..status }, None),
            }
        }));
    }

    async fn fetch_payload(
        &self,
        pull: &MpiPull,
        target: &ReceiveTarget,
    ) -> Result<Option<Bytes>, i32> {
        let lost = c::MPIX_ERR_PROC_FAILED;
        let remote = self.remote.as_ref().ok_or(lost)?;
        let node = self.find_node(pull.route.to).ok_or(lost)?;
        let bulk =
            remote.net.open_bulk(node, ServiceId::Mpi, pull, Instant::now() + STALL_TIMEOUT).await;
        let mut stream = bulk.map_err(|error| {
            tracing::debug!(%error, "failed to request the payload of an MPI message");
            lost
        })?;
        let _ = stream.send.finish();
        let mut sink = BulkSink::new(target, pull.max_bytes)?;
        let mut chunks: [Bytes; MAX_CHUNKS_PER_READ] = Default::default();
        while sink.received < pull.max_bytes {
            let read =
                tokio::time::timeout(STALL_TIMEOUT, stream.recv.read_chunks(&mut chunks)).await;
            let Ok(Ok(Some(count))) = read else { return Err(lost) };
            for chunk in chunks.iter_mut().take(count) {
                sink.write_chunk(std::mem::take(chunk))?;
            }
        }
        sink.finish()
    }

    /// Streams the payload to the receiver that requested it, in the background, and completes the
    /// send.
    pub(super) fn stream_payload(
        self: &Arc<Self>,
        pull: &MpiPull,
        pending: PendingRemoteSend,
        mut stream: BulkStream,
    ) {
        let Some(remote) = &self.remote else { return };
        let transfer_len = pull.max_bytes;
        let in_flight = self.local_rank(pending.from).map(|it| it.payloads_in_flight.subscribe());
        remote.net.spawn(self.abort_on_panic(async move {
            match write_payload(&pending, transfer_len, &mut stream).await {
                Ok(()) => {
                    // This fails only if the stream has failed, which the receiver sees.
                    let _ = stream.send.finish();
                    pending.request.complete(RequestStatus::EMPTY, None);
                    drop(pending);
                    // Wait until the payload has arrived. The receiver reports any failure.
                    let _ = tokio::time::timeout(STALL_TIMEOUT, stream.send.stopped()).await;
                    drop(in_flight);
                }
                Err(class) => {
                    let _ = stream.send.reset(1u32.into());
                    pending.request.fail(class);
                }
            }
        }));
    }
}

async fn write_payload(
    pending: &PendingRemoteSend,
    total_len: u64,
    stream: &mut BulkStream,
) -> Result<(), i32> {
    let Some(payload) = &pending.payload else { return Err(c::MPI_ERR_INTERN) };
    let mut sent = 0;
    while sent < total_len {
        let len = FRAGMENT_BYTES.min(total_len - sent);
        let fragment =
            payload.pack(sent, len).map_err(|error| error.class().unwrap_or(c::MPI_ERR_BUFFER))?;
        let written = tokio::time::timeout(STALL_TIMEOUT, stream.send.write_chunk(fragment)).await;
        if !matches!(written, Ok(Ok(()))) {
            return Err(c::MPIX_ERR_PROC_FAILED);
        }
        sent += len;
        // Let the first packets leave before the rest is packed.
        yield_now().await;
    }
    Ok(())
}

/// Writes the chunks of a stream to the receive target.
struct BulkSink<'a> {
    destination: BulkDestination<'a>,
    len: u64,
    received: u64,
}

enum BulkDestination<'a> {
    /// A contiguous buffer, into which each chunk is copied directly.
    Contiguous(&'a MemorySpan),
    /// A non-contiguous buffer, with a staging buffer and the number of bytes already unpacked.
    NonContiguous(&'a MemorySpan, BytesMut, u64),
    Host(Vec<u8>),
}

impl<'a> BulkSink<'a> {
    fn new(target: &'a ReceiveTarget, len: u64) -> Result<Self, i32> {
        let destination = match target {
            ReceiveTarget::Guest(span) if span.contiguous_address().is_some() => {
                BulkDestination::Contiguous(span)
            }
            ReceiveTarget::Guest(span) => BulkDestination::NonContiguous(span, BytesMut::new(), 0),
            ReceiveTarget::Host(_) => {
                BulkDestination::Host(allocate_empty(len).map_err(|_| c::MPI_ERR_NO_MEM)?)
            }
        };
        Ok(Self { destination, len, received: 0 })
    }

    fn write_chunk(&mut self, chunk: Bytes) -> Result<(), i32> {
        let remaining = usize::try_from(self.len - self.received).unwrap_or(usize::MAX);
        let chunk = chunk.get(..remaining).unwrap_or(&chunk);
        let offset = self.received;
        self.received += chunk.len() as u64;
        match &mut self.destination {
            BulkDestination::Contiguous(span) => {
                span.unpack(offset, chunk).map_err(|e| e.class().unwrap_or(c::MPI_ERR_BUFFER))?;
            }
            BulkDestination::Host(bytes) => bytes.extend_from_slice(chunk),
            BulkDestination::NonContiguous(span, buffer, at) => {
                buffer.extend_from_slice(chunk);
                if buffer.len() as u64 >= FRAGMENT_BYTES || self.received == self.len {
                    span.unpack(*at, buffer).map_err(|e| e.class().unwrap_or(c::MPI_ERR_BUFFER))?;
                    *at += buffer.len() as u64;
                    buffer.clear();
                }
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<Option<Bytes>, i32> {
        match self.destination {
            BulkDestination::Host(bytes) => Ok(Some(bytes.into())),
            BulkDestination::Contiguous(_) | BulkDestination::NonContiguous(..) => Ok(None),
        }
    }
}
