//! Deadlock detection by reduction of an AND-OR wait-for graph.
//!
//! A queued call can proceed if its predecessor in the queue can, and the head of the queue can
//! proceed if all holders can. A call that awaits other calls can proceed if any of them can. Every
//! other call can proceed. The calls that remain are deadlocked. The graph is checked whenever a
//! wait is added, so a new deadlock always involves that wait.
//!
//! Some waits are known only to one node, such as those for locks between its instances. That node
//! periodically checks whether they form a cycle together with the replicated waits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use faasm_types::id::{CallId, Incarnation, NodeId};
use faasm_wire::consensus::SessionId;
use faasm_wire::consensus::locks::LockOwner;

use super::table::LockTable;

/// The outgoing edges of a call in the wait-for graph.
enum CallWait {
    Free,
    All(Vec<LockOwner>),
    Any(Vec<LockOwner>),
}

/// Waits between a node's calls that only that node knows about. A call can proceed if all the
/// calls that it waits for can.
#[derive(Debug)]
pub struct LocalWaits {
    /// The session of all these calls.
    pub session: SessionId,
    /// For each waiting call, the calls that it waits for.
    pub waits: BTreeMap<CallId, Vec<CallId>>,
}

impl LocalWaits {
    fn holder(&self, call: CallId) -> LockOwner {
        LockOwner { call, session: self.session }
    }

    fn wait_of(&self, holder: &LockOwner) -> Option<CallWait> {
        let others = self.waits.get(&holder.call).filter(|_| holder.session == self.session)?;
        Some(CallWait::All(others.iter().map(|call| self.holder(*call)).collect()))
    }
}

impl LockTable {
    fn wait_of(&self, holder: &LockOwner, local: Option<&LocalWaits>) -> CallWait {
        if let Some(wait) = local.and_then(|local| local.wait_of(holder)) {
            return wait;
        }
        let Some(call_locks) = self.calls.get(holder) else { return CallWait::Free };
        if let Some((key, number)) = &call_locks.queued_at {
            let Some(lock) = self.keys.get(key) else { return CallWait::Free };
            return match lock.queue.range(..number).next_back() {
                Some((_, (predecessor, _))) => CallWait::All(vec![*predecessor]),
                None => CallWait::All(lock.holders.keys().copied().collect()),
            };
        }
        let mut children = Vec::new();
        for child in &call_locks.awaits {
            let waits = local.filter(|local| local.waits.contains_key(child));
            match waits.map(|local| local.holder(*child)).or_else(|| self.find_owner(*child)) {
                Some(holder) => children.push(holder),
                // The child neither holds nor waits for anything.
                None => return CallWait::Free,
            }
        }
        if children.is_empty() { CallWait::Free } else { CallWait::Any(children) }
    }

    /// Finds a call in the table by its id. An earlier attempt may appear under another session.
    fn find_owner(&self, call: CallId) -> Option<LockOwner> {
        let bound = |n| {
            let session = SessionId { node: NodeId(n), incarnation: Incarnation(n), opened: n };
            LockOwner { call, session }
        };
        self.calls.range(bound(0)..=bound(u64::MAX)).next_back().map(|(holder, _)| *holder)
    }

    /// The calls that wait directly for this one, in a lock's queue or by awaiting it.
    fn dependents(&self, holder: &LockOwner) -> Vec<LockOwner> {
        let mut found = Vec::new();
        if let Some(call_locks) = self.calls.get(holder) {
            let locks = call_locks.held.iter().filter_map(|key| self.keys.get(key));
            found.extend(locks.filter_map(|lock| Some(lock.queue.first_key_value()?.1.0)));
            if let Some((key, number)) = &call_locks.queued_at
                && let Some(lock) = self.keys.get(key)
            {
                found.extend(lock.queue.range(number + 1..).next().map(|(_, (next, _))| *next));
            }
        }
        found.extend(self.awaited.get(&holder.call).into_iter().flatten());
        found
    }

