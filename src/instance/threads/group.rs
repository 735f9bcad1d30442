//! The threads of one call: their shared state, creation and termination.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Poll, Waker};

use faasm_types::errno::{CallError, Errno};
use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_util::memfd::PAGE;
use faasm_util::quota::MappingPermit;
use faasm_wire::function::{FunctionLimits, FunctionSettings};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use wasmtime::{MemoryType, SharedMemory};

use super::futex::{FutexTable, FutexValue};
use super::lock::ResourceLock;
use super::scheduler::{ThreadScheduler, ThreadedCallResult};
use super::state_locks::ThreadStateLocks;
use crate::address_space::{AddressBudget, AddressLayout, AddressPermit, AddressRequest};
use crate::checkpoint::{SavedThread, SavedThreadGroup, ThreadIdentity, ThreadOrigin};
use crate::cpu_clock::FiberClock;
use crate::module::ReadyModule;
use crate::outputs::InstanceOutputs;
use crate::resources::CallResources;
use crate::runner::InstanceRunner;
use crate::snapshots::FunctionSnapshot;
use crate::state::InstanceState;
use crate::termination::{ThreadExit, result_from_error, result_from_exit_code};
use crate::wasm_instance::WasmInstance;

/// Bytes charged to the node's budget per thread, for its instance and its typical native stack
/// use.
const THREAD_BYTES: u64 = 128 << 10;
/// Dropping a thread's instance takes about as long as returning this many bytes to the kernel.
const THREAD_TEARDOWN_COST: u64 = 1 << 20;

/// The state shared by the threads of a call. Every thread's store holds a reference, so the memory
/// outlives them all.
pub struct ThreadGroup {
    pub memory: SharedMemory,
    pub futexes: FutexTable,
    pub state_locks: ThreadStateLocks,
    count: AtomicU32,
    /// Limits the native stacks of all threads together, within the node's budget.
    pub stack_budget: Arc<ByteBudget>,
    resources: ResourceLock<Box<CallResources>>,
    scheduler: Arc<ThreadScheduler>,
    module: Arc<ReadyModule>,
    instances: Mutex<ThreadInstances>,
    address_space: Option<Arc<AddressBudget>>,
    budget: Arc<ByteBudget>,
}

/// The instances of spawned threads. They are kept until the call completes, because reusing one is
/// much cheaper than creating one.
#[derive(Default)]
struct ThreadInstances {
    idle: Vec<WasmInstance>,
    granted: Vec<ThreadPermits>,
}

/// What the instance of a spawned thread holds.
struct ThreadPermits {
    /// For its stack and its exception heap.
    _mappings: [MappingPermit; 2],
    _memory: ByteShare,
    _address_space: Option<AddressPermit>,
}

/// The identity of a thread, as kept in its store.
pub struct GuestThread {
    /// 0 for the main thread.
    pub id: u32,
    pub(crate) group: Arc<ThreadGroup>,
    /// The address of the flag that interrupts the thread's waits while it is not zero.
    pub interrupt_flag: Option<u32>,
    pub(crate) clock: Arc<FiberClock>,
}

impl GuestThread {
    fn new(id: u32, group: Arc<ThreadGroup>, clock: Arc<FiberClock>) -> Self {
        Self { id, group, interrupt_flag: None, clock }
    }

    pub(crate) fn save(&self) -> ThreadIdentity {
        let Self { id, interrupt_flag, clock, group: _ } = self;
        let run_time_ns = clock.total_ns();
        ThreadIdentity { id: *id, interrupt_flag: *interrupt_flag, run_time_ns }
    }

    /// Returns a future that completes when the thread's interrupt flag is set, if it has one.
    pub fn flagged(&self) -> Option<BoxFuture<'static, ()>> {
        let clear = (u64::from(self.interrupt_flag?), FutexValue::U32(0));
        let group = self.group.clone();
        Some(Box::pin(async move {
            // A flag at an invalid address counts as set.
            let _ = group.futexes.wait(&group.memory, clear, std::future::pending()).await;
        }))
    }

    /// Whether this is currently the call's only thread.
    pub fn is_alone(&self) -> bool {
        self.group.scheduler.live() == 1
    }

    /// Whether another thread of the call is waiting for a worker.
    pub fn has_ready_sibling(&self) -> bool {
        self.group.scheduler.has_ready()
    }

    /// Takes the call's resources, or arranges for the thread to be woken when they may be free.
    pub(crate) fn poll_resources(&self, waker: &Waker) -> Poll<Box<CallResources>> {
        self.group.resources.poll_take(self.id, waker).map(|mut resources| {
            resources.views.thread = self.id;
            resources
        })
    }

    pub(crate) fn release_resources(&self, resources: Box<CallResources>) {
        self.group.resources.release(resources);
    }
}

