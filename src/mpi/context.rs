//! The context of an MPI call in progress: the calling instance, its rank and its memory.

use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use wasmtime::{Caller, Extern, Ref, Val};

use super::api;
use super::constants as c;
use super::engine::{MatchPattern, RankEndpoint, RankRequest, SendTarget};
use super::error::{MpiError, Result};
use super::memory::RankMemory;
use super::rank::MpiRank;
use super::turns;
use crate::coop::yield_now;
use crate::instance::host::{guest, heap, waits};
use crate::instance::{GuestStop, GuestThread, InstanceState, SeatedRank, do_not_linger};

/// An upper bound on the number of arguments of an MPI function.
const MOST: usize = 16;

/// The arguments of a call, each widened to 64 bits.
#[derive(Debug, Clone, Copy)]
pub struct CallArguments {
    values: [i64; MOST],
    /// Whether this is the large-count variant, whose counts and count arrays are `MPI_Count`.
    pub large: bool,
    /// The function's name, including any `_c` suffix.
    pub name: &'static str,
}

impl CallArguments {
    pub fn new(name: &'static str, large: bool, given: impl Iterator<Item = i64>) -> Self {
        let mut values = [0; MOST];
        values.iter_mut().zip(given).for_each(|(place, value)| *place = value);
        Self { values, large, name }
    }

    /// Returns an `int`, `MPI_Count`, `MPI_Aint` or `MPI_Offset` argument.
    pub fn int(&self, at: usize) -> i64 {
        self.values[at]
    }

    /// Returns an `int` or handle argument.
    #[allow(clippy::cast_possible_truncation, reason = "the program passed 32 bits")]
    pub fn i32(&self, at: usize) -> i32 {
        self.int(at) as i32
    }

    /// Returns a pointer argument.
    pub fn ptr(&self, at: usize) -> u32 {
        self.i32(at).cast_unsigned()
    }
}

/// What the handler of an MPI call acts on.
pub struct CallContext<'a> {
    caller: Caller<'a, InstanceState>,
    /// Taken from the instance for the duration of the call, and returned to it while a callback or
    /// another guest thread runs.
    rank: Option<Box<MpiRank>>,
    memory: RankMemory,
    /// The name of the MPI function.
    call: &'static str,
}

impl<'a> CallContext<'a> {
    /// Starts a call. A program that was not launched as a job becomes a singleton world.
    pub fn begin(mut caller: Caller<'a, InstanceState>, call: &'static str) -> Result<Self> {
        let memory = RankMemory::new(heap::door(&mut caller)?);
        let mut rank = match caller.data_mut().mpi.take().map(|rank| rank.downcast::<MpiRank>()) {
            Some(Ok(rank)) => rank,
            _ => {
                let InstanceState { control, control_runtime, .. } = caller.data();
                Box::new(MpiRank::new(RankEndpoint::alone(control, control_runtime.clone())))
            }
        };
        rank.turn.begins();
        Ok(Self { caller, rank: Some(rank), memory, call })
    }

