//! `faasm mpirun`: packs a job's input, starts the job, streams its output and retrieves its files.
//!
//! | File | Purpose |
//! |---|---|
//! | `dialects` | The options of other MPI launchers |
//! | `policy`, `placement` | The placement options, and the hosts that follow from them; pure |
//! | `environment` | The variables that the ranks receive |
//! | `mpiexec` | What the SDK's `mpirun` adds |
//! | `hosts`, `program` | Host lists, and the function that the program's name refers to |
//! | `serial_program` | The warning for a program without MPI |
//! | `bundle`, `input_files`, `lazy_upload`, `stdin` | The job's input |
//! | `output_bundle`, `job_output`, `retrieve` | The files that the ranks wrote |
//! | `workdir`, `live_sync`, `local_files` | The working directory, during and after the job |
//! | `signals` | Cancellation |
//! | `attach`, `stdin_replay`, `sync_journal` | Output, stdin and files of a job that restarts |
//! | `suspend` | `faasm suspend` and `faasm resume` |

mod attach;
mod bundle;
pub mod dialects;
mod environment;
mod hosts;
mod input_files;
pub mod job_output;
mod lazy_upload;
mod live_sync;
mod local_files;
mod mpiexec;
mod output_bundle;
mod placement;
mod policy;
mod program;
mod retrieve;
mod serial_program;
mod signals;
mod stdin;
mod stdin_replay;
pub mod suspend;
mod sync_journal;
mod workdir;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use faasm_api::checkpoints::CheckpointsView;
use faasm_api::monitor::{ClusterUsageView, NodeUsageView};
use faasm_calls::MAX_DEADLINE;
use faasm_jobs::HostSpec;
use faasm_terminal::progress::Progress;
use faasm_types::id::FunctionKey;
use faasm_wire::function::FunctionSettings;
use parking_lot::Mutex;
use tokio::sync::watch;
use ureq::BodyReader;

use self::attach::{JobAttachment, MAX_RESULT_OUTAGE, retry_during_outage};
use self::bundle::InputSelection;
use self::environment::RankEnvironmentArgs;
use self::live_sync::WorkdirSync;
use self::placement::{AvailableNode, JobPlacement};
use self::policy::{RankPlacementArgs, RankPolicy};
use self::program::JobProgram;
use self::retrieve::FileRetrieval;
use self::signals::TerminationSignal;
use self::stdin::{MpirunStdin, StdinRemainder};
use self::stdin_replay::StdinReplay;
use self::workdir::JobWorkdir;
use crate::client::follow::{self, PrintOutcome};
use crate::client::{CallStream, ClusterClient, MpiOptions};
use crate::commands::inspect::recording::{OnInterrupt, ProfileFlag};
use crate::commands::inspect::stack;
use crate::exit::{CliError, CliResult, file_error};
use crate::function::flags::thread_count_parser;
use crate::input::values::job_timeout;
use crate::{GlobalArgs, out};

/// The exit code with which the SDK's `mpirun` rejects its list of programs.
const MPIEXEC_USAGE: u8 = 2;

/// Arguments of `faasm mpirun`.
#[derive(Debug, Args)]
#[command(after_help = "\
The output of the ranks is streamed to stdout, one complete line at a time. Stdin is forwarded to
rank 0 while the job runs.

The exit code is 0 if all ranks exit with 0. Otherwise it is the code of the first rank that failed,
or the code passed to MPI_Abort. It is 125 if output files could not be retrieved. If this command
exits early, the job is cancelled; on SIGINT, SIGTERM or SIGHUP, its files are retrieved first.
A job with checkpoints outlives this command, unless SIGINT or SIGTERM cancels it while it runs.
After SIGTERM, a timeout or a failure, `faasm resume --from-checkpoint` continues it.
SIGUSR1 and SIGUSR2 are forwarded to the ranks, and their handlers of SIGTERM get 5 seconds.

Use --in-place or --save to download the files that the ranks wrote. Otherwise they stay on the
cluster for 10 minutes, or for a day with checkpoints, and a message says how to download them.

The options of Open MPI and MPICH are accepted as well, such as -np, -ppn, -pernode and -genv.

