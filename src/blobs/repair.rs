//! Schedules anti-entropy repair, one task at a time. Pure.
//!
//! A round with a peer is due when the peer connects, when the membership changes, some time after
//! a put or a round failed on that peer, and every [`ROUND_INTERVAL`] in case no event reported a
//! missing replica. Settling turns surplus blobs into cached ones, and is due while there are any.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;

/// The delay before a failed task is retried. It doubles with each consecutive failure.
pub const RETRY_DELAY: Duration = Duration::from_secs(5);
const MAX_BACKOFF_DOUBLINGS: u32 = 4;

/// The interval between rounds with the same peer, each of which costs one query per thousand
/// blobs. A periodic round finds, for example, a blob that was stored by a node with an outdated
/// view of the membership.
pub const ROUND_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RepairTask {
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
    Finished {
        task: RepairTask,
        /// False if the task must be retried.
        complete: bool,
    },
    /// The actor polled the membership and the local blobs.
    Polled { membership_changed: bool, has_surplus: bool },
    /// The timer of [`RepairEffect::Wake`] has fired.
    Woken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepairEffect {
    Start(RepairTask),
    /// Deliver [`RepairEvent::Woken`] at this time. Replaces any earlier timer.
    Wake(Instant),
}

#[derive(Debug, Default)]
pub struct RepairPlan {
    links: BTreeMap<NodeId, u64>,
    due: BTreeMap<RepairTask, Instant>,
    failures: BTreeMap<RepairTask, u32>,
    running: Option<RepairTask>,
}

impl RepairPlan {
    pub fn handle(&mut self, now: Instant, event: RepairEvent) -> Vec<RepairEffect> {
        match event {
            RepairEvent::Connected(links) => self.update_peers(now, links),
            RepairEvent::Missed(peer) => self.retry(now, RepairTask::Round(peer)),
            RepairEvent::Finished { task, complete } => {
                debug_assert_eq!(self.running, Some(task), "only the running task can finish");
                self.running = None;
                if complete {
                    self.failures.remove(&task);
                    self.schedule_next_round(now + ROUND_INTERVAL, task);
                } else {
                    self.retry(now, task);
                    *self.failures.entry(task).or_default() += 1;
                }
            }
            RepairEvent::Polled { membership_changed, has_surplus } => {
                if membership_changed {
                    let rounds = self.links.keys().map(|peer| RepairTask::Round(*peer));
                    self.due.extend(rounds.chain([RepairTask::Settle]).map(|task| (task, now)));
                }
                if has_surplus && self.running != Some(RepairTask::Settle) {
                    self.due.entry(RepairTask::Settle).or_insert(now);
                }
            }
            RepairEvent::Woken => {}
        }
        self.next_effect(now).into_iter().collect()
    }

    fn update_peers(&mut self, now: Instant, links: BTreeMap<NodeId, u64>) {
        for (peer, link) in &links {
            if self.links.get(peer) != Some(link) {
                self.due.insert(RepairTask::Round(*peer), now);
                self.failures.remove(&RepairTask::Round(*peer));
                // Settling may have been waiting for this peer.
                if let Some(at) = self.due.get_mut(&RepairTask::Settle) {
                    *at = now;
                }
            }
        }
        let is_relevant = |task: &RepairTask| !matches!(task, RepairTask::Round(peer) if !links.contains_key(peer));
        self.due.retain(|task, _| is_relevant(task));
        self.failures.retain(|task, _| is_relevant(task));
        self.links = links;
    }

    fn schedule_next_round(&mut self, at: Instant, task: RepairTask) {
        if matches!(task, RepairTask::Round(peer) if self.links.contains_key(&peer)) {
            self.due.entry(task).or_insert(at);
        }
    }

    /// Schedules a retry with exponential backoff. A disconnected peer needs none, because it gets
    /// a round when it reconnects.
    fn retry(&mut self, now: Instant, task: RepairTask) {
        if !matches!(task, RepairTask::Round(peer) if !self.links.contains_key(&peer)) {
            let failures = self.failures.get(&task).copied().unwrap_or_default();
            let at = now + RETRY_DELAY * 2u32.pow(failures.min(MAX_BACKOFF_DOUBLINGS));
            let due = self.due.entry(task).or_insert(at);
            *due = at.min(*due);
        }
    }

    fn next_effect(&mut self, now: Instant) -> Option<RepairEffect> {
        if self.running.is_some() {
            return None;
        }
        let (task, at) = self.due.iter().min_by_key(|(_, at)| **at).map(|(p, at)| (*p, *at))?;
        if at > now {
            return Some(RepairEffect::Wake(at));
        }
        self.due.remove(&task);
        self.running = Some(task);
        Some(RepairEffect::Start(task))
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
        RepairEvent::Finished { task: RepairTask::Round(peer), complete }
    }

    fn round(peer: NodeId) -> RepairEffect {
        RepairEffect::Start(RepairTask::Round(peer))
    }

    fn looked(membership_changed: bool, has_surplus: bool) -> RepairEvent {
        RepairEvent::Polled { membership_changed, has_surplus }
    }

    #[test]
    fn a_peer_is_due_once_for_each_connection_one_round_at_a_time() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.handle(now, connected(&[(N2, 1), (N3, 1)])), [round(N2)]);
        assert_eq!(repair.handle(now, ended(N2, true)), [round(N3)]);
        let later = RepairEffect::Wake(now + ROUND_INTERVAL);
        assert_eq!(repair.handle(now, ended(N3, true)), [later]);
        assert_eq!(repair.handle(now, connected(&[(N2, 1), (N3, 1)])), [later]);
        assert_eq!(repair.handle(now, connected(&[(N3, 1)])), [later]);
        assert_eq!(repair.handle(now, connected(&[(N2, 2), (N3, 1)])), [round(N2)]);
    }

    #[test]
    fn a_reconnect_during_a_round_schedules_another() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.handle(now, connected(&[(N2, 1)])), [round(N2)]);
        assert_eq!(repair.handle(now, connected(&[(N2, 2)])), []);
        assert_eq!(repair.handle(now, ended(N2, false)), [round(N2)]);
    }

    #[test]
    fn failures_are_retried_later_and_only_for_connected_peers() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.handle(now, connected(&[(N2, 1)])), [round(N2)]);
        assert_eq!(repair.handle(now, ended(N2, false)), [RepairEffect::Wake(now + RETRY_DELAY)]);
        assert_eq!(
            repair.handle(now, RepairEvent::Missed(N2)),
            [RepairEffect::Wake(now + RETRY_DELAY)]
        );
        assert_eq!(repair.handle(now + RETRY_DELAY, RepairEvent::Woken), [round(N2)]);
        assert_eq!(repair.handle(now + RETRY_DELAY, connected(&[])), []);
        assert_eq!(repair.handle(now + RETRY_DELAY, ended(N2, false)), []);
        assert_eq!(repair.handle(now + RETRY_DELAY, RepairEvent::Missed(N2)), []);
    }

    #[test]
    fn a_new_peer_does_not_wait_for_the_retry_of_another() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.handle(now, connected(&[(N2, 1)])), [round(N2)]);
        assert_eq!(repair.handle(now, ended(N2, false)), [RepairEffect::Wake(now + RETRY_DELAY)]);
        assert_eq!(repair.handle(now, connected(&[(N2, 1), (N3, 1)])), [round(N3)]);
        assert_eq!(repair.handle(now, ended(N3, true)), [RepairEffect::Wake(now + RETRY_DELAY)]);
    }

    #[test]
    fn consecutive_failures_back_off_exponentially() {
        let (mut repair, mut now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.handle(now, connected(&[(N2, 1)])), [round(N2)]);
        for wait in [1, 2, 4, 8, 16, 16] {
            let at = now + RETRY_DELAY * wait;
            assert_eq!(repair.handle(now, ended(N2, false)), [RepairEffect::Wake(at)]);
            now = at;
            assert_eq!(repair.handle(now, RepairEvent::Woken), [round(N2)]);
        }
        assert_eq!(repair.handle(now, connected(&[(N2, 2)])), []);
        assert_eq!(repair.handle(now, ended(N2, true)), [round(N2)]);
        assert_eq!(repair.handle(now, ended(N2, false)), [RepairEffect::Wake(now + RETRY_DELAY)]);
    }

    #[test]
    fn a_change_of_members_makes_rounds_to_all_and_settles_last() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        assert_eq!(repair.handle(now, connected(&[(N2, 1), (N3, 1)])), [round(N2)]);
        assert_eq!(repair.handle(now, ended(N2, true)), [round(N3)]);
        let later = RepairEffect::Wake(now + ROUND_INTERVAL);
        assert_eq!(repair.handle(now, ended(N3, true)), [later]);
        assert_eq!(repair.handle(now, looked(false, false)), [later]);
        assert_eq!(repair.handle(now, looked(true, false)), [round(N2)]);
        assert_eq!(repair.handle(now, ended(N2, true)), [round(N3)]);
        assert_eq!(repair.handle(now, ended(N3, true)), [RepairEffect::Start(RepairTask::Settle)]);
        assert_eq!(
            repair.handle(now, RepairEvent::Finished { task: RepairTask::Settle, complete: true }),
            [later]
        );
        assert_eq!(repair.handle(now + ROUND_INTERVAL, RepairEvent::Woken), [round(N2)]);
    }

    #[test]
    fn settling_is_triggered_by_surplus_blobs_and_by_new_peers() {
        let (mut repair, now) = (RepairPlan::default(), Instant::now());
        let settle = RepairEffect::Start(RepairTask::Settle);
        let failed = RepairEvent::Finished { task: RepairTask::Settle, complete: false };
        assert_eq!(repair.handle(now, looked(false, true)), [settle]);
        assert_eq!(repair.handle(now, looked(false, true)), []);
        assert_eq!(repair.handle(now, failed), [RepairEffect::Wake(now + RETRY_DELAY)]);
        assert_eq!(
            repair.handle(now, looked(false, true)),
            [RepairEffect::Wake(now + RETRY_DELAY)]
        );
        assert_eq!(repair.handle(now, connected(&[(N2, 1)])), [round(N2)]);
        assert_eq!(repair.handle(now, ended(N2, true)), [settle]);
    }
}
