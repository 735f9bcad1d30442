//! Which threads of a call can run, and how many lanes run them. Pure.

use std::collections::{HashMap, VecDeque};

/// Where a thread is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ThreadPhase {
    /// Until it is woken.
    Waits,
    /// In the queue.
    Ready,
    /// A lane has it.
    Runs,
    /// The same, and it was woken meanwhile.
    Woken,
}

/// The threads of a call; `T` is what a lane takes to run one.
pub struct RunQueue<T> {
    threads: HashMap<u32, (ThreadPhase, Option<T>)>,
    ready: VecDeque<u32>,
    running: usize,
    /// Lanes that there are.
    pub lanes: usize,
    /// Those of them that have no thread and will look for one.
    pub searching: usize,
}

impl<T> Default for RunQueue<T> {
    fn default() -> Self {
        let (threads, ready) = (HashMap::new(), VecDeque::new());
        Self { threads, ready, running: 0, lanes: 0, searching: 0 }
    }
}

impl<T> RunQueue<T> {
    /// Threads that have not ended.
    pub fn live(&self) -> usize {
        self.threads.len()
    }

    /// Threads that wait for a lane.
    pub fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Threads that lanes have now.
    pub fn running(&self) -> usize {
        self.running
    }

    /// Whether a thread has this number.
    pub fn has(&self, id: u32) -> bool {
        self.threads.contains_key(&id)
    }

    /// Whether one more lane would have a thread to run.
    pub fn wants_lane(&self) -> bool {
        self.ready.len() > self.searching
    }

    /// Adds a thread that can run.
    pub fn add(&mut self, id: u32, thread: T) {
        self.threads.insert(id, (ThreadPhase::Ready, Some(thread)));
        self.ready.push_back(id);
    }

    /// What a thread waits for may have come.
    pub fn wake(&mut self, id: u32) {
        let Some((phase, _)) = self.threads.get_mut(&id) else { return };
        match phase {
            ThreadPhase::Waits => {
                *phase = ThreadPhase::Ready;
                self.ready.push_back(id);
            }
            ThreadPhase::Runs => *phase = ThreadPhase::Woken,
            ThreadPhase::Ready | ThreadPhase::Woken => {}
        }
    }

    /// Takes the thread that has been ready for longest. While there are lanes for all, a lane gets the one that it
    /// ran `last` if it can, whose data its core still has.
    pub fn take(&mut self, last: Option<u32>) -> Option<(u32, T)> {
        let last = last.filter(|_| !self.wants_lane());
        let own = last.and_then(|last| self.ready.iter().position(|id| *id == last));
        let id = self.ready.remove(own.unwrap_or(0))?;
        let (phase, thread) = self.threads.get_mut(&id)?;
        let thread = thread.take()?;
        *phase = ThreadPhase::Runs;
        self.running += 1;
        Some((id, thread))
    }

    /// Takes back a thread that ran, `None` if it ended; whether it can go on at once.
    pub fn put_back(&mut self, id: u32, thread: Option<T>) -> bool {
        self.running -= 1;
        let was = self.threads.remove(&id).map(|(phase, _)| phase);
        let Some(thread) = thread else { return false };
        if was == Some(ThreadPhase::Woken) {
            self.add(id, thread);
            return true;
        }
        self.threads.insert(id, (ThreadPhase::Waits, Some(thread)));
        false
    }

    /// Takes out all that no lane has.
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
        assert!(queue.put_back(1, Some('a')), "a wake while it ran is not lost");
        queue.wake(2);
        assert_eq!((queue.take(None), queue.ready()), (Some((1, 'a')), 1));
        assert!(!queue.put_back(1, None));
        queue.wake(1);
        assert_eq!((queue.live(), queue.running(), queue.drain()), (1, 0, vec!['b']));
    }

    #[test]
    fn a_lane_keeps_its_thread_only_while_no_other_would_wait_for_that() {
        let mut queue = RunQueue::default();
        (1..=3).for_each(|id| queue.add(id, ()));
        queue.searching = 2;
        assert_eq!(queue.take(Some(3)), Some((1, ())));
        assert_eq!(queue.take(Some(3)), Some((3, ())));
    }
}
