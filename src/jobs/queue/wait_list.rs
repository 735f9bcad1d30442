//! The jobs of this launcher that wait for cores and memory, and the latest decision about each.

use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;
use std::time::Instant;

use faasm_scheduler::{UnmetDemand, WaitReason};
use faasm_types::id::CallId;
use faasm_util::clock;
use faasm_wire::jobs::queue::WaitingJob;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::backfill::{PLANNED_JOBS, QueueDecision, QueueWait, by_turns};

/// What a waiting job should do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueOrder {
    Decided(QueueDecision),
    /// Its launcher is leaving, so it should wait on another.
    Move,
}

#[derive(Default)]
pub struct WaitList {
    state: Mutex<WaitListState>,
    /// Notified when a round may start further jobs.
    pub changed: Notify,
    /// When the first job from an earlier launcher has joined.
    pub first_adoption: OnceLock<Instant>,
}

#[derive(Default)]
struct WaitListState {
    /// A job can have two entries for a moment, while one attempt replaces another.
    jobs: BTreeMap<u64, ListedJob>,
    last_number: u64,
    has_rounds: bool,
}

struct ListedJob {
    job: WaitingJob,
    is_movable: bool,
    orders: watch::Sender<QueueOrder>,
}

impl ListedJob {
    fn is_too_large(&self) -> bool {
        *self.orders.borrow() == QueueOrder::Decided(QueueDecision::Wait(QueueWait::TooLarge))
    }
}

/// A job's entry in the list. Removed when dropped.
pub struct WaitListEntry<'a> {
    list: &'a WaitList,
    number: u64,
    pub orders: watch::Receiver<QueueOrder>,
}

impl Drop for WaitListEntry<'_> {
    fn drop(&mut self) {
        self.list.state.lock().jobs.remove(&self.number);
    }
}

impl WaitList {
    /// Also returns whether the caller has to start the rounds.
    pub fn join(&self, job: WaitingJob, is_movable: bool) -> (WaitListEntry<'_>, bool) {
        let undecided = QueueOrder::Decided(QueueDecision::Wait(QueueWait::Backlog));
        let (sender, orders) = watch::channel(undecided);
        let mut state = self.state.lock();
        state.last_number += 1;
        let number = state.last_number;
        state.jobs.insert(number, ListedJob { job, is_movable, orders: sender });
        self.changed.notify_one();
        let had_rounds = std::mem::replace(&mut state.has_rounds, true);
        (WaitListEntry { list: self, number, orders }, !had_rounds)
    }

    /// Returns `false` if no job waits. The next one then starts the rounds again.
    pub fn needs_round(&self) -> bool {
        let mut state = self.state.lock();
        state.has_rounds = !state.jobs.is_empty();
        state.has_rounds
    }

    /// The jobs that a plan may consider. Those that were too large must not crowd out the others, so they
    /// are counted separately, and the later ones take turns.
    pub fn front(&self) -> Vec<WaitingJob> {
        let state = self.state.lock();
        let all = by_turns(state.jobs.values().collect(), |listed| &listed.job.submission);
        let (too_large, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| it.is_too_large());
        let mut batches = too_large.chunks(PLANNED_JOBS);
        let first = batches.next().unwrap_or_default();
        let turn = (clock::now_ms() / 1000) as usize % batches.len().max(1);
        let later = batches.nth(turn).unwrap_or_default();
        others
            .iter()
            .take(PLANNED_JOBS)
            .chain(first)
            .chain(later)
            .map(|it| it.job.clone())
            .collect()
    }

    /// Passes a plan to the jobs, and returns what those that still wait need: cores, and memory.
    pub fn publish(
        &self,
        mut decisions: HashMap<CallId, QueueDecision>,
        is_leaving: bool,
    ) -> [UnmetDemand; 2] {
        let mut demand = [WaitReason::Cores, WaitReason::Memory].map(UnmetDemand::none);
        for listed in self.state.lock().jobs.values() {
            let ListedJob { job, is_movable, orders } = listed;
            let undecided =
                if listed.is_too_large() { QueueWait::TooLarge } else { QueueWait::Backlog };
            let decision = decisions.remove(&job.submission.job);
            let order = match decision.unwrap_or(QueueDecision::Wait(undecided)) {
                _ if is_leaving && *is_movable => QueueOrder::Move,
                decision => QueueOrder::Decided(decision),
            };
            if let QueueOrder::Decided(QueueDecision::Wait(wait)) = &order {
                let sum = &mut demand[usize::from(matches!(wait, QueueWait::Memory { .. }))];
                let needs = job.per_rank * job.ranks;
                sum.calls += 1;
                sum.cpus = sum.cpus.saturating_add(needs.cpus);
                sum.memory = sum.memory.saturating_add(needs.memory);
                if *orders.borrow() == order {
                    continue;
                }
            }
            orders.send_replace(order);
        }
        demand
    }
}
