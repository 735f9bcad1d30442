//! Schedules anti-entropy repair, one task at a time. Pure.
//!
//! A round with a peer is due when the peer connects, when the membership changes, some time after
//! a put or a round failed on that peer, and every [`ROUND_INTERVAL`] in case no event reported a
//! missing replica. Settling, which turns surplus blobs into cached ones, is due whenever there are
//! any.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::id::NodeId;

/// The delay before a failed task is retried. It doubles with each consecutive failure.
pub const RETRY: Duration = Duration::from_secs(5);
const DOUBLINGS: u32 = 4;

/// The interval between rounds with the same peer, each of which costs one query per thousand
/// blobs. A periodic round finds, for example, a blob that was stored by a node with an outdated
/// view of the membership.
pub const PERIOD: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RepairJob {
    /// Sends a peer the blobs that it should have but lacks.
    Round(NodeId),
    /// Sends surplus blobs to their targets, and then stops retaining them.
    Settle,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairEvent {
    /// The peers that are now connected, each with the id of its connection.
    Connected(BTreeMap<NodeId, u64>),
    /// A put failed to store a replica on this peer.
    Missed(NodeId),
    Ended {
        job: RepairJob,
        /// False if the task must be retried.
        complete: bool,
    },
    /// The actor polled the membership and the local blobs.
    Looked { changed: bool, surplus: bool },
    /// The timer of [`RepairEffect::Wake`] has fired.
    Woken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepairEffect {
    Begin(RepairJob),
    /// Deliver [`RepairEvent::Woken`] at this time. Replaces any earlier timer.
    Wake(Instant),
}

#[derive(Debug, Default)]
pub struct RepairPlan {
    links: BTreeMap<NodeId, u64>,
    due: BTreeMap<RepairJob, Instant>,
    failures: BTreeMap<RepairJob, u32>,
    running: Option<RepairJob>,
}

impl RepairPlan {
    pub fn on(&mut self, now: Instant, event: RepairEvent) -> Vec<RepairEffect> {
        match event {
            RepairEvent::Connected(links) => self.connected(now, links),
            RepairEvent::Missed(peer) => self.retry(now, RepairJob::Round(peer)),
            RepairEvent::Ended { job, complete } => {
                debug_assert_eq!(self.running, Some(job), "only the running task can finish");
                self.running = None;
                if complete {
                    self.failures.remove(&job);
                    self.due_again(now + PERIOD, job);
                } else {
                    self.retry(now, job);
                    *self.failures.entry(job).or_default() += 1;
                }
            }
            RepairEvent::Looked { changed, surplus } => {
                if changed {
                    let rounds = self.links.keys().map(|peer| RepairJob::Round(*peer));
                    self.due.extend(rounds.chain([RepairJob::Settle]).map(|job| (job, now)));
                }
                if surplus && self.running != Some(RepairJob::Settle) {
                    self.due.entry(RepairJob::Settle).or_insert(now);
                }
            }
            RepairEvent::Woken => {}
        }
        self.next(now).into_iter().collect()
    }

    fn connected(&mut self, now: Instant, links: BTreeMap<NodeId, u64>) {
        for (peer, link) in &links {
            if self.links.get(peer) != Some(link) {
                self.due.insert(RepairJob::Round(*peer), now);
                self.failures.remove(&RepairJob::Round(*peer));
                // Settling may have been waiting for this peer.
                if let Some(at) = self.due.get_mut(&RepairJob::Settle) {
                    *at = now;
                }
            }
        }
        let alive =
            |job: &RepairJob| !matches!(job, RepairJob::Round(peer) if !links.contains_key(peer));
        self.due.retain(|job, _| alive(job));
        self.failures.retain(|job, _| alive(job));
        self.links = links;
    }

    fn due_again(&mut self, at: Instant, job: RepairJob) {
        if matches!(job, RepairJob::Round(peer) if self.links.contains_key(&peer)) {
            self.due.entry(job).or_insert(at);
        }
    }

    /// Schedules a retry with exponential backoff. A disconnected peer needs none, because it gets
    /// a round when it reconnects.
    fn retry(&mut self, now: Instant, job: RepairJob) {
        if !matches!(job, RepairJob::Round(peer) if !self.links.contains_key(&peer)) {
            let failures = self.failures.get(&job).copied().unwrap_or_default();
            let at = now + RETRY * 2u32.pow(failures.min(DOUBLINGS));
            let due = self.due.entry(job).or_insert(at);
            *due = at.min(*due);
        }
    }

    fn next(&mut self, now: Instant) -> Option<RepairEffect> {
        if self.running.is_some() {
            return None;
        }
        let (job, at) = self.due.iter().min_by_key(|(_, at)| **at).map(|(p, at)| (*p, *at))?;
        if at > now {
            return Some(RepairEffect::Wake(at));
        }
        self.due.remove(&job);
        self.running = Some(job);
        Some(RepairEffect::Begin(job))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N2: NodeId = NodeId(2);
    const N3: NodeId = NodeId(3);

    fn connected(links: &[(NodeId, u64)]) -> RepairEvent {
        RepairEvent::Connected(links.iter().copied().collect())
    }

    fn ended(peer: NodeId, complete: bool) -> RepairEvent {
        RepairEvent::Ended { job: RepairJob::Round(peer), complete }
    }

    fn round(peer: NodeId) -> RepairEffect {
        RepairEffect::Begin(RepairJob::Round(peer))
    }

    fn looked(changed: bool, surplus: bool) -> RepairEvent {
        RepairEvent::Looked { changed, surplus }
    }

    #[test]
    fn a_peer_is_due_once_for_each_connection_one_round_at_a_time() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.on(now, connected(&[(N2, 1), (N3, 1)])), [round(N2)]);
        assert_eq!(repair.on(now, ended(N2, true)), [round(N3)]);
        let later = RepairEffect::Wake(now + PERIOD);
        assert_eq!(repair.on(now, ended(N3, true)), [later]);
        assert_eq!(repair.on(now, connected(&[(N2, 1), (N3, 1)])), [later]);
        assert_eq!(repair.on(now, connected(&[(N3, 1)])), [later]);
        assert_eq!(repair.on(now, connected(&[(N2, 2), (N3, 1)])), [round(N2)]);
    }

    #[test]
    fn a_new_connection_during_a_round_makes_another() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.on(now, connected(&[(N2, 1)])), [round(N2)]);
        assert_eq!(repair.on(now, connected(&[(N2, 2)])), []);
        assert_eq!(repair.on(now, ended(N2, false)), [round(N2)]);
    }

    #[test]
    fn failures_are_retried_after_a_while_and_only_on_who_is_there() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.on(now, connected(&[(N2, 1)])), [round(N2)]);
        assert_eq!(repair.on(now, ended(N2, false)), [RepairEffect::Wake(now + RETRY)]);
        assert_eq!(repair.on(now, RepairEvent::Missed(N2)), [RepairEffect::Wake(now + RETRY)]);
        assert_eq!(repair.on(now + RETRY, RepairEvent::Woken), [round(N2)]);
        assert_eq!(repair.on(now + RETRY, connected(&[])), []);
        assert_eq!(repair.on(now + RETRY, ended(N2, false)), []);
        assert_eq!(repair.on(now + RETRY, RepairEvent::Missed(N2)), []);
    }

    #[test]
    fn a_peer_that_comes_does_not_wait_for_one_that_is_retried() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.on(now, connected(&[(N2, 1)])), [round(N2)]);
        assert_eq!(repair.on(now, ended(N2, false)), [RepairEffect::Wake(now + RETRY)]);
        assert_eq!(repair.on(now, connected(&[(N2, 1), (N3, 1)])), [round(N3)]);
        assert_eq!(repair.on(now, ended(N3, true)), [RepairEffect::Wake(now + RETRY)]);
    }

    #[test]
    fn failure_after_failure_is_retried_more_and_more_seldom() {
        let (mut repair, mut now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.on(now, connected(&[(N2, 1)])), [round(N2)]);
        for wait in [1, 2, 4, 8, 16, 16] {
            let at = now + RETRY * wait;
            assert_eq!(repair.on(now, ended(N2, false)), [RepairEffect::Wake(at)]);
            now = at;
            assert_eq!(repair.on(now, RepairEvent::Woken), [round(N2)]);
        }
        assert_eq!(repair.on(now, connected(&[(N2, 2)])), []);
        assert_eq!(repair.on(now, ended(N2, true)), [round(N2)]);
        assert_eq!(repair.on(now, ended(N2, false)), [RepairEffect::Wake(now + RETRY)]);
    }

    #[test]
    fn a_change_of_members_makes_rounds_to_all_and_settles_last() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.on(now, connected(&[(N2, 1), (N3, 1)])), [round(N2)]);
        assert_eq!(repair.on(now, ended(N2, true)), [round(N3)]);
        let later = RepairEffect::Wake(now + PERIOD);
        assert_eq!(repair.on(now, ended(N3, true)), [later]);
        assert_eq!(repair.on(now, looked(false, false)), [later]);
        assert_eq!(repair.on(now, looked(true, false)), [round(N2)]);
        assert_eq!(repair.on(now, ended(N2, true)), [round(N3)]);
        assert_eq!(repair.on(now, ended(N3, true)), [RepairEffect::Begin(RepairJob::Settle)]);
        assert_eq!(
            repair.on(now, RepairEvent::Ended { job: RepairJob::Settle, complete: true }),
            [later]
        );
        assert_eq!(repair.on(now + PERIOD, RepairEvent::Woken), [round(N2)]);
    }

    #[test]
    fn surplus_blobs_are_settled_when_they_come_and_when_a_node_they_wait_for_comes() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        let settle = RepairEffect::Begin(RepairJob::Settle);
        let failed = RepairEvent::Ended { job: RepairJob::Settle, complete: false };
        assert_eq!(repair.on(now, looked(false, true)), [settle]);
        assert_eq!(repair.on(now, looked(false, true)), []);
        assert_eq!(repair.on(now, failed), [RepairEffect::Wake(now + RETRY)]);
        assert_eq!(repair.on(now, looked(false, true)), [RepairEffect::Wake(now + RETRY)]);
        assert_eq!(repair.on(now, connected(&[(N2, 1)])), [round(N2)]);
        assert_eq!(repair.on(now, ended(N2, true)), [settle]);
    }
}
