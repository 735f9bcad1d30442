//! Writing to stdout and stderr. A reader that has gone away (`| head`) ends the output, without an error.

use std::io::{self, IsTerminal, Write};

use serde::Serialize;

use super::exit::CliError;
use super::{colour, hint, progress};

/// Writes bytes as they are.
pub fn bytes(bytes: &[u8]) -> Result<(), CliError> {
    are_read(bytes).map(drop)
}

/// Writes bytes; false when nobody reads them any more.
pub fn are_read(bytes: &[u8]) -> Result<bool, CliError> {
    match write(io::stdout(), bytes) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(CliError::local(format!("stdout: {error}"))),
    }
}

/// Writes a message to stderr, on a line of its own and with hints that can be pasted.
pub fn note(text: impl std::fmt::Display) {
    // It may quote names and answers, which must not steer the terminal.
    let is_unsafe = |c: char| c.is_control() && c != '\n' && c != '\t';
    let text = hint::pasteable(&text.to_string()).replace(is_unsafe, " ");
    end_line();
    stderr(format!("{}\n", colour::labelled(&text)).as_bytes());
}

/// Ends the line that a function left open on the terminal.
pub fn end_line() {
    if progress::is_mid_line() && io::stderr().is_terminal() {
        stderr(b"\n");
    }
}

/// Writes bytes to stderr, if there is one: what was done is done.
pub fn stderr(bytes: &[u8]) {
    let _gone = write(io::stderr(), bytes);
}

fn write(mut to: impl Write + IsTerminal, bytes: &[u8]) -> io::Result<()> {
    let is_terminal = to.is_terminal();
    let mut write = || to.write_all(bytes).and_then(|()| to.flush());
    if is_terminal { progress::make_way(bytes, write) } else { write() }
}

/// Writes a line.
pub fn line(text: impl std::fmt::Display) -> Result<(), CliError> {
    bytes(format!("{text}\n").as_bytes())
}

/// Writes a value as JSON.
pub fn json<T: Serialize>(value: &T) -> Result<(), CliError> {
    let text = serde_json::to_string_pretty(value)
        .map_err(|error| CliError::local(format!("the output is no JSON: {error}")))?;
    line(text)
}
