//! Runs instances in the test process, without a cluster.

use std::collections::HashMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use faasm::budget::ByteBudget;
use faasm::config::FunctionOptions;
use faasm::errno::{CallError, Errno};
use faasm::id::{BlobHash, CallId, FunctionKey};
use faasm::instance::{
    CallControl, CallDescription, CallHost, CallTask, ChainTarget, FunctionSetup, Functions,
    ModuleSource, TaskOutcome,
};
use faasm::memory::NodeMemory;
use faasm::state::local::{LocalTier, LocalTierSetup};
use faasm::wire::calls::CallEntry;
use faasm::wire::function::FunctionEntry;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use crate::global_tier::{Locks, Memory};

/// The `instance` component of one node.
pub struct InstancePool {
    pub functions: Functions,
    source: Arc<MemorySource>,
    /// The control runtime.
    pub control: Runtime,
    _dir: tempfile::TempDir,
}

impl InstancePool {
    /// Starts a pool with two workers.
    pub fn new(instances: usize) -> Self {
        Self::with_setup(|setup| setup.options.instances = instances)
    }

    pub fn with_setup(change: impl FnOnce(&mut FunctionSetup)) -> Self {
        let control = Runtime::new().expect("a runtime");
        let dir = tempfile::tempdir().expect("a temporary directory");
        let source = Arc::new(MemorySource::default());
        let mut setup = FunctionSetup {
            memory: NodeMemory::with_limit(16 << 30),
            options: FunctionOptions { workers: 2, ..FunctionOptions::default() },
            dir: dir.path().to_owned(),
            source: source.clone(),
            control: control.handle().clone(),
            imports: |_| Ok(()),
        };
        change(&mut setup);
        let functions = Functions::start(setup).expect("the pool should start");
        Self { functions, source, control, _dir: dir }
    }

    /// Stores a module, and returns an entry for it with default limits and settings.
    pub fn register(&self, wasm: impl Into<Bytes>) -> FunctionEntry {
        let wasm: Bytes = wasm.into();
        let (hash, size) = (BlobHash::of(&wasm), wasm.len() as u64);
        self.source.blobs.lock().insert(hash, wasm);
        FunctionEntry {
            wasm: hash,
            size,
            version: 1,
            uploaded_ms: 0,
            limits: Default::default(),
            options: Default::default(),
            settings: Default::default(),
            meta: Default::default(),
        }
    }

    /// Starts a call, to which `attach` may add state, files or a rank.
    pub fn start(
        &self,
        call: CallDescription,
        attach: impl FnOnce(&mut CallTask),
    ) -> (Arc<CallControl>, mpsc::Receiver<TaskOutcome>) {
        let (done, outcome) = mpsc::channel();
        let mut task =
            call_task(call, Arc::new(NoChaining), move |outcome| drop(done.send(outcome)));
        attach(&mut task);
        let control = task.control.clone();
        self.functions.run(task);
        (control, outcome)
    }

    /// Creates the node's state over an in-memory global tier.
    pub fn local_tier(&self, global: Arc<Memory>) -> LocalTier {
        LocalTier::new(LocalTierSetup {
            global,
            locks: Arc::new(Locks::default()),
            memory: ByteBudget::new(1 << 30),
            user_memory: 1 << 30,
            max_values: 1 << 16,
            threads: 2,
            timeout: Duration::from_secs(10),
            runtime: self.control.handle().clone(),
        })
    }
}

/// A call of `main` without input.
pub fn main_call(
    user: &str,
    entry: impl Into<Arc<FunctionEntry>>,
    args: &[&str],
) -> CallDescription {
    CallDescription {
        call: CallId::random(),
        key: FunctionKey::new(user, "f").expect("a valid name"),
        entry: entry.into(),
        start: CallEntry::Main,
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        input: Bytes::new(),
    }
}

/// A task without state, files or a rank.
pub fn call_task(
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

/// An in-memory store of modules.
#[derive(Default)]
struct MemorySource {
    blobs: Mutex<HashMap<BlobHash, Bytes>>,
}

impl ModuleSource for MemorySource {
    fn fetch_blob(&self, hash: BlobHash) -> BoxFuture<'static, std::io::Result<Bytes>> {
        let found = self.blobs.lock().get(&hash).cloned();
        Box::pin(std::future::ready(
            found.ok_or_else(|| std::io::Error::other(format!("no blob {hash}"))),
        ))
    }

    fn recorded_artifact(&self, _: &BlobHash, _: u64) -> Option<BlobHash> {
        None
    }

    fn record_artifact(self: Arc<Self>, _: BlobHash, _: u64, _: Bytes) {}
}

/// A host on which every attempt to chain a call fails.
pub struct NoChaining;

fn invalid<T: Send + 'static>() -> BoxFuture<'static, Result<T, Errno>> {
    Box::pin(std::future::ready(Err(Errno::Inval)))
}

impl CallHost for NoChaining {
    fn chain(&self, _: ChainTarget<'_>, _: Bytes) -> BoxFuture<'_, Result<u32, CallError>> {
        Box::pin(std::future::ready(Err(CallError::new(Errno::NoEnt, "no function"))))
    }
    fn wait(&self, _: u32, _: Option<Duration>) -> BoxFuture<'_, Result<u8, Errno>> {
        invalid()
    }
    fn wait_any(&self, _: Vec<u32>, _: Option<Duration>) -> BoxFuture<'_, Result<u32, Errno>> {
        invalid()
    }
    fn output(&self, _: u32) -> BoxFuture<'_, Result<Bytes, Errno>> {
        invalid()
    }
    fn cancel(&self, _: u32) -> Result<(), Errno> {
        Err(Errno::Inval)
    }
    fn error_text(&self, _: u32) -> Result<String, Errno> {
        Err(Errno::Inval)
    }
    fn on_blocked(&self) {}
    fn on_resumed(&self) {}
    fn on_long_running(&self) {}
    fn on_started(&self) {}
}
