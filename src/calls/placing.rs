//! Dispatches a call: it runs here at once, waits here for a run permit, or goes to another node.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::Calls;
use super::accounts::CallPermit;
use super::completion::{CallEnd, Completion, PendingCall};
use super::guest_host::GuestHost;
use super::live::LiveCall;
use super::ports::no_session;
use super::role::CallRole;
use super::spec::CallSpec;
use super::tree::{CallMaker, CallRoute, TreeEvent, UnplacedCall};
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::id::{Attempt, NodeId};
use crate::instance::{EndReason, FunctionJob};
use crate::scheduler::{RemotePermit, SlotPermit, StartPlace, WaitingStart};
use crate::wire::calls::{CallMessage, INLINE_MAX};

impl Calls {
    /// Creates a call. `permit` is the result of
    /// [`acquire_permit`](super::accounts::CallAccounts::acquire_permit).
    pub fn make(
        self: &Arc<Self>,
        spec: Arc<CallSpec>,
        attempt: Attempt,
        permit: Option<CallPermit>,
        parent: Option<Arc<LiveCall>>,
    ) -> PendingCall {
        let completion = Arc::new(Completion::default());
        let (refusal, refused) = permit.is_none().then(oneshot::channel).unzip();
        let maker = CallMaker { parent, completion: completion.clone(), refusal };
        let call = UnplacedCall { spec, attempt, permit, refused_by: Vec::new() };
        self.handle(TreeEvent::Made(call, maker));
        PendingCall { completion, refused }
    }

    pub(super) fn place(self: &Arc<Self>, mut call: UnplacedCall) {
        let slot = match self.choose(&mut call) {
            Ok(Some(StartPlace::Here(slot))) => Some(slot),
            Ok(None) => None,
            Ok(Some(StartPlace::There(remote))) => return self.route(call, remote),
            Err(error) => {
                return self.handle(TreeEvent::NoRoom((call.spec.call, call.attempt), error));
            }
        };
        let live = LiveCall::new(call.spec, call.attempt, None, call.permit, slot);
        self.handle(TreeEvent::Admitted(live, false));
    }

    #[cold]
    pub(super) fn record_retry(self: &Arc<Self>, call: UnplacedCall) {
        let calls = self.clone();
        self.node.spawn(async move {
            if call.spec.record_retry(call.attempt).await {
                return calls.place(call);
            }
            let error = EndReason::SessionLapsed.error();
            calls.handle(TreeEvent::NoRoom((call.spec.call, call.attempt), error));
        });
    }

    /// Chooses where a call starts. Returns `None` if it stays here without a run permit.
    fn choose(&self, call: &mut UnplacedCall) -> Result<Option<StartPlace>, CallError> {
        let spec = &call.spec;
        let scheduler = &self.node.scheduler;
        let there = |node| Some(StartPlace::There(scheduler.remote(node)));
        match &spec.role {
            CallRole::Job(_) => Ok(None),
            CallRole::Rank(seat, ticket) => match seat.nodes[seat.rank as usize] {
                node if node != self.node.me => Ok(there(node)),
                me => {
                    call.permit = Some(self.jobs()?.reserved(me, seat, *ticket)?);
                    Ok(scheduler.try_slot(&spec.user.holding).map(StartPlace::Here))
                }
            },
            CallRole::Plain => {
                if call.permit.is_none() {
                    call.permit = self.accounts.permit(spec)?;
                }
                if call.permit.is_none() {
                    let mut others = scheduler.with_places(&spec.needs).into_iter();
                    let next = others.find(|node| !call.refused_by.contains(node));
                    return next.map(there).ok_or_else(|| self.accounts.no_room(&spec.user));
                }
                let mut full = spec.book.full(clock::now());
                full.extend(spec.is_at_limit().then_some(self.node.me));
                full.extend(&call.refused_by);
                Ok(scheduler.place(&spec.needs, &spec.user.holding, &full))
            }
        }
    }

    #[inline(never)]
    fn route(self: &Arc<Self>, call: UnplacedCall, remote: RemotePermit) {
        let node = remote.node();
        let link = self.node.peers().get(&node).and_then(|status| status.up).map(|peer| peer.link);
        let route = CallRoute { node, link, session: self.node.registry.session_of(node) };
        self.handle(TreeEvent::Routed(call, route, remote));
    }

