//! The primary's record of one follower's progress, with flow control.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::wire::replicas::LogPoint;

/// The flow control window per follower, in bytes.
pub const MAX_INFLIGHT: usize = 4 << 20;
/// The flow control window per follower, in messages.
pub const MAX_MESSAGES: usize = 64;
/// Messages that are unanswered for this long are considered lost.
pub const RESEND: Duration = Duration::from_millis(300);
/// How often an up-to-date follower receives an empty append.
pub const BEAT: Duration = Duration::from_secs(5);
/// A member that does not respond for this long is dropped from the in-sync set. Its session may
/// still be live if only its link to the primary is down.
pub const SILENT: Duration = Duration::from_secs(5);
/// A follower that has been silent for this long no longer delays log compaction.
pub const ABSENT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatchUpMode {
    /// Sending one message at a time, to find where the logs match.
    Probing,
    /// Pipelining records from the log.
    Streaming,
    /// Sending a diff, after which the log continues from this point.
    Difference(LogPoint),
}

#[derive(Debug)]
pub struct FollowerProgress {
    /// Changes whenever replication to this follower restarts.
    pub round: u64,
    pub way: CatchUpMode,
    /// The next record to send.
    pub next: u64,
    /// The value of `next` at the last probe.
    pub probed: u64,
    /// The follower's log is durable and matches the primary's up to this record.
    pub matched: u64,
    /// The commit point most recently sent.
    pub told: u64,
    /// The last record and the size of each unacknowledged message.
    inflight: VecDeque<(u64, usize)>,
    bytes: usize,
    /// When the pending log read for this follower started.
    pub reading: Option<Instant>,
    /// The number of the diff part that the store is exporting, and when it started.
    pub exporting: Option<(u64, Instant)>,
    pub sent: Option<Instant>,
    pub heard: Instant,
    /// When the oldest unanswered message was sent.
    owes: Option<Instant>,
}

impl FollowerProgress {
    /// A follower whose log is unknown, to be probed at `next`.
    pub fn new(round: u64, next: u64, now: Instant) -> Self {
        Self {
            round,
            way: CatchUpMode::Probing,
            next,
            probed: 0,
            matched: 0,
            told: 0,
            inflight: VecDeque::new(),
            bytes: 0,
            reading: None,
            exporting: None,
            sent: None,
            heard: now,
            owes: None,
        }
    }

    /// Discards all progress, and starts a new round at `next`.
    pub fn restart(&mut self, round: u64, way: CatchUpMode, next: u64) {
        let heard = self.heard;
        *self = Self { way, heard, ..Self::new(round, next, heard) };
    }

    /// Whether flow control allows another message.
    pub fn has_room(&self) -> bool {
        match self.way {
            CatchUpMode::Probing => self.inflight.is_empty(),
            CatchUpMode::Streaming => {
                self.bytes < MAX_INFLIGHT && self.inflight.len() < MAX_MESSAGES
            }
            CatchUpMode::Difference(_) => false,
        }
    }

    /// Records a sent message that ends with record `last`.
    pub fn sent(&mut self, last: u64, bytes: usize, now: Instant) {
        self.inflight.push_back((last, bytes));
        self.bytes += bytes;
        self.next = last + 1;
        self.sent = Some(now);
        self.owes.get_or_insert(now);
    }

    pub fn hear(&mut self, now: Instant) {
        self.heard = now;
        self.owes = None;
    }

    /// Whether a response has been outstanding for [`UNRESPONSIVE_TIMEOUT`].
    pub fn is_silent(&self, now: Instant) -> bool {
        self.owes.is_some_and(|since| now >= since + SILENT)
    }

    /// Records an acknowledgement of everything up to `through`.
    pub fn acked(&mut self, through: u64, now: Instant) {
        self.hear(now);
        self.matched = self.matched.max(through);
        self.next = self.next.max(self.matched + 1);
        self.way = CatchUpMode::Streaming;
        while let Some((last, bytes)) = self.inflight.front().copied() {
            if last > through {
                break;
            }
            self.bytes -= bytes;
            self.inflight.pop_front();
        }
        debug_assert!(!self.inflight.is_empty() || self.bytes == 0, "in-flight bytes have leaked");
    }

    /// Returns to probing at `next`, after lost messages or a log mismatch.
    pub fn probe(&mut self, next: u64) {
        self.way = CatchUpMode::Probing;
        (self.next, self.probed) = (next, next);
        self.inflight.clear();
        self.bytes = 0;
        self.reading = None;
    }

    /// Where to probe: after the last matched record, or at the end of the log if nothing has
    /// matched yet.
    pub fn resume_at(&self, last: u64) -> u64 {
        if self.matched == 0 { last + 1 } else { self.matched.min(last) + 1 }
    }

    /// Whether unanswered messages should be retransmitted.
    pub fn is_overdue(&self, now: Instant) -> bool {
        let waits = !self.inflight.is_empty() || matches!(self.way, CatchUpMode::Difference(_));
        waits && self.sent.is_none_or(|sent| now >= sent + RESEND) && now >= self.heard + RESEND
    }
}
