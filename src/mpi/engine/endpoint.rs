//! A rank's interface to the engine: sends, receives, probes and failure handling.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use faasm_instance::CallControl;
use faasm_instance::ranks::RankProbe;
use faasm_types::id::NodeId;
use faasm_wire::jobs::stop::CollectiveCount;
use faasm_wire::mpi::{MpiMessageKind, RankRoute};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use super::inbox::PostedReceive;
use super::message_ring::{MAX_SHORT_MESSAGE, ShortMessage};
use super::poller::RankPoller;
use super::request::QueueLocation;
use super::shared_memory::SharedCollectives;
use super::world::{LocalRank, RankWorld};
use super::{
    Envelope, MatchPattern, ProbeResult, ProbedMessage, RankRequest, ReceiveTarget, RequestStatus,
    SendCompletion, SendOperation, SendPayload,
};
use crate::constants as c;

/// Sends to and receives from the other ranks of a world, for one rank. It is aligned to prevent
/// false sharing: endpoints are allocated together, and each rank updates its reference count.
#[derive(Debug)]
#[repr(align(128))]
pub struct RankEndpoint {
    pub(super) world: Arc<RankWorld>,
    pub(super) rank: u32,
    pub(super) local: Arc<LocalRank>,
    pub(super) has_exited: AtomicBool,
    /// The contexts whose members this rank has registered.
    pub(super) contexts: Mutex<HashSet<u64>>,
}

impl RankEndpoint {
    /// Creates the endpoint of a rank, which must be placed on this node.
    pub fn new(world: Arc<RankWorld>, rank: u32) -> Arc<Self> {
        let local = world.local_rank(rank).expect("an endpoint belongs to a rank on this node");
        Self::attach(world.clone(), rank, local.into_owned())
    }

    pub(super) fn attach(world: Arc<RankWorld>, rank: u32, local: Arc<LocalRank>) -> Arc<Self> {
        local.has_started.store(true, Ordering::Release);
        Arc::new(Self {
            world,
            rank,
            local,
            has_exited: AtomicBool::new(false),
            contexts: Mutex::default(),
        })
    }

    pub(crate) fn rank_probe(&self) -> Arc<dyn RankProbe> {
        self.local.clone()
    }

    /// Creates the endpoint of a program that runs outside a job, as a world of one rank.
    pub fn singleton(control: &Arc<CallControl>, runtime: Handle) -> Arc<Self> {
        let endpoint = Self::new(RankWorld::local(1, runtime), 0);
        endpoint.local.control.get_or_init(|| control.clone());
        endpoint
    }

