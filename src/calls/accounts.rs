//! Admission control: what each user and function holds on this node, and the permits that count
//! it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dashmap::DashMap;
use faasm_scheduler::{FunctionPermit, FunctionUsage, InstancePermit};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{FunctionKey, Name};
use faasm_util::budget::ByteShare;
use faasm_util::plural::counted;
use faasm_wire::calls::StartCall;
use faasm_wire::function::{FunctionEntry, FunctionSettings, VersionMeta};

use super::budget::OutputBudget;
use super::ports::{CallPorts, no_session_error};
use super::spec::CallSpec;
pub use super::user_account::UserAccount;

/// A large fan-out leaves this fraction of its user's limits to retries and to the calls that its
/// children chain.
const HEADROOM_DIVISOR: u64 = 8;

/// A version of a function, with its accounting on this node.
#[derive(Debug, Clone)]
pub struct LocalFunction {
    pub key: FunctionKey,
    pub entry: Arc<FunctionEntry>,
    /// Counts its instances on this node. Shared by all versions of the function.
    pub usage: Arc<FunctionUsage>,
}

/// The right to have one call on this node. Released when dropped.
pub struct CallPermit {
    /// `None` for a job or a message, which runs no instance.
    _instance: Option<InstancePermit>,
    _user: (ByteShare, Arc<UserAccount>),
    function: Option<FunctionPermit>,
    /// The cores and memory that a rank has claimed.
    claim: Option<Box<dyn Send + Sync>>,
}

impl UserAccount {
    fn try_acquire(self: &Arc<Self>, instance: Option<InstancePermit>) -> Option<CallPermit> {
        let share = self.live.share_within(1, self.quota().min(self.live.limit()))?;
        Some(CallPermit {
            _instance: instance,
            _user: (share, self.clone()),
            function: None,
            claim: None,
        })
    }
}

impl CallPermit {
    /// Keeps a rank's claim until the permit is released.
    pub fn hold(&mut self, claim: impl Send + Sync + 'static) {
        self.claim = Some(Box::new(claim));
    }

    /// Counts the call as an instance of its function, unless it is counted already. Returns
    /// `false` if the function has `limit` instances.
    pub fn count_instance(&mut self, usage: &Arc<FunctionUsage>, limit: u32) -> bool {
        if self.function.is_none() {
            self.function = usage.try_acquire(limit);
        }
        self.function.is_some()
    }
}

/// Marks a call that is being admitted and is not in the call tree yet. Shutdown waits for it.
pub struct AdmissionGuard(Arc<AtomicUsize>);

impl Drop for AdmissionGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The accounts of all users and functions on this node.
pub struct CallAccounts {
    /// Bytes of inputs, outputs and logs.
    pub budget: Arc<OutputBudget>,
    node: Arc<CallPorts>,
    functions: DashMap<FunctionKey, LocalFunction>,
    users: DashMap<Name, Arc<UserAccount>>,
    admitting: Arc<AtomicUsize>,
}

impl CallAccounts {
    pub(super) fn new(node: Arc<CallPorts>) -> Self {
        let (functions, users, admitting) = Default::default();
        let budget = OutputBudget::of(node.memory.budgets.calls.clone());
        Self { budget, node, functions, users, admitting }
    }

    /// Looks up the current version of a function in this node's replica of the registry.
    pub fn function(&self, key: &FunctionKey) -> Result<LocalFunction, CallError> {
        let entry = self.node.consensus.function(key).ok_or_else(|| {
            let detail = format!("function {key} does not exist; see `faasm functions`");
            CallError::new(Errno::NoEnt, detail)
        })?;
        if let Some(cached) = self.functions.get(key)
            && Arc::ptr_eq(&cached.entry, &entry)
        {
            return Ok(cached.clone());
        }
        let new =
            || LocalFunction { key: key.clone(), entry: entry.clone(), usage: Arc::default() };
        let mut cached = self.functions.entry(key.clone()).or_insert_with(new);
        cached.entry = entry;
        Ok(cached.clone())
    }

