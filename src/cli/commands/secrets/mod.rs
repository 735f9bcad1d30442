//! `faasm secret`.

mod value;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use faasm_types::id::Name;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::function::request::FunctionName;
use crate::out::table::{TextTable, utc_time};
use crate::{GlobalArgs, out};

/// Arguments of `faasm secret`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm secret set API_KEY
  faasm upload hello hello.wasm --use-secret API_KEY
  faasm secret ls")]
pub struct SecretArgs {
    #[command(subcommand)]
    command: SecretCommand,
}

#[derive(Debug, Subcommand)]
enum SecretCommand {
    /// Create or change a secret. The value comes from a prompt, stdin or a file.
    Set(SetArgs),
    /// List secrets and the functions that use them. Values are never shown.
    #[command(alias = "list")]
    Ls(LsArgs),
    /// Remove a secret.
    Rm(RmArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm secret set API_KEY
  faasm secret set alice/tls-key --from-file key.pem")]
struct SetArgs {
    /// Name of the secret; the user defaults to yours.
    #[arg(value_name = "[USER/]NAME")]
    secret: String,
    /// Read the value from a file instead of stdin.
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Keep the line ending of a one-line value and a byte order mark, which are otherwise removed.
    #[arg(long)]
    raw: bool,
    /// Accepted only to be rejected, because the parser's own error would print it.
    #[arg(hide = true)]
    value: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  faasm secret ls")]
struct LsArgs {
    /// List only this user's secrets.
    #[arg(value_name = "USER", value_parser = Name::new)]
    user: Option<Name>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  faasm secret rm API_KEY")]
struct RmArgs {
    /// Name of the secret; the user defaults to yours.
    #[arg(value_name = "[USER/]NAME")]
    secret: FunctionName,
    /// Remove it even if functions use it. Their calls fail until it is set again.
    #[arg(long)]
    force: bool,
}

pub fn run(globals: &GlobalArgs, args: &SecretArgs) -> CliResult<()> {
    match &args.command {
        SecretCommand::Set(args) => set(globals, args),
        SecretCommand::Ls(args) => list(globals, args),
        SecretCommand::Rm(args) => remove(globals, args),
    }
}

fn set(globals: &GlobalArgs, args: &SetArgs) -> CliResult<()> {
    if args.value.is_some() || args.secret.contains('=') {
        return Err(CliError::usage(
            "a value on the command line would be visible to other users and in the shell's \
             history; give only the name, and type the value at the prompt, pipe it to stdin, or \
             use --from-file",
        ));
    }
    let name: FunctionName = args.secret.parse().map_err(CliError::usage)?;
    let client = ClusterClient::find(globals)?;
    let key = name.key(&client)?;
    let value = value::read(&key, args.from_file.as_deref(), args.raw)?;
    let view = client.put_secret(&key, &value)?;
    for function in &view.snapshots {
        out::note(format_args!(
            "faasm: warning: {function} starts from a snapshot: its calls get the new value, but \
             what its initialisation computed from the old one stays until you run `faasm config \
             {function} --snapshot`"
        ));
    }
    let text = match view.used_by.is_empty() {
        true => format!("Set secret {key}"),
        false => format!("Set secret {key}, used by {}", view.used_by.join(", ")),
    };
    out::report(globals, &view, text)
}

fn list(globals: &GlobalArgs, args: &LsArgs) -> CliResult<()> {
    let list = ClusterClient::find(globals)?.secrets(args.user.as_ref())?;
    let mut table = TextTable::new(&["SECRET", "UPDATED", "USED BY"]);
    for view in &list.secrets {
        let used_by = if view.used_by.is_empty() { "-".into() } else { view.used_by.join(", ") };
        table.row(&[&view.secret, &utc_time(view.updated_ms), &used_by]);
    }
    out::report(globals, &list, table)
}

fn remove(globals: &GlobalArgs, args: &RmArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let deleted = client.delete_secret(&args.secret.key(&client)?, args.force)?;
    out::report(globals, &deleted, format!("Removed secret {}", deleted.deleted))
}
