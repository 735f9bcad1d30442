//! Gang scheduling: the launcher reserves permits for all ranks of a job at once, or for none.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use super::plan::{HostCapacity, plan};
use super::queue::JobQueueEntry;
use super::{JobRun, Jobs};
use crate::backoff::Backoff;
use crate::calls::spec::CallSpec;
use crate::id::NodeId;
use crate::plural::counted;
use crate::wire::calls::CallReply;
use crate::wire::jobs::{JobMessage, JobRequest, ReserveRanks};

/// The initial and maximum pause between attempts to reserve capacity.
const RESERVE_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(15), Duration::from_millis(350));
/// How many mappings one attempt tries, if nodes have less capacity than they reported.
const MAX_PLANS: usize = 4;

/// The permits that nodes have reserved for a job. Dropping it releases the unused ones.
pub(super) struct GangReservation<'a> {
    jobs: &'a Jobs,
    spec: &'a CallSpec,
    /// Identifies this reservation, so that releasing it does not release a later one.
    pub ticket: u64,
    /// The node of each rank.
    pub nodes: Vec<NodeId>,
}

impl Drop for GangReservation<'_> {
    fn drop(&mut self) {
        for node in self.ranks_by_node().into_keys() {
            self.jobs.notify(node, self.spec.call, JobMessage::Release(self.ticket), &[]);
        }
    }
}

impl<'a> GangReservation<'a> {
    /// Waits until the job is first in its queue and there is capacity. Meanwhile, the job's status
    /// says what it is waiting for.
    pub async fn acquire(run: &'a JobRun, spec: &'a CallSpec) -> Self {
        let mut backoff = Backoff::new(RESERVE_BACKOFF.0, RESERVE_BACKOFF.1);
        loop {
            let ahead = run.queue_entry.lock().as_ref().map_or(0, JobQueueEntry::jobs_ahead);
            if ahead > 0 {
                let jobs = counted(ahead, "job");
                run.set_status(format!("waiting behind {jobs} of the same user"));
            } else if let Some(reservation) = Self::try_acquire(run, spec).await {
                return reservation;
            }
            // Jitter prevents a livelock between launchers that compete for the same permits.
            let jitter = f64::from(run.jobs.calls.node.random_u128() as u8) / 255.0;
            tokio::time::sleep(backoff.next_delay_with_jitter(jitter)).await;
        }
    }

    async fn try_acquire(run: &'a JobRun, spec: &'a CallSpec) -> Option<Self> {
        let JobRun { spec: gang, jobs, .. } = run;
        let ranks = counted(gang.ranks, "rank");
        let mut hosts = candidate_hosts(run, spec);
        for _ in 0..MAX_PLANS {
            let nodes = match plan(gang.ranks, gang.map_by, &hosts) {
                Ok(nodes) => nodes,
                Err(shortage) => {
                    let noun = if gang.hosts.is_empty() { "available node" } else { "listed host" };
                    let (free, nodes) = (shortage.free, counted(shortage.nodes, noun));
                    run.set_status(format!(
                        "waiting for capacity for {ranks}; {free} would fit on {nodes}"
                    ));
                    return None;
                }
            };
            let reservation =
                Self { jobs, spec, ticket: jobs.calls.node.random_u128() as u64, nodes };
            let rejected = reservation.reserve().await;
            if rejected.is_empty() {
                return Some(reservation);
            }
            for host in &mut hosts {
                host.free = rejected.get(&host.node).map_or(host.free, |free| host.free.min(*free));
            }
        }
        run.set_status(format!("waiting for capacity for {ranks}; other calls took it first"));
        None
    }

    /// Requests the permits from all nodes. Returns the nodes that rejected the request, each with
    /// the number of ranks that it has capacity for.
    async fn reserve(&self) -> BTreeMap<NodeId, u32> {
        let requests = self.ranks_by_node().into_iter().map(|(node, ranks)| async move {
            let request = JobRequest::Reserve(ReserveRanks {
                ticket: self.ticket,
                user: self.spec.key.user.to_string(),
                name: self.spec.key.name.to_string(),
                ranks,
                instances: self.spec.entry.limits.instances,
            });
            match self.jobs.request(node, self.spec.call, request, Bytes::new()).await {
                Some((CallReply::Done, _)) => None,
                Some((CallReply::InsufficientCapacity(n), _)) => Some((node, n.min(ranks - 1))),
                _ => Some((node, 0)),
            }
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    fn ranks_by_node(&self) -> BTreeMap<NodeId, u32> {
        let mut counts = BTreeMap::new();
        self.nodes.iter().for_each(|node| *counts.entry(*node).or_default() += 1);
        counts
    }
}

/// The nodes that a job may use, in order of preference.
fn candidate_hosts(run: &JobRun, spec: &CallSpec) -> Vec<HostCapacity> {
    let node = &run.jobs.calls.node;
    let mut nodes = node.scheduler.node_capacities(&spec.needs);
    if run.spec.hosts.is_empty() {
        nodes.sort_by_key(|host| (Reverse(host.free), host.node != node.me, host.node));
        return nodes.into_iter().map(HostCapacity::from).collect();
    }
    let listed = run.spec.hosts.iter().filter_map(|host| {
        let capacity = nodes.iter().find(|capacity| capacity.node == host.node)?;
        let max = host.slots.unwrap_or(u32::MAX);
        let cores = host.slots.unwrap_or(capacity.cores);
        Some(HostCapacity { node: capacity.node, free: capacity.free.min(max), cores })
    });
    listed.collect()
}
