//! A link is the set of connections to a peer, which open and close together, with their send
//! queues and pending requests. Its methods may be called from any thread and never block.

use std::cell::Cell;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::{WireEncode, encode_into};
use parking_lot::Mutex;
use quinn::{Connection, ConnectionError, SendStream};
use rkyv::util::AlignedVec;
use tokio::runtime::{self, Handle};

use crate::certificates::metadata::PresentedCert;
use crate::error::{CloseCode, ProtocolFault, describe};
use crate::executor::{DataPlaneExecutor, DirectSendGuard};
use crate::link::bulk::{DataConnection, PendingStripes};
use crate::link::reordering::MessageDelays;
use crate::messages::frame::{self, FrameKind, MAX_FAILURE_BYTES};
use crate::messages::outbox::{LentStream, OutboxError, OutgoingFrame, StreamOutbox};
use crate::messages::pending::{MAX_PENDING, PendingRequestError, PendingRequests, RequestOutcome};
use crate::messages::redirect::RedirectedFrames;
use crate::metrics::LinkMetrics;
use crate::plane::Plane;
use crate::{Peer, Replier, RequestError, SendError, ServiceId};

/// The bytes by which failure frames may exceed a queue's limit, so that a requester at least
/// learns that its request failed. Each such frame takes less than 600 bytes.
const FAILURE_RESERVE_BYTES: usize = 1 << 20;
/// An encoding buffer that grew beyond this size is freed instead of reused.
const MAX_RETAINED_SCRATCH_BYTES: usize = 64 << 10;
/// The largest frame that a sender transmits on its own thread, which takes a few microseconds.
const MAX_DIRECT_SEND_BYTES: usize = 16 << 10;
/// Frames queued within this interval form a burst. They are left to the executor, which batches
/// them into fewer packets.
const BURST_INTERVAL: Duration = Duration::from_micros(8);
/// All frames are left to the executor while more than this many requests are in flight.
const MAX_DIRECT_SEND_REQUESTS: usize = 2;

/// The state of one service on a link.
pub(crate) struct ServiceChannel {
    pub outbox: StreamOutbox<SendStream>,
    /// This node's requests that await a reply.
    pub pending: PendingRequests,
    /// A bit for each connection on which the peer has opened its only stream for this service.
    pub reading: AtomicU32,
    /// Indexed by [`Plane::index`].
    pub redirected: Vec<RedirectedFrames>,
    /// The number of the peer's requests that await a reply.
    inbound_requests: AtomicUsize,
}

/// The control and data connections to a peer.
pub(crate) struct PeerLink {
    pub peer: Peer,
    /// The protocol version that the handshake negotiated.
    pub protocol: u16,
    control: Connection,
    /// One connection for each executor that both nodes have.
    pub data: Vec<Arc<DataConnection>>,
    /// The index of the data connection that carries the ordered streams.
    pub main: usize,
    /// The number of bulk transfers that this node has opened.
    pub bulk_transfers: AtomicU64,
    pub stripes: PendingStripes,
    pub metrics: LinkMetrics,
    /// Set only in tests that reorder messages.
    pub delays: Option<Arc<MessageDelays>>,
    channels: [ServiceChannel; ServiceId::ALL.len()],
    /// The certificate that the peer presented most recently.
    peer_cert: Mutex<PresentedCert>,
    /// The control runtime.
    runtime: runtime::Id,
    /// When the last data-plane frame was queued.
    last_frame: Mutex<Instant>,
    /// The reason, if this node closed the link.
    fault: OnceLock<String>,
    /// Otherwise, the error that closed the first of the connections.
    cause: OnceLock<ConnectionError>,
    /// The number of services whose queues have been closed and flushed.
    drained: AtomicUsize,
}

