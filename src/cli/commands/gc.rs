//! `faasm gc`.

use clap::Args;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::out::table::{TextTable, or_dash, size};
use crate::{GlobalArgs, out};

/// Arguments of `faasm gc`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  faasm gc

Nodes collect garbage by themselves every few seconds, so there is usually little left to free. This
command shows whether collection works, and why not. `faasm nodes` shows what takes the disk.")]
pub struct GcArgs {}

pub fn run(globals: &GlobalArgs) -> CliResult<()> {
    let collection = ClusterClient::find(globals)?.collect_garbage()?;
    let mut table = TextTable::new(&["LOCATION", "FILES", "FREED", "ERROR"]);
    let mut failed = Vec::new();
    for result in &collection.locations {
        let files = or_dash(result.freed.map(|freed| freed.files));
        let bytes = or_dash(result.freed.map(|freed| size(freed.bytes)));
        let error = result.error.as_deref().unwrap_or_default();
        table.row(&[&result.location, &files, &bytes, &error]);
        failed.extend(result.error.as_ref().map(|_| result.location.as_str()));
    }
    out::report(globals, &collection, table)?;
    match failed.is_empty() {
        true => Ok(()),
        false => Err(CliError::local(format!("failed to collect on: {}", failed.join(", ")))),
    }
}
