//! The error codes of the host interface, as listed in `faasm.h`. The values never change, because
//! they are compiled into guests.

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
    Inval = 1, "FAASM_EINVAL";
    /// Not found.
    NoEnt = 2, "FAASM_ENOENT";
    /// Already exists.
    Exist = 3, "FAASM_EEXIST";
    /// Out of memory.
    NoMem = 4, "FAASM_ENOMEM";
    /// No node has capacity.
    Full = 5, "FAASM_EFULL";
    /// The deadline passed.
    TimedOut = 6, "FAASM_ETIMEDOUT";
    /// The call was cancelled.
    Cancelled = 7, "FAASM_ECANCELLED";
    /// The node that ran the call, or holds the data, was lost.
    HostLost = 8, "FAASM_EHOSTLOST";
    /// The function trapped or could not be run.
    Failed = 9, "FAASM_EFAILED";
    /// A limit of the function was exceeded.
    Limit = 10, "FAASM_ELIMIT";
    /// The user's quota is exhausted.
    Quota = 11, "FAASM_EQUOTA";
    /// Permission denied.
    Perm = 12, "FAASM_EPERM";
    /// The lock is held by another owner.
    Locked = 13, "FAASM_ELOCKED";
    /// The lock was lost.
    LockLost = 14, "FAASM_ELOCKLOST";
    /// Waiting would be a deadlock.
    DeadLk = 15, "FAASM_EDEADLK";
    /// The value was deleted and recreated.
    Stale = 16, "FAASM_ESTALE";
    /// Try again.
    Again = 17, "FAASM_EAGAIN";
    /// Too large.
    TooBig = 18, "FAASM_ETOOBIG";
    /// There is no quorum, or the service is unreachable.
    Unavailable = 19, "FAASM_EUNAVAILABLE";
    /// I/O error.
    Io = 20, "FAASM_EIO";
    /// Not supported.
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