Examples:
  faasm mpirun -n 8 ./jacobi.wasm 1024 400
  faasm mpirun -n 8 alice/jacobi
  faasm mpirun -n 4 script.py
  faasm mpirun -n 8 --checkpoint-every 60s --retries 3 ./solver
  faasm mpirun -n 8 --map-by node --tag-output -x DEBUG=1 alice/jacobi -- 1024 400
  faasm mpirun --map-by ppr:2:node:PE=4 ./hybrid.wasm
  faasm mpirun -n 4 --file in.lj --file pots --save results ./md.wasm -i in.lj
  faasm mpirun -n 6 --hosts n1,n2:4 --stdin input.txt alice/solver")]
pub struct MpirunArgs {
    #[command(flatten)]
    placement: RankPlacementArgs,
    /// Prefix each line of output with its rank.
    #[arg(long)]
    tag_output: bool,
    /// Time limit for the job, including the wait for capacity; at most 365d [default: one day].
    #[arg(long, value_name = "TIME", value_parser = job_timeout)]
    timeout: Option<Duration>,
    /// Print where each rank was if the job fails or is cancelled. A timeout always does.
    #[arg(long)]
    get_stack_traces: bool,
    #[command(flatten)]
    profile: ProfileFlag,
    /// Save the job at this interval, so that it continues after the loss of a node. Implies
    /// --checkpoint.
    #[arg(long, value_name = "TIME", value_parser = job_timeout)]
    checkpoint_every: Option<Duration>,
    /// Allow the job to be suspended, and to move when a node drains.
    #[arg(long)]
    checkpoint: bool,
    /// Also save ranks that compute for long, sleep, or wait in a collective. This slows the program
    /// down, and every collective then waits for all ranks. Implies --checkpoint.
    #[arg(long)]
    checkpoint_anywhere: bool,
    /// How often to restart the job after the loss of a node [default: the function's setting, and
    /// at least 3 with checkpoints].
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// File that rank 0 reads as stdin; with -, read all of stdin before starting the job.
    #[arg(long, value_name = "FILE")]
    stdin: Option<PathBuf>,
    /// File or directory that every rank can read at the same path. Can be repeated.
    #[arg(long = "file", value_name = "PATH")]
    files: Vec<PathBuf>,
    /// Make the whole working directory visible to the ranks, except for hidden directories.
    #[arg(long = "folder")]
    include_workdir: bool,
    /// Change to this directory first.
    #[arg(long, value_name = "DIR")]
    wdir: Option<PathBuf>,
    #[command(flatten)]
    environment: RankEnvironmentArgs,
    /// Maximum number of concurrent threads per rank [default: the rank's share of its node's
    /// cores].
    #[arg(long, value_name = "N", value_parser = thread_count_parser())]
    threads: Option<u32>,
    /// Download the files that the ranks wrote to this directory.
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
    /// Apply the files that the ranks write or remove to the working directory, and to paths
    /// outside it that the command line mentions.
    #[arg(long, conflicts_with = "save")]
    in_place: bool,
    /// Behave as the SDK's `mpirun`: share the working directory and the paths that the arguments
    /// name, default to one rank, and pass everything after the program to it.
    #[arg(long, hide = true)]
    mpiexec: bool,
    /// The function as [USER/]NAME, or a module, source file or Python script, uploaded if necessary,
    /// followed by the arguments for `main`. If the arguments contain --, those before it are
    /// options of mpirun.
    #[arg(
        required_unless_present = "mpiexec",
        trailing_var_arg = true,
        allow_hyphen_values = true,
        num_args = 1..,
        value_names = ["PROGRAM", "ARGS"]
    )]
    command: Vec<String>,
}

impl MpirunArgs {
    /// Moves options that are between the program and a `--` in front of the program. Returns
    /// `None` if there are none.
    pub fn reordered(&self, words: &[OsString]) -> Option<Vec<OsString>> {
        if self.mpiexec {
            return None;
        }
        let options = self.command.iter().skip(1).position(|word| word == "--")?;
        let (before, command) =
            words.split_at_checked(words.len().checked_sub(self.command.len())?)?;
        let (program, rest) = command.split_first()?;
        let (options, program_args) = rest.split_at_checked(options)?;
        if options.is_empty() || program == "--" || before.last().is_some_and(|word| word == "--") {
            return None;
        }
        Some([before, options, std::slice::from_ref(program), program_args].concat())
    }

