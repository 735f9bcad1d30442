//! The error codes of the host interface, as listed in `faasm.h`. The values never change, because
//! they are compiled into guests.
//!
//! `scripts/reference` generates `docs/reference/errors.md` from the comments of the codes. Each
//! has a line `Retry: yes.`, `Retry: no.` or `Retry: if idempotent.`, which a note may follow.

use rkyv::{Archive, Deserialize, Serialize};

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

/// The reason why a call failed without returning a result.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{code}: {detail}")]
pub struct CallError {
    /// The class of the failure.
    pub code: Errno,
    /// The cause and the remedy, in at most [`CallError::MAX_DETAIL`] bytes.
    pub detail: String,
}

impl CallError {
    /// The maximum length of a detail in bytes. A guest's trap message can be longer.
    pub const MAX_DETAIL: usize = 4096;

    /// Truncates the detail to [`CallError::MAX_DETAIL`].
    pub fn new(code: Errno, detail: impl Into<String>) -> Self {
        let mut detail = detail.into();
        if detail.len() > Self::MAX_DETAIL {
            let mut end = Self::MAX_DETAIL;
            while !detail.is_char_boundary(end) {
                end -= 1;
            }
            detail.truncate(end);
        }
        Self { code, detail }
    }

    /// The error of a call that exceeded its function's run-time limit.
    pub fn run_time_limit() -> Self {
        let detail =
            "the function exceeded its run-time limit; raise it with --run-time when uploading";
        Self::new(Errno::Limit, detail)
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

    #[test]
    fn a_long_detail_is_cut_at_a_character() {
        let error = CallError::new(Errno::Failed, "ä".repeat(CallError::MAX_DETAIL));
        assert!(error.detail.len() <= CallError::MAX_DETAIL);
    }
}
