//! One job's wait in the queue, until its nodes have granted its claims.

use std::collections::BTreeMap;
use std::time::Duration;

use faasm_calls::spec::CallSpec;
use faasm_config::units::format_size;
use faasm_instance::TerminationReason;
use faasm_types::errno::CallError;
use faasm_types::id::{Attempt, NodeId};
use faasm_util::clock;
use faasm_util::plural::counted;
use faasm_wire::jobs::queue::{
    AllowedHost, ClaimCondition, JobSubmission, RankGroup, RankLayout, RankResources, WaitingJob,
};

use super::backfill::{QueueDecision, QueueWait};
use super::fit::JobAllocation;
use super::options::{ONE_CORE, QueueTerms};
use super::wait_list::QueueOrder;
use crate::reservations::RESERVATION_TTL;
use crate::{GangReservation, JobRun, RankGroups, RankMapping};

/// After this many rejections, the cause is not a race with another launcher. The job then stands aside
/// for [`STAND_ASIDE`], because the plans keep its cores free meanwhile.
const MAX_REJECTIONS: u32 = 4;
const STAND_ASIDE: Duration = Duration::from_secs(2);
/// After a restart, nodes adopt the waiting jobs in any order. None starts for this long, so that the older ones
/// are back by then.
const ADOPTION_TIME: Duration = Duration::from_secs(5);

impl JobRun {
    /// Waits for the job's turn, and starts its time limit. Fails if another launcher takes over.
    pub(crate) async fn wait_for_turn(
        &self,
        spec: &CallSpec,
        terms: QueueTerms,
        attempt: Attempt,
        groups: Option<RankGroups<'_>>,
    ) -> Result<GangReservation<'_>, CallError> {
        let job = self.waiting_job(spec, terms, groups);
        let reservation = loop {
            if let Some(reservation) = self.wait_for_claims(spec, &job, groups).await? {
                break reservation;
            }
            self.set_status("waiting for instance permits, which other calls hold");
            tokio::time::sleep(STAND_ASIDE).await;
        };
        // The row counts this attempt only now, so that the loss of a waiting job uses no retry.
        let granted_at = clock::now();
        let is_recorded = spec.record_retry(Attempt(attempt.0 + 1)).await;
        if !is_recorded || clock::now() > granted_at + RESERVATION_TTL / 2 {
            // The reservation may have expired. Leaving also resets the row's count.
            self.leave_queue();
            return Err(TerminationReason::SessionLapsed.error());
        }
        self.launch_deadline.get_or_init(|| clock::now() + terms.time_limit);
        Ok(reservation)
    }

    /// Returns `None` if nodes keep rejecting what the plans have chosen.
    async fn wait_for_claims(
        &self,
        spec: &CallSpec,
        job: &WaitingJob,
        groups: Option<RankGroups<'_>>,
    ) -> Result<Option<GangReservation<'_>>, CallError> {
        // A job with checkpoints moves by its own rules, and one that has run must count its attempts.
        let is_movable = spec.tree.fencing_token > 0
            && self.checkpoints.is_none()
            && self.spec.is_adoptable()
            && self.launch_deadline.get().is_none();
        let (mut entry, is_first) = self.jobs.wait_list.join(job.clone(), is_movable);
        if is_first {
            self.jobs.calls.node.spawn(self.jobs.clone().run_queue_rounds());
        }
        let not_before = if spec.tree.fencing_token > 1 {
            *self.jobs.wait_list.first_adoption.get_or_init(clock::now) + ADOPTION_TIME
        } else {
            clock::now()
        };
        let mut rejections = 0;
        while rejections < MAX_REJECTIONS {
            let order = entry.orders.borrow_and_update().clone();
            match order {
                QueueOrder::Move => {
                    self.leave_queue();
                    return Err(TerminationReason::Cancelled.error());
                }
                QueueOrder::Decided(QueueDecision::Wait(wait)) => {
                    self.set_status(describe(wait, job))
                }
                QueueOrder::Decided(QueueDecision::Start(_)) if clock::now() < not_before => {
                    self.set_status("waiting for other jobs to return to the queue");
                }
                QueueOrder::Decided(QueueDecision::Start(allocation)) => {
                    let nodes = nodes_of_ranks(&allocation, job, groups);
                    let per_rank = |node, ranks: u32| {
                        let RankResources { cpus, memory } = allocation.claims[&node];
                        RankResources {
                            cpus: cpus / u64::from(ranks),
                            memory: memory / u64::from(ranks),
                        }
                    };
                    match GangReservation::request(
                        self,
                        spec,
                        nodes,
                        ClaimCondition::Free,
                        per_rank,
                    )
                    .await
                    {
                        Ok(reservation) => return Ok(Some(reservation)),
                        Err(_) => rejections += 1,
                    }
                    // A plan that was made meanwhile may be as outdated as this one.
                    entry.orders.mark_unchanged();
                }
            }
            entry.orders.changed().await.expect("the list has the sender while the entry exists");
        }
        Ok(None)
    }

    fn waiting_job(
        &self,
        spec: &CallSpec,
        terms: QueueTerms,
        groups: Option<RankGroups<'_>>,
    ) -> WaitingJob {
        let layout = match (groups, self.spec.queue.ranks_per_node, self.spec.map_by) {
            (Some(groups), ..) => RankLayout::Groups(groups.describe()),
            (None, Some(ranks), _) => RankLayout::PerNode(ranks),
            (None, None, RankMapping::Slot) => RankLayout::FewestNodes,
            (None, None, RankMapping::Node) => RankLayout::RoundRobin,
        };
        let hosts = if groups.is_some() || self.spec.hosts.is_empty() {
            spec.needs.pin.iter().map(|&node| AllowedHost { node, max_ranks: u32::MAX }).collect()
        } else {
            let slots = |node, slots: Option<u32>| {
                if spec.needs.allows(node) { slots.unwrap_or(u32::MAX) } else { 0 }
            };
            let listed = self.spec.hosts.iter();
            listed
                .map(|it| AllowedHost { node: it.node, max_ranks: slots(it.node, it.slots) })
                .collect()
        };
        WaitingJob {
            submission: JobSubmission {
                job: spec.call,
                user: spec.key.user.to_string(),
                submitted_us: self.submitted_us(),
            },
            ranks: self.spec.ranks,
            per_rank: terms.per_rank,
            time_limit_ms: self.remaining_time(spec).as_millis() as u64,
            layout,
            hosts,
            max_per_node: spec.entry.limits.instances,
        }
    }
}