    /// Returns the version that another node requests. The local registry may be behind or ahead of
    /// it, so the entry is rebuilt from the message if necessary.
    pub(super) fn requested_version(
        &self,
        key: FunctionKey,
        start: &StartCall,
    ) -> Result<LocalFunction, CallError> {
        // A launcher may have changed the settings with which its ranks run.
        let rank_details = start.details.as_ref().filter(|_| start.rank_assignment.is_some());
        let is_requested = |LocalFunction { entry, .. }: &LocalFunction| {
            (entry.version, entry.wasm) == (start.version, start.wasm)
                && rank_details.is_none_or(|details| details.settings == entry.settings.to_json())
        };
        let cached = self.functions.get(&key).map(|cached| cached.clone());
        let usage = match cached.filter(is_requested).or_else(|| self.function(&key).ok()) {
            Some(function) if is_requested(&function) => return Ok(function),
            other => other.map(|function| function.usage).unwrap_or_default(),
        };
        let (options, settings) = match &start.details {
            Some(details) => {
                let settings = FunctionSettings::from_json(&details.settings);
                let invalid = |reason| CallError::new(Errno::Inval, format!("{reason}"));
                (details.options.clone(), Arc::new(settings.map_err(invalid)?))
            }
            None => Default::default(),
        };
        let entry = FunctionEntry {
            wasm: start.wasm,
            size: 0,
            version: start.version,
            uploaded_ms: 0,
            limits: start.limits.clone(),
            options,
            settings,
            meta: VersionMeta { number: start.version_number, ..VersionMeta::default() },
        };
        Ok(LocalFunction { key, entry: Arc::new(entry), usage })
    }

    /// Returns a user's account, creating it if necessary.
    pub fn user(&self, name: &Name) -> Arc<UserAccount> {
        if let Some(cached) = self.users.get(name) {
            return cached.clone();
        }
        let capacity = self.node.instances.capacity();
        let limit = match self.node.options.live_per_user {
            0 => capacity - capacity / 8,
            limit => limit,
        };
        let quota = self.node.consensus.running_quota(name) as usize;
        let new = || UserAccount::new(name.clone(), limit, quota);
        self.users.entry(name.clone()).or_insert_with(new).clone()
    }

    /// Applies the users' current quotas to future calls.
    pub fn update_quotas(&self) {
        for user in &self.users {
            let quota = self.node.consensus.running_quota(&user.name);
            user.quota.store(quota as usize, Ordering::Release);
        }
    }

    /// Visits the functions that have been called on this node.
    pub(super) fn for_each_function(&self, mut visit: impl FnMut(&FunctionKey, &FunctionUsage)) {
        self.functions.iter().for_each(|function| visit(&function.key, &function.usage));
    }

    /// Drops the cached versions that are no longer current, and the accounts of deleted functions.
    pub fn release_outdated_versions(&self) {
        self.functions.retain(|key, cached| match self.node.consensus.function(key) {
            Some(current) => {
                cached.entry = current;
                true
            }
            None => false,
        });
    }

    /// Removes idle accounts. Peers can send any user name, so the map would otherwise grow without
    /// bound.
    pub(super) fn trim(&self) {
        self.users.retain(|_, user| {
            Arc::strong_count(user) > 1 || user.memory.used() + user.spilled.used() > 0
        });
    }

    /// Starts to admit a call from a client or another node. Fails if this node has no session or
    /// is shutting down.
    pub fn begin_admission(&self) -> Result<AdmissionGuard, CallError> {
        // Count first, so that a concurrent shutdown either waits for the call or rejects it.
        self.admitting.fetch_add(1, Ordering::SeqCst);
        let guard = AdmissionGuard(self.admitting.clone());
        if !self.node.consensus.session_is_live() {
            return Err(no_session_error());
        }
        let stopping =
            || CallError::new(Errno::Unavailable, "this node is shutting down; use another node");
        self.node.scheduler.is_accepting().then_some(guard).ok_or_else(stopping)
    }

    pub fn admitting(&self) -> usize {
        self.admitting.load(Ordering::SeqCst)
    }

