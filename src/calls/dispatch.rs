//! Dispatches a call: it runs here at once, waits here for a core or memory, or goes to another node.

use std::sync::Arc;

use bytes::Bytes;
use faasm_instance::{CallDescription, CallTask, TerminationReason};
use faasm_scheduler::{NotPlaced, QueuedStart, RemotePermit, RunPermit, StartTarget};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Attempt;
use faasm_wire::calls::{CallMessage, INLINE_MAX};
use tokio::sync::oneshot;

use super::accounts::CallPermit;
use super::completion::{CallOutcome, Completion, PendingCall};
use super::guest_host::GuestHost;
use super::live::LiveCall;
use super::ports::no_session_error;
use super::role::CallRole;
use super::spec::CallSpec;
use super::tree::{CallOrigin, CallRoute, OutgoingStart, TreeEvent, UnplacedCall};
use super::{Calls, secrets};

impl Calls {
    /// Creates a call. `permit` is the result of
    /// [`acquire_permit`](super::accounts::CallAccounts::acquire_permit).
    pub fn create(
        self: &Arc<Self>,
        spec: Arc<CallSpec>,
        attempt: Attempt,
        permit: Option<CallPermit>,
        parent: Option<Arc<LiveCall>>,
    ) -> PendingCall {
        let completion = Arc::new(Completion::default());
        let (reject, rejection) = permit.is_none().then(oneshot::channel).unzip();
        if let Some(parent) = &parent {
            parent.on_child_created(&spec);
        }
        let origin = CallOrigin { parent, completion: completion.clone(), rejection: reject };
        let call = UnplacedCall { spec, attempt, permit, rejected_by: Vec::new() };
        self.handle(TreeEvent::Created(call, origin));
        PendingCall { completion, rejection }
    }

    pub(super) fn place(self: &Arc<Self>, mut call: UnplacedCall) {
        let run_permit = match self.choose_placement(&mut call) {
            Ok(Some(StartTarget::Local(run_permit))) => Some(run_permit),
            Ok(None) => None,
            Ok(Some(StartTarget::Remote(remote))) => return self.route(call, remote),
            Err(error) => {
                let id = (call.spec.call, call.attempt);
                return self.handle(TreeEvent::PlacementFailed(id, error));
            }
        };
        let live = LiveCall::new(call.spec, call.attempt, None, call.permit, run_permit);
        if !call.rejected_by.is_empty() {
            live.set_rejected();
        }
        self.handle(TreeEvent::Admitted(live, false));
    }

    #[cold]
    pub(super) fn record_retry(self: &Arc<Self>, call: UnplacedCall) {
        let calls = self.clone();
        self.node.spawn(async move {
            if call.spec.record_retry(call.attempt).await {
                return calls.place(call);
            }
            let error = TerminationReason::SessionLapsed.error();
            calls.handle(TreeEvent::PlacementFailed((call.spec.call, call.attempt), error));
        });
    }

    /// Chooses where a call starts. Returns `None` if it stays here without a run permit.
    #[inline(never)]
    fn choose_placement(&self, call: &mut UnplacedCall) -> Result<Option<StartTarget>, CallError> {
        let spec = &call.spec;
        let scheduler = &self.node.scheduler;
        let requirements = spec.requirements();
        let remote_start =
            |node| Some(StartTarget::Remote(scheduler.remote_permit(node, &requirements)));
        match &spec.role {
            CallRole::Job(_) | CallRole::Message(_) => Ok(None),
            CallRole::Activation(_) => {
                Ok(scheduler.admit(&requirements, None).map(StartTarget::Local))
            }
            CallRole::Rank(assignment, ticket) => {
                match assignment.nodes[assignment.rank as usize] {
                    node if node != self.node.me => Ok(remote_start(node)),
                    me => {
                        call.permit =
                            Some(self.jobs()?.take_reserved_permit(me, assignment, *ticket)?);
                        Ok(scheduler.admit(&requirements, None).map(StartTarget::Local))
                    }
                }
            }
            CallRole::Plain | CallRole::Endpoint(..) => {
                if call.permit.is_none() {
                    call.permit = self.accounts.acquire_permit(spec)?;
                }
                if call.permit.is_none() {
                    let mut others =
                        scheduler.nodes_with_instance_permits(&requirements).into_iter();
                    let next = others.find(|node| !call.rejected_by.contains(node));
                    let no_capacity = || self.accounts.no_capacity_error(&spec.user);
                    return next.map(remote_start).ok_or_else(no_capacity);
                }
                Ok(scheduler.place(&requirements, &call.rejected_by))
            }
        }
    }

