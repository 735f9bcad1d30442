//! The payload transfer of a remote rendezvous.
//!
//! The receiver's node requests the payload on a new bulk stream. Data-plane tasks on both nodes
//! then move it from the sender's memory to the receiver's, without involving either rank. A large
//! payload has a stripe, and a task, on each executor.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use faasm_net::{BulkStream, Net, ServiceId};
use faasm_types::id::NodeId;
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
        let Some(node) = self.find_node(route.to) else {
            let error = c::MPIX_ERR_PROC_FAILED;
            return posted.request.complete(RequestStatus { error, ..status }, None);
        };
        let net = remote.net.clone();
        remote.net.spawn(
            node,
            self.transfer(async move {
                match fetch_payload(&net, node, &pull, posted.target).await {
                    Ok(host) => posted.request.complete(status, host),
                    Err(error) => posted.request.complete(RequestStatus { error, ..status }, None),
                }
            }),
        );
    }

    /// Streams the payload to the receiver that requested it, in the background, and completes the
    /// send.
    pub(super) fn stream_payload(
        self: &Arc<Self>,
        node: NodeId,
        pull: &MpiPull,
        pending: PendingRemoteSend,
        stream: BulkStream,
    ) {
        let Some(remote) = &self.remote else { return };
        let transfer_len = pull.max_bytes;
        let in_flight = self.local_rank(pending.from).map(|it| it.payloads_in_flight.subscribe());
        remote.net.spawn(
            node,
            self.transfer(async move {
                let pending = Arc::new(pending);
                let write = |stripe, range| write_stripe(Arc::clone(&pending), stripe, range);
                match collect_stripes(stream.for_each_stripe(transfer_len, write).await) {
                    Ok(stripes) => {
                        pending.request.complete(RequestStatus::EMPTY, None);
                        drop(pending);
                        // Wait until the payload has arrived. The receiver reports any failure.
                        for stripe in stripes {
                            let _ =
                                tokio::time::timeout(STALL_TIMEOUT, stripe.send.stopped()).await;
                        }
                        drop(in_flight);
                    }
                    Err(class) => pending.request.fail(class),
                }
            }),
        );
    }
}

fn collect_stripes<T>(results: Option<Vec<Result<T, i32>>>) -> Result<Vec<T>, i32> {
    results.ok_or(c::MPI_ERR_INTERN)?.into_iter().collect()
}

/// On failure, the receiver sees the stripe end early.
async fn write_stripe(
    pending: Arc<PendingRemoteSend>,
    mut stripe: BulkStream,
    range: Range<u64>,
) -> Result<BulkStream, i32> {
    let Some(payload) = &pending.payload else { return Err(c::MPI_ERR_INTERN) };
    let step = stripe.bytes_per_poll();
    for offset in range.clone().step_by(step as usize) {
        let packed = payload.pack(offset, step.min(range.end - offset));
        let fragment = packed.map_err(|error| error.class().unwrap_or(c::MPI_ERR_BUFFER))?;
        let written = tokio::time::timeout(STALL_TIMEOUT, stripe.send.write_chunk(fragment)).await;
        if !matches!(written, Ok(Ok(()))) {
            return Err(c::MPIX_ERR_PROC_FAILED);
        }
        // Let the first packets leave before the rest is packed.
        yield_now().await;
    }
    // This fails only if the stream has failed, which the receiver sees.
    let _ = stripe.send.finish();
    Ok(stripe)
}

async fn fetch_payload(
    net: &Net,
    node: NodeId,
    pull: &MpiPull,
    target: ReceiveTarget,
) -> Result<Option<Bytes>, i32> {
    let (len, deadline) = (pull.max_bytes, Instant::now() + STALL_TIMEOUT);
    let opened = net.open_striped((node, ServiceId::Mpi), pull, len, deadline).await;
    let stream = opened.map_err(|error| {
        tracing::debug!(%error, "failed to request the payload of an MPI message");
        c::MPIX_ERR_PROC_FAILED
    })?;
    let ReceiveTarget::Guest(span) = target else {
        return read_to_host(stream, len).await.map(Some);
    };
    let span = Arc::new(span);
    let read = |stripe, range| read_to_guest(Arc::clone(&span), stripe, range);
    collect_stripes(stream.for_each_stripe(len, read).await).map(|_| None)
}

/// Each stripe fills its part of one allocation, so joining the parts copies nothing.
async fn read_to_host(stream: BulkStream, len: u64) -> Result<Bytes, i32> {
    let allocation = allocate_empty(len).map_err(|_| c::MPI_ERR_NO_MEM)?;
    let mut rest = BytesMut::from(Bytes::from(allocation));
    let read = |stripe, range: Range<u64>| {
        let after = rest.split_off((range.end - range.start) as usize);
        let mut part = std::mem::replace(&mut rest, after);
        async move {
            let append = |_, chunk: &[u8]| {
                part.extend_from_slice(chunk);
                Ok(())
            };
            read_stripe(stripe, range, append).await.map(|()| part)
        }
    };
    let mut whole = BytesMut::new();
    for part in collect_stripes(stream.for_each_stripe(len, read).await)? {
        whole.unsplit(part);
    }
    Ok(whole.freeze())
}

async fn read_to_guest(
    span: Arc<MemorySpan>,
    stripe: BulkStream,
    range: Range<u64>,
) -> Result<(), i32> {
    let unpack = |offset, bytes: &[u8]| {
        span.unpack(offset, bytes).map_err(|error| error.class().unwrap_or(c::MPI_ERR_BUFFER))
    };
    if span.contiguous_address().is_some() {
        return read_stripe(stripe, range, unpack).await;
    }
    // Seeking in a derived datatype is too slow to repeat for every packet.
    let (mut staged, stripe_end) = (Vec::new(), range.end);
    let stage = |offset, chunk: &[u8]| {
        let end = offset + chunk.len() as u64;
        staged.extend_from_slice(chunk);
        if staged.len() as u64 >= FRAGMENT_BYTES || end == stripe_end {
            unpack(end - staged.len() as u64, &staged)?;
            staged.clear();
        }
        Ok(())
    };
    read_stripe(stripe, range, stage).await
}

/// Passes each chunk of a stripe to `write`, with its offset in the payload.
async fn read_stripe(
    mut stripe: BulkStream,
    mut range: Range<u64>,
    mut write: impl FnMut(u64, &[u8]) -> Result<(), i32>,
) -> Result<(), i32> {
    let _ = stripe.send.finish();
    let mut chunks: [Bytes; MAX_CHUNKS_PER_READ] = Default::default();
    while !range.is_empty() {
        let read = tokio::time::timeout(STALL_TIMEOUT, stripe.recv.read_chunks(&mut chunks)).await;
        let Ok(Ok(Some(count))) = read else { return Err(c::MPIX_ERR_PROC_FAILED) };
        for mut chunk in chunks[..count].iter_mut().map(std::mem::take) {
            chunk.truncate((range.end - range.start) as usize);
            write(range.start, &chunk)?;
            range.start += chunk.len() as u64;
        }
    }
    Ok(())
}
