//! The state machine that decides when to dial a peer and which connection to keep. It performs no
//! I/O: it takes an event, the time and a random number, and returns effects.
//!
//! The node with the lower id dials and the other one listens, so each pair of nodes has exactly
//! one link and simultaneous dials cannot race.

use std::time::{Duration, Instant};

use crate::backoff::Backoff;
use crate::id::Incarnation;

/// A connection that lasted this long is redialed immediately. One that closed sooner may keep
/// failing, so it is redialed with exponential backoff.
const STABLE: Duration = Duration::from_secs(5);

/// The initial backoff. A restarting process is back within tens of milliseconds.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The maximum backoff, which bounds how long a recovered node stays disconnected.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PeerEvent {
    /// The network component was opened.
    Start,
    /// The backoff after the given attempt has elapsed.
    Due {
        attempt: u64,
    },
    Failed {
        attempt: u64,
        why: String,
    },
    /// A connection in either direction completed the handshake.
    Arrived {
        link: u64,
        incarnation: Incarnation,
    },
    Ended {
        link: u64,
        why: String,
    },
    /// An incoming connection that appears to be from this peer failed the handshake.
    Refused {
        why: String,
    },
    /// The peer's address changed.
    Moved,
    /// The network component is closing.
    Stop,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PeerEffect {
    /// Dial the peer, cancelling any earlier attempt.
    Dial {
        attempt: u64,
    },
    /// Deliver `BackoffElapsed` after the delay.
    Wait {
        attempt: u64,
        pause: Duration,
    },
    /// Use the new connection, and publish that the peer is up.
    Install {
        link: u64,
    },
    /// Close this link, which a newer one replaces.
    Replace {
        link: u64,
    },
    /// Close the new connection.
    Discard {
        why: String,
    },
    /// Publish that the peer is down.
    Down {
        why: String,
    },
    /// Publish the reason why the peer is still down.
    Note {
        why: String,
    },
    /// Flush this link and close it.
    Drain {
        link: u64,
    },
    GiveUp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    /// Waiting for the peer to dial.
    Listening,
    Dialing {
        attempt: u64,
    },
    /// Backing off after the given attempt.
    Waiting {
        attempt: u64,
    },
    Up {
        link: u64,
        incarnation: Incarnation,
        since: Instant,
    },
    /// Shut down; a link may still be flushing.
    Stopped {
        draining: Option<u64>,
    },
}

/// The connection state machine for one peer.
#[derive(Debug)]
pub(super) struct PeerCore {
    dials: bool,
    state: ConnectionState,
    attempts: u64,
    backoff: Backoff,
}

impl PeerCore {
    /// `dials` is true if this node is the one that dials.
    pub(super) fn new(dials: bool) -> Self {
        let backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        Self { dials, state: ConnectionState::Listening, attempts: 0, backoff }
    }

    /// Handles one event. `jitter` is a random number between 0 and 1.
    pub(super) fn handle(
        &mut self,
        event: PeerEvent,
        now: Instant,
        jitter: f64,
    ) -> Vec<PeerEffect> {
        match (event, self.state) {
            (event, ConnectionState::Stopped { draining }) => self.stopped(event, draining),
            (PeerEvent::Start, _) if self.dials => vec![self.dial()],
            (PeerEvent::Start, _) => Vec::new(),
            (PeerEvent::Due { attempt }, ConnectionState::Waiting { attempt: current })
                if attempt == current =>
            {
                vec![self.dial()]
            }
            (PeerEvent::Due { .. }, _) => Vec::new(),
            (PeerEvent::Failed { attempt, why }, ConnectionState::Dialing { attempt: current })
                if attempt == current =>
            {
                vec![PeerEffect::Note { why }, self.wait(jitter)]
            }
            (PeerEvent::Failed { .. }, _) => Vec::new(),
            (PeerEvent::Arrived { link, incarnation }, _) => self.arrived(link, incarnation, now),
            (PeerEvent::Ended { link, why }, ConnectionState::Up { link: current, since, .. })
                if link == current =>
            {
                self.ended(why, now.saturating_duration_since(since), jitter)
            }
            (PeerEvent::Ended { .. }, _) => Vec::new(),
            (PeerEvent::Refused { .. }, ConnectionState::Up { .. }) => Vec::new(),
            (PeerEvent::Refused { why }, _) => vec![PeerEffect::Note { why }],
            (
                PeerEvent::Moved,
                ConnectionState::Waiting { .. } | ConnectionState::Dialing { .. },
            ) => {
                self.backoff.reset();
                vec![self.dial()]
            }
            (PeerEvent::Moved, _) => Vec::new(),
            (PeerEvent::Stop, ConnectionState::Up { link, .. }) => {
                self.state = ConnectionState::Stopped { draining: Some(link) };
                vec![PeerEffect::GiveUp, PeerEffect::Drain { link }]
            }
            (PeerEvent::Stop, _) => {
                self.state = ConnectionState::Stopped { draining: None };
                vec![PeerEffect::GiveUp]
            }
        }
    }

