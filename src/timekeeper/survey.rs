//! What the answers of the peers establish about the time. Pure.

use faasm_net::ClockReport;
use faasm_util::clock::TOLERANCE_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerAnswer {
    Report(ClockReport),
    /// Its release does not report the time, so it has no vote.
    OldRelease,
    /// It is connected, but has not answered in time.
    Silent,
    Down,
}

/// One answer for every other member of the cluster.
#[derive(Debug, Clone)]
pub struct ClockSurvey {
    pub peers: Vec<PeerAnswer>,
    /// Whether this node is part of a working cluster.
    pub has_quorum: bool,
}

/// Whether two clocks count as showing the same time.
pub fn agree(a_ms: i64, b_ms: i64) -> bool {
    (a_ms - b_ms).abs() <= TOLERANCE_MS
}

impl ClockSurvey {
    fn reports(&self) -> impl Iterator<Item = &ClockReport> {
        self.peers.iter().filter_map(|answer| match answer {
            PeerAnswer::Report(report) => Some(report),
            PeerAnswer::OldRelease | PeerAnswer::Silent | PeerAnswer::Down => None,
        })
    }

    fn count(&self, answer: PeerAnswer) -> usize {
        self.peers.iter().filter(|other| **other == answer).count()
    }

    /// The offset on which a majority agrees, given this node's vote.
    ///
    /// A cluster can work without a majority of the nodes that vote here, because not all nodes
    /// vote in Raft and old releases do not vote here. It is then enough that all reachable nodes
    /// agree.
    pub fn majority(&self, own_vote_ms: i64) -> Option<i64> {
        let mut votes: Vec<i64> = self.reports().map(|report| report.vote_offset_ms).collect();
        votes.push(own_vote_ms);
        votes.sort_unstable();
        let median = votes[votes.len() / 2];
        let support = votes.iter().filter(|vote| agree(**vote, median)).count();
        let voters = 1 + self.peers.len() - self.count(PeerAnswer::OldRelease);
        let is_unanimous = self.has_quorum
            && support == votes.len()
            && self.count(PeerAnswer::Silent) == 0
            && self.count(PeerAnswer::Down) < self.peers.len();
        (2 * support > voters || is_unanimous).then_some(median)
    }

    /// The offset of the peers whose time was confirmed earlier, if there are any and they agree.
    pub fn confirmed_time(&self) -> Option<i64> {
        let confirmed = self.reports().filter(|report| report.is_confirmed);
        let mut times = confirmed.map(|report| report.time_offset_ms);
        let first = times.next()?;
        times.all(|other| agree(first, other)).then_some(first)
    }

    /// Whether this node is a quorum by itself. For a few seconds after the last peer has gone down,
    /// this may be a lease that is running out.
    pub fn is_alone(&self) -> bool {
        self.has_quorum && self.count(PeerAnswer::Down) == self.peers.len()
    }

    pub fn contradicts(&self, own_vote_ms: i64) -> bool {
        self.reports().any(|report| !agree(report.vote_offset_ms, own_vote_ms))
    }
}