    /// Returns the environment variables of the ranks.
    fn variables(&self, policy: &RankPolicy) -> Vec<String> {
        let name = FunctionSettings::THREADS_VARIABLE;
        let threads = self.threads.or(policy.cores_per_rank);
        // A variable that is not UTF-8 is an error only if it is requested by name.
        let local = std::env::vars_os().filter(|(_, value)| value.to_str().is_some());
        let mut entries = self.environment.entries(local.filter_map(|it| it.0.into_string().ok()));
        entries.extend(threads.map(|threads| format!("{name}={threads}")));
        entries
    }

    /// Returns the number of ranks, or `None` if it follows from the placement.
    fn ranks(&self, policy: &RankPolicy, listed: &[HostSpec]) -> CliResult<Option<u32>> {
        match self.placement.ranks {
            Some(ranks) => Ok(Some(ranks)),
            None if policy.implies_ranks(listed) => Ok(None),
            None if self.mpiexec => Ok(Some(1)),
            None => Err(CliError::usage(
                "missing number of ranks: specify -n, or a placement such as -N 2 or --hosts n1:4",
            )),
        }
    }

    fn has_checkpoints(&self) -> bool {
        self.checkpoint || self.checkpoint_anywhere || self.checkpoint_every.is_some()
    }

    fn writes_in_place(&self) -> bool {
        self.in_place || self.mpiexec && self.save.is_none()
    }

    fn returns_files(&self) -> bool {
        self.writes_in_place() || self.save.is_some()
    }

    fn time_limit(&self) -> Duration {
        self.timeout.unwrap_or(MAX_DEADLINE)
    }

    /// Returns the program and its arguments.
    fn program(&self) -> CliResult<(&str, &[String])> {
        let command = match &self.command[..] {
            [dashes, rest @ ..] if dashes == "--" => rest,
            all => all,
        };
        let missing = || CliError::usage("missing program: expected USER/NAME or a module file");
        let (program, args) = command.split_first().ok_or_else(missing)?;
        if program.starts_with('-') {
            let message = format!("unknown mpirun option {program}; see faasm mpirun --help");
            return Err(CliError::usage(message));
        }
        match args {
            [dashes, rest @ ..] if dashes == "--" && !self.mpiexec => Ok((program, rest)),
            all => Ok((program, all)),
        }
    }
}

/// Runs a job and returns its exit code.
pub fn run(globals: &GlobalArgs, args: &MpirunArgs) -> CliResult<u8> {
    if let Some(directory) = &args.wdir {
        std::env::set_current_dir(directory).map_err(file_error(directory))?;
    }
    if args.mpiexec {
        if args.command.is_empty() {
            out::note("mpirun: no program was specified");
            return Ok(MPIEXEC_USAGE);
        }
        let (program, program_args) = args.program()?;
        if args.placement.ranks.unwrap_or(1) == 1 && mpiexec::is_script(program) {
            return Err(mpiexec::exec_script(program, program_args));
        }
        if program_args.iter().any(|word| word == ":") {
            out::note("mpirun: running several programs separated by \":\" is not supported");
            return Ok(MPIEXEC_USAGE);
        }
    }
    run_job(globals, args)
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| out::note(format_args!("faasm: warning: {warning}")));
}

/// Places the ranks. This queries the cluster only if the policy depends on its nodes.
fn place(
    client: &ClusterClient,
    function: &FunctionKey,
    policy: &RankPolicy,
    ranks: Option<u32>,
    listed: &[HostSpec],
) -> CliResult<JobPlacement> {
    if let Some(placement) = ranks.and_then(|ranks| policy.delegate(ranks, listed)) {
        return Ok(placement);
    }
    let available = available_nodes(client, function)?;
    let placement = policy.place(ranks, listed, &available).map_err(CliError::usage)?;
    warn(&placement.warnings);
    Ok(placement)
}

