//! Starting the component: engine, threads, actors.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;
use wasmtime::{Engine, Linker};

use super::actor::InstanceActors;
use super::count::{EpochTicker, InstanceCount};
use super::engine::{self, PoolKind};
use super::libraries::MAX_ALL;
use super::loader::{ModuleLoader, ModuleLoaderSetup, WarmPool};
use super::metrics::FunctionMetrics;
use super::network::NodeNetwork;
use super::runner::InstanceRunner;
use super::state::InstanceState;
use super::turns::LongCallTurns;
use super::{Functions, ModuleSource, threads};
use crate::budget::ByteBudget;
use crate::busy_poll::BusyPoll;
use crate::config::FunctionOptions;
use crate::instance::host;
use crate::telemetry::memory;

/// How much guests give way to the rest of the node: a guest that burns the CPU must never delay
/// a heartbeat.
const GUEST_NICE: i32 = 5;
/// Compilers give way to guests as well.
const COMPILER_NICE: i32 = 10;
/// Polls after which a guest worker looks at the queue that other runtimes fill; small, since one
/// poll may last a whole millisecond; not 1, which would starve the worker's own queue.
const QUEUE_INTERVAL: u32 = 2;
/// Stack of a compiler thread, in bytes: Cranelift recurses deeply on generated code.
const COMPILER_STACK: usize = 8 << 20;

/// What the component is started with.
pub struct FunctionSetup {
    /// Settings.
    pub options: FunctionOptions,
    /// Where compiled modules are kept; made when missing.
    pub dir: PathBuf,
    /// Where modules come from.
    pub source: Arc<dyn ModuleSource>,
    /// The control runtime: timers, I/O, blocking work.
    pub control: Handle,
    /// Adds imports beside those of the host interface.
    pub imports: fn(&mut Linker<InstanceState>) -> wasmtime::Result<()>,
}

