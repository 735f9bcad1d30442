//! Starts the component: engines, threads and actors.

use std::path::PathBuf;
use std::sync::Arc;

use faasm_config::FunctionOptions;
use faasm_memory::NodeMemory;
use faasm_util::budget::ByteBudget;
use faasm_util::busy_poll::BusyPoll;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;
use wasmtime::{Engine, Linker};

use super::actor::InstanceActors;
use super::count::InstanceCount;
use super::engine::{self, PoolKind};
use super::layers::LayerCache;
use super::loader::{ModuleLoader, ModuleLoaderSetup, WarmPool};
use super::memory::arbiter::MemoryArbiter;
use super::memory::files::MemoryFileQuota;
use super::memory::native_stack;
use super::metrics::FunctionMetrics;
use super::network::NodeNetwork;
use super::network::rules::InvalidNetworkRule;
use super::runner::InstanceRunner;
use super::snapshots::{FunctionSnapshotCache, IdleInstances};
use super::state::InstanceState;
use super::ticker::Ticker;
use super::time_slicing::{LongCallGate, TickClock};
use super::{Functions, ModuleSource, threads};
use crate::host;

/// Guests run at a lower priority than the rest of the node, so that a CPU-bound guest never delays
/// a heartbeat.
const GUEST_NICE: i32 = 5;
/// Compilers run at an even lower priority than guests.
const COMPILER_NICE: i32 = 10;
/// The number of polls between a worker's checks of the global queue, which other runtimes fill. It
/// is small because one poll can take a millisecond, but not 1, which would starve the local queue.
const GLOBAL_QUEUE_INTERVAL: u32 = 2;
/// Stack of a compiler thread, in bytes: Cranelift recurses deeply on generated code.
const COMPILER_STACK: usize = 8 << 20;

pub struct FunctionSetup {
    pub options: FunctionOptions,
    pub memory: Arc<NodeMemory>,
    /// The directory for compiled modules, which is created if it is missing.
    pub dir: PathBuf,
    pub source: Arc<dyn ModuleSource>,
    /// The control runtime: timers, I/O, blocking work.
    pub control: Handle,
    /// Adds imports to those of the host interface.
    pub imports: fn(&mut Linker<InstanceState>) -> wasmtime::Result<()>,
}

