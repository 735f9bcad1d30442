//! The threads of one call: what they share, how one begins, and how all end.

use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use wasmtime::{MemoryType, ResourceLimiter, SharedMemory};

use super::futex::FutexTable;
use super::lock::ResourceLock;
use super::scheduler::{CallEnding, ThreadClock, ThreadScheduler};
use super::state_locks::ThreadStateLocks;
use crate::budget::{ByteBudget, ByteShare};
use crate::errno::{CallError, Errno};
use crate::instance::ending::{ThreadExit, exit, stopped};
use crate::instance::left::LeftByInstance;
use crate::instance::module::ReadyModule;
use crate::instance::resources::CallResources;
use crate::instance::runner::InstanceRunner;
use crate::instance::state::InstanceState;
use crate::instance::wasm_instance::WasmInstance;
use crate::memfd::PAGE;
use crate::quota::{MappingPermit, MappingQuota};
use crate::wire::function::FunctionSettings;

/// What a thread is charged to the node's budget, in bytes: its instance, and what is usual of its native stack.
const THREAD_BYTES: u64 = 128 << 10;
/// What the end of a thread's instance takes about as long as: giving so many bytes back to the kernel.
const THREAD_WEIGHT: u64 = 1 << 20;

/// What the threads of a call share. Each thread's store holds it, so the memory outlives them all.
pub struct ThreadGroup {
    /// The call's memory.
    pub memory: SharedMemory,
    /// Who waits at its addresses.
    pub futexes: FutexTable,
    /// Who has the call's locks of the state.
    pub state_locks: ThreadStateLocks,
    /// How many threads the function may run at once.
    pub count: u32,
    resources: ResourceLock<Box<CallResources>>,
    scheduler: Arc<ThreadScheduler>,
    module: Arc<ReadyModule>,
    instances: Mutex<ThreadInstances>,
    mappings: Arc<MappingQuota>,
    budget: Arc<ByteBudget>,
}

/// The instances of threads beside the first. They are kept until the call ends: to use one again costs far less
/// than to make one.
#[derive(Default)]
struct ThreadInstances {
    idle: Vec<WasmInstance>,
    /// What each was granted: mappings for its stack and for its heap of exceptions, and memory.
    granted: Vec<([MappingPermit; 2], ByteShare)>,
}

/// A thread, as its store knows it.
pub struct GuestThread {
    /// Its number; 0 for the first.
    pub id: u32,
    pub(in crate::instance) group: Arc<ThreadGroup>,
    clock: Arc<ThreadClock>,
}

impl GuestThread {
    /// Whether it is the only one of its call now.
    pub fn is_alone(&self) -> bool {
        self.group.scheduler.live() == 1
    }

    /// Whether another thread of its call waits for a worker.
    pub fn is_in_the_way(&self) -> bool {
        self.group.scheduler.has_ready()
    }

    /// How long it ran.
    pub fn ran(&self) -> Duration {
        self.clock.ran()
    }

    /// The part of that which its call has not counted yet.
    pub fn this_turn(&self) -> Duration {
        self.clock.this_turn()
    }

    /// Takes the call's resources, or has the thread woken when they may be free.
    pub(in crate::instance) fn poll_resources(&self, waker: &Waker) -> Poll<Box<CallResources>> {
        self.group.resources.poll_take(self.id, waker).map(|mut resources| {
            resources.views.thread = self.id;
            resources
        })
    }

    /// Gives them back.
    pub(in crate::instance) fn give(&self, resources: Box<CallResources>) {
        self.group.resources.give(resources);
    }
}

impl ThreadGroup {
    /// Starts a thread beside `parent`; its number, or `None` when a limit refuses it.
    pub fn spawn(self: &Arc<Self>, parent: &InstanceState, argument: i32) -> Option<u32> {
        self.module.exports.thread_start.as_ref()?;
        let mut instance = self.instance(parent)?;
        let (id, clock) = (self.scheduler.draw_id(), Arc::<ThreadClock>::default());
        instance.becomes(GuestThread { id, group: self.clone(), clock: clock.clone() });
        let group = self.clone();
        let thread = async move {
            let ending = ending_of_thread(instance.run_thread(id, argument).await.map(|()| None));
            if ending.is_none() {
                group.instances.lock().idle.push(instance);
            }
            ending
        };
        self.scheduler.spawn(id, clock, Box::pin(thread));
        Some(id)
    }

    /// A place for the mappings of a stack or a heap, within the share of the call's user.
    pub fn mapping(&self, state: &InstanceState) -> Option<MappingPermit> {
        self.mappings.take(state.call.key.user.as_str())
    }