    /// Acquires the permit for a call that originates here. Returns `None` if only other nodes may
    /// have capacity, or for a job that uses the queue.
    pub fn acquire_permit(&self, spec: &CallSpec) -> Result<Option<CallPermit>, CallError> {
        let user = &spec.user;
        if spec.role.target().is_some() {
            // Messages that wait for space must leave capacity for those that could free it.
            let reserved = if spec.is_unawaited_message() { user.messages.limit() / 8 } else { 0 };
            let limit = user.messages.limit() - reserved;
            let share = user.messages.share_within(1, limit).ok_or_else(|| {
                let detail = format!(
                    "user {} has too many messages in flight on this node; try again later",
                    user.name
                );
                CallError::new(Errno::Full, detail)
            })?;
            return Ok(Some(CallPermit {
                _instance: None,
                _user: (share, user.clone()),
                function: None,
                claim: None,
            }));
        }
        // Waiting jobs could otherwise take all the permits that their ranks need.
        if spec.queued_time_limit().is_some() {
            return Ok(None);
        }
        if spec.role.job().is_some() {
            let detail = format!("user {} has too many concurrent calls on this node", user.name);
            let permit = user.try_acquire(None).ok_or_else(|| CallError::new(Errno::Full, detail));
            return permit.map(Some);
        }
        match self.check_queue(user).ok().and_then(|()| self.try_local_permit(user)) {
            None if self
                .node
                .scheduler
                .nodes_with_instance_permits(&spec.requirements())
                .is_empty() =>
            {
                Err(self.no_capacity_error(user))
            }
            permit => Ok(permit),
        }
    }

    /// Acquires a permit if the node has a free instance permit and the user is within its limit.
    pub fn try_local_permit(&self, user: &Arc<UserAccount>) -> Option<CallPermit> {
        user.try_acquire(Some(self.node.scheduler.try_instance_permit()?))
    }

    /// The number of instances that the actors of all users hold.
    pub fn activation_count(&self) -> u64 {
        self.users.iter().map(|user| user.activation_count()).sum()
    }

    /// Like [`Self::try_local_permit`], for one of at most `limit` activations.
    pub fn try_activation_permit(&self, user: &Arc<UserAccount>, limit: u64) -> Option<CallPermit> {
        let instance = self.node.scheduler.try_instance_permit()?;
        let share = user.activations.share_within(1, limit)?;
        Some(CallPermit {
            _instance: Some(instance),
            _user: (share, user.clone()),
            function: None,
            claim: None,
        })
    }

    /// Whether the user's queue is almost full, or takes most of what its started calls leave of its
    /// instances. Waiting for a shorter queue would gain nothing.
    pub(super) fn is_near_limit(&self, user: &UserAccount) -> bool {
        let is_near = |count: u64, limit: u64| count >= limit - limit / HEADROOM_DIVISOR;
        let (live, max_live) = (user.live.used(), user.live.limit());
        let max_queued = self.node.scheduler.queue_per_user() as u64;
        if !is_near(live, max_live.min(max_queued)) {
            return false;
        }
        let queued = self.node.scheduler.queued_by(&user.name) as u64;
        is_near(queued, max_queued) || (is_near(live, max_live) && live + queued >= max_live)
    }

    /// Fails with `FAASM_EFULL` if the user's queue on this node is full.
    pub fn check_queue(&self, user: &UserAccount) -> Result<(), CallError> {
        if self.node.scheduler.is_queue_full(&user.name) {
            return Err(self.queue_full_error());
        }
        Ok(())
    }

    pub(super) fn queue_full_error(&self) -> CallError {
        let queued = counted(self.node.scheduler.queue_per_user(), "queued call");
        let detail = format!(
            "the user already has {queued} on this node (`queue_per_user`); try again later"
        );
        CallError::new(Errno::Full, detail)
    }

    /// The error for a call that no node has capacity for.
    pub(super) fn no_capacity_error(&self, user: &UserAccount) -> CallError {
        if let Err(error) = self.check_queue(user) {
            return error;
        }
        let max = user.quota();
        if user.live.used() >= max {
            let (name, calls) = (&user.name, counted(max, "concurrent call"));
            let detail = format!("quota exceeded: user {name} may have {calls} per node");
            return CallError::new(Errno::Quota, detail);
        }
        let detail = "no node has capacity for another call; try again later, or add nodes";
        CallError::new(Errno::Full, detail)
    }

    /// Counts the resources that are still held, for leak checks.
    pub fn held_resources(&self) -> [(&'static str, usize); 4] {
        [
            ("held bytes", self.budget.held()),
            ("entering calls", self.admitting()),
            ("instances of functions", self.functions.iter().map(|f| f.usage.live()).sum()),
            ("live calls of users", self.users.iter().map(|user| user.live.used() as usize).sum()),
        ]
    }
}
