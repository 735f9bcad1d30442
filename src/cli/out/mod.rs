//! Writes the results of commands, as text or as JSON.

pub mod checkpoints;
pub mod table;
pub mod tolerance;

use std::fmt::Display;

pub use faasm_terminal::out::{
    FilteredStdout, end_line, note, reset_terminal, stderr, stdout_file,
};
use serde::Serialize;

use crate::GlobalArgs;
use crate::exit::{CliError, CliResult};

pub fn bytes(bytes: &[u8]) -> CliResult<()> {
    Ok(faasm_terminal::out::bytes(bytes)?)
}

/// Returns `false` if the reader has closed the pipe.
pub fn try_write(bytes: &[u8]) -> CliResult<bool> {
    Ok(faasm_terminal::out::try_write(bytes)?)
}

pub fn line(text: impl Display) -> CliResult<()> {
    Ok(faasm_terminal::out::line(text)?)
}

pub fn json<T: Serialize>(value: &T) -> CliResult<()> {
    let failed = |error| CliError::local(format!("failed to encode the output as JSON: {error}"));
    line(serde_json::to_string_pretty(value).map_err(failed)?)
}

/// Writes the result of a command: `value` with `--json`, otherwise `text`.
pub fn report(globals: &GlobalArgs, value: &impl Serialize, text: impl Display) -> CliResult<()> {
    if globals.json { json(value) } else { line(text) }
}
