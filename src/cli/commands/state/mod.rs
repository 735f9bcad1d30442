//! `faasm state`, `faasm locks`, `faasm shards`.

pub mod tables;
mod verify;

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand};
use faasm_api::values::ValuesView;
use faasm_config::units::parse_size;
use faasm_types::id::Name;
use faasm_wire::state::shards::{MAX_KEY, StateKey};

use crate::client::transfer::save_or_explain;
use crate::client::{BodySource, ClusterClient, VersionConditions};
use crate::exit::{CliError, CliResult};
use crate::out::table::size;
use crate::{GlobalArgs, out};

/// The number of values per list request.
const PAGE_SIZE: usize = 1000;

/// Arguments of `faasm state`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm state put alice/model model.bin
  faasm state get alice/model --offset 4096 --len 100 -o part.bin
  faasm state info alice/model
  faasm state ls alice")]
pub struct StateArgs {
    #[command(subcommand)]
    command: StateCliCommand,
}

#[derive(Debug, Subcommand)]
enum StateCliCommand {
    /// List a user's values.
    #[command(after_help = "\
Examples:
  faasm state ls alice
  faasm state ls alice/models/ --limit 20")]
    Ls {
        /// User, optionally followed by a slash and a key prefix.
        #[arg(value_name = "USER[/PREFIX]")]
        of: String,
        /// List only the keys after this one.
        #[arg(long, value_name = "KEY")]
        after: Option<String>,
        /// Maximum number of values to list.
        #[arg(long, value_name = "N", default_value_t = 10_000)]
        limit: usize,
    },
    /// Print a value, or a range of it.
    #[command(after_help = "\
Examples:
  faasm state get alice/model -o model.bin
  faasm state get alice/model --offset 4096 --len 100 > part.bin")]
    Get {
        /// Value to read.
        #[arg(value_name = "USER/KEY")]
        value: ValueName,
        /// Write to this file instead of stdout.
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Start reading at this byte offset.
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        offset: Option<u64>,
        /// Maximum number of bytes to read.
        #[arg(long, value_name = "SIZE", value_parser = parse_length)]
        len: Option<u64>,
        #[command(flatten)]
        conditions: WriteConditions,
    },
    /// Write a value atomically.
    #[command(after_help = "\
Examples:
  faasm state put alice/model model.bin
  faasm state put alice/model part.bin --offset 4096
  faasm state put alice/model - --if-none-match *")]
    Put {
        /// Value to write.
        #[arg(value_name = "USER/KEY")]
        value: ValueName,
        /// File with the new contents, or - for stdin.
        #[arg(value_name = "FILE", default_value = "-")]
        file: PathBuf,
        /// Write at this byte offset, and keep the rest of the value.
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        offset: Option<u64>,
        #[command(flatten)]
        conditions: WriteConditions,
    },
    /// Remove a value.
    #[command(after_help = "\
Example:
  faasm state rm alice/model --if-match 1a-2b")]
    Rm {
        /// Value to remove.
        #[arg(value_name = "USER/KEY")]
        value: ValueName,
        #[command(flatten)]
        conditions: WriteConditions,
    },
    /// Show the size, version, owner, replicas and lock holders of a value.
    #[command(after_help = "\
Example:
  faasm state info alice/model")]
    Info {
        /// Value to inspect.
        #[arg(value_name = "USER/KEY")]
        value: ValueName,
    },
}

fn parse_length(text: &str) -> Result<u64, String> {
    match parse_size(text).map_err(|error| error.to_string())? {
        0 => Err("must be at least 1 byte".to_owned()),
        length => Ok(length),
    }
}

/// Preconditions of an operation.
#[derive(Debug, Default, Args)]
struct WriteConditions {
    /// Proceed only if the value has this version, as printed by `info`; * matches any version.
    #[arg(long, value_name = "VERSION")]
    if_match: Option<String>,
    /// Proceed only if the value does not have this version; * requires that it does not exist.
    #[arg(long, value_name = "VERSION")]
    if_none_match: Option<String>,
}

impl WriteConditions {
    fn versions(&self) -> VersionConditions<'_> {
        let Self { if_match, if_none_match } = self;
        VersionConditions { if_match: if_match.as_deref(), if_none_match: if_none_match.as_deref() }
    }
}

/// A value's name, as `USER/KEY`; the key may hold more slashes.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ValueName(StateKey);

impl FromStr for ValueName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (_, key) = text.split_once('/').ok_or("expected USER/KEY")?;
        let user = Name::parse_user_prefix(text).map_err(|error| error.to_string())?;
        let key = StateKey { user: user.to_string(), key: key.to_owned() };
        let invalid =
            || format!("a key must be 1 to {MAX_KEY} bytes long and must not contain NUL");
        key.is_valid().then_some(Self(key)).ok_or_else(invalid)
    }
}

pub fn run(globals: &GlobalArgs, args: StateArgs) -> CliResult<()> {
    let client = || ClusterClient::find(globals);
    match args.command {
        StateCliCommand::Ls { of, after, limit } => list(globals, &of, after, limit),
        StateCliCommand::Get { value, output, offset, len, conditions } => {
            let client = client()?;
            let get = |offset, len| client.get_value(&value.0, offset, len, conditions.versions());
            let read_range = |from, len| get(Some(offset.unwrap_or(0) + from), Some(len));
            save_or_explain(get(offset, len)?, output.as_deref(), read_range)
        }
        StateCliCommand::Put { value, file, offset, conditions } => {
            let source = BodySource::from_path(&file);
            let view = client()?.put_value(&value.0, offset, source, conditions.versions())?;
            let (size, version) = (size(view.size), view.etag.trim_matches('"'));
            out::report(globals, &view, format!("Wrote {}: {size}, version {version}", value.0))
        }
        StateCliCommand::Rm { value, conditions } => {
            let deleted = client()?.delete_value(&value.0, conditions.versions())?;
            out::report(globals, &deleted, format!("Deleted {}", deleted.deleted))
        }
        StateCliCommand::Info { value } => {
            let info = client()?.value_info(&value.0)?;
            out::report(globals, &info, tables::info(&info))
        }
    }
}

/// Lists values page by page.
fn list(
    globals: &GlobalArgs,
    user_and_prefix: &str,
    mut after: Option<String>,
    limit: usize,
) -> CliResult<()> {
    let (user, prefix) = user_and_prefix.split_once('/').unwrap_or((user_and_prefix, ""));
    let user = Name::new(user).map_err(CliError::usage)?;
    let client = ClusterClient::find(globals)?;
    let mut all = ValuesView { values: Vec::new(), next: None };
    while all.values.len() < limit {
        let page = PAGE_SIZE.min(limit - all.values.len());
        let more = client.values(&user, prefix, after.as_deref(), page)?;
        all.values.extend(more.values);
        all.next = more.next;
        after = all.next.clone();
        if after.is_none() {
            break;
        }
    }
    out::report(globals, &all, tables::values(&all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_everything_after_the_first_slash() {
        for key in ["k", "a/b", "/a?#%", "ä b"] {
            assert_eq!(format!("alice/{key}").parse::<ValueName>().unwrap().0.key, key);
        }
        let long = format!("alice/{}", "x".repeat(MAX_KEY + 1));
        for text in ["alice", "alice/", "/k", "a b/k", &long] {
            assert!(text.parse::<ValueName>().is_err(), "{text}");
        }
    }
}
