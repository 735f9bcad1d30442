//! Gang scheduling: the launcher reserves permits for all ranks of a job at once, or for none.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use super::plan::{HostRoom, plan};
use super::queue::QueuePlace;
use super::{JobRun, Jobs};
use crate::backoff::Backoff;
use crate::calls::spec::CallSpec;
use crate::id::NodeId;
use crate::plural::counted;
use crate::wire::calls::CallReply;
use crate::wire::jobs::{JobMessage, JobRequest, ReserveRanks};

/// The initial and maximum pause between attempts to reserve capacity.
const PAUSE: (Duration, Duration) = (Duration::from_millis(15), Duration::from_millis(350));
/// How many mappings one attempt tries, if nodes have less capacity than they reported.
const PLANS: usize = 4;

/// The permits that nodes have reserved for a job. Dropping it releases the unused ones.
pub(super) struct ReservedRoom<'a> {
    jobs: &'a Jobs,
    spec: &'a CallSpec,
    /// Identifies this reservation, so that releasing it does not release a later one.
    pub ticket: u64,
    /// The node of each rank.
    pub nodes: Vec<NodeId>,
}

impl Drop for ReservedRoom<'_> {
    fn drop(&mut self) {
        for node in self.ranks_by_node().into_keys() {
            self.jobs.tell(node, self.spec.call, JobMessage::Release(self.ticket), &[]);
        }
    }
}

impl<'a> ReservedRoom<'a> {
    /// Waits until the job is first in its queue and there is capacity. Meanwhile, the job's status
    /// says what it is waiting for.
    pub async fn wait_for(run: &'a JobRun, spec: &'a CallSpec) -> Self {
        let mut backoff = Backoff::new(PAUSE.0, PAUSE.1);
        loop {
            let before = run.standing.lock().as_ref().map_or(0, QueuePlace::before);
            if before > 0 {
                run.says(format!("waiting behind {} of the same user", counted(before, "job")));
            } else if let Some(room) = Self::try_for(run, spec).await {
                return room;
            }
            // Jitter prevents a livelock between launchers that compete for the same permits.
            let jitter = f64::from(run.jobs.calls.node.draw() as u8) / 255.0;
            tokio::time::sleep(backoff.pause_with(jitter)).await;
        }
    }

    async fn try_for(run: &'a JobRun, spec: &'a CallSpec) -> Option<Self> {
        let JobRun { gang, jobs, .. } = run;
        let ranks = counted(gang.ranks, "rank");
        let mut hosts = rooms(run, spec);
        for _ in 0..PLANS {
            let nodes = match plan(gang.ranks, gang.map_by, &hosts) {
                Ok(nodes) => nodes,
                Err(no) => {
                    let noun = if gang.hosts.is_empty() { "available node" } else { "listed host" };
                    let (free, nodes) = (no.free, counted(no.nodes, noun));
                    run.says(format!(
                        "waiting for capacity for {ranks}; {free} would fit on {nodes}"
                    ));
                    return None;
                }
            };
            let room = Self { jobs, spec, ticket: jobs.calls.node.draw() as u64, nodes };
            let less = room.reserve().await;
            if less.is_empty() {
                return Some(room);
            }
            for host in &mut hosts {
                host.free = less.get(&host.node).map_or(host.free, |free| host.free.min(*free));
            }
        }
        run.says(format!("waiting for capacity for {ranks}; other calls took it first"));
        None
    }

    /// Requests the permits from all nodes. Returns the nodes that rejected the request, each with
    /// the number of ranks that it has capacity for.
    async fn reserve(&self) -> BTreeMap<NodeId, u32> {
        let asks = self.ranks_by_node().into_iter().map(|(node, ranks)| async move {
            let request = JobRequest::Reserve(ReserveRanks {
                ticket: self.ticket,
                user: self.spec.key.user.to_string(),
                name: self.spec.key.name.to_string(),
                ranks,
                instances: self.spec.entry.limits.instances,
            });
            match self.jobs.ask(node, self.spec.call, request, Bytes::new()).await {
                Some((CallReply::Done, _)) => None,
                Some((CallReply::NoRoom(free), _)) => Some((node, free.min(ranks - 1))),
                _ => Some((node, 0)),
            }
        });
        join_all(asks).await.into_iter().flatten().collect()
    }

    fn ranks_by_node(&self) -> BTreeMap<NodeId, u32> {
        let mut counts = BTreeMap::new();
        self.nodes.iter().for_each(|node| *counts.entry(*node).or_default() += 1);
        counts
    }
}

/// The nodes that a job may use, in order of preference.
fn rooms(run: &JobRun, spec: &CallSpec) -> Vec<HostRoom> {
    let node = &run.jobs.calls.node;
    let mut rooms = node.scheduler.rooms(&spec.needs);
    if run.gang.hosts.is_empty() {
        rooms.sort_by_key(|room| (std::cmp::Reverse(room.free), room.node != node.me, room.node));
        return rooms.into_iter().map(HostRoom::from).collect();
    }
    let named = run.gang.hosts.iter().filter_map(|host| {
        let room = rooms.iter().find(|room| room.node == host.node)?;
        let most = host.slots.unwrap_or(u32::MAX);
        let cores = host.slots.unwrap_or(room.cores);
        Some(HostRoom { node: room.node, free: room.free.min(most), cores })
    });
    named.collect()
}
