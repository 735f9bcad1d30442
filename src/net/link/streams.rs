//! The receiving tasks of a connection: a reader per service, and those that receive datagrams
//! and bulk streams. They exit when the connection closes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use faasm_wire::decode;
use faasm_wire::net::links::StripeHead;
use quinn::{ConnectionError, ReadError, ReadExactError, RecvStream};

use crate::error::{CloseCode, ProtocolFault};
use crate::link::connections::PeerLink;
use crate::link::reordering::DelayPoint;
use crate::messages::frame::{Frame, FrameDecoder, FrameKind};
use crate::messages::redirect::{ReceivedFrame, RedirectedFrames};
use crate::messages::reply_body::{BodyFeed, ReplyBody};
use crate::plane::Plane;
use crate::{BulkStream, Inbound, Reply, RequestError, ServiceId};

/// The maximum size of a bulk stream's head, which identifies what is transferred. At most 256
/// heads per connection are in memory.
pub(crate) const MAX_BULK_HEAD: usize = 64 << 10;
/// Replaces the service id of a bulk stream whose head is a [`StripeHead`].
pub(crate) const STRIPE: u8 = 0x80;
/// How long a peer may take to send the head of a bulk stream it opened.
const BULK_HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of chunks per read from a stream.
const MAX_CHUNKS_PER_READ: usize = 32;

/// The receivers of the services, indexed by [`ServiceId::index`].
pub(crate) type ServiceReceivers = [Option<Arc<dyn Inbound>>; ServiceId::ALL.len()];

/// The outcome of a connection task that finished without a fault.
pub(crate) enum StreamTaskOutcome {
    /// The peer has opened the stream of a service.
    Opened(RecvStream),
    /// The peer has opened a bulk stream.
    Bulk(BulkStream),
    /// The connection has closed.
    Closed(ConnectionError),
    /// The peer has received everything that was queued for one service.
    Drained,
    /// The task finished, and no action is needed.
    Finished,
}

/// The result of a connection task. A fault closes the link.
pub(crate) type TaskResult = Result<StreamTaskOutcome, ProtocolFault>;

/// Reads a service stream from the peer and delivers its frames.
pub(crate) async fn read(
    link: &Arc<PeerLink>,
    plane: Plane,
    inbounds: &ServiceReceivers,
    mut stream: RecvStream,
) -> TaskResult {
    let mut service = [0];
    match stream.read_exact(&mut service).await {
        Ok(()) => {}
        Err(ReadExactError::FinishedEarly(_)) => {
            return Err(protocol_violation("the peer opened an empty stream"));
        }
        Err(ReadExactError::ReadError(error)) => return on_read_error(&error),
    }
    let (service, inbound) = find_receiver(inbounds, service[0])?;
    if service.is_control() != (plane == Plane::Control) {
        let (service, plane) = (service.name(), plane.name());
        let reason = format!("the peer opened a stream for {service} on the {plane} connection");
        return Err(protocol_violation(&reason));
    }
    let bit = 1 << plane.index();
    if link.channel(service).reading.fetch_or(bit, Ordering::AcqRel) & bit != 0 {
        return Err(protocol_violation("the peer opened a second stream for one service"));
    }
    let mut decoder = FrameDecoder::new();
    let mut feed: Option<BodyFeed> = None;
    let mut chunks: [Bytes; MAX_CHUNKS_PER_READ] = Default::default();
    loop {
        let count = match stream.read_chunks(&mut chunks).await {
            Ok(Some(count)) => count,
            Ok(None) if decoder.is_between_frames() => return Ok(StreamTaskOutcome::Finished),
            Ok(None) => {
                return Err(protocol_violation("the peer ended a stream in the middle of a frame"));
            }
            Err(error) => return on_read_error(&error),
        };
        let bytes: usize = chunks[..count].iter().map(Bytes::len).sum();
        link.metrics.bytes_received.increment(bytes as u64);
        for chunk in &mut chunks[..count] {
            let mut chunk = std::mem::take(chunk);
            loop {
                if let (Some(feed), Some(body)) = (&feed, decoder.take_body_chunk(&mut chunk)) {
                    feed.push(body);
                }
                let Some(frame) = decoder.next(&mut chunk)? else { break };
                if let Some(delays) = &link.delays {
                    delays.pause(link.peer.node, service, DelayPoint::Frame).await;
                }
                let received;
                (received, feed) = attach_body(frame);
                if plane != link.plane_of(service) {
                    let queue = &link.channel(service).redirected[plane.index()];
                    queue.push(received, link.conn(plane)).await;
                } else if received.kind == FrameKind::Redirect {
                    let queue = redirect_target(link, service, received.id)?;
                    let Some(ReceivedFrame { kind, id, head, body }) = queue.pop().await else {
                        return Ok(StreamTaskOutcome::Finished);
                    };
                    deliver(link, service, inbound, ReceivedFrame { kind, id, head: &head, body })?;
                } else {
                    deliver(link, service, inbound, received)?;
                }
            }
        }
        // Yield, so that a peer that sends continuously cannot monopolize the thread.
        tokio::task::coop::consume_budget().await;
    }
}

/// Also returns the feed if the frame's body is streamed.
fn attach_body(frame: Frame<'_>) -> (ReceivedFrame<&[u8]>, Option<BodyFeed>) {
    let Frame { kind, id, head, body, streamed_len } = frame;
    let (streamed, feed) = (streamed_len > 0).then(|| ReplyBody::streaming(streamed_len)).unzip();
    (ReceivedFrame { kind, id, head, body: streamed.unwrap_or_else(|| body.into()) }, feed)
}

