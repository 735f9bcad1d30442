//! Runs calls, on this node or another, and delivers their outcomes to their callers.
//!
//! [`Calls`] is the shell around the pure state machine in [`tree`]. It turns what happens on the
//! node into events and performs the resulting effects on the same thread, so a local call passes
//! through no mailbox. Root calls and their records are in `faasm_records`, and MPI jobs in
//! `faasm_jobs`. `faasm_actors` delivers the calls that are messages.
//!
//! | File | Purpose |
//! |---|---|
//! | [`spec`], [`role`], `requirements` | The description of a call, and what it asks of the scheduler |
//! | [`tree`] | The state machine that decides the effects of each event |
//! | `dispatch`, `admission` | Dispatch to the scheduler, another node or an instance |
//! | `finish`, [`completion`], `child_totals` | Delivery of the outcome, and its summary in the parent |
//! | [`live`], `guest_host`, `chaining`, `locks`, `secrets` | An attempt on the node that runs it, and its host calls |
//! | `child_table` | The handles of a guest's children |
//! | [`messages`], `guest_messages`, `activations` | Calls that are messages to actors, or their instances |
//! | [`endpoint`], `endpoint_routing` | The request and response bodies of a call that serves HTTP |
//! | [`accounts`], `user_account`, [`budget`] | Per-user and per-function limits on calls and bytes |
//! | [`payloads`], `output_store`, [`recent_outcomes`], `spans` | Data retained for later readers |
//! | `inspection` | Stacks and profiles |
//! | `child_outputs`, [`pinned_outputs`] | Outputs retained for running parents |
//! | `unfetched_outputs` | Outputs retained for the coordinator of a root call |
//! | [`metrics`], [`function_metrics`] | Metrics of the node, and by function |
//! | [`session_watch`] | Events from timers, connections and sessions |
//! | [`ports`], `adapters` | Interfaces to the rest of the node, and their implementations |

pub mod accounts;
mod activations;
mod adapters;
mod admission;
pub mod budget;
mod chaining;
mod child_outputs;
mod child_table;
mod child_totals;
pub mod completion;
mod dispatch;
pub mod endpoint;
mod endpoint_routing;
mod finish;
pub mod function_metrics;
mod guest_host;
mod guest_messages;
mod inspection;
pub mod live;
mod locks;
pub mod messages;
pub mod metrics;
mod output_store;
mod payloads;
pub mod pinned_outputs;
pub mod ports;
pub mod recent_outcomes;
mod requirements;
pub mod role;
mod secrets;
pub mod session_watch;
mod spans;
pub mod spec;
pub mod tree;
mod unfetched_outputs;
mod user_account;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use faasm_instance::guest_clock::GuestClock;
use faasm_instance::{InterruptScope, TerminationReason};
use faasm_types::errno::CallError;
use faasm_types::id::{Attempt, CallId, NodeId};
use faasm_util::clock;
use faasm_wire::calls::{CallDone, CallMessage};
use faasm_wire::function::FunctionLimits;
use faasm_wire::objects::ActorBranch;
use faasm_wire::protocol::PROTOCOL_0_5;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use accounts::CallAccounts;
pub use admission::ReceivedStart;
use inspection::{ActiveProfiles, FinalStacks};
use live::LiveCall;
pub use locks::CallLockListener;
use payloads::PayloadStore;
use ports::CallPorts;
use recent_outcomes::RecentOutcomes;
use role::{ActorPort, JobPort};
use tree::{CallTree, CancelScope, TreeEffect, TreeEvent};

/// How long the records and logs of a function's latest failures are retained.
pub const FAILURE_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// The minimum of [`default_deadline`].
pub const DEFAULT_DEADLINE: Duration = Duration::from_secs(300);
/// The longest deadline that a request may specify, unless it is for a job.
pub const MAX_DEADLINE: Duration = Duration::from_secs(24 * 3600);
/// The longest deadline of a job. One above [`MAX_DEADLINE`] requires protocol version 14, because
/// earlier nodes would end its ranks after a day.
pub const MAX_JOB_DEADLINE: Duration = Duration::from_secs(365 * 24 * 3600);

/// The deadline of a tree whose request has no timeout: long enough for the root function to use
/// its whole run time.
pub fn default_deadline(limits: &FunctionLimits) -> Duration {
    Duration::from_millis(limits.run_ms).clamp(DEFAULT_DEADLINE, MAX_DEADLINE)
}

