//! Runs one call: loads its module, creates an instance, executes it and delivers the outcome.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use tokio::runtime::Handle;

use super::ModuleError;
use super::carrier::GuestCarriers;
use super::count::InstanceCount;
use super::delivery::JobTask;
use super::files::{self, FileSource, FileSpace, InstanceFiles, PathManner, RankFolder};
use super::job::{CallControl, FunctionJob, JobOutcome};
use super::left::LeftByInstance;
use super::loader::ModuleLoader;
use super::metrics::FunctionMetrics;
use super::module::{ModuleImports, ReadyModule};
use super::network::NodeNetwork;
use super::state::InstanceState;
use super::threads::ThreadedInstance;
use super::turns::LongCallTurns;
use super::wasm_instance::WasmInstance;
use crate::budget::ByteBudget;
use crate::clock::now_us;
use crate::errno::{CallError, Errno};
use crate::files::FileError;
use crate::id::BlobHash;
use crate::wire::calls::CallTimes;

/// An instance with more memory than this is dropped on the control runtime's blocking threads,
/// because returning a gibibyte to the kernel takes about 50 ms.
const LARGE: u64 = 8 << 20;

/// The services that all instances share.
pub struct InstanceRunner {
    pub modules: Arc<ModuleLoader>,
    /// The control runtime, which provides the timers for guests.
    pub control: Handle,
    /// The runtime that guests run on.
    pub workers: Handle,
    pub carriers: Arc<GuestCarriers>,
    pub gate: Arc<LongCallTurns>,
    /// The node's budget for guest memory.
    pub budget: Arc<ByteBudget>,
    /// The node's budget for the number of loaded libraries.
    pub libraries: Arc<ByteBudget>,
    pub count: Arc<InstanceCount>,
    pub meters: Arc<FunctionMetrics>,
    pub network: Arc<NodeNetwork>,
}

/// The instances of a call, which must outlive its future so that they can be torn down.
#[derive(Default)]
struct MadeForCall {
    instance: Option<WasmInstance>,
    threads: Option<ThreadedInstance>,
}

impl InstanceRunner {
    /// Runs a task and delivers its outcome, which is `FAASM_EFAILED` if the future is dropped or
    /// panics.
    ///
    /// Guest workers have no timers, so the future is polled in the context of the control runtime.
    /// That includes the delivery of the outcome, which may start other calls.
    pub async fn run(self: Arc<Self>, running: Box<JobTask>) {
        let mut run = std::pin::pin!(self.run_to_outcome(running));
        std::future::poll_fn(|cx| {
            let _timers = self.control.enter();
            run.as_mut().poll(cx)
        })
        .await;
    }

    async fn run_to_outcome(&self, mut running: Box<JobTask>) {
        let job = &mut running.job;
        let control = job.control.clone();
        let mut made = MadeForCall::default();
        // Boxed to keep a blocked call small: every enclosing future would reserve space for this
        // one, some of them twice.
        let guest = Box::pin(self.drive(job, &mut made));
        let mut result = self.watch(&control, guest).await;
        // Free the pool slot before reporting the outcome.
        let mut left = match (made.instance, made.threads) {
            (Some(cell), _) => self.take_down(cell).await,
            (_, Some(threads)) => {
                Box::pin(self.end_threads(threads)).await.unwrap_or_else(|error| {
                    result = Err(error);
                    LeftByInstance::default()
                })
            }
            (None, None) => LeftByInstance::default(),
        };
        if let Err(error) = left.keep(&job.host, &self.control).await {
            result = result.and(Err(error));
        }
        let LeftByInstance { output, log, .. } = left;
        let ended_us = now_us();
        let started_us = match control.started_us() {
            0 => ended_us,
            started => started,
        };
        self.meters.ended(&result);
        let times = CallTimes { accepted_us: 0, started_us, ended_us };
        // Likewise, release what the call's children left behind.
        let JobTask { job, delivery } = *running;
        drop(job);
        delivery.deliver(JobOutcome { result, output, log, times });
    }

    /// Drops an instance and returns its outputs.
    async fn take_down(&self, mut cell: WasmInstance) -> LeftByInstance {
        let left = cell.take_left();
        if cell.memory() <= LARGE {
            drop(cell);
        } else if let Err(error) = self.control.spawn_blocking(move || drop(cell)).await {
            tracing::error!(%error, "failed to tear down a large instance");
        }
        left
    }

