//! `faasm mpirun`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use parking_lot::Mutex;

use super::bundle::GivenPaths;
use super::client::{CallStream, ClusterClient, MpiOptions};
use super::exit::{CliError, ExitCodes};
use super::folder::Folder;
use super::follow::{self, PrintEnd};
use super::hosts::{self, NamedHost};
use super::invoke::timeout;
use super::live::LiveFolder;
use super::progress::Progress;
use super::stdin::JobInput;
use super::stopped::{self, Stopped};
use super::upload::flags::thread_count;
use super::{GlobalArgs, bundle, late, left, out, program};
use crate::api::calls::{CallView, ErrorView};
use crate::calls::MAX_DEADLINE;
use crate::jobs::RankMapping;
use crate::wire::function::FunctionSettings;

/// Arguments of `faasm mpirun`.
#[derive(Debug, Args)]
#[command(after_help = "\
What the ranks write goes to stdout as it comes, whole lines of one rank. What comes on stdin goes to
rank 0, also while the job runs.
The exit code is the job's: 0 when all ranks ended with 0, else that of the first that did not, or
the code of MPI_Abort; 125 when files that the ranks wrote did not come back. When this command ends
before the job, so does the job; by SIGINT, SIGTERM or SIGHUP what it wrote comes back first.
Files that the ranks wrote come back with --in-place or --save. Without them they stay on the cluster
for 10 minutes, and a line on stderr says how many and how to get them.

Examples:
  faasm mpirun -n 8 ./jacobi.wasm 1024 400
  faasm mpirun -n 8 alice/jacobi
  faasm mpirun -n 8 --map-by node --tag-output -x DEBUG=1 alice/jacobi -- 1024 400
  faasm mpirun -n 4 --file in.lj --file pots --save results ./md.wasm -i in.lj
  faasm mpirun -n 6 --hosts n1,n2:4 --stdin input.txt alice/solver")]
pub struct MpirunArgs {
    /// How many ranks.
    #[arg(short = 'n', short_alias = 'c', long = "np", value_name = "N")]
    ranks: u32,
    /// How ranks are laid out on nodes: slot fills one node after the other, node goes round.
    #[arg(long, value_name = "HOW")]
    map_by: Option<RankMapping>,
    /// The only nodes, in this order; n2:4 takes at most 4 ranks, as does n2 that is named 4 times.
    #[arg(short = 'H', long, alias = "host", value_name = "HOSTS", value_delimiter = ',')]
    hosts: Vec<NamedHost>,
    /// A file that names the nodes, a line each: n2, n2:4 or n2 slots=4.
    #[arg(long, alias = "machinefile", value_name = "FILE")]
    hostfile: Option<PathBuf>,
    /// Name the rank before each line that it writes.
    #[arg(long)]
    tag_output: bool,
    /// Longest time that the job may take, the wait for room included; a day if it is not said.
    #[arg(long, value_name = "TIME", value_parser = timeout)]
    timeout: Option<Duration>,
    /// A file that rank 0 reads as stdin; - waits for the end of stdin itself before the job begins.
    #[arg(long, value_name = "FILE")]
    stdin: Option<PathBuf>,
    /// A file or a folder that every rank finds by this path in its working directory; any number.
    #[arg(long = "file", value_name = "PATH")]
    files: Vec<PathBuf>,
    /// Let the ranks see all files of this folder, but for those in hidden folders.
    #[arg(long)]
    folder: bool,
    /// A variable of the environment of all ranks; NAME alone has the value that it has here, if it has
    /// one. Any number.
    #[arg(short = 'x', value_name = "NAME[=VALUE]")]
    environment: Vec<String>,
    /// How many threads each rank may run at once; without this its share of its node's cores.
    #[arg(long, value_name = "N", value_parser = thread_count())]
    threads: Option<u32>,
    /// Where to put the files that the ranks wrote.
    #[arg(long, value_name = "FOLDER")]
    save: Option<PathBuf>,
    /// Put the files that ranks wrote where they belong on this machine, and remove those that they
    /// removed: in this folder, and outside of it where the command line names them.
    #[arg(long, conflicts_with = "save")]
    in_place: bool,
    /// Taken for the sake of scripts: more ranks than cores need no leave.
    #[arg(long, hide = true)]
    oversubscribe: bool,
    /// Taken for the sake of scripts.
    #[arg(long, hide = true)]
    allow_run_as_root: bool,
    /// The function, as USER/NAME, or a module's file, which is uploaded first, if it is not yet; and
    /// what `main` is given after its name. All that comes after the program is its own; where there
    /// is a -- among it, what is between the program and that are options of mpirun.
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
    /// The words of a command line whose options stand between the program and a `--`, with those
    /// before the program; `None` if there are none.
    pub fn reordered(&self, words: &[OsString]) -> Option<Vec<OsString>> {
        let options = self.command.iter().skip(1).position(|word| word == "--")?;
        let (before, command) =
            words.split_at_checked(words.len().checked_sub(self.command.len())?)?;
        let (program, rest) = command.split_first()?;
        let (options, own) = rest.split_at_checked(options)?;
        if options.is_empty() || program == "--" || before.last().is_some_and(|word| word == "--") {
            return None;
        }
        Some([before, options, std::slice::from_ref(program), own].concat())
    }

