//! The command line: `faasm node`, and the client of a cluster.
//!
//! Each command is a file: its arguments, and a function that runs it. [`client`] speaks HTTP,
//! [`exit`] says how the process ends, [`table`] what people read.

mod address;
mod authority;
mod bundle;
mod calls;
mod cert;
mod client;
mod cluster;
mod colour;
mod credentials;
mod env_file;
mod escapes;
mod exit;
mod files;
mod folder;
mod follow;
mod functions;
mod given;
mod habits;
mod help;
mod hint;
mod hosts;
mod input;
mod invoke;
mod jobs;
mod late;
mod left;
mod live;
mod manual;
mod mpirun;
mod named;
mod node;
mod nodes;
mod out;
mod program;
mod progress;
mod project;
mod schedule;
mod sdk;
mod secret;
mod settings;
mod state;
mod stdin;
mod stopped;
mod table;
mod tls;
mod token;
mod top;
mod transfer;
mod upload;
mod user;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use self::exit::{CliError, ExitCodes};
use crate::api::calls::ErrorBody;

/// Runs WebAssembly functions on a cluster of equal nodes.
#[derive(Debug, Parser)]
#[command(name = "faasm", version, after_help = exit::HELP, max_term_width = 100)]
struct Cli {
    #[command(flatten)]
    globals: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// What every command takes.
#[derive(Debug, Clone, Default, Args)]
pub struct GlobalArgs {
    /// The local cluster's directory [env: FAASM_DATA_DIR; default: ~/.local/share/faasm]; for
    /// `faasm node`, the node's own.
    #[arg(long, global = true, value_name = "D", help_heading = "Cluster")]
    pub data_dir: Option<PathBuf>,
    /// Any other cluster: the HTTP address of one of its nodes, or its name for `faasm use`
    /// [env: FAASM_CLUSTER].
    #[arg(long, global = true, value_name = "URL", help_heading = "Cluster")]
    pub cluster: Option<String>,
    /// The token that says who you are, or a file with it [env: FAASM_TOKEN; default: the local cluster's].
    #[arg(long, global = true, value_name = "TOKEN", help_heading = "Cluster")]
    pub token: Option<String>,
    /// The certificate of the cluster's authority, for https [env: FAASM_CA; default: the local
    /// cluster's].
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub ca: Option<PathBuf>,
    /// Print JSON instead of tables.
    #[arg(long, global = true, help_heading = "Cluster")]
    pub json: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Make a project: a function in C, C++ or Rust, or an MPI program.
    New(project::NewArgs),
    /// Compile a project to a module.
    Build(project::BuildArgs),
    /// Build a project and run it; needs no cluster.
    Run(project::RunArgs),
    /// Build, upload and run a project on each save, and show its logs.
    Dev(project::DevArgs),
    /// Start, stop or look at a cluster on this machine.
    Cluster(cluster::ClusterArgs),
    /// Choose the cluster for later commands; name and list clusters.
    Use(named::UseArgs),
    /// Register a function, or a new version of it.
    Upload(upload::UploadArgs),
    /// Run a function: its output goes to stdout, its result becomes the exit code.
    Invoke(invoke::InvokeArgs),
    /// Run an MPI program as a job of ranks: their output goes to stdout as it comes.
    Mpirun(mpirun::MpirunArgs),
    /// Show the record of a call.
    Status(calls::StatusArgs),
    /// Print the output of a call.
    Output(calls::OutputArgs),
    /// Print what a call wrote to stdout and stderr.
    Logs(calls::LogsArgs),
    /// End a call and all below it.
    Cancel(calls::CancelArgs),
    /// List calls: those that wait or run, or also those that ended.
    Ps(calls::PsArgs),
    /// Watch the cluster: nodes, calls with their trees, jobs, functions, state and locks.
    Top(top::TopArgs),
    /// Run a call again that failed.
    Retry(calls::RetryArgs),
    /// Call functions again and again, at given times.
    Schedule(schedule::ScheduleArgs),
    /// List the nodes.
    Nodes(nodes::NodesArgs),
    /// List the functions.
    Functions(functions::FunctionsArgs),
    /// Remove a function.
    Delete(functions::DeleteArgs),
    /// List, read, write and remove values of the state.
    State(state::StateArgs),
    /// Send, bring, list and change the files of a user.
    Files(files::FilesArgs),
    /// List the global locks on values: who holds them, who waits.
    Locks(state::tables::LocksArgs),
    /// List the shards of the state: who owns them, who has copies.
    Shards(state::tables::ShardsArgs),
    /// Add and remove users, their limits and tokens.
    User(user::UserArgs),
    /// Rotate and list certificates; make those of a cluster whose file is made by hand.
    Cert(cert::CertArgs),
    /// Run one node, until SIGTERM or SIGINT.
    Node(node::NodeArgs),
    /// Print all settings of a node with their defaults, as a file for --options.
    Settings(settings::SettingsArgs),
    /// Say which compilers for functions are missing, and install them.
    Setup(sdk::SetupArgs),
    /// Compile C to a module, with the options of clang.
    Cc(sdk::CompilerArgs),
    /// Compile C++ to a module, with the options of clang++.
    #[command(name = "c++", alias = "cxx")]
    Cxx(sdk::CompilerArgs),
    /// Compile an MPI program in C.
    Mpicc(sdk::CompilerArgs),
    /// Compile an MPI program in C++.
    #[command(name = "mpic++", alias = "mpicxx")]
    Mpicxx(sdk::CompilerArgs),
    /// Print the folder with the headers and tools for C and C++.
    Sdk(sdk::SdkArgs),
    /// Print the script that completes commands in a shell.
    Completion(manual::CompletionArgs),
    /// Print or write man pages.
    Man(manual::ManArgs),
}

/// Parses the command line and runs it. The exit codes are those of [`exit::HELP`].
pub fn main() -> ExitCode {
    let line = habits::translated(&mut Cli::command(), std::env::args_os().collect());
    let cli = match parse(line) {
        Ok(cli) => cli,
        Err(error) => {
            // A pipe that was closed is no error of ours, and there is nowhere else to say it.
            let _printed = error.print();
            let code = if error.use_stderr() { ExitCodes::Usage as u8 } else { 0 };
            return ExitCode::from(code);
        }
    };
    colour::init();
    // The options of these two do not name a cluster that a hint could ask.
    if !matches!(cli.command, Command::Node(_) | Command::Use(_)) {
        hint::remember(&cli.globals);
    }
    let json = cli.globals.json;
    let result = run(cli);
    out::end_text();
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            out::note(format_args!("faasm: error: {error}"));
            if let (true, Some(answer)) = (json, &error.answer) {
                // Said on stderr already, should stdout be gone.
                let _printed = out::json(&ErrorBody { error: (**answer).clone() }).is_ok();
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

fn run(cli: Cli) -> Result<u8, CliError> {
    let globals = &cli.globals;
    match cli.command {
        Command::Invoke(args) => return invoke::run(globals, &args),
        Command::Mpirun(args) => return mpirun::run(globals, &args),
        Command::Node(args) => node::run(globals, &args),
        Command::Cluster(args) => cluster::run(globals, args),
        Command::Use(args) => named::run(globals, &args),
        Command::Settings(args) => settings::run(globals, &args),
        Command::Upload(args) => upload::run(globals, &args),
        Command::Functions(args) => functions::list(globals, &args),
        Command::Delete(args) => functions::delete(globals, &args),
        Command::Status(args) => calls::status(globals, &args),
        Command::Output(args) => calls::output(globals, &args),
        Command::Logs(args) => calls::logs(globals, &args),
        Command::Cancel(args) => calls::cancel(globals, &args),
        Command::Ps(args) => calls::ps(globals, &args),
        Command::Top(args) => top::run(globals, &args),
        Command::Retry(args) => calls::retry(globals, &args),
        Command::Schedule(args) => schedule::run(globals, args),
        Command::Nodes(args) => nodes::run(globals, &args),
        Command::State(args) => state::run(globals, args),
        Command::Files(args) => files::run(globals, args),
        Command::Locks(args) => state::tables::locks(globals, &args),
        Command::Shards(args) => state::tables::shards(globals, &args),
        Command::User(args) => user::run(globals, args),
        Command::Cert(args) => cert::run(globals, &args),
        Command::New(args) => project::new::run(globals, &args),
        Command::Build(args) => project::build::run(globals, &args),
        Command::Run(args) => return project::run::run(globals, &args),
        Command::Dev(args) => project::dev::run(globals, &args),
        Command::Setup(args) => sdk::setup(&args),
        Command::Cc(args) => sdk::compile("faasm-cc", &args),
        Command::Cxx(args) => sdk::compile("faasm-c++", &args),
        Command::Mpicc(args) => sdk::compile("faasm-mpicc", &args),
        Command::Mpicxx(args) => sdk::compile("faasm-mpic++", &args),
        Command::Sdk(args) => sdk::locate(&args),
        Command::Completion(args) => manual::completion(Cli::command(), &args),
        Command::Man(args) => manual::man(Cli::command(), &args),
    }
    .map(|()| 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every command below `command`, with its path.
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
    fn the_definition_is_sound_and_every_help_has_an_example() {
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
    fn globals_are_taken_before_and_after_the_command() {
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
