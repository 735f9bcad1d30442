//! Keeps the stacks of the calls that have failed or were aborted on this node, in memory.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use faasm_instance::ThreadStack;
use faasm_types::id::{CallId, Name};
use faasm_wire::inspection::StackFrame;
use parking_lot::Mutex;

use super::is_within;
use super::stacks::CallStacks;
use crate::live::LiveCall;

/// This holds the stacks of several thousand calls.
const MAX_BYTES: usize = 16 << 20;

struct RetainedStacks {
    root: CallId,
    ancestors: Arc<[CallId]>,
    stacks: Arc<CallStacks>,
    bytes: usize,
}

#[derive(Default)]
struct UserStacks {
    /// Oldest first.
    calls: VecDeque<RetainedStacks>,
    bytes: usize,
}

#[derive(Default)]
pub struct FinalStacks(Mutex<HashMap<Name, UserStacks>>);

impl FinalStacks {
    /// Keeps the stacks of a call that has finished, if it has any.
    pub fn retain(&self, live: &LiveCall) {
        let threads = live.control.final_stacks();
        if threads.is_empty() {
            return;
        }
        let frame_bytes =
            |it: &StackFrame| size_of::<StackFrame>() + it.function.len() + it.file.len();
        let frames =
            threads.iter().flat_map(|thread| &thread.frames).map(frame_bytes).sum::<usize>();
        let bytes = frames + threads.len() * 4 * size_of::<ThreadStack>();
        let stacks = Arc::new(CallStacks::new(live, threads));
        let ancestors = live.spec.ancestors.clone();
        self.insert(
            &live.spec.key.user,
            RetainedStacks { root: live.spec.tree.root, ancestors, stacks, bytes },
        );
    }

    /// Evicts the oldest stacks of the user who has the most.
    fn insert(&self, user: &Name, retained: RetainedStacks) {
        let mut users = self.0.lock();
        let own = users.entry(user.clone()).or_default();
        own.bytes += retained.bytes;
        own.calls.push_back(retained);
        while users.values().map(|it| it.bytes).sum::<usize>() > MAX_BYTES {
            let largest =
                users.values_mut().max_by_key(|it| it.bytes).expect("some user has stacks");
            largest.bytes -=
                largest.calls.pop_front().expect("its bytes are those of its calls").bytes;
        }
        users.retain(|_, user| !user.calls.is_empty());
    }

    /// The stacks of a call and its descendants, newest first.
    pub fn within(&self, top: CallId) -> Vec<Arc<CallStacks>> {
        let users = self.0.lock();
        let all = users.values().flat_map(|user| user.calls.iter().rev());
        let selected = all.filter(|it| is_within(top, it.stacks.call, it.root, &it.ancestors));
        selected.map(|it| it.stacks.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_with_many_failures_evicts_only_their_own_oldest_stacks() {
        let kept = FinalStacks::default();
        let insert = |user: &str, id: u128| {
            let stacks = CallStacks {
                call: CallId(id),
                function: String::new(),
                rank: None,
                threads: Vec::new(),
            };
            let retained = RetainedStacks {
                root: CallId(id),
                ancestors: Arc::default(),
                stacks: Arc::new(stacks),
                bytes: MAX_BYTES / 4,
            };
            kept.insert(&Name::new(user).unwrap(), retained);
        };
        insert("alice", 0);
        (1..=10).for_each(|id| insert("bob", id));
        let retained: Vec<u128> =
            (0..=10).filter(|id| !kept.within(CallId(*id)).is_empty()).collect();
        assert_eq!(retained, [0, 8, 9, 10]);
    }
}
