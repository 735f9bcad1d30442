//! A rank's interface to the engine: sends, receives, probes and failure handling.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use super::inbox::PostedReceive;
use super::message_ring::{MOST, ShortMessage};
use super::request::WaitingPlace;
use super::spinning::RankSpinner;
use super::world::{LocalRank, RankWorld};
use super::{
    Envelope, MatchPattern, ProbeResult, ProbedMessage, RankRequest, RequestStatus, SendCompletion,
    SendOperation, SendPayload, SendTarget,
};
use crate::id::NodeId;
use crate::instance::CallControl;
use crate::mpi::coll::meeting::Meetings;
use crate::mpi::constants as c;
use crate::wire::mpi::{MpiTold, RankRoute};

/// Sends to and receives from the other ranks of a world, for one rank.
#[derive(Debug)]
pub struct RankEndpoint {
    world: Arc<RankWorld>,
    rank: u32,
    place: Arc<LocalRank>,
    left: AtomicBool,
}

impl RankEndpoint {
    /// Creates the endpoint of a rank, which must be placed on this node.
    pub fn new(world: Arc<RankWorld>, rank: u32) -> Arc<Self> {
        let place = world.here(rank).cloned().expect("an endpoint belongs to a rank on this node");
        place.taken.store(true, Ordering::Release);
        Arc::new(Self { world, rank, place, left: AtomicBool::new(false) })
    }

    /// Creates the endpoint of a program that runs outside a job, as a world of one rank.
    pub fn alone(control: &Arc<CallControl>, runtime: Handle) -> Arc<Self> {
        let endpoint = Self::new(RankWorld::local(1, runtime), 0);
        endpoint.place.control.get_or_init(|| control.clone());
        endpoint
    }

