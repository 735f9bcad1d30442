//! A node of two workers with state, on which calls chain their own functions.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm::budget::ByteBudget;
use faasm::config::FunctionOptions;
use faasm::errno::{CallError, Errno};
use faasm::id::{BlobHash, CallId, FunctionKey};
use faasm::instance::{
    CallControl, CallDescription, CallHost, CallTask, ChainTarget, FunctionSetup, Functions,
    TaskOutcome, TerminationReason,
};
use faasm::memory::NodeMemory;
use faasm::state::local::{LocalTier, LocalTierSetup};
use faasm::wire::calls::CallEntry;
use faasm::wire::function::{FunctionEntry, FunctionLimits, FunctionSettings};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::alone::{Alone, Source};
use crate::memory::{Locks, Memory};

const PATIENCE: Duration = Duration::from_secs(120);

pub struct ThreadNode {
    pub functions: Functions,
    source: Arc<Source>,
    state: LocalTier,
    _control: Runtime,
    _dir: tempfile::TempDir,
}

/// How a module is called.
#[derive(Default)]
pub struct Upload<'a> {
    pub user: Option<&'a str>,
    pub threads: u32,
    pub memory: Option<u64>,
    pub args: &'a [&'a str],
}

/// A call under way.
pub struct Running {
    pub control: Arc<CallControl>,
    pub host: Arc<CountingHost>,
    outcome: mpsc::Receiver<TaskOutcome>,
}

impl ThreadNode {
    pub fn new() -> Self {
        let (control, dir) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
        let source = Arc::new(Source::default());
        let functions = Functions::start(FunctionSetup {
            memory: NodeMemory::with_limit(16 << 30),
            options: FunctionOptions { workers: 2, instances: 16, ..FunctionOptions::default() },
            dir: dir.path().to_owned(),
            source: source.clone(),
            control: control.handle().clone(),
            imports: |_| Ok(()),
        });
        let state = LocalTier::new(LocalTierSetup {
            global: Memory::new(),
            locks: Arc::new(Locks::default()),
            memory: ByteBudget::new(1 << 30),
            user_memory: 1 << 30,
            max_values: 1 << 16,
            threads: 2,
            timeout: Duration::from_secs(10),
            runtime: control.handle().clone(),
        });
        Self { functions: functions.unwrap(), source, state, _control: control, _dir: dir }
    }

    pub fn start(&self, wasm: &Bytes, upload: &Upload<'_>) -> Running {
        let (hash, limits) = (BlobHash::of(wasm), FunctionLimits::default());
        self.source.blobs.lock().insert(hash, wasm.clone());
        let entry = FunctionEntry {
            wasm: hash,
            size: wasm.len() as u64,
            version: 1,
            uploaded_ms: 0,
            limits: FunctionLimits { memory: upload.memory.unwrap_or(limits.memory), ..limits },
            options: Default::default(),
            settings: Arc::new(FunctionSettings { threads: upload.threads, ..Default::default() }),
            meta: Default::default(),
        };
        let call = CallDescription {
            call: CallId::random(),
            key: FunctionKey::new(upload.user.unwrap_or("tester"), "f").unwrap(),
            entry: Arc::new(entry),
            start: CallEntry::Main,
            args: upload.args.iter().map(|arg| (*arg).to_owned()).collect(),
            input: Bytes::new(),
        };
        let host = Arc::new(CountingHost {
            functions: self.functions.clone(),
            call: call.clone(),
            children: Mutex::default(),
            waits: AtomicUsize::new(0),
            resumes: AtomicUsize::new(0),
            long: AtomicUsize::new(0),
        });
        let (done, outcome) = mpsc::channel();
        let mut job = job(call, host.clone(), move |outcome| drop(done.send(outcome)));
        job.state = Some(Arc::new(self.state.clone()));
        let control = job.control.clone();
        self.functions.run(job);
        Running { control, host, outcome }
    }

    pub fn run(&self, wasm: &Bytes, upload: &Upload<'_>) -> TaskOutcome {
        self.start(wasm, upload).wait()
    }

    /// Nothing of any call is left.
    #[track_caller]
    pub fn is_empty(&self) {
        assert_eq!((self.functions.live(), self.functions.memory_used()), (0, 0));
    }
}

fn job(
    call: CallDescription,
    host: Arc<dyn CallHost>,
    done: impl FnOnce(TaskOutcome) + Send + 'static,
) -> CallTask {
    CallTask {
        call: Arc::new(call),
        control: CallControl::new(),
        host,
        state: None,
        files: None,
        job_tree: None,
        rank: None,
        span: tracing::Span::none(),
        done: Box::new(done),
    }
}

impl Running {
    pub fn wait(self) -> TaskOutcome {
        self.outcome.recv_timeout(PATIENCE).expect("the call ends")
    }

    #[track_caller]
    pub fn cancel(self) {
        self.control.terminate(TerminationReason::Cancelled);
        assert_eq!(self.wait().result.unwrap_err().code, Errno::Cancelled);
    }
}

#[track_caller]
pub fn wait_until(what: &str, reached: impl Fn() -> bool) {
    let begun = Instant::now();
    while !reached() {
        assert!(begun.elapsed() < PATIENCE, "waited in vain: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Counts what a call tells its node.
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
        let ChainTarget::Table(index) = to else { return Alone.chain(to, input) };
        let call = CallDescription { start: CallEntry::Table(index), input, ..self.call.clone() };
        let (done, outcome) = oneshot::channel();
        self.functions.run(job(call, Arc::new(Alone), move |outcome| drop(done.send(outcome))));
        let mut children = self.children.lock();
        children.push(Some(outcome));
        Box::pin(std::future::ready(Ok(u32::try_from(children.len() - 1).unwrap())))
    }
    fn wait(&self, child: u32, _: Option<Duration>) -> BoxFuture<'_, Result<u8, Errno>> {
        let outcome = self.children.lock()[child as usize].take().unwrap();
        Box::pin(async move { outcome.await.unwrap().result.map_err(|error| error.code) })
    }
    fn wait_any(&self, of: Vec<u32>, limit: Option<Duration>) -> BoxFuture<'_, Result<u32, Errno>> {
        Alone.wait_any(of, limit)
    }
    fn output(&self, child: u32) -> BoxFuture<'_, Result<Bytes, Errno>> {
        Alone.output(child)
    }
    fn cancel(&self, child: u32) -> Result<(), Errno> {
        Alone.cancel(child)
    }
    fn error_text(&self, child: u32) -> Result<String, Errno> {
        Alone.error_text(child)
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