    /// Stops and drops the threads of a call, and returns its outputs.
    async fn end_threads(&self, threads: ThreadedInstance) -> Result<LeftByInstance, CallError> {
        threads.stop().await;
        if threads.weight() <= LARGE {
            return Ok(threads.finish());
        }
        self.control.spawn_blocking(move || threads.finish()).await.map_err(|error| {
            CallError::new(Errno::Failed, format!("failed to collect the call's output: {error}"))
        })
    }

    async fn drive(&self, job: &mut FunctionJob, made: &mut MadeForCall) -> Result<u8, CallError> {
        let module = self.module(job.call.entry.wasm).await?;
        job.control.set_started_us(now_us());
        job.host.started();
        let timed = self.meters.started().then(Instant::now);
        let manner = match (module.exports.names_whole_paths, job.rank.is_some()) {
            (true, _) => PathManner::Whole,
            (false, true) => PathManner::Either,
            (false, false) => PathManner::Confined,
        };
        // Rare paths are boxed, so that they do not enlarge this future.
        let state = match job.rank.is_some() {
            true => Box::pin(self.rank(job, manner)).await?,
            false => self.function(job, manner),
        };
        if let ModuleImports::Threaded(_, memory) = &module.imports {
            let started = ThreadedInstance::start(self, (module.clone(), memory.clone()), state)?;
            return Box::pin(made.threads.insert(started).run()).await;
        }
        let (module, warm) = module.next();
        let cell = made.instance.insert(WasmInstance::new(module.clone(), warm, state));
        let instance = cell.instantiate().await?;
        if let Some(begun) = timed {
            self.meters.instantiated(begun.elapsed());
        }
        cell.run(&module, instance, job.call.start).await
    }

    fn function(&self, job: &mut FunctionJob, manner: PathManner) -> InstanceState {
        let files = InstanceFiles::Unused(FileSource {
            trees: job.files.take(),
            user: job.call.key.user.clone(),
            directory: job.call.entry.settings.directory.clone(),
            budget: self.budget.clone(),
            manner,
        });
        InstanceState::new(job, self, files, Vec::new())
    }

    /// A rank mounts its job's shared file tree. Without one, it gets a private copy of the files
    /// in its input, and returns them with its output.
    async fn rank(
        &self,
        job: &mut FunctionJob,
        manner: PathManner,
    ) -> Result<InstanceState, CallError> {
        let failed = |error: FileError| {
            let why = format!("failed to set up the job's files: {error}");
            CallError::new(Errno::Failed, why)
        };
        if let Some(tree) = job.job_tree.take() {
            let how = (manner, &self.budget);
            let found = files::shared(&mut Arc::make_mut(&mut job.call).input, tree, how)
                .await
                .map_err(failed)?;
            if let Some((space, given)) = found {
                return Ok(InstanceState::new(job, self, InstanceFiles::Ready(space), given));
            }
        }
        let (folder, given) = RankFolder::of(&mut Arc::make_mut(&mut job.call).input, &self.budget)
            .await
            .map_err(failed)?;
        let files = InstanceFiles::Ready(FileSpace::new(folder.folder.clone(), manner));
        let mut state = InstanceState::new(job, self, files, given);
        state.folder = Some((folder, state.limits.output));
        Ok(state)
    }

    async fn module(&self, wasm: BlobHash) -> Result<Arc<ReadyModule>, CallError> {
        if let Some(ready) = self.modules.ready(&wasm) {
            return Ok(ready);
        }
        let loaded = self.modules.load(wasm, None).await;
        loaded.map_err(|error| match &error {
            ModuleError::Invalid(_) => CallError::new(Errno::Failed, error.to_string()),
            ModuleError::Unavailable(_) => CallError::new(Errno::Unavailable, error.to_string()),
        })
    }

    /// Polls a guest until it completes or `control` terminates it. The future is dropped before
    /// this returns.
    async fn watch(
        &self,
        control: &CallControl,
        mut guest: Pin<Box<impl Future<Output = Result<u8, CallError>>>>,
    ) -> Result<u8, CallError> {
        std::future::poll_fn(move |cx| match control.poll_ended(cx) {
            Some(reason) => Poll::Ready(Err(control.error(reason))),
            None => control.runs(|| guest.as_mut().poll(cx)),
        })
        .await
    }
}
