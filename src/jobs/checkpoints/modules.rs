//! Compiles the resumable module of a job once, on its launcher, and keeps it for the next job.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use faasm_blobs::BlobPins;
use faasm_calls::spec::CallSpec;
use faasm_instance::ModuleError;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{BlobHash, FunctionKey};
use faasm_util::clock;
use faasm_wire::function::StoredBlob;

use crate::{JobRun, Jobs};

/// The status of a job whose module is being rewritten or compiled.
pub const COMPILING_STATUS: &str = "compiling the program for checkpoints";
/// A launcher keeps this many modules for this long. A large one takes a minute to compile.
const MAX_RECENT_MODULES: usize = 8;
const MODULE_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// The resumable modules of this node's latest jobs, oldest first.
pub type RecentModules = VecDeque<RecentModule>;

pub struct RecentModule {
    function: FunctionKey,
    /// The module from which it was made.
    original: BlobHash,
    expires_at: Instant,
    /// The garbage collector keeps compiled code for as long as its module.
    _pin: BlobPins,
}

pub fn module_error(error: ModuleError) -> CallError {
    let code = match error {
        ModuleError::Invalid(_) => Errno::Inval,
        ModuleError::Unavailable(_) => Errno::Unavailable,
    };
    CallError::new(code, format!("failed to prepare the program for checkpoints: {error}"))
}

impl JobRun {
    /// Compiles `module` unless the cluster has its code. Otherwise all nodes of the ranks would.
    pub(super) async fn compile(
        &self,
        spec: &CallSpec,
        module: StoredBlob,
    ) -> Result<(), CallError> {
        let services = self.jobs.services()?;
        self.jobs.retain_module(spec, services.blobs.pin([module.hash]));
        if !services.functions.has_recorded_artifact(&module.hash) {
            self.set_status(COMPILING_STATUS);
            services.functions.precompile(module.hash).await.map_err(module_error)?;
        }
        self.set_status("");
        Ok(())
    }
}

impl Jobs {
    fn retain_module(&self, spec: &CallSpec, pin: BlobPins) {
        let mut recent = self.recent_modules.lock();
        recent.retain(|module| module.function != spec.key);
        recent.push_back(RecentModule {
            function: spec.key.clone(),
            original: spec.entry.wasm,
            expires_at: clock::now() + MODULE_RETENTION,
            _pin: pin,
        });
        if recent.len() > MAX_RECENT_MODULES {
            recent.pop_front();
        }
    }

    /// Releases the modules that have expired, or whose functions were replaced or deleted.
    pub(crate) fn trim_recent_modules(&self, now: Instant) {
        self.recent_modules.lock().retain(|module| {
            let current = self.calls.node.consensus.function(&module.function);
            now < module.expires_at && current.is_some_and(|entry| entry.wasm == module.original)
        });
    }
}
