//! The calls that this node sent to others and whose end it awaits. Pure: messages of peers go in,
//! and what to do comes out.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::completion::Completion;
use super::placing::UserCallPermit;
use super::spec::CallSpec;
use crate::id::{Attempt, CallId, NodeId};

/// How long after its tree's deadline a call is awaited: its node must have ended it by then.
pub const GRACE: Duration = Duration::from_secs(2);

/// One call at another node.
pub struct OutgoingCall {
    /// What to run.
    pub spec: Arc<CallSpec>,
    /// Where its end is awaited.
    pub cell: Arc<Completion>,
    /// The number of the attempt.
    pub attempt: Attempt,
    /// The node that it was sent to.
    pub node: NodeId,
    /// Whether that node accepted it.
    pub accepted: bool,
    /// Its permit on this node, held until the other node accepts it: if that refuses, the call may
    /// run here.
    pub place: Option<UserCallPermit>,
    /// Nodes that refused it.
    pub tried: Vec<NodeId>,
    /// The connection on which it was sent; 0 if there was none.
    pub link: u64,
    /// The session of that node when the call was sent, as far as this node had heard.
    pub session: Option<u64>,
    /// Whether it was cancelled since: then it is not placed again.
    pub cancelled: bool,
}

impl OutgoingCall {
    /// What to do now that its node was lost, or gave it up because it stops.
    pub fn lost(mut self) -> AfterNodeLoss {
        // The ranks of a job are placed together or not at all, so one rank is never placed again.
        let last = self.spec.role.is_rank()
            || self.attempt.tries() >= self.spec.function.entry.options.retries;
        if self.cancelled || last {
            return AfterNodeLoss::End(self);
        }
        self.attempt.0 += 1;
        self.tried.clear();
        AfterNodeLoss::Again(self)
    }
}

/// What to do with a call whose node was lost.
pub enum AfterNodeLoss {
    /// Place it again, as this attempt.
    Again(OutgoingCall),
    /// It ends with `FAASM_EHOSTLOST`.
    End(OutgoingCall),
}

/// All of them.
#[derive(Default)]
pub struct OutgoingCalls {
    calls: HashMap<CallId, OutgoingCall>,
}

impl OutgoingCalls {
    /// A call was sent.
    pub fn sent(&mut self, outgoing: OutgoingCall) {
        self.calls.insert(outgoing.spec.call, outgoing);
    }

    /// A node accepted a call. Returns the permit that is not needed here any more; `None` if the
    /// message is outdated.
    pub fn accepted(
        &mut self,
        from: NodeId,
        call: CallId,
        attempt: Attempt,
    ) -> Option<Option<UserCallPermit>> {
        let outgoing = self.current(from, call, attempt)?;
        outgoing.accepted = true;
        Some(outgoing.place.take())
    }

    /// Removes a call that its node refused or ended; `None` if that node does not have the current
    /// attempt.
    pub fn take(&mut self, from: NodeId, call: CallId, attempt: Attempt) -> Option<OutgoingCall> {
        self.current(from, call, attempt)?;
        self.calls.remove(&call)
    }

    /// Removes the calls of a node that was lost, or that has connected again by `link`: what was
    /// sent before is lost. Calls with a retry left get a new attempt number, so that a late result
    /// of the old attempt is not taken.
    pub fn lost(&mut self, node: NodeId, link: Option<u64>) -> Vec<AfterNodeLoss> {
        let lost = self.take_where(|o| o.node == node && Some(o.link) != link);
        lost.into_iter().map(OutgoingCall::lost).collect()
    }

    /// Removes calls that were sent to nodes in sessions that are over: these nodes ended the calls
    /// and could not report it. The next session may begin so soon that nobody sees the gap.
    pub fn outlived(&mut self, is_over: impl Fn(NodeId, u64) -> bool) -> Vec<AfterNodeLoss> {
        let over = |o: &OutgoingCall| o.session.is_some_and(|session| is_over(o.node, session));
        self.take_where(over).into_iter().map(OutgoingCall::lost).collect()
    }

    /// Removes one call of which it is unknown whether it reached its node.
    pub fn lost_one(
        &mut self,
        node: NodeId,
        call: CallId,
        attempt: Attempt,
    ) -> Option<AfterNodeLoss> {
        self.take(node, call, attempt).map(OutgoingCall::lost)
    }

    /// Marks a tree as cancelled, so that its calls end wherever they are refused or lost. Returns
    /// the calls that may not have arrived yet, with their nodes.
    pub fn cancel_tree(&mut self, root: CallId, term: u32) -> Vec<(CallId, Attempt, NodeId)> {
        let of_tree = |o: &OutgoingCall| o.spec.tree.root == root && o.spec.tree.term <= term;
        self.cancel(of_tree, |o| !o.accepted)
    }

