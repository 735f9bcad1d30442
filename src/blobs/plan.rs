//! The quorum logic of a put, and the order in which a get tries its sources. Pure.

use std::collections::{BTreeSet, VecDeque};

use faasm_types::id::{BlobHash, NodeId};

use super::BlobError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobReplicaFailure {
    /// Includes the id of the node.
    pub reason: String,
    pub is_disk_full: bool,
}

/// A put in progress, which succeeds when a majority of its targets have a durable replica.
#[derive(Debug)]
pub struct PutPlan {
    quorum: usize,
    stored: usize,
    waiting: BTreeSet<NodeId>,
    failures: Vec<BlobReplicaFailure>,
    is_reported: bool,
}

impl PutPlan {
    pub fn new(targets: &[NodeId]) -> Self {
        debug_assert!(!targets.is_empty(), "every blob has at least one target");
        let waiting: BTreeSet<NodeId> = targets.iter().copied().collect();
        let quorum = waiting.len() / 2 + 1;
        Self { quorum, stored: 0, waiting, failures: Vec::new(), is_reported: false }
    }

    pub fn has_replica(&self) -> bool {
        self.stored > 0
    }

    /// Records the result of one target. Returns the result of the put exactly once, as soon as it
    /// is known. A failure is reported only after all targets have responded, so that its counts
    /// are final.
    pub fn record_result(
        &mut self,
        node: NodeId,
        result: Result<(), BlobReplicaFailure>,
    ) -> Option<Result<(), BlobError>> {
        if !self.waiting.remove(&node) {
            return None;
        }
        match result {
            Ok(()) => self.stored += 1,
            Err(failure) => self.failures.push(failure),
        }
        if self.is_reported || (self.stored < self.quorum && !self.waiting.is_empty()) {
            return None;
        }
        self.is_reported = true;
        if self.stored >= self.quorum {
            return Some(Ok(()));
        }
        let reasons: Vec<&str> = self.failures.iter().map(|failure| &*failure.reason).collect();
        let reason = reasons.join("; ");
        let full = self.failures.iter().filter(|failure| failure.is_disk_full).count();
        // The put would have succeeded if the full disks had had space, so a retry is pointless.
        if self.stored + full >= self.quorum {
            return Some(Err(BlobError::Full(reason)));
        }
        Some(Err(BlobError::TooFewReplicas { have: self.stored, need: self.quorum, reason }))
    }
}

/// A get in progress, which tries one node at a time.
#[derive(Debug)]
pub struct GetPlan {
    hash: BlobHash,
    sources: VecDeque<NodeId>,
    current: Option<NodeId>,
    failures: Vec<String>,
    /// The nodes that replied that they do not have the blob.
    lacking: Vec<NodeId>,
    /// Some source failed, and may have the blob.
    is_indeterminate: bool,
    is_second_pass: bool,
}

impl GetPlan {
    pub fn new(hash: BlobHash, sources: Vec<NodeId>) -> Self {
        Self {
            hash,
            sources: sources.into(),
            current: None,
            failures: Vec::new(),
            lacking: Vec::new(),
            is_indeterminate: false,
            is_second_pass: false,
        }
    }

    /// The next node to try. Nodes that lack the blob are tried a second time, because a replica
    /// may have moved from a node that was tried later to one that was tried earlier.
    pub fn next_source(&mut self) -> Option<NodeId> {
        if self.sources.is_empty() && !self.is_second_pass && self.lacking.len() > 1 {
            self.is_second_pass = true;
            self.sources = std::mem::take(&mut self.lacking).into();
        }
        self.current = self.sources.pop_front();
        self.current
    }

    /// Records that a source failed. The reason must name the source.
    pub fn record_failure(&mut self, reason: String) {
        self.current = None;
        self.is_indeterminate = true;
        self.failures.push(reason);
    }

    /// Records that the current node does not have the blob.
    pub fn record_not_found(&mut self, reason: String) {
        self.lacking.extend(self.current.take());
        if !self.failures.contains(&reason) {
            self.failures.push(reason);
        }
    }

    /// Whether every source has confirmed that it does not have the blob.
    pub fn is_missing_everywhere(&self) -> bool {
        self.sources.is_empty() && !self.is_indeterminate
    }

    /// The error when all sources have been tried.
    pub fn not_found(self) -> BlobError {
        let reason = match self.failures.is_empty() {
            true => "there is no other node".to_owned(),
            false => self.failures.join("; "),
        };
        BlobError::NotFound(self.hash, reason)
    }

