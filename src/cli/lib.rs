//! The command line: `faasm node`, and the client commands for a cluster.
//!
//! Each command has a module with its arguments and a function that runs it. [`client`] is the HTTP
//! client, [`exit`] defines errors and exit codes, and [`out`] and [`table`] format the output.

mod address;
mod audit;
mod backup;
mod bundle;
mod calls;
mod cert;
mod client;
mod cluster;
mod compat;
mod credentials;
mod env_file;
mod exit;
mod files;
mod follow;
mod functions;
mod gc;
mod help;
mod hosts;
mod input;
mod input_files;
mod invoke;
mod job_output;
mod jobs;
mod lazy_upload;
mod live_sync;
mod local_ca;
mod manual;
mod mpirun;
mod named;
mod node;
mod nodes;
mod out;
mod program;
mod project;
mod recover;
mod schedule;
mod sdk;
mod secrets;
mod settings;
mod signals;
mod state;
mod stdin;
mod table;
mod tls;
mod token;
mod top;
mod transfer;
mod upgrade;
mod upload;
mod user;
mod versions;
mod workdir;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use faasm_api::calls::ErrorBody;
use faasm_cc::Wrapper;
use faasm_terminal::{colour, hint, progress};

use self::exit::{CliResult, ExitCodes};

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

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a project: a C, C++, Rust or Python function, or an MPI program.
    New(project::NewArgs),
    /// Compile a project to a WebAssembly module.
    Build(project::BuildArgs),
    /// Build and run a project, with or without a cluster.
    Run(project::RunArgs),
    /// Rebuild, upload and run a project on every change, and show its logs.
    Dev(project::DevArgs),
    /// Start, stop or inspect a cluster on this machine.
    Cluster(cluster::ClusterArgs),
    /// Select the cluster for later commands, and manage named clusters.
    Use(named::UseArgs),
    /// Upload a function, or a new version of it.
    Upload(upload::UploadArgs),
    /// Call a function, print its output and exit with its result.
    Invoke(invoke::InvokeArgs),
    /// Run an MPI job and stream the output of its ranks.
    Mpirun(mpirun::MpirunArgs),
    /// Show the status of a call.
    Status(calls::StatusArgs),
    /// Print the output of a call.
    Output(calls::OutputArgs),
    /// Print what a call wrote to stdout and stderr.
    Logs(calls::LogsArgs),
    /// Cancel a call and all of its descendants.
    Cancel(calls::CancelArgs),
    /// List queued and running calls, and optionally completed ones.
    Ps(calls::PsArgs),
    /// Monitor nodes, call trees, jobs, functions, state and locks.
    Top(top::TopArgs),
    /// Retry a failed call.
    Retry(calls::RetryArgs),
    /// Call functions on a recurring schedule.
    Schedule(schedule::ScheduleArgs),
    /// List and manage the nodes of the cluster.
    Nodes(nodes::NodesArgs),
    /// Delete unused modules and compiled code now, and show what was freed.
    Gc(gc::GcArgs),
    /// List functions.
    Functions(functions::FunctionsArgs),
    /// Show or change a function's settings without uploading it.
    Config(upload::config::ConfigArgs),
    /// List the versions of a function.
    Versions(versions::VersionsArgs),
    /// Restore an earlier version of a function.
    Rollback(versions::RollbackArgs),
    /// Download the module of a function.
    Download(versions::DownloadArgs),
    /// Delete a function.
    Delete(functions::DeleteArgs),
    /// Store secrets that functions receive as environment variables.
    Secret(secrets::SecretArgs),
    /// List, read, write and delete state values.
    State(state::StateArgs),
    /// Upload, download and manage a user's files.
    Files(files::FilesArgs),
    /// List global locks with their holders and waiters.
    Locks(state::tables::LocksArgs),
    /// List state shards with their owners and replicas.
    Shards(state::tables::ShardsArgs),
    /// Write a backup of the running cluster to a file or to S3.
    Backup(backup::BackupArgs),
    /// Restore a backup into an empty cluster, or verify it.
    Restore(backup::RestoreArgs),
    /// Manage users, their limits and their tokens.
    User(user::UserArgs),
    /// Show who changed what, and which tokens were rejected.
    Audit(audit::AuditArgs),
    /// List and rotate certificates, or create them for a manually configured cluster.
    Cert(cert::CertArgs),
    /// Run a node in the foreground until SIGTERM or SIGINT.
    Node(node::NodeArgs),
    /// Rebuild a cluster from one stopped node, after a majority of the voters was lost.
    Recover(recover::RecoverArgs),
    /// Show the state of a rolling upgrade, or finalize it.
    Upgrade(upgrade::UpgradeArgs),
    /// Print all node settings with their defaults, as a file for --options.
    Settings(settings::SettingsArgs),
    /// Check for the compilers and runtimes that functions need, and install missing ones.
    Setup(sdk::SetupArgs),
    /// Compile C to a module; accepts clang options.
    Cc(sdk::CompilerArgs),
    /// Compile C++ to a module; accepts clang++ options.
    #[command(name = "c++", alias = "cxx")]
    Cxx(sdk::CompilerArgs),
    /// Compile an MPI program written in C.
    Mpicc(sdk::CompilerArgs),
    /// Compile an MPI program written in C++.
    #[command(name = "mpic++", alias = "mpicxx")]
    Mpicxx(sdk::CompilerArgs),
    /// Compile Fortran to a module; accepts gfortran options.
    Fc(sdk::CompilerArgs),
    /// Compile an MPI program written in Fortran.
    #[command(aliases = ["mpif90", "mpif77"])]
    Mpifort(sdk::CompilerArgs),
    /// Print the directory that contains the C and C++ headers and tools.
    Sdk(sdk::SdkArgs),
    /// Print a shell completion script.
    Completion(manual::CompletionArgs),
    /// Print or write man pages.
    Man(manual::ManArgs),
}

