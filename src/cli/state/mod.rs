//! `faasm state`, `faasm locks`, `faasm shards`.

pub mod tables;

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand};

use super::client::{BodySource, ClusterClient, VersionConditions};
use super::exit::CliError;
use super::table::size;
use super::transfer::save;
use super::{GlobalArgs, out};
use crate::api::values::ValuesView;
use crate::config::units::parse_size;
use crate::id::Name;
use crate::wire::shards::{MAX_KEY, StateKey};

/// Values asked for at once.
const PAGE: usize = 1000;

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
        /// Whose; after a slash, how the keys begin.
        #[arg(value_name = "USER[/PREFIX]")]
        of: String,
        /// Only keys behind this one.
        #[arg(long, value_name = "KEY")]
        after: Option<String>,
        /// Most values listed.
        #[arg(long, value_name = "N", default_value_t = 10_000)]
        limit: usize,
    },
    /// Print a value, or a range of it.
    #[command(after_help = "\
Examples:
  faasm state get alice/model -o model.bin
  faasm state get alice/model --offset 4096 --len 100 > part.bin")]
    Get {
        /// The value.
        #[arg(value_name = "USER/KEY")]
        value: ValueName,
        /// Write it to a file instead of stdout.
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// From this byte on.
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        offset: Option<u64>,
        /// At most so many bytes.
        #[arg(long, value_name = "SIZE", value_parser = length)]
        len: Option<u64>,
        #[command(flatten)]
        conditions: WriteConditions,
    },
    /// Write a value: all of it is seen at once, or nothing.
    #[command(after_help = "\
Examples:
  faasm state put alice/model model.bin
  faasm state put alice/model part.bin --offset 4096
  faasm state put alice/model - --if-none-match *")]
    Put {
        /// The value.
        #[arg(value_name = "USER/KEY")]
        value: ValueName,
        /// What it is to be; - for stdin.
        #[arg(value_name = "FILE", default_value = "-")]
        file: PathBuf,
        /// Write into the value from this byte on, and leave the rest.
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
        /// The value.
        #[arg(value_name = "USER/KEY")]
        value: ValueName,
        #[command(flatten)]
        conditions: WriteConditions,
    },
    /// Show size, version, owner and copies of a value, and who holds its lock.
    #[command(after_help = "\
Example:
  faasm state info alice/model")]
    Info {
        /// The value.
        #[arg(value_name = "USER/KEY")]
        value: ValueName,
    },
}

fn length(text: &str) -> Result<u64, String> {
    match parse_size(text).map_err(|error| error.to_string())? {
        0 => Err("1 byte or more is allowed".to_owned()),
        length => Ok(length),
    }
}

/// What must be so, else nothing is done.
#[derive(Debug, Default, Args)]
struct WriteConditions {
    /// Only if the value is at this version, as `info` prints it; * for any.
    #[arg(long, value_name = "VERSION")]
    if_match: Option<String>,
    /// Only if the value is not at this version; * if there must be none.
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
        let (_, key) = text.split_once('/').ok_or("a value is written as USER/KEY")?;
        let user = Name::of_owner(text).map_err(|error| error.to_string())?;
        let key = StateKey { user: user.to_string(), key: key.to_owned() };
        match key.is_valid() {
            true => Ok(Self(key)),
            false => Err(format!("a key has 1 to {MAX_KEY} bytes, none of them NUL")),
        }
    }
}

/// Runs `faasm state`.
pub fn run(globals: &GlobalArgs, args: StateArgs) -> Result<(), CliError> {
    let client = || ClusterClient::find(globals);
    match args.command {
        StateCliCommand::Ls { of, after, limit } => list(globals, &of, after, limit),
        StateCliCommand::Get { value, output, offset, len, conditions } => {
            let reply = client()?.get_value(&value.0, offset, len, conditions.versions())?;
            save(reply, output.as_deref())
        }
        StateCliCommand::Put { value, file, offset, conditions } => {
            let source = BodySource::named(&file);
            let view = client()?.put_value(&value.0, offset, source, conditions.versions())?;
            let (size, version) = (size(view.size), view.etag.trim_matches('"'));
            out::report(globals, &view, format!("wrote {}: {size}, version {version}", value.0))
        }
        StateCliCommand::Rm { value, conditions } => {
            let gone = client()?.delete_value(&value.0, conditions.versions())?;
            out::report(globals, &gone, format!("deleted {}", gone.deleted))
        }
        StateCliCommand::Info { value } => {
            let info = client()?.value_info(&value.0)?;
            out::report(globals, &info, tables::info(&info))
        }
    }
}

/// Lists, page by page.
fn list(
    globals: &GlobalArgs,
    of: &str,
    mut after: Option<String>,
    limit: usize,
) -> Result<(), CliError> {
    let (user, prefix) = of.split_once('/').unwrap_or((of, ""));
    let user = Name::new(user)
        .map_err(|error| CliError::new(super::ExitCodes::Usage, error.to_string()))?;
    let client = ClusterClient::find(globals)?;
    let mut all = ValuesView { values: Vec::new(), next: None };
    while all.values.len() < limit {
        let page = PAGE.min(limit - all.values.len());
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
