//! The quorum logic of a put, and the order in which a get tries its sources. Pure.

use std::collections::{BTreeSet, VecDeque};

use super::BlobError;
use crate::id::{BlobHash, NodeId};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyRefusal {
    /// Includes the id of the node.
    pub why: String,
    pub full: bool,
}

/// A put in progress. It writes one replica to each target, and succeeds when a majority of them
/// are durable.
#[derive(Debug)]
pub struct PutPlan {
    need: usize,
    have: usize,
    waiting: BTreeSet<NodeId>,
    failures: Vec<CopyRefusal>,
    told: bool,
}

impl PutPlan {
    pub fn new(targets: &[NodeId]) -> Self {
        debug_assert!(!targets.is_empty(), "every blob has at least one target");
        let waiting: BTreeSet<NodeId> = targets.iter().copied().collect();
        Self { need: waiting.len() / 2 + 1, have: 0, waiting, failures: Vec::new(), told: false }
    }

    pub fn is_somewhere(&self) -> bool {
        self.have > 0
    }

    /// Records the result of one target. Returns the result of the put exactly once, as soon as it
    /// is known. A failure is reported only after all targets have responded, so that its counts
    /// are final.
    pub fn answered(
        &mut self,
        node: NodeId,
        copy: Result<(), CopyRefusal>,
    ) -> Option<Result<(), BlobError>> {
        if !self.waiting.remove(&node) {
            return None;
        }
        match copy {
            Ok(()) => self.have += 1,
            Err(why) => self.failures.push(why),
        }
        if self.told || (self.have < self.need && !self.waiting.is_empty()) {
            return None;
        }
        self.told = true;
        if self.have >= self.need {
            return Some(Ok(()));
        }
        let why: Vec<&str> = self.failures.iter().map(|copy| &*copy.why).collect();
        let why = why.join("; ");
        let full = self.failures.iter().filter(|copy| copy.full).count();
        // The put would have succeeded if the full disks had had space, so a retry is pointless.
        if self.have + full >= self.need {
            return Some(Err(BlobError::Full(why)));
        }
        Some(Err(BlobError::TooFewCopies { have: self.have, need: self.need, why }))
    }
}

/// A get in progress, which tries one node at a time.
#[derive(Debug)]
pub struct GetPlan {
    hash: BlobHash,
    sources: VecDeque<NodeId>,
    asking: Option<NodeId>,
    failures: Vec<String>,
    /// The nodes that replied that they do not have the blob.
    without: Vec<NodeId>,
    /// Some source failed, and may have the blob.
    unsure: bool,
    repeated: bool,
}

impl GetPlan {
    pub fn new(hash: BlobHash, sources: Vec<NodeId>) -> Self {
        Self {
            hash,
            sources: sources.into(),
            asking: None,
            failures: Vec::new(),
            without: Vec::new(),
            unsure: false,
            repeated: false,
        }
    }

    /// The next node to try. Nodes that lack the blob are tried a second time, because a replica
    /// may have moved from a node that was tried later to one that was tried earlier.
    pub fn next(&mut self) -> Option<NodeId> {
        if self.sources.is_empty() && !self.repeated && self.without.len() > 1 {
            self.repeated = true;
            self.sources = std::mem::take(&mut self.without).into();
        }
        self.asking = self.sources.pop_front();
        self.asking
    }

    /// Records that a source failed. The reason must name the source.
    pub fn failed(&mut self, why: String) {
        self.asking = None;
        self.unsure = true;
        self.failures.push(why);
    }

    /// Records that the current node does not have the blob.
    pub fn lacks(&mut self, why: String) {
        self.without.extend(self.asking.take());
        if !self.failures.contains(&why) {
            self.failures.push(why);
        }
    }

    /// Whether every source has confirmed that it does not have the blob.
    pub fn is_nowhere(&self) -> bool {
        self.sources.is_empty() && !self.unsure
    }

    /// The error when all sources have been tried.
    pub fn not_found(self) -> BlobError {
        let why = match self.failures.is_empty() {
            true => "there is no other node".to_owned(),
            false => self.failures.join("; "),
        };
        BlobError::NotFound(self.hash, why)
    }

