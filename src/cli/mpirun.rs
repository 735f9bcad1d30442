//! `faasm mpirun`: packs a job's input, starts the job, streams its output and retrieves its files.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use parking_lot::Mutex;

use super::bundle::InputSelection;
use super::client::{CallStream, ClusterClient, MpiOptions};
use super::exit::{CliError, CliResult};
use super::follow::{self, PrintOutcome};
use super::hosts::{self, HostEntry};
use super::invoke::timeout;
use super::live_sync::WorkdirSync;
use super::progress::Progress;
use super::signals::{self, TerminationSignal};
use super::stdin::MpirunStdin;
use super::upload::flags::thread_count_parser;
use super::workdir::JobWorkdir;
use super::{GlobalArgs, bundle, job_output, lazy_upload, out, program};
use crate::api::calls::CallView;
use crate::calls::MAX_DEADLINE;
use crate::jobs::RankMapping;
use crate::plural::counted;
use crate::wire::function::FunctionSettings;

/// Arguments of `faasm mpirun`.
#[derive(Debug, Args)]
#[command(after_help = "\
The output of the ranks is streamed to stdout, one complete line at a time. Stdin is forwarded to
rank 0 while the job runs.

The exit code is 0 if all ranks exit with 0. Otherwise it is the code of the first rank that failed,
or the code passed to MPI_Abort. It is 125 if output files could not be retrieved. If this command
exits early, the job is cancelled; on SIGINT, SIGTERM or SIGHUP, its files are retrieved first.

Use --in-place or --save to download the files that the ranks wrote. Otherwise they stay on the
cluster for 10 minutes, and a message on stderr says how to download them.

Examples:
  faasm mpirun -n 8 ./jacobi.wasm 1024 400
  faasm mpirun -n 8 alice/jacobi
  faasm mpirun -n 8 --map-by node --tag-output -x DEBUG=1 alice/jacobi -- 1024 400
  faasm mpirun -n 4 --file in.lj --file pots --save results ./md.wasm -i in.lj
  faasm mpirun -n 6 --hosts n1,n2:4 --stdin input.txt alice/solver")]
pub struct MpirunArgs {
    /// Number of ranks.
    #[arg(short = 'n', short_alias = 'c', long = "np", value_name = "N")]
    ranks: u32,
    /// How to assign ranks to nodes: `slot` fills one node after another, `node` is round-robin.
    #[arg(long, value_name = "POLICY")]
    map_by: Option<RankMapping>,
    /// Use only these nodes, in this order. n2:4, or n2 listed 4 times, allows at most 4 ranks on
    /// n2.
    #[arg(short = 'H', long, alias = "host", value_name = "HOSTS", value_delimiter = ',')]
    hosts: Vec<HostEntry>,
    /// File that lists one node per line: n2, n2:4 or n2 slots=4.
    #[arg(long, alias = "machinefile", value_name = "FILE")]
    hostfile: Option<PathBuf>,
    /// Prefix each line of output with its rank.
    #[arg(long)]
    tag_output: bool,
    /// Time limit for the job, including the wait for capacity [default: one day].
    #[arg(long, value_name = "TIME", value_parser = timeout)]
    timeout: Option<Duration>,
    /// File that rank 0 reads as stdin; with -, read all of stdin before starting the job.
    #[arg(long, value_name = "FILE")]
    stdin: Option<PathBuf>,
    /// File or directory that every rank can read at the same path. Can be repeated.
    #[arg(long = "file", value_name = "PATH")]
    files: Vec<PathBuf>,
    /// Make the whole working directory visible to the ranks, except for hidden directories.
    #[arg(long = "folder")]
    include_workdir: bool,
    /// Set an environment variable for all ranks; NAME alone forwards its local value, if set. Can
    /// be repeated.
    #[arg(short = 'x', value_name = "NAME[=VALUE]")]
    environment: Vec<String>,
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
    /// Accepted for compatibility; running more ranks than cores is always allowed.
    #[arg(long, hide = true)]
    oversubscribe: bool,
    /// Accepted for compatibility.
    #[arg(long, hide = true)]
    allow_run_as_root: bool,
    /// The function as USER/NAME, or a module file, which is uploaded if necessary, followed by the
    /// arguments for `main`. If the arguments contain --, those before it are options of mpirun.
    #[arg(
        required = true,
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
    fn variables(&self) -> Vec<String> {
        let name = FunctionSettings::THREADS_VARIABLE;
        let threads = self.threads.map(|threads| format!("{name}={threads}"));
        self.environment.iter().cloned().chain(threads).collect()
    }

    fn time_limit(&self) -> Duration {
        self.timeout.unwrap_or(MAX_DEADLINE).min(MAX_DEADLINE)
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
            [dashes, rest @ ..] if dashes == "--" => Ok((program, rest)),
            all => Ok((program, all)),
        }
    }
}

