//! The options with which a job waits for cores and memory, and the messages about its start.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use faasm_api::calls::CallView;
use faasm_config::units::parse_size;
use faasm_jobs::{HostSpec, QueueOptions};
use faasm_wire::calls::cpus::Cpus;

use super::placement::JobPlacement;
use super::policy::{RankDensity, RankPolicy};
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::out;

/// How often the record of a job that has not started is read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct JobQueueArgs {
    /// Wait until enough cores are free: one for each rank, or those of --threads.
    #[arg(long)]
    queue: bool,
    /// Also wait until this much memory is free for each rank, such as 2GiB. Implies --queue.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    memory_per_rank: Option<u64>,
}

impl JobQueueArgs {
    /// The options stay empty for a cluster without a queue, because version 0.4 would reject them.
    pub fn options(
        &self,
        policy: &RankPolicy,
        threads: Option<u32>,
        queues_by_default: impl FnOnce() -> bool,
    ) -> CliResult<QueueOptions> {
        if !self.queue && self.memory_per_rank.is_none() {
            if !queues_by_default() {
                return Ok(QueueOptions::default());
            }
            if policy.oversubscribe == Some(true) {
                return Ok(QueueOptions { enabled: Some(false), ..QueueOptions::default() });
            }
        }
        let cores = policy.cores_per_rank.or(threads).map(|cores| Cpus::from_millis(cores * 1_000));
        Ok(QueueOptions {
            enabled: Some(true),
            cores_per_rank: cores.transpose().map_err(CliError::usage)?,
            memory_per_rank: self.memory_per_rank,
            ranks_per_node: None,
        })
    }
}

/// Leaves the choice of nodes to the queue if possible, since the free ones are not known yet.
pub fn delegate(
    queue: &mut QueueOptions,
    policy: &RankPolicy,
    ranks: Option<u32>,
    listed: &[HostSpec],
) -> Option<JobPlacement> {
    let ranks = ranks.filter(|_| queue.enabled == Some(true) && listed.is_empty())?;
    if policy.ranking.is_some_and(|ranking| ranking != policy.mapping.unwrap_or_default()) {
        return None;
    }
    queue.ranks_per_node = match policy.density {
        None => None,
        Some(RankDensity::PerNode(ranks)) if policy.mapping.is_none() => Some(ranks),
        Some(_) => return None,
    };
    Some(JobPlacement { ranks, map_by: policy.mapping, hosts: Vec::new(), warnings: Vec::new() })
}

/// Says on stderr that a job waits, or that it shares cores.
#[derive(Clone)]
pub struct StartNotices {
    has_started: Arc<AtomicBool>,
}

impl StartNotices {
    pub fn watch(client: Arc<ClusterClient>, call: String) -> Self {
        let notices = Self { has_started: Arc::default() };
        let watcher = notices.clone();
        std::thread::spawn(move || {
            // A terminal shows the reason as progress.
            let mut is_reported = std::io::stderr().is_terminal();
            loop {
                std::thread::sleep(POLL_INTERVAL);
                let Ok(record) = client.call(&call) else { continue };
                if record.phase != "queued" {
                    return watcher.finish(&record);
                }
                let is_restart = record.checkpoints.is_some_and(|it| it.attempt.is_some());
                let reason = record.job.map(|job| job.note).filter(|it| it.starts_with("waiting "));
                if let Some(reason) = reason.filter(|_| !is_reported && !is_restart) {
                    out::note(format_args!("faasm: job {call} is {reason}"));
                    is_reported = true;
                }
            }
        });
        notices
    }

    /// Prints the hint for a job that has started, at most once.
    pub fn finish(&self, record: &CallView) {
        let shares_cores = record.job.as_ref().is_some_and(|job| job.shares_cores);
        if !self.has_started.swap(true, Ordering::AcqRel) && shares_cores {
            out::note(
                "faasm: hint: the job shares cores with other jobs; --queue waits for free ones",
            );
        }
    }
}
