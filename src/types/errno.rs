//! The error codes of the host interface, as listed in `faasm.h`. The values never change, because
//! they are compiled into guests.
//!
//! `scripts/reference` generates `docs/reference/errors.md` from the comments of the codes. Each
//! has a line `Retry: yes.`, `Retry: no.` or `Retry: if idempotent.`, which a note may follow.

use rkyv::rancor::Fallible;
use rkyv::{Archive, Deserialize, Serialize};

use crate::cause::{ErrorCause, InPadding};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $value:literal, $text:literal;)*) => {
        /// An error code, as seen by guests, the HTTP API and the CLI.
        #[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
        #[rkyv(derive(PartialEq, Eq, Debug))]
        #[repr(u8)]
        pub enum Errno { $($(#[$doc])* $name = $value,)* }

        impl Errno {
            pub const ALL: &'static [Errno] = &[$(Errno::$name),*];

            /// The name in `faasm.h`, as in `FAASM_ENOENT`.
            pub fn name(self) -> &'static str {
                match self { $(Errno::$name => $text,)* }
            }
        }
    };
}

codes! {
    /// Invalid argument.
    /// Retry: no.
    Inval = 1, "FAASM_EINVAL";
    /// Not found, or another user's call or object.
    /// Retry: no.
    NoEnt = 2, "FAASM_ENOENT";
    /// Already exists, or is a directory instead of a file.
    /// Retry: no.
    Exist = 3, "FAASM_EEXIST";
    /// Out of memory, in the instance or on the node.
    /// Retry: if idempotent. The node may have aborted a running call. A retry helps only if other
    /// calls free memory, and never if a reservation exceeds the memory of every node.
    NoMem = 4, "FAASM_ENOMEM";
    /// No node has capacity, or the disks are full.
    /// Retry: yes. Full disks need an operator. They can also fail a call that has already run, if
    /// its output cannot be stored.
    Full = 5, "FAASM_EFULL";
    /// The deadline passed.
    /// Retry: if idempotent. After a timeout of `await_call_timeout` or `await_any`, the call is
    /// still running: wait again instead of repeating it.
    TimedOut = 6, "FAASM_ETIMEDOUT";
    /// The call was cancelled.
    /// Retry: if idempotent. The runtime never retries a cancelled call.
    Cancelled = 7, "FAASM_ECANCELLED";
    /// The node that ran the call, or holds the data, was lost.
    /// Retry: if idempotent. A lost object or output must be computed again.
    HostLost = 8, "FAASM_EHOSTLOST";
    /// The function trapped or could not be run.
    /// Retry: no. A trap usually recurs with the same input.
    Failed = 9, "FAASM_EFAILED";
    /// The call exceeded a limit, or reserves more cores than any node has.
    /// Retry: no.
    Limit = 10, "FAASM_ELIMIT";
    /// The user's quota, or share of a node, is exhausted.
    /// Retry: yes. This applies to rates and to shares of a node. A storage quota, which has the
    /// HTTP status 403, remains exhausted until data is deleted or the quota is raised.
    Quota = 11, "FAASM_EQUOTA";
    /// Permission denied.
    /// Retry: no.
    Perm = 12, "FAASM_EPERM";
    /// Another call holds the lock.
    /// Retry: yes.
    Locked = 13, "FAASM_ELOCKED";
    /// The call lost its global lock.
    /// Retry: if idempotent. A write may have taken effect before the lock was lost. Retry in a new
    /// call, because this one can no longer use the key.
    LockLost = 14, "FAASM_ELOCKLOST";
    /// Waiting would deadlock.
    /// Retry: if idempotent. Release the locks that the call holds first. A message to an actor may
    /// still apply.
    DeadLk = 15, "FAASM_EDEADLK";
    /// A value was deleted, an actor's generation or reply is gone, or a package lacks a part.
    /// Retry: no. Get the current value or generation, or upload the whole package. A duplicate
    /// message whose reply is gone may already have applied.
    Stale = 16, "FAASM_ESTALE";
    /// A concurrent change interfered, or the result is not ready yet.
    /// Retry: yes. After `file_write_if`, repeat the whole transaction with the new version. An
    /// ordered message to an actor may have applied, so resend it with the same sender and number.
    Again = 17, "FAASM_EAGAIN";
    /// Too large.
    /// Retry: no.
    TooBig = 18, "FAASM_ETOOBIG";
    /// There is no quorum, or the service is unreachable.
    /// Retry: if idempotent. The HTTP API reports the cases in which a change is known to have had
    /// no effect.
    Unavailable = 19, "FAASM_EUNAVAILABLE";
    /// A disk failed or is full, or stored data is damaged.
    /// Retry: if idempotent. It usually recurs until an operator has fixed the cause.
    Io = 20, "FAASM_EIO";
    /// Not supported, or not until an upgrade is finalized.
    /// Retry: no.
    NoSys = 21, "FAASM_ENOSYS";
}

impl Errno {
    /// The value a guest sees.
    pub fn code(self) -> i32 {
        -i32::from(self as u8)
    }
}

impl std::fmt::Display for Errno {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// How the details of three causes begin or end. Clients and nodes of release 0.4 depend on them.
pub const ACTOR_NOT_STORED_PREFIX: &str = "failed to store the actor: ";
pub const ACTOR_NOT_STARTED_PREFIX: &str = "failed to start the actor: ";
const RUN_TIME_LIMIT_DETAIL: &str =
    "the function exceeded its run-time limit; raise it with --run-time when uploading";

/// The reason why a call failed without returning a result.
#[derive(Archive, Serialize, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{code}: {detail}")]
pub struct CallError {
    /// The class of the failure.
    pub code: Errno,
    /// Set if the class alone does not tell how to react.
    #[rkyv(with = InPadding)]
    pub cause: Option<ErrorCause>,
    /// The cause and the remedy, in at most [`CallError::MAX_DETAIL`] bytes.
    pub detail: String,
}

impl CallError {
    /// The maximum length of a detail in bytes. A guest's trap message can be longer.
    pub const MAX_DETAIL: usize = 4096;

    /// Truncates the detail to [`CallError::MAX_DETAIL`].
    pub fn new(code: Errno, detail: impl Into<String>) -> Self {
        let mut detail = detail.into();
        detail.truncate(detail.floor_char_boundary(Self::MAX_DETAIL));
        Self { code, cause: None, detail }
    }

    /// Rebuilds an error from a form that has no cause, such as the messages of release 0.4.
    pub fn from_released_form(code: Errno, detail: impl Into<String>) -> Self {
        let error = Self::new(code, detail);
        let detail = &error.detail;
        let is_too_slow = code == Errno::Limit && detail.ends_with(RUN_TIME_LIMIT_DETAIL);
        let cause = if detail.starts_with(ACTOR_NOT_STARTED_PREFIX) {
            Some(if is_too_slow {
                ErrorCause::ActorStartTooSlow
            } else {
                ErrorCause::ActorNotStarted
            })
        } else if matches!(code, Errno::Quota | Errno::Io) {
            detail.starts_with(ACTOR_NOT_STORED_PREFIX).then_some(ErrorCause::ActorNotStored)
        } else {
            is_too_slow.then_some(ErrorCause::RunTimeLimit)
        };
        Self { cause, ..error }
    }

    pub fn with_cause(self, cause: ErrorCause) -> Self {
        Self { cause: Some(cause), ..self }
    }

    /// The same error with another explanation.
    pub fn with_detail(&self, detail: impl Into<String>) -> Self {
        Self { cause: self.cause, ..Self::new(self.code, detail) }
    }

    pub fn has_cause(&self, cause: ErrorCause) -> bool {
        self.cause == Some(cause)
    }

    /// The error of a call that exceeded its function's run-time limit.
    pub fn run_time_limit() -> Self {
        Self::new(Errno::Limit, RUN_TIME_LIMIT_DETAIL).with_cause(ErrorCause::RunTimeLimit)
    }
}

impl<D: Fallible + ?Sized> Deserialize<CallError, D> for ArchivedCallError {
    fn deserialize(&self, deserializer: &mut D) -> Result<CallError, D::Error> {
        let code: Errno = self.code.deserialize(deserializer)?;
        let detail = self.detail.as_str();
        Ok(match ErrorCause::from_byte(self.cause) {
            Some(cause) => CallError::new(code, detail).with_cause(cause),
            None => CallError::from_released_form(code, detail),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_those_of_the_header() {
        let header = include_str!("../../sdk/c/include/faasm.h");
        for code in Errno::ALL {
            let name = code.name();
            let line = header
                .lines()
                .find(|l| l.starts_with("#define") && l.split_whitespace().nth(1) == Some(name))
                .unwrap_or_else(|| panic!("faasm.h does not define {name}"));
            let value = format!("({})", code.code());
            assert!(line.split_whitespace().any(|w| w == value), "{name} is {value}, not: {line}");
        }
    }

    /// The type as release 0.4 declares it.
    #[derive(Archive, Serialize, Deserialize, PartialEq, Debug)]
    struct ReleasedError {
        code: Errno,
        detail: String,
    }

    type Failure = rkyv::rancor::Error;

    #[test]
    fn a_cause_crosses_nodes_whatever_the_text_and_release_0_4_ignores_it() {
        for cause in ErrorCause::ALL {
            let error = CallError::new(Errno::Io, "any text at all").with_cause(cause);
            let bytes = rkyv::to_bytes::<Failure>(&error).unwrap();
            assert_eq!(rkyv::from_bytes::<CallError, Failure>(&bytes).unwrap(), error);
            let released = rkyv::from_bytes::<ReleasedError, Failure>(&bytes).unwrap();
            assert_eq!(released, ReleasedError { code: error.code, detail: error.detail });
        }
    }

    #[test]
    fn the_errors_of_release_0_4_get_their_causes_from_their_text() {
        let cause_of = |code, detail: &str| {
            let bytes = rkyv::to_bytes::<Failure>(&ReleasedError { code, detail: detail.into() });
            rkyv::from_bytes::<CallError, Failure>(&bytes.unwrap()).unwrap().cause
        };
        let not_stored = "failed to store the actor: the disks of its replicas are full";
        assert_eq!(cause_of(Errno::Io, not_stored), Some(ErrorCause::ActorNotStored));
        assert_eq!(cause_of(Errno::Failed, not_stored), None);
        let not_started = "failed to start the actor: unreachable";
        assert_eq!(cause_of(Errno::Failed, not_started), Some(ErrorCause::ActorNotStarted));
        assert_eq!(cause_of(Errno::Limit, RUN_TIME_LIMIT_DETAIL), Some(ErrorCause::RunTimeLimit));
        let too_slow = format!("failed to start the actor: {RUN_TIME_LIMIT_DETAIL}");
        assert_eq!(cause_of(Errno::Limit, &too_slow), Some(ErrorCause::ActorStartTooSlow));
    }

    #[test]
    fn a_long_detail_is_cut_at_a_character() {
        let error = CallError::new(Errno::Failed, "ä".repeat(CallError::MAX_DETAIL));
        assert!(error.detail.len() <= CallError::MAX_DETAIL);
    }
}
