//! `faasm actors`.

mod bulk;

use clap::{Args, Subcommand};
use faasm_api::actors::{ActorView, ActorsView};
use faasm_calls::default_deadline;
use faasm_types::id::{FunctionKey, Name};
use faasm_wire::actors::ActorKey;

use self::bulk::BulkOutcome;
use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::function::request::{FunctionName, has_code};
use crate::out::table::{TextTable, or_dash, size};
use crate::{GlobalArgs, out};

/// Arguments of `faasm actors`.
#[derive(Debug, Args)]
#[command(after_help = "\
An actor is created by its first message.

Examples:
  faasm upload alice/counter counter.c --actor durable
  faasm invoke alice/counter --actor eu
  faasm actors ls")]
pub struct ActorsArgs {
    #[command(subcommand)]
    command: ActorsCommand,
}

#[derive(Debug, Subcommand)]
enum ActorsCommand {
    /// List actors, without waking them.
    #[command(alias = "list")]
    Ls(ListActorsArgs),
    /// Delete actors with their variables and alarms. Their pending messages fail.
    Rm(RemoveActorsArgs),
    /// Move actors to the current version of their function, through its save and load hooks.
    Upgrade(UpgradeActorsArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm actors ls
  faasm actors ls alice/counter")]
struct ListActorsArgs {
    /// List only this function's actors; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: Option<FunctionName>,
    /// List only this user's actors.
    #[arg(long, value_parser = Name::new, conflicts_with = "function")]
    user: Option<Name>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm actors rm alice/counter eu us
  faasm actors rm alice/counter --all")]
struct RemoveActorsArgs {
    /// Function of the actors; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Keys of the actors.
    #[arg(value_name = "KEY", required_unless_present = "all")]
    keys: Vec<ActorKey>,
    /// Delete all of the function's actors.
    #[arg(long, conflicts_with = "keys")]
    all: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
An actor whose hooks fail keeps its version and its variables.

Examples:
  faasm actors upgrade alice/counter eu
  faasm actors upgrade alice/counter")]
struct UpgradeActorsArgs {
    /// Function of the actors; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Keys of the actors [default: all that run an earlier version].
    #[arg(value_name = "KEY")]
    keys: Vec<ActorKey>,
}

pub fn run(globals: &GlobalArgs, args: &ActorsArgs) -> CliResult<()> {
    let client = &ClusterClient::find(globals)?;
    match &args.command {
        ActorsCommand::Ls(args) => {
            let function = args.function.as_ref().map(|name| name.key(client)).transpose()?;
            let actors = list(client, args.user.as_ref(), function.as_ref())?;
            let table = table(&actors);
            out::report(globals, &ActorsView { actors, damaged: Vec::new(), next: None }, table)
        }
        ActorsCommand::Rm(args) => {
            let function = &args.function.key(client)?;
            let delete = |key: &str| client.delete_actor(function, key).map(|_| true);
            change(client, function, &args.keys, |_| true, delete)?.report(globals, "Deleted")
        }
        ActorsCommand::Upgrade(args) => {
            let function = &args.function.key(client)?;
            let deadline = default_deadline(&client.function(function)?.limits);
            let upgrade = |key: &str| Ok(client.upgrade_actor(function, key, deadline)?.upgraded);
            change(client, function, &args.keys, |actor| actor.outdated, upgrade)?
                .report(globals, "Upgraded")
        }
    }
}

/// Applies `operation` to the `named` actors, or else to all that are selected.
fn change(
    client: &ClusterClient,
    function: &FunctionKey,
    named: &[ActorKey],
    is_selected: fn(&ActorView) -> bool,
    operation: impl Fn(&str) -> CliResult<bool> + Sync,
) -> CliResult<BulkOutcome> {
    if !named.is_empty() {
        return Ok(bulk::apply(named.iter().cloned().map(String::from).collect(), operation));
    }
    let selected = list(client, None, Some(function))?.into_iter().filter(is_selected);
    Ok(bulk::apply(selected.map(|actor| actor.key).collect(), |key| match operation(key) {
        // It was deleted after the listing.
        Err(error) if has_code(&error, "FAASM_ENOENT") => Ok(false),
        result => result,
    }))
}

fn list(
    client: &ClusterClient,
    user: Option<&Name>,
    function: Option<&FunctionKey>,
) -> CliResult<Vec<ActorView>> {
    let ActorsView { mut actors, mut damaged, mut next } = client.actors(user, function, None)?;
    while let Some(after) = next {
        let page = client.actors(user, function, Some(&after))?;
        actors.extend(page.actors);
        damaged.extend(page.damaged);
        next = page.next;
    }
    for actor in damaged {
        let actor = actor.replace(char::is_control, " ");
        out::note(format_args!("faasm: warning: actor {actor} is damaged, and is not listed"));
    }
    if let Some(function) = function.filter(|_| actors.is_empty()) {
        // Reports a misspelled name.
        client.function(function)?;
    }
    Ok(actors)
}

fn table(actors: &[ActorView]) -> TextTable {
    let mut table =
        TextTable::new(&["FUNCTION", "KEY", "MODE", "STATUS", "NODE", "STORED", "VERSION"]);
    for actor in actors {
        let ActorView { function, key, mode, status, version_number, .. } = actor;
        let (node, stored) = (or_dash(actor.node.as_ref()), size(actor.stored_bytes));
        let version =
            format!("{version_number}{}", if actor.outdated { " (outdated)" } else { "" });
        table.row(&[function, key, mode, status, &node, &stored, &version]);
    }
    table
}
