//! A test mode that delays messages, and thereby reorders them wherever the transport may: between
//! peers, between services, between a bulk stream or a datagram and anything else, and between
//! threads that send at the same time. An ordered stream stays in order, and nothing is lost.
//!
//! The seed determines which events are delayed, and for how long. Threads are still scheduled by
//! the kernel, so a seed makes a failure likely to recur, but not certain.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use parking_lot::Mutex;

use crate::ServiceId;
use crate::error::NetError;

/// Enables the mode in a debug build. Its value is `SEED:PERCENT`, or just the seed.
const VARIABLE: &str = "FAASM_TEST_REORDER";
/// One in this many events is delayed, so that the others overtake it.
const ODDS: u64 = 6;
/// From a few round trips to the lifetime of a small job, but far below any timeout.
const DELAYS_MS: [u64; 8] = [1, 1, 1, 2, 2, 4, 8, 20];
/// How far a service may overdraw its share of time. A small job stays below this.
const BURST: Duration = Duration::from_millis(100);

/// The settings of the test mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reordering {
    pub seed: u64,
    /// Limits the sum of a service's delays on one node, in percent of the elapsed time.
    pub percent: u32,
}

impl Reordering {
    /// The settings that the environment requests. A release build ignores them.
    pub(crate) fn from_environment() -> Result<Option<Self>, NetError> {
        let text = std::env::var(VARIABLE).ok().filter(|_| cfg!(debug_assertions));
        let invalid = || NetError::InvalidOptions(format!("{VARIABLE} must be SEED[:PERCENT]"));
        text.map(|text| Self::parse(&text).ok_or_else(invalid)).transpose()
    }

    fn parse(text: &str) -> Option<Self> {
        let (seed, percent) = text.split_once(':').unwrap_or((text, "100"));
        Some(Self { seed: seed.parse().ok()?, percent: percent.parse().ok()? })
    }
}

/// Where a message is delayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum DelayPoint {
    /// Before it is queued, as if the sender's thread were preempted.
    Send,
    /// Before a frame is delivered, which also holds back the rest of its stream.
    Frame,
    Datagram,
    /// Before the node that has opened a bulk stream transfers data on it.
    BulkOpen,
    /// Before its peer does.
    BulkAccept,
}

/// Decides the delays of one node.
pub(crate) struct MessageDelays {
    settings: Reordering,
    me: NodeId,
    services: [Mutex<ServiceDelays>; ServiceId::ALL.len()],
}

#[derive(Default)]
struct ServiceDelays {
    /// The number of events so far.
    events: HashMap<(NodeId, DelayPoint), u64>,
    /// A leaky bucket: the delays that elapsed time has not paid for, as of `updated`.
    debt: Duration,
    updated: Option<Instant>,
}

impl MessageDelays {
    pub(crate) fn new(settings: Reordering, me: NodeId) -> Self {
        Self { settings, me, services: Default::default() }
    }

    /// Delays the current task, if it is this event's turn. Requires a runtime with timers.
    pub(crate) async fn pause(&self, peer: NodeId, service: ServiceId, point: DelayPoint) {
        if let Some(delay) = self.next(peer, service, point, Instant::now()) {
            tokio::time::sleep(delay).await;
        }
    }

    /// The same for a thread that is about to send a message.
    pub(crate) fn preempt(&self, peer: NodeId, service: ServiceId) {
        if let Some(delay) = self.next(peer, service, DelayPoint::Send, Instant::now()) {
            std::thread::sleep(delay);
        }
    }

    /// Counts an event, and returns its delay.
    fn next(
        &self,
        peer: NodeId,
        service: ServiceId,
        point: DelayPoint,
        now: Instant,
    ) -> Option<Duration> {
        let Reordering { seed, percent } = self.settings;
        let mut state = self.services[service.index()].lock();
        let event = state.events.entry((peer, point)).or_default();
        *event += 1;
        let mut hasher = DefaultHasher::new();
        (seed, self.me, peer, service, point, *event).hash(&mut hasher);
        let index = hasher.finish() % (ODDS * DELAYS_MS.len() as u64);
        let delay = Duration::from_millis(*DELAYS_MS.get(index as usize)?);
        let elapsed = now.saturating_duration_since(state.updated.replace(now).unwrap_or(now));
        state.debt = state.debt.saturating_sub(elapsed.saturating_mul(percent) / 100);
        if percent == 0 || state.debt >= BURST {
            return None;
        }
        state.debt += delay;
        Some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delays of one frame per millisecond for ten seconds.
    fn delays(settings: &str) -> Vec<Option<Duration>> {
        let delays = MessageDelays::new(Reordering::parse(settings).unwrap(), NodeId(1));
        let start = Instant::now();
        let times = (0..10_000).map(|millis| start + Duration::from_millis(millis));
        times.map(|now| delays.next(NodeId(2), ServiceId::Mpi, DelayPoint::Frame, now)).collect()
    }

    #[test]
    fn the_seed_determines_the_delays() {
        assert_eq!(delays("7"), delays("7"));
        assert_ne!(delays("7"), delays("8"));
    }

    #[test]
    fn delays_take_their_share_of_the_time() {
        let total = |settings| delays(settings).into_iter().flatten().sum::<Duration>().as_millis();
        assert!((1_000..1_150).contains(&total("7:10")));
        assert_eq!(total("7:0"), 0);
    }
}
