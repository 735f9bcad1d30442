//! Calls: from a request to a result, across nodes.
//!
//! A client makes a *root call* ([`Calls::invoke`], [`Calls::submit`]), a function makes a chained
//! one (`chain_call`). The node where a call is made owns its [`completion::Completion`], where its
//! end appears; the node where it runs owns its [`live::LiveCall`]. Often they are one node, and
//! then no message is sent.
//!
//! | file | what it decides |
//! |---|---|
//! | `root`, `children` | how root calls and chained calls begin |
//! | `placing`, `outgoing` | where a call runs, and what follows when a node refuses it or is lost |
//! | `inbound` | what to do with each message of another node |
//! | `live`, `finish` | what a running call holds; how it ends, with all calls below it |
//! | `accepted`, `adoption`, `row_bytes` | calls with a durable record: how they are accepted and end, and who takes them when their home is gone |
//! | [`schedules`] | calls that begin later, once or again and again |
//! | `records`, `lookup` | what the nodes remember of other root calls, and who answers for any |
//! | `output_store`, `budget` | how many bytes of inputs, outputs and logs this node holds, and for how long |
//! | `session_watch`, `stopping` | what ends because time passed, a node was lost, or this one stops |
//! | [`jobs`] | MPI jobs |
//!
//! | child of the node | on failure | on shutdown |
//! |---|---|---|
//! | `calls` actor | restarted; the tables live in [`Calls`] and survive | ends what still lives |

mod accepted;
mod actor;
mod adoption;
pub mod budget;
mod by_user;
mod children;
pub mod completion;
mod describe;
mod finish;
mod inbound;
pub mod jobs;
pub mod live;
mod locks;
mod lookup;
pub mod metrics;
pub mod outgoing;
pub mod output_store;
pub mod placing;
mod ports;
mod recent_cancels;
pub mod records;
pub mod root;
mod row_bytes;
pub mod schedules;
mod session_watch;
#[cfg(test)]
mod sim;
mod spans;
pub mod spec;
mod stopping;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use dashmap::DashMap;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

use crate::clock;
use crate::config::CallOptions;
use crate::consensus::Consensus;
use crate::errno::{CallError, Errno};
use crate::files::FileTrees;
use crate::id::{Attempt, CallId, FunctionKey, Incarnation, Name, NodeId};
use crate::instance::guest_clock::GuestClock;
use crate::instance::{Functions, RankSpace, StateSpace};
use crate::monitor::SpanLog;
use crate::net::{Net, Peer, ServiceId};
use crate::records::CallLedger;
use crate::scheduler::Scheduler;
use crate::wire::calls::{CallDone, StartCall};
use crate::wire::function::{FunctionEntry, PlacementPolicy, UploadOptions};

use budget::OutputBudget;
use jobs::JobSpec;
use jobs::queue::JobQueue;
use jobs::reservations::Reservations;
use live::LiveCall;
use output_store::{OutputKey, OutputStore, RecentEnds};
use ports::{CallPorts, CallTransport, FunctionRegistry, InstanceHost};
use recent_cancels::RecentCancels;
use records::{RecordLimits, RecordTable};
use root::RootCall;
use spec::{LocalFunction, UserCallCount};

/// A root call to make.
#[derive(Debug, Clone)]
pub struct InvokeRequest {
    /// The function.
    pub key: FunctionKey,
    /// Its input.
    pub input: Bytes,
    /// Arguments of `main`.
    pub args: Vec<String>,
    /// The tree's deadline, counted from now; `None` for [`DEFAULT_DEADLINE`].
    pub timeout: Option<Duration>,
    /// Where to run it; `None` for the function's own policy.
    pub policy: Option<PlacementPolicy>,
    /// The only nodes that may run it; empty for all.
    pub pin: Vec<NodeId>,
    /// The idempotency key. A second request of the same user with this key gets the first one's
    /// record.
    pub idempotency: Option<String>,
    /// The client's W3C trace id; 0 to have one drawn.
    pub trace: u128,
    /// The client's span above the root, from `traceparent`; 0 for none.
    pub caller_span: u64,
    /// The ranks, if it is an MPI job.
    pub job: Option<JobSpec>,
}

/// A tree's deadline when the request names none.
pub const DEFAULT_DEADLINE: Duration = Duration::from_secs(300);
/// The longest deadline a request may ask for.
pub const MAX_DEADLINE: Duration = Duration::from_secs(24 * 3600);