    /// A fast check that is false if `start` cannot be in a cycle. It follows the edges backwards,
    /// because few calls usually wait for `start`, while `start` may be behind a long queue.
    pub(crate) fn may_close_cycle(&self, start: LockOwner) -> bool {
        let blockers = match self.wait_of(&start, None) {
            CallWait::Free => return false,
            CallWait::All(others) | CallWait::Any(others) => BTreeSet::from_iter(others),
        };
        let (mut seen, mut stack) = (BTreeSet::from([start]), vec![start]);
        while let Some(holder) = stack.pop() {
            for other in self.dependents(&holder) {
                if blockers.contains(&other) {
                    return true;
                }
                if seen.insert(other) {
                    stack.push(other);
                }
            }
        }
        false
    }

    pub(crate) fn is_deadlocked(&self, start: LockOwner) -> bool {
        self.deadlocked_calls(vec![start], None).contains(&start)
    }

    /// The deadlocked calls among `starts` and the calls that they transitively wait for.
    fn deadlocked_calls(
        &self,
        starts: Vec<LockOwner>,
        local: Option<&LocalWaits>,
    ) -> BTreeSet<LockOwner> {
        let mut numbers: BTreeMap<LockOwner, usize> = starts.iter().copied().zip(0..).collect();
        let mut all = starts;
        // For each call: how many more of its blockers must be able to proceed before it can, and
        // which calls wait for it.
        let (mut remaining, mut waiters): (Vec<usize>, _) = (vec![], vec![Vec::new(); all.len()]);
        let mut free = Vec::new();
        let mut index = 0;
        while let Some(holder) = all.get(index).copied() {
            let (need, others) = match self.wait_of(&holder, local) {
                CallWait::Free => (0, Vec::new()),
                CallWait::All(others) => (others.len(), others),
                CallWait::Any(others) => (1, others),
            };
            remaining.push(need);
            if need == 0 {
                free.push(index);
            }
            for other in others {
                let number = *numbers.entry(other).or_insert_with(|| {
                    all.push(other);
                    waiters.push(Vec::new());
                    all.len() - 1
                });
                waiters[number].push(index);
            }
            index += 1;
        }
        while let Some(number) = free.pop() {
            for waiter in std::mem::take(&mut waiters[number]) {
                let Some(need) = remaining.get_mut(waiter).filter(|need| **need > 0) else {
                    continue;
                };
                *need -= 1;
                if *need == 0 {
                    free.push(waiter);
                }
            }
        }
        let blocked = all.into_iter().zip(remaining).filter(|(_, need)| *need > 0);
        blocked.map(|(holder, _)| holder).collect()
    }

    /// Finds one cycle of waits and returns its locally waiting calls, ordered by id. The result is
    /// empty if there is no cycle.
    pub fn find_cycle(&self, local: &LocalWaits) -> Vec<CallId> {
        let calls = local.waits.keys().map(|call| local.holder(*call)).collect();
        let deadlocked = self.deadlocked_calls(calls, Some(local));
        let next = |holder: LockOwner| match self.wait_of(&holder, Some(local)) {
            CallWait::Free => None,
            CallWait::All(others) | CallWait::Any(others) => {
                others.into_iter().find(|other| deadlocked.contains(other))
            }
        };
        // Every deadlocked call waits for another one, so a walk with as many steps as there are
        // such calls ends inside a cycle.
        let first = deadlocked.first().copied();
        let Some(first) = deadlocked.iter().fold(first, |at, _| next(at?)) else {
            return Vec::new();
        };
        let others = std::iter::successors(next(first), |at| next(*at).filter(|_| *at != first));
        let others = others.take(deadlocked.len()).map(|holder| holder.call);
        let mut cycle: Vec<CallId> = others.filter(|call| local.waits.contains_key(call)).collect();
        cycle.sort_unstable();
        cycle
    }

    /// The nearest call that is queued for a lock, among `start` and the calls that it transitively
    /// awaits.
    pub(crate) fn find_victim(&self, start: LockOwner) -> Option<LockOwner> {
        let mut seen = BTreeSet::from([start]);
        let mut next = VecDeque::from([start]);
        while let Some(holder) = next.pop_front() {
            if self.calls.get(&holder).is_some_and(|call_locks| call_locks.queued_at.is_some()) {
                return Some(holder);
            }
            if let CallWait::Any(children) = self.wait_of(&holder, None) {
                next.extend(children.into_iter().filter(|child| seen.insert(*child)));
            }
        }
        None
    }
}