    fn stopped(&mut self, event: PeerEvent, draining: Option<u64>) -> Vec<PeerEffect> {
        match event {
            PeerEvent::Arrived { .. } => {
                vec![PeerEffect::Discard { why: "this node is stopping".to_owned() }]
            }
            PeerEvent::Ended { link, why } if draining == Some(link) => {
                self.state = ConnectionState::Stopped { draining: None };
                vec![PeerEffect::Down { why }]
            }
            _ => Vec::new(),
        }
    }

    fn dial(&mut self) -> PeerEffect {
        self.attempts += 1;
        self.state = ConnectionState::Dialing { attempt: self.attempts };
        PeerEffect::Dial { attempt: self.attempts }
    }

    fn wait(&mut self, jitter: f64) -> PeerEffect {
        self.state = ConnectionState::Waiting { attempt: self.attempts };
        PeerEffect::Wait { attempt: self.attempts, pause: self.backoff.pause_with(jitter) }
    }

    /// A new connection replaces the current one, because the peer reconnects only if it considers
    /// the current one dead. A connection from an older incarnation is discarded: it comes from a
    /// process that should no longer be running.
    fn arrived(&mut self, link: u64, incarnation: Incarnation, now: Instant) -> Vec<PeerEffect> {
        let mut effects = Vec::new();
        if let ConnectionState::Up { link: old, incarnation: current, .. } = self.state {
            if incarnation < current {
                let why =
                    format!("incarnation {incarnation} is stale; {current} is already connected");
                return vec![PeerEffect::Discard { why }];
            }
            effects.push(PeerEffect::Replace { link: old });
        }
        self.state = ConnectionState::Up { link, incarnation, since: now };
        effects.push(PeerEffect::Install { link });
        effects
    }

    fn ended(&mut self, why: String, lived: Duration, jitter: f64) -> Vec<PeerEffect> {
        let down = PeerEffect::Down { why };
        if !self.dials {
            self.state = ConnectionState::Listening;
            return vec![down];
        }
        if lived >= STABLE {
            self.backoff.reset();
            return vec![down, self.dial()];
        }
        vec![down, self.wait(jitter)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(text: &str) -> String {
        text.to_owned()
    }

    fn arrived(link: u64, incarnation: u64) -> PeerEvent {
        PeerEvent::Arrived { link, incarnation: Incarnation(incarnation) }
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
                feed(&mut core, vec![PeerEvent::Failed { attempt, why: why("no") }]),
                [
                    PeerEffect::Note { why: why("no") },
                    PeerEffect::Wait { attempt, pause: Duration::from_millis(ms) }
                ]
            );
            assert_eq!(
                feed(&mut core, vec![PeerEvent::Due { attempt }]),
                [PeerEffect::Dial { attempt: attempt + 1 }]
            );
        }
    }