    fn instance(&self, parent: &InstanceState) -> Option<WasmInstance> {
        let mut instances = self.instances.lock();
        if let Some(idle) = instances.idle.pop() {
            return Some(idle);
        }
        if instances.granted.len() + 1 >= FunctionSettings::MAX_THREADS as usize {
            return None;
        }
        let place = || self.mapping(parent);
        instances.granted.push(([place()?, place()?], self.budget.share(THREAD_BYTES)?));
        drop(instances);
        Some(WasmInstance::for_thread(self.module.clone(), parent.sibling()))
    }
}

impl Drop for ThreadGroup {
    fn drop(&mut self) {
        // Before the memory goes.
        if let Some(mut resources) = self.resources.try_take() {
            resources.leave_memory();
        }
    }
}

/// The end of the call, if that of a thread is one.
fn ending_of_thread(ended: wasmtime::Result<Option<i32>>) -> Option<CallEnding> {
    match ended {
        Err(error) if error.is::<ThreadExit>() => None,
        ended => ended.transpose(),
    }
}

/// A call with threads. Dropping it ends them.
pub struct ThreadedInstance {
    group: Arc<ThreadGroup>,
}

impl ThreadedInstance {
    /// Makes the memory, and starts the first thread.
    pub fn start(
        runner: &InstanceRunner,
        (module, of_type): (Arc<ReadyModule>, MemoryType),
        mut state: InstanceState,
    ) -> Result<Self, CallError> {
        let first = usize::try_from(of_type.minimum() * PAGE).unwrap_or(usize::MAX);
        if !ResourceLimiter::memory_growing(&mut state.growth, 0, first, None).unwrap_or(false) {
            let too_large = || CallError::new(Errno::Limit, "the module's memory is too large");
            return Err(state.growth.refused().map_or_else(too_large, |why| why.error()));
        }
        let memory = SharedMemory::new(module.module.engine(), of_type).map_err(|error| {
            CallError::new(Errno::Full, format!("this node can map no more memory: {error}"))
        })?;
        let count = state.thread_count();
        state.host.has_threads();
        let call = (state.host.clone(), state.control.clone());
        let group = Arc::new(ThreadGroup {
            memory,
            futexes: FutexTable::default(),
            state_locks: ThreadStateLocks::default(),
            count,
            resources: ResourceLock::new(None),
            scheduler: ThreadScheduler::new(runner, call, count),
            module: module.clone(),
            instances: Mutex::default(),
            mappings: runner.count.windows().clone(),
            budget: runner.budget.clone(),
        });
        let (start, clock) = (state.call.start, Arc::<ThreadClock>::default());
        let mut instance = WasmInstance::for_thread(module.clone(), state);
        instance.becomes(GuestThread { id: 0, group: group.clone(), clock: clock.clone() });
        let thread = async move {
            let ended = async {
                let made = instance.instantiate_thread().await?;
                instance.enter(&module, made, start).await.map(Some)
            };
            ending_of_thread(ended.await)
        };
        group.scheduler.spawn(0, clock, Box::pin(thread));
        Ok(Self { group })
    }

    /// Waits for the call's result.
    pub async fn run(&self) -> Result<u8, CallError> {
        let ending = self.group.scheduler.ending().await;
        let error = match ending {
            Ok(code) => return exit(code),
            Err(error) => error,
        };
        self.stop().await;
        // They know whether memory was refused. A thread that waits for a file may have them.
        let resources = self.group.resources.try_take().or_else(|| {
            self.drop_threads();
            self.group.resources.try_take()
        });
        let refused = resources.as_ref().and_then(|resources| resources.growth.refused());
        resources.into_iter().for_each(|resources| self.group.resources.give(resources));
        stopped(&error, refused)
    }

    /// Returns once no thread runs, and none will.
    pub async fn stop(&self) {
        self.group.scheduler.stop().await;
    }

    /// Bytes that its end takes as long as to give back.
    pub fn weight(&self) -> u64 {
        let threads = self.group.instances.lock().granted.len() as u64;
        self.group.memory.data_size() as u64 + threads * THREAD_WEIGHT
    }

    /// Takes it down after [`ThreadedInstance::stop`]: the threads, then the resources, then the memory.
    pub fn finish(self) -> LeftByInstance {
        self.drop_threads();
        let Some(mut resources) = self.group.resources.try_take() else {
            return LeftByInstance::default();
        };
        let left = resources.take_left();
        self.group.resources.give(resources);
        left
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
