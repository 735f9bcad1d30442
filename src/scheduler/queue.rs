//! The queue of calls that wait for a run permit. Users are served round-robin, and each user's
//! runnable calls in FIFO order.
//!
//! A user's calls with the same constraints share a subqueue, of which only the head is examined:
//! if the head cannot start, neither can the rest. This avoids head-of-line blocking, so calls that
//! wait for a particular node or function do not delay the user's other calls.

use std::collections::{BTreeMap, HashMap, VecDeque};

use faasm_types::id::{CallId, Name};

/// The maximum number of subqueues examined per user, which bounds the cost of [`StartQueue::pop`].
const MAX_SCANNED_SUBQUEUES: usize = 256;

/// Identifies the subqueue of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubqueueKey {
    pub user: Name,
    /// A hash of the entry's constraints.
    pub kind: u64,
}

/// The queue itself is unbounded; callers bound it, because each entry holds an instance permit.
#[derive(Debug)]
pub struct StartQueue<T> {
    entries: HashMap<CallId, (Name, T)>,
    users: HashMap<Name, UserQueue>,
    round_robin: VecDeque<Name>,
    pushed: u64,
}

/// One user's entries.
#[derive(Debug, Default)]
struct UserQueue {
    /// The subqueues, by constraint hash. They may still contain entries that were removed by id.
    subqueues: BTreeMap<u64, VecDeque<(u64, CallId)>>,
    /// The number of entries that have not been removed.
    waiting: usize,
}

impl<T> Default for StartQueue<T> {
    fn default() -> Self {
        let (entries, users, round_robin) = Default::default();
        Self { entries, users, round_robin, pushed: 0 }
    }
}

impl<T> StartQueue<T> {
    /// Appends an entry to its subqueue.
    pub fn push(&mut self, key: &SubqueueKey, call: CallId, entry: T) {
        self.pushed += 1;
        self.entries.insert(call, (key.user.clone(), entry));
        let user = self.users.entry(key.user.clone()).or_insert_with(|| {
            self.round_robin.push_back(key.user.clone());
            UserQueue::default()
        });
        user.subqueues.entry(key.kind).or_default().push_back((self.pushed, call));
        user.waiting += 1;
    }

    /// Removes an entry from any position.
    pub fn remove(&mut self, call: CallId) -> Option<T> {
        let (user, entry) = self.entries.remove(&call)?;
        let user = self.users.get_mut(&user);
        debug_assert!(user.is_some(), "a queued entry has no user queue");
        if let Some(user) = user {
            user.waiting -= 1;
        }
        Some(entry)
    }

    /// Removes the oldest entry that can start, of the next user in round-robin order who has one.
    pub fn pop(&mut self, can_start: impl Fn(&T) -> bool) -> Option<T> {
        for _ in 0..self.round_robin.len() {
            let name = self.round_robin.pop_front()?;
            let Some(user) = self.users.get_mut(&name) else { continue };
            user.prune(|call| self.entries.contains_key(&call));
            let entries = &self.entries;
            let is_runnable = |call| entries.get(&call).is_some_and(|(_, entry)| can_start(entry));
            let found = user.oldest_runnable(is_runnable);
            let call = found.and_then(|kind| user.subqueues.get_mut(&kind)?.pop_front());
            if user.waiting == 0 {
                self.users.remove(&name);
            } else {
                self.round_robin.push_back(name);
            }
            if let Some((_, call)) = call {
                return self.remove(call);
            }
        }
        None
    }

    /// All entries, in arbitrary order.
    pub fn iter(&self) -> impl Iterator<Item = (CallId, &T)> {
        self.entries.iter().map(|(call, (_, entry))| (*call, entry))
    }

    /// The number of a user's entries.
    pub fn len_of(&self, user: &Name) -> usize {
        self.users.get(user).map_or(0, |user| user.waiting)
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }
}

impl UserQueue {
    /// Drops removed entries from the front of each subqueue, and then the empty subqueues.
    fn prune(&mut self, is_queued: impl Fn(CallId) -> bool) {
        self.subqueues.retain(|_, subqueue| {
            while subqueue.front().is_some_and(|(_, call)| !is_queued(*call)) {
                subqueue.pop_front();
            }
            !subqueue.is_empty()
        });
    }

    /// The subqueue whose head is the oldest that can start. `can_start` is not called again after
    /// it returns true.
    fn oldest_runnable(&self, can_start: impl Fn(CallId) -> bool) -> Option<u64> {
        let subqueues = self.subqueues.iter().take(MAX_SCANNED_SUBQUEUES);
        let mut heads: Vec<_> = subqueues
            .filter_map(|(kind, subqueue)| subqueue.front().map(|(seq, call)| (*seq, *call, *kind)))
            .collect();
        heads.sort_unstable_by_key(|(seq, _, _)| *seq);
        heads.into_iter().find(|(_, call, _)| can_start(*call)).map(|(_, _, kind)| kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(entries: &[(&str, u128)]) -> StartQueue<u128> {
        let mut queue = StartQueue::default();
        for (user, id) in entries {
            queue.push(&key(user, 0), CallId(*id), *id);
        }
        queue
    }

    fn key(user: &str, kind: u64) -> SubqueueKey {
        SubqueueKey { user: Name::new(user).unwrap(), kind }
    }

    fn drain(queue: &mut StartQueue<u128>) -> Vec<u128> {
        std::iter::from_fn(|| queue.pop(|_| true)).collect()
    }

    #[test]
    fn users_take_turns_and_one_user_keeps_its_order() {
        let mut queue = queue(&[("a", 1), ("a", 2), ("a", 3), ("b", 10), ("c", 20), ("c", 21)]);
        assert_eq!(drain(&mut queue), [1, 10, 20, 2, 21, 3]);
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn a_removed_entry_is_skipped() {
        let mut queue = queue(&[("a", 1), ("a", 2), ("b", 10)]);
        assert_eq!(queue.remove(CallId(1)), Some(1));
        assert_eq!(queue.remove(CallId(1)), None);
        assert_eq!(drain(&mut queue), [2, 10]);
    }

    #[test]
    fn what_cannot_start_blocks_neither_its_user_nor_others() {
        let mut queue = StartQueue::default();
        for id in 1000..2000 {
            queue.push(&key("a", 1), CallId(id), 1);
        }
        queue.push(&key("a", 2), CallId(2), 2);
        queue.push(&key("b", 1), CallId(10), 10);
        assert_eq!(queue.pop(|id| *id != 1), Some(2));
        assert_eq!(queue.pop(|id| *id != 1), Some(10));
        assert_eq!(queue.pop(|id| *id != 1), None);
        assert_eq!(queue.pop(|_| true), Some(1));
    }

    #[test]
    fn subqueues_of_one_user_are_served_in_arrival_order() {
        let mut queue = StartQueue::default();
        for id in 1..=6_u128 {
            queue.push(&key("a", (id % 3) as u64), CallId(id), id);
        }
        assert_eq!(queue.len_of(&Name::new("a").unwrap()), 6);
        assert_eq!(drain(&mut queue), [1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn a_user_who_comes_back_gets_a_turn_again() {
        let mut queue = queue(&[("a", 1)]);
        queue.remove(CallId(1));
        assert_eq!(queue.len_of(&Name::new("a").unwrap()), 0);
        assert_eq!(queue.pop(|_| true), None);
        queue.push(&key("a", 0), CallId(2), 2);
        assert_eq!(drain(&mut queue), [2]);
    }
}
