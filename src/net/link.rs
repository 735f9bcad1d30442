//! A link is the pair of connections to a peer, which open and close together, with their send
//! queues and pending requests. Its methods may be called from any thread and never block.

use std::cell::Cell;
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quinn::{Connection, ConnectionError, SendStream};
use rkyv::util::AlignedVec;
use tokio::runtime::{self, Handle};

use crate::net::certificate_metadata::ShownStamp;
use crate::net::error::{CloseCode, ProtocolFault, describe};
use crate::net::frame::{self, FrameKind, MAX_FAILURE};
use crate::net::hub::{DataHub, SendTurn};
use crate::net::metrics::LinkMetrics;
use crate::net::outbox::{LentStream, OutboxError, OutgoingFrame, StreamOutbox};
use crate::net::pending::{self, MAX_PENDING, PendingRequests, RequestOutcome};
use crate::net::plane::Plane;
use crate::net::{Peer, Replier, RequestError, SendError, ServiceId};
use crate::wire::{WireEncode, encode_into};

/// The bytes by which failure frames may exceed a queue's limit, so that a requester at least
/// learns that its request failed. Each such frame takes less than 600 bytes.
const FAILURE_RESERVE: usize = 1 << 20;
/// An encoding buffer that grew beyond this size is freed instead of reused.
const KEEP_SCRATCH: usize = 64 << 10;
/// The largest frame that a sender transmits on its own thread, which takes a few microseconds.
const SHORT_FRAME: usize = 16 << 10;
/// Frames queued within this interval form a burst. They are left to the executor, which batches
/// them into fewer packets.
const BURST: Duration = Duration::from_micros(8);
/// All frames are left to the executor while more than this many requests are in flight.
const FEW_REQUESTS: usize = 2;

/// The state of one service on a link.
pub(super) struct ServiceLane {
    pub outbox: StreamOutbox<SendStream>,
    /// This node's requests that await a reply.
    pub pending: PendingRequests,
    /// Whether the peer has opened its stream for this service. It may open only one.
    pub reading: AtomicBool,
    /// The number of the peer's requests that await a reply.
    answering: AtomicUsize,
}

/// The control and data connections to a peer.
pub(super) struct PeerLink {
    pub peer: Peer,
    /// The negotiated protocol version.
    pub protocol: u16,
    /// Indexed by [`Plane`].
    conns: [Connection; 2],
    pub metrics: LinkMetrics,
    lanes: [ServiceLane; ServiceId::ALL.len()],
    /// The certificate that the peer presented most recently.
    shown: Mutex<ShownStamp>,
    /// The control runtime.
    runtime: runtime::Id,
    hub: Arc<DataHub>,
    /// When the last data-plane frame was queued.
    last_frame: Mutex<Instant>,
    /// The reason, if this node closed the link.
    fault: OnceLock<String>,
    /// Otherwise, the error that closed the first of the two connections.
    cause: OnceLock<ConnectionError>,
    /// The number of services whose queues have been closed and flushed.
    drained: AtomicUsize,
}

impl PeerLink {
    /// Creates a link from connections that completed the handshake. Each service's queue holds at
    /// most `queue_bytes`.
    pub(super) fn new(
        (peer, protocol): (Peer, u16),
        conns: [Connection; 2],
        shown: ShownStamp,
        queue_bytes: usize,
        hub: Arc<DataHub>,
    ) -> Self {
        let lane = |_| ServiceLane {
            outbox: StreamOutbox::new(queue_bytes),
            pending: PendingRequests::default(),
            reading: AtomicBool::new(false),
            answering: AtomicUsize::new(0),
        };
        Self {
            peer,
            protocol,
            conns,
            metrics: LinkMetrics::new(peer.node),
            lanes: ServiceId::ALL.map(lane),
            shown: Mutex::new(shown),
            runtime: hub.control().id(),
            hub,
            last_frame: Mutex::new(Instant::now()),
            fault: OnceLock::new(),
            cause: OnceLock::new(),
            drained: AtomicUsize::new(0),
        }
    }

    pub(super) fn shown(&self) -> ShownStamp {
        *self.shown.lock()
    }

    /// Records the certificate of a key that the peer has renewed.
    pub(super) fn set_shown(&self, shown: ShownStamp) {
        *self.shown.lock() = shown;
    }

    pub(super) fn conn(&self, plane: Plane) -> &Connection {
        &self.conns[plane as usize]
    }

    /// The smoothed round-trip time of the control connection.
    pub(super) fn rtt(&self) -> Duration {
        self.conn(Plane::Control).rtt()
    }

    pub(super) fn lane(&self, service: ServiceId) -> &ServiceLane {
        &self.lanes[service.index()]
    }

    /// Queues a one-way message.
    pub(super) fn send<T: WireEncode>(
        &self,
        service: ServiceId,
        head: &T,
        body: Bytes,
    ) -> Result<(), SendError> {
        self.push(service, (FrameKind::Message, 0), head, body)
    }