/// Returns the nodes that can run a function, the least busy first.
fn available_nodes(
    client: &ClusterClient,
    function: &FunctionKey,
) -> CliResult<Vec<AvailableNode>> {
    let pin = client.function(function)?.pin;
    let mut nodes = client.node_usage::<ClusterUsageView>()?.nodes;
    nodes.retain(|NodeUsageView { member, .. }| {
        let is_up = member.session.is_some() && member.connected && !member.draining;
        is_up && (pin.is_empty() || pin.contains(&member.node))
    });
    // A node that was too slow to report its usage counts as busy, with one core.
    nodes.sort_by_key(|view| view.usage.as_ref().map_or(u32::MAX, |usage| usage.running));
    let available = |view: NodeUsageView| {
        let node = view.member.node.parse().map_err(CliError::local)?;
        let workers = view.resources.and_then(|resources| u32::try_from(resources.cores).ok());
        let cores = workers.or(view.usage.map(|usage| usage.cores)).unwrap_or(1);
        Ok(AvailableNode { node, cores })
    };
    nodes.into_iter().map(available).collect()
}

fn run_job(globals: &GlobalArgs, args: &MpirunArgs) -> CliResult<u8> {
    let (program, program_args) = args.program()?;
    let (program, program_args) = program::without_interpreter(program, program_args)?;
    let policy = args.placement.policy().map_err(CliError::usage)?;
    warn(&policy.warnings);
    let local_node =
        || ClusterClient::find(globals)?.nodes()?.answered_by.parse().map_err(CliError::local);
    let entries = hosts::entries(&args.placement.hosts, local_node)?;
    let listed = hosts::resolve(&entries, args.placement.hostfile.as_deref())?;
    let ranks = args.ranks(&policy, &listed)?;
    program::check(globals, program)?;
    let client = ClusterClient::find(globals)?;
    let client = Arc::new(if args.has_checkpoints() { client.with_all_nodes() } else { client });
    let stdin = MpirunStdin::open(args.stdin.as_deref())?;
    let JobProgram { function, serial_warning } = program::resolve(&client, program)?;
    let placement = place(&client, &function, &policy, ranks, &listed)?;
    if placement.ranks > 1 {
        warn(serial_warning.as_slice());
    }
    let mut named = args.files.clone();
    if args.mpiexec {
        named.extend(mpiexec::named_paths(program_args));
    }
    let mut workdir = JobWorkdir::current(program_args, &named)?;
    let paths = InputSelection {
        named: &named,
        include_workdir: args.include_workdir || args.mpiexec,
        returns_files: args.returns_files(),
    };
    let packing = Progress::step("collecting input files");
    let input =
        bundle::pack_input(&args.variables(&policy), (&paths, &mut workdir), stdin.initial)?;
    drop(packing);
    args.profile.around(&client.clone(), (&function, None), OnInterrupt::Return, |trace| {
        let options = MpiOptions {
            ranks: placement.ranks,
            map_by: placement.map_by,
            hosts: &placement.hosts,
            tag_output: args.tag_output,
            has_more_stdin: stdin.rest.is_some(),
            retries: args.retries,
            timeout: args.time_limit(),
            trace,
            args: program_args,
        };
        let (call, stream) = if args.has_checkpoints() {
            let checkpoints = (args.checkpoint_every, args.checkpoint_anywhere);
            let call = client.submit_job(&function, &options, checkpoints, &input.bytes)?.call;
            out::note(format_args!("faasm: submitted job {call}"));
            (call, None)
        } else {
            let CallStream { call, body } = client.start_job(&function, &options, &input.bytes)?;
            (call, Some(body))
        };
        drop(input.bytes);
        let (stdin, has_lazy_inputs) = (stdin.rest, !input.lazy_files.is_empty());
        lazy_upload::spawn_uploader(client.clone(), call.clone(), input.lazy_files);
        supervise(
            globals,
            args,
            StartedJob { client, call, stream, stdin, has_lazy_inputs, workdir },
        )
    })
}

struct StartedJob {
    client: Arc<ClusterClient>,
    call: String,
    /// The output of a job without checkpoints, which is cancelled if this is closed.
    stream: Option<BodyReader<'static>>,
    stdin: Option<StdinRemainder>,
    has_lazy_inputs: bool,
    workdir: JobWorkdir,
}

