//! Decides which waiting jobs start, with EASY backfilling. Pure.
//!
//! A job's priority is the number of its user's earlier jobs that still run or wait, and then its age. Users
//! therefore get equal turns, and every job reaches the front. The first job that does not fit gets a
//! reservation, for the time at which the limits of the running jobs make room for it. Later jobs start only
//! if their own limit ends before that time, or if they use what the reservation leaves.

use std::collections::{BTreeMap, HashMap, HashSet};

use faasm_types::id::{CallId, NodeId};
use faasm_wire::jobs::queue::{JobSubmission, QueueReport, RankResources, WaitingJob};

use super::fit::{JobAllocation, JobFit, NodeResources};

/// Only this many jobs are considered at a time, which bounds the cost of a plan.
pub const PLANNED_JOBS: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueDecision {
    Start(JobAllocation),
    Wait(QueueWait),
}

/// Why a job waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueWait {
    /// In thousandths of a core, on the nodes that the job may use.
    Cores {
        needed: u64,
        free: u64,
    },
    Memory {
        needed: u64,
    },
    /// It fits, but could delay this job.
    Behind(CallId),
    /// It would not fit even if the nodes were idle.
    TooLarge,
    /// It is too far back to be considered.
    Backlog,
}

/// What the first job that does not fit will need.
struct HeadReservation {
    job: CallId,
    /// The latest time at which it can start.
    start_ms: u64,
    /// What will be left beside it.
    spare: NodeResources,
}

/// What running ranks will free, and when at the latest.
struct Release {
    after_ms: u64,
    node: NodeId,
    resources: RankResources,
}

struct QueuePlan {
    totals: NodeResources,
    free: NodeResources,
    releases: Vec<Release>,
    head: Option<HeadReservation>,
    is_complete: bool,
}

/// Returns a decision for each of the first [`PLANNED_JOBS`] jobs, not counting those that are too large.
/// `is_complete` is false if a node that is up has not reported.
pub fn plan(
    reports: &BTreeMap<NodeId, QueueReport>,
    is_complete: bool,
) -> HashMap<CallId, QueueDecision> {
    let hosts = || reports.iter().filter(|(_, report)| report.accepting);
    let releases = hosts().flat_map(|(node, report)| {
        let claims = report.claims.iter();
        claims.map(|it| Release { after_ms: it.remaining_ms, node: *node, resources: it.held })
    });
    let mut plan = QueuePlan {
        totals: hosts().map(|(node, report)| (*node, report.total)).collect(),
        free: hosts().map(|(node, report)| (*node, report.free)).collect(),
        releases: releases.collect(),
        head: None,
        is_complete,
    };
    let mut decisions = HashMap::new();
    let mut planned = 0;
    for job in in_order_of_priority(reports) {
        let decision = plan.decide(job);
        planned += usize::from(decision != QueueDecision::Wait(QueueWait::TooLarge));
        decisions.insert(job.submission.job, decision);
        if planned == PLANNED_JOBS {
            break;
        }
    }
    decisions
}

/// Omits a job that has claims, because it has started since its launcher's report.
fn in_order_of_priority(reports: &BTreeMap<NodeId, QueueReport>) -> Vec<&WaitingJob> {
    let running = reports.values().flat_map(|report| &report.claims);
    let running = running.map(|claim| (&claim.submission, None));
    let waiting = reports.values().flat_map(|report| &report.waiting);
    let waiting = waiting.map(|job| (&job.submission, Some(job)));
    let mut seen = HashSet::new();
    let all = running.chain(waiting).filter(|(submission, _)| seen.insert(submission.job));
    let all = by_turns(all.collect(), |(submission, _)| submission);
    all.into_iter().filter_map(|(_, waiting)| waiting).collect()
}

