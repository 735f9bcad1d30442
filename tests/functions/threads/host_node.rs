//! A node with two workers and state, on which calls can chain their own function.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use faasm::errno::{CallError, Errno};
use faasm::instance::{
    CallControl, CallDescription, CallHost, ChainTarget, Functions, TaskOutcome, TerminationReason,
};
use faasm::state::local::LocalTier;
use faasm::wire::calls::CallEntry;
use faasm::wire::function::FunctionSettings;
use faasm_testkit::global_tier::Memory;
use faasm_testkit::instances::{InstancePool, NoChaining, call_task, main_call};
use faasm_testkit::wait::LOCAL_TIMEOUT;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;

pub struct ThreadNode {
    state: LocalTier,
    pub pool: InstancePool,
}

/// How a module is called.
#[derive(Default)]
pub struct Upload<'a> {
    pub user: Option<&'a str>,
    pub threads: u32,
    pub memory: Option<u64>,
    pub args: &'a [&'a str],
}

/// A call in flight.
pub struct Running {
    pub control: Arc<CallControl>,
    pub host: Arc<CountingHost>,
    outcome: mpsc::Receiver<TaskOutcome>,
}

impl ThreadNode {
    pub fn new() -> Self {
        let pool = InstancePool::new(16);
        Self { state: pool.local_tier(Memory::new()), pool }
    }

    pub fn start(&self, wasm: &Bytes, upload: &Upload<'_>) -> Running {
        let mut entry = self.pool.register(wasm.clone());
        entry.limits.memory = upload.memory.unwrap_or(entry.limits.memory);
        entry.settings =
            Arc::new(FunctionSettings { threads: upload.threads, ..Default::default() });
        let call = main_call(upload.user.unwrap_or("tester"), entry, upload.args);
        let host = Arc::new(CountingHost {
            functions: self.pool.functions.clone(),
            call: call.clone(),
            children: Mutex::default(),
            waits: AtomicUsize::new(0),
            resumes: AtomicUsize::new(0),
            long: AtomicUsize::new(0),
        });
        let (control, outcome) = self.pool.start(call, |task| {
            task.host = host.clone();
            task.state = Some(Arc::new(self.state.clone()));
        });
        Running { control, host, outcome }
    }

    pub fn run(&self, wasm: &Bytes, upload: &Upload<'_>) -> TaskOutcome {
        self.start(wasm, upload).wait()
    }

    /// Asserts that no instance or memory has leaked.
    #[track_caller]
    pub fn assert_no_leaks(&self) {
        assert_eq!((self.pool.functions.live(), self.pool.functions.memory_used()), (0, 0));
    }
}

impl Running {
    pub fn wait(self) -> TaskOutcome {
        self.outcome.recv_timeout(LOCAL_TIMEOUT).expect("the call should complete")
    }

    #[track_caller]
    pub fn cancel(self) {
        self.control.terminate(TerminationReason::Cancelled);
        assert_eq!(self.wait().result.unwrap_err().code, Errno::Cancelled);
    }
}

/// Counts the notifications that a call sends to its node.
pub struct CountingHost {
    functions: Functions,
    call: CallDescription,
    children: Mutex<Vec<Option<oneshot::Receiver<TaskOutcome>>>>,
    pub waits: AtomicUsize,
    pub resumes: AtomicUsize,
    pub long: AtomicUsize,
}

impl CountingHost {
    pub fn is_waiting(&self) -> bool {
        self.waits.load(Ordering::SeqCst) > self.resumes.load(Ordering::SeqCst)
    }
}

impl CallHost for CountingHost {
    fn chain(&self, to: ChainTarget<'_>, input: Bytes) -> BoxFuture<'_, Result<u32, CallError>> {
        let ChainTarget::Table(index) = to else { return NoChaining.chain(to, input) };
        let call = CallDescription { start: CallEntry::Table(index), input, ..self.call.clone() };
        let (done, outcome) = oneshot::channel();
        self.functions
            .run(call_task(call, Arc::new(NoChaining), move |outcome| drop(done.send(outcome))));
        let mut children = self.children.lock();
        children.push(Some(outcome));
        Box::pin(std::future::ready(Ok(u32::try_from(children.len() - 1).unwrap())))
    }
    fn wait(&self, child: u32, _: Option<Duration>) -> BoxFuture<'_, Result<u8, Errno>> {
        let outcome = self.children.lock()[child as usize].take().unwrap();
        Box::pin(async move { outcome.await.unwrap().result.map_err(|error| error.code) })
    }
    fn wait_any(&self, of: Vec<u32>, limit: Option<Duration>) -> BoxFuture<'_, Result<u32, Errno>> {
        NoChaining.wait_any(of, limit)
    }
    fn output(&self, child: u32) -> BoxFuture<'_, Result<Bytes, Errno>> {
        NoChaining.output(child)
    }
    fn cancel(&self, child: u32) -> Result<(), Errno> {
        NoChaining.cancel(child)
    }
    fn error_text(&self, child: u32) -> Result<String, Errno> {
        NoChaining.error_text(child)
    }
    fn on_blocked(&self) {
        self.waits.fetch_add(1, Ordering::SeqCst);
    }
    fn on_resumed(&self) {
        self.resumes.fetch_add(1, Ordering::SeqCst);
    }
    fn on_long_running(&self) {
        self.long.fetch_add(1, Ordering::SeqCst);
    }
    fn on_started(&self) {}
}
