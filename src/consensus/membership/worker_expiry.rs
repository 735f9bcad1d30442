//! Decides when the leader removes a worker node that is down. Pure.
//!
//! A worker node holds nothing that the cluster needs, and one that returns joins again under a new id.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;

/// How long a proposal may take before it is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct WorkerExpiry {
    grace: Duration,
    due: BTreeMap<NodeId, Instant>,
}

impl WorkerExpiry {
    pub fn new(grace: Duration) -> Self {
        Self { grace, due: BTreeMap::new() }
    }

    /// Returns the nodes whose removal is to be proposed now. `down` has the worker nodes without a
    /// session, and is empty unless this node is the leader.
    pub fn tick(&mut self, down: impl Iterator<Item = NodeId>, now: Instant) -> Vec<NodeId> {
        let due_at = |node| (node, self.due.get(&node).copied().unwrap_or(now + self.grace));
        self.due = down.map(due_at).collect();
        let mut expired = Vec::new();
        for (node, due) in self.due.iter_mut().filter(|(_, due)| **due <= now) {
            *due = now + RETRY_DELAY;
            expired.push(*node);
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_expires_after_one_unbroken_absence() {
        let start = Instant::now();
        let mut expiry = WorkerExpiry::new(Duration::from_secs(60));
        let mut tick = |down: &[u64], seconds| {
            let now = start + Duration::from_secs(seconds);
            Vec::from_iter(expiry.tick(down.iter().copied().map(NodeId), now).iter().map(|it| it.0))
        };
        assert!(tick(&[4, 5], 0).is_empty());
        assert!(tick(&[4], 30).is_empty());
        assert_eq!(tick(&[4, 5], 60), [4]);
        assert!(tick(&[4, 5], 61).is_empty(), "the proposal is in flight");
        assert_eq!(tick(&[4, 5], 62), [4]);
        assert_eq!(tick(&[5], 120), [5]);
    }
}
