//! Running one call: load its module, make an instance, run it, and tell how it ended.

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

/// An instance with more memory than this, in bytes, is taken down on the control runtime's
/// blocking threads: giving a gibibyte back to the kernel takes some 50 ms.
const LARGE: u64 = 8 << 20;

/// What all instances share.
pub struct InstanceRunner {
    /// The modules.
    pub modules: Arc<ModuleLoader>,
    /// The control runtime: its timers serve the waits of guests.
    pub control: Handle,
    /// The runtime that guests run on.
    pub workers: Handle,
    /// Starts guests there.
    pub carriers: Arc<GuestCarriers>,
    /// Turns of long-running calls.
    pub gate: Arc<LongCallTurns>,
    /// Memory of all guests.
    pub budget: Arc<ByteBudget>,
    /// Libraries that instances loaded.
    pub libraries: Arc<ByteBudget>,
    /// Live instances.
    pub count: Arc<InstanceCount>,
    /// Where to count.
    pub meters: Arc<FunctionMetrics>,
    /// Sockets.
    pub network: Arc<NodeNetwork>,
}

/// What a call has got so far, which outlasts its future.
#[derive(Default)]
struct MadeForCall {
    instance: Option<WasmInstance>,
    threads: Option<ThreadedInstance>,
}

impl InstanceRunner {
    /// Runs a task to its outcome. When the future is dropped, or panics, the outcome is
    /// `FAASM_EFAILED`.
    ///
    /// Guest workers have no timers, so all of it is polled within the control
    /// runtime. That includes the delivery of the outcome, which may start other calls.
    pub async fn run(self: Arc<Self>, task: Box<JobTask>) {
        let mut run = std::pin::pin!(self.run_to_outcome(task));
        std::future::poll_fn(|cx| {
            let _timers = self.control.enter();
            run.as_mut().poll(cx)
        })
        .await;
    }

    async fn run_to_outcome(&self, mut task: Box<JobTask>) {
        let job = &mut task.job;
        let control = job.control.clone();
        let mut made = MadeForCall::default();
        // Boxed, since every future around it would have room for it, some twice; and a waiting
        // call should be small.
        let guest = Box::pin(self.drive(job, &mut made));
        let mut result = self.watch(&control, guest).await;
        // The slot is free before anyone hears of the end.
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
        // What its children left is given back before anyone hears of the end, too.
        let JobTask { job, delivery } = *task;
        drop(job);
        delivery.deliver(JobOutcome { result, output, log, times });
    }

    /// Ends an instance; gives what is left of it.
    async fn take_down(&self, mut cell: WasmInstance) -> LeftByInstance {
        let left = cell.take_left();
        if cell.memory() <= LARGE {
            drop(cell);
        } else if let Err(error) = self.control.spawn_blocking(move || drop(cell)).await {
            tracing::error!(%error, "a large instance was not taken down in order");
        }
        left
    }

    /// The same for a call with threads.
    async fn end_threads(&self, threads: ThreadedInstance) -> Result<LeftByInstance, CallError> {
        threads.stop().await;
        if threads.weight() <= LARGE {
            return Ok(threads.finish());
        }
        self.control.spawn_blocking(move || threads.finish()).await.map_err(|error| {
            CallError::new(Errno::Failed, format!("the call's output was lost: {error}"))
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
        // What few calls need is boxed: this future has room for all of it.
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

    /// A rank has the files of its job together with the others; without those it has what came with its input for
    /// itself, and gives it back.
    async fn rank(
        &self,
        job: &mut FunctionJob,
        manner: PathManner,
    ) -> Result<InstanceState, CallError> {
        let failed = |error: FileError| {
            let why = format!("the files that go with the job cannot be put in place: {error}");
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

    /// Polls a guest until its control says that it is to end. The future is dropped before this
    /// returns.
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