/// Why the component could not start.
#[derive(Debug, thiserror::Error)]
pub enum FunctionStartError {
    /// The engine.
    #[error(
        "the pool of {instances} instances could not be made: {error:#}; lower \
         function.instances, or allow more address space (ulimit -v)"
    )]
    Engine {
        /// Instances asked for.
        instances: usize,
        /// What wasmtime says.
        error: wasmtime::Error,
    },
    /// A thread or a runtime.
    #[error("a thread could not be started: {0}")]
    Thread(#[source] std::io::Error),
    /// The folder of compiled modules.
    #[error("the folder of compiled modules {dir} cannot be used: {error}")]
    Folder {
        /// Which.
        dir: PathBuf,
        /// Why.
        error: std::io::Error,
    },
    /// What functions may connect to.
    #[error("the setting function.network: {0}")]
    Network(String),
    /// The machine's memory.
    #[error("the machine's memory could not be read: {0}")]
    Memory(String),
    /// The actors.
    #[error("the supervisor could not be started: {0}")]
    Supervisor(#[from] ractor::SpawnErr),
}

/// The running component.
pub struct RunningFunctions {
    /// What instances share.
    pub runner: Arc<InstanceRunner>,
    /// The actors.
    pub crew: Arc<InstanceActors>,
    /// Guest threads.
    pub workers: usize,
    _ticker: EpochTicker,
    guests: Option<Runtime>,
}

impl Drop for RunningFunctions {
    fn drop(&mut self) {
        if let Some(guests) = self.guests.take() {
            // This may be a thread of a runtime, where waiting is forbidden.
            guests.shutdown_background();
        }
    }
}

impl Functions {
    /// Starts the component. Guests run on threads of their own; what they wait for runs on
    /// `setup.control`.
    pub fn start(setup: FunctionSetup) -> Result<Self, FunctionStartError> {
        Self::start_with(setup, |_| Ok(()))
    }

    /// Starts it with more imports than the host interface has.
    pub(super) fn start_with(
        setup: FunctionSetup,
        extend: impl Fn(&mut Linker<InstanceState>) -> wasmtime::Result<()>,
    ) -> Result<Self, FunctionStartError> {
        let FunctionSetup { options, dir, source, control, imports } = setup;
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
        // No other engine can create a shared memory.
        let threaded = options.threads.then(|| {
            let mut threaded = linker(&engine::build_for_threads()?)?;
            threads::imports::add_hooks(&mut threaded)?;
            Ok(threaded)
        });
        let threaded = threaded.transpose().map_err(failed)?;
        let others = threaded.iter().map(Linker::engine).chain([&engine]);
        let engines = warm.iter().map(|pool| &pool.engine).chain(others).cloned().collect();
        let meters = Arc::new(FunctionMetrics::register());
        let network = NodeNetwork::new(&options).map_err(FunctionStartError::Network)?;
        let count = InstanceCount::new(instances, engine::max_map_count());
        let folder = |error| FunctionStartError::Folder { dir: dir.clone(), error };
        let modules = ModuleLoader::open(ModuleLoaderSetup {
            engine: engine.clone(),
            linker: linker(&engine).map_err(failed)?,
            threaded,
            warm,
            dir: dir.clone(),
            cache: options.module_cache,
            compilers: Box::new(move || compilers(workers)),
            source,
            control: control.clone(),
            meters: meters.clone(),
        })
        .map_err(folder)?;
        let ticker =
            EpochTicker::start(engines, count.clone()).map_err(FunctionStartError::Thread)?;
        let guests = guest_runtime(workers).map_err(FunctionStartError::Thread)?;
        crate::telemetry::allocator::release_periodically(guests.handle(), &control);
        let crew = InstanceActors::start(guests.handle().clone())?;
        let runner = Arc::new(InstanceRunner {
            carriers: crew.carriers.clone(),
            modules,
            control,
            workers: guests.handle().clone(),
            gate: LongCallTurns::new(workers),
            budget: ByteBudget::new(memory_budget(&options)?),
            libraries: ByteBudget::new(MAX_ALL.into()),
            count,
            meters,
            network,
        });
        let running =
            RunningFunctions { runner, crew, workers, _ticker: ticker, guests: Some(guests) };
        Ok(Self { inner: Arc::new(running) })
    }
}

/// The engine of the warm pool, if this machine can have one.
fn warm_engine(instances: usize) -> Option<Engine> {
    if !engine::has_warm() {
        tracing::warn!("instances start slower: a warm pool needs PAGEMAP_SCAN, of Linux 6.7");
        return None;
    }
    let built = engine::build(PoolKind::Warm, instances.min(engine::WARM_SLOTS));
    built.inspect_err(|error| tracing::warn!(%error, "instances start slower: no warm pool")).ok()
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
            "vm.max_map_count allows fewer instances; raise it with sysctl"
        );
    }
    instances
}

/// The share of the node's memory that guests may take, in bytes.
fn memory_budget(options: &FunctionOptions) -> Result<u64, FunctionStartError> {
    let total = memory::total().map_err(FunctionStartError::Memory)?;
    Ok(total / 100 * u64::from(options.memory_percent.min(100)))
}

fn guest_runtime(workers: usize) -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name("faasm-guest")
        .global_queue_interval(QUEUE_INTERVAL)
        .on_thread_start(|| give_way(GUEST_NICE))
        .build()
}

fn compilers(workers: usize) -> Result<rayon::ThreadPool, rayon::ThreadPoolBuildError> {
    rayon::ThreadPoolBuilder::new()
        .num_threads(workers)
        .thread_name(|n| format!("faasm-compile-{n}"))
        .stack_size(COMPILER_STACK)
        .start_handler(|_| give_way(COMPILER_NICE))
        .panic_handler(|_| tracing::error!("a compiler thread failed on a module"))
        .build()
}

/// Lowers the priority of this thread; one that cannot keeps the priority it has.
fn give_way(nice: i32) {
    if let Err(error) = rustix::process::setpriority_process(None, nice) {
        tracing::warn!(%error, "a thread could not lower its priority");
    }
}