    #[inline(never)]
    fn route(self: &Arc<Self>, call: UnplacedCall, remote: RemotePermit) {
        let node = remote.node();
        let link = self.node.peers().get(&node).and_then(|status| status.up).map(|peer| peer.link);
        let route = CallRoute { node, link, session: self.node.consensus.session_of(node) };
        self.handle(TreeEvent::Routed(call, route, remote));
    }

    /// Sends an attempt to a node. A large input stays here until that node fetches it.
    #[inline(never)]
    pub(super) fn send(self: &Arc<Self>, start: &OutgoingStart) {
        let OutgoingStart { node, ref spec, attempt, may_queue, terms } = *start;
        tracing::debug!(call = %spec.call, root = %spec.tree.root, to = %node, "sending call");
        let start = spec.to_wire(attempt, self.clock.timestamp(), may_queue);
        let http = match &spec.role {
            CallRole::Endpoint(request, _) => Some(Box::new(request.as_ref().clone())),
            _ => None,
        };
        let start = match http {
            _ if self.node.allows_reservations() => {
                let scheduling = Box::new(spec.scheduling_to_wire(terms));
                CallMessage::ScheduledStart(Box::new(start), scheduling, http)
            }
            Some(request) => CallMessage::StartEndpoint(Box::new(start), request),
            None => CallMessage::Start(start),
        };
        let input = if spec.input.len() <= INLINE_MAX { spec.input.clone() } else { Bytes::new() };
        if let Err(error) = self.node.net.send(node, &start, input) {
            self.node.scheduler.mark_unreachable(node);
            let error = CallError::new(Errno::HostLost, error.to_string());
            self.handle(TreeEvent::Rejected(node, (spec.call, attempt), error));
        }
    }

    pub(super) fn start(self: &Arc<Self>, live: Arc<LiveCall>) {
        match (live.spec.role.job().cloned(), live.take_run_permit()) {
            (Some(job), _) => job.launch(live),
            (None, Some(run_permit)) => self.run(live, run_permit),
            (None, None) if live.spec.role.target().is_some() => self.submit_message(live),
            (None, None) => self.enqueue(&live),
        }
    }

    #[inline(never)]
    fn enqueue(self: &Arc<Self>, live: &Arc<LiveCall>) {
        let spec = &live.spec;
        let (calls, queued) = (self.clone(), live.clone());
        let waiting = QueuedStart {
            call: spec.call,
            requirements: spec.requirements(),
            remote: spec.scheduling.remote,
            movable: live.caller.is_none()
                && matches!(spec.role, CallRole::Plain | CallRole::Endpoint(..)),
            // Their callers consider these calls admitted, and their permits bound their number.
            reserved: spec.tree.depth > 0 || live.caller.is_some(),
            was_rejected: live.was_rejected(),
            on_placed: Box::new(move |placement| calls.on_placed(queued, placement)),
        };
        live.set_enqueued();
        if !self.node.scheduler.enqueue(waiting) {
            self.finish_unstarted(live, self.accounts.queue_full_error());
        } else if let Some(reason) = live.control.termination_reason() {
            // The call was aborted before it entered the queue.
            self.dequeue(live, reason.error());
        }
    }

