//! Guarantees that every task gets exactly one outcome, even if it is dropped or panics.

use std::sync::Arc;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_util::clock::now_us;
use faasm_wire::calls::CallTimes;

use super::count::InstanceCount;
use super::task::{CallTask, TaskOutcome};

/// An admitted task and the guard that delivers its outcome.
pub struct RunningTask {
    /// Its `done` callback has been moved into `delivery`.
    pub task: CallTask,
    pub delivery: OutcomeDelivery,
}

impl RunningTask {
    /// The caller must already have counted the instance in `count`.
    pub fn new(mut task: CallTask, count: Arc<InstanceCount>) -> Self {
        let done = std::mem::replace(&mut task.done, Box::new(drop));
        Self { task, delivery: OutcomeDelivery { done: Some(done), count: Some(count) } }
    }
}

/// Delivers exactly one outcome, which is `FAASM_EFAILED` if this is dropped first. The instance
/// count is decremented just before the delivery.
pub struct OutcomeDelivery {
    done: Option<Box<dyn FnOnce(TaskOutcome) + Send>>,
    count: Option<Arc<InstanceCount>>,
}

impl OutcomeDelivery {
    pub fn deliver(mut self, outcome: TaskOutcome) {
        self.send(outcome);
    }

    fn send(&mut self, outcome: TaskOutcome) {
        if let Some(count) = self.count.take() {
            count.release();
        }
        if let Some(done) = self.done.take() {
            done(outcome);
        }
    }
}

impl Drop for OutcomeDelivery {
    fn drop(&mut self) {
        if self.done.is_some() {
            let detail = "internal error while running the call; see the node's log";
            self.send(failure(CallError::new(Errno::Failed, detail)));
        }
    }
}

/// The outcome of a call that did not run.
pub fn failure(error: CallError) -> TaskOutcome {
    let now = now_us();
    let times = CallTimes { accepted_us: 0, started_us: now, ended_us: now };
    TaskOutcome { result: Err(error), output: Bytes::new(), log: Bytes::new(), times }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    fn delivery(count: &Arc<InstanceCount>) -> (OutcomeDelivery, mpsc::Receiver<TaskOutcome>) {
        let (send, receive) = mpsc::channel();
        let done = Box::new(move |outcome| send.send(outcome).unwrap());
        assert!(count.try_acquire());
        (OutcomeDelivery { done: Some(done), count: Some(count.clone()) }, receive)
    }

    #[test]
    fn dropping_delivers_one_failure_and_releases_the_instance() {
        let count = InstanceCount::new(1, 65_530);
        let (delivery, outcomes) = delivery(&count);
        drop(delivery);
        assert_eq!(outcomes.recv().unwrap().result.unwrap_err().code, Errno::Failed);
        assert!(outcomes.recv().is_err());
        assert_eq!(count.live(), 0);
    }

    #[test]
    fn an_explicit_outcome_is_delivered_exactly_once() {
        let count = InstanceCount::new(1, 65_530);
        let (delivery, outcomes) = delivery(&count);
        let mut outcome = failure(CallError::new(Errno::Full, "x"));
        outcome.result = Ok(7);
        delivery.deliver(outcome);
        assert_eq!(outcomes.recv().unwrap().result, Ok(7));
        assert!(outcomes.recv().is_err());
    }
}
