//! Writes to stdout and stderr. A closed pipe (`| head`) ends the output without an error.
//!
//! Commands print text from guests and other users, so everything written to a terminal passes
//! through an `EscapeFilter`. Pipes and files receive the bytes unchanged.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::escapes::EscapeFilter;
use super::{colour, hint, progress};

static STDOUT_FILTER: LazyLock<Mutex<EscapeFilter>> = LazyLock::new(Mutex::default);
static STDERR_FILTER: LazyLock<Mutex<EscapeFilter>> = LazyLock::new(Mutex::default);
/// If stderr is a file, this changes only while that is locked.
static STDERR_BYTES: AtomicU64 = AtomicU64::new(0);

#[derive(Debug, thiserror::Error)]
#[error("failed to write to stdout: {0}")]
pub struct StdoutError(io::Error);

/// A [`Write`] implementation for stdout that applies the escape filter.
pub struct FilteredStdout;

impl Write for FilteredStdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write(io::stdout(), &STDOUT_FILTER, bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

/// Writes bytes to stdout.
pub fn bytes(bytes: &[u8]) -> Result<(), StdoutError> {
    try_write(bytes).map(drop)
}

/// Writes bytes to stdout. Returns `false` if the reader has closed the pipe.
pub fn try_write(bytes: &[u8]) -> Result<bool, StdoutError> {
    match FilteredStdout.write_all(bytes) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(StdoutError(error)),
    }
}

/// Returns the regular file to which stdout is redirected, if there is one.
pub fn stdout_file() -> Option<File> {
    let file = File::from(io::stdout().as_fd().try_clone_to_owned().ok()?);
    file.metadata().ok()?.is_file().then_some(file)
}

/// Writes a message to stderr on its own line, and completes the commands that it suggests.
pub fn note(text: impl Display) {
    // The text may quote names and responses, which must not control the terminal.
    let is_unsafe = |c: char| c.is_control() && c != '\n' && c != '\t';
    let text = hint::complete_commands(&text.to_string()).replace(is_unsafe, " ");
    reset_terminal();
    end_line();
    stderr(format!("{}\n", colour::colour_prefix(&text)).as_bytes());
}

/// Terminates an incomplete line that a function left on the terminal.
pub fn end_line() {
    if progress::is_mid_line() && io::stderr().is_terminal() {
        stderr(b"\n");
    }
}

/// Writes bytes to stderr and ignores errors, which must not fail a command that has taken effect.
pub fn stderr(bytes: &[u8]) {
    // Progress bars take their own lock first, and appear only on a terminal.
    let _locked = (!io::stderr().is_terminal()).then(|| io::stderr().lock());
    let _gone = write(io::stderr(), &STDERR_FILTER, bytes);
    STDERR_BYTES.fetch_add(bytes.len() as u64, Ordering::Relaxed);
}

/// The number of bytes that were passed to [`stderr`].
pub(crate) fn stderr_bytes() -> u64 {
    STDERR_BYTES.load(Ordering::Relaxed)
}

/// Resets any colour or incomplete escape sequence that a guest left on the terminal.
pub fn reset_terminal() {
    let streams: [(&mut dyn Write, _); 2] =
        [(&mut io::stdout(), &STDOUT_FILTER), (&mut io::stderr(), &STDERR_FILTER)];
    for (to, filter) in streams {
        let reset = filter.lock().finish();
        if !reset.is_empty() {
            // A terminal that is gone needs no reset.
            let _gone = to.write_all(reset.as_bytes()).and_then(|()| to.flush());
        }
    }
}

fn write(
    mut to: impl Write + IsTerminal,
    filter: &Mutex<EscapeFilter>,
    bytes: &[u8],
) -> io::Result<()> {
    let is_terminal = to.is_terminal();
    let mut write = |bytes: &[u8]| to.write_all(bytes).and_then(|()| to.flush());
    if !is_terminal {
        return write(bytes);
    }
    let shown = filter.lock().filter(bytes);
    progress::suspend(shown.as_bytes(), || write(shown.as_bytes()))
}

pub fn line(text: impl Display) -> Result<(), StdoutError> {
    bytes(format!("{text}\n").as_bytes())
}
