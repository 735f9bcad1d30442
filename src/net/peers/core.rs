//! The state machine that decides when to dial a peer and which connection to keep. It performs no
//! I/O: it takes an event, the time and a random number, and returns effects.
//!
//! The node with the lower id dials and the other one listens, so each pair of nodes has exactly
//! one link and simultaneous dials cannot race.

use std::time::{Duration, Instant};

use faasm_types::id::Incarnation;
use faasm_util::backoff::Backoff;

/// A connection that lasted this long is redialed immediately. One that closed sooner may keep
/// failing, so it is redialed with exponential backoff.
const MIN_STABLE_LIFETIME: Duration = Duration::from_secs(5);

/// The initial backoff. A restarting process is back within tens of milliseconds.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// The maximum backoff, which bounds how long a recovered node stays disconnected.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PeerEvent {
    /// The network component was opened.
    Start,
    /// The backoff after the given attempt has elapsed.
    BackoffElapsed { attempt: u64 },
    /// The given attempt to dial the peer failed.
    DialFailed { attempt: u64, reason: String },
    /// A connection in either direction completed the handshake.
    Connected { link: u64, incarnation: Incarnation },
    /// The given link has closed.
    Disconnected { link: u64, reason: String },
    /// An incoming connection that appears to be from this peer failed the handshake.
    Rejected { reason: String },
    /// The peer's address changed.
    AddressChanged,
    /// The network component is closing.
    Stop,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PeerEffect {
    /// Dial the peer, cancelling any earlier attempt.
    Dial { attempt: u64 },
    /// Deliver `BackoffElapsed` after the delay.
    Wait { attempt: u64, delay: Duration },
    /// Use the new connection, and publish that the peer is up.
    Install { link: u64 },
    /// Close this link, which a newer one replaces.
    Replace { link: u64 },
    /// Close the new connection.
    Discard { reason: String },
    /// Publish that the peer is down.
    Down { reason: String },
    /// Publish the reason why the peer is still down.
    RecordError { reason: String },
    /// Flush this link and close it.
    Drain { link: u64 },
    /// Cancel the attempt in progress, if any.
    CancelDial,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    /// Waiting for the peer to dial.
    Listening,
    /// The given attempt is in progress.
    Dialing { attempt: u64 },
    /// Backing off after the given attempt.
    Waiting { attempt: u64 },
    /// Connected on the given link.
    Up { link: u64, incarnation: Incarnation, since: Instant },
    /// Shut down; a link may still be flushing.
    Stopped { draining: Option<u64> },
}

/// The connection state machine for one peer.
#[derive(Debug)]
pub(crate) struct PeerCore {
    dials: bool,
    state: ConnectionState,
    attempts: u64,
    backoff: Backoff,
}

impl PeerCore {
    /// `dials` is true if this node is the one that dials.
    pub(crate) fn new(dials: bool) -> Self {
        let backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        Self { dials, state: ConnectionState::Listening, attempts: 0, backoff }
    }

    /// Handles one event. `jitter` is a random number between 0 and 1.
    pub(crate) fn handle(
        &mut self,
        event: PeerEvent,
        now: Instant,
        jitter: f64,
    ) -> Vec<PeerEffect> {
        use ConnectionState::{Dialing, Stopped, Up, Waiting};
        use PeerEvent::{
            AddressChanged, BackoffElapsed, Connected, DialFailed, Disconnected, Rejected, Start,
            Stop,
        };
        match (event, self.state) {
            (event, Stopped { draining }) => self.handle_while_stopped(event, draining),
            (Start, _) if self.dials => vec![self.dial()],
            (BackoffElapsed { attempt }, Waiting { attempt: current }) if attempt == current => {
                vec![self.dial()]
            }
            (DialFailed { attempt, reason }, Dialing { attempt: current })
                if attempt == current =>
            {
                vec![PeerEffect::RecordError { reason }, self.back_off(jitter)]
            }
            (Connected { link, incarnation }, _) => self.on_connected(link, incarnation, now),
            (Disconnected { link, reason }, Up { link: current, since, .. }) if link == current => {
                self.on_disconnected(reason, now.saturating_duration_since(since), jitter)
            }
            (Rejected { .. }, Up { .. }) => Vec::new(),
            (Rejected { reason }, _) => vec![PeerEffect::RecordError { reason }],
            (AddressChanged, Waiting { .. } | Dialing { .. }) => {
                self.backoff.reset();
                vec![self.dial()]
            }
            (Stop, Up { link, .. }) => {
                self.state = Stopped { draining: Some(link) };
                vec![PeerEffect::CancelDial, PeerEffect::Drain { link }]
            }
            (Stop, _) => {
                self.state = Stopped { draining: None };
                vec![PeerEffect::CancelDial]
            }
            (Start | AddressChanged, _) => Vec::new(),
            // These concern an earlier attempt or link.
            (BackoffElapsed { .. } | DialFailed { .. } | Disconnected { .. }, _) => Vec::new(),
        }
    }