impl PeerLink {
    /// Creates a link from connections that completed the handshake. Each service's queue holds at
    /// most `queue_bytes`.
    pub(crate) fn new(
        (peer, protocol): (Peer, u16),
        mut conns: Vec<Connection>,
        peer_cert: PresentedCert,
        queue_bytes: usize,
        (me, executors): (NodeId, &[Arc<DataPlaneExecutor>]),
    ) -> Self {
        let control = conns.remove(0);
        let count = conns.len();
        let data = conns.into_iter().zip(executors.iter().cloned());
        let channel = |_| ServiceChannel {
            outbox: StreamOutbox::new(queue_bytes),
            pending: PendingRequests::default(),
            reading: AtomicU32::new(0),
            redirected: Plane::all(count).map(|_| RedirectedFrames::default()).collect(),
            inbound_requests: AtomicUsize::new(0),
        };
        Self {
            peer,
            protocol,
            control,
            data: data
                .map(|(conn, executor)| Arc::new(DataConnection { conn, executor }))
                .collect(),
            // Both nodes get the same result, and consecutive peers get different executors.
            main: me.0.wrapping_add(peer.node.0) as usize % count,
            bulk_transfers: AtomicU64::new(0),
            stripes: PendingStripes::default(),
            metrics: LinkMetrics::new(peer.node),
            delays: None,
            channels: ServiceId::ALL.map(channel),
            peer_cert: Mutex::new(peer_cert),
            runtime: executors[0].control().id(),
            last_frame: Mutex::new(Instant::now()),
            fault: OnceLock::new(),
            cause: OnceLock::new(),
            drained: AtomicUsize::new(0),
        }
    }

    pub(crate) fn peer_cert(&self) -> PresentedCert {
        *self.peer_cert.lock()
    }

    /// Records the certificate of a key that the peer has renewed.
    pub(crate) fn set_peer_cert(&self, peer_cert: PresentedCert) {
        *self.peer_cert.lock() = peer_cert;
    }

    pub(crate) fn conn(&self, plane: Plane) -> &Connection {
        match plane {
            Plane::Control => &self.control,
            Plane::Data(index) => &self.data[index].conn,
        }
    }

    /// The connection that carries a service's ordered stream.
    pub(crate) fn plane_of(&self, service: ServiceId) -> Plane {
        if service.is_control() { Plane::Control } else { Plane::Data(self.main) }
    }

    /// The executor of the main data connection.
    pub(crate) fn executor(&self) -> &DataPlaneExecutor {
        &self.data[self.main].executor
    }

    /// Records that a frame of this service was sent or received.
    pub(crate) fn record_activity(&self, service: ServiceId) {
        if service.is_awaited_by_guests() {
            self.executor().mark_active();
        }
    }

    /// The smoothed round-trip time of the control connection.
    pub(crate) fn rtt(&self) -> Duration {
        self.conn(Plane::Control).rtt()
    }

    pub(crate) fn channel(&self, service: ServiceId) -> &ServiceChannel {
        &self.channels[service.index()]
    }

    /// Queues a one-way message.
    pub(crate) fn send<T: WireEncode>(
        &self,
        service: ServiceId,
        head: &T,
        body: Bytes,
    ) -> Result<(), SendError> {
        self.push(service, (FrameKind::Message, 0), head, body)
    }

    /// Queues a request. The returned ticket yields the reply.
    pub(crate) fn request<T: WireEncode>(
        self: &Arc<Self>,
        service: ServiceId,
        head: &T,
        body: Bytes,
    ) -> Result<RequestTicket, SendError> {
        let (id, reply) =
            self.channel(service).pending.register().map_err(|error| match error {
                PendingRequestError::Full => SendError::QueueFull(self.peer.node),
                PendingRequestError::Closed => self.down_error(),
            })?;
        let ticket = RequestTicket { link: Arc::clone(self), service, id, reply };
        self.push(service, (FrameKind::Request, id), head, body)?;
        Ok(ticket)
    }

    /// Admits a request from the peer. If too many of its requests are pending, fails the request
    /// and returns `None`.
    pub(crate) fn replier(self: &Arc<Self>, service: ServiceId, id: u64) -> Option<Replier> {
        let pending = self.channel(service).inbound_requests.fetch_add(1, Ordering::Relaxed);
        let replier = Replier { link: Arc::clone(self), service, id, replied: false };
        if pending < MAX_PENDING {
            return Some(replier);
        }
        replier.fail("too many pending requests");
        None
    }

    /// Queues the reply to a request from the peer.
    pub(crate) fn reply<T: WireEncode>(&self, service: ServiceId, id: u64, head: &T, body: Bytes) {
        self.complete_inbound_request(service);
        match self.push(service, (FrameKind::Reply, id), head, body) {
            Ok(()) | Err(SendError::Down(..)) => {}
            Err(error) => {
                self.push_failure(service, id, &format!("failed to send the reply: {error}"))
            }
        }
    }

