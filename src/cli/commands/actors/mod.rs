//! `faasm actors`.

mod bulk;
mod failed;
mod listing;
mod maintenance;

use clap::{Args, Subcommand};
use faasm_api::actors::ActorsView;
use faasm_types::id::Name;
use faasm_util::plural::counted;
use faasm_wire::actors::ActorKey;

use self::failed::{ChangeFailedArgs, FailedChange, ListFailedArgs};
use self::maintenance::{ExportActorArgs, ImportActorArgs, UpgradeActorsArgs};
use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::function::request::FunctionName;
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
    /// Show an actor with its alarm, mailbox, outbox and failures, without waking it.
    #[command(after_help = "Examples:\n  faasm actors show alice/counter eu")]
    Show(ActorName),
    /// List the one-way messages and alarms that have failed.
    Failed(ListFailedArgs),
    /// Run failed messages and alarms again, after the messages that have followed them.
    #[command(after_help = "\
A message that fails again stays in `faasm actors failed`.

Examples:
  faasm actors retry alice/account grace 3 4
  faasm actors retry alice/account --all")]
    Retry(ChangeFailedArgs),
    /// Delete failed messages and alarms.
    #[command(after_help = "\
Examples:
  faasm actors discard alice/account grace 3
  faasm actors discard alice/account --all")]
    Discard(ChangeFailedArgs),
    /// Delete actors with their variables, alarms and failed messages. Their pending messages fail.
    Rm(RemoveActorsArgs),
    /// Move actors to the current version of their function, through its save and load hooks.
    Upgrade(UpgradeActorsArgs),
    /// Write what an actor's save hook returns to a file.
    Export(ExportActorArgs),
    /// Replace an actor's variables with what its load hook makes of a file.
    Import(ImportActorArgs),
}

#[derive(Debug, Args)]
struct ActorName {
    /// Function of the actor; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Key of the actor.
    #[arg(value_name = "KEY")]
    key: ActorKey,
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

pub fn run(globals: &GlobalArgs, args: &ActorsArgs) -> CliResult<()> {
    let client = &ClusterClient::find(globals)?;
    match &args.command {
        ActorsCommand::Ls(args) => {
            let function = args.function.as_ref().map(|name| name.key(client)).transpose()?;
            let actors = listing::list(client, args.user.as_ref(), function.as_ref())?;
            let table = listing::table(&actors);
            out::report(globals, &ActorsView { actors, damaged: Vec::new(), next: None }, table)
        }
        ActorsCommand::Show(name) => {
            let actor = client.actor(&name.function.key(client)?, name.key.as_str())?;
            out::report(globals, &actor, listing::description(&actor))
        }
        ActorsCommand::Failed(args) => failed::list(globals, client, args),
        ActorsCommand::Retry(args) => failed::change(globals, client, args, FailedChange::Retry),
        ActorsCommand::Discard(args) => {
            failed::change(globals, client, args, FailedChange::Discard)
        }
        ActorsCommand::Rm(args) => remove(globals, client, args),
        ActorsCommand::Upgrade(args) => maintenance::upgrade(globals, client, args),
        ActorsCommand::Export(args) => maintenance::export(globals, client, args),
        ActorsCommand::Import(args) => maintenance::import(globals, client, args),
    }
}

fn remove(globals: &GlobalArgs, client: &ClusterClient, args: &RemoveActorsArgs) -> CliResult<()> {
    let function = &args.function.key(client)?;
    let delete = |key: &str| {
        let count = client.delete_actor(function, key)?.failed_messages;
        if count > 0 {
            let discarded = counted(count, "failed message");
            out::note(format_args!("faasm: warning: {key:?} was deleted with {discarded}"));
        }
        Ok(true)
    };
    bulk::apply_to(client, function, &args.keys, |_| true, delete)?.report(globals, "Deleted")?;
    if args.all && !client.actors(None, Some(function), None)?.actors.is_empty() {
        out::note(format_args!(
            "faasm: warning: messages have created actors of {function} again; to end that, run \
             `faasm delete {function} --with-actors`"
        ));
    }
    Ok(())
}
