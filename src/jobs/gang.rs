//! Gang scheduling: the launcher reserves permits for all ranks of a job at once, or for none.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::spec::CallSpec;
use faasm_scheduler::PlacementConstraints;
use faasm_types::id::{CallId, NodeId};
use faasm_util::backoff::Backoff;
use faasm_util::clock;
use faasm_util::plural::counted;
use faasm_wire::calls::CallReply;
use faasm_wire::jobs::queue::{ClaimCondition, ClaimRanks, RankResources};
use faasm_wire::jobs::{JobMessage, JobRequest, ReserveRanks};
use futures_util::future::join_all;

use super::checkpoints::RankGroups;
use super::pending::PendingJob;
use super::plan::{HostCapacity, RankMapping, plan};
use super::{JobRun, Jobs, ONE_CORE};

/// For this long, the load reports of nodes may still count the ranks of a job's previous attempt.
const STALE_REPORT_AGE: Duration = Duration::from_secs(2);
/// The initial and maximum pause between attempts to reserve capacity.
const RESERVE_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(15), Duration::from_millis(350));
/// How many mappings one attempt tries, if nodes have less capacity than they reported.
const MAX_PLANS: usize = 4;

pub(super) fn reserve_backoff() -> Backoff {
    Backoff::new(RESERVE_BACKOFF.0, RESERVE_BACKOFF.1)
}

/// Ranks that run one function.
pub(super) struct GangRequest<'a> {
    /// A call of that function.
    pub spec: &'a CallSpec,
    /// The acceptable numbers of ranks, the preferred one first. It is not empty.
    pub sizes: &'a [u32],
    pub map_by: RankMapping,
    /// Set if the job restarts. It overrides `map_by`.
    pub groups: Option<RankGroups<'a>>,
}

/// The permits that nodes have reserved for a job. Dropping it releases the unused ones.
pub(super) struct GangReservation<'a> {
    jobs: &'a Arc<Jobs>,
    job: CallId,
    /// Identifies this reservation, so that releasing it does not release a later one.
    pub ticket: u64,
    /// The node of each rank.
    pub nodes: Vec<NodeId>,
}

impl Drop for GangReservation<'_> {
    fn drop(&mut self) {
        for node in ranks_by_node(&self.nodes).into_keys() {
            self.jobs.notify(node, self.job, JobMessage::Release(self.ticket), &[]);
        }
    }
}

impl<'a> GangReservation<'a> {
    /// Waits until the job is its user's first and there are permits. Meanwhile, the job's status
    /// says what it is waiting for.
    pub async fn acquire(run: &'a JobRun, spec: &CallSpec, groups: Option<RankGroups<'_>>) -> Self {
        let stale_until = clock::now() + STALE_REPORT_AGE;
        let mut backoff = reserve_backoff();
        let (sizes, map_by) = ([run.spec.ranks], run.spec.map_by);
        let request = GangRequest { spec, sizes: &sizes, map_by, groups };
        loop {
            let ahead = run.pending.lock().as_ref().map_or(0, PendingJob::jobs_ahead);
            if ahead > 0 {
                let jobs = counted(ahead, "job");
                run.set_status(format!("waiting behind {jobs} of the same user"));
            } else {
                let hosts = match groups {
                    None => run.candidate_hosts(&spec.needs),
                    Some(_) => run.all_hosts(&spec.needs),
                };
                let may_be_stale =
                    groups.is_some_and(|it| clock::now() < stale_until && !it.fit_at_home(&hosts));
                if groups.is_none()
                    && let Some(reservation) = Self::try_free_cores(run, spec, hosts.clone()).await
                {
                    return reservation;
                }
                if !may_be_stale
                    && let Some(reservation) = Self::try_acquire(run, &request, hosts).await
                {
                    return reservation;
                }
            }
            tokio::time::sleep(run.next_delay(&mut backoff)).await;
        }
    }

    /// Places a job outside the queue so that it shares as few cores as possible with other jobs. The
    /// nodes are asked for their claims only if the usual placement would share some.
    async fn try_free_cores(
        run: &'a JobRun,
        spec: &CallSpec,
        all_hosts: Vec<HostCapacity>,
    ) -> Option<Self> {
        let JobRun { spec: job, jobs, .. } = run;
        let mut nodes =
            plan(job.ranks, job.map_by, &all_hosts).ok().filter(|_| jobs.is_finalized())?;
        let mut shares_cores = false;
        for plans in 1..=MAX_PLANS {
            let condition = if shares_cores || plans == MAX_PLANS {
                ClaimCondition::Always
            } else {
                ClaimCondition::Unshared
            };
            if let Ok(reservation) =
                Self::request(run, spec, nodes, condition, |_, _| ONE_CORE).await
            {
                run.set_shares_cores(shares_cores);
                return Some(reservation);
            }
            let mut free = BTreeMap::new();
            for (node, report) in jobs.collect_queue_reports().await {
                if report.claims.iter().any(|claim| claim.submission.job != spec.call) {
                    free.insert(node, report.free.count(ONE_CORE));
                }
            }
            let mut hosts = all_hosts.clone();
            if job.hosts.is_empty() {
                hosts.iter_mut().for_each(|it| it.cores = *free.get(&it.node).unwrap_or(&it.cores));
                hosts.sort_by_key(|host| Reverse(host.cores));
            }
            nodes = plan(job.ranks, job.map_by, &hosts).ok()?;
            let is_short = |(node, ranks)| free.get(&node).is_some_and(|free| *free < ranks);
            shares_cores = ranks_by_node(&nodes).into_iter().any(is_short);
        }
        None
    }

