//! The host's data for one instance, which is kept in its wasmtime store.

use std::any::Any;
use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_util::budget::ByteBudget;
use faasm_util::coop::yield_now;
use faasm_util::quota::{MappingPermit, MappingQuota};
use faasm_wire::function::{FunctionLimits, FunctionSettings};
use tokio::runtime::Handle;
use wasmtime::{Caller, Memory};

use super::checkpoint::{ThreadHostState, ThreadUnwinder, time_until};
use super::files::InstanceFiles;
use super::guest_clock::UserClock;
use super::inspection::thread::ThreadInspection;
use super::libraries::LoadedLibraries;
use super::log::GuestLog;
use super::mapped_files::MappedFileCache;
use super::memory::arbiter::MemoryArbiter;
use super::memory::budget::MemoryAccount;
use super::memory::files::MemoryFileQuota;
use super::memory::regions::InstanceRegions;
use super::memory::resident;
use super::network::guest::GuestNetwork;
use super::process_ids::ProcessId;
use super::ranks::AttachedRank;
use super::resources::CallResources;
use super::runner::InstanceRunner;
use super::task::{CallControl, CallDescription, CallHost, CallTask};
use super::termination::GuestStop;
use super::threads::GuestThread;
use super::time_slicing::{
    LongCallGate, LongCallPermit, SliceAction, SliceCounter, TickClock, WorkerClaim,
};
use super::views::ValueViews;
use crate::host::interrupts::InterruptionStore;
use crate::host::wasi::WasiState;

faasm_util::thread_safe! {
    /// The data of one instance's store. It dereferences to the [`CallResources`], like a lock
    /// guard. Without threads the resources are always available; with threads, only between
    /// [`InstanceState::acquire_resources`] and [`InstanceState::release_resources`] in a host
    /// call.
    pub struct InstanceState {
        /// Chaining and run permit accounting.
        pub host: Arc<dyn CallHost>,
        pub call: Arc<CallDescription>,
        pub control: Arc<CallControl>,
        pub limits: FunctionLimits,
        /// The instance's memory; `None` before instantiation, or if threads share the memory.
        pub memory: Option<Memory>,
        pub libraries: LoadedLibraries,
        pub inspection: ThreadInspection,
        /// The current nesting depth of callbacks into the guest.
        pub callback_depth: u32,
        /// The permits for the stacks that callbacks have needed, except those of a pool slot.
        pub(super) callback_stacks: Vec<MappingPermit>,
        /// The source of those permits, if the instance is in a pool.
        pub(super) spare_stacks: Option<Arc<MappingQuota>>,
        /// The permit for the mappings of an exception heap outside the pools, without threads.
        pub(super) heap_mapping: Option<MappingPermit>,
        mappings: Arc<MappingQuota>,
        /// Initialized on first use.
        pub clock: OnceLock<UserClock>,
        /// The guest runtime. `Handle::current` returns the control runtime instead, for its
        /// timers.
        pub workers: Handle,
        /// The runtime on which host calls spawn tasks.
        pub control_runtime: Handle,
        /// Set if the module uses threads.
        pub thread: Option<GuestThread>,
        /// When the guest's next timer expires. From then on, its interruptible waits fail.
        pub interrupt_deadline: Option<tokio::time::Instant>,
        /// Set while this thread accepts an interruption that it has not received yet.
        pub(super) interruption_stores: Option<Box<[InterruptionStore]>>,
        /// If this instance's resident pages are measured, the bytes that are exempt and the budget
        /// for the rest.
        pub(super) resident_budget: Option<(u64, Arc<ByteBudget>)>,
        pub(super) arbiter: Arc<MemoryArbiter>,
        memory_files: Arc<MemoryFileQuota>,
        pub(super) mapped_files: Arc<MappedFileCache>,
        pub(super) is_rank: bool,
        /// Why this thread's last chained call with options could not be created.
        pub(super) chain_error: Option<Box<CallError>>,
        /// Set if the call is a rank with checkpoints.
        pub(super) unwinder: Option<Box<ThreadUnwinder>>,
        resources: Option<Box<CallResources>>,
        /// The number of the job's ranks on this node; 1 for an ordinary function.
        local_ranks: u32,
        slices: SliceCounter,
        ticks: Arc<TickClock>,
        /// The tick at which the current time slice started.
        slice_start: u32,
        /// Created when the call first has to wait for a turn.
        turns: Option<(LongCallPermit, WorkerClaim)>,
        gate: Arc<LongCallGate>,
    }
}

/// The instance that made a host call.
pub type Guest<'a> = Caller<'a, InstanceState>;

/// Marks an entry in a call's arguments as an environment variable. A real argument never contains
/// it.
pub const ENV_ARG_PREFIX: char = '\0';