fn nodes_of_ranks(
    allocation: &JobAllocation,
    job: &WaitingJob,
    ranks: Option<RankGroups<'_>>,
) -> Vec<NodeId> {
    let (RankLayout::Groups(groups), Some(ranks)) = (&job.layout, ranks) else {
        return allocation.nodes.clone();
    };
    let homes = groups.iter().map(|RankGroup { home, .. }| home);
    let targets: BTreeMap<_, _> = homes.zip(&allocation.nodes).collect();
    ranks.homes.iter().map(|home| *targets[home]).collect()
}

fn describe(wait: QueueWait, job: &WaitingJob) -> String {
    let cores = |cpus: u64| match cpus {
        cpus if cpus == ONE_CORE.cpus => "1 core".to_owned(),
        cpus => format!("{} cores", cpus as f64 / ONE_CORE.cpus as f64),
    };
    match wait {
        QueueWait::Cores { needed, free: 0 } => {
            format!("waiting for {} (none is free)", cores(needed))
        }
        QueueWait::Cores { needed, free } if free < needed => {
            format!("waiting for {} (only {} free)", cores(needed), cores(free))
        }
        QueueWait::Cores { needed, .. } => {
            format!("waiting for {} (the free ones are on the wrong nodes)", cores(needed))
        }
        QueueWait::Memory { needed: 0 } => "waiting for the memory of its checkpoint".to_owned(),
        QueueWait::Memory { needed } => format!("waiting for {} of memory", format_size(needed)),
        QueueWait::Behind(other) => format!("waiting behind job {other}, which it could delay"),
        QueueWait::Backlog => "waiting for earlier jobs to start".to_owned(),
        QueueWait::TooLarge => {
            let size = match job.per_rank.memory {
                0 => String::new(),
                memory => format!(" of {} each", format_size(memory)),
            };
            let ranks = counted(job.ranks, "rank");
            if job.hosts.is_empty() {
                return format!(
                    "waiting for more nodes; {ranks}{size} would not fit on the available ones"
                );
            }
            let hosts =
                Vec::from_iter(job.hosts.iter().map(|host| host.node.to_string())).join(",");
            format!(
                "waiting for its hosts {hosts}, which are down, removed, or too small for {ranks}{size}"
            )
        }
    }
}
