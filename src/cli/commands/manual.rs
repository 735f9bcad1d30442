//! `faasm completion` and `faasm man`, both generated from the clap definitions.

use std::path::{Path, PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use crate::exit::{CliError, CliResult, file_error};
use crate::out;

/// Arguments of `faasm completion`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm completion bash > ~/.local/share/bash-completion/completions/faasm
  faasm completion zsh > \"${fpath[1]}/_faasm\"
  faasm completion fish > ~/.config/fish/completions/faasm.fish")]
pub struct CompletionArgs {
    /// Shell to generate the script for.
    #[arg(ignore_case = true)]
    shell: Shell,
}

/// Arguments of `faasm man`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm man cluster up | man -l -
  faasm man --dir ~/.local/share/man/man1")]
pub struct ManArgs {
    /// Command whose page to print [default: faasm itself].
    command: Vec<String>,
    /// Write the pages of the command and all its subcommands to this directory.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub fn completion(mut root: Command, args: &CompletionArgs) -> CliResult<()> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut root, "faasm", &mut script);
    out::bytes(&script)
}

/// Prints one man page, or writes a page per command to a directory.
pub fn man(root: Command, args: &ManArgs) -> CliResult<()> {
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let command = args.command.iter().try_fold(&root, |parent, name| parent.find_subcommand(name));
    let command = command.ok_or_else(|| {
        CliError::usage(format!("unknown command `{}`; see `faasm help`", args.command.join(" ")))
    })?;
    match &args.dir {
        Some(directory) => write_pages(command, directory).map_err(file_error(directory)),
        None => out::bytes(&page(command).map_err(CliError::local)?),
    }
}

fn write_pages(command: &Command, directory: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let name = command.get_display_name().unwrap_or(command.get_name());
    std::fs::write(directory.join(format!("{name}.1")), page(command)?)?;
    let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|subcommand| write_pages(subcommand, directory))
}

fn page(command: &Command) -> std::io::Result<Vec<u8>> {
    let mut page = Vec::new();
    // `clap_mangen` would reflow the examples into one paragraph.
    Man::new(command.clone().after_help(None::<&str>))
        .source(concat!("faasm ", env!("CARGO_PKG_VERSION")))
        .manual("faasm manual")
        .render(&mut page)?;
    let mut notes = Roff::new();
    notes.control("SH", ["NOTES"]);
    for line in command.get_after_help().map(ToString::to_string).unwrap_or_default().lines() {
        match line {
            "" => notes.control("PP", []),
            "Example:" | "Examples:" => notes.control("SS", ["Examples"]),
            _ if line.starts_with(' ') => {
                notes.control("nf", []).text([roman(line)]).control("fi", [])
            }
            _ => notes.text([roman(line)]),
        };
    }
    notes.to_writer(&mut page)?;
    Ok(page)
}
