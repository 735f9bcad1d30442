//! The context of an MPI call in progress: the calling instance, its rank and its memory.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use faasm_instance::host::{guest, heap, signals, waits};
use faasm_instance::memory::regions::RegionKind;
use faasm_instance::{
    CallbackArgument, CallbackValues, GuestStop, GuestThread, InstanceState, skip_busy_poll,
};
use faasm_util::coop::yield_now;
use wasmtime::{Caller, Extern, Ref};

use crate::api;
use crate::api::awaited::AwaitedMessages;
use crate::api::rank::MpiRank;
use crate::constants as c;
use crate::engine::{MatchPattern, RankEndpoint, RankRequest, ReceiveTarget};
use crate::error::{MpiError, Result};
use crate::handoff;
use crate::memory::RankMemory;
use crate::stop::GatedCall;

/// What the handler of an MPI call acts on.
pub struct CallContext<'a> {
    caller: Caller<'a, InstanceState>,
    /// Taken from the instance for the duration of the call, and returned to it while a callback or
    /// another guest thread runs.
    rank: Option<Box<MpiRank>>,
    memory: RankMemory,
    /// The name of the MPI function.
    function_name: &'static str,
    is_lp64: bool,
    /// Set in a job with checkpoints.
    pub(super) gated: Option<GatedCall>,
    /// The requests that the call had started before it was abandoned for a checkpoint.
    pub(super) resumed: Vec<Arc<RankRequest>>,
}

impl<'a> CallContext<'a> {
    /// Starts a call. A program that was not launched as a job becomes a singleton world.
    pub fn begin(
        mut caller: Caller<'a, InstanceState>,
        call: &'static str,
        is_lp64: bool,
    ) -> Result<Self> {
        let memory = RankMemory::new(heap::memory_handle(&mut caller)?);
        let mut rank = match caller.data_mut().mpi.take().map(|rank| rank.downcast::<MpiRank>()) {
            Some(Ok(rank)) => rank,
            _ => {
                let InstanceState { control, control_runtime, .. } = caller.data();
                Box::new(MpiRank::new(RankEndpoint::singleton(control, control_runtime.clone())))
            }
        };
        rank.handoff.on_call_start();
        caller.data_mut().inspection.operation.function = Some(call);
        Ok(Self {
            caller,
            rank: Some(rank),
            memory,
            function_name: call,
            is_lp64,
            gated: None,
            resumed: Vec::new(),
        })
    }

