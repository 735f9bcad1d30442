//! The primary's record of one follower's progress, with flow control.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use faasm_wire::state::replicas::LogPoint;

use super::diff_transfer::DiffTransfer;

/// The flow control window per follower, in bytes.
pub const MAX_INFLIGHT_BYTES: usize = 4 << 20;
/// The flow control window per follower, in messages.
pub const MAX_INFLIGHT_MESSAGES: usize = 64;
/// After this long without a response, the primary asks whether its messages have arrived.
pub const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(300);
/// How often an up-to-date follower receives an empty append.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// A member that does not respond for this long is dropped from the in-sync set. Its session may
/// still be live if only its link to the primary is down.
pub const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A follower that is being probed counts towards the quorum for this long after an acknowledgement,
/// so that one late response does not end the pacing of rebuilds.
const LATE_ACK_GRACE: Duration = Duration::from_secs(2);
/// A follower that has been silent for this long no longer delays log compaction.
pub const LOG_RETENTION_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatchUpMode {
    /// Sending one message at a time, to find where the logs match.
    Probing,
    /// Pipelining records from the log.
    Streaming,
    /// Sending a diff, after which the log continues from this point.
    Diff(LogPoint),
}

#[derive(Debug)]
pub struct FollowerProgress {
    /// Changes whenever replication to this follower restarts.
    pub round: u64,
    pub mode: CatchUpMode,
    /// The next record to send.
    pub next: u64,
    /// The value of `next` at the last probe.
    pub probed: u64,
    /// The follower's log is durable and matches the primary's up to this record.
    pub matched: u64,
    /// The commit point most recently sent.
    pub sent_commit: u64,
    /// The last record and the size of each unacknowledged message.
    inflight: VecDeque<(u64, usize)>,
    inflight_bytes: usize,
    /// When the pending log read for this follower started.
    pub read_started: Option<Instant>,
    pub transfer: DiffTransfer,
    last_acked: Option<Instant>,
    pub last_sent: Option<Instant>,
    pub last_received: Instant,
    /// When the oldest unanswered message was sent.
    unanswered_since: Option<Instant>,
}

impl FollowerProgress {
    /// A follower whose log is unknown, to be probed at `next`.
    pub fn new(round: u64, next: u64, now: Instant) -> Self {
        Self {
            round,
            mode: CatchUpMode::Probing,
            next,
            probed: 0,
            matched: 0,
            sent_commit: 0,
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            read_started: None,
            transfer: DiffTransfer::default(),
            last_acked: None,
            last_sent: None,
            last_received: now,
            unanswered_since: None,
        }
    }

    /// Discards all progress, and starts a new round at `next`.
    pub fn restart(&mut self, round: u64, mode: CatchUpMode, next: u64) {
        let last_received = self.last_received;
        *self = Self { mode, last_received, ..Self::new(round, next, last_received) };
    }

    /// Whether flow control allows another message.
    pub fn can_send(&self) -> bool {
        match self.mode {
            CatchUpMode::Probing => self.inflight.is_empty(),
            CatchUpMode::Streaming => {
                self.inflight_bytes < MAX_INFLIGHT_BYTES
                    && self.inflight.len() < MAX_INFLIGHT_MESSAGES
            }
            CatchUpMode::Diff(_) => false,
        }
    }

    /// Records a sent message that ends with record `last`.
    pub fn record_send(&mut self, last: u64, bytes: usize, now: Instant) {
        let is_repeated = bytes == 0 && self.inflight.back().is_some_and(|(seq, _)| *seq == last);
        if !is_repeated {
            self.inflight.push_back((last, bytes));
        }
        self.inflight_bytes += bytes;
        self.next = last + 1;
        self.last_sent = Some(now);
        self.unanswered_since.get_or_insert(now);
    }

    pub fn record_response(&mut self, now: Instant) {
        self.last_received = now;
        self.unanswered_since = None;
    }

    /// Whether a response has been outstanding for [`UNRESPONSIVE_TIMEOUT`].
    pub fn is_unresponsive(&self, now: Instant) -> bool {
        self.unanswered_since.is_some_and(|since| now >= since + UNRESPONSIVE_TIMEOUT)
    }

    /// Whether the follower can be expected to acknowledge new records.
    pub fn is_following(&self, now: Instant) -> bool {
        self.mode == CatchUpMode::Streaming
            || self.last_acked.is_some_and(|acked| now < acked + LATE_ACK_GRACE)
    }

    /// Records an acknowledgement of everything up to `through`.
    pub fn record_ack(&mut self, through: u64, now: Instant) {
        self.record_response(now);
        self.last_acked = Some(now);
        self.matched = self.matched.max(through);
        self.next = self.next.max(self.matched + 1);
        self.mode = CatchUpMode::Streaming;
        while let Some((_, bytes)) = self.inflight.pop_front_if(|(last, _)| *last <= through) {
            self.inflight_bytes -= bytes;
        }
        assert!(
            !self.inflight.is_empty() || self.inflight_bytes == 0,
            "in-flight bytes have leaked"
        );
    }

    /// Returns to probing at `next`, after lost messages or a log mismatch.
    pub fn probe(&mut self, next: u64) {
        self.mode = CatchUpMode::Probing;
        (self.next, self.probed) = (next, next);
        self.inflight.clear();
        self.inflight_bytes = 0;
        self.read_started = None;
    }

    /// Where to probe: after the last matched record, or at the end of the log if nothing has
    /// matched yet.
    pub fn resume_at(&self, last: u64) -> u64 {
        if self.matched == 0 { last + 1 } else { self.matched.min(last) + 1 }
    }

    /// Whether unanswered messages may have been lost.
    pub fn is_overdue(&self, now: Instant) -> bool {
        let is_waiting = !self.inflight.is_empty() || matches!(self.mode, CatchUpMode::Diff(_));
        is_waiting
            && self.last_sent.is_none_or(|sent| now >= sent + RETRANSMIT_TIMEOUT)
            && now >= self.last_received + RETRANSMIT_TIMEOUT
    }
}