/// Sorts jobs so that every user's first one precedes any user's second one.
pub fn by_turns<T>(mut jobs: Vec<T>, submission: impl Fn(&T) -> &JobSubmission) -> Vec<T> {
    jobs.sort_by_key(|job| (submission(job).submitted_us, submission(job).job));
    let mut counts: HashMap<&str, usize> = HashMap::new();
    let next_turn = |job| {
        let count = counts.entry(submission(job).user.as_str()).or_default();
        *count += 1;
        *count
    };
    let turns: Vec<usize> = jobs.iter().map(next_turn).collect();
    let mut numbered: Vec<_> = turns.into_iter().zip(jobs).collect();
    numbered.sort_by_key(|(turn, _)| *turn);
    numbered.into_iter().map(|(_, job)| job).collect()
}

impl QueuePlan {
    fn decide(&mut self, job: &WaitingJob) -> QueueDecision {
        // The missing node may have the cores that the job's ranks would otherwise share for its whole run.
        let fit =
            JobFit::new(job, &self.totals).filter(|fit| self.is_complete || !fit.is_exclusive());
        let Some(fit) = fit else {
            return QueueDecision::Wait(QueueWait::TooLarge);
        };
        let Some(mut allocation) = fit.within(&self.free) else {
            if self.head.is_none() {
                self.head = self.reserve(job, &fit);
            }
            return QueueDecision::Wait(self.shortage(job, &fit));
        };
        if let Some(head) = self.head.as_mut().filter(|head| job.time_limit_ms > head.start_ms) {
            let harmless = self.free.iter().map(|(node, free)| (*node, free.min(head.spare[node])));
            let Some(beside) = fit.within(&harmless.collect()) else {
                return QueueDecision::Wait(QueueWait::Behind(head.job));
            };
            allocation = beside;
            subtract(&mut head.spare, &allocation);
        }
        subtract(&mut self.free, &allocation);
        for (&node, &resources) in &allocation.claims {
            self.releases.push(Release { after_ms: job.time_limit_ms, node, resources });
        }
        QueueDecision::Start(allocation)
    }

    /// Returns `None` if only calls that are not jobs hold what the job needs. Nobody knows when they end.
    fn reserve(&mut self, job: &WaitingJob, fit: &JobFit<'_>) -> Option<HeadReservation> {
        self.releases.sort_by_key(|release| release.after_ms);
        let mut held = NodeResources::new();
        for release in &self.releases {
            let held = held.entry(release.node).or_default();
            *held = *held + release.resources;
        }
        let mut spare = self.free.clone();
        for Release { after_ms, node, resources } in &self.releases {
            let remaining = held[node].saturating_sub(*resources);
            held.insert(*node, remaining);
            // Jobs outside the queue may have claimed more than the node has. Its caches count as free only
            // once it is idle.
            let unclaimed = self.totals[node].saturating_sub(remaining);
            let is_idle = remaining == RankResources::default();
            let free = if is_idle { unclaimed } else { unclaimed.min(spare[node] + *resources) };
            spare.insert(*node, free);
            if let Some(allocation) = fit.within(&spare) {
                subtract(&mut spare, &allocation);
                return Some(HeadReservation {
                    job: job.submission.job,
                    start_ms: *after_ms,
                    spare,
                });
            }
        }
        None
    }

    fn shortage(&self, job: &WaitingJob, fit: &JobFit<'_>) -> QueueWait {
        let with_all_memory = |(node, free): (&NodeId, &RankResources)| {
            (*node, RankResources { memory: self.totals[node].memory, ..*free })
        };
        if fit.within(&self.free.iter().map(with_all_memory).collect()).is_some() {
            return QueueWait::Memory { needed: fit.total().memory };
        }
        let is_allowed = |node| job.hosts.is_empty() || job.hosts.iter().any(|it| it.node == node);
        let free = self.free.iter().filter(|(node, _)| is_allowed(**node)).map(|(_, it)| it.cpus);
        QueueWait::Cores { needed: fit.total().cpus, free: free.fold(0, u64::saturating_add) }
    }
}

fn subtract(resources: &mut NodeResources, allocation: &JobAllocation) {
    for (node, claim) in &allocation.claims {
        let left = resources.get_mut(node).expect("an allocation uses only the given nodes");
        *left = left.saturating_sub(*claim);
    }
}