impl InstanceState {
    /// Creates the state of a call that is about to start. `environment` holds the variables set by
    /// its job.
    pub fn new(
        task: &mut CallTask,
        runner: &InstanceRunner,
        files: InstanceFiles,
        mut environment: Vec<String>,
    ) -> Self {
        let call = &task.call;
        let variables = call.args.iter().filter_map(|arg| arg.strip_prefix(ENV_ARG_PREFIX));
        environment.extend(variables.map(str::to_owned));
        let user = &call.key.user;
        let mut limits = call.entry.limits.clone();
        let mappings = runner.count.windows().clone();
        let retained = if task.rank.is_some() { limits.rank_log() } else { limits.log };
        if task.rank.is_some() {
            // A client that follows the job receives the whole log.
            limits.log = limits.log.max(FunctionLimits::MIN_RANK_STREAM);
        }
        let unwinder = AttachedRank::of(task).and_then(|rank| {
            Some(ThreadUnwinder::new(rank.pause.clone()?, rank.saver, rank.gate.clone()))
        });
        let (mpi, local_ranks) = task.rank.take().map(AttachedRank::split).unzip();
        let has_more_body = task.host.endpoint().is_some_and(|it| it.request().has_more_body);
        let resources = CallResources {
            stdin_received: (mpi.is_some() || has_more_body).then_some(0),
            stdin: call.input.clone(),
            output: Bytes::new(),
            log: GuestLog::new(task.control.clone(), retained, limits.log),
            memory_account: MemoryAccount::new(limits.memory, runner.budget.clone()),
            regions: InstanceRegions::default(),
            snapshot_files: Vec::new(),
            program_break: None,
            views: ValueViews::new(task.state.take(), call.call, user.clone(), mappings.clone()),
            is_heap_initialized: false,
            memory_handle: None,
            mpi,
            wasi: WasiState::new(files, call.entry.settings.clone(), environment),
            rank_files: None,
            network: GuestNetwork::new(
                runner.network.clone(),
                call.entry.clone(),
                call.key.clone(),
            ),
            child_output: None,
            activation: None,
            process_id: None,
            logged_failures: BTreeSet::new(),
        };
        Self {
            host: task.host.clone(),
            call: call.clone(),
            control: task.control.clone(),
            limits,
            memory: None,
            libraries: LoadedLibraries::new(runner.modules.clone(), runner.libraries.clone()),
            inspection: ThreadInspection::default(),
            callback_depth: 0,
            callback_stacks: Vec::new(),
            spare_stacks: None,
            heap_mapping: None,
            mappings,
            clock: OnceLock::new(),
            workers: runner.workers.clone(),
            control_runtime: runner.control.clone(),
            thread: None,
            interrupt_deadline: None,
            interruption_stores: None,
            resident_budget: resident::exempt_bytes(runner.count.live(), runner.overhead)
                .map(|exempt| (exempt, runner.budget.clone())),
            arbiter: runner.arbiter.clone(),
            memory_files: runner.memory_files.clone(),
            mapped_files: runner.mapped_files.clone(),
            is_rank: local_ranks.is_some(),
            chain_error: None,
            unwinder,
            resources: Some(Box::new(resources)),
            local_ranks: local_ranks.unwrap_or(1),
            slices: SliceCounter::default(),
            turns: None,
            gate: runner.gate.clone(),
            ticks: runner.ticks.clone(),
            slice_start: runner.ticks.now(),
        }
    }

    /// Reserves the descriptor for an in-memory file that holds some of the call's memory.
    pub fn reserve_memory_file(&self) -> Result<MappingPermit, CallError> {
        self.memory_files.acquire(&self.call.key.user)
    }

    /// Reserves the mappings for a stack or heap from the user's quota.
    pub(super) fn reserve_mapping(&self) -> Option<MappingPermit> {
        self.mappings.try_acquire(self.call.key.user.as_str())
    }

    /// Creates the state for another thread of the same call.
    pub(super) fn sibling(&self) -> Self {
        Self {
            host: self.host.clone(),
            call: self.call.clone(),
            control: self.control.clone(),
            limits: self.limits.clone(),
            memory: None,
            libraries: self.libraries.sibling(),
            inspection: ThreadInspection::default(),
            callback_depth: 0,
            callback_stacks: Vec::new(),
            spare_stacks: None,
            heap_mapping: None,
            mappings: self.mappings.clone(),
            clock: OnceLock::new(),
            workers: self.workers.clone(),
            control_runtime: self.control_runtime.clone(),
            thread: None,
            interrupt_deadline: None,
            interruption_stores: None,
            resident_budget: None,
            arbiter: self.arbiter.clone(),
            memory_files: self.memory_files.clone(),
            mapped_files: self.mapped_files.clone(),
            is_rank: self.is_rank,
            chain_error: None,
            unwinder: self.unwinder.as_ref().map(|it| it.sibling()),
            resources: None,
            local_ranks: self.local_ranks,
            slices: SliceCounter::default(),
            turns: None,
            gate: self.gate.clone(),
            ticks: self.ticks.clone(),
            slice_start: self.ticks.now(),
        }
    }