    /// Queues a request. The returned ticket yields the reply.
    pub(super) fn request<T: WireEncode>(
        self: &Arc<Self>,
        service: ServiceId,
        head: &T,
        body: Bytes,
    ) -> Result<RequestTicket, SendError> {
        let node = self.peer.node;
        let (id, answer) = self.lane(service).pending.enter().map_err(|refused| match refused {
            pending::EntryRefused::Full => SendError::Full(node),
            pending::EntryRefused::Closed => self.down(),
        })?;
        let ticket = RequestTicket { link: Arc::clone(self), service, id, answer };
        self.push(service, (FrameKind::Request, id), head, body)?;
        Ok(ticket)
    }

    /// Admits a request from the peer. If too many of its requests are pending, fails the request
    /// and returns `None`.
    pub(super) fn replier(self: &Arc<Self>, service: ServiceId, id: u64) -> Option<Replier> {
        let before = self.lane(service).answering.fetch_add(1, Ordering::Relaxed);
        let replier = Replier { link: Arc::clone(self), service, id, answered: false };
        if before < MAX_PENDING {
            return Some(replier);
        }
        replier.fail("too many pending requests");
        None
    }

    /// Queues the reply to a request from the peer.
    pub(super) fn reply<T: WireEncode>(&self, service: ServiceId, id: u64, head: &T, body: Bytes) {
        self.answered(service);
        match self.push(service, (FrameKind::Reply, id), head, body) {
            Ok(()) | Err(SendError::Down(..)) => {}
            Err(error) => {
                self.push_failure(service, id, &format!("failed to send the reply: {error}"))
            }
        }
    }

    /// Notifies the peer that its request failed.
    pub(super) fn fail_request(&self, service: ServiceId, id: u64, why: &str) {
        self.answered(service);
        self.push_failure(service, id, why);
    }

    /// Queues a failure frame. If even the reserve is exhausted, closes the link, which fails all
    /// of the peer's requests.
    fn push_failure(&self, service: ServiceId, id: u64, why: &str) {
        let mut end = why.len().min(MAX_FAILURE);
        while !why.is_char_boundary(end) {
            end -= 1;
        }
        let text = &why.as_bytes()[..end];
        let Ok(header) = frame::header(FrameKind::Failure, id, text.len(), 0) else { return };
        let frame = OutgoingFrame { header: &header, head: text, body: Bytes::new() };
        if self.queue(service, frame, FAILURE_RESERVE) == Err(OutboxError::Full) {
            let why = "the peer is not reading the replies to its requests".to_owned();
            self.close(&ProtocolFault { code: CloseCode::Malformed, why });
        }
    }

    fn answered(&self, service: ServiceId) {
        let previous = self.lane(service).answering.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(previous > 0, "completed more requests than were admitted");
    }

    fn push<T: WireEncode>(
        &self,
        service: ServiceId,
        (kind, id): (FrameKind, u64),
        head: &T,
        body: Bytes,
    ) -> Result<(), SendError> {
        with_archive(head, |head| {
            let header =
                frame::header(kind, id, head.len(), body.len()).map_err(SendError::TooBig)?;
            let frame = OutgoingFrame { header: &header, head, body };
            self.queue(service, frame, 0).map_err(|error| match error {
                OutboxError::Closed => self.down(),
                OutboxError::Full => {
                    self.metrics.lanes[service.index()].queue_full.increment(1);
                    SendError::Full(self.peer.node)
                }
            })
        })
    }

    /// Queues a frame, and writes it on this thread if the fast path applies.
    fn queue(
        &self,
        service: ServiceId,
        frame: OutgoingFrame<'_>,
        reserve: usize,
    ) -> Result<(), OutboxError> {
        if service.plane() == Plane::Control {
            // Write directly only on the control runtime. The transport's lock can be held for
            // several microseconds, and the Raft thread must not wait for it.
            let here = Handle::try_current().is_ok_and(|handle| handle.id() == self.runtime);
            return self.append(service, frame, reserve, here);
        }
        let turn = self.send_turn(service, &frame);
        let appended = self.append(service, frame, reserve, turn.is_some());
        drop(turn);
        *self.last_frame.lock() = Instant::now();
        appended
    }