/// The handle to this node's calls.
pub struct Calls {
    pub node: Arc<CallPorts>,
    pub accounts: CallAccounts,
    /// Outputs and logs that are too large for a message.
    pub payloads: Arc<PayloadStore>,
    /// The outcomes of recent chained calls.
    pub recent_outcomes: Mutex<RecentOutcomes>,
    final_stacks: FinalStacks,
    profiles: ActiveProfiles,
    tree: Mutex<CallTree>,
    /// Set while [`Self::wait_for_call`] waits. It is accessed under the lock of the tree.
    is_call_awaited: AtomicBool,
    call_arrived: Notify,
    /// This node's session when the awaited call arrived, until the session watch has taken it.
    session_at_arrival: Mutex<Option<u64>>,
    /// Reports to other nodes that were deferred because this node had no session.
    deferred_reports: Mutex<Vec<(NodeId, CallDone)>>,
    /// Allows one round of [`Self::release_outputs`] at a time.
    release_round: Arc<Semaphore>,
    /// Each endpoint call that runs here for another node holds a clone.
    remote_streams: Arc<()>,
    jobs: OnceLock<Weak<dyn JobPort>>,
    actors: OnceLock<Weak<dyn ActorPort>>,
    pub clock: Arc<GuestClock>,
    latency: ::metrics::Histogram,
    succeeded: ::metrics::Counter,
}

impl Calls {
    pub fn new(node: Arc<CallPorts>) -> Arc<Self> {
        Arc::new(Self {
            accounts: CallAccounts::new(node.clone()),
            payloads: PayloadStore::new(node.clone()),
            recent_outcomes: Mutex::default(),
            final_stacks: FinalStacks::default(),
            profiles: ActiveProfiles::default(),
            tree: Mutex::new(CallTree::new(node.me)),
            is_call_awaited: AtomicBool::new(false),
            call_arrived: Notify::new(),
            session_at_arrival: Mutex::default(),
            deferred_reports: Mutex::default(),
            release_round: Arc::new(Semaphore::new(1)),
            remote_streams: Arc::default(),
            jobs: OnceLock::new(),
            actors: OnceLock::new(),
            clock: Arc::default(),
            latency: ::metrics::histogram!(metrics::LATENCY),
            succeeded: ::metrics::counter!(metrics::COMPLETED, "result" => "ok"),
            node,
        })
    }

    /// Registers the component that runs MPI jobs. Only the first registration takes effect.
    pub fn set_jobs(&self, jobs: Weak<dyn JobPort>) {
        self.jobs.get_or_init(|| jobs);
    }

    /// Likewise registers the component that runs actors.
    pub fn set_actors(&self, actors: Weak<dyn ActorPort>) {
        self.actors.get_or_init(|| actors);
    }

    /// Applies an event to the call tree and performs its effects. Never blocks.
    ///
    /// A guest that chains a call enters this function twice on its own stack, whose pages stay
    /// resident while it waits. Effects that chaining does not need are therefore not inlined.
    pub fn handle(self: &Arc<Self>, event: TreeEvent) {
        let now = clock::now();
        // Effects cause further events, so the lock is released before they are performed.
        let mut tree = self.tree.lock();
        let effects = tree.apply(event, now);
        if self.is_call_awaited.load(Ordering::Relaxed) && !tree.is_empty() {
            self.is_call_awaited.store(false, Ordering::Relaxed);
            *self.session_at_arrival.lock() = self.node.consensus.own_session();
            self.call_arrived.notify_one();
        }
        drop(tree);
        for effect in effects {
            match effect {
                TreeEffect::Place(call) => self.place(call),
                TreeEffect::RecordRetry(call) => self.record_retry(call),
                TreeEffect::Send(start) => self.send(&start),
                TreeEffect::Start(live) => self.start(live),
                TreeEffect::Abort(live, reason) => {
                    live.abort(reason);
                    self.dequeue(&live, reason.error());
                    self.abandon_message(&live, reason);
                }
                TreeEffect::Interrupt(live, scope) => {
                    if !live.control.interruption.request(scope) {
                        self.cancel_here(CancelScope::Attempts(live.id()));
                    }
                }
                TreeEffect::CancelDescendants(spec) if spec.tree.depth == 0 => {
                    self.cancel_tree(spec.call);
                }
                TreeEffect::CancelDescendants(spec) => self.cancel_branch(spec.call),
                TreeEffect::Confirm(node, id) => self.respond(node, id, None),
                TreeEffect::Reject(live, error) => {
                    live.release();
                    if let Some(peer) = live.caller {
                        self.respond(peer.node, live.id(), Some(error));
                    }
                }
                TreeEffect::Report(node, live, outcome) => self.report(node, &live, outcome),
                TreeEffect::Complete(spec, origin, outcome) => self.complete(spec, origin, outcome),
                TreeEffect::TrackWaits(live) => live.track_waits(),
                TreeEffect::Notify(node, message) => self.node.notify(node, &message),
                TreeEffect::Broadcast(message) => self.node.broadcast(&message),
            }
        }
    }