    /// Runs a task of this rank in the background. If the task panics, the job is aborted.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.world.runtime.spawn(self.world.abort_on_panic(task)).abort_handle()
    }

    /// Returns a timer that also works on a guest worker.
    pub fn sleep(&self, duration: Duration) -> tokio::time::Sleep {
        let _timers = self.world.runtime.enter();
        tokio::time::sleep(duration)
    }

    /// Whether the node of a rank is known to support a protocol version.
    pub fn supports_protocol(&self, rank: u32, version: u16) -> bool {
        let node = self.world.node_of(rank);
        let negotiated = || self.world.remote.as_ref()?.net.protocol_version(node);
        node == self.world.me || negotiated() >= Some(version)
    }

    /// Returns the world rank.
    pub fn rank(&self) -> u32 {
        self.rank
    }

    /// Returns the number of ranks with which the job started.
    pub fn size(&self) -> u32 {
        self.world.size()
    }

    pub fn node_of(&self, rank: u32) -> Option<NodeId> {
        self.world.find_node(rank)
    }

    /// Returns the number of the job's ranks on this node.
    pub fn local_rank_count(&self) -> usize {
        self.world.local_ranks().count()
    }

    /// Returns the name of this rank's node.
    pub fn node_name(&self) -> String {
        match &self.world.remote {
            Some(_) => self.world.me.to_string(),
            None => "localhost".to_owned(),
        }
    }

    /// Tells all nodes that the rank has exited, which is a failure unless it is `finalized`. Only
    /// the first call has an effect.
    pub fn exit(&self, finalized: bool) {
        if self.has_exited.swap(true, Ordering::AcqRel) {
            return;
        }
        self.world.drain_rings();
        self.world.broadcast(&MpiMessageKind::RankExited(self.rank, finalized));
        let reason = format!("rank {} of the MPI job exited without MPI_Finalize", self.rank);
        self.world.on_rank_exit(self.rank, finalized, &reason);
        self.contexts.lock().drain().for_each(|context| self.world.unregister_members(context));
        self.world.remove_if_finished();
        self.local.gate.set_trigger(None);
    }

    /// Records the MPI function in which the rank is blocked, for error messages.
    pub fn set_blocked_call(&self, call: Option<&'static str>) {
        *self.local.blocked_call.lock() = call;
    }

    /// Whether the world has ranks on other nodes.
    pub fn is_distributed(&self) -> bool {
        self.world.is_distributed.load(Ordering::Relaxed)
    }

    /// Whether busy-polling is likely to succeed. It is not if ranks share workers, or after recent
    /// misses.
    pub fn can_busy_poll(&self) -> bool {
        self.world.can_busy_poll()
    }

    /// Whether all ranks on this node can run at once.
    pub fn fits_workers(&self) -> bool {
        self.world.fits_workers.load(Ordering::Relaxed)
    }

    /// Busy-polls a condition that does not depend on this rank's inbox. Returns `false` if the
    /// time limit expires first.
    pub fn busy_poll_until(&self, done: impl FnMut() -> bool) -> bool {
        self.poller(None).poll(done)
    }

    /// Busy-polls until `poll` is ready. Returns `None` if the time limit expires first.
    pub fn busy_poll<T>(&self, mut poll: impl FnMut() -> Poll<T>) -> Option<T> {
        let mut found = Poll::Pending;
        self.local.mailbox.set_polling(true);
        self.busy_poll_inbox(None, || {
            found = poll();
            found.is_ready()
        });
        match found {
            Poll::Ready(found) => Some(found),
            Poll::Pending => None,
        }
    }

    /// Starts a receive and busy-polls for its message. The returned request may still be pending.
    pub fn receive_polling(
        &self,
        pattern: MatchPattern,
        target: ReceiveTarget,
    ) -> Arc<RankRequest> {
        let mailbox = &self.local.mailbox;
        // A short message needs no posted receive. A larger one would be copied twice without one.
        if let ReceiveTarget::Guest(span) = &target
            && span.bytes() <= MAX_SHORT_MESSAGE as u64
        {
            if !self.has_activity()
                && !self.poller(pattern.world_source).poll(|| self.has_activity())
            {
                return self.receive(pattern, target);
            }
            if let Some(message) = self.take_direct(&pattern, MAX_SHORT_MESSAGE) {
                return RankRequest::completed(span.unpack_short(&message));
            }
        }
        mailbox.prepare_polling();
        let request = self.receive(pattern, target);
        self.busy_poll_inbox(pattern.world_source, || request.is_done());
        request
    }

    /// The fast path of a receive: returns a matching message of at most `capacity` bytes, if a
    /// local sender puts one into a ring before busy-polling ends. Posts no receive.
    pub fn receive_short(
        &self,
        pattern: &MatchPattern,
        capacity: usize,
        before_polling: impl FnOnce(),
    ) -> Option<ShortMessage> {
        let is_remote = |rank| self.world.local_rank(rank).is_none();
        if pattern.world_source.map_or(self.is_distributed(), is_remote) {
            return None;
        }
        if !self.has_activity() && self.can_busy_poll() {
            before_polling();
            self.poller(pattern.world_source).poll(|| self.has_activity());
        }
        self.take_direct(pattern, capacity)
    }

    /// The fast path of a send: writes a message into the receiver's ring. Returns `false` if the
    /// caller must use [`Self::send`] instead.
    pub fn send_short(&self, to: u32, envelope: Envelope, bytes: &[u8]) -> bool {
        let len = bytes.len() as u64;
        let fill = |into: &mut [u8]| {
            into.copy_from_slice(bytes);
            true
        };
        let sent = self.try_send_short(to, ShortMessage::new(self.rank, envelope, len, fill));
        if sent {
            self.world.record_send(&self.local, to, len);
        }
        sent
    }

    fn try_send_short(&self, to: u32, message: Option<ShortMessage>) -> bool {
        let local = self.world.local_rank(to).filter(|_| !self.has_failures());
        local.zip(message).is_some_and(|(local, message)| local.mailbox.put(&message))
    }

    fn take_direct(&self, pattern: &MatchPattern, capacity: usize) -> Option<ShortMessage> {
        (!self.has_failures()).then(|| self.local.mailbox.take_direct(pattern, capacity))?
    }

    fn has_activity(&self) -> bool {
        !self.local.mailbox.is_empty() || self.has_failures()
    }

    fn has_failures(&self) -> bool {
        self.world.has_failures.load(Ordering::Acquire)
    }

    /// Polls the network until this time, or until something arrives for this rank.
    pub fn poll_network(&self, until: Instant) {
        let seen = self.local.mailbox.lock_count();
        self.poller(None).poll_until(until, &mut || self.local.mailbox.lock_count() != seen);
    }

    fn busy_poll_inbox(&self, source: Option<u32>, mut done: impl FnMut() -> bool) {
        self.poller(source).poll(|| {
            self.local.mailbox.poll_rings();
            done()
        });
        self.local.mailbox.set_polling(false);
    }

    fn poller(&self, source: Option<u32>) -> RankPoller<'_> {
        RankPoller::new(&self.world, &self.local, source)
    }

    /// Returns this node's shared-memory collectives, or `None` if they are disabled.
    pub(crate) fn shared_collectives(&self) -> Option<&SharedCollectives> {
        (!self.world.collectives.is_disabled()).then_some(&self.world.collectives)
    }

    /// Counts a shared-memory copy between two local ranks as a message.
    pub fn record_traffic(&self, from: u32, to: u32, bytes: u64) {
        if let Some(local) = self.world.local_rank(from) {
            self.world.record_send(&local, to, bytes);
        }
    }

    /// Starts a send to a rank of the world. The [engine](crate::engine) describes the
    /// protocols.
    pub fn send(
        &self,
        to: u32,
        envelope: Envelope,
        payload: SendPayload,
        mode: SendCompletion,
    ) -> Arc<RankRequest> {
        if self.world.is_spawned(to) && !self.world.spawned.read().running.contains_key(&to) {
            let class = self.world.send_error(to, envelope.context).unwrap_or(c::MPI_ERR_RANK);
            return RankRequest::completed(RequestStatus::failed(class));
        }
        let bytes = payload.bytes();
        if !self.local.sent.is_restoring() {
            self.world.record_send(&self.local, to, bytes);
        }
        let receiver = self.world.local_rank(to);
        let is_synchronous = mode == SendCompletion::Synchronous;
        // An unreadable buffer skips this fast path, and `send_local` reports the error.
        let short =
            || ShortMessage::new(self.rank, envelope, bytes, |into| payload.pack_into(into));
        if receiver.is_some() && !is_synchronous && self.try_send_short(to, short()) {
            return RankRequest::completed(RequestStatus::EMPTY);
        }
        let (route, request) =
            (RankRoute { from: self.rank, to }, RankRequest::pending_send(to, envelope.tag));
        let send = SendOperation { route, envelope, is_synchronous, request: &request };
        match receiver {
            Some(receiver) => self.world.send_local(&receiver, send, payload),
            None => self.world.send_remote(send, payload),
        }
        request
    }

    /// Starts a receive: matches the oldest unexpected message, or else posts the receive.
    pub fn receive(&self, pattern: MatchPattern, target: ReceiveTarget) -> Arc<RankRequest> {
        let request = RankRequest::pending_receive(&pattern);
        let mut inbox = self.local.mailbox.lock();
        if let Some(class) = self.world.context_error(pattern.context) {
            request.fail(class);
            return request;
        }
        let posted = PostedReceive { pattern, target, request: request.clone() };
        if let Some(message) = inbox.match_unexpected(&pattern) {
            drop(inbox);
            self.world.deliver(self.rank, posted, message);
            return request;
        }
        if let Some(class) = self.world.receive_error(&pattern) {
            request.fail(class);
            return request;
        }
        if self.world.has_pending_failure(self.rank, &pattern) {
            request.mark_pending_failure();
        }
        if self.world.is_source_finalized(&pattern) {
            request.mark_source_finalized();
        }
        match inbox.post(posted) {
            Ok(slot) => request.set_location(QueueLocation::Posted(slot)),
            Err(_) => request.fail(c::MPI_ERR_NO_MEM),
        }
        request
    }

    /// Waits for the request of a blocking receive. The program cannot resume that request later,
    /// so a pending failure or a finalized source fails it.
    pub async fn wait_for_receive(&self, request: &Arc<RankRequest>) -> RequestStatus {
        let settled = std::future::poll_fn(|cx| {
            let settled = request.poll_interruptible(cx.waker()).or_else(|| {
                request.fail_if_source_finalized();
                request.status()
            });
            settled.map_or(Poll::Pending, Poll::Ready)
        });
        let status = settled.await;
        if status.error != c::MPIX_ERR_PROC_FAILED_PENDING {
            return status;
        }
        match self.cancel(request) {
            true => RequestStatus::failed(c::MPIX_ERR_PROC_FAILED),
            // A message has just matched the receive.
            false => request.done().await,
        }
    }

    /// Returns what this rank has sent to each other rank.
    pub fn sent_traffic(&self) -> Vec<super::RankTraffic> {
        self.world.traffic(self.rank..self.rank + 1)
    }

    /// Returns the number of posted receives and of unexpected messages.
    pub fn queue_lengths(&self) -> (usize, usize) {
        self.local.mailbox.lock().lengths()
    }

    /// Returns the requests of this rank's buffered sends, which are complete for the program but
    /// have not left this node.
    pub fn buffered_sends(&self) -> Vec<Arc<RankRequest>> {
        let Some(remote) = &self.world.remote else { return Vec::new() };
        remote.buffered_sends(self.rank)
    }

    /// Waits until the payloads of this rank's completed sends have reached their receivers' nodes.
    pub async fn wait_for_payloads(&self) {
        self.local.payloads_in_flight.closed().await;
    }

    /// Cancels a send or a receive that has not matched, and returns whether it has now completed
    /// as cancelled. A remote send is cancelled later, if the receiver's node confirms that it has
    /// not matched.
    pub fn cancel(&self, request: &Arc<RankRequest>) -> bool {
        let withdrawn = match request.location() {
            QueueLocation::Unqueued => false,
            QueueLocation::Posted(slot) => {
                self.local.mailbox.lock().cancel_receive(slot, request).is_some()
            }
            QueueLocation::Unexpected(to, slot) => self.world.local_rank(to).is_some_and(|local| {
                local.mailbox.lock().cancel_local_send(slot, request).is_some()
            }),
            QueueLocation::Remote(send_id) => {
                self.world.cancel_remote(send_id, self.rank);
                false
            }
        };
        if withdrawn {
            request.complete(RequestStatus { cancelled: true, ..RequestStatus::EMPTY }, None);
        }
        withdrawn
    }

    /// Returns the first matching message without receiving it.
    pub fn probe(&self, pattern: &MatchPattern) -> Option<ProbeResult> {
        self.local.mailbox.lock().find(pattern)
    }

    /// Like [`Self::probe`], but returns an error class if a failure may keep the message from
    /// arriving.
    pub fn checked_probe(&self, pattern: &MatchPattern) -> Result<Option<ProbeResult>, i32> {
        let inbox = self.local.mailbox.lock();
        if let Some(class) = self.world.context_error(pattern.context) {
            return Err(class);
        }
        match (inbox.find(pattern), self.world.receive_error(pattern)) {
            (None, Some(class)) => Err(class),
            (None, None) if self.world.has_pending_failure(self.rank, pattern) => {
                Err(c::MPIX_ERR_PROC_FAILED)
            }
            (found, _) => Ok(found),
        }
    }

    /// Waits for a matching message without receiving it. Returns an error class if a failure may
    /// keep it from arriving.
    pub async fn wait_probe(&self, pattern: &MatchPattern) -> Result<ProbeResult, i32> {
        if let Some(found) = self.checked_probe(pattern)? {
            return Ok(found);
        }
        let _probing = ProbeGuard::begin(&self.local);
        loop {
            let arrived = self.local.mailbox.arrived.notified();
            // Check this before probing, because the source may send and then finalize between the
            // two.
            let is_source_finalized = self.world.is_source_finalized(pattern);
            if let Some(found) = self.checked_probe(pattern)? {
                return Ok(found);
            }
            if is_source_finalized {
                return Err(c::MPIX_ERR_PROC_FAILED);
            }
            arrived.await;
        }
    }

    /// Removes the first matching message from the inbox, for `MPI_Mprobe`.
    pub fn matched_probe(&self, pattern: &MatchPattern) -> Option<(ProbeResult, ProbedMessage)> {
        let mut inbox = self.local.mailbox.lock();
        let found = inbox.find(pattern)?;
        inbox.match_unexpected(pattern).map(|inner| (found, ProbedMessage { inner }))
    }

    /// Starts to receive a message that [`Self::matched_probe`] returned.
    pub fn receive_matched(
        &self,
        message: ProbedMessage,
        target: ReceiveTarget,
    ) -> Arc<RankRequest> {
        let request = RankRequest::pending();
        let Envelope { context, source, tag } = message.inner.envelope;
        let pattern =
            MatchPattern { context, source: Some(source), world_source: None, tag: Some(tag) };
        let posted = PostedReceive { pattern, target, request: request.clone() };
        self.world.deliver(self.rank, posted, message.inner);
        request
    }

    /// Returns the ranks that exited without `MPI_Finalize` or were lost with their node, in
    /// ascending order.
    pub fn failed_ranks(&self) -> Vec<u32> {
        self.world.failed_ranks()
    }

    /// Declares whether this rank handles errors. A rank failure aborts the job if any node has
    /// running ranks of which none does.
    pub fn set_fault_tolerant(&self, is_fault_tolerant: bool) {
        self.local.is_fault_tolerant.store(is_fault_tolerant, Ordering::Release);
    }

    /// Aborts the job and terminates its other ranks on all nodes. This rank must exit by itself.
    pub fn abort(&self, code: i32, reason: &str) {
        self.world.abort(code, reason, Some(self.rank));
    }

    /// Returns the exit code and the reason, if the job was aborted.
    pub fn abort_status(&self) -> Option<(i32, String)> {
        self.world.failures.lock().aborted.clone()
    }

    /// Abandons a collective after an error. Ranks that wait for this one in it get this error
    /// class.
    pub fn abandon_collective(&self, context: u64, tag: i32, class: i32) {
        self.world.drain_rings();
        self.world.abandon_collective(self.rank, context, tag, class);
    }

    /// Returns the error class, if this rank has abandoned the collective.
    pub fn collective_error(&self, context: u64, tag: i32) -> Option<i32> {
        self.world.collective_error(self.rank, context, tag)
    }

    /// Revokes a communicator on all nodes, so that its operations and collectives fail with
    /// `MPIX_ERR_REVOKED`. Returns `false` if too many have been revoked.
    pub fn revoke(&self, context: u64) -> bool {
        self.world.revoke(context)
    }

    /// Returns an error class if the communicator was revoked or the job was aborted.
    pub fn context_error(&self, context: u64) -> Option<i32> {
        self.world.context_error(context)
    }

    pub fn is_revoked(&self, context: u64) -> bool {
        self.world.is_revoked(context)
    }

    /// Returns the revoked contexts in a range, in ascending order.
    pub fn revoked_contexts(&self, range: RangeInclusive<u64>) -> Vec<u64> {
        self.world.revoked_contexts(range)
    }

    /// Registers the world ranks of a communicator, so that failures of other ranks do not affect
    /// it.
    pub fn register_members(&self, context: u64, ranks: &[u32]) {
        let mut contexts = self.contexts.lock();
        if !contexts.contains(&context) && self.world.register_members(context, ranks) {
            contexts.insert(context);
            self.local.gate.rank().add_communicator(CollectiveCount { context, started: 0 });
        }
    }

    /// Undoes [`Self::register_members`] when the rank frees the communicator.
    pub fn unregister_members(&self, context: u64) {
        if self.contexts.lock().remove(&context) {
            self.local.gate.rank().remove_communicator(context);
            self.world.unregister_members(context);
        }
    }

    /// Acknowledges the failures in a communicator so far, so that they no longer interrupt
    /// receives from `MPI_ANY_SOURCE`. Returns the failed ranks.
    pub fn acknowledge_failures(&self, context: u64) -> Vec<u32> {
        self.world.acknowledge_failures(self.rank, context)
    }
}

impl Drop for RankEndpoint {
    fn drop(&mut self) {
        self.exit(false);
    }
}

/// Counts a blocked probe in its mailbox while it is alive.
struct ProbeGuard<'a>(&'a LocalRank);

impl<'a> ProbeGuard<'a> {
    fn begin(local: &'a LocalRank) -> Self {
        local.mailbox.blocked_probes.fetch_add(1, Ordering::AcqRel);
        Self(local)
    }
}

impl Drop for ProbeGuard<'_> {
    fn drop(&mut self) {
        self.0.mailbox.blocked_probes.fetch_sub(1, Ordering::AcqRel);
    }
}
