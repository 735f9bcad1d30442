//! The causes that code distinguishes among errors with the same code.

use rkyv::rancor::Fallible;
use rkyv::with::{ArchiveWith, SerializeWith};
use rkyv::{Archive, Place};

/// Why an operation failed, where its code does not say so. The numbers never change, because
/// they are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum ErrorCause {
    /// The call or the turn exceeded its function's run-time limit.
    RunTimeLimit = 1,
    /// The call reserves more than any node has.
    ReservationTooLarge = 2,
    /// The quota or a full disk prevented a write of the actor.
    ActorNotStored = 3,
    /// The actor could not start, and so could not check whether the message is a duplicate.
    ActorNotStarted = 4,
    /// Like `ActorNotStarted`, because a hook exceeded the run-time limit.
    ActorStartTooSlow = 5,
    /// The message may have reached its actor, whose reply is unavailable.
    ReplyLost = 6,
    /// The rank was terminated because its job was aborted.
    JobAborted = 7,
    /// The initialization left state that no snapshot can hold.
    SnapshotImpossible = 8,
}

/// Whether a failed operation has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Applied {
    No,
    /// This attempt has not, but the error says nothing about earlier ones with the same identity.
    NotThisAttempt,
    /// It may have, in whole or in part.
    Possibly,
}

impl Applied {
    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::NotThisAttempt => "not-this-attempt",
            Self::Possibly => "possibly",
        }
    }
}

impl ErrorCause {
    pub const ALL: [Self; 8] = [
        Self::RunTimeLimit,
        Self::ReservationTooLarge,
        Self::ActorNotStored,
        Self::ActorNotStarted,
        Self::ActorStartTooSlow,
        Self::ReplyLost,
        Self::JobAborted,
        Self::SnapshotImpossible,
    ];

    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::RunTimeLimit => "run-time-limit",
            Self::ReservationTooLarge => "reservation-too-large",
            Self::ActorNotStored => "actor-not-stored",
            Self::ActorNotStarted => "actor-not-started",
            Self::ActorStartTooSlow => "actor-start-too-slow",
            Self::ReplyLost => "reply-lost",
            Self::JobAborted => "job-aborted",
            Self::SnapshotImpossible => "snapshot-impossible",
        }
    }

    pub fn applied(self) -> Applied {
        match self {
            Self::ReservationTooLarge => Applied::No,
            Self::ActorNotStored | Self::ActorNotStarted | Self::ActorStartTooSlow => {
                Applied::NotThisAttempt
            }
            Self::RunTimeLimit | Self::ReplyLost | Self::JobAborted | Self::SnapshotImpossible => {
                Applied::Possibly
            }
        }
    }

    pub fn is_run_time_limit(self) -> bool {
        matches!(self, Self::RunTimeLimit | Self::ActorStartTooSlow)
    }

    pub fn is_failed_start(self) -> bool {
        matches!(self, Self::ActorNotStarted | Self::ActorStartTooSlow)
    }

    /// Returns `None` for 0, and for the causes of later releases.
    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| *cause as u8 == byte)
    }
}

/// Archives a cause as one byte, in what was padding up to release 0.4. Those releases write 0
/// there and ignore what they read, so the archives of all releases are compatible.
pub struct InPadding;

impl ArchiveWith<Option<ErrorCause>> for InPadding {
    type Archived = u8;
    type Resolver = ();

    fn resolve_with(cause: &Option<ErrorCause>, (): (), out: Place<u8>) {
        cause.map_or(0, |cause| cause as u8).resolve((), out);
    }
}

impl<S: Fallible + ?Sized> SerializeWith<Option<ErrorCause>, S> for InPadding {
    fn serialize_with(_: &Option<ErrorCause>, _: &mut S) -> Result<(), S::Error> {
        Ok(())
    }
}
