//! Runs functions: compiled modules, the instance pool, and the actors that run instances.
//!
//! Every call gets a fresh instance, and nothing of the instance survives the call.
//! [`Functions::run`] hands a [`FunctionJob`] to an actor on the guest runtime. The actor loads the
//! module (`loader`), makes an instance (`wasm_instance`), runs it on a fiber (`runner`) and
//! delivers exactly one [`JobOutcome`] (`delivery`). Guests run at a lower priority, on threads
//! without I/O or timers; the control runtime wakes their fibers.
//!
//! | file or folder | what it decides |
//! |---|---|
//! | `job`, `ranks` | what an instance may ask of calls and MPI, as traits; those for state are in [`crate::state::access`] |
//! | `engine`, `module`, `bridges`, `deserialize` | how modules are compiled, and which native code is trusted |
//! | `pruning`, `exports`, `patch` | what of a program is not compiled at all |
//! | `warmth` | which programs run in the warm pool, whose free slots keep pages |
//! | `loader`, `cache`, `artifact` | where a compiled module comes from |
//! | `turns`, `count` | when a guest that computes gives way to others |
//! | `carrier` | what a worker does next when its guest waits or ends |
//! | `state`, `resources` | what the host knows of an instance, and what belongs to its call |
//! | `threads` | how the threads of a call run and end |
//! | `ending`, `left` | what the call's result is, and what it leaves |
//! | `files` | the files that an instance sees |
//! | `guest_clock` | what time functions read |
//! | `libraries` | what a program loads while it runs |
//! | `memory` | what is mapped in an instance's memory, and who may touch it |
//! | `network` | where functions may connect to, and their sockets |
//! | `host` | the imports that functions call |

mod actor;
mod artifact;
mod bridges;
mod cache;
mod carrier;
mod count;
mod delivery;
mod deserialize;
mod ending;
mod engine;
mod exports;
pub mod files;
pub mod guest_clock;
pub mod host;
pub mod job;
mod left;
pub(crate) mod libraries;
mod loader;
mod log;
pub mod memory;
pub mod metrics;
mod module;
pub mod network;
mod patch;
mod pruning;
pub mod ranks;
mod resources;
mod runner;
mod setup;
mod state;
#[cfg(test)]
mod tests;
mod threads;
mod turns;
pub mod views;
mod warmth;
mod wasm_instance;

use std::sync::Arc;

use tracing::Instrument;

pub use carrier::{ReceiveUntil, do_not_linger, offer_woken, others_wait};
pub use ending::GuestStop;
pub use job::{
    CallControl, CallDescription, CallHost, ChainTarget, EndReason, FunctionJob, JobOutcome,
};
pub use ranks::{RankNews, RankSpace, SeatedRank};
pub use resources::CallResources;
pub use setup::{FunctionSetup, FunctionStartError};
pub use state::{InstanceState, VARIABLE};
pub use threads::GuestThread;

use crate::errno::{CallError, Errno};
use crate::id::BlobHash;
use delivery::{JobTask, failure};
use network::NetworkPolicy;
use network::rules::NetworkRule;

/// Why bytes are no module that can be run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ModuleError {
    /// Not WebAssembly, or with features that are off.
    #[error("this is no module that can run here: {0}")]
    Invalid(String),
    /// It could not be fetched or compiled now.
    #[error("the module could not be loaded: {0}")]
    Unavailable(String),
}

/// Handle of the component. Cheap to clone; the guests end when the last one is dropped.
#[derive(Clone)]
pub struct Functions {
    inner: Arc<setup::RunningFunctions>,
}

impl Functions {
    /// Runs a job. Never waits; exactly one [`JobOutcome`] reaches `job.done`, whatever happens:
    /// `FAASM_EFULL` at once when [`Functions::capacity`] instances live.
    pub fn run(&self, job: FunctionJob) {
        let runner = &self.inner.runner;
        if !runner.count.enter() {
            let detail = format!(
                "this node runs {} instances already, and can map the memory of no more; raise \
                 vm.max_map_count with sysctl",
                runner.count.live()
            );
            (job.done)(failure(CallError::new(Errno::Full, detail)));
            return;
        }
        let span = job.span.clone();
        let task = Box::new(JobTask::new(job, runner.count.clone()));
        runner.carriers.start(Box::pin(runner.clone().run(task).instrument(span)));
    }

    /// Says how a worker without work reads the network. The first way stays.
    pub fn receive_by(&self, receive: ReceiveUntil) {
        self.inner.crew.carriers.receive_by(receive);
    }

    /// Checks that bytes are a module this runtime accepts, compiles it, and keeps the artifact.
    /// Unknown imports are accepted. `wasm` must be the hash of `bytes`.
    pub async fn compile(&self, wasm: BlobHash, bytes: bytes::Bytes) -> Result<(), ModuleError> {
        self.inner.runner.modules.load(wasm, Some(bytes)).await.map(drop)
    }

    /// Whether the module is compiled and in memory here.
    pub fn has(&self, wasm: &BlobHash) -> bool {
        self.inner.runner.modules.has(wasm)
    }

    /// The first 8 bytes (big-endian) of the hashes of the modules in memory, most recently used
    /// first.
    pub fn modules(&self, most: usize) -> Vec<u64> {
        let keys = self.inner.runner.modules.keys();
        let prefix = |hash: BlobHash| {
            let [a, b, c, d, e, f, g, h, ..] = hash.0;
            u64::from_be_bytes([a, b, c, d, e, f, g, h])
        };
        keys.into_iter().take(most).map(prefix).collect()
    }

    /// Instances alive now.
    pub fn live(&self) -> usize {
        self.inner.runner.count.live()
    }

    /// Instances that can be alive at once (bounded by configuration and `vm.max_map_count`).
    pub fn capacity(&self) -> usize {
        self.inner.runner.count.capacity()
    }

    /// What the functions of a user may name of the network: one of these rules must cover it. `None` for anything.
    pub fn network_rules(&self, policy: &NetworkPolicy) -> Option<Vec<NetworkRule>> {
        self.inner.runner.network.user_rules(policy)
    }

    /// Threads that run guests.
    pub fn workers(&self) -> usize {
        self.inner.workers
    }

    /// Private guest memory taken from the node's budget, in bytes.
    pub fn memory_used(&self) -> u64 {
        self.inner.runner.budget.used()
    }
}

/// Where functions get modules and tell of artifacts; the node implements it over consensus and
/// the blob store.
pub trait ModuleSource: Send + Sync + 'static {
    /// A blob's bytes.
    fn blob(
        &self,
        hash: BlobHash,
    ) -> futures_util::future::BoxFuture<'static, Result<bytes::Bytes, String>>;
    /// The artifact hash recorded through Raft for a module and engine.
    fn recorded(&self, wasm: &BlobHash, engine: u64) -> Option<BlobHash>;
    /// Store an artifact and record it through Raft, in the background.
    fn record(self: Arc<Self>, wasm: BlobHash, engine: u64, artifact: bytes::Bytes);
}
