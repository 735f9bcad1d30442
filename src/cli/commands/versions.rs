//! `faasm versions`, `faasm rollback` and `faasm download`.

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::Args;
use faasm_api::calls::FunctionView;
use faasm_api::times::format_timestamp;
use faasm_api::versions::VersionsView;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult, file_error};
use crate::function::request::{FunctionName, print_notes};
use crate::local::replace::write_through_links;
use crate::out::table::{TextTable, size};
use crate::{GlobalArgs, out};

/// The number of changed settings that a row of the table names.
const MAX_NAMED_CHANGES: usize = 4;

/// Arguments of `faasm versions`.
#[derive(Debug, Args)]
#[command(after_help = "\
Every upload, change of settings and rollback adds a version. The last ten are retained, and the
newest version of each of the last ten modules.

Example:
  faasm versions alice/hello")]
pub struct VersionsArgs {
    /// Function; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
}

/// Arguments of `faasm rollback`.
#[derive(Debug, Args)]
#[command(after_help = "\
A rollback adds a new version, which is a copy of the earlier one: its module, snapshot and settings.
Without VERSION, each further rollback goes one more version back.

Examples:
  faasm rollback alice/hello
  faasm rollback alice/hello 3")]
pub struct RollbackArgs {
    /// Function; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Version to restore, as `faasm versions` lists it [default: the previous one].
    #[arg(value_name = "VERSION", value_parser = parse_number)]
    number: Option<u64>,
}

/// Arguments of `faasm download`.
#[derive(Debug, Args)]
#[command(after_help = "\
The file includes the function's layers, and can be uploaded again. It does not include its settings.

Examples:
  faasm download alice/hello
  faasm download alice/hello 3 -o hello.wasm")]
pub struct DownloadArgs {
    /// Function; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Version to download [default: the current one].
    #[arg(value_name = "VERSION", value_parser = parse_number)]
    number: Option<u64>,
    /// File to write, or - for stdout [default: NAME-vVERSION.wasm].
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Parses `3` or `v3`.
fn parse_number(text: &str) -> Result<u64, &'static str> {
    let text = text.trim();
    let digits = text.strip_prefix(['v', 'V']).unwrap_or(text);
    digits.parse().map_err(|_| "expected a version number, such as 3")
}

pub fn list(globals: &GlobalArgs, args: &VersionsArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let view = client.versions(&args.function.key(&client)?)?;
    out::report(globals, &view, table(&view)?)
}

pub fn rollback(globals: &GlobalArgs, args: &RollbackArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let key = args.function.key(&client)?;
    // The request is repeated on another node after some errors, and only a number makes that safe.
    let number = match args.number {
        Some(number) => Some(number),
        None => client.versions(&key)?.previous,
    };
    let view = client.roll_back(&key, number)?;
    print_notes(&view);
    let current = view.version_number;
    let text = match (view.restored_from, view.unchanged) {
        (Some(source), false) => {
            format!("Rolled back {key} to version {source}, which is now version {current}")
        }
        (Some(source), true) => {
            format!("Nothing changed: {key} is at version {current}, a copy of version {source}")
        }
        (None, _) => format!("Nothing changed: {key} is at version {current}"),
    };
    out::report(globals, &view, text)
}

pub fn download(globals: &GlobalArgs, args: &DownloadArgs) -> CliResult<()> {
    let is_stdout = args.output.as_ref().is_some_and(|path| path.as_os_str() == "-");
    if is_stdout && std::io::stdout().is_terminal() {
        return Err(CliError::usage("a module is binary; redirect stdout, or use -o FILE"));
    }
    let client = ClusterClient::find(globals)?;
    let key = args.function.key(&client)?;
    let number = match args.number {
        Some(number) => number,
        None => client.function(&key)?.version_number,
    };
    let module = client.download_module(&key, number)?;
    if is_stdout {
        return out::bytes(&module);
    }
    let path = args.output.clone().unwrap_or_else(|| format!("{}-v{number}.wasm", key.name).into());
    write_through_links(&path, &module).map_err(file_error(&path))?;
    let (file, bytes) = (path.display().to_string(), module.len() as u64);
    let text = format!("Downloaded version {number} of {key} ({}) to {file}", size(bytes));
    let function = key.to_string();
    let json = serde_json::json!({
        "function": function, "version_number": number, "file": file, "size": bytes,
    });
    out::report(globals, &json, text)
}

fn table(view: &VersionsView) -> CliResult<TextTable> {
    let mut table = TextTable::new(&["VERSION", "CREATED", "ORIGIN", "SIZE", "HASH", "CHANGES"]);
    for (position, version) in view.versions.iter().enumerate() {
        let marker = if position == 0 { " (current)" } else { "" };
        let number = format!("{}{marker}", version.version_number);
        let created = format_timestamp(version.uploaded_ms.saturating_mul(1_000_000));
        let origin = match version.restored_from {
            Some(source) => format!("rollback to {source}"),
            None => version.origin.clone(),
        };
        let changes = match view.versions.get(position + 1) {
            Some(older) => changes(older, version)?,
            None => "-".to_owned(),
        };
        let (bytes, hash) = (size(version.size), format!("{:.12}", version.hash));
        table.row(&[&number, &format!("{created:.19}Z"), &origin, &bytes, &hash, &changes]);
    }
    Ok(table)
}

/// Names what differs between two versions. The values of secrets are not known here.
fn changes(old: &FunctionView, new: &FunctionView) -> CliResult<String> {
    let mut names = Vec::new();
    names.extend((old.hash != new.hash).then_some("module"));
    names.extend((old.layers != new.layers).then_some("layers"));
    let list = |view: &FunctionView| view.config().map(|config| config.list());
    let (old, new) = (list(old).map_err(CliError::local)?, list(new).map_err(CliError::local)?);
    let added = new.iter().filter(|setting| !old.contains(setting));
    for setting in added.chain(old.iter().filter(|setting| !new.contains(setting))) {
        if !names.contains(&setting.name.option) {
            names.push(setting.name.option);
        }
    }
    Ok(match names.len() {
        0 => "-".to_owned(),
        count if count <= MAX_NAMED_CHANGES + 1 => names.join(", "),
        count => {
            let named = names[..MAX_NAMED_CHANGES].join(", ");
            format!("{named} and {} more", count - MAX_NAMED_CHANGES)
        }
    })
}
