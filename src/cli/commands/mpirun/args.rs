//! The command line of `faasm mpirun`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use faasm_calls::MAX_DEADLINE;
use faasm_jobs::HostSpec;
use faasm_wire::function::FunctionSettings;

use super::environment::RankEnvironmentArgs;
use super::policy::{RankPlacementArgs, RankPolicy};
use super::queue::JobQueueArgs;
use crate::client::JobCheckpointing;
use crate::commands::inspect::recording::ProfileFlag;
use crate::exit::{CliError, CliResult};
use crate::function::flags::thread_count_parser;
use crate::input::values::job_timeout;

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
cluster for 10 minutes, or for a day with checkpoints or --detach. A message says how to get them.

A job starts at once, even on cores that other jobs use. With --queue or --memory-per-rank it waits for
its turn, and `faasm ps` says why. After --detach, `faasm logs` and `faasm output --save` get its results.

The options of Open MPI and MPICH are accepted as well, such as -np, -ppn, -pernode and -genv.

Examples:
  faasm mpirun -n 8 ./jacobi.wasm 1024 400
  faasm mpirun -n 8 alice/jacobi
  faasm mpirun -n 4 script.py
  faasm mpirun -n 8 --checkpoint-every 60s --retries 3 ./solver
  faasm mpirun -n 8 --memory-per-rank 2GiB --timeout 3h --detach ./solver
  faasm mpirun -n 8 --map-by node --tag-output -x DEBUG=1 alice/jacobi -- 1024 400
  faasm mpirun --map-by ppr:2:node:PE=4 ./hybrid.wasm
  faasm mpirun -n 4 --file in.lj --file pots --save results ./md.wasm -i in.lj
  faasm mpirun -n 6 --hosts n1,n2:4 --stdin input.txt alice/solver")]
pub struct MpirunArgs {
    #[command(flatten)]
    pub(super) placement: RankPlacementArgs,
    #[command(flatten)]
    pub(super) queue: JobQueueArgs,
    /// Submit the job durably, print its id and return. It survives a restart of the cluster while it
    /// waits.
    #[arg(long, conflicts_with_all = ["save", "in_place", "profile", "get_stack_traces"])]
    pub(super) detach: bool,
    /// Prefix each line of output with its rank.
    #[arg(long)]
    pub(super) tag_output: bool,
    /// Time limit for the job, not counting its time in the queue; at most 365d [default: one day].
    #[arg(long, value_name = "TIME", value_parser = job_timeout)]
    pub(super) timeout: Option<Duration>,
    /// Print where each rank was if the job fails or is cancelled. A timeout always does.
    #[arg(long)]
    pub(super) get_stack_traces: bool,
    #[command(flatten)]
    pub(super) profile: ProfileFlag,
    /// Save the job at this interval, so that it continues after the loss of a node. Implies
    /// --checkpoint.
    #[arg(long, value_name = "TIME", value_parser = job_timeout)]
    pub(super) checkpoint_every: Option<Duration>,
    /// Allow the job to be suspended, and to move when a node drains.
    #[arg(long)]
    pub(super) checkpoint: bool,
    /// Also save ranks that compute for long, sleep, or wait in a collective. This slows the program
    /// down, and every collective then waits for all ranks. Implies --checkpoint.
    #[arg(long)]
    pub(super) checkpoint_anywhere: bool,
    /// How often to restart the job after the loss of a node [default: the function's setting, and
    /// at least 3 with checkpoints].
    #[arg(long, value_name = "N")]
    pub(super) retries: Option<u32>,
    /// File that rank 0 reads as stdin; with -, read all of stdin before starting the job.
    #[arg(long, value_name = "FILE")]
    pub(super) stdin: Option<PathBuf>,
    /// File or directory that every rank can read at the same path. Can be repeated.
    #[arg(long = "file", value_name = "PATH")]
    pub(super) files: Vec<PathBuf>,
    /// Make the whole working directory visible to the ranks, except for hidden directories.
    #[arg(long = "folder")]
    pub(super) include_workdir: bool,
    /// Change to this directory first.
    #[arg(long, value_name = "DIR")]
    pub(super) wdir: Option<PathBuf>,
    #[command(flatten)]
    pub(super) environment: RankEnvironmentArgs,
    /// Maximum number of concurrent threads per rank [default: the rank's share of its node's
    /// cores, or 1 in the queue].
    #[arg(long, value_name = "N", value_parser = thread_count_parser())]
    pub(super) threads: Option<u32>,
    /// Download the files that the ranks wrote to this directory.
    #[arg(long, value_name = "DIR")]
    pub(super) save: Option<PathBuf>,
    /// Apply the files that the ranks write or remove to the working directory, and to paths
    /// outside it that the command line mentions.
    #[arg(long, conflicts_with = "save")]
    pub(super) in_place: bool,
    /// Behave as the SDK's `mpirun`: share the working directory and the paths that the arguments
    /// name, default to one rank, and pass everything after the program to it.
    #[arg(long, hide = true)]
    pub(super) mpiexec: bool,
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
    pub(super) command: Vec<String>,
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
    pub(super) fn variables(&self, policy: &RankPolicy) -> Vec<String> {
        let name = FunctionSettings::THREADS_VARIABLE;
        let threads = self.threads.or(policy.cores_per_rank);
        // A variable that is not UTF-8 is an error only if it is requested by name.
        let local = std::env::vars_os().filter(|(_, value)| value.to_str().is_some());
        let mut entries = self.environment.entries(local.filter_map(|it| it.0.into_string().ok()));
        entries.extend(threads.map(|threads| format!("{name}={threads}")));
        entries
    }

    /// Returns the number of ranks, or `None` if it follows from the placement.
    pub(super) fn ranks(&self, policy: &RankPolicy, listed: &[HostSpec]) -> CliResult<Option<u32>> {
        match self.placement.ranks {
            Some(ranks) => Ok(Some(ranks)),
            None if policy.implies_ranks(listed) => Ok(None),
            None if self.mpiexec => Ok(Some(1)),
            None => Err(CliError::usage(
                "missing number of ranks: specify -n, or a placement such as -N 2 or --hosts n1:4",
            )),
        }
    }

    pub(super) fn has_checkpoints(&self) -> bool {
        self.checkpoint || self.checkpoint_anywhere || self.checkpoint_every.is_some()
    }

    pub(super) fn checkpoints(&self) -> Option<JobCheckpointing> {
        let (every, is_anywhere) = (self.checkpoint_every, self.checkpoint_anywhere);
        self.has_checkpoints().then_some(JobCheckpointing { every, is_anywhere })
    }

    pub(super) fn writes_in_place(&self) -> bool {
        self.in_place || self.mpiexec && self.save.is_none()
    }

    pub(super) fn returns_files(&self) -> bool {
        self.writes_in_place() || self.save.is_some()
    }

    pub(super) fn time_limit(&self) -> Duration {
        self.timeout.unwrap_or(MAX_DEADLINE)
    }

    /// Returns the program and its arguments.
    pub(super) fn program(&self) -> CliResult<(&str, &[String])> {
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