    /// Finishes the call and returns the rank to the instance.
    pub fn end(mut self) -> Caller<'a, InstanceState> {
        if let Some(rank) = &mut self.rank {
            rank.turn.ends(&self.caller.data().workers);
        }
        self.put_back();
        self.caller
    }

    /// Returns the calling rank.
    pub fn rank(&mut self) -> &mut MpiRank {
        self.rank.as_mut().expect("the context holds the rank while a handler runs")
    }

    pub fn memory(&self) -> &RankMemory {
        &self.memory
    }

    /// Polls a future once, then busy-polls it if that is allowed. Returns `None` if it is still
    /// pending.
    pub fn spin<F: Future>(&self, what: F) -> Option<F::Output> {
        let mut what = std::pin::pin!(what);
        let mut look = || what.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        match (look(), &self.rank) {
            (Poll::Ready(done), _) => Some(done),
            (Poll::Pending, Some(rank)) if self.may_spin(rank) => {
                turns::offer(&self.caller.data().workers);
                rank.endpoint.spin(look)
            }
            (Poll::Pending, _) => None,
        }
    }

    /// A thread that busy-polls holds the rank and its worker, so it may do so only if no other
    /// thread can need either.
    fn may_spin(&self, rank: &MpiRank) -> bool {
        let is_free = self.caller.data().thread.as_ref().is_none_or(|thread| {
            match rank.env.threads == c::MPI_THREAD_MULTIPLE || rank.env.sessions.any() {
                true => thread.is_alone(),
                false => !thread.is_in_the_way(),
            }
        });
        is_free && rank.endpoint.may_spin()
    }

    /// Returns the id of the calling thread, or `None` in a program without threads.
    pub fn thread(&self) -> Option<u32> {
        self.caller.data().thread.as_ref().map(|thread| thread.id)
    }

    /// Starts a blocking receive, and busy-polls for its message if that is allowed.
    pub fn expect(&mut self, pattern: MatchPattern, target: SendTarget) -> Arc<RankRequest> {
        let endpoint = self.rank().endpoint.clone();
        if !self.rank.as_ref().is_some_and(|rank| self.may_spin(rank)) {
            return endpoint.receive(pattern, target);
        }
        turns::offer(&self.caller.data().workers);
        endpoint.expect(pattern, target)
    }

    /// Waits for a future: busy-polls first, then suspends the call and releases its run permit.
    pub async fn wait<F: Future + Send>(&mut self, what: F) -> F::Output
    where
        F::Output: Send,
    {
        let mut what = std::pin::pin!(what);
        if let Some(done) = self.spin(what.as_mut()) {
            return done;
        }
        self.gives_way();
        let (queue, waiters) = match &self.rank {
            Some(rank) if rank.coll.queue.is_used() && self.caller.data().callbacks <= 1 => {
                (rank.coll.queue.clone(), rank.coll.waiters.clone())
            }
            _ => return self.away(what).await,
        };
        // While waiting, run the user-defined operations that collectives request.
        loop {
            let either = std::future::poll_fn(|context| match what.as_mut().poll(context) {
                Poll::Ready(done) => Poll::Ready(Ok(done)),
                Poll::Pending => waiters.poll(&queue, context).map(Err),
            });
            match self.away(either).await {
                Ok(done) => return done,
                Err(job) => api::coll::serve_job(self, job).await,
            }
        }
    }

    /// Waits without busy-polling, and records which MPI function the rank is blocked in.
    async fn away<F: Future + Send>(&mut self, what: F) -> F::Output
    where
        F::Output: Send,
    {
        self.says_where(Some(self.call));
        let has_threads = self.thread().is_some();
        if has_threads {
            self.put_back();
        }
        let done = waits::away(&mut self.caller, what).await;
        if has_threads {
            self.take();
        }
        self.says_where(None);
        done
    }

    /// Lets other ranks and threads run after a test or probe has found nothing.
    pub async fn tested_in_vain(&mut self) {
        let has_threads = self.thread().is_some();
        let rank = self.rank();
        if !has_threads {
            return rank.polling.in_vain(&rank.endpoint).await;
        }
        rank.polling.listen(&rank.endpoint);
        self.put_back();
        self.caller.data_mut().release();
        yield_now().await;
        self.caller.data_mut().hold().await;
        self.take();
    }

    /// Prepares to sleep. A rank that this one woke runs next on this worker, unless another thread
    /// of this rank will continue here.
    fn gives_way(&self) {
        // Ranks of a single-node job sleep when they share a core, so that they end up sharing a
        // worker too.
        if self.rank.as_ref().is_some_and(|rank| !rank.endpoint.is_spread()) {
            do_not_linger();
        }
        let state = self.caller.data();
        match state.thread.as_ref().is_none_or(GuestThread::is_alone) {
            true => turns::gives_way(),
            false => turns::offer(&state.workers),
        }
    }

    fn says_where(&self, call: Option<&'static str>) {
        if let Some(rank) = &self.rank {
            rank.endpoint.waits_in(call);
        }
    }

    /// Calls a guest function by its index in the function table. The callback may itself call MPI.
    /// Set `returns_int` if it has a result.
    pub async fn call(&mut self, function: u32, args: &[Val], result: bool) -> Result<Option<i32>> {
        let table = guest::export(&mut self.caller, "__indirect_function_table");
        let found = match table {
            Some(Extern::Table(table)) => table.get(&mut self.caller, u64::from(function)),
            _ => {
                let why = "failed to run a callback: the module does not export its function \
                           table; link it with --export-table, as faasm-mpicc does";
                return Err(end(why));
            }
        };
        let Some(Ref::Func(Some(function))) = found else {
            return Err(end(
                "failed to run a callback: the pointer is not a function of the module",
            ));
        };
        self.put_back();
        let (args, fits) = fitted(args, function.ty(&self.caller).params().len());
        if !fits {
            self.take();
            return Err(end("failed to run a callback: the function has the wrong signature"));
        }
        let mut results = [Val::I32(0)];
        let results = if result { &mut results[..] } else { &mut [] };
        let called = heap::call_back_any(&mut self.caller, &function, &args, results).await;
        self.take();
        called?;
        Ok(results.first().and_then(Val::i32))
    }

    /// Allocates guest memory. Returns `None` if the guest is out of memory.
    pub async fn malloc(&mut self, len: u32) -> Result<Option<u32>> {
        self.put_back();
        let made = heap::malloc(&mut self.caller, len).await;
        self.take();
        match made? {
            Ok(0) => Ok(None),
            Ok(pointer) => Ok(Some(pointer)),
            Err(_) => {
                let why = "failed to allocate guest memory: the module does not export `malloc`; \
                           link it with --export=malloc, as faasm-mpicc does";
                Err(end(why))
            }
        }
    }

    /// Frees memory that [`Self::malloc`] returned.
    pub async fn free(&mut self, pointer: u32) -> Result<()> {
        self.put_back();
        let freed = heap::free(&mut self.caller, pointer).await;
        self.take();
        Ok(freed?)
    }

    /// Returns the instance's state, which has its log, name and arguments.
    pub fn state(&mut self) -> &mut InstanceState {
        self.caller.data_mut()
    }

    /// Writes a NUL-terminated string to a buffer of `capacity` bytes at `at`, and its length
    /// without the NUL to `len_at`.
    pub fn write_text(&self, at: u32, len_at: u32, text: &[u8], most: i32) -> Result<()> {
        let most = usize::try_from(most).unwrap_or(0);
        let len = text.len().min(most.saturating_sub(1));
        self.memory.write_string(at, text, most)?;
        self.memory.write_i32(len_at, i32::try_from(len).unwrap_or(0))
    }

    /// Aborts the job with this exit code, and writes the reason to the rank's log.
    pub fn abort(&mut self, code: i32, why: &str) -> MpiError {
        let line = format!("{why}\n");
        self.rank().endpoint.abort(code, why);
        match self.state().write_log(line.as_bytes()) {
            Ok(()) => Self::exit(code),
            Err(stop) => MpiError::End(wasmtime::Error::new(stop)),
        }
    }

    /// Returns an error that makes the rank exit with this code.
    pub fn exit(code: i32) -> MpiError {
        MpiError::End(wasmtime::Error::new(GuestStop::Exit(code)))
    }

    fn put_back(&mut self) {
        if let Some(rank) = self.rank.take() {
            self.caller.data_mut().mpi = Some(rank);
        }
    }

    fn take(&mut self) {
        let rank = self.caller.data_mut().mpi.take().map(|rank| rank.downcast::<MpiRank>());
        if let Some(Ok(rank)) = rank {
            self.rank = Some(rank);
        }
        // The guest's memory may have grown in the meantime.
        drop(heap::door(&mut self.caller));
    }
}

/// Returns the arguments for a function with this many parameters, and whether they fit. A variadic
/// function has one extra parameter for its variable arguments, of which there are none.
fn fitted(args: &[Val], parameters: usize) -> (Vec<Val>, bool) {
    let mut args = args.to_vec();
    if parameters == args.len() + 1 {
        args.push(Val::I32(0));
    }
    let fits = parameters == args.len();
    (args, fits)
}

/// Returns an error that terminates the rank for this reason.
pub fn end(why: &str) -> MpiError {
    let detail = crate::errno::CallError::new(crate::errno::Errno::Failed, why);
    MpiError::End(wasmtime::Error::new(GuestStop::Fail(detail)))
}

/// Creates the MPI state for an instance that runs as a rank of a job.
pub fn seat(endpoint: Arc<RankEndpoint>) -> Box<dyn std::any::Any + Send + Sync> {
    let node = endpoint.node_of(endpoint.rank());
    let here = (0..endpoint.size()).filter(|rank| endpoint.node_of(*rank) == node).count();
    let ranks_here = u32::try_from(here).unwrap_or(u32::MAX);
    Box::new(SeatedRank { rank: Box::new(MpiRank::new(endpoint)), ranks_here })
}