/// Why the component could not start.
#[derive(Debug, thiserror::Error)]
pub enum FunctionStartError {
    #[error(
        "failed to create a pool of {instances} instances: {error:#}; lower function.instances, \
         or allow more address space (ulimit -v)"
    )]
    Engine { instances: usize, error: wasmtime::Error },
    #[error("failed to start a thread: {0}")]
    Thread(#[source] std::io::Error),
    #[error("failed to open the compiled module directory {dir}: {error}")]
    Directory { dir: PathBuf, error: std::io::Error },
    #[error("invalid setting function.network: {0}")]
    Network(InvalidNetworkRule),
    #[error("failed to start the instance supervisor: {0}")]
    Supervisor(#[from] ractor::SpawnErr),
}

/// The running component.
pub struct RunningFunctions {
    pub runner: Arc<InstanceRunner>,
    pub actors: Arc<InstanceActors>,
    /// The number of threads that run guests.
    pub workers: usize,
    pub source: Arc<dyn ModuleSource>,
    /// Identifies the artifacts that this node can load.
    pub fingerprint: u64,
    _ticker: Ticker,
    guests: Option<Runtime>,
}

impl Drop for RunningFunctions {
    fn drop(&mut self) {
        if let Some(guests) = self.guests.take() {
            // This may run on a runtime's thread, where blocking is not allowed.
            guests.shutdown_background();
        }
    }
}

impl Functions {
    /// Starts the component. Guests run on dedicated threads; their I/O and timers run on
    /// `setup.control`.
    pub fn start(setup: FunctionSetup) -> Result<Self, FunctionStartError> {
        Self::start_with(setup, |_| Ok(()))
    }

    /// Like `start`, with additional imports.
    pub(super) fn start_with(
        setup: FunctionSetup,
        extend: impl Fn(&mut Linker<InstanceState>) -> wasmtime::Result<()>,
    ) -> Result<Self, FunctionStartError> {
        let FunctionSetup { options, memory, dir, source, control, imports } = setup;
        let budgets = &memory.budgets;
        BusyPoll::configure(options.busy_poll_percent);
        let workers = worker_count(&options);
        let instances = instance_count(&options);
        let failed = |error| FunctionStartError::Engine { instances, error };
        let engine = engine::build(PoolKind::Cold, instances).map_err(failed)?;
        let linker = |engine: &Engine| {
            let mut linker = host::linker(engine)?;
            imports(&mut linker)?;
            extend(&mut linker)?;
            Ok(linker)
        };
        let warm = match options.warm_pool.then(|| warm_engine(instances)).flatten() {
            Some(engine) => Some(WarmPool {
                linker: linker(&engine).map_err(failed)?,
                engine,
                free: Arc::new(Semaphore::new(instances.min(engine::WARM_SLOTS))),
            }),
            None => None,
        };
        if native_stack::huge_pages_are_default()
            && let Err(error) = native_stack::disable_huge_pages()
        {
            tracing::warn!(%error, "failed to disable huge pages for stacks");
        }
        let without_pool =
            engine::build_without_pool().and_then(|it| linker(&it)).map_err(failed)?;
        // No other engine can create a shared memory.
        let threaded = options.threads.then(|| {
            let mut threaded = without_pool.clone();
            threads::imports::add_hooks(&mut threaded)?;
            threads::stacks::add(&mut threaded)?;
            Ok(threaded)
        });
        let threaded = threaded.transpose().map_err(failed)?;
        let metrics = Arc::new(FunctionMetrics::register());
        let network =
            NodeNetwork::new(&options, &memory.descriptors).map_err(FunctionStartError::Network)?;
        let count = InstanceCount::new(instances, engine::max_map_count());
        let directory_error = |error| FunctionStartError::Directory { dir: dir.clone(), error };
        let modules = ModuleLoader::open(ModuleLoaderSetup {
            engine: engine.clone(),
            linker: linker(&engine).map_err(failed)?,
            without_pool,
            threaded,
            warm,
            dir: dir.clone(),
            cache: budgets.modules.limit() as usize,
            max_images: memory.descriptors.modules,
            compilers: Box::new(move || compiler_pool(workers)),
            source: source.clone(),
            control: control.clone(),
            metrics: metrics.clone(),
        })
        .map_err(directory_error)?;
        let ticks = Arc::new(TickClock::default());
        let ticker =
            Ticker::start(ticks.clone(), count.clone()).map_err(FunctionStartError::Thread)?;
        let guests = guest_runtime(workers).map_err(FunctionStartError::Thread)?;
        faasm_telemetry::allocator::release_periodically(guests.handle(), &control);
        let actors = InstanceActors::start(guests.handle().clone())?;
        let idle_budget = budgets.idle_instances.clone();
        let idle = IdleInstances::new(workers, options.warm_pool, idle_budget, control.clone());
        let images = budgets.snapshots.clone();
        let runner = Arc::new(InstanceRunner {
            layers: LayerCache::new(
                source.clone(),
                budgets.layers.limit() as usize,
                control.clone(),
            ),
            executor: actors.executor.clone(),
            snapshots: FunctionSnapshotCache::new(
                modules.clone(),
                images,
                memory.descriptors.snapshots,
                idle.clone(),
                control.clone(),
            ),
            arbiter: MemoryArbiter::new(
                budgets.instances.clone(),
                budgets.objects.clone(),
                idle.reclaimer(),
                control.clone(),
            ),
            idle,
            modules,
            control,
            workers: guests.handle().clone(),
            ticks,
            gate: LongCallGate::new(workers),
            budget: budgets.instances.clone(),
            overhead: budgets.overhead.limit(),
            libraries: ByteBudget::new(engine::MAX_NODE_LIBRARIES.into()),
            memory_files: MemoryFileQuota::new(memory.descriptors.memory_files),
            count,
            metrics,
            network,
        });
        let running = RunningFunctions {
            runner,
            actors,
            workers,
            source,
            fingerprint: engine::fingerprint(&engine),
            _ticker: ticker,
            guests: Some(guests),
        };
        Ok(Self { inner: Arc::new(running) })
    }
}

/// Builds the warm pool's engine, if this machine supports it.
fn warm_engine(instances: usize) -> Option<Engine> {
    if !engine::supports_warm_pool() {
        tracing::warn!(
            "the warm pool requires PAGEMAP_SCAN (Linux 6.7); instances will start more slowly"
        );
        return None;
    }
    let built = engine::build(PoolKind::Warm, instances.min(engine::WARM_SLOTS));
    if let Err(error) = &built {
        tracing::warn!(%error, "failed to create the warm pool; instances will start more slowly");
    }
    built.ok()
}

fn worker_count(options: &FunctionOptions) -> usize {
    match options.workers {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        workers => workers,
    }
}

fn instance_count(options: &FunctionOptions) -> usize {
    let instances = engine::capacity(options.instances, engine::max_map_count());
    if instances < options.instances {
        tracing::warn!(
            wanted = options.instances,
            instances,
            "vm.max_map_count allows fewer instances than configured; raise it with sysctl"
        );
    }
    instances
}

fn guest_runtime(workers: usize) -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name("faasm-guest")
        .global_queue_interval(GLOBAL_QUEUE_INTERVAL)
        .on_thread_start(|| lower_priority(GUEST_NICE))
        .build()
}

fn compiler_pool(workers: usize) -> Result<rayon::ThreadPool, rayon::ThreadPoolBuildError> {
    rayon::ThreadPoolBuilder::new()
        .num_threads(workers)
        .thread_name(|n| format!("faasm-compile-{n}"))
        .stack_size(COMPILER_STACK)
        .start_handler(|_| lower_priority(COMPILER_NICE))
        .panic_handler(|_| tracing::error!("a compiler thread panicked"))
        .build()
}

/// Lowers this thread's priority. A failure is only logged.
fn lower_priority(nice: i32) {
    if let Err(error) = rustix::process::setpriority_process(None, nice) {
        tracing::warn!(%error, "failed to lower a thread's priority");
    }
}
