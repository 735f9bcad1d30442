//! A running component, a source of modules in memory, and a fake of the calls component.

use std::any::Any;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_config::{FunctionOptions, NodeOptions};
use faasm_memory::NodeMemory;
use faasm_state::access::StateProvider;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{BlobHash, CallId, FunctionKey, NodeId};
use faasm_wire::calls::CallEntry;
use faasm_wire::calls::scheduling::SchedulingOptions;
use faasm_wire::function::{FunctionEntry, FunctionLimits};
use faasm_wire::objects::ObjectRef;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use wasmtime::Linker;

use crate::activation::SharedActivationHost;
use crate::setup::FunctionSetup;
use crate::task::EndpointStreams;
use crate::{
    CallControl, CallDescription, CallHost, CallTask, ChainTarget, Functions, InstanceState,
    MemoryNeeds, ModuleSource, TaskOutcome, TerminationReason, WaitKind,
};

/// The longest that a test waits for an event.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Blobs and recorded artifacts, in memory.
#[derive(Default)]
pub struct ModuleFixtures {
    pub blobs: Mutex<HashMap<BlobHash, Bytes>>,
    pub recorded: Mutex<HashMap<BlobHash, BlobHash>>,
    /// Makes the next request for a blob panic.
    pub panics: AtomicBool,
    /// Blobs asked for.
    pub fetched: AtomicUsize,
    /// Artifacts recorded, so modules compiled.
    pub compiled: AtomicUsize,
}

impl ModuleSource for ModuleFixtures {
    fn fetch_blob(&self, hash: BlobHash) -> BoxFuture<'static, std::io::Result<Bytes>> {
        self.fetched.fetch_add(1, Ordering::SeqCst);
        let found = self.blobs.lock().get(&hash).cloned();
        assert!(!self.panics.swap(false, Ordering::SeqCst), "on purpose");
        async move { found.ok_or_else(|| std::io::Error::other(format!("no blob {hash}"))) }.boxed()
    }

    fn recorded_artifact(&self, wasm: &BlobHash, _engine: u64) -> Option<BlobHash> {
        self.recorded.lock().get(wasm).copied()
    }

    fn record_artifact(self: Arc<Self>, wasm: BlobHash, _engine: u64, artifact: Bytes) {
        self.compiled.fetch_add(1, Ordering::SeqCst);
        let hash = BlobHash::of(&artifact);
        self.blobs.lock().insert(hash, artifact);
        self.recorded.lock().insert(wasm, hash);
    }
}

/// A component for one test.
pub struct FunctionFixture {
    pub functions: Functions,
    pub source: Arc<ModuleFixtures>,
    pub dir: tempfile::TempDir,
    pub control: Runtime,
}

/// Settings for tests: few instances, so that slots are used again at once.
pub fn options(instances: usize) -> FunctionOptions {
    FunctionOptions {
        workers: 2,
        instances,
        module_cache: Some(64 << 20),
        ..FunctionOptions::default()
    }
}

impl FunctionFixture {
    pub fn new(instances: usize) -> Self {
        Self::with(options(instances), |_| Ok(()))
    }

    /// With imports of the test's own.
    pub fn with(
        options: FunctionOptions,
        extend: impl Fn(&mut Linker<InstanceState>) -> wasmtime::Result<()>,
    ) -> Self {
        let source = Arc::new(ModuleFixtures::default());
        let dir = tempfile::tempdir().unwrap();
        let control = Runtime::new().unwrap();
        let functions = start(options, dir.path(), source.clone(), &control, extend);
        Self { functions, source, dir, control }
    }

    /// Uploads a module in text form.
    pub fn module(&self, wat: &str) -> Arc<FunctionEntry> {
        self.module_with(wat, FunctionLimits::default())
    }

    pub fn module_with(&self, wat: &str, limits: FunctionLimits) -> Arc<FunctionEntry> {
        let wasm = Bytes::from(wat::parse_str(wat).unwrap());
        let hash = BlobHash::of(&wasm);
        let size = wasm.len() as u64;
        self.source.blobs.lock().insert(hash, wasm);
        Arc::new(FunctionEntry {
            wasm: hash,
            size,
            version: 1,
            uploaded_ms: 0,
            limits,
            options: Default::default(),
            settings: Default::default(),
            meta: Default::default(),
        })
    }