    /// The error when the deadline has passed.
    pub fn timed_out(mut self) -> BlobError {
        if let Some(node) = self.current {
            self.failures.push(format!("{node} did not respond"));
        }
        if !self.sources.is_empty() {
            let untried: Vec<String> = self.sources.iter().map(NodeId::to_string).collect();
            self.failures.push(format!("not tried: {}", untried.join(", ")));
        }
        BlobError::TimedOut(format!("{}: {}", self.hash, self.failures.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn down(node: NodeId) -> Result<(), BlobReplicaFailure> {
        Err(BlobReplicaFailure { reason: format!("{node} is down"), is_disk_full: false })
    }

    fn full(node: NodeId) -> Result<(), BlobReplicaFailure> {
        Err(BlobReplicaFailure { reason: format!("{node} is full"), is_disk_full: true })
    }

    #[test]
    fn a_put_reports_success_once_at_a_majority() {
        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.record_result(NODES[0], Ok(())), None);
        assert_eq!(plan.record_result(NODES[0], Ok(())), None, "one node counts once");
        assert_eq!(plan.record_result(NODES[2], Ok(())), Some(Ok(())));
        assert_eq!(plan.record_result(NODES[1], down(NODES[1])), None);
    }

    #[test]
    fn the_majority_is_that_of_the_targets() {
        for (targets, need) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)] {
            let targets: Vec<NodeId> = (1..=targets).map(NodeId).collect();
            let mut plan = PutPlan::new(&targets);
            let results = targets.iter().map(|node| plan.record_result(*node, Ok(())));
            let first = results.into_iter().position(|result| result == Some(Ok(())));
            assert_eq!(first, Some(need - 1), "of {}", targets.len());
        }
    }

    #[test]
    fn a_put_with_one_target_down_succeeds_and_with_two_fails_with_their_names() {
        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.record_result(NODES[0], down(NODES[0])), None);
        assert_eq!(plan.record_result(NODES[1], Ok(())), None);
        assert_eq!(plan.record_result(NODES[2], Ok(())), Some(Ok(())));

        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.record_result(NODES[0], down(NODES[0])), None);
        assert_eq!(plan.record_result(NODES[1], down(NODES[1])), None, "n3 may still store it");
        let reason = "n1 is down; n2 is down".to_owned();
        let error = BlobError::TooFewReplicas { have: 1, need: 2, reason };
        assert_eq!(plan.record_result(NODES[2], Ok(())), Some(Err(error)));
    }

    #[test]
    fn a_get_tries_sources_in_order_and_reports_every_failure() {
        let hash = BlobHash::of(b"x");
        let mut plan = GetPlan::new(hash, NODES.to_vec());
        assert_eq!(plan.next_source(), Some(NODES[0]));
        plan.record_failure("n1 is down".to_owned());
        assert_eq!(plan.next_source(), Some(NODES[1]));
        plan.record_not_found("n2: blob not found".to_owned());
        assert_eq!(plan.next_source(), Some(NODES[2]));
        plan.record_failure("n3 is down".to_owned());
        assert_eq!(plan.next_source(), None);
        assert!(!plan.is_missing_everywhere());
        let reason = "n1 is down; n2: blob not found; n3 is down".to_owned();
        assert_eq!(plan.not_found(), BlobError::NotFound(hash, reason));
        let reason = "there is no other node".to_owned();
        assert_eq!(GetPlan::new(hash, vec![]).not_found(), BlobError::NotFound(hash, reason));
    }

    #[test]
    fn nodes_without_the_blob_are_tried_twice() {
        let mut plan = GetPlan::new(BlobHash::of(b"x"), NODES.to_vec());
        let mut asked = Vec::new();
        while let Some(node) = plan.next_source() {
            asked.push(node);
            plan.record_not_found(format!("{node}: blob not found"));
        }
        assert_eq!(asked, [NODES, NODES].concat());
        assert!(plan.is_missing_everywhere());
        let text = plan.not_found().to_string();
        assert_eq!(text.matches("n2: blob not found").count(), 1, "{text}");
    }

    #[test]
    fn a_put_that_fails_only_for_lack_of_space_reports_full() {
        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.record_result(NODES[0], Ok(())), None);
        assert_eq!(plan.record_result(NODES[1], full(NODES[1])), None);
        let error = plan.record_result(NODES[2], down(NODES[2]));
        assert_eq!(error, Some(Err(BlobError::Full("n2 is full; n3 is down".to_owned()))));

        let mut plan = PutPlan::new(&NODES);
        assert_eq!(plan.record_result(NODES[0], down(NODES[0])), None);
        assert_eq!(plan.record_result(NODES[1], full(NODES[1])), None);
        let error = plan.record_result(NODES[2], down(NODES[2]));
        assert!(matches!(error, Some(Err(BlobError::TooFewReplicas { .. }))), "{error:?}");
    }

    #[test]
    fn a_timed_out_get_names_tried_and_untried_nodes() {
        let hash = BlobHash::of(b"x");
        let mut plan = GetPlan::new(hash, NODES.to_vec());
        plan.next_source();
        plan.record_failure("n1 is down".to_owned());
        plan.next_source();
        let text = format!("{hash}: n1 is down; n2 did not respond; not tried: n3");
        assert_eq!(plan.timed_out(), BlobError::TimedOut(text));
    }
}
