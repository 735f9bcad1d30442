//! `faasm settings`.

use clap::Args;
use faasm_config::reference::{self, SettingReference};

use crate::exit::CliResult;
use crate::{GlobalArgs, out};

/// Arguments of `faasm settings`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  faasm settings > options.toml")]
pub struct SettingsArgs {
    /// Print a Markdown table for the documentation.
    #[arg(long, hide = true)]
    markdown: bool,
}

/// Prints all settings as an options file in which every line is a comment.
pub fn run(globals: &GlobalArgs, args: &SettingsArgs) -> CliResult<()> {
    let settings = reference::settings();
    if globals.json {
        return out::json(&settings);
    }
    if args.markdown {
        out::line("| setting | default | meaning |\n|---|---|---|")?;
    }
    settings.iter().map(if args.markdown { row } else { comment }).try_for_each(out::line)
}

fn comment(SettingReference { key, default, meaning }: &SettingReference) -> String {
    let value = default.as_ref().map(|value| format!(" {value}")).unwrap_or_default();
    format!("## {meaning}\n# {key} ={value}\n")
}

fn row(SettingReference { key, default, meaning }: &SettingReference) -> String {
    let value = default.as_ref().map_or("none".to_owned(), |value| format!("`{value}`"));
    format!("| `{key}` | {value} | {meaning} |")
}
