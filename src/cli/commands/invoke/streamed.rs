//! Streams the log of a running call to stderr.

use std::io::{self, IsTerminal};

use crate::client::follow::{self, PrintOutcome};
use crate::client::{CallStream, ClusterClient};
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::function::request::has_code;
use crate::out;
use crate::out::table::{micros, or_dash};

/// Follows a running call; prints its output and returns its result.
pub fn call(client: &ClusterClient, CallStream { call, body }: CallStream) -> CliResult<u8> {
    let mut waiting = Some(follow::show_progress(client, &call));
    let mut last_printed = None;
    let end = follow::print(body, |chunk| {
        if waiting.take().is_some() {
            out::note(format_args!("faasm: call {call}"));
        }
        last_printed = chunk.last().copied();
        out::stderr(chunk);
        Ok(true)
    })?;
    drop(waiting);
    if last_printed.is_some_and(|byte| byte != b'\n') {
        out::stderr(b"\n");
    }
    let record = follow::final_record(client, &call);
    let has_result = record.as_ref().is_ok_and(|record| record.result.is_some());
    // A node also interrupts the stream of a token that is revoked.
    let is_denied = record.as_ref().is_err_and(|error| has_code(error, "FAASM_EPERM"));
    if end == PrintOutcome::Interrupted && !has_result && !is_denied {
        let message =
            format!("the node stopped responding during the call; see `faasm status {call}`");
        return Err(CliError::new(ExitCodes::Unreachable, message));
    }
    let record = record?;
    let failed = || follow::no_result_error("call", record.call.clone(), record.error.clone());
    let result = record.result.ok_or_else(failed)?;
    let output = match record.output_bytes {
        0 => Vec::new(),
        _ => client.call_output(&call, false)?,
    };
    // Stay silent in scripts if the function is, because cron mails anything written to stderr.
    if last_printed.is_some() || io::stderr().is_terminal() {
        out::note(format_args!(
            "faasm: returned {result} on {} after {}; see `faasm status {call}`, `logs` or \
             `output`",
            or_dash(record.node.as_ref()),
            micros(record.times.ended_us.saturating_sub(record.times.started_us))
        ));
    }
    out::bytes(&output)?;
    out::end_line();
    Ok(result)
}