    /// Notifies the peer that its request failed.
    pub(crate) fn fail_request(&self, service: ServiceId, id: u64, reason: &str) {
        self.complete_inbound_request(service);
        self.push_failure(service, id, reason);
    }

    /// Queues a failure frame. If even the reserve is exhausted, closes the link, which fails all
    /// of the peer's requests.
    fn push_failure(&self, service: ServiceId, id: u64, reason: &str) {
        let text = &reason.as_bytes()[..reason.floor_char_boundary(MAX_FAILURE_BYTES)];
        let Ok(header) = frame::encode_header(FrameKind::Failure, id, text.len(), 0) else {
            return;
        };
        let frame = OutgoingFrame { header: &header, head: text, body: Bytes::new() };
        if self.enqueue(service, frame, FAILURE_RESERVE_BYTES) == Err(OutboxError::Full) {
            let reason = "the peer is not reading the replies to its requests".to_owned();
            self.close(&ProtocolFault { code: CloseCode::Malformed, reason });
        }
    }

    fn complete_inbound_request(&self, service: ServiceId) {
        let previous = self.channel(service).inbound_requests.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(previous > 0, "completed more requests than were admitted");
    }

    fn push<T: WireEncode>(
        &self,
        service: ServiceId,
        (kind, id): (FrameKind, u64),
        head: &T,
        body: Bytes,
    ) -> Result<(), SendError> {
        with_encoded(head, |head| {
            let header = frame::encode_header(kind, id, head.len(), body.len())
                .map_err(SendError::TooLarge)?;
            let frame = OutgoingFrame { header: &header, head, body };
            self.enqueue(service, frame, 0).map_err(|error| match error {
                OutboxError::Closed => self.down_error(),
                OutboxError::Full => {
                    self.metrics.channels[service.index()].queue_full.increment(1);
                    SendError::QueueFull(self.peer.node)
                }
            })
        })
    }

    /// Queues a frame, and writes it on this thread if the fast path applies.
    fn enqueue(
        &self,
        service: ServiceId,
        frame: OutgoingFrame<'_>,
        reserve: usize,
    ) -> Result<(), OutboxError> {
        if service.is_control() {
            // Write directly only on the control runtime. The transport's lock can be held for
            // several microseconds, and the Raft thread must not wait for it.
            let on_control_runtime =
                Handle::try_current().is_ok_and(|handle| handle.id() == self.runtime);
            return self.append(service, frame, reserve, on_control_runtime);
        }
        if let Some(delays) = &self.delays {
            delays.preempt(self.peer.node, service);
        }
        let guard = self.try_direct_send(service, &frame);
        let appended = self.append(service, frame, reserve, guard.is_some());
        drop(guard);
        *self.last_frame.lock() = Instant::now();
        self.record_activity(service);
        appended
    }