impl ThreadGroup {
    /// The number of threads that the function may run in parallel.
    pub fn count(&self) -> u32 {
        self.count.load(Ordering::Relaxed)
    }

    /// There is no `..`, so that a checkpoint forgets no field.
    pub(crate) fn save(&self) -> SavedThreadGroup {
        let Self {
            count,
            scheduler,
            // These have their own savers.
            memory: _,
            resources: _,
            // A stopped thread repeats its wait, and holds no state lock.
            futexes: _,
            state_locks: _,
            // The node provides these.
            stack_budget: _,
            module: _,
            instances: _,
            address_space: _,
            budget: _,
        } = self;
        SavedThreadGroup { count: count.load(Ordering::Relaxed), last_id: scheduler.last_id() }
    }

    /// Continues the threads of a checkpoint. Returns `None` if a limit prevents it.
    pub(crate) fn restore(
        self: &Arc<Self>,
        main: &InstanceState,
        saved: SavedThreadGroup,
        threads: Vec<SavedThread>,
    ) -> Option<()> {
        self.count.store(saved.count, Ordering::Relaxed);
        self.scheduler.set_last_id(saved.last_id);
        threads.into_iter().try_for_each(|thread| {
            let ThreadIdentity { id, run_time_ns, interrupt_flag: _ } = thread.host.identity;
            let origin = ThreadOrigin::Checkpoint(Box::new(thread));
            self.start(main, id, FiberClock::starting_at(run_time_ns), origin)
        })
    }

    /// Starts a thread and returns its id, or `None` if a limit prevents it.
    pub fn spawn(self: &Arc<Self>, parent: &InstanceState, argument: i32) -> Option<u32> {
        let id = self.scheduler.allocate_id();
        self.start(parent, id, FiberClock::default(), ThreadOrigin::Argument(argument)).map(|()| id)
    }

    fn start(
        self: &Arc<Self>,
        parent: &InstanceState,
        id: u32,
        clock: FiberClock,
        origin: ThreadOrigin,
    ) -> Option<()> {
        self.module.exports.thread_start.as_ref()?;
        let mut instance = self.acquire_instance(parent)?;
        let (clock, pause) = (Arc::new(clock), parent.unwinder.as_ref().map(|it| it.pause.clone()));
        if let Some(pause) = &pause {
            pause.on_thread_start();
        }
        instance.assign_thread(GuestThread::new(id, self.clone(), clock.clone()));
        let group = self.clone();
        let thread = async move {
            let result = call_result(instance.run_thread(id, origin).await.map(|()| None));
            if result.is_none() {
                group.instances.lock().idle.push(instance);
                if let Some(pause) = pause {
                    pause.on_thread_exit();
                }
            }
            result
        };
        self.scheduler.spawn(id, clock, Box::pin(thread));
        Some(())
    }

    fn acquire_instance(&self, parent: &InstanceState) -> Option<WasmInstance> {
        let mut instances = self.instances.lock();
        if let Some(idle) = instances.idle.pop() {
            return Some(idle);
        }
        if instances.granted.len() + 1 >= FunctionSettings::MAX_THREADS as usize {
            return None;
        }
        let address_space = match &self.address_space {
            Some(budget) => Some(budget.try_acquire(AddressRequest {
                user: parent.call.key.user.clone(),
                bytes: AddressLayout::current().thread_bytes(),
                depth: None,
            })?),
            None => None,
        };
        instances.granted.push(ThreadPermits {
            _mappings: [parent.reserve_mapping()?, parent.reserve_mapping()?],
            _memory: self.budget.share(THREAD_BYTES)?,
            _address_space: address_space,
        });
        drop(instances);
        Some(WasmInstance::for_thread(self.module.clone(), parent.sibling()))
    }
}

impl Drop for ThreadGroup {
    fn drop(&mut self) {
        // This must happen before the memory is dropped.
        if let Some(mut resources) = self.resources.try_take() {
            resources.detach_memory();
        }
    }
}

/// The call's result, if this thread's exit terminates the call.
fn call_result(exit: wasmtime::Result<Option<i32>>) -> Option<ThreadedCallResult> {
    match exit {
        Err(error) if error.is::<ThreadExit>() => None,
        exit => exit.transpose(),
    }
}

