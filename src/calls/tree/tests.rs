//! The exact effects of events. The simulation in `call_service` tries their combinations.

use std::time::Duration;

use faasm_instance::{CallDescription, InterruptScope};
use faasm_net::Peer;
use faasm_scheduler::{Scheduler, SchedulerParts};
use faasm_types::id::{BlobHash, FunctionKey, Incarnation};
use faasm_wire::actors::{ActorTarget, ClientSequence};
use faasm_wire::calls::CallEntry;
use faasm_wire::calls::load::{StartMode, StartTerms};
use faasm_wire::function::{FunctionEntry, UploadOptions};

use super::cancel::REPORT_GRACE;
use super::interrupt::INTERRUPT_GRACE;
use super::*;
use crate::accounts::UserAccount;
use crate::role::{CallRole, MessageCall};
use crate::spec::TreeSpec;

const ME: NodeId = NodeId(1);
const PEER: Peer = Peer { node: NodeId(2), incarnation: Incarnation(1), link: 5 };
const SESSION: u64 = 3;
const FIRST: AttemptId = (CallId(1), Attempt(0));
const TIMEOUT: Duration = Duration::from_secs(60);

struct TreeFixture {
    tree: CallTree,
    now: Instant,
    /// Call 1, the root.
    spec: Arc<CallSpec>,
    scheduler: Scheduler,
}

impl TreeFixture {
    fn new(retries: u32) -> Self {
        let now = Instant::now();
        let entry = Arc::new(FunctionEntry {
            wasm: BlobHash::of(b"module"),
            size: 6,
            version: 1,
            uploaded_ms: 0,
            limits: Default::default(),
            options: UploadOptions { retries, ..UploadOptions::default() },
            settings: Default::default(),
            meta: Default::default(),
        });
        let key = FunctionKey::new("alice", "f").unwrap();
        let user = UserAccount::new(key.user.clone(), 10, 0);
        let (args, input) = Default::default();
        let call =
            CallDescription { call: FIRST.0, key, entry, start: CallEntry::Main, args, input };
        let deadline = now + TIMEOUT;
        let tree = TreeSpec {
            root: FIRST.0,
            coordinator: ME,
            fencing_token: 1,
            deadline,
            depth: 0,
            trace: 1,
            caller_span: 0,
            policy: None,
        };
        let scheduler = Scheduler::new(SchedulerParts::standalone(ME, 1));
        let spec = Arc::new(CallSpec::new(call, Arc::default(), user, tree));
        Self { tree: CallTree::new(ME), now, spec, scheduler }
    }

    /// With the root made here and sent to the peer.
    fn sent(retries: u32) -> Self {
        let mut node = Self::new(retries);
        assert_eq!(node.create(node.spec.clone(), None), "place 1.0 []");
        assert_eq!(node.route(0), "send 1.0");
        node
    }

    /// The effects of an event, in words.
    fn on(&mut self, event: TreeEvent) -> String {
        let name = |id: AttemptId| format!("{}.{}", id.0.0, id.1.0);
        let effects = self.tree.apply(event, self.now).into_iter().map(|effect| match effect {
            TreeEffect::Place(call) => {
                let rejected: Vec<_> = call.rejected_by.iter().map(|node| node.0).collect();
                format!("place {} {rejected:?}", name((call.spec.call, call.attempt)))
            }
            TreeEffect::RecordRetry(call) => {
                format!("record {}", name((call.spec.call, call.attempt)))
            }
            TreeEffect::Send(it) => format!("send {}", name((it.spec.call, it.attempt))),
            TreeEffect::Start(live) => format!("start {}", name(live.id())),
            TreeEffect::Abort(live, reason) => format!("stop {} {reason:?}", name(live.id())),
            TreeEffect::Interrupt(live, scope) => {
                format!("interrupt {} {scope:?}", name(live.id()))
            }
            TreeEffect::CancelDescendants(spec) => format!("cancel below {}", spec.call.0),
            TreeEffect::Confirm(_, id) => format!("confirm {}", name(id)),
            TreeEffect::Reject(live, _) => format!("reject {}", name(live.id())),
            TreeEffect::Report(_, live, _) => format!("report {}", name(live.id())),
            TreeEffect::Complete(spec, _, outcome) => {
                format!("complete {} {:?}", spec.call.0, outcome.result.map_err(|error| error.code))
            }
            TreeEffect::TrackWaits(live) => format!("involve {}", name(live.id())),
            TreeEffect::Notify(_, message) | TreeEffect::Broadcast(message) => match *message {
                CallMessage::Cancel(call, at) => format!("cancel {}", name((call, at))),
                CallMessage::Interrupt(call, at, _) => format!("forward {}", name((call, at))),
                _ => "tell".to_owned(),
            },
        });
        effects.collect::<Vec<_>>().join(", ")
    }

