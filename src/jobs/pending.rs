//! The jobs of this launcher that have not started, bounded per user and per node. Pure.
//!
//! Jobs outside the queue wait only for instance permits. Each user's start in FIFO order, and users do not
//! wait for each other. Nor does any job wait for one that is compiling.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use faasm_types::id::{CallId, Name};
use parking_lot::Mutex;

#[derive(Debug, Clone, Copy)]
pub struct PendingLimits {
    pub per_user: usize,
    pub per_node: usize,
}

impl PendingLimits {
    /// Each of these jobs holds one of its user's permits, and the first of each user polls the nodes.
    pub const IMMEDIATE: Self = Self { per_user: 64, per_node: 1024 };
    /// Each of these jobs holds its input in memory.
    pub const QUEUED: Self = Self { per_user: 4096, per_node: 16_384 };
}

#[derive(Debug, Default)]
pub struct PendingJobs {
    waiting: Mutex<HashMap<Name, VecDeque<QueuedJob>>>,
}

#[derive(Debug)]
struct QueuedJob {
    call: CallId,
    is_ready: bool,
}

/// A job's entry in the queue. Removed when dropped.
#[derive(Debug)]
pub struct PendingJob {
    queue: Weak<PendingJobs>,
    user: Name,
    job: CallId,
}

impl PendingJobs {
    /// Enqueues a job, unless the queue is full.
    pub fn join(
        self: &Arc<Self>,
        user: &Name,
        job: CallId,
        limits: PendingLimits,
    ) -> Option<PendingJob> {
        let mut waiting = self.waiting.lock();
        let total: usize = waiting.values().map(VecDeque::len).sum();
        let of_user = waiting.get(user).map_or(0, VecDeque::len);
        if total >= limits.per_node || of_user >= limits.per_user {
            return None;
        }
        waiting.entry(user.clone()).or_default().push_back(QueuedJob { call: job, is_ready: true });
        Some(PendingJob { queue: Arc::downgrade(self), user: user.clone(), job })
    }

    fn jobs_ahead(&self, user: &Name, job: CallId) -> usize {
        let waiting = self.waiting.lock();
        let queue = waiting.get(user).expect("a job is queued until its entry is dropped");
        queue
            .iter()
            .take_while(|queued| queued.call != job)
            .filter(|queued| queued.is_ready)
            .count()
    }

    fn leave(&self, user: &Name, job: CallId) {
        let mut waiting = self.waiting.lock();
        if let Some(queue) = waiting.get_mut(user) {
            // A repeated request with an idempotency key has the same id, and is the later entry.
            if let Some(last) = queue.iter().rposition(|queued| queued.call == job) {
                queue.remove(last);
            }
            if queue.is_empty() {
                waiting.remove(user);
            }
        }
    }
}

impl PendingJob {
    /// The number of the user's jobs that are ahead of this one.
    pub fn jobs_ahead(&self) -> usize {
        self.queue.upgrade().map_or(0, |queue| queue.jobs_ahead(&self.user, self.job))
    }

    /// A job that is not ready keeps its position, but later ones pass it.
    pub fn set_ready(&self, is_ready: bool) {
        let Some(queue) = self.queue.upgrade() else { return };
        let mut waiting = queue.waiting.lock();
        let mut jobs = waiting.get_mut(&self.user).into_iter().flatten();
        let queued = jobs.find(|queued| queued.call == self.job);
        queued.expect("a job is queued until its entry is dropped").is_ready = is_ready;
    }
}

impl Drop for PendingJob {
    fn drop(&mut self) {
        if let Some(queue) = self.queue.upgrade() {
            queue.leave(&self.user, self.job);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: PendingLimits = PendingLimits::IMMEDIATE;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    #[test]
    fn a_job_that_is_not_ready_is_passed_but_keeps_its_position() {
        let queue = Arc::new(PendingJobs::default());
        let [first, second] =
            [1, 2].map(|job| queue.join(&name("a"), CallId(job), LIMITS).unwrap());
        first.set_ready(false);
        assert_eq!(second.jobs_ahead(), 0);
        first.set_ready(true);
        assert_eq!([first.jobs_ahead(), second.jobs_ahead()], [0, 1]);
    }

    #[test]
    fn jobs_of_a_user_go_in_order_and_users_do_not_wait_for_each_other() {
        let queue = Arc::new(PendingJobs::default());
        let first = queue.join(&name("a"), CallId(1), LIMITS).unwrap();
        let second = queue.join(&name("a"), CallId(2), LIMITS).unwrap();
        let other = queue.join(&name("b"), CallId(3), LIMITS).unwrap();
        assert_eq!((first.jobs_ahead(), second.jobs_ahead(), other.jobs_ahead()), (0, 1, 0));
        drop(first);
        assert_eq!(second.jobs_ahead(), 0);
    }

    #[test]
    fn the_queue_is_bounded_per_user_and_per_node() {
        let queue = Arc::new(PendingJobs::default());
        let mut entries = Vec::new();
        for job in 0..LIMITS.per_user {
            entries.push(queue.join(&name("a"), CallId(job as u128), LIMITS).unwrap());
        }
        assert!(queue.join(&name("a"), CallId(999), LIMITS).is_none());
        for user in 1..LIMITS.per_node / LIMITS.per_user {
            for job in 0..LIMITS.per_user {
                let job = CallId((user * LIMITS.per_user + job) as u128);
                entries.push(queue.join(&name(&format!("u{user}")), job, LIMITS).unwrap());
            }
        }
        assert!(queue.join(&name("late"), CallId(99_999), LIMITS).is_none());
        drop(entries);
        assert!(queue.waiting.lock().is_empty());
    }
}
