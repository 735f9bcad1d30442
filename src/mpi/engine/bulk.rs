//! The payload transfer of a remote rendezvous.
//!
//! The receiver's node requests the payload on a new QUIC stream. Data-plane tasks on both nodes
//! then move it from the sender's memory to the receiver's, without involving either rank.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};

use super::copy::{PIECE, host_room};
use super::inbox::{PostedReceive, UnexpectedMessage};
use super::remote_ranks::RendezvousSend;
use super::world::RankWorld;
use super::{MemorySpan, RequestStatus, SendTarget};
use crate::coop::yield_now;
use crate::mpi::constants as c;
use crate::net::{BulkStream, ServiceId};
use crate::wire::mpi::{MpiPull, RankRoute};

/// How long a stream may take to open, or go without progress.
const STALL: Duration = Duration::from_secs(60);
/// The most network chunks that one read returns.
const CHUNKS: usize = 32;

impl RankWorld {
    /// Fetches the payload of a matched rendezvous from the sender's node, in the background.
    pub(super) fn receive_remote_rendezvous(
        self: &Arc<Self>,
        to: u32,
        posted: PostedReceive,
        message: &UnexpectedMessage,
        number: u64,
    ) {
        let Some(remote) = &self.remote else { return posted.request.fail(c::MPI_ERR_INTERN) };
        let bytes = message.bytes();
        let most = bytes.min(posted.target.room());
        let error = if most < bytes { c::MPI_ERR_TRUNCATE } else { c::MPI_SUCCESS };
        let status = RequestStatus::received(&message.envelope, most, error);
        let route = RankRoute { from: to, to: message.from };
        if most == 0 {
            let host = matches!(posted.target, SendTarget::Host(_)).then(Bytes::new);
            posted.request.complete(status, host);
            return self.taken(to, message);
        }
        let ask = MpiPull { world: self.id, route, number, most };
        let world = Arc::clone(self);
        remote.net.spawn(self.abort_on_panic(async move {
            match world.fetch(&ask, &posted.target).await {
                Ok(host) => posted.request.complete(status, host),
                Err(error) => posted.request.complete(RequestStatus { error, ..status }, None),
            }
        }));
    }

    async fn fetch(&self, ask: &MpiPull, target: &SendTarget) -> Result<Option<Bytes>, i32> {
        let lost = c::MPIX_ERR_PROC_FAILED;
        let remote = self.remote.as_ref().ok_or(lost)?;
        let node = *self.nodes.get(ask.route.to as usize).ok_or(lost)?;
        let bulk = remote.net.bulk(node, ServiceId::Mpi, ask, Instant::now() + STALL).await;
        let mut stream = bulk.map_err(|error| {
            tracing::debug!(%error, "failed to request the payload of an MPI message");
            lost
        })?;
        let _ = stream.send.finish();
        let mut into = BulkSink::new(target, ask.most)?;
        let mut chunks: [Bytes; CHUNKS] = Default::default();
        while into.done < ask.most {
            let read = tokio::time::timeout(STALL, stream.recv.read_chunks(&mut chunks)).await;
            let count = match read {
                Ok(Ok(Some(count))) => count,
                _ => return Err(lost),
            };
            for chunk in chunks.iter_mut().take(count) {
                into.take(std::mem::take(chunk))?;
            }
        }
        into.end()
    }

    /// Streams the payload to the receiver that requested it, in the background, and completes the
    /// send.
    pub(super) fn push(
        self: &Arc<Self>,
        ask: &MpiPull,
        sending: RendezvousSend,
        mut stream: BulkStream,
    ) {
        let Some(remote) = &self.remote else { return };
        let most = ask.most;
        remote.net.spawn(self.abort_on_panic(async move {
            let class = match write(&sending, most, &mut stream).await {
                Ok(()) => {
                    // This fails only if the stream has failed, which the receiver sees.
                    let _ = stream.send.finish();
                    return sending.request.complete(RequestStatus::EMPTY, None);
                }
                Err(class) => class,
            };
            let _ = stream.send.reset(1u32.into());
            sending.request.fail(class);
        }));
    }
}

async fn write(sending: &RendezvousSend, most: u64, stream: &mut BulkStream) -> Result<(), i32> {
    let Some(payload) = &sending.payload else { return Err(c::MPI_ERR_INTERN) };
    let mut done = 0;
    while done < most {
        let len = PIECE.min(most - done);
        let piece =
            payload.pack(done, len).map_err(|error| error.class().unwrap_or(c::MPI_ERR_BUFFER))?;
        let written = tokio::time::timeout(STALL, stream.send.write_chunk(piece)).await;
        if !matches!(written, Ok(Ok(()))) {
            return Err(c::MPIX_ERR_PROC_FAILED);
        }
        done += len;
        // Let the first packets leave before the rest is packed.
        yield_now().await;
    }
    Ok(())
}

/// Writes the chunks of a stream to the receive target.
struct BulkSink<'a> {
    place: BulkPlace<'a>,
    most: u64,
    done: u64,
}

enum BulkPlace<'a> {
    /// A contiguous buffer, into which each chunk is copied directly.
    Run(&'a MemorySpan),
    /// A non-contiguous buffer, with a staging buffer and the number of bytes already unpacked.
    Guest(&'a MemorySpan, BytesMut, u64),
    Host(Vec<u8>),
}

impl<'a> BulkSink<'a> {
    fn new(target: &'a SendTarget, most: u64) -> Result<Self, i32> {
        let place = match target {
            SendTarget::Guest(span) if span.run().is_some() => BulkPlace::Run(span),
            SendTarget::Guest(span) => BulkPlace::Guest(span, BytesMut::new(), 0),
            SendTarget::Host(_) => BulkPlace::Host(host_room(most).map_err(|_| c::MPI_ERR_NO_MEM)?),
        };
        Ok(Self { place, most, done: 0 })
    }

    fn take(&mut self, chunk: Bytes) -> Result<(), i32> {
        let left = usize::try_from(self.most - self.done).unwrap_or(usize::MAX);
        let chunk = chunk.get(..left).unwrap_or(&chunk);
        let skip = self.done;
        self.done += chunk.len() as u64;
        match &mut self.place {
            BulkPlace::Run(span) => {
                span.unpack(skip, chunk).map_err(|e| e.class().unwrap_or(c::MPI_ERR_BUFFER))?;
            }
            BulkPlace::Host(bytes) => bytes.extend_from_slice(chunk),
            BulkPlace::Guest(span, buffer, at) => {
                buffer.extend_from_slice(chunk);
                if buffer.len() as u64 >= PIECE || self.done == self.most {
                    span.unpack(*at, buffer).map_err(|e| e.class().unwrap_or(c::MPI_ERR_BUFFER))?;
                    *at += buffer.len() as u64;
                    buffer.clear();
                }
            }
        }
        Ok(())
    }

    fn end(self) -> Result<Option<Bytes>, i32> {
        match self.place {
            BulkPlace::Host(bytes) => Ok(Some(bytes.into())),
            BulkPlace::Run(_) | BulkPlace::Guest(..) => Ok(None),
        }
    }
}
