//! Measures the node and its machine once a second.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_scheduler::Scheduler;
use faasm_telemetry::memory::MemoryUsage;
use faasm_wire::monitor::{DiskUsage, NodeResources, NodeUsage, ResourceAmounts, WaitingCalls};
use sysinfo::System;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::log::{FinishedCallCounts, SpanLog};
use super::metrics as names;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of samples that are kept, so that the web UI can draw a graph as soon as it opens.
const HISTORY_SAMPLES: usize = 60;

/// The pause after measuring the data directory is this many times the duration of the measurement,
/// so that a large directory is measured less often.
const DISK_PAUSE_FACTOR: u32 = 50;
const MAX_DISK_PAUSE: Duration = Duration::from_secs(60);

/// Measures the data directory, except for the free space. May block.
pub type DiskMeter = Box<dyn Fn() -> DiskUsage + Send>;

/// The latest measurements, with their history.
#[derive(Clone)]
pub struct NodeSample {
    pub usage: NodeUsage,
    pub resources: NodeResources,
}

pub struct UsageSampler {
    dir: PathBuf,
    disk: DiskMeter,
    disk_due: Instant,
    /// How long the last measurement of the data directory took.
    disk_time: Duration,
    scheduler: Scheduler,
    finished: Arc<SpanLog>,
    system: System,
    started: Instant,
    last: (Instant, FinishedCallCounts),
    latest: watch::Sender<NodeSample>,
}

impl UsageSampler {
    pub fn new(
        dir: PathBuf,
        disk: DiskMeter,
        scheduler: Scheduler,
        finished: Arc<SpanLog>,
    ) -> anyhow::Result<Self> {
        let usage = NodeUsage {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cores: faasm_util::cores::available() as u32,
            ..NodeUsage::default()
        };
        // A client may ask for the cores before the first sample is complete.
        let resources = read_resources(&scheduler, Vec::new());
        let latest = watch::Sender::new(NodeSample { usage, resources });
        let started = Instant::now();
        let last = (started, finished.counts());
        let (system, disk_due, disk_time) = (System::new()?, started, Duration::ZERO);
        Ok(Self {
            dir,
            disk,
            disk_due,
            disk_time,
            scheduler,
            finished,
            system,
            started,
            last,
            latest,
        })
    }

    /// Subscribes to the latest sample.
    pub fn watch(&self) -> watch::Receiver<NodeSample> {
        self.latest.subscribe()
    }

    pub async fn run(mut self, runtime: Handle) {
        // A disk that hangs must not hold up the control runtime.
        while let Ok(sampler) = runtime.spawn_blocking(move || self.sample()).await {
            self = sampler;
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    fn sample(mut self) -> Self {
        let NodeSample { mut usage, resources } = self.latest.borrow().clone();
        usage.uptime_s = self.started.elapsed().as_secs();
        self.read_machine(&mut usage);
        self.read_data_directory(&mut usage);
        self.read_calls(&mut usage);
        let resources = read_resources(&self.scheduler, resources.used);
        self.latest.send_replace(NodeSample { usage, resources });
        self
    }

    fn read_machine(&mut self, usage: &mut NodeUsage) {
        self.system.refresh_cpu_usage();
        self.system.refresh_memory();
        let cpu = self.system.global_cpu_usage().clamp(0.0, 100.0);
        push(&mut usage.cpu_percent, cpu.round() as u8);
        match MemoryUsage::read() {
            Ok(memory) => (usage.memory_used, usage.memory_total) = (memory.used, memory.total),
            Err(error) => tracing::warn!(%error, "failed to measure the memory usage"),
        }
        metrics::gauge!(names::MEMORY_USED).set(usage.memory_used as f64);
        metrics::gauge!(names::MEMORY_SIZE).set(usage.memory_total as f64);
        if let Ok(disk) = rustix::fs::statvfs(&self.dir) {
            // As `df` counts: blocks that are reserved for root are neither used nor free.
            let used = disk.f_blocks.saturating_sub(disk.f_bfree);
            usage.disk_used = used.saturating_mul(disk.f_frsize);
            usage.disk_total = used.saturating_add(disk.f_bavail).saturating_mul(disk.f_frsize);
        }
        metrics::gauge!(names::CPU).set(cpu / 100.0);
        let memory = self.system.used_memory() as f64 / self.system.total_memory().max(1) as f64;
        metrics::gauge!(names::MEMORY).set(memory);
    }

    fn read_data_directory(&mut self, usage: &mut NodeUsage) {
        let started = Instant::now();
        if started >= self.disk_due {
            usage.disk = Some((self.disk)());
            // A disk that stalls once must not delay the next measurement.
            let previous = std::mem::replace(&mut self.disk_time, started.elapsed());
            self.disk_due =
                started + (previous.min(self.disk_time) * DISK_PAUSE_FACTOR).min(MAX_DISK_PAUSE);
        }
        let Some(disk) = &mut usage.disk else { return };
        disk.free = usage.disk_total.saturating_sub(usage.disk_used);
        let DiskUsage { modules, compiled, state, raft, other, free } = *disk;
        let kinds = ["modules", "compiled", "state", "raft", "other"];
        for (kind, bytes) in kinds.into_iter().zip([modules, compiled, state, raft, other]) {
            metrics::gauge!(names::DISK_USED, "kind" => kind).set(bytes as f64);
        }
        metrics::gauge!(names::DISK_FREE).set(free as f64);
        metrics::gauge!(names::DISK_SIZE).set(usage.disk_total as f64);
    }

    fn read_calls(&mut self, usage: &mut NodeUsage) {
        let load = self.scheduler.capacity();
        usage.live = load.live;
        usage.running = load.running;
        usage.queued = u32::try_from(self.scheduler.queue_len()).unwrap_or(u32::MAX);
        let counts = self.finished.counts();
        let (then, before) = std::mem::replace(&mut self.last, (Instant::now(), counts));
        let seconds = then.elapsed().max(SAMPLE_INTERVAL).as_secs_f64();
        let rate = |calls: u64| (calls as f64 / seconds).round() as u32;
        push(&mut usage.calls_per_s, rate(counts.all - before.all));
        push(&mut usage.failed_per_s, rate(counts.failed - before.failed));
    }
}

/// Reads the scheduler's accounting, and appends the current use to the history in `used`.
fn read_resources(scheduler: &Scheduler, mut used: Vec<ResourceAmounts>) -> NodeResources {
    let demand = scheduler.demand();
    push(&mut used, ResourceAmounts { millicores: demand.cpus_used, memory: demand.memory_used });
    let millicores = u64::from(demand.workers) * 1000;
    let capacity = ResourceAmounts { millicores, memory: demand.memory_limit };
    let mut resources = NodeResources { capacity, used, ..NodeResources::default() };
    for queued in demand.waiting.iter().filter(|queued| queued.calls > 0) {
        let reason = queued.reason.name().to_owned();
        resources.waiting.push(WaitingCalls { reason, calls: queued.calls });
        if queued.reason.is_unmet_demand() {
            resources.unmet_calls += queued.calls;
            resources.unmet.millicores += queued.cpus;
            resources.unmet.memory = resources.unmet.memory.saturating_add(queued.memory);
        }
    }
    resources
}

fn push<T>(history: &mut Vec<T>, sample: T) {
    if history.len() == HISTORY_SAMPLES {
        history.remove(0);
    }
    history.push(sample);
}
