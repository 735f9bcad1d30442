//! What the host knows of the instance that runs a call: the data of its store.

use std::any::Any;
use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use bytes::Bytes;
use tokio::runtime::Handle;
use wasmtime::{Memory, StoreContextMut, UpdateDeadline};

use super::ending::GuestStop;
use super::files::InstanceFiles;
use super::guest_clock::UserClock;
use super::job::{CallControl, CallDescription, CallHost, FunctionJob};
use super::libraries::LoadedLibraries;
use super::log::GuestLog;
use super::memory::budget::MemoryGrowth;
use super::memory::regions::InstanceRegions;
use super::network::guest::GuestNetwork;
use super::ranks::SeatedRank;
use super::resources::CallResources;
use super::runner::InstanceRunner;
use super::threads::GuestThread;
use super::turns::{ComputePace, LongCallPermit, LongCallTurns, SliceVerdict, WorkerClaim};
use super::views::ValueViews;
use crate::coop::yield_now;
use crate::errno::{CallError, Errno};
use crate::instance::host::wasi::WasiState;
use crate::quota::MappingPermit;
use crate::wire::function::{FunctionLimits, FunctionSettings};

/// The data of one instance's store. Like the guard of a lock it leads to the [`CallResources`]: without threads
/// always, and else within a host call, between [`InstanceState::hold`] and [`InstanceState::release`].
pub struct InstanceState {
    /// Chaining and slot accounting.
    pub host: Arc<dyn CallHost>,
    /// Its function, arguments and input.
    pub call: Arc<CallDescription>,
    /// How long it ran.
    pub control: Arc<CallControl>,
    /// The function's limits.
    pub limits: FunctionLimits,
    /// The instance's memory, once it is instantiated, unless threads share it.
    pub memory: Option<Memory>,
    /// What it loaded while it runs.
    pub libraries: LoadedLibraries,
    /// How many calls back into the guest there are, each within the one before.
    pub callbacks: u32,
    /// With threads, the mappings of the stacks that those have needed.
    pub(super) callback_stacks: Vec<MappingPermit>,
    /// Its clocks, once they were read.
    pub clock: OnceLock<UserClock>,
    /// The runtime that it runs on; the current one is that of its timers.
    pub workers: Handle,
    /// The control runtime, on which its host calls spawn tasks.
    pub control_runtime: Handle,
    /// Which thread it is, if its module has threads.
    pub thread: Option<GuestThread>,
    resources: Option<Box<CallResources>>,
    /// Ranks of its job on this node; 1 for a function.
    ranks_here: u32,
    pace: ComputePace,
    /// Made when the call becomes long-running.
    turns: Option<(Arc<LongCallPermit>, WorkerClaim)>,
    gate: Arc<LongCallTurns>,
}

/// Begins a variable of the environment among a call's arguments, which themselves never have it.
pub const VARIABLE: char = '\0';

impl InstanceState {
    /// For one call, which starts to run now with these files; `given`: what its job says to its environment.
    pub fn new(
        job: &mut FunctionJob,
        shared: &InstanceRunner,
        files: InstanceFiles,
        mut given: Vec<String>,
    ) -> Self {
        let call = &job.call;
        given.extend(
            call.args.iter().filter_map(|text| text.strip_prefix(VARIABLE)).map(str::to_owned),
        );
        let mut limits = call.entry.limits.clone();
        let places = shared.count.windows().clone();
        let kept = if job.rank.is_some() { limits.rank_log() } else { limits.log };
        if job.rank.is_some() {
            // Whoever follows the job reads all of it.
            limits.log = limits.log.max(FunctionLimits::RANK_PRINTS);
        }
        let (mpi, ranks_here) = job.rank.take().map(SeatedRank::apart).unzip();
        let resources = CallResources {
            typed: mpi.is_some().then_some(0),
            stdin: call.input.clone(),
            output: Bytes::new(),
            log: GuestLog::new(job.control.clone(), kept, limits.log),
            growth: MemoryGrowth::new(limits.memory, shared.budget.clone()),
            regions: InstanceRegions::default(),
            program_break: None,
            views: ValueViews::new(job.state.take(), call.call, call.key.user.clone(), places),
            primed: false,
            door: None,
            mpi,
            wasi: WasiState::new(files, call.entry.settings.clone(), given),
            folder: None,
            network: GuestNetwork::new(
                shared.network.clone(),
                call.entry.clone(),
                call.key.user.clone(),
            ),
            fetched: None,
            failed: BTreeSet::new(),
        };
        Self {
            host: job.host.clone(),
            call: call.clone(),
            control: job.control.clone(),
            limits,
            memory: None,
            libraries: LoadedLibraries::new(shared.modules.clone(), shared.libraries.clone()),
            callbacks: 0,
            callback_stacks: Vec::new(),
            clock: OnceLock::new(),
            workers: shared.workers.clone(),
            control_runtime: shared.control.clone(),
            thread: None,
            resources: Some(Box::new(resources)),
            ranks_here: ranks_here.unwrap_or(1),
            pace: ComputePace::default(),
            turns: None,
            gate: shared.gate.clone(),
        }
    }