/// Parses and runs the command line. [`exit::HELP`] lists the exit codes.
pub fn main() -> ExitCode {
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
    let json = cli.globals.json;
    let result = run(cli);
    out::reset_terminal();
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            out::note(format_args!("faasm: error: {error}"));
            if let (true, Some(response)) = (json, &error.response) {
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

fn run(cli: Cli) -> CliResult<u8> {
    let globals = &cli.globals;
    match cli.command {
        Command::Invoke(args) => return invoke::run(globals, &args),
        Command::Mpirun(args) => return mpirun::run(globals, &args),
        Command::Node(args) => node::run(globals, &args),
        Command::Recover(args) => recover::run(globals, &args),
        Command::Upgrade(args) => upgrade::run(globals, &args),
        Command::Cluster(args) => cluster::run(globals, args),
        Command::Use(args) => named::run(globals, &args),
        Command::Settings(args) => settings::run(globals, &args),
        Command::Upload(args) => upload::run(globals, &args),
        Command::Functions(args) => functions::list(globals, &args),
        Command::Config(args) => upload::config::run(globals, &args),
        Command::Versions(args) => versions::list(globals, &args),
        Command::Rollback(args) => versions::rollback(globals, &args),
        Command::Download(args) => versions::download(globals, &args),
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
        Command::Secret(args) => secrets::run(globals, &args),
        Command::Gc(_) => gc::run(globals),
        Command::State(args) => state::run(globals, args),
        Command::Files(args) => files::run(globals, args),
        Command::Locks(args) => state::tables::locks(globals, &args),
        Command::Shards(args) => state::tables::shards(globals, &args),
        Command::Backup(args) => backup::create(globals, &args),
        Command::Restore(args) => backup::restore(globals, &args),
        Command::User(args) => user::run(globals, args),
        Command::Audit(args) => audit::run(globals, args),
        Command::Cert(args) => cert::run(globals, &args),
        Command::New(args) => project::new::run(globals, &args),
        Command::Build(args) => project::build::run(globals, &args),
        Command::Run(args) => return project::run::run(globals, &args),
        Command::Dev(args) => project::dev::run(globals, &args),
        Command::Setup(args) => return sdk::setup(&args),
        Command::Cc(args) => return Ok(sdk::compile(Wrapper::CC, &args)),
        Command::Cxx(args) => return Ok(sdk::compile(Wrapper::CXX, &args)),
        Command::Mpicc(args) => return Ok(sdk::compile(Wrapper::MPICC, &args)),
        Command::Fc(args) => return Ok(sdk::compile(Wrapper::FC, &args)),
        Command::Mpifort(args) => return Ok(sdk::compile(Wrapper::MPIFORT, &args)),
        Command::Mpicxx(args) => return Ok(sdk::compile(Wrapper::MPICXX, &args)),
        Command::Sdk(args) => sdk::locate(&args),
        Command::Completion(args) => manual::completion(Cli::command(), &args),
        Command::Man(args) => manual::man(Cli::command(), &args),
    }
    .map(|()| 0)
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