    /// Finishes the call and returns the rank to the instance.
    pub fn end(mut self) -> Caller<'a, InstanceState> {
        if let Some(rank) = &mut self.rank {
            rank.handoff.on_call_end(&self.caller.data().workers);
        }
        if let Some(call) = self.gated.take() {
            self.leave_gate(call);
        }
        self.restore_rank();
        self.caller
    }

    /// Returns the calling rank.
    pub fn rank(&mut self) -> &mut MpiRank {
        self.rank.as_mut().expect("the context holds the rank while a handler runs")
    }

    /// Returns the name of the MPI function, including any `_c` suffix.
    pub fn function_name(&self) -> &'static str {
        self.function_name
    }

    pub fn memory(&self) -> &RankMemory {
        &self.memory
    }

    /// Whether the `MPI_Aint`s and pointers that this call reads and writes have 8 bytes. It is false
    /// in every function that has [no such values](crate::abi::AbiFunction::has_lp64_form).
    pub fn is_lp64(&self) -> bool {
        self.is_lp64
    }

    /// The size of a pointer in the program's memory.
    pub fn pointer_bytes(&self) -> u32 {
        if self.is_lp64 { 8 } else { 4 }
    }

    /// The value of an argument that is a pointer which MPI only stores.
    pub fn opaque_pointer(&self, argument: i64) -> u64 {
        if self.is_lp64 { argument.cast_unsigned() } else { (argument as u32).into() }
    }

    pub fn write_pointer(&self, at: u32, value: impl Into<u64>) -> Result<()> {
        let value = value.into().cast_signed();
        if self.is_lp64 {
            self.memory.write_i64(at, value)
        } else {
            self.memory.write_i32(at, value as i32)
        }
    }

    /// Polls a future once, then busy-polls it if that is allowed. Returns `None` if it is still
    /// pending.
    pub fn busy_poll<F: Future>(&self, future: F) -> Option<F::Output> {
        let mut future = std::pin::pin!(future);
        let mut poll_once = || future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        match (poll_once(), &self.rank) {
            (Poll::Ready(done), _) => Some(done),
            (Poll::Pending, Some(rank)) if self.can_busy_poll(rank) => {
                handoff::offer_woken_rank(&self.caller.data().workers);
                rank.endpoint.busy_poll(poll_once)
            }
            (Poll::Pending, _) => None,
        }
    }

    /// Busy-polls a condition that does not depend on the rank's inbox, if that is allowed. Returns
    /// whether it was met.
    pub fn busy_poll_until(&self, done: impl FnMut() -> bool) -> bool {
        let Some(rank) = self.rank.as_ref().filter(|rank| self.can_busy_poll(rank)) else {
            return false;
        };
        handoff::offer_woken_rank(&self.caller.data().workers);
        rank.endpoint.busy_poll_until(done)
    }

    /// A thread that busy-polls holds the rank and its worker, so it may do so only if no other
    /// thread can need either.
    fn can_busy_poll(&self, rank: &MpiRank) -> bool {
        let is_free = self.caller.data().thread.as_ref().is_none_or(|thread| {
            match rank.env.thread_level == c::MPI_THREAD_MULTIPLE || rank.env.sessions.has_any() {
                true => thread.is_alone(),
                false => !thread.has_ready_sibling(),
            }
        });
        is_free && rank.endpoint.can_busy_poll()
    }

    /// Returns the id of the calling thread, or `None` in a program without threads.
    pub fn thread(&self) -> Option<u32> {
        self.caller.data().thread.as_ref().map(|thread| thread.id)
    }

    /// Starts a blocking receive, and busy-polls for its message if that is allowed.
    pub fn receive_polling(
        &mut self,
        pattern: MatchPattern,
        target: ReceiveTarget,
    ) -> Arc<RankRequest> {
        let endpoint = self.rank().endpoint.clone();
        if !self.rank.as_ref().is_some_and(|rank| self.can_busy_poll(rank)) {
            return endpoint.receive(pattern, target);
        }
        handoff::offer_woken_rank(&self.caller.data().workers);
        endpoint.receive_polling(pattern, target)
    }

    /// Names the requests for which the call is about to wait, for the stack of its rank.
    pub fn set_awaited<'r>(&mut self, requests: impl IntoIterator<Item = &'r Arc<RankRequest>>) {
        if let Some(messages) = AwaitedMessages::of(requests) {
            self.caller.data_mut().inspection.operation.awaited = Some(messages);
        }
    }

    /// Waits for a future: busy-polls first, then suspends the call and releases its run permit.
    pub async fn wait<F: Future + Send>(&mut self, future: F) -> F::Output
    where
        F::Output: Send,
    {
        let mut future = std::pin::pin!(future);
        if let Some(done) = self.busy_poll(future.as_mut()) {
            return done;
        }
        self.hand_off_worker();
        let (queue, waiters) = match &self.rank {
            Some(rank) if rank.coll.queue.is_used() && self.caller.data().callback_depth <= 1 => {
                (rank.coll.queue.clone(), rank.coll.waiters.clone())
            }
            _ => return self.suspend_handling_signals(future).await,
        };
        // While waiting, run the user-defined operations that collectives request.
        loop {
            let either = std::future::poll_fn(|context| match future.as_mut().poll(context) {
                Poll::Ready(done) => Poll::Ready(Ok(done)),
                Poll::Pending => waiters.poll(&queue, context).map(Err),
            });
            match self.suspend_handling_signals(either).await {
                Ok(done) => return done,
                Err(task) => api::user_ops::apply_queued_op(self, task).await,
            }
        }
    }

    async fn suspend_handling_signals<F: Future + Send>(&mut self, future: F) -> F::Output
    where
        F::Output: Send,
    {
        let mut future = std::pin::pin!(future);
        let call = signals::watched_call(self.caller.data());
        loop {
            let either = std::future::poll_fn(|task| match (future.as_mut().poll(task), &call) {
                (Poll::Pending, Some(call)) => call.signals.poll_pending(task).map(|()| None),
                (polled, _) => polled.map(Some),
            });
            match self.suspend(either).await {
                Some(done) => return done,
                None => Box::pin(self.run_signal_handlers()).await,
            }
        }
    }

    /// A wait cannot be abandoned, so a rank that exits meanwhile aborts its job, as it would anyway.
    async fn run_signal_handlers(&mut self) {
        self.restore_rank();
        let handled = signals::run_handlers(&mut self.caller).await;
        self.take_rank();
        let Err(error) = handled else { return };
        let rank = self.rank().endpoint.rank();
        let (code, reason) = match error.downcast_ref() {
            Some(GuestStop::Exit(code)) => (
                if *code == 0 { 1 } else { *code },
                format!("rank {rank} exited with code {code} on a signal"),
            ),
            _ => (1, format!("a signal handler of rank {rank} failed: {error:#}")),
        };
        self.rank().endpoint.abort(code, &reason);
        self.rank().coll.fatal_error = Some(MpiError::Terminate(error));
    }

    /// Waits without busy-polling, and records which MPI function the rank is blocked in.
    async fn suspend<F: Future + Send>(&mut self, future: F) -> F::Output
    where
        F::Output: Send,
    {
        self.set_blocked_call(Some(self.function_name));
        // A callback has cleared this if it has called the host.
        self.caller.data_mut().inspection.operation.function = Some(self.function_name);
        let has_threads = self.thread().is_some();
        if has_threads {
            self.restore_rank();
        }
        // A call on a file usually waits for the storage, which needs no help from a parked rank.
        let call = self.gated.as_ref().filter(|_| !self.function_name.starts_with("MPI_File_"));
        let mut future = std::pin::pin!(future);
        let observed = std::future::poll_fn(|task| match call {
            Some(call) => call.while_awake(|| future.as_mut().poll(task)),
            None => future.as_mut().poll(task),
        });
        let done = waits::block(&mut self.caller, observed).await;
        if has_threads {
            self.take_rank();
        }
        self.set_blocked_call(None);
        done
    }

    /// Lets other ranks and threads run after a test or probe has found nothing.
    pub async fn yield_after_miss(&mut self) {
        self.note_miss();
        let has_threads = self.thread().is_some();
        let rank = self.rank();
        if !has_threads {
            return rank.polling.on_miss(&rank.endpoint).await;
        }
        rank.polling.make_progress(&rank.endpoint);
        self.restore_rank();
        self.caller.data_mut().release_resources();
        yield_now().await;
        self.caller.data_mut().acquire_resources().await;
        self.take_rank();
    }

    /// Prepares to sleep. A rank that this one woke runs next on this worker, unless another thread
    /// of this rank will continue here.
    fn hand_off_worker(&self) {
        // Ranks of a single-node job sleep when they share a core, so that they end up sharing a
        // worker too.
        if self.rank.as_ref().is_some_and(|rank| !rank.endpoint.is_distributed()) {
            skip_busy_poll();
        }
        let state = self.caller.data();
        match state.thread.as_ref().is_none_or(GuestThread::is_alone) {
            true => handoff::keep_woken_rank(),
            false => handoff::offer_woken_rank(&state.workers),
        }
    }

    fn set_blocked_call(&self, call: Option<&'static str>) {
        if let Some(rank) = &self.rank {
            rank.endpoint.set_blocked_call(call);
        }
    }

    /// Calls a guest function by its index in the function table. The callback may itself call MPI.
    /// Set `returns_int` if it has a result.
    pub async fn call_guest(
        &mut self,
        function: u32,
        args: &[CallbackArgument],
        returns_int: bool,
    ) -> Result<Option<i32>> {
        let table = guest::export(&mut self.caller, "__indirect_function_table");
        let found = match table {
            Some(Extern::Table(table)) => table.get(&mut self.caller, u64::from(function)),
            _ => {
                let reason = "failed to run a callback: the module does not export its function \
                           table; link it with --export-table, as faasm-mpicc does";
                return Err(terminate_rank(reason));
            }
        };
        let Some(Ref::Func(Some(function))) = found else {
            let reason = "failed to run a callback: the pointer is not a function of the module";
            return Err(terminate_rank(reason));
        };
        let mut values = CallbackValues::new(&function.ty(&self.caller), args, returns_int)
            .map_err(|error| terminate_rank(&format!("failed to run a callback: {error}")))?;
        self.restore_rank();
        let CallbackValues { args, results } = &mut values;
        let called = heap::call_back_any(&mut self.caller, &function, args, results).await;
        self.take_rank();
        called?;
        Ok(returns_int.then(|| values.int_result()))
    }

    /// Allocates guest memory. Returns `None` if the guest is out of memory.
    pub async fn malloc(&mut self, len: u32) -> Result<Option<u32>> {
        self.restore_rank();
        let allocated = heap::malloc(&mut self.caller, len).await;
        self.take_rank();
        match allocated? {
            Ok(0) => Ok(None),
            Ok(pointer) => Ok(Some(pointer)),
            Err(_) => {
                let reason = "failed to allocate guest memory: the module does not export `malloc`; \
                           link it with --export=malloc, as faasm-mpicc does";
                Err(terminate_rank(reason))
            }
        }
    }

    /// Frees memory that [`Self::malloc`] returned.
    pub async fn free(&mut self, pointer: u32) -> Result<()> {
        self.restore_rank();
        let freed = heap::free(&mut self.caller, pointer).await;
        self.take_rank();
        Ok(freed?)
    }

    /// Maps a region into guest memory and returns its address, or `None` if it does not fit.
    pub async fn map_region(&mut self, bytes: u64, kind: RegionKind) -> Result<Option<u32>> {
        self.restore_rank();
        let mapped = heap::map(&mut self.caller, bytes, kind).await;
        self.take_rank();
        Ok(mapped?.ok())
    }

    /// Returns the instance's state, which has its log, name and arguments.
    pub fn state(&mut self) -> &mut InstanceState {
        self.caller.data_mut()
    }

    /// Reads the name of a communicator, datatype or window. MPI truncates one that is too long.
    pub fn read_object_name(&self, at: u32) -> Result<Vec<u8>> {
        let max = c::MPI_MAX_OBJECT_NAME.cast_unsigned() as usize - 1;
        match self.memory.read_string(at, max)? {
            Some(name) => Ok(name),
            None => self.memory.read_vec(u64::from(at), max),
        }
    }

    /// Writes a NUL-terminated string to a buffer of `capacity` bytes at `at`, and its length
    /// without the NUL to `len_at`.
    pub fn write_string_with_len(
        &self,
        at: u32,
        len_at: u32,
        text: &[u8],
        capacity: i32,
    ) -> Result<()> {
        let capacity = usize::try_from(capacity).unwrap_or(0);
        let len = text.len().min(capacity.saturating_sub(1));
        self.memory.write_string(at, text, capacity)?;
        self.memory.write_i32(len_at, i32::try_from(len).unwrap_or(0))
    }

    /// Aborts the job with this exit code, and writes the reason to the rank's log.
    pub fn abort(&mut self, code: i32, reason: &str) -> MpiError {
        let line = format!("{reason}\n");
        self.rank().endpoint.abort(code, reason);
        match self.state().write_log(line.as_bytes()) {
            Ok(()) => Self::exit(code),
            Err(stop) => MpiError::Terminate(wasmtime::Error::new(stop)),
        }
    }

    /// Returns an error that makes the rank exit with this code.
    pub fn exit(code: i32) -> MpiError {
        MpiError::Terminate(wasmtime::Error::new(GuestStop::Exit(code)))
    }

    fn restore_rank(&mut self) {
        if let Some(rank) = self.rank.take() {
            self.caller.data_mut().mpi = Some(rank);
        }
    }

    fn take_rank(&mut self) {
        let rank = self.caller.data_mut().mpi.take().map(|rank| rank.downcast::<MpiRank>());
        if let Some(Ok(rank)) = rank {
            self.rank = Some(rank);
        }
        // The guest's memory may have grown in the meantime.
        drop(heap::memory_handle(&mut self.caller));
    }
}

/// Returns an error that terminates the rank for this reason.
pub fn terminate_rank(reason: &str) -> MpiError {
    let detail = faasm_types::errno::CallError::new(faasm_types::errno::Errno::Failed, reason);
    MpiError::Terminate(wasmtime::Error::new(GuestStop::Fail(detail)))
}
