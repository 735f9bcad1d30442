//! The commands with which a backup takes a consistent cut of all actors.

use rkyv::{Archive, Deserialize, Serialize};

#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
)]
#[serde(rename_all = "lowercase")]
pub enum CutPhase {
    /// Actors forget no sender.
    Open,
    /// No node begins a write of an actor either.
    Hold,
    /// The instant has passed, and every write preserves what its actor was then.
    Copy,
}

/// A cut is identified by the log index that opened it.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum CutCommand {
    /// Is rejected while another cut is open, or if the proposer has no session.
    Open {
        token: u64,
    },
    /// Closes the cut that was opened with this random token, whose proposer may not know its id.
    Abandon {
        token: u64,
    },
    /// This, `Abandon` and `Close` get `NotFound` if the cut is no longer open.
    SetPhase {
        id: u64,
        phase: CutPhase,
    },
    Close {
        id: u64,
    },
}