    /// What a checkpoint holds of this thread. There is no `..`, so that no field is forgotten.
    pub(super) fn save_thread(&self) -> ThreadHostState {
        let Self {
            thread,
            interrupt_deadline,
            chain_error,
            // Only ordinary calls and actors are interrupted.
            interruption_stores: _,
            // These have their own savers.
            unwinder: _,
            resources: _,
            memory: _,
            clock: _,
            // See `checkpoint_obstacle`.
            libraries: _,
            callback_depth: _,
            host: _,
            // Every attempt gets these from its job.
            call: _,
            control: _,
            limits: _,
            is_rank: _,
            local_ranks: _,
            // The node's scheduling and accounting.
            inspection: _,
            callback_stacks: _,
            spare_stacks: _,
            heap_mapping: _,
            mappings: _,
            workers: _,
            control_runtime: _,
            resident_budget: _,
            arbiter: _,
            memory_files: _,
            mapped_files: _,
            slices: _,
            ticks: _,
            slice_start: _,
            turns: _,
            gate: _,
        } = self;
        ThreadHostState {
            identity: thread.as_ref().map(GuestThread::save).unwrap_or_default(),
            interrupt_after_ns: interrupt_deadline.map(time_until),
            chain_error: chain_error.as_deref().cloned(),
        }
    }

    /// Releases the call's resources and every reference to the call, for an instance that is kept.
    /// Nothing may run in it until its state is replaced.
    pub(super) fn detach_call(&mut self, host: Arc<dyn CallHost>) {
        self.detach_memory();
        let (args, input) = Default::default();
        let CallDescription { call, key, entry, start, .. } = &*self.call;
        let (key, entry) = (key.clone(), entry.clone());
        self.call =
            Arc::new(CallDescription { call: *call, key, entry, start: *start, args, input });
        (self.host, self.resources, self.turns) = (host, None, None);
        self.callback_stacks.clear();
        self.heap_mapping = None;
    }

    /// Whether [`Self::detach_call`] has been called. Without threads, nothing else removes the
    /// resources.
    pub(super) fn is_detached(&self) -> bool {
        self.resources.is_none() && self.thread.is_none()
    }

    /// The number of threads that the function may run in parallel: the value set for its job or at
    /// upload, or else its share of the node's workers.
    pub(super) fn thread_count(&self) -> u32 {
        let job_threads = self.wasi.job_environment.iter().rev().find_map(|text| {
            text.strip_prefix(FunctionSettings::THREADS_VARIABLE)?.strip_prefix('=')?.parse().ok()
        });
        let workers = u32::try_from(self.gate.workers()).unwrap_or(u32::MAX);
        let job_threads = job_threads.filter(|_| self.mpi.is_some());
        let count = match job_threads.unwrap_or(self.wasi.settings.threads) {
            0 => workers / self.local_ranks.max(1),
            configured => configured,
        };
        count.clamp(1, FunctionSettings::MAX_THREADS)
    }

    /// Acquires the call's resources, unless this thread already holds them.
    pub fn acquire_resources(&mut self) -> impl Future<Output = ()> {
        std::future::poll_fn(|context| {
            if let (None, Some(thread)) = (&self.resources, &self.thread) {
                self.resources = Some(std::task::ready!(thread.poll_resources(context.waker())));
            }
            Poll::Ready(())
        })
    }

    /// Releases the resources to the call's other threads. Does nothing if the module has no
    /// threads.
    pub fn release_resources(&mut self) {
        if let Some(thread) = &self.thread
            && let Some(resources) = self.resources.take()
        {
            thread.release_resources(resources);
        }
    }

    /// The rank's MPI state and the guest runtime, if the call is a rank without threads.
    pub fn single_threaded_rank(&mut self) -> Option<(&mut (dyn Any + Send + Sync), &Handle)> {
        let resources = self.resources.as_mut().filter(|_| self.thread.is_none())?;
        Some((resources.mpi.as_deref_mut()?, &self.workers))
    }

    /// The budget for native stacks. A thread does not need the call's resources for this.
    pub(super) fn stack_budget(&self) -> &Arc<ByteBudget> {
        match &self.thread {
            Some(thread) => &thread.group.stack_budget,
            None => self.memory_account.budget(),
        }
    }