    /// The error when the deadline has passed.
    pub fn timed_out(mut self) -> BlobError {
        if let Some(node) = self.asking {
            self.failures.push(format!("{node} did not respond"));
        }
        if !self.sources.is_empty() {
            let left: Vec<String> = self.sources.iter().map(NodeId::to_string).collect();
            self.failures.push(format!("not tried: {}", left.join(", ")));
        }
        BlobError::TimedOut(format!("{}: {}", self.hash, self.failures.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn down(node: NodeId) -> Result<(), CopyRefusal> {
        Err(CopyRefusal { why: format!("{node} is down"), full: false })
    }

    fn full(node: NodeId) -> Result<(), CopyRefusal> {
        Err(CopyRefusal { why: format!("{node} is full"), full: true })
    }

    #[test]
    fn a_put_succeeds_with_a_majority_and_says_so_once() {
        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.answered(NODES[0], Ok(())), None);
        assert_eq!(plan.answered(NODES[0], Ok(())), None, "one node counts once");
        assert_eq!(plan.answered(NODES[2], Ok(())), Some(Ok(())));
        assert_eq!(plan.answered(NODES[1], down(NODES[1])), None);
    }

    #[test]
    fn the_majority_is_that_of_the_targets() {
        for (targets, need) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)] {
            let targets: Vec<NodeId> = (1..=targets).map(NodeId).collect();
            let mut plan = PutPlan::new(&targets);
            let answers = targets.iter().map(|node| plan.answered(*node, Ok(())));
            let first = answers.into_iter().position(|answer| answer == Some(Ok(())));
            assert_eq!(first, Some(need - 1), "of {}", targets.len());
        }
    }

    #[test]
    fn a_put_with_one_target_down_succeeds_and_with_two_fails_with_their_names() {
        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.answered(NODES[0], down(NODES[0])), None);
        assert_eq!(plan.answered(NODES[1], Ok(())), None);
        assert_eq!(plan.answered(NODES[2], Ok(())), Some(Ok(())));

        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.answered(NODES[0], down(NODES[0])), None);
        assert_eq!(plan.answered(NODES[1], down(NODES[1])), None, "n3 may still store it");
        let why = "n1 is down; n2 is down".to_owned();
        let error = BlobError::TooFewCopies { have: 1, need: 2, why };
        assert_eq!(plan.answered(NODES[2], Ok(())), Some(Err(error)));
    }

    #[test]
    fn a_get_asks_in_order_and_tells_all_that_went_wrong() {
        let hash = BlobHash::of(b"x");
        let mut plan = GetPlan::new(hash, NODES.to_vec());
        assert_eq!(plan.next(), Some(NODES[0]));
        plan.failed("n1 is down".to_owned());
        assert_eq!(plan.next(), Some(NODES[1]));
        plan.lacks("n2: blob not found".to_owned());
        assert_eq!(plan.next(), Some(NODES[2]));
        plan.failed("n3 is down".to_owned());
        assert_eq!(plan.next(), None);
        assert!(!plan.is_nowhere());
        let why = "n1 is down; n2: blob not found; n3 is down".to_owned();
        assert_eq!(plan.not_found(), BlobError::NotFound(hash, why));
        let why = "there is no other node".to_owned();
        assert_eq!(GetPlan::new(hash, vec![]).not_found(), BlobError::NotFound(hash, why));
    }

    #[test]
    fn nodes_that_lack_it_are_asked_twice_for_a_copy_may_move_meanwhile() {
        let mut plan = GetPlan::new(BlobHash::of(b"x"), NODES.to_vec());
        let mut asked = Vec::new();
        while let Some(node) = plan.next() {
            asked.push(node);
            plan.lacks(format!("{node}: blob not found"));
        }
        assert_eq!(asked, [NODES, NODES].concat());
        assert!(plan.is_nowhere());
        let text = plan.not_found().to_string();
        assert_eq!(text.matches("n2: blob not found").count(), 1, "{text}");
    }

    #[test]
    fn a_put_that_only_lacks_room_says_so() {
        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.answered(NODES[0], Ok(())), None);
        assert_eq!(plan.answered(NODES[1], full(NODES[1])), None);
        let error = plan.answered(NODES[2], down(NODES[2]));
        assert_eq!(error, Some(Err(BlobError::Full("n2 is full; n3 is down".to_owned()))));

        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.answered(NODES[0], down(NODES[0])), None);
        assert_eq!(plan.answered(NODES[1], full(NODES[1])), None);
        let error = plan.answered(NODES[2], down(NODES[2]));
        assert!(matches!(error, Some(Err(BlobError::TooFewCopies { .. }))), "{error:?}");
    }

    #[test]
    fn a_late_get_names_who_was_asked_and_who_was_not() {
        let hash = BlobHash::of(b"x");
        let mut plan = GetPlan::new(hash, NODES.to_vec());
        plan.next();
        plan.failed("n1 is down".to_owned());
        plan.next();
        let text = format!("{hash}: n1 is down; n2 did not respond; not tried: n3");
        assert_eq!(plan.timed_out(), BlobError::TimedOut(text));
    }
}
