//! Tracks which threads of a call are runnable, and how many lanes run them. Pure.

use std::collections::{HashMap, VecDeque};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ThreadPhase {
    Blocked,
    /// In the queue.
    Ready,
    Running,
    /// Running, and woken since the poll started.
    Woken,
}

/// The threads of a call. `T` is the task that a lane takes to run one.
pub struct RunQueue<T> {
    threads: HashMap<u32, (ThreadPhase, Option<T>)>,
    ready: VecDeque<u32>,
    running: usize,
    pub lanes: usize,
    /// The number of lanes that have no thread and are about to look for one.
    pub searching: usize,
}

impl<T> Default for RunQueue<T> {
    fn default() -> Self {
        let (threads, ready) = (HashMap::new(), VecDeque::new());
        Self { threads, ready, running: 0, lanes: 0, searching: 0 }
    }
}

impl<T> RunQueue<T> {
    /// The number of threads that have not exited.
    pub fn live(&self) -> usize {
        self.threads.len()
    }

    /// The number of threads that are waiting for a lane.
    pub fn ready(&self) -> usize {
        self.ready.len()
    }

    pub fn running(&self) -> usize {
        self.running
    }

    pub fn contains(&self, id: u32) -> bool {
        self.threads.contains_key(&id)
    }

    /// Whether one more lane would have a thread to run.
    pub fn needs_lane(&self) -> bool {
        self.ready.len() > self.searching
    }

    /// Adds a runnable thread.
    pub fn add(&mut self, id: u32, thread: T) {
        let previous = self.threads.insert(id, (ThreadPhase::Ready, Some(thread)));
        debug_assert!(previous.is_none(), "thread id {id} is already in use");
        self.ready.push_back(id);
    }

    /// Makes a blocked thread runnable, or records the wakeup of a running one.
    pub fn wake(&mut self, id: u32) {
        let Some((phase, _)) = self.threads.get_mut(&id) else { return };
        match phase {
            ThreadPhase::Blocked => {
                *phase = ThreadPhase::Ready;
                self.ready.push_back(id);
            }
            ThreadPhase::Running => *phase = ThreadPhase::Woken,
            ThreadPhase::Ready | ThreadPhase::Woken => {}
        }
    }

    pub fn wake_all(&mut self) {
        for id in self.threads.keys().copied().collect::<Vec<_>>() {
            self.wake(id);
        }
    }

    /// Takes the thread that has been ready longest. If there are enough lanes for all ready
    /// threads, a lane prefers the thread that it ran `last`, whose data is still in its core's
    /// cache.
    pub fn take(&mut self, last: Option<u32>) -> Option<(u32, T)> {
        let last = last.filter(|_| !self.needs_lane());
        let own = last.and_then(|last| self.ready.iter().position(|id| *id == last));
        let id = self.ready.remove(own.unwrap_or(0))?;
        let (phase, thread) = self.threads.get_mut(&id).expect("a queued thread is registered");
        debug_assert_eq!(*phase, ThreadPhase::Ready, "thread {id} is queued but not ready");
        let thread = thread.take().expect("no lane holds a queued thread");
        *phase = ThreadPhase::Running;
        self.running += 1;
        Some((id, thread))
    }

    /// Returns a thread after a poll; `thread` is `None` if it exited. The result is whether it is
    /// runnable again.
    pub fn put_back(&mut self, id: u32, thread: Option<T>) -> bool {
        debug_assert!(self.running > 0, "returned thread {id}, but none is running");
        self.running -= 1;
        let was = self.threads.remove(&id).map(|(phase, _)| phase);
        let Some(thread) = thread else { return false };
        if was == Some(ThreadPhase::Woken) {
            self.add(id, thread);
            return true;
        }
        self.threads.insert(id, (ThreadPhase::Blocked, Some(thread)));
        false
    }

    /// Removes all threads, and returns those that no lane holds.
    pub fn drain(&mut self) -> Vec<T> {
        self.ready.clear();
        self.threads.drain().filter_map(|(_, (_, thread))| thread).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_run_in_the_order_of_their_wakes_and_none_twice_at_once() {
        let mut queue = RunQueue::default();
        queue.add(1, 'a');
        queue.add(2, 'b');
        assert_eq!(queue.take(None), Some((1, 'a')));
        queue.wake(1);
        queue.wake(2);
        assert_eq!((queue.take(None), queue.take(None)), (Some((2, 'b')), None));
        assert!(!queue.put_back(2, Some('b')));
        assert!(queue.put_back(1, Some('a')), "a wakeup during the poll should not be lost");
        queue.wake(2);
        assert_eq!((queue.take(None), queue.ready()), (Some((1, 'a')), 1));
        assert!(!queue.put_back(1, None));
        queue.wake(1);
        assert_eq!((queue.live(), queue.running(), queue.drain()), (1, 0, vec!['b']));
    }

    #[test]
    fn a_lane_keeps_its_thread_only_if_that_delays_no_other() {
        let mut queue = RunQueue::default();
        (1..=3).for_each(|id| queue.add(id, ()));
        queue.searching = 2;
        assert_eq!(queue.take(Some(3)), Some((1, ())));
        assert_eq!(queue.take(Some(3)), Some((3, ())));
    }
}
