//! The description of a call: its function, input, position in its tree, and requirements.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_instance::CallDescription;
use faasm_scheduler::{
    BatchId, FunctionUsage, PlacementConstraints, PreferredNodes, RemoteStart, Ticket,
};
use faasm_types::errno::CallError;
use faasm_types::id::{Attempt, CallId, FunctionKey, NodeId};
use faasm_util::clock;
use faasm_wire::calls::load::{StartMode, StartTerms};
use faasm_wire::calls::{CallEntry, FunctionDetails, StartCall, StartScheduling, TreeContext};
use faasm_wire::function::{FunctionSettings, PlacementPolicy, UploadOptions};
use futures_util::future::BoxFuture;

use super::accounts::{CallAccounts, LocalFunction, UserAccount};
use super::budget::OutputShare;
use super::role::CallRole;
use super::{MAX_DEADLINE, MAX_JOB_DEADLINE};

/// The context that a call inherits from its parent. Only the depth differs within a tree, except
/// that each child of an activation has its own deadline and trace.
#[derive(Debug, Clone, Copy)]
pub struct TreeSpec {
    pub root: CallId,
    /// The node that is responsible for the root.
    pub coordinator: NodeId,
    /// Increases with each coordinator of a durable call; 0 for other calls.
    pub fencing_token: u32,
    /// When all calls of the tree are aborted.
    pub deadline: Instant,
    /// The number of ancestors.
    pub depth: u32,
    /// W3C trace id.
    pub trace: u128,
    /// The client's span above the root, from `traceparent`; 0 for none.
    pub caller_span: u64,
    /// The client's placement policy, which overrides those of the functions.
    pub policy: Option<PlacementPolicy>,
}

impl TreeSpec {
    /// The context of a non-durable root that no client has requested.
    pub(super) fn of_root(
        root: CallId,
        coordinator: NodeId,
        timeout: Duration,
        trace: u128,
    ) -> Self {
        let deadline = clock::now() + timeout;
        Self {
            root,
            coordinator,
            fencing_token: 0,
            deadline,
            depth: 0,
            trace,
            caller_span: 0,
            policy: None,
        }
    }

    /// Whether this is the tree of `root`, with a token no greater than `fencing_token`.
    pub fn belongs_to(&self, root: CallId, fencing_token: u32) -> bool {
        self.root == root && self.fencing_token <= fencing_token
    }
}

/// Durable storage for the number of attempts of a call.
pub trait AttemptLog: Send + Sync {
    /// Records a retry before it starts. Returns `false` if it must not start, because this node
    /// no longer coordinates the call.
    fn record(&self, attempt: Attempt) -> BoxFuture<'_, bool>;
}

/// A call's scheduling options, as its origin has resolved them.
#[derive(Default)]
pub(super) struct CallScheduling {
    /// In thousandths. `None` stands for the function's setting, as it does in `reserve_memory`.
    pub cpus: Option<u32>,
    pub reserve_memory: Option<u64>,
    pub memory_estimate: u64,
    pub batch: Option<BatchId>,
    /// Known only on the origin, as is `near`.
    pub parent: Option<Ticket>,
    pub near: Option<Arc<PreferredNodes>>,
    /// Set if another node sent the call with [`StartScheduling`].
    pub remote: Option<RemoteStart>,
    /// When this node first admitted it. A rejection by another node does not restart its wait.
    pub accepted_us: OnceLock<u64>,
}

/// One call in its tree. Dereferences to its description, which its instance shares.
pub struct CallSpec {
    pub description: Arc<CallDescription>,
    /// Counts its function's instances on this node.
    pub usage: Arc<FunctionUsage>,
    pub user: Arc<UserAccount>,
    /// Accounts for the memory of the input, unless that is part of the parent's.
    pub share: Option<OutputShare>,
    pub tree: TreeSpec,
    /// The calls between the root and this one, with the parent last. Empty for the root and its
    /// children, except that an activation is listed although it is a root.
    pub ancestors: Arc<[CallId]>,
    /// The requirements for placement.
    pub needs: PlacementConstraints,
    pub(super) scheduling: CallScheduling,
    pub role: CallRole,
    /// Where retries are recorded; only the root of a durable call has one, on its coordinator.
    pub attempt_log: Option<Arc<dyn AttemptLog>>,
}

impl Deref for CallSpec {
    type Target = CallDescription;

    fn deref(&self) -> &CallDescription {
        &self.description
    }
}

impl CallSpec {
    /// Creates an ordinary call with its function's placement options.
    pub fn new(
        description: CallDescription,
        usage: Arc<FunctionUsage>,
        user: Arc<UserAccount>,
        tree: TreeSpec,
    ) -> Self {
        let entry = &description.entry;
        let pin = entry.options.pin.clone();
        let policy = tree.policy.unwrap_or(entry.options.policy);
        Self {
            needs: PlacementConstraints { policy, pin, wasm: entry.wasm },
            scheduling: CallScheduling::default(),
            description: Arc::new(description),
            usage,
            user,
            share: None,
            tree,
            ancestors: Arc::default(),
            role: CallRole::Plain,
            attempt_log: None,
        }
    }

    /// How long the call may run once it has started. For a job and its ranks, a limit of exactly a
    /// day leaves that to the deadline: it is the default of MPI programs, which `--timeout` extends.
    pub fn run_limit(&self) -> Duration {
        let limit = Duration::from_millis(self.entry.limits.run_ms);
        match self.role {
            CallRole::Job(_) | CallRole::Rank(..) if limit == MAX_DEADLINE => MAX_JOB_DEADLINE,
            _ => limit,
        }
    }