    #[test]
    fn events_of_an_older_attempt_or_link_change_nothing() {
        let mut core = PeerCore::new(true);
        feed(&mut core, vec![PeerEvent::Start, PeerEvent::Moved]);
        assert_eq!(feed(&mut core, vec![PeerEvent::Failed { attempt: 1, why: why("late") }]), []);
        assert_eq!(feed(&mut core, vec![PeerEvent::Due { attempt: 1 }]), []);
        feed(&mut core, vec![arrived(7, 1), arrived(8, 1)]);
        assert_eq!(feed(&mut core, vec![PeerEvent::Ended { link: 7, why: why("old") }]), []);
    }

    #[test]
    fn a_newer_connection_replaces_and_an_older_life_is_sent_away() {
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
        let expected = why("incarnation i5 is stale; i6 is already connected");
        assert_eq!(feed(&mut core, vec![arrived(4, 5)]), [PeerEffect::Discard { why: expected }]);
    }

    #[test]
    fn a_stable_connection_is_dialed_again_at_once_and_a_short_one_after_a_pause() {
        let mut core = PeerCore::new(true);
        let start = Instant::now();
        core.handle(PeerEvent::Start, start, 0.0);
        core.handle(arrived(1, 1), start, 0.0);
        let ended = PeerEvent::Ended { link: 1, why: why("gone") };
        assert_eq!(
            core.handle(ended, start + STABLE, 0.0),
            [PeerEffect::Down { why: why("gone") }, PeerEffect::Dial { attempt: 2 }]
        );
        core.handle(arrived(2, 1), start, 0.0);
        let ended = PeerEvent::Ended { link: 2, why: why("gone") };
        assert_eq!(
            core.handle(ended, start + STABLE / 2, 1.0),
            [
                PeerEffect::Down { why: why("gone") },
                PeerEffect::Wait { attempt: 2, pause: Duration::from_millis(50) }
            ]
        );
    }

    #[test]
    fn the_side_that_waits_only_tells_that_the_peer_is_down() {
        let mut core = PeerCore::new(false);
        feed(&mut core, vec![arrived(1, 1)]);
        let ended = PeerEvent::Ended { link: 1, why: why("gone") };
        assert_eq!(feed(&mut core, vec![ended]), [PeerEffect::Down { why: why("gone") }]);
        let refused = PeerEvent::Refused { why: why("cert") };
        assert_eq!(feed(&mut core, vec![refused]), [PeerEffect::Note { why: why("cert") }]);
    }

    #[test]
    fn a_refusal_says_nothing_of_a_live_connection() {
        let mut core = PeerCore::new(false);
        let refused = PeerEvent::Refused { why: why("cert") };
        assert_eq!(feed(&mut core, vec![arrived(1, 1), refused]), []);
    }

    #[test]
    fn a_new_address_is_dialed_at_once() {
        let mut core = PeerCore::new(true);
        let failed = PeerEvent::Failed { attempt: 1, why: why("no") };
        assert_eq!(
            feed(&mut core, vec![PeerEvent::Start, failed, PeerEvent::Moved]),
            [PeerEffect::Dial { attempt: 2 }]
        );
        assert_eq!(feed(&mut core, vec![arrived(1, 1), PeerEvent::Moved]), []);
    }

    #[test]
    fn after_stop_nothing_is_dialed_or_taken() {
        let mut core = PeerCore::new(true);
        assert_eq!(
            feed(&mut core, vec![PeerEvent::Start, arrived(1, 1), PeerEvent::Stop]),
            [PeerEffect::GiveUp, PeerEffect::Drain { link: 1 }]
        );
        let ended = PeerEvent::Ended { link: 1, why: why("flushed") };
        assert_eq!(feed(&mut core, vec![ended]), [PeerEffect::Down { why: why("flushed") }]);
        assert_eq!(
            feed(&mut core, vec![arrived(2, 1)]),
            [PeerEffect::Discard { why: why("this node is stopping") }]
        );
    }
}
