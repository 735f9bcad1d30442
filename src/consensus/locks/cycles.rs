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

use super::table::LockTable;
use crate::id::{CallId, Incarnation, NodeId};
use crate::wire::consensus::SessionId;
use crate::wire::locks::LockOwner;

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
    fn wait_of(&self, holder: &LockOwner, here: Option<&LocalWaits>) -> CallWait {
        if let Some(wait) = here.and_then(|here| here.wait_of(holder)) {
            return wait;
        }
        let Some(party) = self.parties.get(holder) else { return CallWait::Free };
        if let Some((key, number)) = &party.waits {
            let Some(lock) = self.keys.get(key) else { return CallWait::Free };
            return match lock.line.range(..number).next_back() {
                Some((_, (before, _))) => CallWait::All(vec![*before]),
                None => CallWait::All(lock.holders.keys().copied().collect()),
            };
        }
        let mut children = Vec::new();
        for child in &party.awaits {
            let waits = here.filter(|here| here.waits.contains_key(child));
            match waits.map(|here| here.holder(*child)).or_else(|| self.party_of(*child)) {
                Some(holder) => children.push(holder),
                // The child neither holds nor waits for anything.
                None => return CallWait::Free,
            }
        }
        if children.is_empty() { CallWait::Free } else { CallWait::Any(children) }
    }

    /// Finds a call in the table by its id. An earlier attempt may appear under another session.
    fn party_of(&self, call: CallId) -> Option<LockOwner> {
        let (low, high) = (0, u64::MAX);
        let holder = |node, at| LockOwner {
            call,
            session: SessionId { node: NodeId(node), incarnation: Incarnation(at), opened: at },
        };
        let all = self.parties.range(holder(low, low)..=holder(high, high));
        let mut all = all.map(|(holder, _)| *holder);
        all.next_back()
    }

    /// The calls that wait directly for this one, in a lock's queue or by awaiting it.
    fn dependents(&self, holder: &LockOwner) -> Vec<LockOwner> {
        let mut found = Vec::new();
        if let Some(party) = self.parties.get(holder) {
            let locks = party.held.iter().filter_map(|key| self.keys.get(key));
            found.extend(locks.filter_map(|lock| Some(lock.line.first_key_value()?.1.0)));
            if let Some((key, number)) = &party.waits
                && let Some(lock) = self.keys.get(key)
            {
                found.extend(lock.line.range(number + 1..).next().map(|(_, (next, _))| *next));
            }
        }
        found.extend(self.awaited.get(&holder.call).into_iter().flatten());
        found
    }

    /// A fast check that is false if `start` cannot be in a cycle. It follows the edges backwards,
    /// because few calls usually wait for `start`, while `start` may be behind a long queue.
    pub(in crate::consensus) fn may_close_circle(&self, start: LockOwner) -> bool {
        let wanted = match self.wait_of(&start, None) {
            CallWait::Free => return false,
            CallWait::All(others) | CallWait::Any(others) => BTreeSet::from_iter(others),
        };
        let (mut seen, mut open) = (BTreeSet::from([start]), vec![start]);
        while let Some(holder) = open.pop() {
            for other in self.dependents(&holder) {
                if wanted.contains(&other) {
                    return true;
                }
                if seen.insert(other) {
                    open.push(other);
                }
            }
        }
        false
    }

    pub(in crate::consensus) fn is_stuck(&self, start: LockOwner) -> bool {
        self.stuck(vec![start], None).contains(&start)
    }

    /// The deadlocked calls among `starts` and the calls that they transitively wait for.
    fn stuck(&self, starts: Vec<LockOwner>, here: Option<&LocalWaits>) -> BTreeSet<LockOwner> {
        let number = |(number, holder): (usize, &LockOwner)| (*holder, number);
        let mut numbers: BTreeMap<LockOwner, usize> =
            starts.iter().enumerate().map(number).collect();
        let mut all = starts;
        // For each call: how many more of its blockers must be able to proceed before it can, and
        // which calls wait for it.
        let (mut needs, mut tells): (Vec<usize>, _) = (vec![], vec![Vec::new(); all.len()]);
        let mut free = Vec::new();
        let mut at = 0;
        while let Some(holder) = all.get(at).copied() {
            let (need, others) = match self.wait_of(&holder, here) {
                CallWait::Free => (0, Vec::new()),
                CallWait::All(others) => (others.len(), others),
                CallWait::Any(others) => (1, others),
            };
            needs.push(need);
            if need == 0 {
                free.push(at);
            }
            for other in others {
                let number = *numbers.entry(other).or_insert_with(|| {
                    all.push(other);
                    tells.push(Vec::new());
                    all.len() - 1
                });
                tells[number].push(at);
            }
            at += 1;
        }
        while let Some(number) = free.pop() {
            for told in std::mem::take(&mut tells[number]) {
                let Some(need) = needs.get_mut(told).filter(|need| **need > 0) else { continue };
                *need -= 1;
                if *need == 0 {
                    free.push(told);
                }
            }
        }
        all.into_iter().zip(needs).filter(|(_, need)| *need > 0).map(|(holder, _)| holder).collect()
    }

    /// Finds one cycle of waits and returns its locally waiting calls, ordered by id. The result is
    /// empty if there is no cycle.
    pub fn circle(&self, here: &LocalWaits) -> Vec<CallId> {
        let calls = here.waits.keys().map(|call| here.holder(*call)).collect();
        let stuck = self.stuck(calls, Some(here));
        let next = |holder: LockOwner| match self.wait_of(&holder, Some(here)) {
            CallWait::Free => None,
            CallWait::All(others) | CallWait::Any(others) => {
                others.into_iter().find(|other| stuck.contains(other))
            }
        };
        // Every deadlocked call waits for another one, so a walk with as many steps as there are
        // such calls ends inside a cycle.
        let first = stuck.first().copied();
        let Some(first) = stuck.iter().fold(first, |at, _| next(at?)) else { return Vec::new() };
        let others = std::iter::successors(next(first), |at| next(*at).filter(|_| *at != first));
        let others = others.take(stuck.len()).map(|holder| holder.call);
        let mut circle: Vec<CallId> = others.filter(|call| here.waits.contains_key(call)).collect();
        circle.sort_unstable();
        circle
    }

    /// The nearest call that is queued for a lock, among `start` and the calls that it transitively
    /// awaits.
    pub(in crate::consensus) fn first_in_line_below(&self, start: LockOwner) -> Option<LockOwner> {
        let mut seen = BTreeSet::from([start]);
        let mut next = VecDeque::from([start]);
        while let Some(holder) = next.pop_front() {
            if self.parties.get(&holder).is_some_and(|party| party.waits.is_some()) {
                return Some(holder);
            }
            if let CallWait::Any(children) = self.wait_of(&holder, None) {
                next.extend(children.into_iter().filter(|child| seen.insert(*child)));
            }
        }
        None
    }
}
