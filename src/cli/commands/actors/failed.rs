//! `faasm actors failed`, `retry` and `discard`.

use std::sync::atomic::{AtomicU64, Ordering};

use clap::Args;
use faasm_api::actors::{FailedMessageView, FailedMessagesView};
use faasm_calls::default_deadline;
use faasm_types::id::{FunctionKey, Name};
use faasm_util::plural::counted;
use faasm_wire::actors::ActorKey;

use super::{bulk, listing};
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::function::request::{FunctionName, has_code};
use crate::out::table::{TextTable, utc_time};
use crate::{GlobalArgs, out};

/// A table has this much of an input and of an error.
const MAX_INPUT_CHARS: usize = 32;
const MAX_ERROR_CHARS: usize = 160;

#[derive(Debug, Args)]
#[command(after_help = "\
A durable actor keeps each one-way message or alarm that has failed. Its status is `retrying`, `dead`
if it has no retry left, or `replaced` if it is an alarm and the actor has set another. With --json,
the list has whole errors and longer inputs.

Examples:
  faasm actors failed
  faasm actors failed alice/account grace
  faasm actors failed alice/account grace --input 3")]
pub struct ListFailedArgs {
    /// List only those of this function's actors; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: Option<FunctionName>,
    /// List only those of this actor.
    #[arg(value_name = "KEY")]
    key: Option<ActorKey>,
    /// List only those of this user's actors.
    #[arg(long, value_parser = Name::new, conflicts_with = "function")]
    user: Option<Name>,
    /// Print the whole input of the message with this id instead.
    #[arg(long, value_name = "ID", requires = "key")]
    input: Option<u64>,
}

#[derive(Debug, Args)]
pub struct ChangeFailedArgs {
    /// Function of the actors; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Key of the actor that keeps the messages.
    #[arg(value_name = "KEY", required_unless_present = "all")]
    key: Option<ActorKey>,
    /// Ids from `faasm actors failed` [default: all of the actor's dead letters].
    #[arg(value_name = "ID")]
    ids: Vec<u64>,
    /// Select the dead letters of all of the function's actors.
    #[arg(long, conflicts_with = "key")]
    all: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailedChange {
    Retry,
    Discard,
}

pub fn list(globals: &GlobalArgs, client: &ClusterClient, args: &ListFailedArgs) -> CliResult<()> {
    let function = args.function.as_ref().map(|name| name.key(client)).transpose()?;
    let mut found = Vec::new();
    if let (Some(function), Some(key)) = (&function, &args.key) {
        if let Some(id) = args.input {
            return out::bytes(&client.failed_input(function, key.as_str(), id)?);
        }
        found.push(client.failed_messages(function, key.as_str())?);
    } else {
        let actors = listing::list(client, args.user.as_ref(), function.as_ref())?;
        for actor in actors.into_iter().filter(|actor| actor.failed_messages > 0) {
            let function: FunctionKey = actor.function.parse().map_err(|error| {
                CliError::new(
                    ExitCodes::Rejected,
                    format!("the node listed an invalid name: {error}"),
                )
            })?;
            match client.failed_messages(&function, &actor.key) {
                // It was deleted after the listing.
                Err(error) if has_code(&error, "FAASM_ENOENT") => {}
                failed => found.push(failed?),
            }
        }
    }
    let mut table = TextTable::new(&[
        "FUNCTION", "KEY", "ID", "KIND", "STATUS", "ATTEMPTS", "FAILED", "INPUT", "ERROR",
    ]);
    let mut all = FailedMessagesView::default();
    for FailedMessagesView { failed, dropped } in found {
        failed.iter().for_each(|message| add_row(&mut table, message));
        all.failed.extend(failed);
        all.dropped += dropped;
    }
    out::report(globals, &all, table)?;
    if all.dropped > 0 {
        let dropped = counted(all.dropped, "older dead letter");
        out::note(format_args!(
            "faasm: warning: these actors have dropped {dropped} at their limit; with --retries, \
             their senders would wait instead"
        ));
    }
    Ok(())
}

fn add_row(table: &mut TextTable, message: &FailedMessageView) {
    let FailedMessageView { function, key, id, attempts, error, .. } = message;
    let kind = match &message.to {
        Some(to) => format!("{} to {}[{:?}]", message.kind, to.function, to.key),
        None => message.kind.clone(),
    };
    let doubt = if message.may_have_applied { " (may have applied)" } else { "" };
    let status = format!("{}{doubt}", message.status);
    let failed = utc_time(message.failed_ms);
    let input = format!("{:?}", shorten(&message.input, MAX_INPUT_CHARS));
    let first_line = error.detail.lines().next().unwrap_or_default();
    let error = format!("{}: {}", error.code, shorten(first_line, MAX_ERROR_CHARS));
    table.row(&[function, key, id, &kind, &status, attempts, &failed, &input, &error]);
}

fn shorten(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

pub fn change(
    globals: &GlobalArgs,
    client: &ClusterClient,
    args: &ChangeFailedArgs,
    change: FailedChange,
) -> CliResult<()> {
    let function = &args.function.key(client)?;
    let deadline = default_deadline(&client.function(function)?.limits);
    let (action, verb) = match change {
        FailedChange::Retry => ("retry", "Retrying"),
        FailedChange::Discard => ("discard", "Discarded"),
    };
    let changed = AtomicU64::new(0);
    let operation = |key: &str| {
        let count =
            client.change_failed_messages((function, key), action, &args.ids, deadline)?.changed;
        changed.fetch_add(count, Ordering::Relaxed);
        Ok(count > 0)
    };
    let outcome = match &args.key {
        Some(key) => operation(key.as_str()).map(|_| bulk::BulkOutcome::default())?,
        None => {
            bulk::apply_to(client, function, &[], |actor| actor.failed_messages > 0, operation)?
        }
    };
    let changed = changed.into_inner();
    let text = format!("{verb} {}", counted(changed, "failed message"));
    out::report(globals, &serde_json::json!({ "changed": changed }), text)?;
    if changed == 0 {
        out::note(format_args!(
            "faasm: note: without ids, this selects only dead letters; see `faasm actors failed`"
        ));
    }
    outcome.into_result()
}