    /// Marks the calls below a call as cancelled; returns them with their nodes.
    pub fn cancel_below(&mut self, above: CallId) -> Vec<(CallId, Attempt, NodeId)> {
        self.cancel(|o| o.spec.above.contains(&above), |_| true)
    }

    fn cancel(
        &mut self,
        picks: impl Fn(&OutgoingCall) -> bool,
        tells: impl Fn(&OutgoingCall) -> bool,
    ) -> Vec<(CallId, Attempt, NodeId)> {
        let mut told = Vec::new();
        for outgoing in self.calls.values_mut().filter(|outgoing| picks(outgoing)) {
            outgoing.cancelled = true;
            if tells(outgoing) {
                told.push((outgoing.spec.call, outgoing.attempt, outgoing.node));
            }
        }
        told.sort_unstable();
        told
    }

    /// Marks one call as cancelled.
    pub fn cancel_one(&mut self, call: CallId) {
        if let Some(outgoing) = self.calls.get_mut(&call) {
            outgoing.cancelled = true;
        }
    }

    /// Whether a node has not yet answered whether it accepts a call.
    pub fn awaits(&self, node: NodeId) -> bool {
        self.calls.values().any(|outgoing| outgoing.node == node && !outgoing.accepted)
    }

    /// The nodes that have calls of this one.
    pub fn nodes(&self) -> std::collections::BTreeSet<NodeId> {
        self.calls.values().map(|outgoing| outgoing.node).collect()
    }

    /// Removes the calls whose nodes should have ended them long ago.
    pub fn overdue(&mut self, now: Instant) -> Vec<OutgoingCall> {
        self.take_where(|o| now >= o.spec.tree.deadline + GRACE)
    }

    fn take_where(&mut self, picks: impl Fn(&OutgoingCall) -> bool) -> Vec<OutgoingCall> {
        let picked = self.calls.iter().filter(|(_, o)| picks(o));
        let mut calls: Vec<_> = picked.map(|(call, _)| *call).collect();
        calls.sort_unstable();
        calls.into_iter().filter_map(|call| self.calls.remove(&call)).collect()
    }

    /// Where the end of a call at a node is awaited.
    pub fn cell_of(&self, node: NodeId, call: CallId) -> Option<Arc<Completion>> {
        self.calls.get(&call).filter(|o| o.node == node).map(|o| o.cell.clone())
    }

    /// Where a call was sent, and as which attempt.
    pub fn sent_as(&self, call: CallId) -> Option<(NodeId, Attempt)> {
        self.calls.get(&call).map(|o| (o.node, o.attempt))
    }