    /// Runs a task of this rank in the background. If the task panics, the job is aborted.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.world.runtime.spawn(self.world.abort_on_panic(task)).abort_handle()
    }

    /// Returns the world rank.
    pub fn rank(&self) -> u32 {
        self.rank
    }

    /// Returns the number of ranks in the world.
    pub fn size(&self) -> u32 {
        self.world.size()
    }

    pub fn node_of(&self, rank: u32) -> Option<NodeId> {
        self.world.nodes.get(rank as usize).copied()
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
    pub fn leave(&self, finalized: bool) {
        if self.left.swap(true, Ordering::AcqRel) {
            return;
        }
        self.world.empty_rings();
        self.world.tell_all(&MpiTold::Ended(self.rank, finalized));
        let why = format!("rank {} of the MPI job exited without MPI_Finalize", self.rank);
        self.world.ended(self.rank, finalized, &why);
        self.world.forget_if_over();
    }

    /// Records the MPI function in which the rank is blocked, for error messages.
    pub fn waits_in(&self, call: Option<&'static str>) {
        *self.place.waits_in.lock() = call;
    }

    /// Whether the world has ranks on other nodes.
    pub fn is_spread(&self) -> bool {
        self.world.spread
    }

    /// Whether busy-polling is likely to succeed. It is not if ranks share workers, or after recent
    /// misses.
    pub fn may_spin(&self) -> bool {
        self.world.may_spin()
    }

    /// Busy-polls until `poll` is ready. Returns `None` if the time limit expires first.
    pub fn spin<T>(&self, mut look: impl FnMut() -> Poll<T>) -> Option<T> {
        let mut found = Poll::Pending;
        self.place.inbox.set_spinning(true);
        self.spin_for(None, || {
            found = look();
            found.is_ready()
        });
        match found {
            Poll::Ready(found) => Some(found),
            Poll::Pending => None,
        }
    }

    /// Starts a receive and busy-polls for its message. The returned request may still be pending.
    pub fn expect(&self, pattern: MatchPattern, target: SendTarget) -> Arc<RankRequest> {
        let mailbox = &self.place.inbox;
        // A short message needs no posted receive. A larger one would be copied twice without one.
        if let SendTarget::Guest(span) = &target
            && span.bytes() <= MOST as u64
        {
            if !self.has_news() && !self.spinner(pattern.world_source).until(|| self.has_news()) {
                return self.receive(pattern, target);
            }
            if let Some(message) = self.take_direct(&pattern, MOST) {
                return RankRequest::completed(span.take_short(&message));
            }
        }
        mailbox.will_spin();
        let request = self.receive(pattern, target);
        self.spin_for(pattern.world_source, || request.is_done());
        request
    }

    /// The fast path of a receive: returns a matching message of at most `capacity` bytes, if a
    /// local sender puts one into a ring before busy-polling ends. Posts no receive.
    pub fn receive_short(
        &self,
        pattern: &MatchPattern,
        room: usize,
        before_spin: impl FnOnce(),
    ) -> Option<ShortMessage> {
        if pattern.world_source.map_or(self.is_spread(), |rank| self.world.here(rank).is_none()) {
            return None;
        }
        if !self.has_news() && self.may_spin() {
            before_spin();
            self.spinner(pattern.world_source).until(|| self.has_news());
        }
        self.take_direct(pattern, room)
    }

    /// The fast path of a send: writes a message into the receiver's ring. Returns `false` if the
    /// caller must use [`Self::send`] instead.
    pub fn send_short(&self, to: u32, envelope: Envelope, bytes: &[u8]) -> bool {
        let len = bytes.len() as u64;
        let fill = |into: &mut [u8]| {
            into.copy_from_slice(bytes);
            true
        };
        let sent = self.put_short(to, ShortMessage::new(self.rank, envelope, len, fill));
        if sent {
            self.place.count(to, self.world.nodes.len(), len);
        }
        sent
    }

    fn put_short(&self, to: u32, message: Option<ShortMessage>) -> bool {
        let place = self.world.here(to).filter(|_| !self.is_troubled());
        place.zip(message).is_some_and(|(place, message)| place.inbox.put(&message))
    }

    fn take_direct(&self, pattern: &MatchPattern, room: usize) -> Option<ShortMessage> {
        (!self.is_troubled()).then(|| self.place.inbox.take_direct(pattern, room))?
    }

    fn has_news(&self) -> bool {
        !self.place.inbox.is_empty() || self.is_troubled()
    }

    fn is_troubled(&self) -> bool {
        self.world.trouble.load(Ordering::Acquire)
    }

    /// Polls the network until this time, or until something arrives for this rank.
    pub fn listen(&self, until: Instant) {
        let seen = self.place.inbox.visits();
        self.spinner(None).look_until(until, &mut || self.place.inbox.visits() != seen);
    }

    fn spin_for(&self, source: Option<u32>, mut done: impl FnMut() -> bool) {
        self.spinner(source).until(|| {
            self.place.inbox.look();
            done()
        });
        self.place.inbox.set_spinning(false);
    }

    fn spinner(&self, source: Option<u32>) -> RankSpinner<'_> {
        RankSpinner::new(&self.world, &self.place, source)
    }

    /// Returns this node's shared-memory collectives, or `None` if they are disabled.
    pub fn meetings(&self) -> Option<&Meetings> {
        (!self.world.meetings.are_closed()).then_some(&self.world.meetings)
    }

    /// Counts a shared-memory copy between two local ranks as a message.
    pub fn took(&self, from: u32, to: u32, bytes: u64) {
        if let Some(place) = self.world.here(from) {
            place.count(to, self.world.nodes.len(), bytes);
        }
    }

    /// Starts a send to a rank of the world. The [engine](crate::mpi::engine) describes the
    /// protocols.
    pub fn send(
        &self,
        to: u32,
        envelope: Envelope,
        payload: SendPayload,
        mode: SendCompletion,
    ) -> Arc<RankRequest> {
        if to >= self.size() {
            return RankRequest::completed(RequestStatus::failed(c::MPI_ERR_RANK));
        }
        let bytes = payload.bytes();
        self.place.count(to, self.world.nodes.len(), bytes);
        let receiver = self.world.here(to);
        let is_synchronous = mode == SendCompletion::Synchronous;
        // An unreadable buffer skips this fast path, and `send_local` reports the error.
        let short = || ShortMessage::new(self.rank, envelope, bytes, |into| payload.read(into));
        if receiver.is_some() && !is_synchronous && self.put_short(to, short()) {
            return RankRequest::completed(RequestStatus::EMPTY);
        }
        let (route, request) = (RankRoute { from: self.rank, to }, RankRequest::pending());
        let send = SendOperation { route, envelope, is_synchronous, request: &request };
        match receiver {
            Some(receiver) => self.world.send_local(receiver, send, payload),
            None => self.world.send_remote(send, payload),
        }
        request
    }

    /// Starts a receive: matches the oldest unexpected message, or else posts the receive.
    pub fn receive(&self, pattern: MatchPattern, target: SendTarget) -> Arc<RankRequest> {
        let request = RankRequest::pending();
        let mut inbox = self.place.inbox.lock();
        if let Some(class) = self.world.is_over(pattern.context) {
            request.fail(class);
            return request;
        }
        let posted = PostedReceive { pattern, target, request: request.clone() };
        if let Some(message) = inbox.take(&pattern) {
            drop(inbox);
            self.world.deliver(self.rank, posted, message);
            return request;
        }
        if let Some(class) = self.world.no_receive(&pattern) {
            request.fail(class);
            return request;
        }
        if self.world.is_doubtful(self.rank, &pattern) {
            request.doubts();
        }
        if self.world.is_in_vain(&pattern) {
            request.in_vain();
        }
        match inbox.post(posted) {
            Ok(slot) => request.waits(WaitingPlace::Posted(slot)),
            Err(_) => request.fail(c::MPI_ERR_NO_MEM),
        }
        request
    }

    /// Waits for the request of a blocking receive. The program cannot resume that request later,
    /// so a pending failure or a finalized source fails it.
    pub async fn received(&self, request: &Arc<RankRequest>) -> RequestStatus {
        let settled = std::future::poll_fn(|cx| {
            let settled = request.poll_settled(cx.waker()).or_else(|| {
                request.fail_if_in_vain();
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

    /// Returns the requests of this rank's buffered sends, which are complete for the program but
    /// have not left this node.
    pub fn kept(&self) -> Vec<Arc<RankRequest>> {
        self.world.remote.as_ref().map(|remote| remote.kept(self.rank)).unwrap_or_default()
    }

    /// Cancels a send or a receive that has not matched, and returns whether it has now completed
    /// as cancelled. A remote send is cancelled later, if the receiver's node confirms that it has
    /// not matched.
    pub fn cancel(&self, request: &Arc<RankRequest>) -> bool {
        let withdrawn = match request.place() {
            WaitingPlace::Nowhere => false,
            WaitingPlace::Posted(slot) => self.place.inbox.lock().withdraw(slot, request).is_some(),
            WaitingPlace::Kept(to, slot) => self
                .world
                .here(to)
                .is_some_and(|place| place.inbox.lock().withdraw_sent(slot, request).is_some()),
            WaitingPlace::Away(number) => {
                self.world.cancel_remote(number, self.rank);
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
        self.place.inbox.lock().find(pattern)
    }

    /// Like [`Self::probe`], but returns an error class if a failure may keep the message from
    /// arriving.
    pub fn look(&self, pattern: &MatchPattern) -> Result<Option<ProbeResult>, i32> {
        let inbox = self.place.inbox.lock();
        if let Some(class) = self.world.is_over(pattern.context) {
            return Err(class);
        }
        match (inbox.find(pattern), self.world.no_receive(pattern)) {
            (None, Some(class)) => Err(class),
            (None, None) if self.world.is_doubtful(self.rank, pattern) => {
                Err(c::MPIX_ERR_PROC_FAILED)
            }
            (found, _) => Ok(found),
        }
    }

    /// Waits for a matching message without receiving it. Returns an error class if a failure may
    /// keep it from arriving.
    pub async fn wait_probe(&self, pattern: &MatchPattern) -> Result<ProbeResult, i32> {
        if let Some(found) = self.look(pattern)? {
            return Ok(found);
        }
        let _probing = ProbeCount::begin(&self.place);
        loop {
            let arrived = self.place.inbox.arrived.notified();
            // Check this before probing, because the source may send and then finalize between the
            // two.
            let in_vain = self.world.is_in_vain(pattern);
            if let Some(found) = self.look(pattern)? {
                return Ok(found);
            }
            if in_vain {
                return Err(c::MPIX_ERR_PROC_FAILED);
            }
            arrived.await;
        }
    }

    /// Removes the first matching message from the inbox, for `MPI_Mprobe`.
    pub fn take(&self, pattern: &MatchPattern) -> Option<(ProbeResult, ProbedMessage)> {
        let mut inbox = self.place.inbox.lock();
        let found = inbox.find(pattern)?;
        inbox.take(pattern).map(|inner| (found, ProbedMessage { inner }))
    }

    /// Starts to receive a message that [`Self::matched_probe`] returned.
    pub fn receive_taken(&self, message: ProbedMessage, target: SendTarget) -> Arc<RankRequest> {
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
    pub fn failed(&self) -> Vec<u32> {
        self.world.failed()
    }

    /// Declares whether this rank handles errors. A rank failure aborts the job if any node has
    /// running ranks of which none does.
    pub fn survives_failures(&self, survives: bool) {
        self.place.survives.store(survives, Ordering::Release);
    }

    /// Aborts the job and terminates its other ranks on all nodes. This rank must exit by itself.
    pub fn abort(&self, code: i32, why: &str) {
        self.world.abort(code, why, Some(self.rank));
    }

    /// Returns the exit code and the reason, if the job was aborted.
    pub fn aborted(&self) -> Option<(i32, String)> {
        self.world.fate.lock().aborted.clone()
    }

    /// Abandons a collective after an error. Ranks that wait for this one in it get this error
    /// class.
    pub fn leave_collective(&self, context: u64, tag: i32, class: i32) {
        self.world.empty_rings();
        self.world.leave_collective(self.rank, context, tag, class);
    }

    /// Returns the error class, if this rank has abandoned the collective.
    pub fn has_left_collective(&self, context: u64, tag: i32) -> Option<i32> {
        self.world.has_left_collective(self.rank, context, tag)
    }

    /// Revokes a communicator on all nodes, so that its operations and collectives fail with
    /// `MPIX_ERR_REVOKED`. Returns `false` if too many have been revoked.
    pub fn revoke(&self, context: u64) -> bool {
        match self.world.revoked(context) {
            Some(true) => {
                self.world.tell_all(&MpiTold::Revoke(context));
                true
            }
            Some(false) => true,
            None => false,
        }
    }

    /// Returns an error class if the communicator was revoked or the job was aborted.
    pub fn is_over(&self, context: u64) -> Option<i32> {
        self.world.is_over(context)
    }

    pub fn is_revoked(&self, context: u64) -> bool {
        self.world.is_revoked(context)
    }

    /// Registers the world ranks of a communicator, so that failures of other ranks do not affect
    /// it.
    pub fn has_members(&self, context: u64, ranks: &[u32]) {
        self.world.has_members(context, ranks);
    }

    /// Undoes [`Self::register_members`] when the rank frees the communicator.
    pub fn forgets_members(&self, context: u64) {
        self.world.forgets_members(context);
    }

    /// Acknowledges the failures in a communicator so far, so that they no longer interrupt
    /// receives from `MPI_ANY_SOURCE`. Returns the failed ranks.
    pub fn acknowledge(&self, context: u64) -> Vec<u32> {
        self.world.acknowledge(self.rank, context)
    }
}

impl Drop for RankEndpoint {
    fn drop(&mut self) {
        self.leave(false);
    }
}

/// Counts a blocked probe in its mailbox while it is alive.
struct ProbeCount<'a>(&'a LocalRank);

impl<'a> ProbeCount<'a> {
    fn begin(place: &'a LocalRank) -> Self {
        place.inbox.probing.fetch_add(1, Ordering::AcqRel);
        Self(place)
    }
}

impl Drop for ProbeCount<'_> {
    fn drop(&mut self) {
        self.0.inbox.probing.fetch_sub(1, Ordering::AcqRel);
    }
}