/// Runs a job and returns its exit code.
pub fn run(globals: &GlobalArgs, args: &MpirunArgs) -> CliResult<u8> {
    let (program, program_args) = args.program()?;
    let hosts = hosts::resolve(&args.hosts, args.hostfile.as_deref())?;
    program::check(program)?;
    let client = Arc::new(ClusterClient::find(globals)?);
    let stdin = MpirunStdin::open(args.stdin.as_deref())?;
    let function = program::function(&client, program)?;
    let mut workdir = JobWorkdir::current(program_args, &args.files)?;
    let returns_files = args.in_place || args.save.is_some();
    let paths =
        InputSelection { named: &args.files, include_workdir: args.include_workdir, returns_files };
    let packing = Progress::step("collecting input files");
    let input = bundle::pack_input(&args.variables(), (&paths, &mut workdir), stdin.initial)?;
    drop(packing);
    let options = MpiOptions {
        ranks: args.ranks,
        map_by: args.map_by,
        hosts: &hosts,
        tag_output: args.tag_output,
        has_more_stdin: stdin.rest.is_some(),
        timeout: args.time_limit(),
        args: program_args,
    };
    let CallStream { call, body } = client.start_job(&function, &options, &input.bytes)?;
    drop(input.bytes);
    let signals = TerminationSignal::watch(client.clone(), call.clone())?;
    if let Some(rest) = stdin.rest {
        rest.spawn_forwarder(client.clone(), call.clone());
    }
    lazy_upload::spawn_uploader(client.clone(), call.clone(), input.lazy_files);
    let workdir = Arc::new(Mutex::new(workdir));
    let live = args.in_place.then(|| {
        WorkdirSync::start(client.clone(), call.clone(), workdir.clone(), signals.clone())
    });
    let mut waiting = Some(follow::show_progress(&client, &call));
    // Retrieve the files even if printing fails.
    let printed = follow::print(body, |chunk| {
        drop(waiting.take());
        out::try_write(chunk)
    });
    drop(waiting);
    match printed {
        Ok(PrintOutcome::Interrupted) => out::note(format_args!(
            "faasm: lost the connection to the node that launched the job; waiting for the \
             job's final status"
        )),
        // As with SIGPIPE, a closed stdout terminates the job.
        Ok(PrintOutcome::StdoutClosed) => signals::cancel(&client, &call),
        Ok(PrintOutcome::Complete) | Err(_) => {}
    }
    let record = follow::final_record(&client, &call)?;
    if globals.json {
        out::json(&record)?;
    }
    live.into_iter().for_each(WorkdirSync::finish);
    if record.job.as_ref().is_none_or(|job| job.epoch > 0) {
        // The files of an earlier attempt are missing from the output, although no rank removed
        // them.
        workdir.lock().keep_downloaded();
    }
    let retrieved = retrieve_files(&client, &record, args, &workdir.lock());
    let result = match (record.result, record.error) {
        (Some(result), _) => Ok(result),
        (None, _) if printed == Ok(PrintOutcome::StdoutClosed) => Ok(0),
        (None, error) => Err(follow::no_result_error("job", call, error)),
    };
    let missing = printed.map(|_| ()).and(retrieved);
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

/// Retrieves the job's output files, whatever its outcome.
fn retrieve_files(
    client: &ClusterClient,
    record: &CallView,
    args: &MpirunArgs,
    workdir: &JobWorkdir,
) -> CliResult<()> {
    if !(args.in_place || args.save.is_some()) {
        job_output::print_download_hint(record);
        return Ok(());
    }
    let download = |from: &Path, to: &Path| job_output::download(client, &record.call, from, to);
    if record.output_bytes == 0 {
        // If the job failed, its files may have been lost, so keep those already downloaded.
        let is_unchanged = args.save.is_none() && record.result.is_some();
        return if is_unchanged { workdir.apply_output(Vec::new(), &download) } else { Ok(()) };
    }
    let output = client.call_output(&record.call, record.result.is_none()).map_err(|error| {
        CliError { message: format!("failed to retrieve the job's output files: {error}"), ..error }
    })?;
    if let Some(directory) = &args.save {
        let fetch = |name: &str, to: &Path| download(&workdir.absolute_path(name), to);
        let count = bundle::save(output, directory, &fetch)?;
        if count > 0 {
            let files = counted(count, "file");
            out::note(format_args!("faasm: saved {files} to {}", directory.display()));
        }
        return Ok(());
    }
    workdir.apply_output(output, &download)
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
        assert_eq!((set.ranks, set.environment), (2, vec!["A=1".to_owned(), "B".to_owned()]));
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
    fn invalid_arguments_are_rejected() {
        for line in [
            &["a/b"][..],
            &["-n", "x", "a/b"],
            &["-n", "2", "--hosts", "n0:x", "a/b"],
            &["-n", "2", "--map-by", "core", "a/b"],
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