    /// Handles a call that has left the scheduler's queue.
    fn on_placed(self: &Arc<Self>, live: Arc<LiveCall>, placement: Result<StartTarget, NotPlaced>) {
        match placement {
            Ok(StartTarget::Local(run_permit)) => self.run(live, run_permit),
            Ok(StartTarget::Remote(remote)) => {
                let (spec, attempt) = (live.spec.clone(), live.attempt);
                let (permit, rejected_by) = (live.take_permit(), Vec::new());
                self.route(UnplacedCall { spec, attempt, permit, rejected_by }, remote);
            }
            Err(NotPlaced::Returned) => self.handle(TreeEvent::Returned(live.id())),
            Err(NotPlaced::Infeasible(error)) => self.finish_unstarted(&live, error),
        }
    }

    /// Removes the durable calls from this node's queue. They have not started, so they run on
    /// another node or after a restart, without using a retry.
    pub fn return_queued_durable_calls(self: &Arc<Self>) {
        let is_durable = |live: &&Arc<LiveCall>| {
            let tree = &live.spec.tree;
            tree.depth == 0 && tree.fencing_token > 0 && !live.spec.role.is_rank()
        };
        let durable: Vec<_> = self.read(|tree| tree.hosted().filter(is_durable).cloned().collect());
        for live in durable {
            self.dequeue(&live, TerminationReason::Stopping.error());
        }
    }

    /// Fails a call with `error` if it is still queued.
    pub fn dequeue(self: &Arc<Self>, live: &Arc<LiveCall>, mut error: CallError) {
        if !live.is_queued() {
            return;
        }
        if error.code == Errno::TimedOut
            && let Some(reason) = live.wait_reason(&self.node)
        {
            error = error.with_detail(format!("{} (it was still {reason})", error.detail));
        }
        if self.node.scheduler.take_queued(live.spec.call) {
            self.finish_unstarted(live, error);
        }
    }

    fn run(self: &Arc<Self>, live: Arc<LiveCall>, run_permit: RunPermit) {
        if let Some(call) = secrets::try_resolve(&*self.node.consensus, &live.spec.description) {
            return self.run_resolved(live, run_permit, call);
        }
        let calls = self.clone();
        self.node.spawn(async move {
            let resolved =
                secrets::fetch_and_resolve(&*calls.node.consensus, &live.spec.description);
            match resolved.await {
                Ok(call) => calls.run_resolved(live, run_permit, call),
                Err(error) => calls.finish_unstarted(&live, error),
            }
        });
    }

    fn run_resolved(
        self: &Arc<Self>,
        live: Arc<LiveCall>,
        run_permit: RunPermit,
        call: Arc<CallDescription>,
    ) {
        if let Some(reason) = live.control.termination_reason() {
            return self.finish_unstarted(&live, reason.error());
        }
        if !self.node.consensus.session_is_live() {
            return self.finish_unstarted(&live, no_session_error());
        }
        if !live.try_start(run_permit) {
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
        self.profiles.attach(&live);
        let (calls, finished) = (self.clone(), live.clone());
        let mut task = CallTask {
            call,
            control: live.control.clone(),
            host: GuestHost::new(self.clone(), live.clone()),
            state: self.node.state.clone(),
            files: self.node.files.clone(),
            job_tree: None,
            rank: None,
            span,
            done: Box::new(move |outcome| calls.finish(&finished, outcome)),
        };
        if let CallRole::Rank(assignment, _) = &spec.role {
            let launcher = live.caller.map_or(self.node.me, |peer| peer.node);
            match self.jobs().and_then(|jobs| jobs.attach_rank(launcher, assignment, &mut task)) {
                Ok(rank) => _ = live.rank.set(rank),
                Err(error) => return self.finish_unstarted(&live, error),
            }
        }
        if let CallRole::Endpoint(request, _) = &spec.role {
            live.endpoint.get_or_init(|| self.attach_endpoint(&live, request.clone()));
        }
        self.node.instances.run(task);
    }

    pub(super) fn finish_unstarted(self: &Arc<Self>, live: &Arc<LiveCall>, error: CallError) {
        let mut outcome =
            CallOutcome::unstarted(self.node.me, live.attempt, error).with_timestamps();
        outcome.times.accepted_us = live.accepted_us;
        self.release(live, outcome);
    }
}
