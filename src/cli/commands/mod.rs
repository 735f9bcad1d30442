//! The commands. Each module has the arguments of one command, or of a few closely related ones, and
//! the functions that run them.

mod actors;
mod audit;
mod backup;
mod build;
mod calls;
mod cert;
mod cluster;
mod faasmctl;
mod files;
mod functions;
mod gc;
mod inspect;
mod invoke;
mod manual;
pub mod mpirun;
mod new;
mod node;
mod nodes;
mod recover;
mod run;
mod schedule;
pub mod sdk;
mod secrets;
mod settings;
mod shard_list;
mod state;
mod top;
mod upgrade;
mod upload;
mod use_cluster;
mod user;
mod versions;

use clap::Subcommand;
use faasm_cc::Wrapper;

use crate::GlobalArgs;
use crate::exit::CliResult;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a project: a C, C++, Rust or Python function, or an MPI program.
    New(new::NewArgs),
    /// Compile a project to a WebAssembly module.
    Build(build::BuildArgs),
    /// Build and run a project, with or without a cluster.
    Run(run::RunArgs),
    /// Rebuild, upload and run a project on every change, and show its logs.
    Dev(run::dev::DevArgs),
    /// Start, stop or inspect a cluster on this machine.
    Cluster(cluster::ClusterArgs),
    /// Select the cluster for later commands, and manage named clusters.
    Use(use_cluster::UseArgs),
    /// Upload a function, or a new version of it.
    Upload(upload::UploadArgs),
    /// Call a function, print its output and exit with its result.
    Invoke(invoke::InvokeArgs),
    /// Run an MPI job and stream the output of its ranks.
    Mpirun(mpirun::MpirunArgs),
    /// Serve Faasm's client, faasmctl, on this machine.
    FaasmctlProxy(faasmctl::ProxyArgs),
    /// Show the status of a call.
    Status(calls::StatusArgs),
    /// Print the output of a call.
    Output(calls::OutputArgs),
    /// Print what a call wrote to stdout and stderr.
    Logs(calls::LogsArgs),
    /// Show where the threads of a call, a job or an actor are.
    Stack(inspect::stack::StackArgs),
    /// Sample running calls, and show where they spend their time.
    Profile(inspect::profile::ProfileArgs),
    /// Cancel a call and all of its descendants.
    Cancel(calls::CancelArgs),
    /// List queued and running calls, and optionally completed ones.
    Ps(calls::PsArgs),
    /// Monitor nodes, call trees, jobs, functions, state and locks.
    Top(top::TopArgs),
    /// Retry a failed call.
    Retry(calls::RetryArgs),
    /// Save an MPI job to a checkpoint and free its cores and memory.
    Suspend(mpirun::suspend::SuspendArgs),
    /// Continue a suspended MPI job, and stream its output.
    Resume(mpirun::suspend::ResumeArgs),
    /// Call functions on a recurring schedule.
    Schedule(schedule::ScheduleArgs),
    /// List, delete and upgrade actors.
    Actors(actors::ActorsArgs),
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
    /// List state shards with their owners and replicas, or verify them.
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
    /// Salvage the data of a stopped node, after it was damaged or a majority was lost.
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

/// Runs a command and returns its exit code. `definition` builds the whole command line.
pub fn run(
    globals: &GlobalArgs,
    command: Command,
    definition: fn() -> clap::Command,
) -> CliResult<u8> {
    match command {
        Command::Invoke(args) => return invoke::run(globals, &args),
        Command::Mpirun(args) => return mpirun::run(globals, &args),
        Command::FaasmctlProxy(args) => return faasmctl::run(globals, &args),
        Command::Node(args) => node::run(globals, &args),
        Command::Recover(args) => recover::run(globals, &args),
        Command::Upgrade(args) => upgrade::run(globals, &args),
        Command::Cluster(args) => cluster::run(globals, args),
        Command::Use(args) => use_cluster::run(globals, &args),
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
        Command::Stack(args) => inspect::stack::run(globals, &args),
        Command::Profile(args) => inspect::profile::run(globals, &args),
        Command::Cancel(args) => calls::cancel(globals, &args),
        Command::Ps(args) => calls::ps(globals, &args),
        Command::Top(args) => top::run(globals, &args),
        Command::Retry(args) => calls::retry(globals, &args),
        Command::Suspend(args) => mpirun::suspend::suspend(globals, &args),
        Command::Resume(args) => return mpirun::suspend::resume(globals, &args),
        Command::Schedule(args) => schedule::run(globals, args),
        Command::Actors(args) => actors::run(globals, &args),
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
        Command::New(args) => new::run(globals, &args),
        Command::Build(args) => build::run(globals, &args),
        Command::Run(args) => return run::run(globals, &args),
        Command::Dev(args) => run::dev::run(globals, &args),
        Command::Setup(args) => return sdk::setup(&args),
        Command::Cc(args) => return Ok(sdk::compile(Wrapper::CC, &args)),
        Command::Cxx(args) => return Ok(sdk::compile(Wrapper::CXX, &args)),
        Command::Mpicc(args) => return Ok(sdk::compile(Wrapper::MPICC, &args)),
        Command::Fc(args) => return Ok(sdk::compile(Wrapper::FC, &args)),
        Command::Mpifort(args) => return Ok(sdk::compile(Wrapper::MPIFORT, &args)),
        Command::Mpicxx(args) => return Ok(sdk::compile(Wrapper::MPICXX, &args)),
        Command::Sdk(args) => sdk::locate(&args),
        Command::Completion(args) => manual::completion(definition(), &args),
        Command::Man(args) => manual::man(definition(), &args),
    }
    .map(|()| 0)
}
