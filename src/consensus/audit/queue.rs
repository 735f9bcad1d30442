//! The events that a node has yet to propose. It performs no I/O.

use std::collections::VecDeque;

use faasm_wire::consensus::audit::{AuditBatch, AuditEvent};

/// Events that may wait for a quorum. Further ones are dropped.
pub const MAX_QUEUED: usize = 4096;
/// Distinct failures that are counted between two proposals, at each level of detail.
pub const MAX_DISTINCT: usize = 16;
/// The size of a batch's events, chosen so that it fits into a log entry.
const MAX_BATCH_BYTES: usize = 24 << 10;

#[derive(Default)]
pub struct AuditQueue {
    ready: VecDeque<AuditEvent>,
    /// Failures, whose repeats are being counted.
    counting: Vec<AuditEvent>,
    /// The number of events that have ever been ready.
    enqueued: u64,
    batches: u64,
}

impl AuditQueue {
    /// Adds an event. Returns `false` if it was dropped.
    pub fn push(&mut self, event: AuditEvent) -> bool {
        if !event.is_change() {
            self.count_failure(event);
        } else if self.ready.len() < MAX_QUEUED {
            self.ready.push_back(event);
            self.enqueued += 1;
        } else {
            return false;
        }
        true
    }

    /// Counts a failure, with less detail the more distinct ones there are.
    fn count_failure(&mut self, mut event: AuditEvent) {
        for level in 1.. {
            if let Some(first) = self.counting.iter_mut().find(|first| event.is_repeat_of(first)) {
                return first.absorb(&event);
            }
            if self.counting.len() < level * MAX_DISTINCT {
                return self.counting.push(event);
            }
            match level {
                1 => (event.token, event.target, event.detail) = Default::default(),
                2 => event.address.clear(),
                // What remains has so few values that the loop ends at the next levels.
                _ => (event.user, event.action, event.status) = (String::new(), "other".into(), 0),
            }
        }
    }

    pub fn has_failures(&self) -> bool {
        !self.counting.is_empty()
    }

    /// Makes the counted failures ready. While a backlog exists, they go on being counted instead,
    /// so that they cannot take the place of changes.
    pub fn release_failures(&mut self) {
        if self.ready.len() < MAX_QUEUED / 2 {
            self.enqueued += self.counting.len() as u64;
            self.ready.extend(self.counting.drain(..));
        }
    }

    pub fn enqueued(&self) -> u64 {
        self.enqueued
    }

    /// Removes the oldest ready events.
    pub fn next_batch(&mut self) -> Option<AuditBatch> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        while let Some(event) = self.ready.pop_front_if(|event| {
            bytes +=
                serde_json::to_vec(event).expect("an event has only strings and numbers").len();
            events.is_empty() || bytes <= MAX_BATCH_BYTES
        }) {
            events.push(event);
        }
        self.batches += u64::from(!events.is_empty());
        (!events.is_empty()).then_some(AuditBatch { number: self.batches, events })
    }
}