/// A call that ended.
#[derive(Debug, Clone)]
pub struct FinishedCall {
    /// Its id.
    pub call: CallId,
    /// The node that ran it.
    pub node: NodeId,
    /// The function's own result, or what stopped it.
    pub result: Result<u8, CallError>,
    /// Its output.
    pub output: Bytes,
}

/// Bytes of inputs that this node receives from others at the same time, in units of [`BULK_UNIT`].
const BULK_UNITS: usize = 2048;
/// One mebibyte.
const BULK_UNIT: u64 = 1 << 20;
/// How long a node that comes back waits for its copies of the state before it counts as ready.
const CATCH_UP: Duration = Duration::from_secs(10);
/// Most ends that are kept to be reported later: more than a node can have calls.
const MOST_UNREPORTED: usize = 100_000;

/// What the component is started with.
pub struct CallsSetup {
    /// This node.
    pub me: NodeId,
    /// How often it has started, which tells one life of the node from another.
    pub incarnation: Incarnation,
    /// Its settings.
    pub options: CallOptions,
    /// Connections.
    pub net: Net,
    /// The registry and this node's session.
    pub consensus: Consensus,
    /// Instances.
    pub functions: Functions,
    /// Placement.
    pub scheduler: Scheduler,
    /// The state, for calls that run here.
    pub state: Arc<dyn StateSpace>,
    /// The files, for calls that run here.
    pub files: Arc<dyn FileTrees>,
    /// The worlds of MPI jobs, for ranks that run here.
    pub ranks: Arc<dyn RankSpace>,
    /// The records of accepted calls.
    pub ledger: Arc<dyn CallLedger>,
    /// Where calls that end here leave their spans.
    pub spans: Arc<SpanLog>,
}

/// Handle of the component. Cheap to clone.
#[derive(Clone)]
pub struct Calls {
    inner: Arc<CallsInner>,
}

struct CallsInner {
    me: NodeId,
    incarnation: Incarnation,
    options: CallOptions,
    ports: CallPorts,
    scheduler: Scheduler,
    live: DashMap<CallId, Arc<LiveCall>>,
    roots: DashMap<CallId, Arc<RootCall>>,
    outgoing: Mutex<outgoing::OutgoingCalls>,
    answers: Mutex<HashMap<CallId, oneshot::Sender<bool>>>,
    unaccepted: Mutex<Vec<(Peer, CallId, Attempt)>>,
    records: Mutex<RecordTable>,
    recent: Mutex<RecentEnds>,
    /// Ends of other nodes' calls that could not be reported while this node had no session.
    unreported: Mutex<Vec<(NodeId, CallDone)>>,
    kept: Mutex<OutputStore<OutputKey>>,
    cancelled: Mutex<RecentCancels>,
    /// Trees of accepted calls that ended here since another node answers for them.
    cleared: Mutex<RecentCancels>,
    /// Whether this node looks for calls that nobody answers for.
    adopting: AtomicBool,
    /// The session of this node, and when it was first seen.
    in_session: Mutex<(u64, Option<Instant>)>,
    functions: DashMap<FunctionKey, Arc<LocalFunction>>,
    users: DashMap<Name, Arc<UserCallCount>>,
    /// Jobs that wait here for room, places reserved for ranks, and ranks with output to pass on.
    line: Arc<JobQueue>,
    places: Mutex<Reservations>,
    writers: Mutex<Vec<std::sync::Weak<LiveCall>>>,
    bulk: Semaphore,
    budget: Arc<OutputBudget>,
    clock: Arc<GuestClock>,
    stamped_us: AtomicU64,
    latency: ::metrics::Histogram,
    /// Calls that are being accepted and are in neither `live` nor `roots` yet.
    entering: AtomicUsize,
    ticker: OnceLock<crate::actor::Supervised>,
}

impl Calls {
    /// Starts the component on the current tokio runtime, and begins to take messages of peers.
    pub async fn start(setup: CallsSetup) -> anyhow::Result<Self> {
        let CallsSetup { me, incarnation, options, net, consensus, functions, scheduler, .. } =
            setup;
        let (state, ranks) = (setup.state, setup.ranks);
        let ledger = setup.ledger;
        let mut ports =
            CallPorts::of_node(net.clone(), consensus.clone(), functions, (state, ranks, ledger));
        ports.files = Some(setup.files);
        ports.spans = Some(setup.spans);
        let calls = Self::new(me, incarnation, options, ports, scheduler);
        consensus.listen_to_locks(calls.lock_listener());
        net.register(ServiceId::Calls, Arc::new(calls.clone()));
        let clock = actor::spawn(calls.clone()).await?;
        // Nobody else sets it, so it is empty.
        let _ = calls.inner.ticker.set(clock);
        Ok(calls)
    }