    pub fn start(&self, call: TestCall) -> TestCallRun {
        start_call(&self.functions, call)
    }

    pub fn run(&self, call: TestCall) -> TaskOutcome {
        self.start(call).wait()
    }

    /// Runs `main` of a module in text form.
    pub fn main(&self, wat: &str) -> TaskOutcome {
        self.run(TestCall::main(self.module(wat)))
    }
}

pub fn start(
    options: FunctionOptions,
    dir: &std::path::Path,
    source: Arc<ModuleFixtures>,
    control: &Runtime,
    extend: impl Fn(&mut Linker<InstanceState>) -> wasmtime::Result<()>,
) -> Functions {
    let dir = dir.to_path_buf();
    let node = NodeOptions { function: options.clone(), ..NodeOptions::default() };
    let setup = FunctionSetup {
        memory: NodeMemory::new(16 << 30, &node),
        options,
        dir,
        source,
        control: control.handle().clone(),
        imports: |_| Ok(()),
    };
    Functions::start_with(setup, extend).unwrap()
}

/// A call to make.
pub struct TestCall {
    pub entry: Arc<FunctionEntry>,
    pub start: CallEntry,
    pub args: Vec<String>,
    pub input: Bytes,
    pub host: Arc<dyn CallHost>,
    pub state: Option<Arc<dyn StateProvider>>,
    pub user: &'static str,
    pub rank: Option<Box<dyn Any + Send + Sync>>,
}

impl TestCall {
    pub fn main(entry: Arc<FunctionEntry>) -> Self {
        let host = Arc::new(FakeHost::default());
        Self {
            entry,
            start: CallEntry::Main,
            args: Vec::new(),
            input: Bytes::new(),
            host,
            state: None,
            user: "tester",
            rank: None,
        }
    }

    pub fn table(entry: Arc<FunctionEntry>, index: u32) -> Self {
        Self { start: CallEntry::Table(index), ..Self::main(entry) }
    }

    pub fn input(self, input: &'static [u8]) -> Self {
        Self { input: Bytes::from_static(input), ..self }
    }

    pub fn host(self, host: Arc<dyn CallHost>) -> Self {
        Self { host, ..self }
    }
}

/// A call in flight.
pub struct TestCallRun {
    pub control: Arc<CallControl>,
    outcome: mpsc::Receiver<TaskOutcome>,
    live: Weak<()>,
}

impl TestCallRun {
    /// Its outcome; fails the test when there is none in time, or a second one.
    pub fn wait(self) -> TaskOutcome {
        let outcome = self.outcome.recv_timeout(TIMEOUT).expect("a call gave no outcome");
        assert!(self.outcome.recv_timeout(TIMEOUT).is_err(), "a call gave two outcomes");
        outcome
    }

    /// Whether it has no outcome yet.
    pub fn pending(&self) -> bool {
        self.live.strong_count() > 0
    }

    /// Waits until it runs.
    pub fn running(&self) {
        wait_until("the call runs", || self.control.started_us() != 0);
    }
}

pub fn start_call(functions: &Functions, call: TestCall) -> TestCallRun {
    let (send, outcome) = mpsc::channel();
    let token = Arc::new(());
    let live = Arc::downgrade(&token);
    let control = CallControl::new();
    functions.run(CallTask {
        call: Arc::new(CallDescription {
            call: CallId::random(),
            key: FunctionKey::new(call.user, "function").unwrap(),
            entry: call.entry,
            start: call.start,
            args: call.args,
            input: call.input,
        }),
        control: control.clone(),
        host: call.host,
        state: call.state,
        files: None,
        job_tree: None,
        rank: call.rank,
        span: tracing::Span::none(),
        done: Box::new(move |outcome| {
            drop(token);
            drop(send.send(outcome));
        }),
    });
    TestCallRun { control, outcome, live }
}

