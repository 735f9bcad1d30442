//! `faasm actors upgrade`, `export` and `import`.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use faasm_actors::runtime::MaintenanceOptions;
use faasm_calls::default_deadline;
use faasm_config::units::parse_duration;
use faasm_types::id::FunctionKey;
use faasm_wire::actors::ActorKey;

use super::bulk;
use crate::client::{ClusterClient, MaintainedActor};
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::function::request::FunctionName;
use crate::out::table::size;
use crate::{GlobalArgs, out};

/// The Python client uploads functions with such names. Their actors receive their code in a message.
const PYTHON_CLASS_PREFIX: &str = "faasm-actor-";

#[derive(Debug, Args)]
#[command(after_help = "\
An actor whose hooks fail keeps its version and its variables. If its wake hook fails, its save
hook runs without that.

Examples:
  faasm actors upgrade alice/counter eu
  faasm actors upgrade alice/counter --timeout 30m")]
pub struct UpgradeActorsArgs {
    /// Function of the actors; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Keys of the actors [default: all that run an earlier version].
    #[arg(value_name = "KEY")]
    keys: Vec<ActorKey>,
    /// Deadline for each actor, such as 30m [default: that of a message].
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// If the node has no memory for two instances, stop the old one first, even if it has threads,
    /// open files or running calls.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
struct TransferArgs {
    /// Function of the actor; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Key of the actor.
    #[arg(value_name = "KEY")]
    key: ActorKey,
    /// File with the state, or - for the standard stream.
    #[arg(value_name = "FILE", default_value = "-")]
    file: PathBuf,
    /// Deadline, such as 30m [default: that of a message].
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm actors export alice/counter eu eu.state
  faasm actors export alice/counter eu | faasm actors import alice/counter copy")]
pub struct ExportActorArgs {
    #[command(flatten)]
    transfer: TransferArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The actor moves to the current version of its function, and is created if it does not exist. It
keeps its alarm, its outbox and its failed messages. If the load hook fails, nothing changes.

Examples:
  faasm actors import alice/counter eu eu.state")]
pub struct ImportActorArgs {
    #[command(flatten)]
    transfer: TransferArgs,
}

pub fn upgrade(
    globals: &GlobalArgs,
    client: &ClusterClient,
    args: &UpgradeActorsArgs,
) -> CliResult<()> {
    let function = &args.function.key(client)?;
    let default_deadline = default_deadline(&client.function(function)?.limits);
    if function.name.as_str().starts_with(PYTHON_CLASS_PREFIX) {
        out::note(
            "faasm: warning: these actors keep their Python class; \
             to give one an edited class, call faasm.actor.upgrade(handle, Class)",
        );
    }
    let options = MaintenanceOptions { timeout: args.timeout, is_forced: args.force };
    let upgrade = |key: &str| {
        let actor = MaintainedActor { function, key, options, default_deadline };
        Ok(client.upgrade_actor(&actor)?.upgraded)
    };
    bulk::apply_to(client, function, &args.keys, |actor| actor.outdated, upgrade)?
        .report(globals, "Upgraded")
}

pub fn export(
    globals: &GlobalArgs,
    client: &ClusterClient,
    args: &ExportActorArgs,
) -> CliResult<()> {
    let TransferArgs { function, file, .. } = &args.transfer;
    let function = function.key(client)?;
    let saved = client.export_actor(&args.transfer.actor(client, &function)?)?;
    if file == Path::new("-") {
        return out::bytes(&saved);
    }
    write_private(file, &saved).map_err(|error| file_error("write", file, &error))?;
    let bytes = saved.len() as u64;
    let text = format!("Exported {} to {}", size(bytes), file.display());
    out::report(globals, &serde_json::json!({ "exported_bytes": bytes }), text)
}

pub fn import(
    globals: &GlobalArgs,
    client: &ClusterClient,
    args: &ImportActorArgs,
) -> CliResult<()> {
    let TransferArgs { function, key, file, .. } = &args.transfer;
    let function = function.key(client)?;
    let actor = args.transfer.actor(client, &function)?;
    let saved = read(file).map_err(|error| file_error("read", file, &error))?;
    // An export that fails in a pipe writes nothing, which must not reset the actor.
    if saved.is_empty() && file == Path::new("-") {
        let message = "the standard input is empty; to import an empty state, name an empty file";
        return Err(CliError::new(ExitCodes::Usage, message));
    }
    let imported = client.import_actor(&actor, &saved)?;
    let text =
        format!("Imported {} into {function}[{:?}]", size(imported.imported_bytes), key.as_str());
    out::report(globals, &imported, text)
}

impl TransferArgs {
    fn actor<'a>(
        &'a self,
        client: &ClusterClient,
        function: &'a FunctionKey,
    ) -> CliResult<MaintainedActor<'a>> {
        Ok(MaintainedActor {
            function,
            key: self.key.as_str(),
            options: MaintenanceOptions { timeout: self.timeout, is_forced: false },
            default_deadline: default_deadline(&client.function(function)?.limits),
        })
    }
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    if file != Path::new("-") {
        return std::fs::read(file);
    }
    let mut saved = Vec::new();
    io::stdin().read_to_end(&mut saved)?;
    Ok(saved)
}

/// The state may contain secrets.
fn write_private(file: &Path, saved: &[u8]) -> io::Result<()> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(file)?.write_all(saved)
}

fn file_error(action: &str, file: &Path, error: &io::Error) -> CliError {
    CliError::new(ExitCodes::Local, format!("failed to {action} {}: {error}", file.display()))
}