    fn handle_while_stopped(&mut self, event: PeerEvent, draining: Option<u64>) -> Vec<PeerEffect> {
        match event {
            PeerEvent::Connected { .. } => {
                vec![PeerEffect::Discard { reason: "this node is stopping".to_owned() }]
            }
            PeerEvent::Disconnected { link, reason } if draining == Some(link) => {
                self.state = ConnectionState::Stopped { draining: None };
                vec![PeerEffect::Down { reason }]
            }
            _ => Vec::new(),
        }
    }

    fn dial(&mut self) -> PeerEffect {
        self.attempts += 1;
        self.state = ConnectionState::Dialing { attempt: self.attempts };
        PeerEffect::Dial { attempt: self.attempts }
    }

    fn back_off(&mut self, jitter: f64) -> PeerEffect {
        self.state = ConnectionState::Waiting { attempt: self.attempts };
        let delay = self.backoff.next_delay_with_jitter(jitter);
        PeerEffect::Wait { attempt: self.attempts, delay }
    }

    /// A new connection replaces the current one, because the peer reconnects only if it considers
    /// the current one dead. A connection from an older incarnation is discarded: it comes from a
    /// process that should no longer be running.
    fn on_connected(
        &mut self,
        link: u64,
        incarnation: Incarnation,
        now: Instant,
    ) -> Vec<PeerEffect> {
        let mut effects = Vec::new();
        if let ConnectionState::Up { link: old, incarnation: current, .. } = self.state {
            if incarnation < current {
                let reason =
                    format!("incarnation {incarnation} is stale; {current} is already connected");
                return vec![PeerEffect::Discard { reason }];
            }
            effects.push(PeerEffect::Replace { link: old });
        }
        self.state = ConnectionState::Up { link, incarnation, since: now };
        effects.push(PeerEffect::Install { link });
        effects
    }

