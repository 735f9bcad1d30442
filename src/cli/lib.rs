//! The command line: `faasm node`, and the client commands for a cluster.
//!
//! Each module uses only those in the rows below its own.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `compat`, `help` | Other spellings of options, and the top-level help |
//! | `commands` | The arguments and the output of each command |
//! | `project` | Building a module from sources |
//! | `function` | Uploading it with its settings |
//! | `client` | The HTTP client |
//! | `connection` | The choice of the cluster and the credentials |
//! | `local`, `input` | This machine's nodes; a call's input and option values |
//! | `process_limits` | Errors for the limits of `ulimit` |
//! | `out` | Text, tables and JSON |
//! | `exit` | Errors and exit codes |

mod client;
mod commands;
mod compat;
mod connection;
mod exit;
mod function;
mod help;
mod input;
mod local;
mod out;
mod process_limits;
mod project;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches, Parser};
use faasm_api::calls::ErrorBody;
use faasm_terminal::{colour, hint};

use self::commands::{Command, sdk};
use self::exit::ExitCodes;

/// Run WebAssembly functions on a cluster of peer nodes.
#[derive(Debug, Parser)]
#[command(name = "faasm", version, after_help = exit::HELP, max_term_width = 100)]
struct Cli {
    #[command(flatten)]
    globals: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// Options that every command accepts.
#[derive(Debug, Clone, Default, Args)]
pub struct GlobalArgs {
    /// Data directory of the local cluster, or of the node for `faasm node` [env: FAASM_DATA_DIR;
    /// default: ~/.local/share/faasm].
    #[arg(long, global = true, value_name = "D", help_heading = "Cluster")]
    pub data_dir: Option<PathBuf>,
    /// Cluster to connect to instead of the local one: the URLs of one or more of its nodes,
    /// separated by commas, or a name from `faasm use` [env: FAASM_CLUSTER].
    #[arg(long, global = true, value_name = "URL", help_heading = "Cluster")]
    pub cluster: Option<String>,
    /// Access token, or a file that contains it [env: FAASM_TOKEN; default: the local cluster's
    /// admin token].
    #[arg(long, global = true, value_name = "TOKEN", help_heading = "Cluster")]
    pub token: Option<String>,
    /// CA certificate of the cluster, for HTTPS [env: FAASM_CA; default: the local cluster's, or
    /// else the system's root certificates].
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub ca: Option<PathBuf>,
    /// Print JSON instead of tables.
    #[arg(long, global = true, help_heading = "Cluster")]
    pub json: bool,
}

/// Parses and runs the command line. `faasm --help` lists the exit codes.
pub fn main() -> ExitCode {
    process_limits::run_guarded(run)
}

fn run() -> ExitCode {
    let line: Vec<_> = std::env::args_os().collect();
    if let Some(code) = sdk::compile_directly(&line) {
        return ExitCode::from(code);
    }
    let line = compat::normalize_args(&mut Cli::command(), line);
    let cli = match parse(line) {
        Ok(cli) => cli,
        Err(error) => {
            // If printing fails, there is nowhere else to report it.
            let _printed = error.print();
            let code = if error.use_stderr() { ExitCodes::Usage as u8 } else { 0 };
            return ExitCode::from(code);
        }
    };
    colour::init();
    // For these two commands, the options do not name a cluster that a hint could refer to.
    if !matches!(cli.command, Command::Node(_) | Command::Use(_)) {
        hint::record_options(cluster_options(&cli.globals));
    }
    let result = commands::run(&cli.globals, cli.command, Cli::command);
    out::reset_terminal();
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            out::note(format_args!("faasm: error: {error}"));
            if let (true, Some(response)) = (cli.globals.json, &error.response) {
                // The error is already on stderr, so a closed stdout loses nothing.
                let _printed = out::json(&ErrorBody { error: (**response).clone() }).is_ok();
            }
            ExitCode::from(error.exit as u8)
        }
    }
}

fn parse(line: Vec<OsString>) -> Result<Cli, clap::Error> {
    let matches = help::grouped(Cli::command()).try_get_matches_from(&line)?;
    let cli = Cli::from_arg_matches(&matches)?;
    match &cli.command {
        Command::Mpirun(args) => args.reordered(&line).map_or(Ok(cli), Cli::try_parse_from),
        _ => Ok(cli),
    }
}

/// The options that selected the cluster, as suggested commands repeat them.
fn cluster_options(globals: &GlobalArgs) -> String {
    // Messages end up in logs, so repeat the path of a token file but never a token.
    let token =
        |given: &String| hint::quote(if Path::new(given).is_file() { given } else { "TOKEN" });
    let typed = [
        ("--data-dir", globals.data_dir.as_ref().map(hint::quote)),
        ("--cluster", globals.cluster.as_ref().map(hint::quote)),
        ("--ca", globals.ca.as_ref().map(hint::quote)),
        ("--token", globals.token.as_ref().map(token)),
    ];
    typed.into_iter().filter_map(|(name, value)| Some(format!(" {name} {}", value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all subcommands of `command` recursively, with their paths.
    fn all(command: &clap::Command, path: &str) -> Vec<(String, clap::Command)> {
        let mut found = Vec::new();
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
            let path = format!("{path} {}", sub.get_name());
            found.push((path.clone(), sub.clone()));
            found.extend(all(sub, &path));
        }
        found
    }

    #[test]
    fn options_are_quoted_and_a_token_is_not_repeated() {
        let globals = GlobalArgs {
            data_dir: Some("/my $d's".into()),
            token: Some("faasm_secret".into()),
            ..GlobalArgs::default()
        };
        let words = shlex::split(&cluster_options(&globals)).unwrap();
        assert_eq!(words, ["--data-dir", "/my $d's", "--token", "TOKEN"]);
    }

    #[test]
    fn the_definition_is_valid_and_every_help_has_an_example() {
        let mut root = Cli::command();
        root.build();
        root.clone().debug_assert();
        let commands = all(&root, "faasm");
        assert!(commands.len() >= 18, "{} commands", commands.len());
        for (path, mut command) in commands {
            let help = command.render_long_help().to_string();
            assert!(help.contains("Example"), "{path} has no example:\n{help}");
            assert!(help.contains(&path), "the example of {path} does not show it:\n{help}");
        }
        assert!(root.render_long_help().to_string().contains("Exit codes"));
    }

    #[test]
    fn every_example_parses() {
        let mut root = Cli::command();
        root.build();
        for (path, mut command) in all(&root, "faasm") {
            let help = command.render_long_help().to_string();
            let examples = help.split("Example").nth(1).unwrap_or_default();
            for line in examples.lines().filter_map(|line| line.trim().strip_prefix("faasm ")) {
                let line = line.split(" | ").next().unwrap_or_default();
                let line = line.split(" > ").next().unwrap_or_default();
                let words = line.split_whitespace().map(|word| word.trim_matches('"'));
                let parsed = Cli::try_parse_from(std::iter::once("faasm").chain(words));
                assert!(parsed.is_ok(), "an example of {path}: faasm {line}: {parsed:?}");
            }
        }
    }

    #[test]
    fn global_options_are_accepted_before_and_after_the_command() {
        for line in [
            ["faasm", "--data-dir", "/d", "ps", "--json"],
            ["faasm", "ps", "--json", "--data-dir", "/d"],
        ] {
            let cli = Cli::try_parse_from(line).unwrap();
            assert_eq!(cli.globals.data_dir.as_deref(), Some(std::path::Path::new("/d")));
            assert!(cli.globals.json);
        }
    }
}
