//! The limits that a shell or a service manager sets on the process, and the messages that name them.

use std::fmt;
use std::io::{self, ErrorKind};

use rustix::process::{Resource, getrlimit};

/// The remedy for a thread that cannot be started.
pub const THREAD_LIMIT_REMEDY: &str = "raise the limit on the user's processes and threads \
    (`ulimit -u`, or `TasksMax` in systemd), or stop some of them";

/// `RLIMIT_FSIZE`, which also applies to files in memory. It is displayed with its remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileSizeLimit {
    pub bytes: u64,
}

impl FileSizeLimit {
    /// The limit of this process, if it has one.
    pub fn current() -> Option<Self> {
        getrlimit(Resource::Fsize).current.map(|bytes| Self { bytes })
    }
}

impl fmt::Display for FileSizeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the size of a file is limited to {} bytes; raise that limit (`ulimit -f`, or \
             `LimitFSIZE` in systemd)",
            self.bytes
        )
    }
}

/// A suffix for the message of `error` that names the limit on file size. It is empty for an error
/// that has another cause.
pub fn file_size_hint(error: &io::Error) -> String {
    if error.kind() != ErrorKind::FileTooLarge {
        return String::new();
    }
    FileSizeLimit::current().map_or_else(String::new, |limit| format!(": {limit}"))
}

/// The message of `error`, with its [`file_size_hint`].
pub fn describe_write_error(error: &io::Error) -> String {
    format!("{error}{}", file_size_hint(error))
}
