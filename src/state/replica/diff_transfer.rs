//! Decides when a primary repeats a part of a diff.
//!
//! A follower repeats its request whenever it receives `BeginDiff`, and that repetition can cross
//! the part on a slow link. The primary therefore neither asks nor answers again until a timeout
//! has passed, which follows the observed round trips like TCP's retransmission timeout.

use std::time::{Duration, Instant};

/// After this long, a request whose part has not been exported is passed to the store again.
pub const EXPORT_RETRY_INTERVAL: Duration = Duration::from_secs(5);
pub const MIN_PART_TIMEOUT: Duration = Duration::from_secs(1);
/// Well below the silence after which a follower no longer delays log compaction.
const MAX_PART_TIMEOUT: Duration = Duration::from_secs(16);

/// The progress of the diff for one follower.
#[derive(Debug)]
pub struct DiffTransfer {
    latest: Option<RequestedPart>,
    /// How long after it was sent a part may have been lost.
    timeout: Duration,
}

#[derive(Debug, Clone, Copy)]
struct RequestedPart {
    number: u64,
    stage: PartStage,
    /// When it reached that stage.
    since: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PartStage {
    Exporting { lacks_quorum: bool },
    Sent,
}

impl Default for DiffTransfer {
    fn default() -> Self {
        Self { latest: None, timeout: MIN_PART_TIMEOUT }
    }
}

impl DiffTransfer {
    /// Whether the follower's silence is expected, because its part is still to be exported or may
    /// be in flight. An export is requested again when the quorum is lost, which ends its pacing.
    pub fn is_pending(&self, lacks_quorum: bool, now: Instant) -> bool {
        self.latest.is_some_and(|part| match part.stage {
            PartStage::Exporting { lacks_quorum: false } if lacks_quorum => false,
            PartStage::Exporting { .. } => now < part.since + EXPORT_RETRY_INTERVAL,
            PartStage::Sent => now < part.since + self.timeout,
        })
    }

    /// Returns whether to export the requested part.
    pub fn on_request(&mut self, number: u64, lacks_quorum: bool, now: Instant) -> bool {
        if let Some(part) = self.latest {
            // A lower number is accepted eventually, because the follower may have started over.
            let is_next = number > part.number;
            if !is_next && self.is_pending(lacks_quorum, now) {
                return false;
            }
            if part.stage == PartStage::Sent {
                let round_trip = now.saturating_duration_since(part.since);
                let timeout =
                    if is_next { (2 * round_trip).max(self.timeout / 2) } else { 2 * self.timeout };
                self.timeout = timeout.clamp(MIN_PART_TIMEOUT, MAX_PART_TIMEOUT);
            }
        }
        let stage = PartStage::Exporting { lacks_quorum };
        self.latest = Some(RequestedPart { number, stage, since: now });
        true
    }

    /// Returns whether to send the exported part.
    pub fn on_exported(&mut self, number: u64, now: Instant) -> bool {
        let is_awaited =
            self.latest.is_some_and(|part| part.number == number && part.stage != PartStage::Sent);
        if is_awaited {
            self.latest = Some(RequestedPart { number, stage: PartStage::Sent, since: now });
        }
        is_awaited
    }

    /// A part that was sent on the previous connection may be lost.
    pub fn on_connected(&mut self) {
        self.latest.take_if(|part| part.stage == PartStage::Sent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_first_part_sent(now: Instant) -> DiffTransfer {
        let mut transfer = DiffTransfer::default();
        assert!(transfer.on_request(1, false, now) && transfer.on_exported(1, now));
        transfer
    }

    #[test]
    fn the_timeout_follows_a_slow_link() {
        let start = Instant::now();
        let mut transfer = with_first_part_sent(start);
        let round_trip = 4 * MIN_PART_TIMEOUT;
        let now = start + round_trip;
        assert!(transfer.on_request(2, false, now) && transfer.on_exported(2, now));
        assert!(!transfer.on_request(1, false, now + round_trip));
        assert!(!transfer.on_request(2, false, now + round_trip));
        assert!(transfer.on_request(2, false, now + 2 * round_trip));
    }

    #[test]
    fn a_part_is_repeated_at_once_on_a_new_connection() {
        let now = Instant::now();
        let mut transfer = with_first_part_sent(now);
        assert!(!transfer.on_request(1, false, now) && !transfer.on_exported(1, now));
        transfer.on_connected();
        assert!(transfer.on_request(1, false, now));
    }

    #[test]
    fn a_waiting_export_is_requested_again_when_the_quorum_is_lost() {
        let now = Instant::now();
        let mut transfer = DiffTransfer::default();
        let accepted = [false, false, true, true].map(|lacks| transfer.on_request(1, lacks, now));
        assert_eq!(accepted, [true, false, true, false]);
    }
}