fn redirect_target(
    link: &PeerLink,
    service: ServiceId,
    connection: u64,
) -> Result<&RedirectedFrames, ProtocolFault> {
    let index = connection as usize;
    let is_valid = !service.is_control() && index != link.plane_of(service).index();
    let queue = link.channel(service).redirected.get(index).filter(|_| is_valid);
    queue.ok_or_else(|| protocol_violation("the peer redirected a frame to an invalid connection"))
}

/// Delivers a frame to its receiver or requester.
fn deliver(
    link: &Arc<PeerLink>,
    service: ServiceId,
    inbound: &Arc<dyn Inbound>,
    frame: ReceivedFrame<&[u8]>,
) -> Result<(), ProtocolFault> {
    let ReceivedFrame { kind, id, head, body } = frame;
    let pending = &link.channel(service).pending;
    link.metrics.frames_received.increment(1);
    link.record_activity(service);
    match kind {
        FrameKind::Message => inbound.message(link.peer, head, body.into_complete())?,
        FrameKind::Request => {
            if let Some(reply) = link.replier(service, id) {
                inbound.request(link.peer, head, body.into_complete(), reply)?;
            }
        }
        FrameKind::Reply => {
            pending.complete(id, Ok(Reply { head: Bytes::copy_from_slice(head), body }));
        }
        FrameKind::Redirect => return Err(protocol_violation("the peer redirected a frame twice")),
        FrameKind::Failure => {
            let reason = crate::error::sanitize(head);
            pending.complete(id, Err(RequestError::Failed(link.peer.node, reason)));
        }
    }
    Ok(())
}

pub(crate) async fn read_datagrams(link: &PeerLink, inbounds: &ServiceReceivers) -> TaskResult {
    while let Ok(bytes) = link.conn(Plane::Control).read_datagram().await {
        let Some((service, bytes)) = bytes.split_first() else {
            return Err(protocol_violation("the peer sent an empty datagram"));
        };
        let (service, inbound) = find_receiver(inbounds, *service)?;
        if let Some(delays) = &link.delays {
            delays.pause(link.peer.node, service, DelayPoint::Datagram).await;
        }
        inbound.datagram(link.peer, bytes)?;
        tokio::task::coop::consume_budget().await;
    }
    Ok(StreamTaskOutcome::Finished)
}

/// Reads the head of a bulk stream, and passes the stream to its service.
pub(crate) async fn accept_bulk(
    link: &PeerLink,
    inbounds: &ServiceReceivers,
    mut stream: BulkStream,
) -> TaskResult {
    let read = tokio::time::timeout(BULK_HEAD_TIMEOUT, read_bulk_head(&mut stream.recv)).await;
    let late = "the peer opened a bulk stream but did not send its head in time";
    let Some((mut service, mut head)) = read.map_err(|_| protocol_violation(late))?? else {
        return Ok(StreamTaskOutcome::Finished);
    };
    if service == STRIPE {
        let stripe: StripeHead = decode("stripe", &head)?;
        let Some(whole) = link.stripes.gather(&stripe, stream).await? else {
            return Ok(StreamTaskOutcome::Finished);
        };
        (service, head, stream) = (stripe.service, stripe.head, whole);
    }
    let (service, inbound) = find_receiver(inbounds, service)?;
    if let Some(delays) = &link.delays {
        delays.pause(link.peer.node, service, DelayPoint::BulkAccept).await;
    }
    inbound.bulk(link.peer, &head, stream)?;
    Ok(StreamTaskOutcome::Finished)
}

/// Reads the service id and the head. Returns `None` if the peer abandoned the stream.
async fn read_bulk_head(recv: &mut RecvStream) -> Result<Option<(u8, Vec<u8>)>, ProtocolFault> {
    let mut start = [0; 5];
    if recv.read_exact(&mut start).await.is_err() {
        return Ok(None);
    }
    let [service, len @ ..] = start;
    let len = u32::from_le_bytes(len) as usize;
    if len > MAX_BULK_HEAD {
        return Err(protocol_violation("the peer sent a bulk stream head that is too large"));
    }
    let mut head = vec![0; len];
    Ok(recv.read_exact(&mut head).await.is_ok().then_some((service, head)))
}

/// Encodes the prefix of a bulk stream: the service id, the head's length and the head.
pub(crate) fn encode_bulk_prefix(service: u8, head: &[u8]) -> Vec<u8> {
    [&[service][..], &(head.len() as u32).to_le_bytes()[..], head].concat()
}

fn find_receiver(
    inbounds: &ServiceReceivers,
    service: u8,
) -> Result<(ServiceId, &Arc<dyn Inbound>), ProtocolFault> {
    let known = ServiceId::ALL.into_iter().find(|known| *known as u8 == service);
    known.and_then(|known| Some((known, inbounds[known.index()].as_ref()?))).ok_or_else(|| {
        protocol_violation(&format!("service {service} is not available on this node"))
    })
}

/// A stream reset loses messages and is a protocol violation; a lost connection is not.
fn on_read_error(error: &ReadError) -> TaskResult {
    match error {
        ReadError::Reset(_) => Err(protocol_violation("the peer reset a service stream")),
        _ => Ok(StreamTaskOutcome::Finished),
    }
}

pub(crate) fn protocol_violation(reason: &str) -> ProtocolFault {
    ProtocolFault { code: CloseCode::Malformed, reason: reason.to_owned() }
}