    fn new(
        me: NodeId,
        incarnation: Incarnation,
        options: CallOptions,
        ports: CallPorts,
        scheduler: Scheduler,
    ) -> Self {
        let bounds = RecordLimits {
            age: options.record_age,
            count: options.records,
            bytes: options.record_bytes / 2,
        };
        let kept = OutputStore::new(options.record_age, options.record_bytes / 2);
        let budget = OutputBudget::new(options.held_bytes);
        let inner = CallsInner {
            me,
            incarnation,
            options,
            ports,
            scheduler,
            live: DashMap::new(),
            roots: DashMap::new(),
            outgoing: Mutex::default(),
            answers: Mutex::default(),
            unaccepted: Mutex::default(),
            records: Mutex::new(RecordTable::new(bounds)),
            recent: Mutex::default(),
            unreported: Mutex::default(),
            kept: Mutex::new(kept),
            cancelled: Mutex::default(),
            cleared: Mutex::default(),
            adopting: AtomicBool::new(false),
            in_session: Mutex::default(),
            functions: DashMap::new(),
            users: DashMap::new(),
            line: Arc::default(),
            places: Mutex::default(),
            writers: Mutex::default(),
            bulk: Semaphore::new(BULK_UNITS),
            budget,
            clock: Arc::default(),
            stamped_us: AtomicU64::new(0),
            latency: ::metrics::histogram!(metrics::SECONDS),
            entering: AtomicUsize::new(0),
            ticker: OnceLock::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Whether another node may be restarted without harm: the state's copies here have all that accepted calls left, or
    /// had their time to get it.
    pub fn has_caught_up(&self) -> bool {
        let Some(session) = self.registry().own_session() else { return false };
        let mut known = self.inner.in_session.lock();
        if known.0 != session {
            *known = (session, Some(clock::now()));
        }
        let waited = known.1.map_or(Duration::ZERO, |since| clock::now() - since);
        waited >= CATCH_UP || self.registry().is_in_sync()
    }

    /// Stops the actor that watches deadlines; call it after [`Calls::drain`].
    pub fn stop(&self) {
        self.inner.ticker.get().inspect(|clock| clock.stop());
    }

    /// A function as this node runs it, looked up in the local copy of the registry.
    fn function(&self, key: &FunctionKey) -> Result<Arc<LocalFunction>, CallError> {
        let entry = self.registry().function(key).ok_or_else(|| {
            let detail = format!("there is no function {key}; `faasm functions` lists them");
            CallError::new(Errno::NoEnt, detail)
        })?;
        Ok(self.function_with(key.clone(), entry))
    }

    fn function_with(&self, key: FunctionKey, entry: Arc<FunctionEntry>) -> Arc<LocalFunction> {
        if let Some(known) = self.inner.functions.get(&key)
            && Arc::ptr_eq(&known.entry, &entry)
        {
            return known.clone();
        }
        let mut slot = self.inner.functions.entry(key.clone()).or_insert_with(|| {
            Arc::new(LocalFunction { key: key.clone(), entry: entry.clone(), book: Arc::default() })
        });
        if !Arc::ptr_eq(&slot.entry, &entry) {
            let book = slot.book.clone();
            *slot = Arc::new(LocalFunction { key, entry, book });
        }
        slot.clone()
    }

    /// The version of a function that another node asks for. The registry here may not have it yet,
    /// or no longer.
    fn version(&self, key: FunctionKey, start: &StartCall) -> Arc<LocalFunction> {
        let is_it =
            |entry: &FunctionEntry| entry.version == start.version && entry.wasm == start.wasm;
        if let Some(known) = self.inner.functions.get(&key)
            && is_it(&known.entry)
        {
            return known.clone();
        }
        if let Some(entry) = self.registry().function(&key).filter(|entry| is_it(entry)) {
            return self.function_with(key, entry);
        }
        let book = self.inner.functions.get(&key).map(|known| known.book.clone());
        let entry = FunctionEntry {
            wasm: start.wasm,
            size: 0,
            version: start.version,
            uploaded_ms: 0,
            limits: start.limits.clone(),
            options: UploadOptions::default(),
            settings: Default::default(),
        };
        Arc::new(LocalFunction { key, entry: Arc::new(entry), book: book.unwrap_or_default() })
    }

    fn user(&self, user: &Name) -> Arc<UserCallCount> {
        if let Some(known) = self.inner.users.get(user) {
            return known.clone();
        }
        let capacity = self.instances().capacity();
        let limit = match self.options().live_per_user {
            0 => capacity - capacity / 8,
            limit => limit,
        };
        let quota = self.registry().running_quota(user);
        let book = || UserCallCount::new(user.clone(), limit, quota as usize);
        self.inner.users.entry(user.clone()).or_insert_with(book).clone()
    }

    /// Most bytes of outputs and logs that are kept here for later readers.
    fn most_kept(&self) -> u64 {
        self.inner.options.record_bytes as u64 / 2
    }

    async fn bulk_budget(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let units = bytes.div_ceil(BULK_UNIT).max(1).min(BULK_UNITS as u64) as u32;
        self.inner.bulk.acquire_many(units).await.ok()
    }

    /// Microseconds since 1970, raised where needed so that no value is returned twice, also when
    /// the clock jumps back.
    fn stamp_us(&self) -> u64 {
        let now = crate::clock::now_us();
        let next = |last: u64| now.max(last.saturating_add(1));
        let stamped = &self.inner.stamped_us;
        let update = |last| Some(next(last));
        stamped.try_update(Ordering::AcqRel, Ordering::Acquire, update).map_or(now, next)
    }

    /// Removes a call that has ended here. A newer attempt with the same id stays.
    fn forget(&self, live: &Arc<LiveCall>) {
        self.inner.live.remove_if(&live.spec.call, |_, known| Arc::ptr_eq(known, live));
    }

    fn live_call(&self, call: CallId) -> Option<Arc<LiveCall>> {
        self.inner.live.get(&call).map(|live| live.clone())
    }

    /// The live calls for which `picks` returns true, ordered by id so that simulated runs repeat.
    fn living_where(&self, picks: impl Fn(&LiveCall) -> bool) -> Vec<Arc<LiveCall>> {
        let picked = self.inner.live.iter().filter(|live| picks(live));
        let mut living: Vec<_> = picked.map(|live| live.clone()).collect();
        living.sort_unstable_by_key(|live| live.spec.call);
        living
    }

    /// Forgets users without a call here. Peers can send any name, so the table would grow without
    /// bound.
    fn forget_users(&self) {
        self.inner.users.retain(|_, book| Arc::strong_count(book) > 1);
    }
}

/// Access to what the files of this component share.
impl Calls {
    fn me(&self) -> NodeId {
        self.inner.me
    }
    fn incarnation(&self) -> Incarnation {
        self.inner.incarnation
    }
    fn ledger(&self) -> &dyn CallLedger {
        &*self.inner.ports.ledger
    }
    fn options(&self) -> &CallOptions {
        &self.inner.options
    }
    fn net(&self) -> &dyn CallTransport {
        &*self.inner.ports.connections
    }
    fn registry(&self) -> &dyn FunctionRegistry {
        &*self.inner.ports.registry
    }
    fn instances(&self) -> &dyn InstanceHost {
        &*self.inner.ports.instances
    }
    fn scheduler(&self) -> &Scheduler {
        &self.inner.scheduler
    }
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        (self.inner.ports.spawn)(Box::pin(task));
    }
    fn draw(&self) -> u128 {
        (self.inner.ports.draw)()
    }
    fn live(&self) -> &DashMap<CallId, Arc<LiveCall>> {
        &self.inner.live
    }
    fn roots(&self) -> &DashMap<CallId, Arc<RootCall>> {
        &self.inner.roots
    }
    fn outgoing(&self) -> &Mutex<outgoing::OutgoingCalls> {
        &self.inner.outgoing
    }
    fn answers(&self) -> &Mutex<HashMap<CallId, oneshot::Sender<bool>>> {
        &self.inner.answers
    }
    fn unaccepted(&self) -> &Mutex<Vec<(Peer, CallId, Attempt)>> {
        &self.inner.unaccepted
    }
    fn budget(&self) -> &Arc<OutputBudget> {
        &self.inner.budget
    }
    fn records(&self) -> &Mutex<RecordTable> {
        &self.inner.records
    }
    fn line(&self) -> &Arc<JobQueue> {
        &self.inner.line
    }
    fn places(&self) -> &Mutex<Reservations> {
        &self.inner.places
    }
    fn writers(&self) -> &Mutex<Vec<std::sync::Weak<LiveCall>>> {
        &self.inner.writers
    }
    fn recent(&self) -> &Mutex<RecentEnds> {
        &self.inner.recent
    }
    fn kept(&self) -> &Mutex<OutputStore<OutputKey>> {
        &self.inner.kept
    }
    fn latency(&self) -> &::metrics::Histogram {
        &self.inner.latency
    }
}