    fn create(&mut self, spec: Arc<CallSpec>, parent: Option<Arc<LiveCall>>) -> String {
        let origin = CallOrigin { parent, completion: Arc::default(), rejection: None };
        self.on(TreeEvent::Created(unplaced(spec, 0), origin))
    }

    fn route(&mut self, attempt: u32) -> String {
        let route = CallRoute { node: PEER.node, link: Some(PEER.link), session: Some(SESSION) };
        let remote = self.scheduler.remote_permit(PEER.node, &self.spec.requirements());
        self.on(TreeEvent::Routed(unplaced(self.spec.clone(), attempt), route, remote))
    }

    fn remote_attempt(&self, attempt: u32) -> Arc<LiveCall> {
        LiveCall::new(self.spec.clone(), Attempt(attempt), Some(PEER), None, None)
    }

    fn admit(&mut self, live: &Arc<LiveCall>) -> String {
        self.on(TreeEvent::Admitted(live.clone(), false))
    }

    fn finish(&mut self, live: &Arc<LiveCall>) -> String {
        self.on(TreeEvent::Finished(live.clone(), success(ME, live.attempt.0)))
    }
}

fn unplaced(spec: Arc<CallSpec>, attempt: u32) -> UnplacedCall {
    UnplacedCall { spec, attempt: Attempt(attempt), permit: None, rejected_by: Vec::new() }
}

fn success(node: NodeId, attempt: u32) -> Box<CallOutcome> {
    CallOutcome { result: Ok(0), ..CallOutcome::failed(node, Attempt(attempt), duplicate_error()) }
        .into()
}

#[test]
fn a_one_way_message_outlives_the_session_but_not_its_deadline() {
    let mut node = TreeFixture::new(0);
    let message = MessageCall {
        target: ActorTarget::new("a".parse().unwrap()),
        is_one_way: true,
        has_idempotency_key: false,
    };
    Arc::get_mut(&mut node.spec).unwrap().role = CallRole::Message(message.into());
    node.create(node.spec.clone(), None);
    let live = LiveCall::new(node.spec.clone(), FIRST.1, None, None, None);
    assert_eq!(node.on(TreeEvent::Admitted(live, false)), "start 1.0");
    assert_eq!(node.on(TreeEvent::AbandonRoots(TerminationReason::SessionLapsed)), "");
    assert_eq!(node.on(TreeEvent::DeadlinesDue), "");
    node.now += TIMEOUT;
    assert_eq!(node.on(TreeEvent::DeadlinesDue), "stop 1.0 TimedOut");
}

#[test]
fn a_numbered_message_that_is_abandoned_before_its_admission_can_be_resent() {
    let numbered = Some(ClientSequence { sender: 1, number: 1, ack: 0 });
    for (sequence, reason, code) in [
        (numbered, TerminationReason::SessionLapsed, "Unavailable"),
        (numbered, TerminationReason::Stopping, "Unavailable"),
        (numbered, TerminationReason::Cancelled, "Cancelled"),
        (None, TerminationReason::SessionLapsed, "HostLost"),
    ] {
        let mut node = TreeFixture::new(0);
        let target = ActorTarget { sequence, ..ActorTarget::new("a".parse().unwrap()) };
        let message = MessageCall { target, is_one_way: false, has_idempotency_key: false };
        Arc::get_mut(&mut node.spec).unwrap().role = CallRole::Message(message.into());
        node.create(node.spec.clone(), None);
        assert_eq!(node.on(TreeEvent::AbandonRoots(reason)), "");
        let live = LiveCall::new(node.spec.clone(), FIRST.1, None, None, None);
        assert_eq!(node.admit(&live), format!("reject 1.0, complete 1 Err({code})"));
    }
}