    /// Sends an attempt to a node. A large input stays here until that node fetches it.
    #[inline(never)]
    pub(super) fn send(
        self: &Arc<Self>,
        node: NodeId,
        spec: &CallSpec,
        attempt: Attempt,
        may_queue: bool,
    ) {
        tracing::debug!(call = %spec.call, root = %spec.tree.root, to = %node, "sending call");
        let start = CallMessage::Start(spec.to_wire(attempt, self.clock.told(), may_queue));
        let input = if spec.input.len() <= INLINE_MAX { spec.input.clone() } else { Bytes::new() };
        if let Err(error) = self.node.net.send(node, &start, input) {
            self.node.scheduler.unreached(node);
            let error = CallError::new(Errno::HostLost, error.to_string());
            self.handle(TreeEvent::Refused(node, (spec.call, attempt), error));
        }
    }

    pub(super) fn start(self: &Arc<Self>, live: Arc<LiveCall>) {
        match (live.spec.role.job().cloned(), live.take_slot()) {
            (Some(job), _) => job.launch(live),
            (None, Some(slot)) => self.run(live, slot),
            (None, None) => self.enqueue(&live),
        }
    }

    fn enqueue(self: &Arc<Self>, live: &Arc<LiveCall>) {
        let spec = &live.spec;
        let is_rank = spec.role.is_rank();
        let calls = self.clone();
        let queued = live.clone();
        let waiting = WaitingStart {
            call: spec.call,
            user: spec.key.user.clone(),
            holding: spec.user.holding.clone(),
            needs: spec.needs.clone(),
            movable: live.caller.is_none() && !is_rank,
            reserved: is_rank,
            function: spec.book.clone(),
            go: Box::new(move |place| match place {
                StartPlace::Here(slot) => calls.run(queued, slot),
                StartPlace::There(remote) => {
                    let call = UnplacedCall {
                        spec: queued.spec.clone(),
                        attempt: queued.attempt,
                        permit: queued.take_permit(),
                        refused_by: Vec::new(),
                    };
                    calls.route(call, remote);
                }
            }),
        };
        // A rank's reserved permit already counts as an instance of its function.
        let instances = if is_rank { u32::MAX } else { spec.entry.limits.instances };
        live.set_enqueued();
        if !self.node.scheduler.enqueue(waiting, instances) {
            self.finish_unstarted(live, self.accounts.queue_full());
        } else if let Some(reason) = live.control.ended() {
            // The call was aborted before it entered the queue.
            self.dequeue(live, reason.error());
        }
    }

    /// Fails a call with `error` if it is still queued.
    pub(super) fn dequeue(self: &Arc<Self>, live: &Arc<LiveCall>, error: CallError) {
        if live.is_queued() && self.node.scheduler.take_queued(live.spec.call).is_some() {
            self.finish_unstarted(live, error);
        }
    }

    fn run(self: &Arc<Self>, live: Arc<LiveCall>, slot: SlotPermit) {
        if let Some(reason) = live.control.ended() {
            return self.finish_unstarted(&live, reason.error());
        }
        if !self.node.registry.session_is_live() {
            return self.finish_unstarted(&live, no_session());
        }
        if !live.begin(slot) {
            return self.enqueue(&live);
        }
        let spec = &live.spec;
        let span = tracing::debug_span!(
            "call",
            call = %spec.call,
            root = %spec.tree.root,
            trace = %format_args!("{:032x}", spec.tree.trace),
            function = %spec.key,
            attempt = live.attempt.0,
        );
        span.in_scope(|| tracing::debug!("starting call"));
        let calls = self.clone();
        let ended = live.clone();
        let mut job = FunctionJob {
            call: spec.description.clone(),
            control: live.control.clone(),
            host: GuestHost::new(self.clone(), live.clone()),
            state: self.node.state.clone(),
            files: self.node.files.clone(),
            job_tree: None,
            rank: None,
            span,
            done: Box::new(move |outcome| calls.finish(&ended, outcome)),
        };
        if let CallRole::Rank(seat, _) = &spec.role {
            let launcher = live.caller.map_or(self.node.me, |peer| peer.node);
            match self.jobs().and_then(|jobs| jobs.seat(launcher, seat, &mut job)) {
                Ok(rank) => _ = live.rank.set(rank),
                Err(error) => return self.finish_unstarted(&live, error),
            }
        }
        self.node.instances.run(job);
    }

    fn finish_unstarted(self: &Arc<Self>, live: &Arc<LiveCall>, error: CallError) {
        let mut end = CallEnd::unstarted(self.node.me, live.attempt, error).stamped();
        end.times.accepted_us = live.accepted_us;
        self.release(live, end);
    }
}
