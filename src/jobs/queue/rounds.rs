//! The rounds in which a launcher with waiting jobs collects the nodes' reports and plans the queue.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_scheduler::{UnmetDemand, WaitReason};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::calls::CallReply;
use faasm_wire::jobs::JobRequest;
use faasm_wire::jobs::checkpoints::Departure;
use faasm_wire::jobs::queue::{QueueReport, RankLayout, WaitingJob};
use faasm_wire::mpi::MAX_RANKS;
use faasm_wire::{decode, encode};
use futures_util::future::join_all;

use super::backfill;
use super::claims::NodeUsage;
use crate::Jobs;

/// The pause between rounds, unless a job of this launcher arrives or completes.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// The least pause for each node, which limits a launcher to 500 requests a second.
const PAUSE_PER_NODE: Duration = Duration::from_millis(2);
/// A node that takes longer is left out of the round.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// It leaves a margin to the size limit of a message.
const MAX_REPORT_BYTES: usize = 512 << 10;

impl Jobs {
    /// Runs until no job of this launcher waits.
    pub(super) async fn run_queue_rounds(self: Arc<Self>) {
        let scheduler = &self.calls.node.scheduler;
        while self.wait_list.needs_round() {
            let reports = self.collect_queue_reports().await;
            let departure = self.departure();
            let decisions = match departure {
                Some(Departure::Shutdown) => HashMap::new(),
                Some(Departure::Drain) | None => {
                    let sessions = self.calls.node.consensus.sessions();
                    backfill::plan(&reports, sessions.keys().all(|node| reports.contains_key(node)))
                }
            };
            scheduler.set_job_demand(self.wait_list.publish(decisions, departure.is_some()));
            tokio::time::sleep(PAUSE_PER_NODE * reports.len() as u32).await;
            let _ = tokio::time::timeout(ROUND_INTERVAL, self.wait_list.changed.notified()).await;
        }
        scheduler.set_job_demand([WaitReason::Cores, WaitReason::Memory].map(UnmetDemand::none));
    }

    /// Returns the reports of this node and of the connected ones that respond.
    pub(crate) async fn collect_queue_reports(self: &Arc<Self>) -> BTreeMap<NodeId, QueueReport> {
        let node = &self.calls.node;
        let own = (node.me, self.queue_report());
        let others = node.connected().into_keys().filter(|other| *other != node.me);
        let requests = others.map(|other| async move {
            let request = self.request(other, CallId(0), JobRequest::ReportQueue, Bytes::new());
            let (CallReply::Done, body) =
                tokio::time::timeout(REPORT_TIMEOUT, request).await.ok()??
            else {
                return None;
            };
            let mut report: QueueReport = decode("queue report", &body).ok()?;
            report.waiting.retain(is_plausible);
            Some((other, report))
        });
        join_all(requests).await.into_iter().flatten().chain([own]).collect()
    }

    fn queue_report(&self) -> QueueReport {
        // A job that starts meanwhile appears in both parts, rather than in neither.
        let waiting = self.wait_list.front();
        let accepting = self.calls.node.scheduler.accepts_remote_calls();
        QueueReport { accepting, waiting, ..self.claims.report(&NodeUsage::measure(&self.calls)) }
    }

    pub(crate) fn encoded_queue_report(&self) -> Bytes {
        let mut report = self.queue_report();
        loop {
            let bytes = encode(&report);
            if bytes.len() <= MAX_REPORT_BYTES {
                return Bytes::copy_from_slice(&bytes);
            }
            report.waiting.truncate(report.waiting.len() / 2);
            report.claims.truncate(report.claims.len() / 2);
        }
    }
}

/// The cost of planning a job grows with these numbers, which come from a peer.
fn is_plausible(job: &WaitingJob) -> bool {
    let groups = match &job.layout {
        RankLayout::Groups(groups) => groups.len(),
        _ => 0,
    };
    (1..=MAX_RANKS).contains(&job.ranks) && groups <= job.ranks as usize
}