    /// For another thread of the same call.
    pub(super) fn sibling(&self) -> Self {
        Self {
            host: self.host.clone(),
            call: self.call.clone(),
            control: self.control.clone(),
            limits: self.limits.clone(),
            memory: None,
            libraries: self.libraries.sibling(),
            callbacks: 0,
            callback_stacks: Vec::new(),
            clock: OnceLock::new(),
            workers: self.workers.clone(),
            control_runtime: self.control_runtime.clone(),
            thread: None,
            resources: None,
            ranks_here: self.ranks_here,
            pace: ComputePace::default(),
            turns: None,
            gate: self.gate.clone(),
        }
    }

    /// How many threads the function may run at once: as its job or its upload says, or else its share of the
    /// node's workers.
    pub(super) fn thread_count(&self) -> u32 {
        let of_job = self.wasi.given.iter().rev().find_map(|text| {
            text.strip_prefix(FunctionSettings::THREADS_VARIABLE)?.strip_prefix('=')?.parse().ok()
        });
        let workers = u32::try_from(self.gate.workers()).unwrap_or(u32::MAX);
        let count =
            match of_job.filter(|_| self.mpi.is_some()).unwrap_or(self.wasi.settings.threads) {
                0 => workers / self.ranks_here.max(1),
                given => given,
            };
        count.clamp(1, FunctionSettings::MAX_THREADS)
    }

    /// Takes the call's resources, unless it has them; another thread may have them for a moment.
    pub fn hold(&mut self) -> impl Future<Output = ()> {
        std::future::poll_fn(|context| {
            if let (None, Some(thread)) = (&self.resources, &self.thread) {
                self.resources = Some(std::task::ready!(thread.poll_resources(context.waker())));
            }
            Poll::Ready(())
        })
    }

    /// Leaves them to the call's other threads, if its module has threads.
    pub fn release(&mut self) {
        if let Some(thread) = &self.thread
            && let Some(resources) = self.resources.take()
        {
            thread.give(resources);
        }
    }

    /// What it is in an MPI job, and the runtime that it runs on, if it has no threads.
    pub fn lone_rank(&mut self) -> Option<(&mut (dyn Any + Send + Sync), &Handle)> {
        let resources = self.resources.as_mut().filter(|_| self.thread.is_none())?;
        Some((resources.mpi.as_deref_mut()?, &self.workers))
    }

    /// The arguments of `main`, after the function's name.
    pub fn args(&self) -> impl Iterator<Item = &str> {
        self.call.args.iter().map(String::as_str).filter(|text| !text.starts_with(VARIABLE))
    }

    /// The guest begins to wait: a long-running one gives its turn up meanwhile.
    pub fn begin_wait(&mut self) {
        if let Some((permit, claim)) = &mut self.turns {
            permit.release();
            claim.set(0);
        }
    }

    /// The wait is over.
    pub fn end_wait(&mut self) {
        self.pace.waited();
    }

    /// Adds to the log; past its limit the call is over.
    pub fn write_log(&mut self, text: &[u8]) -> Result<(), GuestStop> {
        let room = self.log.room();
        self.host.wrote(text.get(..room).unwrap_or(text));
        if self.log.append(text) {
            return Ok(());
        }
        let detail = format!(
            "the log passed the function's limit of {} bytes; its beginning is kept; raise the \
             limit at upload with --log",
            self.limits.log
        );
        Err(CallError::new(Errno::Limit, detail).into())
    }

    /// Notes in the log how a child failed, once, if there is room.
    pub fn note_failure(&mut self, child: u32) {
        let (Some(call), Ok(why)) = (self.host.child_id(child), self.host.error_text(child)) else {
            return;
        };
        let line = format!("faasm: the chained call {call} failed: {why}\n");
        if !why.is_empty() && line.len() <= self.log.room() && self.failed.insert(child) {
            self.note(&line);
        }
    }

    /// Adds a line of the host's to the log, if there is room.
    pub fn note(&mut self, line: &str) {
        if line.len() <= self.log.room() {
            self.host.wrote(line.as_bytes());
            self.log.append(line.as_bytes());
        }
    }

    /// At the end of a slice: who is next.
    pub fn slice_ended(cx: StoreContextMut<'_, Self>) -> wasmtime::Result<UpdateDeadline> {
        let mut cx = cx;
        let state = cx.data_mut();
        match state.pace.slice_ended() {
            SliceVerdict::Yield => {
                return Ok(UpdateDeadline::YieldCustom(1, Box::pin(yield_now())));
            }
            SliceVerdict::BecomesLong => state.host.long_running(),
            SliceVerdict::Queue => {}
        }
        let (permit, claim) = state
            .turns
            .get_or_insert_with(|| (Arc::default(), WorkerClaim::new(state.gate.clone(), 0)));
        claim.set(1);
        let next = permit.clone().next(state.gate.clone());
        Ok(UpdateDeadline::YieldCustom(1, Box::pin(next)))
    }
}

impl Deref for InstanceState {
    type Target = CallResources;

    fn deref(&self) -> &CallResources {
        self.resources.as_deref().unwrap_or_else(|| unreachable!("a host call holds them"))
    }
}

impl DerefMut for InstanceState {
    fn deref_mut(&mut self) -> &mut CallResources {
        self.resources.as_deref_mut().unwrap_or_else(|| unreachable!("a host call holds them"))
    }
}

impl Drop for InstanceState {
    fn drop(&mut self) {
        self.release();
    }
}
