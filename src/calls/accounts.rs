//! Admission control: what each user and function holds on this node, and the permits that count
//! it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dashmap::DashMap;

use super::budget::OutputBudget;
use super::ports::{CallPorts, no_session};
use super::spec::CallSpec;
use crate::budget::{ByteBudget, ByteShare};
use crate::errno::{CallError, Errno};
use crate::id::{FunctionKey, Name};
use crate::plural::counted;
use crate::scheduler::{FunctionBook, FunctionPermit, InstancePermit, UserSlots};
use crate::wire::calls::StartCall;
use crate::wire::function::FunctionEntry;

/// A version of a function, with its accounting on this node.
#[derive(Debug, Clone)]
pub struct LocalFunction {
    pub key: FunctionKey,
    pub entry: Arc<FunctionEntry>,
    /// Counts its instances on this node. Shared by all versions of the function.
    pub book: Arc<FunctionBook>,
}

/// What the calls of a user hold on this node.
#[derive(Debug)]
pub struct UserAccount {
    pub name: Name,
    /// The run permits that the user's calls hold.
    pub holding: Arc<UserSlots>,
    /// Bytes of inputs, outputs and logs in memory.
    pub held: Arc<ByteBudget>,
    /// Bytes in spill files.
    pub spilled: Arc<ByteBudget>,
    /// Counts live calls, up to the node's per-user limit.
    live: Arc<ByteBudget>,
    /// The user's own quota of live calls; 0 means unlimited.
    quota: AtomicUsize,
}

impl UserAccount {
    pub fn new(name: Name, limit: usize, quota: usize) -> Arc<Self> {
        Arc::new(Self {
            name,
            holding: Arc::default(),
            held: ByteBudget::new(u64::MAX),
            spilled: ByteBudget::new(u64::MAX),
            live: ByteBudget::new(limit as u64),
            quota: AtomicUsize::new(quota),
        })
    }

    fn quota(&self) -> u64 {
        match self.quota.load(Ordering::Acquire) {
            0 => u64::MAX,
            quota => quota as u64,
        }
    }

    fn permit(self: &Arc<Self>, place: Option<InstancePermit>) -> Option<CallPermit> {
        let counted = self.live.share_within(1, self.quota().min(self.live.limit()))?;
        Some(CallPermit { _place: place, _user: (counted, self.clone()), instance: None })
    }
}

/// The right to have one call on this node. Released when dropped.
pub struct CallPermit {
    /// `None` for a job, which runs no instance.
    _place: Option<InstancePermit>,
    _user: (ByteShare, Arc<UserAccount>),
    instance: Option<FunctionPermit>,
}

impl CallPermit {
    /// Counts the call as an instance of its function, unless it is counted already. Returns
    /// `false` if the function has `limit` instances.
    pub fn count_instance(&mut self, book: &Arc<FunctionBook>, limit: u32) -> bool {
        if self.instance.is_none() {
            self.instance = book.try_enter(limit);
        }
        self.instance.is_some()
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
    entering: Arc<AtomicUsize>,
}

impl CallAccounts {
    pub(super) fn new(node: Arc<CallPorts>) -> Self {
        let (functions, users, entering) = Default::default();
        Self {
            budget: OutputBudget::new(node.options.held_bytes),
            node,
            functions,
            users,
            entering,
        }
    }

    /// Looks up the current version of a function in this node's replica of the registry.
    pub fn function(&self, key: &FunctionKey) -> Result<LocalFunction, CallError> {
        let entry = self.node.registry.function(key).ok_or_else(|| {
            let detail = format!("function {key} does not exist; see `faasm functions`");
            CallError::new(Errno::NoEnt, detail)
        })?;
        if let Some(known) = self.functions.get(key)
            && Arc::ptr_eq(&known.entry, &entry)
        {
            return Ok(known.clone());
        }
        let new = || LocalFunction { key: key.clone(), entry: entry.clone(), book: Arc::default() };
        let mut known = self.functions.entry(key.clone()).or_insert_with(new);
        known.entry = entry;
        Ok(known.clone())
    }

    /// Returns the version that another node requests. The local registry may be behind or ahead of
    /// it, so the entry is rebuilt from the message if necessary.
    pub(super) fn version(&self, key: FunctionKey, start: &StartCall) -> LocalFunction {
        let is_it = |function: &LocalFunction| {
            function.entry.version == start.version && function.entry.wasm == start.wasm
        };
        let known = self.functions.get(&key).map(|known| known.clone());
        let book = match known.filter(is_it).or_else(|| self.function(&key).ok()) {
            Some(function) if is_it(&function) => return function,
            other => other.map(|function| function.book).unwrap_or_default(),
        };
        let entry = FunctionEntry {
            wasm: start.wasm,
            size: 0,
            version: start.version,
            uploaded_ms: 0,
            limits: start.limits.clone(),
            options: Default::default(),
            settings: Default::default(),
        };
        LocalFunction { key, entry: Arc::new(entry), book }
    }