    /// Takes the fast path for a small, isolated frame on a lightly loaded link.
    fn try_direct_send(
        &self,
        service: ServiceId,
        frame: &OutgoingFrame<'_>,
    ) -> Option<DirectSendGuard<'_>> {
        let is_small = frame.head.len() + frame.body.len() <= MAX_DIRECT_SEND_BYTES;
        let is_isolated = self.last_frame.lock().elapsed() >= BURST_INTERVAL;
        let has_few_requests = |channel: &ServiceChannel| {
            channel.inbound_requests.load(Ordering::Relaxed) <= MAX_DIRECT_SEND_REQUESTS
        };
        let is_lightly_loaded = || {
            self.channels.iter().all(has_few_requests)
                && self.channel(service).pending.len() <= MAX_DIRECT_SEND_REQUESTS
        };
        (is_small && is_isolated && is_lightly_loaded())
            .then(|| self.executor().try_direct_send())?
    }

    fn append(
        &self,
        service: ServiceId,
        frame: OutgoingFrame<'_>,
        reserve: usize,
        write_directly: bool,
    ) -> Result<(), OutboxError> {
        let outbox = &self.channel(service).outbox;
        if let Some(lent) = outbox.push(frame, reserve, write_directly)? {
            let (lent, written) = try_write(lent);
            outbox.return_stream(lent, written);
            self.metrics.bytes_sent.increment(written as u64);
        }
        Ok(())
    }

    fn down_error(&self) -> SendError {
        let reason =
            self.close_reason().unwrap_or_else(|| "the connection is being closed".to_owned());
        SendError::Down(self.peer.node, reason)
    }

    /// The reason why the link closed, or `None` if it is open.
    pub(crate) fn close_reason(&self) -> Option<String> {
        self.fault.get().cloned().or_else(|| Some(describe(self.peer.node, self.cause()?)))
    }

    /// The error, if the transport or the peer closed the link.
    pub(crate) fn cause(&self) -> Option<&ConnectionError> {
        self.cause.get()
    }

    /// Handles the loss of one connection by closing the others.
    pub(crate) fn on_connection_lost(&self, plane: Plane, cause: ConnectionError) {
        let reason = format!("the {} connection closed: {cause}", plane.name());
        if !self.was_closed_locally() && self.cause.set(cause).is_ok() {
            for other in Plane::all(self.data.len()).filter(|other| *other != plane) {
                self.conn(other).close(CloseCode::Internal.into(), reason.as_bytes());
            }
        }
        self.drain();
    }

    /// Records that the peer has received everything queued for one service. Closes the link after
    /// the last service.
    pub(crate) fn on_channel_drained(&self) {
        let drained = self.drained.fetch_add(1, Ordering::AcqRel) + 1;
        if drained == self.channels.len() && self.cause().is_none() {
            let reason = "this node is stopping".to_owned();
            self.close(&ProtocolFault { code: CloseCode::Stopping, reason });
        }
    }

    pub(crate) fn was_closed_locally(&self) -> bool {
        self.fault.get().is_some()
    }

    /// Closes all connections immediately, and sends the reason to the peer.
    pub(crate) fn close(&self, fault: &ProtocolFault) {
        // Keep the first fault; later ones are its consequences.
        let _ = self.fault.set(format!("closed by this node: {}", fault.reason));
        for plane in Plane::all(self.data.len()) {
            self.conn(plane).close(fault.code.into(), fault.reason.as_bytes());
        }
    }

    /// Stops accepting messages. The link closes once the peer has received those already queued.
    pub(crate) fn drain(&self) {
        self.channels.iter().for_each(|channel| channel.outbox.close());
    }

    /// Fails all pending requests and rejects further messages. Called after the link has closed.
    pub(crate) fn fail_pending(&self) {
        self.drain();
        let lost = RequestError::Lost(self.peer.node);
        self.channels.iter().for_each(|channel| channel.pending.fail_all(&lost));
        self.update_gauges();
    }

    pub(crate) fn update_gauges(&self) {
        for (channel, metrics) in self.channels.iter().zip(&self.metrics.channels) {
            metrics.queue_bytes.set(channel.outbox.bytes() as f64);
            metrics.pending.set(channel.pending.len() as f64);
        }
        self.metrics.rtt.set(self.rtt().as_secs_f64());
    }
}

/// A request in flight. Dropping the ticket abandons the request.
pub(crate) struct RequestTicket {
    link: Arc<PeerLink>,
    service: ServiceId,
    id: u64,
    reply: tokio::sync::oneshot::Receiver<RequestOutcome>,
}

impl RequestTicket {
    pub(crate) async fn reply(mut self) -> RequestOutcome {
        let lost = RequestError::Lost(self.link.peer.node);
        (&mut self.reply).await.unwrap_or(Err(lost))
    }
}

impl Drop for RequestTicket {
    fn drop(&mut self) {
        // A completed request has already been removed from the table.
        if !self.reply.is_terminated() {
            self.link.channel(self.service).pending.cancel(self.id);
        }
    }
}

/// Writes as much as the stream accepts without blocking. Returns the remainder and the number of
/// bytes written. Errors are left to the writer task.
fn try_write(mut lent: LentStream<SendStream>) -> (LentStream<SendStream>, usize) {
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
fn with_encoded<T: WireEncode, R>(head: &T, f: impl FnOnce(&[u8]) -> R) -> R {
    let mut scratch = SCRATCH.take();
    scratch.clear();
    let archive = encode_into(head, scratch);
    let result = f(&archive);
    if archive.capacity() <= MAX_RETAINED_SCRATCH_BYTES {
        SCRATCH.set(archive);
    }
    result
}