    /// 0 for the main thread.
    pub(super) fn thread_id(&self) -> u32 {
        self.thread.as_ref().map_or(0, |thread| thread.id)
    }

    pub(super) fn process_id(&mut self) -> u32 {
        let node = self.host.node();
        self.process_id.get_or_insert_with(|| ProcessId::allocate(node)).get()
    }

    /// The arguments of `main`, after the function's name.
    pub fn args(&self) -> impl Iterator<Item = &str> {
        self.call.args.iter().map(String::as_str).filter(|text| !text.starts_with(ENV_ARG_PREFIX))
    }

    /// Gives up the call's turn and its claim on a worker, as it must before it blocks.
    pub fn begin_wait(&mut self) {
        if let Some((permit, claim)) = &mut self.turns {
            permit.release();
            claim.set(0);
        }
    }

    pub fn end_wait(&mut self) {
        self.slices.reset();
    }

    /// Appends to the log. Exceeding the log limit terminates the call.
    pub fn write_log(&mut self, text: &[u8]) -> Result<(), GuestStop> {
        let remaining = self.log.remaining();
        self.host.on_log_write(text.get(..remaining).unwrap_or(text));
        // An actor's background work has no message that could fail, so its log is only truncated.
        let is_background = self.activation.as_ref().is_some_and(|actor| actor.open.is_empty());
        if self.log.append(text) || is_background {
            return Ok(());
        }
        let detail = format!(
            "the log exceeded the function's limit of {} bytes and was truncated; raise the \
             limit with --log when uploading",
            self.limits.log
        );
        Err(CallError::new(Errno::Limit, detail).into())
    }

    /// Logs a child's failure once, if the line fits.
    pub fn log_child_failure(&mut self, child: u32) {
        let Some(call) = self.host.child_id(child) else { return };
        let Ok(reason) = self.host.error_text(child) else { return };
        let line = format!("faasm: the chained call {call} failed: {reason}\n");
        if !reason.is_empty()
            && line.len() <= self.log.remaining()
            && self.logged_failures.insert(child)
        {
            self.log_host_message(&line);
        }
    }

    /// Appends a line from the host to the log, if it fits.
    pub fn log_host_message(&mut self, line: &str) {
        if line.len() <= self.log.remaining() {
            self.host.on_log_write(line.as_bytes());
            self.log.append(line.as_bytes());
        }
    }

    /// Starts a new time slice, which lasts until the next tick.
    pub fn start_slice(&mut self) {
        self.slice_start = self.ticks.now();
    }

    pub(super) fn is_slice_over(&self) -> bool {
        self.ticks.now() != self.slice_start
    }

    /// Records that the guest has looked at something that another call can change.
    pub(super) fn note_poll(&self) {
        self.control.activity.note_poll();
    }

    /// Tells the host if the guest keeps polling. The time since the last check counts as `slices`.
    pub(super) fn check_spinning(&self, slices: u32) {
        if self.control.activity.end_period(slices) {
            self.host.on_may_spin();
        }
        if self.control.activity.end_mapped_period(slices) {
            self.host.on_may_spin_locally();
        }
    }

    /// Yields to other guests at the end of a time slice, and starts the next one.
    pub(super) async fn end_slice(&mut self) {
        self.host.on_slice_end();
        self.check_spinning(1);
        // A thread's lane decides what runs after each slice.
        match self.thread {
            Some(_) => yield_now().await,
            None => self.wait_for_turn().await,
        }
        self.start_slice();
    }

    /// Lets long work of the host be preempted like the guest.
    pub(super) async fn end_slice_if_over(&mut self) {
        if self.is_slice_over() {
            self.end_slice().await;
        }
    }

    async fn wait_for_turn(&mut self) {
        let (action, user) = (self.slices.on_slice_end(), &self.call.key.user);
        if action == SliceAction::BecomeLongRunning {
            self.host.on_long_running();
        }
        let Some(class) = self.gate.on_slice_end(user, action, &self.ticks) else {
            self.turns = None;
            return yield_now().await;
        };
        let (permit, claim) = self.turns.get_or_insert_with(|| {
            (LongCallPermit::default(), WorkerClaim::new(self.gate.user(user), 0))
        });
        claim.set(1);
        permit.requeue(&claim.user, class).await;
    }
}

impl Deref for InstanceState {
    type Target = CallResources;

    fn deref(&self) -> &CallResources {
        self.resources.as_deref().expect("a host call must hold the call's resources")
    }
}

impl DerefMut for InstanceState {
    fn deref_mut(&mut self) -> &mut CallResources {
        self.resources.as_deref_mut().expect("a host call must hold the call's resources")
    }
}

impl Drop for InstanceState {
    fn drop(&mut self) {
        self.release_resources();
    }
}