    /// When the call and its descendants are aborted.
    pub fn deadline(&self) -> Instant {
        self.role.job().and_then(|job| job.launch_deadline()).unwrap_or(self.tree.deadline)
    }

    /// Set for a job that uses the queue. The deadline of its tree then only bounds its wait.
    pub fn queued_time_limit(&self) -> Option<Duration> {
        self.role.job()?.queued_time_limit()
    }

    /// Builds the spec of a call that another node sent, and reserves memory for its whole input.
    pub(super) fn from_wire(
        accounts: &CallAccounts,
        key: FunctionKey,
        start: StartCall,
        input: Bytes,
    ) -> Result<Self, CallError> {
        let TreeContext { root, coordinator, fencing_token, depth, trace, caller_span, .. } =
            start.tree;
        let remaining = Duration::from_millis(start.tree.remaining_ms);
        let deadline = clock::now() + remaining.min(MAX_JOB_DEADLINE);
        let tree = TreeSpec {
            root,
            coordinator,
            fencing_token,
            deadline,
            depth,
            trace,
            caller_span,
            policy: None,
        };
        let user = accounts.user(&key.user);
        let LocalFunction { key, entry, usage } = accounts.requested_version(key, &start)?;
        let StartCall { call, args, rank_assignment: assignment, ancestors, .. } = start;
        let description = CallDescription { call, key, entry, start: start.entry, args, input };
        let mut spec = Self::new(description, usage, user, tree);
        spec.share = Some(accounts.budget.reserve(&spec.user, start.input_len as usize)?);
        spec.ancestors = ancestors.into();
        spec.role = assignment
            .map_or(CallRole::Plain, |(assignment, ticket)| CallRole::Rank(assignment, ticket));
        // The sender has chosen this node.
        spec.needs.pin.clear();
        Ok(spec)
    }

    /// Completes [`Self::from_wire`] with the part of the message that protocol version 13 adds.
    pub(super) fn scheduling_from_wire(&mut self, from: NodeId, scheduling: StartScheduling) {
        let StartScheduling { terms, cpus, reserve_memory, policy } = scheduling;
        self.tree.policy = policy;
        self.needs.policy = policy.unwrap_or(self.needs.policy);
        self.scheduling = CallScheduling {
            cpus,
            reserve_memory,
            memory_estimate: terms.memory_estimate,
            batch: terms.batch.map(BatchId),
            parent: None,
            near: None,
            remote: Some(RemoteStart { from, terms }),
            accepted_us: OnceLock::new(),
        };
    }

    pub(super) fn scheduling_to_wire(&self, terms: StartTerms) -> StartScheduling {
        let CallScheduling { cpus, reserve_memory, .. } = self.scheduling;
        StartScheduling { terms, cpus, reserve_memory, policy: self.tree.policy }
    }

    /// Whether another node sent the call to wait here briefly, and takes it back after that.
    pub(super) fn is_prefetched(&self) -> bool {
        self.scheduling.remote.is_some_and(|remote| remote.terms.mode == StartMode::Prefetch)
    }

    /// The version of the function that it runs.
    pub fn function(&self) -> LocalFunction {
        let (key, entry) = (self.key.clone(), self.entry.clone());
        LocalFunction { key, entry, usage: self.usage.clone() }
    }

    /// Whether its function has reached its instance limit on this node.
    pub(super) fn is_at_instance_limit(&self) -> bool {
        self.usage.live() >= self.entry.limits.instances as usize
    }

    /// Waits until a retry may start; see [`AttemptLog::record`].
    pub async fn record_retry(&self, attempt: Attempt) -> bool {
        let Some(log) = &self.attempt_log else { return true };
        log.record(attempt).await
    }

    /// The call that chained this one; `None` for a root.
    pub fn parent(&self) -> Option<CallId> {
        let root = (self.tree.depth > 0).then_some(self.tree.root);
        self.ancestors.last().copied().or(root)
    }

    /// The name under which its work is summed.
    pub fn label(&self) -> String {
        match self.start {
            CallEntry::Main => self.key.name.to_string(),
            CallEntry::Table(index) => format!("{}@{index}", self.key.name),
            CallEntry::Initialize => format!("{}@init", self.key.name),
        }
    }

    /// Builds the message that starts an attempt on another node.
    pub fn to_wire(&self, attempt: Attempt, clock: u64, may_queue: bool) -> StartCall {
        let entry = &self.entry;
        let has_defaults = entry.options == UploadOptions::default()
            && *entry.settings == FunctionSettings::default();
        let details = || {
            let (options, settings) = (entry.options.clone(), entry.settings.to_json());
            Box::new(FunctionDetails { options, settings })
        };
        StartCall {
            call: self.call,
            attempt,
            user: self.key.user.to_string(),
            name: self.key.name.to_string(),
            version: entry.version,
            version_number: entry.meta.number,
            wasm: entry.wasm,
            limits: entry.limits.clone(),
            details: (!has_defaults).then(details),
            input_len: self.input.len() as u64,
            entry: self.start,
            args: self.args.clone(),
            tree: TreeContext {
                root: self.tree.root,
                coordinator: self.tree.coordinator,
                fencing_token: self.tree.fencing_token,
                remaining_ms: u64::try_from(clock::remaining(self.tree.deadline).as_millis())
                    .unwrap_or(u64::MAX),
                depth: self.tree.depth,
                trace: self.tree.trace,
                caller_span: self.tree.caller_span,
                clock,
            },
            ancestors: self.ancestors.to_vec(),
            may_queue,
            rank_assignment: match &self.role {
                CallRole::Rank(assignment, ticket) => Some((assignment.clone(), *ticket)),
                _ => None,
            },
        }
    }
}
