//! The endpoint of a rank: how it sends to other ranks and receives from them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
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
use crate::mpi::memory::RankMemory;
use crate::wire::mpi::{MpiTold, RankRoute};

/// Sends to and receives from the other ranks of a world, for one rank.
#[derive(Debug)]
pub struct RankEndpoint {
    world: Arc<RankWorld>,
    rank: u32,
    place: Arc<LocalRank>,
    memory: OnceLock<RankMemory>,
    left: AtomicBool,
}

impl RankEndpoint {
    /// Of a rank of a world.
    pub fn new(world: Arc<RankWorld>, rank: u32) -> Arc<Self> {
        let place = world.here(rank).cloned().unwrap_or_default();
        place.taken.store(true, Ordering::Release);
        Arc::new(Self { world, rank, place, memory: OnceLock::new(), left: AtomicBool::new(false) })
    }

    /// Of a program that is a world of its own.
    pub fn alone(control: &Arc<CallControl>, runtime: Handle) -> Arc<Self> {
        let endpoint = Self::new(RankWorld::local(1, runtime), 0);
        endpoint.place.control.get_or_init(|| control.clone());
        endpoint
    }

    /// Runs a task of this rank in the background. If the task panics, the job is aborted.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.world.runtime.spawn(self.world.abort_on_panic(task)).abort_handle()
    }

    /// The rank in the world.
    pub fn rank(&self) -> u32 {
        self.rank
    }

    /// Ranks in the world.
    pub fn size(&self) -> u32 {
        self.world.size()
    }

    /// The node of a rank.
    pub fn node_of(&self, rank: u32) -> Option<NodeId> {
        self.world.nodes.get(rank as usize).copied()
    }

    /// The name of the node that it is on.
    pub fn node_name(&self) -> String {
        match &self.world.remote {
            Some(_) => self.world.me.to_string(),
            None => "localhost".to_owned(),
        }
    }

    /// Tells where the rank's memory is.
    pub fn has_memory(&self, memory: &RankMemory) {
        self.memory.get_or_init(|| memory.clone());
    }

    /// The rank ends, with or without `MPI_Finalize`. The first time counts.
    pub fn leave(&self, finalized: bool) {
        if self.left.swap(true, Ordering::AcqRel) {
            return;
        }
        self.world.empty_rings();
        self.world.tell_all(&MpiTold::Ended(self.rank, finalized));
        let why = format!("rank {} of the MPI job ended without MPI_Finalize", self.rank);
        self.world.ended(self.rank, finalized, &why);
        self.world.forget_if_over();
    }

    /// Notes in which call the rank waits.
    pub fn waits_in(&self, call: Option<&'static str>) {
        *self.place.waits_in.lock() = call;
    }

    /// Whether the world has ranks on other nodes.
    pub fn is_spread(&self) -> bool {
        self.world.spread
    }

    /// Whether spinning is worth it: not where ranks share cores, or where it failed before.
    pub fn may_spin(&self) -> bool {
        self.world.may_spin()
    }

    /// Spins until `look` is ready, as long as a running rank may need to send. `None` if it was
    /// not.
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

    /// Begins to receive, and looks out for the message from the first moment on.
    pub fn expect(&self, pattern: MatchPattern, target: SendTarget) -> Arc<RankRequest> {
        let mailbox = &self.place.inbox;
        // A short message needs no posted receive. A longer one would be copied twice without.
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

    /// The message for a receive of `room` bytes from this node, if it comes through a ring at once or after a spin.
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

    /// Sends through a ring; `false` if the receiver has none with room now.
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

    /// Reads the network for a moment, or until something comes for this rank.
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

    /// Where ranks of this node meet, unless all ranks are to exchange messages.
    pub fn meetings(&self) -> Option<&Meetings> {
        (!self.world.meetings.are_closed()).then_some(&self.world.meetings)
    }

    /// Counts what one rank of this node took of another in memory, as if it had been sent.
    pub fn took(&self, from: u32, to: u32, bytes: u64) {
        if let Some(place) = self.world.here(from) {
            place.count(to, self.world.nodes.len(), bytes);
        }
    }

    /// Starts a send to a rank of the world. The [engine](crate::mpi::engine) describes the protocols.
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

    /// Begins to receive.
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

    /// Waits for a receive that nobody can wait for again: doubt ends it.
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
            // It has just taken a message.
            false => request.done().await,
        }
    }

    /// What was sent, is done for this rank, and has not left its node.
    pub fn kept(&self) -> Vec<Arc<RankRequest>> {
        self.world.remote.as_ref().map(|remote| remote.kept(self.rank)).unwrap_or_default()
    }

    /// Withdraws a receive that has not matched, or a send that was not matched; whether it could
    /// at once. The request is then complete, as cancelled; so it will be, if that is not too late,
    /// when the receiver of a send on another node says so.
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

    /// Looks for a message.
    pub fn probe(&self, pattern: &MatchPattern) -> Option<ProbeResult> {
        self.place.inbox.lock().find(pattern)
    }

    /// Looks for a message; `Err` with the class of what prevents that one comes.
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

    /// Waits for a message; `Err` with the class of what made that impossible.
    pub async fn wait_probe(&self, pattern: &MatchPattern) -> Result<ProbeResult, i32> {
        if let Some(found) = self.look(pattern)? {
            return Ok(found);
        }
        let _probing = ProbeCount::begin(&self.place);
        loop {
            let arrived = self.place.inbox.arrived.notified();
            // Asked first: the sender may send and end in between.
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

    /// Takes a message out of the queue.
    pub fn take(&self, pattern: &MatchPattern) -> Option<(ProbeResult, ProbedMessage)> {
        let mut inbox = self.place.inbox.lock();
        let found = inbox.find(pattern)?;
        inbox.take(pattern).map(|inner| (found, ProbedMessage { inner }))
    }

    /// Receives a message that was taken.
    pub fn receive_taken(&self, message: ProbedMessage, target: SendTarget) -> Arc<RankRequest> {
        let request = RankRequest::pending();
        let Envelope { context, source, tag } = message.inner.envelope;
        let pattern =
            MatchPattern { context, source: Some(source), world_source: None, tag: Some(tag) };
        let posted = PostedReceive { pattern, target, request: request.clone() };
        self.world.deliver(self.rank, posted, message.inner);
        request
    }

    /// Ranks that ended without `MPI_Finalize`, or were lost with their node, in order.
    pub fn failed(&self) -> Vec<u32> {
        self.world.failed()
    }

    /// Says whether the rank can handle errors: else the job ends when a rank fails. So it does
    /// when no rank of a node can.
    pub fn survives_failures(&self, survives: bool) {
        self.place.survives.store(survives, Ordering::Release);
    }

    /// Ends the job: all its ranks on all nodes, but for this one, which is to end by itself.
    pub fn abort(&self, code: i32, why: &str) {
        self.world.abort(code, why, Some(self.rank));
    }

    /// Why the job was aborted, if it was, and with which code.
    pub fn aborted(&self) -> Option<(i32, String)> {
        self.world.fate.lock().aborted.clone()
    }

    /// Leaves a collective, by its context and tag: ranks that wait for this one in it get this
    /// class of error.
    pub fn leave_collective(&self, context: u64, tag: i32, class: i32) {
        self.world.empty_rings();
        self.world.leave_collective(self.rank, context, tag, class);
    }

    /// The class of error with which the rank left a collective, if it did.
    pub fn has_left_collective(&self, context: u64, tag: i32) -> Option<i32> {
        self.world.has_left_collective(self.rank, context, tag)
    }

    /// Revokes a communicator, by its context, on all nodes: its calls, also in collectives, fail
    /// with `MPIX_ERR_REVOKED` from now on. `false` when there are too many.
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

    /// Why a communicator is of no use any more, if it is not: it was revoked, or the job aborted.
    pub fn is_over(&self, context: u64) -> Option<i32> {
        self.world.is_over(context)
    }

    /// Whether it was revoked.
    pub fn is_revoked(&self, context: u64) -> bool {
        self.world.is_revoked(context)
    }

    /// Says which ranks of the world a communicator has: then failures of others do not end its
    /// receives from any source.
    pub fn has_members(&self, context: u64, ranks: &[u32]) {
        self.world.has_members(context, ranks);
    }

    /// The rank has freed such a communicator.
    pub fn forgets_members(&self, context: u64) {
        self.world.forgets_members(context);
    }

    /// The rank knows of the failures that there were in a communicator: they do not end receives
    /// from any source any more. Returns the failed.
    pub fn acknowledge(&self, context: u64) -> Vec<u32> {
        self.world.acknowledge(self.rank, context)
    }
}

impl Drop for RankEndpoint {
    fn drop(&mut self) {
        self.leave(false);
    }
}

/// Counts who waits for a message to probe.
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
