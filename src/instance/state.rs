//! What the host knows of the instance that runs a call: the data of its store.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;
use wasmtime::{Memory, StoreContextMut, UpdateDeadline};

use super::ending::GuestStop;
use super::files::{InstanceFiles, RankFolder};
use super::job::{CallControl, CallDescription, CallHost, FunctionJob};
use super::libraries::LoadedLibraries;
use super::log::GuestLog;
use super::memory::budget::MemoryGrowth;
use super::memory::handle::MemoryHandle;
use super::memory::regions::InstanceRegions;
use super::network::guest::GuestNetwork;
use super::runner::InstanceRunner;
use super::turns::{ComputePace, LongCallPermit, LongCallTurns, SliceVerdict, yield_now};
use super::views::ValueViews;
use crate::errno::{CallError, Errno};
use crate::instance::host::mappings::ProgramBreak;
use crate::instance::host::wasi::WasiState;
use crate::wire::function::FunctionLimits;

/// The data of one instance's store.
pub struct InstanceState {
    /// Chaining and slot accounting.
    pub host: Arc<dyn CallHost>,
    /// Its function, arguments and input.
    pub call: Arc<CallDescription>,
    /// What is left to read of stdin, which begins as its input.
    pub stdin: Bytes,
    /// How many bytes came on stdin since, as long as a rank may hope for more.
    pub typed: Option<u64>,
    /// The last output written.
    pub output: Bytes,
    /// stdout and stderr.
    pub log: GuestLog,
    /// How long it ran.
    pub control: Arc<CallControl>,
    /// The function's limits.
    pub limits: FunctionLimits,
    /// Memory taken.
    pub growth: MemoryGrowth,
    /// The instance's memory, once it is instantiated.
    pub memory: Option<Memory>,
    /// What is mapped above the initial memory.
    pub regions: InstanceRegions,
    /// Its break, once it has asked for it.
    pub program_break: Option<ProgramBreak>,
    /// What it loaded while it runs.
    pub libraries: LoadedLibraries,
    /// What it has of the state.
    pub views: ValueViews,
    /// Whether the guest's libc has laid out its heap, so that the host may grow the memory.
    pub primed: bool,
    /// How many calls back into the guest there are, each within the one before.
    pub callbacks: u32,
    /// The memory as others see it, once something made it known to them.
    pub door: Option<Arc<MemoryHandle>>,
    /// What it is in an MPI job, for the part that serves those.
    pub mpi: Option<Box<dyn Any + Send + Sync>>,
    /// WASI.
    pub wasi: WasiState,
    /// The files of a rank that gives them back when it ends.
    pub folder: Option<RankFolder>,
    /// Its sockets.
    pub network: GuestNetwork,
    /// The output of a child that is being read piece by piece.
    pub fetched: Option<(u32, Bytes)>,
    /// Children of which the log says how they failed.
    failed: BTreeSet<u32>,
    /// The runtime that it runs on; the current one is that of its timers.
    pub workers: Handle,
    pace: ComputePace,
    /// Made when the call becomes long-running.
    permit: Option<Arc<LongCallPermit>>,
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
        Self {
            typed: job.rank.is_some().then_some(0),
            host: job.host.clone(),
            stdin: call.input.clone(),
            call: call.clone(),
            output: Bytes::new(),
            log: GuestLog::new(job.control.clone(), kept, limits.log),
            control: job.control.clone(),
            growth: MemoryGrowth::new(limits.memory, shared.budget.clone()),
            memory: None,
            regions: InstanceRegions::default(),
            program_break: None,
            libraries: LoadedLibraries::new(shared.modules.clone(), shared.libraries.clone()),
            views: ValueViews::new(job.state.take(), call.call, call.key.user.clone(), places),
            primed: false,
            callbacks: 0,
            door: None,
            mpi: job.rank.take(),
            wasi: WasiState::new(files, call.entry.settings.clone(), given),
            folder: None,
            network: GuestNetwork::new(
                shared.network.clone(),
                call.entry.clone(),
                call.key.user.clone(),
            ),
            fetched: None,
            failed: BTreeSet::new(),
            limits,
            workers: shared.workers.clone(),
            pace: ComputePace::default(),
            permit: None,
            gate: shared.gate.clone(),
        }
    }

    /// The arguments of `main`, after the function's name.
    pub fn args(&self) -> impl Iterator<Item = &str> {
        self.call.args.iter().map(String::as_str).filter(|text| !text.starts_with(VARIABLE))
    }

    /// The guest begins to wait: a long-running one gives its turn up meanwhile.
    pub fn begin_wait(&self) {
        if let Some(permit) = &self.permit {
            permit.release();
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
        let permit = state.permit.get_or_insert_default().clone();
        let next = permit.next(state.gate.clone());
        Ok(UpdateDeadline::YieldCustom(1, Box::pin(next)))
    }
}