    fn on_disconnected(
        &mut self,
        reason: String,
        lifetime: Duration,
        jitter: f64,
    ) -> Vec<PeerEffect> {
        let down = PeerEffect::Down { reason };
        if !self.dials {
            self.state = ConnectionState::Listening;
            return vec![down];
        }
        if lifetime >= MIN_STABLE_LIFETIME {
            self.backoff.reset();
            return vec![down, self.dial()];
        }
        vec![down, self.back_off(jitter)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(text: &str) -> String {
        text.to_owned()
    }

    fn arrived(link: u64, incarnation: u64) -> PeerEvent {
        PeerEvent::Connected { link, incarnation: Incarnation(incarnation) }
    }

    /// Feeds events that need no time or chance; returns the effects of the last.
    fn feed(core: &mut PeerCore, events: Vec<PeerEvent>) -> Vec<PeerEffect> {
        let now = Instant::now();
        events.into_iter().fold(Vec::new(), |_, event| core.handle(event, now, 1.0))
    }

    #[test]
    fn the_lower_node_dials_and_the_other_waits() {
        assert_eq!(
            feed(&mut PeerCore::new(true), vec![PeerEvent::Start]),
            [PeerEffect::Dial { attempt: 1 }]
        );
        assert_eq!(feed(&mut PeerCore::new(false), vec![PeerEvent::Start]), []);
    }

    #[test]
    fn failed_attempts_are_repeated_with_growing_pauses() {
        let mut core = PeerCore::new(true);
        feed(&mut core, vec![PeerEvent::Start]);
        for (attempt, ms) in [(1, 50), (2, 100), (3, 200)] {
            assert_eq!(
                feed(&mut core, vec![PeerEvent::DialFailed { attempt, reason: reason("no") }]),
                [
                    PeerEffect::RecordError { reason: reason("no") },
                    PeerEffect::Wait { attempt, delay: Duration::from_millis(ms) }
                ]
            );
            assert_eq!(
                feed(&mut core, vec![PeerEvent::BackoffElapsed { attempt }]),
                [PeerEffect::Dial { attempt: attempt + 1 }]
            );
        }
    }

    #[test]
    fn events_of_an_older_attempt_or_link_change_nothing() {
        let mut core = PeerCore::new(true);
        feed(&mut core, vec![PeerEvent::Start, PeerEvent::AddressChanged]);
        assert_eq!(
            feed(&mut core, vec![PeerEvent::DialFailed { attempt: 1, reason: reason("late") }]),
            []
        );
        assert_eq!(feed(&mut core, vec![PeerEvent::BackoffElapsed { attempt: 1 }]), []);
        feed(&mut core, vec![arrived(7, 1), arrived(8, 1)]);
        assert_eq!(
            feed(&mut core, vec![PeerEvent::Disconnected { link: 7, reason: reason("old") }]),
            []
        );
    }

    #[test]
    fn a_newer_connection_replaces_and_an_older_incarnation_is_discarded() {
        let mut core = PeerCore::new(false);
        assert_eq!(feed(&mut core, vec![arrived(1, 5)]), [PeerEffect::Install { link: 1 }]);
        assert_eq!(
            feed(&mut core, vec![arrived(2, 5)]),
            [PeerEffect::Replace { link: 1 }, PeerEffect::Install { link: 2 }]
        );
        assert_eq!(
            feed(&mut core, vec![arrived(3, 6)]),
            [PeerEffect::Replace { link: 2 }, PeerEffect::Install { link: 3 }]
        );
        let expected = reason("incarnation i5 is stale; i6 is already connected");
        assert_eq!(
            feed(&mut core, vec![arrived(4, 5)]),
            [PeerEffect::Discard { reason: expected }]
        );
    }

    #[test]
    fn a_stable_connection_is_dialed_again_at_once_and_a_short_one_after_a_pause() {
        let mut core = PeerCore::new(true);
        let start = Instant::now();
        core.handle(PeerEvent::Start, start, 0.0);
        core.handle(arrived(1, 1), start, 0.0);
        let ended = PeerEvent::Disconnected { link: 1, reason: reason("gone") };
        assert_eq!(
            core.handle(ended, start + MIN_STABLE_LIFETIME, 0.0),
            [PeerEffect::Down { reason: reason("gone") }, PeerEffect::Dial { attempt: 2 }]
        );
        core.handle(arrived(2, 1), start, 0.0);
        let ended = PeerEvent::Disconnected { link: 2, reason: reason("gone") };
        assert_eq!(
            core.handle(ended, start + MIN_STABLE_LIFETIME / 2, 1.0),
            [
                PeerEffect::Down { reason: reason("gone") },
                PeerEffect::Wait { attempt: 2, delay: Duration::from_millis(50) }
            ]
        );
    }

    #[test]
    fn the_side_that_waits_only_tells_that_the_peer_is_down() {
        let mut core = PeerCore::new(false);
        feed(&mut core, vec![arrived(1, 1)]);
        let ended = PeerEvent::Disconnected { link: 1, reason: reason("gone") };
        assert_eq!(feed(&mut core, vec![ended]), [PeerEffect::Down { reason: reason("gone") }]);
        let rejected = PeerEvent::Rejected { reason: reason("cert") };
        assert_eq!(
            feed(&mut core, vec![rejected]),
            [PeerEffect::RecordError { reason: reason("cert") }]
        );
    }

    #[test]
    fn a_rejection_does_not_affect_an_open_connection() {
        let mut core = PeerCore::new(false);
        let rejected = PeerEvent::Rejected { reason: reason("cert") };
        assert_eq!(feed(&mut core, vec![arrived(1, 1), rejected]), []);
    }

    #[test]
    fn a_new_address_is_dialed_at_once() {
        let mut core = PeerCore::new(true);
        let failed = PeerEvent::DialFailed { attempt: 1, reason: reason("no") };
        assert_eq!(
            feed(&mut core, vec![PeerEvent::Start, failed, PeerEvent::AddressChanged]),
            [PeerEffect::Dial { attempt: 2 }]
        );
        assert_eq!(feed(&mut core, vec![arrived(1, 1), PeerEvent::AddressChanged]), []);
    }

    #[test]
    fn after_stop_nothing_is_dialed_or_taken() {
        let mut core = PeerCore::new(true);
        assert_eq!(
            feed(&mut core, vec![PeerEvent::Start, arrived(1, 1), PeerEvent::Stop]),
            [PeerEffect::CancelDial, PeerEffect::Drain { link: 1 }]
        );
        let ended = PeerEvent::Disconnected { link: 1, reason: reason("flushed") };
        assert_eq!(feed(&mut core, vec![ended]), [PeerEffect::Down { reason: reason("flushed") }]);
        assert_eq!(
            feed(&mut core, vec![arrived(2, 1)]),
            [PeerEffect::Discard { reason: reason("this node is stopping") }]
        );
    }
}