    /// Takes the fast path for a small, isolated frame on a lightly loaded link.
    fn send_turn(&self, service: ServiceId, frame: &OutgoingFrame<'_>) -> Option<SendTurn<'_>> {
        let is_short = frame.head.len() + frame.body.len() <= SHORT_FRAME;
        let is_alone = self.last_frame.lock().elapsed() >= BURST;
        let is_calm = |lane: &ServiceLane| lane.answering.load(Ordering::Relaxed) <= FEW_REQUESTS;
        let is_calm =
            || self.lanes.iter().all(is_calm) && self.lane(service).pending.len() <= FEW_REQUESTS;
        (is_short && is_alone && is_calm()).then(|| self.hub.send_turn())?
    }

    fn append(
        &self,
        service: ServiceId,
        frame: OutgoingFrame<'_>,
        reserve: usize,
        writes: bool,
    ) -> Result<(), OutboxError> {
        let outbox = &self.lane(service).outbox;
        if let Some(lent) = outbox.push(frame, reserve, writes)? {
            let (lent, written) = write_once(lent);
            outbox.give_back(lent, written);
            self.metrics.bytes_sent.increment(written as u64);
        }
        Ok(())
    }

    fn down(&self) -> SendError {
        let why = self.ended().unwrap_or_else(|| "the connection is being closed".to_owned());
        SendError::Down(self.peer.node, why)
    }

    /// The reason why the link closed, or `None` if it is open.
    pub(super) fn ended(&self) -> Option<String> {
        self.fault.get().cloned().or_else(|| Some(describe(self.peer.node, self.cause()?)))
    }

    /// The error, if the transport or the peer closed the link.
    pub(super) fn cause(&self) -> Option<&ConnectionError> {
        self.cause.get()
    }

    /// Handles the loss of one connection by closing the other.
    pub(super) fn lost(&self, plane: Plane, cause: ConnectionError) {
        let why = format!("the {} connection closed: {cause}", plane.name());
        if !self.was_closed_here() && self.cause.set(cause).is_ok() {
            self.conn(plane.other()).close(CloseCode::Internal.into(), why.as_bytes());
        }
        self.drain();
    }

    /// Records that the peer has received everything queued for one service. Closes the link after
    /// the last service.
    pub(super) fn lane_drained(&self) {
        let drained = self.drained.fetch_add(1, Ordering::AcqRel) + 1;
        if drained == self.lanes.len() && self.cause().is_none() {
            let why = "this node is stopping".to_owned();
            self.close(&ProtocolFault { code: CloseCode::Stopping, why });
        }
    }

    pub(super) fn was_closed_here(&self) -> bool {
        self.fault.get().is_some()
    }

    /// Closes both connections immediately, and sends the reason to the peer.
    pub(super) fn close(&self, fault: &ProtocolFault) {
        // Keep the first fault; later ones are its consequences.
        let _ = self.fault.set(format!("closed by this node: {}", fault.why));
        for conn in &self.conns {
            conn.close(fault.code.into(), fault.why.as_bytes());
        }
    }

    /// Stops accepting messages. The link closes once the peer has received those already queued.
    pub(super) fn drain(&self) {
        for lane in &self.lanes {
            lane.outbox.close();
        }
    }

    /// Fails all pending requests and rejects further messages. Called after the link has closed.
    pub(super) fn bury(&self) {
        self.drain();
        let lost = RequestError::Lost(self.peer.node);
        for lane in &self.lanes {
            lane.pending.fail_all(&lost);
        }
        self.report();
    }

    pub(super) fn report(&self) {
        for (lane, metrics) in self.lanes.iter().zip(&self.metrics.lanes) {
            metrics.queue_bytes.set(lane.outbox.bytes() as f64);
            metrics.pending.set(lane.pending.len() as f64);
        }
        self.metrics.rtt.set(self.rtt().as_secs_f64());
    }
}

/// A request in flight. Dropping the ticket abandons the request.
pub(super) struct RequestTicket {
    link: Arc<PeerLink>,
    service: ServiceId,
    id: u64,
    answer: tokio::sync::oneshot::Receiver<RequestOutcome>,
}

impl RequestTicket {
    pub(super) async fn answer(mut self) -> RequestOutcome {
        let lost = RequestError::Lost(self.link.peer.node);
        (&mut self.answer).await.unwrap_or(Err(lost))
    }
}

impl Drop for RequestTicket {
    fn drop(&mut self) {
        // A completed request has already been removed from the table.
        if !self.answer.is_terminated() {
            self.link.lane(self.service).pending.forget(self.id);
        }
    }
}

/// Writes as much as the stream accepts without blocking. Returns the remainder and the number of
/// bytes written. Errors are left to the writer task.
fn write_once(mut lent: LentStream<SendStream>) -> (LentStream<SendStream>, usize) {
    let mut cx = Context::from_waker(Waker::noop());
    let poll = pin!(lent.stream.write_chunks(&mut lent.batch)).poll(&mut cx);
    let Poll::Ready(Ok(written)) = poll else { return (lent, 0) };
    lent.batch.drain(..written.chunks);
    (lent, written.bytes)
}

thread_local! {
    static SCRATCH: Cell<AlignedVec> = Cell::default();
}

/// Encodes `head` into a thread-local buffer and passes the bytes to `f`.
pub(super) fn with_archive<T: WireEncode, R>(head: &T, use_it: impl FnOnce(&[u8]) -> R) -> R {
    let mut scratch = SCRATCH.take();
    scratch.clear();
    let archive = encode_into(head, scratch);
    let result = use_it(&archive);
    if archive.capacity() <= KEEP_SCRATCH {
        SCRATCH.set(archive);
    }
    result
}