/// Exchanges stdin, output and files with a job until it completes, and returns its exit code.
fn supervise(globals: &GlobalArgs, args: &MpirunArgs, job: StartedJob) -> CliResult<u8> {
    let StartedJob { client, call, stream, stdin, has_lazy_inputs, workdir } = job;
    let has_checkpoints = args.has_checkpoints();
    let stdin_hint = if stdin.is_some() { ", and add --stdin if it reads more input" } else { "" };
    let (updates, history) = watch::channel(CheckpointsView::default());
    let history = has_checkpoints.then_some(history);
    let signals = TerminationSignal::watch(client.clone(), call.clone(), history.clone())?;
    if let Some(stdin) = stdin {
        let (client, call) = (client.clone(), call.clone());
        match history {
            Some(history) => StdinReplay { client, call, history }.spawn(stdin),
            None => stdin.spawn_forwarder(client, call),
        }
    }
    let workdir = Arc::new(Mutex::new(workdir));
    let live = args.writes_in_place().then(|| {
        let (client, call) = (client.clone(), call.clone());
        WorkdirSync::start(client, call, workdir.clone(), signals.clone(), has_checkpoints)
    });
    // Retrieve the files even if printing fails.
    let printed = match stream {
        Some(body) => {
            let mut waiting = Some(follow::show_progress(&client, &call));
            follow::print(body, |chunk| {
                drop(waiting.take());
                out::try_write(chunk)
            })
        }
        None => {
            JobAttachment::new(&client, &call, updates).with_lazy_inputs(has_lazy_inputs).follow()
        }
    };
    match printed {
        Ok(PrintOutcome::Interrupted) => out::note(format_args!(
            "faasm: lost the connection to the node that launched the job; waiting for the \
             job's final status"
        )),
        Ok(PrintOutcome::StdoutClosed) if has_checkpoints => {
            // Ctrl-C also terminates the rest of a pipeline, and still has to cancel the job.
            if client.call(&call)?.phase != "done" && signals.exit_code().is_none() {
                live.into_iter().for_each(WorkdirSync::finish);
                out::note(format_args!(
                    "faasm: detached; continue with `faasm resume {call}`{stdin_hint}"
                ));
                return Ok(0);
            }
        }
        // As with SIGPIPE, a closed stdout terminates the job.
        Ok(PrintOutcome::StdoutClosed) => signals::cancel(&client, &call),
        Ok(PrintOutcome::Complete) | Err(_) => {}
    }
    let max_outage = if has_checkpoints { MAX_RESULT_OUTAGE } else { Duration::ZERO };
    let record = retry_during_outage(max_outage, || follow::final_record(&client, &call))?;
    if globals.json {
        out::json(&record)?;
    }
    let has_reached_limit = record.error.as_ref().is_some_and(stack::has_reached_limit);
    if has_reached_limit || args.get_stack_traces && record.result != Some(0) {
        stack::print_final_stacks(&client, &call, false);
    }
    live.into_iter().for_each(WorkdirSync::finish);
    let has_all_files = has_checkpoints && record.result.is_some();
    if !has_all_files && record.job.as_ref().is_none_or(|job| job.epoch > 0) {
        // The files of an earlier attempt are missing from the output, although no rank removed
        // them.
        workdir.lock().keep_downloaded();
    }
    let retrieved = if args.returns_files() {
        let workdir = workdir.lock();
        let save = args.save.as_deref();
        let files = FileRetrieval { client: &client, record: &record, workdir: &workdir, save };
        let retrieved = retry_during_outage(max_outage, || files.run());
        let has_results = has_all_files || (has_checkpoints && record.output_bytes > 0);
        // A checkpoint needs the cluster's copy.
        let is_kept =
            record.checkpoints.as_ref().is_some_and(|it| it.kept || it.continued_by.is_some());
        if has_results && retrieved.is_ok() && !is_kept {
            files.free_cluster_copy();
        }
        retrieved.map_err(|error| files.explain(error))
    } else {
        job_output::print_download_hint(&record);
        Ok(())
    };
    out::checkpoints::kept_notice(&record).into_iter().for_each(out::note);
    let result = match (record.result, record.error) {
        (Some(result), _) => Ok(result),
        (None, _) if printed == Ok(PrintOutcome::StdoutClosed) && !has_checkpoints => Ok(0),
        (None, error) => Err(follow::no_result_error("job", call, error)),
    };
    let missing = match (printed, retrieved) {
        (Err(output), Err(files)) => Err(output.with_note(&files.message)),
        (printed, retrieved) => printed.and(retrieved),
    };
    match (result, signals.exit_code()) {
        // A successful job still fails the command if output or files are missing.
        (Ok(0), None) => missing.map(|()| 0),
        (result, code) => {
            if let Err(missing) = missing {
                out::note(format_args!("faasm: error: {missing}"));
            }
            code.map_or(result, Ok)
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct MpirunLine {
        #[command(flatten)]
        args: MpirunArgs,
    }

    fn parse(line: &[&str]) -> Result<MpirunArgs, clap::Error> {
        MpirunLine::try_parse_from([&["mpirun"], line].concat()).map(|line| line.args)
    }

    #[test]
    fn what_follows_the_program_is_passed_to_it() {
        let given = |line: &[&str]| parse(line).unwrap().program().unwrap().1.join(" ");
        let set = parse(&["-c", "2", "-x", "A=1", "-x", "B", "a/b", "-x", "c"]).unwrap();
        assert_eq!(set.time_limit(), MAX_DEADLINE);
        assert_eq!(set.placement.ranks, Some(2));
        assert_eq!(set.environment.entries(std::iter::empty()), ["A=1", "B"]);
        assert_eq!(given(&["--mpiexec", "a/b", "--", "-s"]), "-- -s");
        assert_eq!(given(&["--np", "2", "./b", "-s", "30"]), "-s 30");
        let own = "-n 9 -- --help";
        assert_eq!(given(&["-n", "2", "a/b", "--", "-n", "9", "--", "--help"]), own);
        assert_eq!(given(&["-n", "2", "--", "a/b", "--", "-n", "9", "--", "--help"]), own);
    }

    #[test]
    fn options_may_follow_the_program_before_a_double_dash() {
        let reordered = |line: &[&str]| {
            let words: Vec<OsString> = ["mpirun"].iter().chain(line).map(OsString::from).collect();
            parse(line).unwrap().reordered(&words)
        };
        let expected = ["mpirun", "-n", "2", "--timeout", "5s", "a/b", "--", "-x", "--", "1"];
        let line = ["-n", "2", "a/b", "--timeout", "5s", "--", "-x", "--", "1"];
        assert_eq!(reordered(&line), Some(expected.map(OsString::from).to_vec()));
        for line in [
            &["-n", "2", "a/b"][..],
            &["-n", "2", "a/b", "-s", "30"],
            &["-n", "2", "a/b", "--", "-s", "--", "30"],
            &["-n", "2", "--", "a/b", "-s", "--", "30"],
        ] {
            assert_eq!(reordered(line), None, "{line:?}");
        }
    }

    #[test]
    fn the_number_of_ranks_is_required_unless_the_options_imply_it() {
        let ranks = |line: &[&str]| {
            let args = parse(line).unwrap();
            args.ranks(&args.placement.policy().unwrap(), &[]).ok()
        };
        assert_eq!(ranks(&["a/b"]), None);
        assert_eq!(ranks(&["-N", "2", "a/b"]), Some(None));
        assert_eq!(ranks(&["--mpiexec", "a/b"]), Some(Some(1)));
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for line in [
            &["-n", "2"][..],
            &["-n", "x", "a/b"],
            &["-n", "2", "--hosts", "n0:x", "a/b"],
            &["-n", "2", "--ppn", "0", "a/b"],
            &["-n", "2", "-x"],
        ] {
            assert!(parse(line).is_err(), "{line:?} should be rejected");
        }
        for line in
            [&["-n", "2", "--bogus", "a/b"][..], &["-n", "2", "-q", "a/b"], &["-n", "2", "--"]]
        {
            let parsed = parse(line);
            assert!(
                parsed.is_err() || parsed.is_ok_and(|args| args.program().is_err()),
                "{line:?}"
            );
        }
    }
}
