//! Seeded election timeouts. raft-rs draws its timeouts from the thread's random generator, which a
//! simulation cannot replay, so they are overwritten whenever it may have drawn a new one.

use std::ops::RangeInclusive;

use raft::{INVALID_ID, RawNode, StateRole, Storage};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// The limit on a candidate's exponential backoff. A candidate also waits longer if its own disk is
/// slow: the voters' disks are probably slow too, and a candidate that restarts its election before
/// their votes arrive can never win.
pub const MAX_BACKOFF_FACTOR: usize = 4;

pub struct RaftTimeouts {
    rng: StdRng,
    range: RangeInclusive<usize>,
    drawn_for: Option<(u64, StateRole, u64)>,
    current: usize,
    /// The number of elections started since a leader was last known.
    elections: u32,
}

impl RaftTimeouts {
    /// `range` is in ticks.
    pub fn new(seed: u64, range: RangeInclusive<usize>) -> Self {
        let current = *range.start();
        Self { rng: StdRng::seed_from_u64(seed), range, drawn_for: None, current, elections: 0 }
    }

    /// Sets the election timeout, drawing a new one if the term, role or leader has changed.
    /// `disk_latency` is the duration of the last disk write, in ticks.
    pub fn enforce<S: Storage>(&mut self, raw: &mut RawNode<S>, disk_latency: usize) {
        let state = (raw.raft.term, raw.raft.state, raw.raft.leader_id);
        if self.drawn_for != Some(state) {
            self.drawn_for = Some(state);
            self.current = self.rng.random_range(self.range.clone());
            if raw.raft.leader_id != INVALID_ID {
                self.elections = 0;
            }
            if raw.raft.state == StateRole::Candidate {
                self.current *= MAX_BACKOFF_FACTOR.min(1 << self.elections.min(8));
                self.elections += 1;
            }
        }
        let disk_allowance =
            if raw.raft.state == StateRole::Candidate { 2 * disk_latency } else { 0 };
        let limit = MAX_BACKOFF_FACTOR * self.range.end();
        raw.raft.set_randomized_election_timeout(limit.min(self.current + disk_allowance));
    }
}