    /// Returns a user's account, creating it if necessary.
    pub fn user(&self, name: &Name) -> Arc<UserAccount> {
        if let Some(known) = self.users.get(name) {
            return known.clone();
        }
        let capacity = self.node.instances.capacity();
        let limit = match self.node.options.live_per_user {
            0 => capacity - capacity / 8,
            limit => limit,
        };
        let quota = self.node.registry.running_quota(name) as usize;
        let new = || UserAccount::new(name.clone(), limit, quota);
        self.users.entry(name.clone()).or_insert_with(new).clone()
    }

    /// Applies the users' current quotas to future calls.
    pub fn update_quotas(&self) {
        for user in &self.users {
            let quota = self.node.registry.running_quota(&user.name);
            user.quota.store(quota as usize, Ordering::Release);
        }
    }

    /// Removes idle accounts. Peers can send any user name, so the map would otherwise grow without
    /// bound.
    pub(super) fn trim(&self) {
        self.users.retain(|_, user| {
            Arc::strong_count(user) > 1 || user.held.used() + user.spilled.used() > 0
        });
    }

    /// Starts to admit a call from a client or another node. Fails if this node has no session or
    /// is shutting down.
    pub fn enter(&self) -> Result<AdmissionGuard, CallError> {
        // Count first, so that a concurrent shutdown either waits for the call or rejects it.
        self.entering.fetch_add(1, Ordering::SeqCst);
        let guard = AdmissionGuard(self.entering.clone());
        if !self.node.registry.session_is_live() {
            return Err(no_session());
        }
        let stopping =
            || CallError::new(Errno::Unavailable, "this node is shutting down; use another node");
        self.node.scheduler.accepting().then_some(guard).ok_or_else(stopping)
    }

    /// The number of calls that are being admitted.
    pub fn entering(&self) -> usize {
        self.entering.load(Ordering::SeqCst)
    }

    /// Acquires the permit for a call that originates here. Returns `None` if only other nodes may
    /// have capacity.
    pub fn permit(&self, spec: &CallSpec) -> Result<Option<CallPermit>, CallError> {
        let user = &spec.user;
        if spec.role.job().is_some() {
            let detail = format!("user {} has too many concurrent calls on this node", user.name);
            return user.permit(None).map(Some).ok_or_else(|| CallError::new(Errno::Full, detail));
        }
        match self.check_queue(user).ok().and_then(|()| self.permit_here(user)) {
            None if self.node.scheduler.with_places(&spec.needs).is_empty() => {
                Err(self.no_room(user))
            }
            permit => Ok(permit),
        }
    }

    /// Acquires a permit if the node has a free instance permit and the user is within its limit.
    pub fn permit_here(&self, user: &Arc<UserAccount>) -> Option<CallPermit> {
        user.permit(Some(self.node.scheduler.try_place()?))
    }

    /// Fails with `FAASM_EFULL` if the user's queue on this node is full.
    pub fn check_queue(&self, user: &UserAccount) -> Result<(), CallError> {
        if self.node.scheduler.is_queue_full(&user.name) { Err(self.queue_full()) } else { Ok(()) }
    }

    pub(super) fn queue_full(&self) -> CallError {
        let queued = counted(self.node.scheduler.queue_per_user(), "queued call");
        let detail = format!(
            "the user already has {queued} on this node (`queue_per_user`); try again later"
        );
        CallError::new(Errno::Full, detail)
    }

    /// The error for a call that no node has capacity for.
    pub(super) fn no_room(&self, user: &UserAccount) -> CallError {
        if let Err(error) = self.check_queue(user) {
            return error;
        }
        let most = user.quota();
        if user.live.used() >= most {
            let (name, calls) = (&user.name, counted(most, "concurrent call"));
            let detail = format!("quota exceeded: user {name} may have {calls} per node");
            return CallError::new(Errno::Quota, detail);
        }
        let detail = "no node has capacity for another call; try again later, or add nodes";
        CallError::new(Errno::Full, detail)
    }

    /// Counts the resources that are still held, for leak checks.
    #[cfg(test)]
    pub(crate) fn leftovers(&self) -> [(&'static str, usize); 4] {
        [
            ("held bytes", self.budget.held()),
            ("entering calls", self.entering()),
            ("instances of functions", self.functions.iter().map(|f| f.book.live()).sum()),
            ("live calls of users", self.users.iter().map(|user| user.live.used() as usize).sum()),
        ]
    }
}
