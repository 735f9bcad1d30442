//! The handles of a guest's children. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, NodeId};

use super::completion::{CallOutcome, CallPayload, Completion};

/// Guests receive a handle as a non-negative `i32`.
const HANDLE_MASK: u32 = i32::MAX as u32;

/// A chained call, as its parent knows it.
pub(super) type ChildCall = (CallId, Arc<Completion>);

#[derive(Default)]
pub(super) struct ChildTable {
    children: BTreeMap<u32, ChildCall>,
    pub next_handle: u32,
    /// Lower handles belong to earlier activations of the same actor.
    pub first_handle: u32,
    /// The last error in fetching the output of a successful child.
    pub fetch_errors: BTreeMap<u32, CallError>,
    /// The children that an actor has awaited, each with the number of the last turn that did.
    awaited: BTreeMap<u32, u64>,
    /// The last turn that has called [`Self::expire`].
    turn: u64,
}

impl ChildTable {
    pub fn len(&self) -> usize {
        self.children.len()
    }

    /// A handle is used again only after all others have been.
    pub fn insert(&mut self, child: ChildCall) -> u32 {
        let mut handle = self.next_handle & HANDLE_MASK;
        while self.children.contains_key(&handle) {
            handle = (handle + 1) & HANDLE_MASK;
        }
        self.children.insert(handle, child);
        self.next_handle = handle + 1;
        handle
    }

    pub fn get(&self, handle: u32) -> Result<ChildCall, Errno> {
        let child = self.children.get(&handle).cloned();
        child.or_else(|| (handle < self.first_handle).then(lost_child)).ok_or(Errno::Inval)
    }

    pub fn latest(&self) -> Option<CallId> {
        self.children.last_key_value().map(|(_, (call, _))| *call)
    }

    /// Names a handle that is in use. A checkpoint holds only the number of the next one.
    pub fn checkpoint_obstacle(&self) -> Option<String> {
        let Self {
            children,
            next_handle: _,
            first_handle: _,
            fetch_errors: _,
            awaited: _,
            turn: _,
        } = self;
        children.values().next().map(|(call, _)| format!("the handle of the chained call {call}"))
    }

    /// A child that has not completed.
    pub fn running(&self) -> Option<CallId> {
        let mut children = self.children.values().rev();
        children.find(|(_, completion)| completion.outcome().is_none()).map(|(call, _)| *call)
    }

    /// Whether an actor has children whose outcomes it has not seen.
    pub fn has_unawaited(&self) -> bool {
        self.children.len() > self.awaited.len()
    }

    /// Those children with their outputs, or `None` unless all of these are in this node's memory.
    pub fn unawaited_outputs(&self) -> Option<Vec<(CallId, Bytes)>> {
        let children =
            self.children.iter().filter(|(handle, _)| !self.awaited.contains_key(handle));
        let output = |(call, completion): &ChildCall| match &completion.outcome()?.output {
            CallPayload::InMemory(output) => Some((*call, output.clone())),
            CallPayload::Stored(_) => None,
        };
        children.map(|(_, child)| output(child)).collect()
    }

    pub fn remove(&mut self, handle: u32) -> Option<ChildCall> {
        self.fetch_errors.remove(&handle);
        self.awaited.remove(&handle);
        self.children.remove(&handle)
    }

    pub fn mark_awaited(&mut self, handle: u32, turn: u64) {
        if self.children.contains_key(&handle) {
            self.awaited.insert(handle, turn);
        }
    }

    /// Removes the children that turns before `turn` have awaited, so that an actor does not grow.
    pub fn expire(&mut self, turn: u64) -> Vec<ChildCall> {
        if std::mem::replace(&mut self.turn, turn) == turn {
            return Vec::new();
        }
        let expired = self.awaited.iter().filter(|(_, awaited_in)| **awaited_in < turn);
        let handles: Vec<u32> = expired.map(|(handle, _)| *handle).collect();
        handles.into_iter().filter_map(|handle| self.remove(handle)).collect()
    }
}

fn lost_child() -> ChildCall {
    let detail = "the actor has hibernated or moved since it made this call, whose outcome is lost";
    let error = CallError::new(Errno::HostLost, detail);
    let completion = Arc::new(Completion::default());
    completion.complete(CallOutcome::failed(NodeId(0), Attempt(0), error), None);
    (CallId(0), completion)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(table: &mut ChildTable) -> u32 {
        table.insert((CallId(1), Arc::default()))
    }

    #[test]
    fn handles_wrap_around_those_in_use() {
        let mut table = ChildTable::default();
        let (kept, released) = (add(&mut table), add(&mut table));
        table.remove(released);
        assert_eq!([kept, released, add(&mut table)], [0, 1, 2]);
        table.next_handle = HANDLE_MASK;
        assert_eq!([(); 3].map(|()| add(&mut table)), [HANDLE_MASK, 1, 3]);
    }

    #[test]
    fn handles_from_before_a_restart_do_not_prevent_a_checkpoint() {
        let mut table = ChildTable { first_handle: 3, next_handle: 3, ..ChildTable::default() };
        let handle = add(&mut table);
        assert!(table.checkpoint_obstacle().is_some());
        table.remove(handle);
        assert_eq!(table.checkpoint_obstacle(), None);
    }

    #[test]
    fn only_children_that_an_earlier_turn_awaited_expire() {
        let mut table = ChildTable::default();
        let [earlier, current, never] = [(); 3].map(|()| add(&mut table));
        table.mark_awaited(earlier, 1);
        table.mark_awaited(current, 2);
        table.expire(2);
        assert_eq!([earlier, current, never].map(|it| table.get(it).is_ok()), [false, true, true]);
    }
}
