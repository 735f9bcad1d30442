//! Validates and compiles bytes as a module, and runs it briefly in a small instance pool.

use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use bytes::Bytes;
use faasm::config::FunctionOptions;
use faasm::deploy::check_module;
use faasm::errno::{CallError, Errno};
use faasm::id::{BlobHash, CallId, FunctionKey};
use faasm::instance::{
    CallControl, CallDescription, CallHost, CallTask, ChainTarget, FunctionSetup, Functions,
    ModuleSource, TerminationReason,
};
use faasm::memory::NodeMemory;
use faasm::wire::calls::CallEntry;
use faasm::wire::function::{FunctionEntry, FunctionLimits};
use futures_util::future::BoxFuture;
use tokio::runtime::Runtime;

/// How long a module may run.
pub const RUN: Duration = Duration::from_millis(20);
/// How long a valid or a cancelled call may take to terminate.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// A module source and call host that do nothing.
struct NullHost;

fn invalid<T: Send + 'static>() -> BoxFuture<'static, Result<T, Errno>> {
    Box::pin(std::future::ready(Err(Errno::Inval)))
}

impl ModuleSource for NullHost {
    fn fetch_blob(&self, hash: BlobHash) -> BoxFuture<'static, std::io::Result<Bytes>> {
        Box::pin(std::future::ready(Err(std::io::Error::other(format!("there is no blob {hash}")))))
    }

    fn recorded_artifact(&self, _: &BlobHash, _: u64) -> Option<BlobHash> {
        None
    }

    fn record_artifact(self: Arc<Self>, _: BlobHash, _: u64, _: Bytes) {}
}

impl CallHost for NullHost {
    fn chain(&self, _: ChainTarget<'_>, _: Bytes) -> BoxFuture<'_, Result<u32, CallError>> {
        Box::pin(std::future::ready(Err(CallError::new(Errno::Full, "nothing is chained here"))))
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

struct World {
    functions: Functions,
    control: Runtime,
    _dir: tempfile::TempDir,
}

static WORLD: LazyLock<World> = LazyLock::new(|| {
    let control = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let setup = FunctionSetup {
        memory: NodeMemory::with_limit(1 << 30),
        options: FunctionOptions { workers: 1, instances: 8, ..FunctionOptions::default() },
        dir: dir.path().to_owned(),
        source: Arc::new(NullHost),
        imports: faasm::mpi::dispatch::link,
        control: control.handle().clone(),
    };
    World {
        functions: Functions::start(setup).expect("startup should succeed"),
        control,
        _dir: dir,
    }
});

/// Runs a module. An error explains why it is invalid or how it failed.
pub fn module(input: &[u8]) -> Result<(), String> {
    module_within(input, RUN)
}

/// Passes a library to a program that loads its input. An error names the step that failed.
#[allow(dead_code, reason = "it is no target of its own")]
pub fn library(loader: &[u8], input: &[u8], limit: Duration) -> Result<(), String> {
    match run(loader, Bytes::copy_from_slice(input), limit)? {
        0 => Ok(()),
        code => Err(format!("rejected with {code}")),
    }
}

/// Like [`module`], with a time limit.
pub fn module_within(input: &[u8], limit: Duration) -> Result<(), String> {
    run(input, Bytes::from_static(b"input"), limit).map(drop)
}

fn run(input: &[u8], given: Bytes, limit: Duration) -> Result<u8, String> {
    check_module(input).map_err(|error| error.to_string())?;
    let (bytes, hash) = (Bytes::copy_from_slice(input), BlobHash::of(input));
    let compiled = WORLD.control.block_on(WORLD.functions.compile(hash, bytes));
    compiled.map_err(|error| error.to_string())?;
    let limits = FunctionLimits {
        memory: 4 << 20,
        output: 64 << 10,
        log: 64 << 10,
        ..FunctionLimits::default()
    };
    let entry = FunctionEntry {
        wasm: hash,
        size: input.len() as u64,
        version: 1,
        uploaded_ms: 0,
        limits,
        options: Default::default(),
        settings: Default::default(),
        meta: Default::default(),
    };
    let (done, outcome) = mpsc::channel();
    let control = CallControl::new();
    WORLD.functions.run(CallTask {
        call: Arc::new(CallDescription {
            call: CallId::random(),
            key: FunctionKey::new("tester", "function").expect("a name"),
            entry: Arc::new(entry),
            start: CallEntry::Main,
            args: vec!["one".to_owned()],
            input: given,
        }),
        control: control.clone(),
        host: Arc::new(NullHost),
        state: None,
        files: None,
        job_tree: None,
        rank: None,
        span: tracing::Span::none(),
        done: Box::new(move |outcome| drop(done.send(outcome))),
    });
    let ended = outcome.recv_timeout(limit).or_else(|_| {
        control.terminate(TerminationReason::Cancelled);
        outcome.recv_timeout(TIMEOUT)
    });
    let ended = ended.unwrap_or_else(|_| panic!("the call does not terminate: {input:02x?}"));
    ended.result.map_err(|error| error.to_string())
}
