//! What a job asks of the queue, and how that is completed from its function and the node's settings.

use std::time::Duration;

use faasm_calls::spec::CallSpec;
use faasm_config::units::format_size;
use faasm_types::cause::ErrorCause;
use faasm_types::errno::{CallError, Errno};
use faasm_util::clock;
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::jobs::queue::RankResources;
use serde::{Deserialize, Serialize};

/// What a rank claims if its job does not say.
pub(crate) const ONE_CORE: RankResources = RankResources { cpus: 1_000, memory: 0 };

/// The options of a request. They are on disk as part of a durable job's stored spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueOptions {
    /// Whether the job waits for cores and memory. `None` leaves that to `calls.queue_jobs`.
    pub enabled: Option<bool>,
    pub cores_per_rank: Option<Cpus>,
    /// In bytes.
    pub memory_per_rank: Option<u64>,
    pub ranks_per_node: Option<u32>,
}

impl QueueOptions {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The needs of a job that uses the queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueTerms {
    pub per_rank: RankResources,
    /// It counts from the start of the ranks.
    pub time_limit: Duration,
}

impl QueueTerms {
    /// The function's reservations apply where the options are silent.
    pub fn new(options: QueueOptions, spec: &CallSpec) -> Result<Self, CallError> {
        let settings = &spec.entry.settings;
        let cpus = match options.cores_per_rank.or(settings.cpus) {
            Some(cores) => cores.millis().into(),
            None => ONE_CORE.cpus * u64::from(settings.threads.max(1)),
        };
        let memory = options.memory_per_rank.unwrap_or(settings.reserve_memory);
        if memory > spec.entry.limits.memory {
            let detail = format!(
                "each rank reserves {} of memory, but its function's limit is {}; reserve less, or \
                 raise the limit with `faasm config --memory`",
                format_size(memory),
                format_size(spec.entry.limits.memory)
            );
            return Err(CallError::new(Errno::Inval, detail));
        }
        let time_limit = clock::remaining(spec.tree.deadline);
        Ok(Self { per_rank: RankResources { cpus, memory }, time_limit })
    }

    /// Fails if a rank needs more memory than the largest node has.
    pub fn check_fits(&self, largest: Option<u64>) -> Result<(), CallError> {
        let Some(largest) = largest.filter(|largest| *largest < self.per_rank.memory) else {
            return Ok(());
        };
        let detail = format!(
            "each rank reserves {} of memory, but the largest node that may run it has {} MiB for \
             calls; reserve less, or add a larger node",
            format_size(self.per_rank.memory),
            largest >> 20
        );
        Err(CallError::new(Errno::NoMem, detail).with_cause(ErrorCause::ReservationTooLarge))
    }

    /// The number of threads that the cores of a rank can run.
    pub fn threads(&self) -> u32 {
        u32::try_from(self.per_rank.cpus.div_ceil(ONE_CORE.cpus)).unwrap_or(u32::MAX)
    }
}
