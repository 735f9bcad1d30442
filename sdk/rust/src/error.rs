//! Host errors, which correspond to the `FAASM_E*` codes in C.

use std::fmt;

/// The result of a host call.
pub type Result<T> = std::result::Result<T, Error>;

macro_rules! errors {
    ($($code:literal $name:ident $text:literal,)*) => {
        /// The reason why a host call failed.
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
                    Self::Other(code) => write!(f, "host error {code}"),
                }
            }
        }
    };
}

errors! {
    -1 InvalidArgument "invalid argument",
    -2 NotFound "not found",
    -3 AlreadyExists "already exists",
    -4 OutOfMemory "out of memory",
    -5 Full "all nodes are at capacity",
    -6 TimedOut "the timeout or deadline expired",
    -7 Cancelled "the call was cancelled",
    -8 HostLost "the node that ran the call or stored the data was lost",
    -9 Failed "the function trapped, exited with a code outside 0 to 255, or could not be run",
    -10 Limit "a limit of the function was exceeded",
    -11 Quota "the user's quota is exhausted",
    -12 NotPermitted "operation not permitted",
    -13 Locked "the lock is held by another caller",
    -14 LockLost "the lock was lost",
    -15 Deadlock "waiting would deadlock",
    -16 Stale "the value was deleted and recreated",
    -17 TryAgain "try again",
    -18 TooBig "too large",
    -19 Unavailable "too few nodes are up",
    -20 Io "I/O error",
    -21 Unsupported "operation not supported",
    -101 Dns "the host name could not be resolved",
    -102 Connect "the connection could not be established",
    -103 Tls "the TLS handshake failed",
    -104 Protocol "the response is not valid HTTP",
    -105 Closed "the connection was closed before the response was complete",
    -106 Redirect "too many redirects, or an invalid one",
}

impl std::error::Error for Error {}