    /// Reserves the first of the request's sizes that fits on `hosts`. If none does, the job's
    /// status says why.
    pub async fn try_acquire(
        run: &'a JobRun,
        request: &GangRequest<'_>,
        mut hosts: Vec<HostCapacity>,
    ) -> Option<Self> {
        let gang = &run.spec;
        let smallest = request.sizes.iter().copied().min().expect("a request has a size");
        let ranks = counted(smallest, "rank");
        for _ in 0..MAX_PLANS {
            let free: u64 = hosts.iter().map(|host| u64::from(host.free)).sum();
            let size = request.sizes.iter().copied().find(|size| u64::from(*size) <= free);
            let planned = match request.groups {
                None => {
                    plan(size.unwrap_or(smallest), request.map_by, &hosts).map_err(|shortage| {
                        let noun =
                            if gang.hosts.is_empty() { "available node" } else { "listed host" };
                        format!("{} would fit on {}", shortage.free, counted(shortage.nodes, noun))
                    })
                }
                Some(groups) => groups.place(&hosts).ok_or_else(|| {
                    let mib = groups.memory.iter().sum::<u64>() >> 20;
                    let nodes = counted(hosts.len(), "available node");
                    format!("with {mib} MiB of memory, they do not fit on {nodes}")
                }),
            };
            let report =
                |reason| run.set_status(format!("waiting for capacity for {ranks}; {reason}"));
            let nodes = planned.map_err(report).ok()?;
            let always = ClaimCondition::Always;
            let rejected =
                match Self::request(run, request.spec, nodes, always, |_, _| ONE_CORE).await {
                    Ok(reservation) => return Some(reservation),
                    Err(rejected) => rejected,
                };
            for host in &mut hosts {
                host.free = rejected.get(&host.node).map_or(host.free, |free| host.free.min(*free));
            }
        }
        run.set_status(format!("waiting for capacity for {ranks}; other calls took it first"));
        None
    }

    /// Requests the permits for a rank on each of `nodes`. `per_rank` says what each claims, given its node
    /// and the number of ranks there. Fails with the nodes that rejected the request, each with the number of
    /// ranks that it has capacity for.
    pub async fn request(
        run: &'a JobRun,
        spec: &CallSpec,
        nodes: Vec<NodeId>,
        condition: ClaimCondition,
        per_rank: impl Fn(NodeId, u32) -> RankResources,
    ) -> Result<Self, BTreeMap<NodeId, u32>> {
        let JobRun { jobs, call: job, .. } = run;
        let ticket = jobs.calls.node.random_u128() as u64;
        let reservation = Self { jobs, job: *job, ticket, nodes };
        let requests = ranks_by_node(&reservation.nodes).into_iter().map(|(node, ranks)| {
            let permits = ReserveRanks {
                ticket,
                user: spec.key.user.to_string(),
                name: spec.key.name.to_string(),
                ranks,
                instances: spec.entry.limits.instances,
            };
            let request = if jobs.is_finalized() {
                JobRequest::Claim(Box::new(ClaimRanks {
                    permits,
                    per_rank: per_rank(node, ranks),
                    condition,
                    submitted_us: run.submitted_us(),
                    time_limit_ms: run.remaining_time(spec).as_millis() as u64,
                }))
            } else {
                JobRequest::Reserve(permits)
            };
            async move {
                match jobs.request(node, *job, request, Bytes::new()).await {
                    Some((CallReply::Done, _)) => None,
                    Some((CallReply::InsufficientCapacity(n), _)) => Some((node, n.min(ranks - 1))),
                    _ => Some((node, 0)),
                }
            }
        });
        let rejected: BTreeMap<_, _> = join_all(requests).await.into_iter().flatten().collect();
        if rejected.is_empty() { Ok(reservation) } else { Err(rejected) }
    }
}

fn ranks_by_node(nodes: &[NodeId]) -> BTreeMap<NodeId, u32> {
    let mut counts = BTreeMap::new();
    nodes.iter().for_each(|node| *counts.entry(*node).or_default() += 1);
    counts
}

impl JobRun {
    /// The nodes that the function may use, whatever hosts the job has listed.
    pub(super) fn all_hosts(&self, needs: &PlacementConstraints) -> Vec<HostCapacity> {
        let nodes = self.jobs.calls.node.scheduler.node_capacities(needs);
        nodes.into_iter().map(HostCapacity::from).collect()
    }

    /// The nodes that the job's initial ranks may use, in order of preference.
    pub(super) fn candidate_hosts(&self, needs: &PlacementConstraints) -> Vec<HostCapacity> {
        let node = &self.jobs.calls.node;
        let mut nodes = node.scheduler.node_capacities(needs);
        if self.spec.hosts.is_empty() {
            nodes.sort_by_key(|host| (Reverse(host.free), host.node != node.me, host.node));
            return nodes.into_iter().map(HostCapacity::from).collect();
        }
        let listed = self.spec.hosts.iter().filter_map(|host| {
            let capacity = nodes.iter().find(|capacity| capacity.node == host.node)?;
            Some(HostCapacity::from(*capacity).with_slots(host.slots))
        });
        listed.collect()
    }

    /// Jitter prevents a livelock between launchers that compete for the same permits.
    pub(super) fn next_delay(&self, backoff: &mut Backoff) -> Duration {
        let jitter = f64::from(self.jobs.calls.node.random_u128() as u8) / 255.0;
        backoff.next_delay_with_jitter(jitter)
    }
}