/// A call with threads. Dropping it terminates them.
pub struct ThreadedInstance {
    group: Arc<ThreadGroup>,
}

impl ThreadedInstance {
    /// Creates the shared memory and starts the main thread, from `snapshot` if there is one.
    pub fn start(
        runner: &InstanceRunner,
        (module, memory_type): (Arc<ReadyModule>, MemoryType),
        mut state: InstanceState,
        snapshot: Option<Arc<FunctionSnapshot>>,
    ) -> Result<Self, CallError> {
        let initial_bytes = usize::try_from(memory_type.minimum() * PAGE).unwrap_or(usize::MAX);
        let account = &mut state.memory_account;
        if !account.memory_growing(0, initial_bytes, None) {
            let too_large = || CallError::new(Errno::Limit, "the module's memory is too large");
            return Err(account.last_denial().map_or_else(too_large, |denial| denial.error()));
        }
        let memory = SharedMemory::new(module.module.engine(), memory_type).map_err(|error| {
            let detail = format!(
                "failed to map the shared memory on this node: {error}; check its limits on \
                 address space (ulimit -v, -d) and mappings (vm.max_map_count)"
            );
            CallError::new(Errno::Full, detail)
        })?;
        let count = state.thread_count();
        state.host.on_threaded();
        let call = (state.host.clone(), state.control.clone());
        let group = Arc::new(ThreadGroup {
            memory,
            futexes: FutexTable::default(),
            state_locks: ThreadStateLocks::default(),
            count: count.into(),
            stack_budget: ByteBudget::within(
                &runner.budget,
                state.limits.memory.max(FunctionLimits::MAX_STACK),
            ),
            resources: ResourceLock::new(None),
            scheduler: ThreadScheduler::new(runner, call, state.call.key.user.clone(), count),
            module: module.clone(),
            instances: Mutex::default(),
            address_space: runner.address_space.clone(),
            budget: runner.budget.clone(),
        });
        let (start, clock) = (state.call.start, Arc::<FiberClock>::default());
        let mut instance = WasmInstance::for_thread(module.clone(), state);
        instance.assign_thread(GuestThread::new(0, group.clone(), clock.clone()));
        let thread = async move {
            let exit = async {
                let instantiated = match snapshot {
                    Some(snapshot) => instance.restore_thread(snapshot).await?,
                    None => instance.instantiate_thread().await?,
                };
                instance.run_entry(&module, instantiated, start).await.map(Some)
            };
            call_result(exit.await)
        };
        group.scheduler.spawn(0, clock, Box::pin(thread));
        Ok(Self { group })
    }

    /// Waits for the call's result.
    pub async fn run(&self) -> Result<u8, CallError> {
        let error = match self.group.scheduler.result().await {
            Ok(code) => return result_from_exit_code(code),
            Err(error) => error,
        };
        self.stop().await;
        // The resources record whether memory was denied. A thread that is blocked on a file may
        // still hold them.
        let resources = self.group.resources.try_take().or_else(|| {
            self.drop_threads();
            self.group.resources.try_take()
        });
        let denial = resources.as_ref().and_then(|it| it.memory_account.last_denial());
        resources.into_iter().for_each(|resources| self.group.resources.release(resources));
        result_from_error(&error, denial)
    }

    /// Stops scheduling threads, and waits until none is running.
    pub async fn stop(&self) {
        self.group.scheduler.stop().await;
    }

    /// The cost of tearing down the call, as an equivalent number of bytes to free.
    pub fn teardown_cost(&self) -> u64 {
        let threads = self.group.instances.lock().granted.len() as u64;
        self.group.memory.data_size() as u64 + threads * THREAD_TEARDOWN_COST
    }

    /// Tears down the threads, the resources and the memory, in that order. Call this after
    /// [`ThreadedInstance::stop`].
    pub fn finish(self) -> InstanceOutputs {
        self.drop_threads();
        let resources = self.group.resources.try_take();
        debug_assert!(resources.is_some(), "a dropped thread did not release the resources");
        let Some(mut resources) = resources else { return InstanceOutputs::default() };
        let outputs = resources.take_outputs();
        self.group.resources.release(resources);
        outputs
    }

    fn drop_threads(&self) {
        drop(self.group.scheduler.drain());
        let idle = std::mem::take(&mut self.group.instances.lock().idle);
        drop(idle);
    }
}

impl Drop for ThreadedInstance {
    fn drop(&mut self) {
        self.drop_threads();
    }
}