    /// What the job says to the environment of its ranks.
    fn variables(&self) -> Vec<String> {
        let name = FunctionSettings::THREADS_VARIABLE;
        let threads = self.threads.map(|threads| format!("{name}={threads}"));
        self.environment.iter().cloned().chain(threads).collect()
    }

    /// How long the job may take.
    fn limit(&self) -> Duration {
        self.timeout.unwrap_or(MAX_DEADLINE).min(MAX_DEADLINE)
    }

    /// The program, and what it is given.
    fn program(&self) -> Result<(&str, &[String]), CliError> {
        let command = match &self.command[..] {
            [dashes, rest @ ..] if dashes == "--" => rest,
            all => all,
        };
        let Some((program, args)) = command.split_first() else {
            return Err(CliError::new(
                ExitCodes::Usage,
                "a program is missing: USER/NAME, or a file",
            ));
        };
        if program.starts_with('-') {
            let message = format!("{program} is no option of mpirun: see faasm mpirun --help");
            return Err(CliError::new(ExitCodes::Usage, message));
        }
        match args {
            [dashes, rest @ ..] if dashes == "--" => Ok((program, rest)),
            all => Ok((program, all)),
        }
    }
}

/// Runs a job; gives its result, for the exit code.
pub fn run(globals: &GlobalArgs, args: &MpirunArgs) -> Result<u8, CliError> {
    let (program, given) = args.program()?;
    let hosts = hosts::hosts(&args.hosts, args.hostfile.as_deref())?;
    program::check(program)?;
    let client = Arc::new(ClusterClient::find(globals)?);
    let stdin = JobInput::of(args.stdin.as_deref())?;
    let function = program::function(&client, program)?;
    let mut folder = Folder::here(given, &args.files)?;
    let comes_back = args.in_place || args.save.is_some();
    let paths = GivenPaths { named: &args.files, is_all: args.folder, comes_back };
    let packing = Progress::step("collecting the files of the job");
    let input = bundle::input(&args.variables(), (&paths, &mut folder), stdin.begun)?;
    drop(packing);
    let options = MpiOptions {
        ranks: args.ranks,
        map_by: args.map_by,
        hosts: &hosts,
        tag_output: args.tag_output,
        has_more_stdin: stdin.rest.is_some(),
        timeout: args.limit(),
        args: given,
    };
    let CallStream { call, body } = client.start_job(&function, &options, &input.bytes)?;
    drop(input.bytes);
    let stopped = Stopped::watch(client.clone(), call.clone())?;
    if let Some(rest) = stdin.rest {
        rest.follow(client.clone(), call.clone());
    }
    late::follow(client.clone(), call.clone(), input.late);
    let folder = Arc::new(Mutex::new(folder));
    let live = args
        .in_place
        .then(|| LiveFolder::follow(client.clone(), call.clone(), folder.clone(), stopped.clone()));
    let mut waiting = Some(follow::waiting(&client, &call));
    // What cannot be printed is no reason to lose files.
    let printed = follow::print(body, |piece| {
        drop(waiting.take());
        out::are_read(piece)
    });
    drop(waiting);
    match printed {
        Ok(PrintEnd::Broken) => out::note(format_args!(
            "faasm: the node that launched the job is gone; its record says how it ended"
        )),
        // A program whose output nobody takes ends, too.
        Ok(PrintEnd::Unread) => stopped::cancel(&client, &call),
        Ok(PrintEnd::Whole) | Err(_) => {}
    }
    let record = follow::ended(&client, &call)?;
    if globals.json {
        out::json(&record)?;
    }
    live.into_iter().for_each(LiveFolder::end);
    if record.job.as_ref().is_none_or(|job| job.epoch > 0) {
        // What an earlier try wrote is not among what the job left, though no rank removed it.
        folder.lock().keep_what_came();
    }
    let taken = take(&client, &record, args, &folder.lock());
    let result = match (record.result, record.error) {
        (Some(result), _) => Ok(result),
        (None, _) if printed == Ok(PrintEnd::Unread) => Ok(0),
        (None, Some(error)) => Err(CliError::answered(&ErrorView { call: Some(call), ..error })),
        (None, None) => {
            let message = format!("job {call} has not ended: see `faasm status {call}`");
            Err(CliError::new(ExitCodes::TimedOut, message))
        }
    };
    let missing = printed.map(|_| ()).and(taken);
    match (result, stopped.code()) {
        // A job that did well did not if something of it is missing.
        (Ok(0), None) => missing.map(|()| 0),
        (result, code) => {
            if let Err(missing) = missing {
                out::note(format_args!("faasm: error: {missing}"));
            }
            code.map_or(result, Ok)
        }
    }
}

