//! `faasm shards verify`.

use std::fmt::Display;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use faasm_api::damage::{VerificationView, VerifyProblemView};
use faasm_terminal::progress::Progress;
use faasm_util::plural::{counted, counted_as};
use faasm_wire::state::shards::SHARDS;

use crate::client::ClusterClient;
use crate::commands::shard_list::format_shards;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::out::table::size;
use crate::{GlobalArgs, out};

/// The node reports its progress twice a second, so one that is silent for this long is lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the progress is printed if there is no terminal to show it on.
const NOTE_INTERVAL: Duration = Duration::from_secs(2);

pub fn run(globals: &GlobalArgs) -> CliResult<()> {
    let response = ClusterClient::find(globals)?.verify_shards()?;
    let result = follow(&read_lines(response.into_body().into_reader()))?;
    out::report(globals, &result, describe(&result))?;
    if result.intact {
        return Ok(());
    }
    if result.damaged.is_empty() {
        let cause = match result.problems.as_slice() {
            [only] => &only.reason,
            _ => "fix the causes above, and try again",
        };
        let message = format!("some replicas could not be verified: {cause}");
        return Err(CliError::new(ExitCodes::Unreachable, message));
    }
    let message = format!(
        "{} damaged; start any nodes that are down and verify again, or replace or delete what is \
         listed above. The data of a deleted file is listed until its storage is freed",
        counted_as(result.damaged.len(), "item remains", "items remain")
    );
    Err(CliError::new(ExitCodes::Incomplete, message))
}

/// Shows the progress, and returns the result.
fn follow(lines: &Receiver<io::Result<String>>) -> CliResult<VerificationView> {
    let progress = Progress::step("verifying the shards");
    let mut noted_at = Instant::now();
    loop {
        let line = lines.recv_timeout(IDLE_TIMEOUT);
        let line = line.map_err(|_| interrupted("the node stopped sending"))?;
        let view: VerificationView =
            serde_json::from_str(&line.map_err(interrupted)?).map_err(interrupted)?;
        if view.done {
            return Ok(view);
        }
        let text = format!("verified {} of {SHARDS} shards, {}", view.shards, size(view.bytes));
        if !io::stderr().is_terminal() && noted_at.elapsed() >= NOTE_INTERVAL {
            out::note(&text);
            noted_at = Instant::now();
        }
        progress.set_text(text);
    }
}

fn interrupted(reason: impl Display) -> CliError {
    let message = format!("the verification was interrupted: {reason}; try again");
    CliError::new(ExitCodes::Unreachable, message)
}

/// A read of the response has no timeout of its own.
fn read_lines(body: impl Read + Send + 'static) -> Receiver<io::Result<String>> {
    let (sender, lines) = mpsc::sync_channel(1);
    std::thread::spawn(move || {
        for line in BufReader::new(body).lines() {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    lines
}

fn describe(result: &VerificationView) -> String {
    let mut lines = vec![format!(
        "Verified {} of {} ({}), and repaired {}",
        counted(result.replicas, "replica"),
        counted(result.shards, "shard"),
        size(result.bytes),
        counted(result.repaired, "part")
    )];
    lines.extend(result.damaged.iter().map(|item| format!("  {item}")));
    for VerifyProblemView { reason, shards } in &result.problems {
        let reason = reason.replace(char::is_control, " ");
        lines.push(if shards.is_empty() {
            format!("  not verified: {reason}")
        } else {
            format!("  not verified: {reason} (shards {})", format_shards(shards))
        });
    }
    if result.intact {
        lines.push("All replicas are intact".to_owned());
    }
    lines.join("\n")
}
