//! What a node knows about the quality of its clock, and how it asks its peers for the time.
//! The `timekeeper` crate makes the decisions.
//!
//! The exchange uses the bodies of [`LinkRequest::Ping`] and its reply. A release that does not
//! compare clocks ignores the body, and replies without one.

use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_util::boot_clock;
use faasm_util::clock::{self, ExpiryTime, TOLERANCE_MS};
use faasm_wire::net::links::LinkRequest;
use faasm_wire::protocol::PROTOCOL_0_4;

use crate::{Net, RequestError, ServiceId};

/// The body of a ping that asks for the time.
const TIME_REQUEST: &[u8] = b"time";
/// Half of this bounds the error of a reading.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);

/// A node's opinion about the time. Offsets are relative to this machine's boot clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReport {
    /// The time that it would use without peers.
    pub vote_offset_ms: i64,
    /// The time that it uses.
    pub time_offset_ms: i64,
    /// Whether the cluster has confirmed the time that it uses.
    pub is_confirmed: bool,
}

impl ClockReport {
    fn encode(self, boot_ms: i64) -> Bytes {
        let vote = (boot_ms + self.vote_offset_ms).to_le_bytes();
        let time = (boot_ms + self.time_offset_ms).to_le_bytes();
        [&vote[..], &time[..], &[u8::from(self.is_confirmed)]].concat().into()
    }

    /// A later release may append bytes.
    fn decode(bytes: &[u8], boot_ms: i64) -> Option<Self> {
        let offset = |bytes: &[u8; 8]| {
            let time_ms = i64::from_le_bytes(*bytes);
            (0..clock::MAX_TIME_MS).contains(&time_ms).then(|| time_ms - boot_ms)
        };
        let (vote, rest) = bytes.split_first_chunk()?;
        let (time, rest) = rest.split_first_chunk()?;
        Some(Self {
            vote_offset_ms: offset(vote)?,
            time_offset_ms: offset(time)?,
            is_confirmed: *rest.first()? == 1,
        })
    }
}

/// The timekeeper's latest conclusions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockStatus {
    pub report: ClockReport,
    /// See [`ExpiryTime::unverified_ms`].
    pub unverified_ms: u64,
    /// See [`ExpiryTime::verified_since_ms`].
    pub verified_since_ms: u64,
    /// What is wrong with the system clock, for the operator.
    pub problem: Option<String>,
}

/// Tells whether something is due or has expired. Without a timekeeper, it trusts the system clock.
#[derive(Debug, Default)]
pub struct NodeClock(ArcSwapOption<ClockStatus>);

impl NodeClock {
    /// Call this after [`clock::set_reference`], so that no reader pairs a confirmation with the
    /// time that preceded it.
    pub fn publish(&self, status: ClockStatus) {
        self.0.store(Some(status.into()));
    }

    /// What is wrong with this node's system clock, if anything.
    pub fn problem(&self) -> Option<String> {
        self.0.load().as_ref()?.problem.clone()
    }

    /// The time by which calls, schedules and alarms are due, in milliseconds since 1970. It is 0
    /// until the cluster has confirmed this node's time.
    pub fn confirmed_ms(&self) -> u64 {
        self.expiry_time().now_ms
    }

    /// The time by which durable data expires.
    pub fn expiry_time(&self) -> ExpiryTime {
        let status = self.0.load();
        let Some(status) = status.as_ref() else { return ExpiryTime::at(clock::now_ms()) };
        if !status.report.is_confirmed {
            return ExpiryTime::at(0);
        }
        // The reference may have just moved beyond the time that this status describes.
        let latest_ms = boot_clock::now_ms() + status.report.time_offset_ms + TOLERANCE_MS;
        ExpiryTime {
            now_ms: clock::now_ms().min(u64::try_from(latest_ms).unwrap_or(0)),
            unverified_ms: status.unverified_ms,
            verified_since_ms: status.verified_since_ms,
        }
    }

    /// The body of the reply to a ping with this body.
    pub(super) fn reply_to(&self, request: &[u8]) -> Bytes {
        match self.0.load().as_ref() {
            Some(status) if request == TIME_REQUEST => status.report.encode(boot_clock::now_ms()),
            _ => Bytes::new(),
        }
    }
}

impl Net {
    pub fn clock(&self) -> &NodeClock {
        &self.shared.clock
    }

    /// Asks a peer for the time. Returns `None` if its release does not report it.
    pub async fn peer_clock(&self, node: NodeId) -> Result<Option<ClockReport>, RequestError> {
        if self.shared.link(node)?.protocol < PROTOCOL_0_4 {
            return Ok(None);
        }
        let sent_ms = boot_clock::now_ms();
        let deadline = Instant::now() + MAX_ROUND_TRIP;
        let body = Bytes::from_static(TIME_REQUEST);
        let reply =
            self.request(node, ServiceId::Links, &LinkRequest::Ping, body, deadline).await?;
        let round_trip_ms = boot_clock::now_ms() - sent_ms;
        // A process that was paused may see the reply before it sees that the deadline has passed.
        if round_trip_ms > MAX_ROUND_TRIP.as_millis() as i64 {
            return Err(RequestError::TimedOut(node));
        }
        Ok(ClockReport::decode(&reply.body, sent_ms + round_trip_ms / 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: ClockReport =
        ClockReport { vote_offset_ms: 0x0100, time_offset_ms: 0x0200, is_confirmed: true };

    #[test]
    fn the_layout_of_a_report_stays_as_it_is() {
        let bytes = b"\x05\x01\0\0\0\0\0\0\x05\x02\0\0\0\0\0\0\x01";
        assert_eq!(REPORT.encode(5), &bytes[..]);
        assert_eq!(ClockReport::decode(bytes, 5), Some(REPORT));
        assert_eq!(ClockReport::decode(&[&bytes[..], b"new"].concat(), 5), Some(REPORT));
    }

    #[test]
    fn an_empty_truncated_or_absurd_reply_is_not_a_report() {
        let bytes = REPORT.encode(5);
        for len in 0..bytes.len() {
            assert_eq!(ClockReport::decode(&bytes[..len], 5), None);
        }
        assert_eq!(ClockReport::decode(&[0x7f; 17], 5), None);
        assert_eq!(ClockReport::decode(&[0x80; 17], 5), None);
    }
}
