//! The errors of the host, which C knows as `FAASM_E*`.

use std::fmt;

/// The result of asking the host.
pub type Result<T> = std::result::Result<T, Error>;

macro_rules! errors {
    ($($code:literal $name:ident $text:literal,)*) => {
        /// Why the host did not do what was asked.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Error {
            $(#[doc = $text] $name,)*
            /// A code that this version of the crate does not know.
            Other(i64),
        }

        /// The host returns errors as negative numbers.
        pub(crate) fn check(returned: impl Into<i64>) -> Result<u64> {
            match returned.into() {
                $($code => Err(Error::$name),)*
                other => u64::try_from(other).map_err(|_| Error::Other(other)),
            }
        }

        impl fmt::Display for Error {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$name => f.write_str($text),)*
                    Self::Other(code) => write!(f, "error {code} of the host"),
                }
            }
        }
    };
}

errors! {
    -1 InvalidArgument "an argument is not allowed",
    -2 NotFound "there is no such thing",
    -3 AlreadyExists "it exists already",
    -4 OutOfMemory "no memory",
    -5 Full "no node has room",
    -6 TimedOut "the time or the deadline is over",
    -7 Cancelled "the call was cancelled",
    -8 HostLost "the node that ran the call, or has its output, was lost",
    -9 Failed "the function trapped, ended with a result outside 0 to 255, or could not be run",
    -10 Limit "a limit of the function was exceeded",
    -11 Quota "the user's quota is used up",
    -12 NotPermitted "not allowed",
    -13 Locked "somebody else holds the lock",
    -14 LockLost "the lock was lost",
    -15 Deadlock "waiting would never end",
    -16 Stale "the value was deleted and made again",
    -17 TryAgain "try again",
    -18 TooBig "too large",
    -19 Unavailable "too few nodes are up",
    -20 Io "input or output failed",
    -21 Unsupported "not offered here",
}

impl std::error::Error for Error {}