    /// Reads the tree under its lock, which blocks all other calls on the node.
    pub fn read<T>(&self, inspect: impl FnOnce(&CallTree) -> T) -> T {
        inspect(&self.tree.lock())
    }

    /// Waits until this node hosts or awaits a call. It supports one waiter, and may return early.
    pub async fn wait_for_call(&self) {
        let is_empty = self.read(|tree| {
            self.is_call_awaited.store(tree.is_empty(), Ordering::Relaxed);
            tree.is_empty()
        });
        if is_empty {
            self.call_arrived.notified().await;
        }
    }

    /// Returns the attempt of a call that is queued or running on this node.
    pub fn live(&self, call: CallId) -> Option<Arc<LiveCall>> {
        self.read(|tree| tree.live(call).cloned())
    }

    /// Returns those of `roots` whose trees have a call that this node hosts or awaits. The
    /// branch of an actor also counts while that may still use its objects.
    pub fn active_trees(&self, mut roots: Vec<CallId>) -> Vec<CallId> {
        let mut unseen: BTreeSet<_> = roots.iter().copied().collect();
        let mut activations = Vec::new();
        self.read(|tree| {
            unseen.retain(|root| tree.originated(*root).is_none() && tree.live(*root).is_none());
            for spec in tree.specs() {
                if unseen.is_empty() {
                    break;
                }
                unseen.remove(&spec.tree.root);
                if let Some(branch) = spec.branch_tree() {
                    unseen.remove(&branch);
                }
                if let Some(activation) = spec.role.activation()
                    && unseen.range(ActorBranch::trees(spec.call)).next().is_some()
                {
                    activations.push((spec.call, activation.clone()));
                }
            }
        });
        for (id, activation) in activations {
            let is_kept = |tree: &CallId| activation.keeps_objects_of(ActorBranch::of(*tree));
            unseen.extract_if(ActorBranch::trees(id), is_kept).for_each(drop);
        }
        roots.retain(|root| !unseen.contains(root));
        roots
    }

    /// Cancels the calls in `scope` that are on this node or were sent from it.
    pub fn cancel_here(self: &Arc<Self>, scope: CancelScope) {
        self.handle(TreeEvent::Cancel(scope, TerminationReason::Cancelled));
    }

    /// Cancels a whole tree, on all nodes.
    pub fn cancel_tree(self: &Arc<Self>, root: CallId) {
        self.cancel_here(CancelScope::Tree(root, u32::MAX));
        self.node.broadcast(&CallMessage::CancelTree(root, u32::MAX));
    }

    /// Cancels a chained call if it originated or runs here, and its descendants on all nodes.
    pub fn cancel_branch(self: &Arc<Self>, call: CallId) {
        self.cancel_here(CancelScope::Attempts((call, Attempt(u32::MAX))));
        self.cancel_here(CancelScope::Descendants(call));
        self.node.broadcast(&CallMessage::CancelDescendants(call));
    }

    /// Asks an ordinary call that originated here to stop by itself. Returns `false` if it is no
    /// such call, or if the cluster's version does not allow that.
    pub fn interrupt(self: &Arc<Self>, call: CallId, scope: InterruptScope) -> bool {
        let is_plain = |spec: &spec::CallSpec| matches!(spec.role, role::CallRole::Plain);
        let is_possible = self.node.consensus.cluster_version().allows(PROTOCOL_0_5)
            && self.read(|tree| tree.originated(call).is_some_and(|(spec, ..)| is_plain(spec)));
        if is_possible {
            self.handle(TreeEvent::Interrupt(call, scope));
        }
        is_possible
    }

    /// Aborts a durable call's attempts up to `fencing_token` on this node, and rejects any that
    /// arrive later. Returns whether all of them have terminated and released their locks.
    pub fn fence(self: &Arc<Self>, root: CallId, fencing_token: u32) -> bool {
        self.handle(TreeEvent::Fenced(root, fencing_token));
        self.read(|tree| !tree.hosted().any(|live| live.spec.tree.belongs_to(root, fencing_token)))
    }

    fn actors(&self) -> Result<Arc<dyn ActorPort>, CallError> {
        self.actors.get().and_then(Weak::upgrade).ok_or_else(|| TerminationReason::Stopping.error())
    }

    fn jobs(&self) -> Result<Arc<dyn JobPort>, CallError> {
        self.jobs.get().and_then(Weak::upgrade).ok_or_else(|| TerminationReason::Stopping.error())
    }
}