pub fn wait_until(what: &str, reached: impl Fn() -> bool) {
    let started = Instant::now();
    while !reached() {
        assert!(started.elapsed() < TIMEOUT, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The error of an outcome that must be one.
#[track_caller]
pub fn error(outcome: TaskOutcome) -> CallError {
    match outcome.result {
        Err(error) => error,
        Ok(result) => panic!("the call gave {result} and no error"),
    }
}

type TestChild = Shared<oneshot::Receiver<TaskOutcome>>;

/// The calls component, as far as one call sees it: chained calls run in the same component.
#[derive(Default)]
pub struct FakeHost {
    functions: Option<Functions>,
    named: HashMap<String, Arc<FunctionEntry>>,
    module: Option<Arc<FunctionEntry>>,
    children: Mutex<Vec<(Arc<CallControl>, TestChild)>>,
    pub waits: AtomicUsize,
    pub resumes: AtomicUsize,
    pub long: AtomicUsize,
    pub starts: AtomicUsize,
    pub slices: AtomicUsize,
    pub runnable: AtomicU32,
    pub may_spin: AtomicBool,
    pub peak_memory: AtomicU64,
    pub wait_kinds: Mutex<Vec<WaitKind>>,
    /// The options of chained calls. Such calls do not run.
    pub options: Mutex<Vec<SchedulingOptions>>,
    needs: MemoryNeeds,
    activation: Option<SharedActivationHost>,
    endpoint: Option<Box<dyn EndpointStreams>>,
}

impl FakeHost {
    /// The host of a child that reserves memory.
    pub fn reserving(reserved: u64) -> Arc<Self> {
        Arc::new(Self { needs: MemoryNeeds { reserved, depth: 1 }, ..Self::default() })
    }

    pub fn activating(activation: SharedActivationHost) -> Arc<Self> {
        Arc::new(Self { activation: Some(activation), ..Self::default() })
    }

    pub fn serving(endpoint: Box<dyn EndpointStreams>) -> Arc<Self> {
        Arc::new(Self { endpoint: Some(endpoint), ..Self::default() })
    }

    pub fn terminate_children(&self, reason: TerminationReason) {
        self.children.lock().iter().for_each(|(control, _)| control.terminate(reason));
    }

    /// One whose calls can chain `module` by pointer, and these functions by name.
    pub fn chaining(
        functions: &Functions,
        module: &Arc<FunctionEntry>,
        named: &[(&str, &Arc<FunctionEntry>)],
    ) -> Arc<Self> {
        let named = named.iter().map(|(name, entry)| (name.to_string(), Arc::clone(entry)));
        Arc::new(Self {
            functions: Some(functions.clone()),
            module: Some(module.clone()),
            named: named.collect(),
            ..Self::default()
        })
    }

    fn child(&self, child: u32) -> Result<TestChild, Errno> {
        let children = self.children.lock();
        children.get(child as usize).map(|(_, child)| child.clone()).ok_or(Errno::Inval)
    }

    async fn outcome(child: Result<TestChild, Errno>) -> Result<TaskOutcome, Errno> {
        child?.await.map_err(|_| Errno::HostLost)
    }

    fn begin(&self, target: ChainTarget<'_>, input: Bytes) -> Result<u32, CallError> {
        let missing = || CallError::new(Errno::NoEnt, "no such function");
        let functions = self.functions.as_ref().ok_or_else(missing)?;
        let (entry, start) = match target {
            ChainTarget::Name(name) | ChainTarget::Ranks(name, _) => {
                (self.named.get(name), CallEntry::Main)
            }
            ChainTarget::Table(index) => (self.module.as_ref(), CallEntry::Table(index)),
        };
        let entry = entry.ok_or_else(missing)?.clone();
        let (send, outcome) = oneshot::channel();
        let control = CallControl::new();
        functions.run(CallTask {
            call: Arc::new(CallDescription {
                call: CallId::random(),
                key: FunctionKey::new("tester", "child").unwrap(),
                entry,
                start,
                args: Vec::new(),
                input,
            }),
            control: control.clone(),
            host: Arc::new(FakeHost::default()),
            state: None,
            files: None,
            job_tree: None,
            rank: None,
            span: tracing::Span::none(),
            done: Box::new(move |outcome| drop(send.send(outcome))),
        });
        let mut children = self.children.lock();
        children.push((control, outcome.shared()));
        Ok(u32::try_from(children.len() - 1).unwrap())
    }
}

impl CallHost for FakeHost {
    fn chain(
        &self,
        target: ChainTarget<'_>,
        input: Bytes,
    ) -> BoxFuture<'_, Result<u32, CallError>> {
        let started = self.begin(target, input);
        async move { started }.boxed()
    }

    fn wait(&self, child: u32, limit: Option<Duration>) -> BoxFuture<'_, Result<u8, Errno>> {
        let outcome = Self::outcome(self.child(child));
        async move {
            let outcome = match limit {
                Some(limit) => {
                    tokio::time::timeout(limit, outcome).await.map_err(|_| Errno::TimedOut)?
                }
                None => outcome.await,
            };
            outcome?.result.map_err(|error| error.code)
        }
        .boxed()
    }

    fn wait_any(
        &self,
        children: Vec<u32>,
        _limit: Option<Duration>,
    ) -> BoxFuture<'_, Result<u32, Errno>> {
        let waits = children.iter().map(|child| self.wait(*child, None)).collect::<Vec<_>>();
        async move {
            let (_, first, _) = futures_util::future::select_all(waits).await;
            Ok(children[first])
        }
        .boxed()
    }

    fn output(&self, child: u32) -> BoxFuture<'_, Result<Bytes, Errno>> {
        let outcome = Self::outcome(self.child(child));
        async move {
            let outcome = outcome.await?;
            outcome.result.map_err(|error| error.code)?;
            Ok(outcome.output)
        }
        .boxed()
    }

    fn cancel(&self, child: u32) -> Result<(), Errno> {
        let children = self.children.lock();
        let (control, _) = children.get(child as usize).ok_or(Errno::Inval)?;
        control.terminate(TerminationReason::Cancelled);
        Ok(())
    }

    fn error_text(&self, child: u32) -> Result<String, Errno> {
        let outcome = Self::outcome(self.child(child)).now_or_never();
        Ok(match outcome {
            Some(outcome) => outcome?.result.err().map(|e| e.to_string()).unwrap_or_default(),
            None => String::new(),
        })
    }

    fn chain_with(
        &self,
        _: ChainTarget<'_>,
        _: Bytes,
        options: SchedulingOptions,
    ) -> BoxFuture<'_, Result<u32, CallError>> {
        self.options.lock().push(options);
        async { Ok(0) }.boxed()
    }

    fn child_error(&self, child: u32) -> Result<Option<CallError>, Errno> {
        let outcome = Self::outcome(self.child(child)).now_or_never().transpose()?;
        Ok(outcome.and_then(|outcome| outcome.result.err()))
    }

    fn object_holders(&self, _: &ObjectRef) -> Vec<NodeId> {
        vec![NodeId(1)]
    }

    fn endpoint(&self) -> Option<&dyn EndpointStreams> {
        self.endpoint.as_deref()
    }

    fn activation(&self) -> Option<SharedActivationHost> {
        self.activation.clone()
    }

    fn memory_needs(&self) -> MemoryNeeds {
        self.needs
    }

    fn on_memory(&self, bytes: u64) {
        self.peak_memory.fetch_max(bytes, Ordering::SeqCst);
    }

    fn on_slice_end(&self) {
        self.slices.fetch_add(1, Ordering::SeqCst);
    }

    fn on_runnable_threads(&self, count: u32) {
        self.runnable.store(count, Ordering::SeqCst);
    }

    fn on_may_spin(&self) {
        self.may_spin.store(true, Ordering::SeqCst);
    }

    fn on_blocked_for(&self, kind: WaitKind) {
        self.wait_kinds.lock().push(kind);
        self.on_blocked();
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

    fn on_started(&self) {
        self.starts.fetch_add(1, Ordering::SeqCst);
    }
}