#[test]
fn only_the_first_report_of_the_current_node_and_attempt_counts() {
    let mut node = TreeFixture::sent(0);
    let mut report =
        |from, attempt| node.on(TreeEvent::Reported(FIRST.0, success(from, attempt), 0));
    assert_eq!(report(NodeId(3), 0), "");
    assert_eq!(report(PEER.node, 1), "");
    assert_eq!(report(PEER.node, 0), "complete 1 Ok(0)");
    assert_eq!(report(PEER.node, 0), "");
    assert!(node.tree.is_empty());
}

#[test]
fn a_call_is_lost_with_its_connection_or_session_until_retries_run_out() {
    let mut node = TreeFixture::sent(1);
    assert_eq!(node.on(TreeEvent::Disconnected(NodeId(3), None)), "");
    assert_eq!(node.on(TreeEvent::Disconnected(PEER.node, Some(PEER.link))), "");
    assert_eq!(node.on(TreeEvent::Disconnected(PEER.node, Some(6))), "place 1.1 []");
    assert_eq!(node.route(1), "send 1.1");
    assert_eq!(node.on(TreeEvent::Reported(FIRST.0, success(PEER.node, 0), 0)), "");
    assert_eq!(node.on(TreeEvent::SessionEnded(PEER.node, Some(SESSION - 1))), "");
    assert_eq!(
        node.on(TreeEvent::SessionEnded(PEER.node, Some(SESSION))),
        "complete 1 Err(HostLost)"
    );
}

#[test]
fn a_call_that_only_waited_on_a_node_that_stops_uses_no_retry() {
    let mut node = TreeFixture::sent(0);
    let outcome =
        CallOutcome::unstarted(PEER.node, Attempt(0), TerminationReason::Stopping.error());
    assert_eq!(node.on(TreeEvent::Reported(FIRST.0, outcome.into(), 0)), "place 1.0 [2]");
}

#[test]
fn a_cancelled_call_is_not_placed_again_also_when_it_was_between_two_nodes() {
    let cancel = || TreeEvent::Cancel(CancelScope::Tree(FIRST.0, 1), TerminationReason::Cancelled);
    let mut node = TreeFixture::sent(3);
    assert_eq!(node.on(cancel()), "cancel 1.0");
    assert_eq!(node.on(TreeEvent::Disconnected(PEER.node, None)), "complete 1 Err(Cancelled)");
    let mut node = TreeFixture::sent(3);
    assert_eq!(node.on(TreeEvent::Rejected(PEER.node, FIRST, duplicate_error())), "place 1.0 [2]");
    assert_eq!(node.on(cancel()), "");
    assert_eq!(node.route(0), "complete 1 Err(Cancelled)");
}

#[test]
fn an_unresponsive_node_is_abandoned_after_the_grace_period() {
    let mut node = TreeFixture::sent(0);
    node.now += TIMEOUT;
    assert_eq!(node.on(TreeEvent::DeadlinesDue), "");
    node.now += REPORT_GRACE;
    assert_eq!(node.on(TreeEvent::DeadlinesDue), "cancel 1.0, complete 1 Err(TimedOut)");
}

#[test]
fn a_newer_attempt_starts_when_the_older_one_has_released_its_locks() {
    let mut node = TreeFixture::new(1);
    let [older, newer] = [0, 1].map(|attempt| node.remote_attempt(attempt));
    assert_eq!(node.admit(&older), "start 1.0");
    assert_eq!(node.admit(&node.remote_attempt(0)), "reject 1.0");
    assert_eq!(node.admit(&newer), "stop 1.0 ParentLost");
    assert_eq!(node.finish(&older), "report 1.0, start 1.1");
    assert_eq!(node.on(TreeEvent::ConfirmDue), "confirm 1.1");
}