    /// Forgets all.
    #[cfg(test)]
    pub fn clear(&mut self) {
        self.calls.clear();
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.calls.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    fn current(
        &mut self,
        from: NodeId,
        call: CallId,
        attempt: Attempt,
    ) -> Option<&mut OutgoingCall> {
        self.calls.get_mut(&call).filter(|o| o.node == from && o.attempt == attempt)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::calls::budget::OutputBudget;
    use crate::calls::spec::{CallRole, LocalFunction, TreeSpec, UserCallCount};
    use crate::id::{BlobHash, FunctionKey, Name};
    use crate::scheduler::CallNeeds;
    use crate::wire::calls::CallEntry;
    use crate::wire::function::{FunctionEntry, FunctionLimits, PlacementPolicy, UploadOptions};

    const FIRST: Attempt = Attempt(0);

    fn spec(call: u128, retries: u32) -> Arc<CallSpec> {
        let wasm = BlobHash::of(b"module");
        let entry = FunctionEntry {
            wasm,
            size: 6,
            version: 1,
            uploaded_ms: 0,
            limits: FunctionLimits::default(),
            options: UploadOptions { retries, ..UploadOptions::default() },
            settings: Default::default(),
        };
        let key = FunctionKey::new("alice", "f").unwrap();
        let user = UserCallCount::new(Name::new("alice").unwrap(), 10, 0);
        let tree = TreeSpec {
            term: 0,
            root: CallId(call),
            home: NodeId(1),
            deadline: Instant::now(),
            depth: 0,
            trace: 1,
            caller_span: 0,
        };
        Arc::new(CallSpec {
            call: CallId(call),
            function: Arc::new(LocalFunction { key, entry: Arc::new(entry), book: Arc::default() }),
            share: OutputBudget::new(10).take(&user, 0).unwrap(),
            user,
            start: CallEntry::Main,
            args: Vec::new(),
            input: Bytes::new(),
            tree,
            above: Arc::default(),
            needs: CallNeeds { policy: PlacementPolicy::BinPack, pin: Vec::new(), wasm },
            role: CallRole::Plain,
        })
    }

    fn table(node: u64, specs: &[&Arc<CallSpec>]) -> OutgoingCalls {
        let mut table = OutgoingCalls::default();
        for spec in specs {
            table.sent(OutgoingCall {
                spec: (*spec).clone(),
                cell: Completion::new(None),
                attempt: FIRST,
                node: NodeId(node),
                accepted: false,
                place: None,
                tried: vec![NodeId(9)],
                link: 5,
                session: Some(3),
                cancelled: false,
            });
        }
        table
    }

    #[test]
    fn only_the_current_node_and_attempt_are_heard() {
        let mut table = table(2, &[&spec(1, 0)]);
        assert!(table.accepted(NodeId(3), CallId(1), FIRST).is_none());
        assert!(table.take(NodeId(2), CallId(1), Attempt(1)).is_none());
        assert!(table.accepted(NodeId(2), CallId(1), FIRST).is_some());
        assert!(table.take(NodeId(2), CallId(1), FIRST).is_some_and(|o| o.accepted));
        assert!(table.take(NodeId(2), CallId(1), FIRST).is_none(), "it ends once");
        assert!(table.is_empty());
    }

    #[test]
    fn a_lost_nodes_calls_end_or_get_a_new_attempt() {
        let mut table = table(2, &[&spec(1, 0), &spec(2, 1)]);
        assert!(table.lost(NodeId(3), None).is_empty());
        let mut lost = table.lost(NodeId(2), None);
        lost.sort_by_key(|lost| matches!(lost, AfterNodeLoss::Again(_)));
        let [AfterNodeLoss::End(ended), AfterNodeLoss::Again(again)] = &lost[..] else {
            panic!("one of each")
        };
        assert_eq!((ended.spec.call, again.spec.call), (CallId(1), CallId(2)));
        assert_eq!((again.attempt, again.accepted, again.tried.len()), (Attempt(1), false, 0));
        assert!(table.is_empty());
    }

    #[test]
    fn a_result_of_an_older_attempt_is_not_taken_and_retries_run_out() {
        let mut table = table(2, &[&spec(1, 1)]);
        let Some(AfterNodeLoss::Again(again)) = table.lost(NodeId(2), None).pop() else {
            panic!("a retry")
        };
        table.sent(OutgoingCall { node: NodeId(2), ..again });
        assert!(table.take(NodeId(2), CallId(1), FIRST).is_none(), "a late result");
        assert!(matches!(table.lost(NodeId(2), None).pop(), Some(AfterNodeLoss::End(_))));
    }

    #[test]
    fn what_was_sent_on_the_new_connection_is_not_lost_with_the_old_one() {
        let mut table = table(2, &[&spec(1, 0)]);
        assert!(table.lost(NodeId(2), Some(5)).is_empty());
        assert_eq!(table.lost(NodeId(2), Some(6)).len(), 1);
    }

    #[test]
    fn what_was_sent_in_a_session_that_is_over_is_lost_though_there_is_a_new_one() {
        let mut table = table(2, &[&spec(1, 0)]);
        assert!(table.outlived(|_, session| session < 3).is_empty());
        assert!(table.outlived(|node, _| node == NodeId(3)).is_empty());
        assert_eq!(table.outlived(|_, session| session < 4).len(), 1);
    }

    #[test]
    fn a_cancelled_call_is_not_placed_again() {
        let mut table = table(2, &[&spec(1, 3)]);
        table.cancel_one(CallId(1));
        assert!(matches!(table.lost(NodeId(2), None).pop(), Some(AfterNodeLoss::End(_))));
    }

    #[test]
    fn of_a_cancelled_tree_those_are_told_of_that_may_not_have_arrived() {
        let mut table = table(2, &[&spec(1, 3)]);
        assert!(table.cancel_tree(CallId(2), 0).is_empty());
        assert_eq!(table.cancel_tree(CallId(1), 0), [(CallId(1), FIRST, NodeId(2))]);
        assert!(table.accepted(NodeId(2), CallId(1), FIRST).is_some());
        assert!(table.cancel_tree(CallId(1), 0).is_empty());
        assert!(matches!(table.lost(NodeId(2), None).pop(), Some(AfterNodeLoss::End(_))));
    }

    #[test]
    fn a_silent_node_is_given_grace_and_no_more() {
        let spec = spec(1, 0);
        let mut table = table(2, &[&spec]);
        assert!(table.overdue(spec.tree.deadline).is_empty());
        assert_eq!(table.overdue(spec.tree.deadline + GRACE).len(), 1);
        assert!(table.is_empty());
    }
}