/// Brings back what the ranks did to their files, however the job ended.
fn take(
    client: &ClusterClient,
    record: &CallView,
    args: &MpirunArgs,
    home: &Folder,
) -> Result<(), CliError> {
    if !(args.in_place || args.save.is_some()) {
        left::say(record);
        return Ok(());
    }
    let bring = |from: &Path, to: &Path| left::bring(client, &record.call, (from, to));
    if record.output_bytes == 0 {
        // Of a job that failed this may also mean that its files are lost: what came of them stays.
        let left_nothing = args.save.is_none() && record.result.is_some();
        return if left_nothing { home.take(Vec::new(), &bring) } else { Ok(()) };
    }
    let output = client.call_output(&record.call, record.result.is_none()).map_err(|error| {
        CliError { message: format!("the files that the ranks wrote are lost: {error}"), ..error }
    })?;
    if let Some(folder) = &args.save {
        let fetch = |name: &str, to: &Path| bring(&home.whole(name), to);
        let count = bundle::save(output, folder, &fetch)?;
        if count > 0 {
            out::note(format_args!("faasm: {count} files in {}", folder.display()));
        }
        return Ok(());
    }
    home.take(output, &bring)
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
        assert_eq!(set.limit(), MAX_DEADLINE);
        assert_eq!((set.ranks, set.environment), (2, vec!["A=1".to_owned(), "B".to_owned()]));
        assert_eq!(given(&["--np", "2", "./b", "-s", "30"]), "-s 30");
        let own = "-n 9 -- --help";
        assert_eq!(given(&["-n", "2", "a/b", "--", "-n", "9", "--", "--help"]), own);
        assert_eq!(given(&["-n", "2", "--", "a/b", "--", "-n", "9", "--", "--help"]), own);
    }

    #[test]
    fn options_may_stand_between_the_program_and_two_dashes() {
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
    fn what_cannot_be_is_refused_by_the_command_line() {
        for line in [
            &["a/b"][..],
            &["-n", "x", "a/b"],
            &["-n", "2", "--hosts", "n0:x", "a/b"],
            &["-n", "2", "--map-by", "core", "a/b"],
            &["-n", "2", "-x"],
        ] {
            assert!(parse(line).is_err(), "{line:?} was taken");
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