#[test]
fn a_prefetched_call_stays_unconfirmed_while_it_can_be_returned() {
    let mut node = TreeFixture::new(0);
    let spec = Arc::get_mut(&mut node.spec).unwrap();
    let terms = StartTerms {
        ticket: 1,
        mode: StartMode::Prefetch,
        max_wait_ms: 8,
        batch: None,
        memory_estimate: 0,
    };
    spec.scheduling_from_wire(PEER.node, spec.scheduling_to_wire(terms));
    let live = node.remote_attempt(0);
    assert_eq!(node.admit(&live), "start 1.0");
    live.set_enqueued();
    assert_eq!(node.on(TreeEvent::ConfirmDue), "");
    assert_eq!(node.on(TreeEvent::Returned(FIRST)), "reject 1.0");
    assert_eq!(node.on(TreeEvent::ConfirmDue), "");
    assert!(node.tree.is_empty());
}

#[test]
fn a_call_withdrawn_or_fenced_before_it_arrives_does_not_start() {
    for event in [TreeEvent::Withdrawn(FIRST), TreeEvent::Fenced(FIRST.0, 1)] {
        let mut node = TreeFixture::new(0);
        assert_eq!(node.on(event), "");
        assert_eq!(node.admit(&node.remote_attempt(0)), "reject 1.0");
    }
}

#[test]
fn a_child_notifies_its_parent_once_and_is_cancelled_through_the_finished_parent() {
    let mut node = TreeFixture::new(0);
    let parent = node.remote_attempt(0);
    node.admit(&parent);
    let spec = parent.child_spec(CallId(2), node.spec.function(), CallEntry::Main, "".into());
    let child = LiveCall::new(Arc::new(spec), Attempt(0), None, None, None);
    assert_eq!(node.create(child.spec.clone(), Some(parent.clone())), "place 2.0 []");
    assert_eq!(node.admit(&child), "start 2.0");
    assert_eq!(node.on(TreeEvent::WaitsForLock(CallId(2))), "involve 1.0, tell");
    assert_eq!(node.on(TreeEvent::WaitsForLock(CallId(2))), "");
    assert_eq!(node.finish(&parent), "report 1.0");
    assert_eq!(node.on(TreeEvent::Withdrawn(FIRST)), "stop 2.0 Cancelled");
    assert_eq!(node.finish(&child), "complete 2 Ok(0)");
    assert!(node.tree.is_empty());
}

#[test]
fn an_interrupted_call_is_aborted_only_after_its_grace() {
    let mut node = TreeFixture::new(0);
    let live = node.remote_attempt(0);
    assert_eq!(node.admit(&live), "start 1.0");
    let interrupt = || TreeEvent::Interrupted(FIRST, InterruptScope::Call);
    assert_eq!(node.on(interrupt()), "interrupt 1.0 Call");
    node.now += INTERRUPT_GRACE / 2;
    assert_eq!(node.on(interrupt()), "", "a second request does not extend the grace");
    assert_eq!(node.on(TreeEvent::DeadlinesDue), "");
    node.now += INTERRUPT_GRACE / 2;
    assert_eq!(node.on(TreeEvent::DeadlinesDue), "stop 1.0 Cancelled");
}

#[test]
fn only_a_recursive_interruption_cancels_the_descendants_and_only_after_the_call() {
    for (scope, effects) in [
        (InterruptScope::Call, "complete 1 Ok(0)"),
        (InterruptScope::Descendants, "cancel below 1, complete 1 Ok(0)"),
    ] {
        let mut node = TreeFixture::sent(0);
        assert_eq!(node.on(TreeEvent::Interrupt(FIRST.0, scope)), "forward 1.0");
        assert_eq!(node.on(TreeEvent::Reported(FIRST.0, success(PEER.node, 0), 0)), effects);
    }
}

#[test]
fn an_interrupted_call_is_not_retried() {
    let mut node = TreeFixture::sent(3);
    assert_eq!(node.on(TreeEvent::Interrupt(FIRST.0, InterruptScope::Call)), "forward 1.0");
    assert_eq!(node.on(TreeEvent::Disconnected(PEER.node, None)), "complete 1 Err(HostLost)");
}
