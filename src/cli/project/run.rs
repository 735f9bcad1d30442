//! `faasm run`: builds, uploads and calls a function.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, Parser};

use super::build;
use super::manifest::{MANIFEST, Project};
use super::target::TargetCluster;
use crate::cli::exit::{CliError, CliResult};
use crate::cli::invoke::{self, CallArgs};
use crate::cli::mpirun::{self, MpirunArgs};
use crate::cli::upload::flags::FunctionFlags;
use crate::cli::{GlobalArgs, hint, out};
use crate::id::FunctionKey;

/// Arguments of `faasm run`.
#[derive(Debug, Args)]
#[command(after_help = "\
The function runs on the selected cluster, or else on the local cluster if it is up, and remains
deployed there. Otherwise it runs on a temporary node inside this process, which leaves nothing behind.
Its output is written to stdout and whatever it prints to stderr; its result is the exit code.

Examples:
  faasm run --input Ada
  faasm run count.c --input-file text.txt -- --top 10
  faasm run jacobi.c -n 8
  faasm run sort.wasm --output stdout")]
pub struct RunArgs {
    /// Project directory, source file or module [default: the project that contains the working
    /// directory].
    pub(super) path: Option<PathBuf>,
    /// Run as an MPI job with N ranks [default: from faasm.toml, or 4 if a source includes mpi.h].
    #[arg(short = 'n', long, alias = "np", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    ranks: Option<u32>,
    /// Use a temporary node even if a cluster is available.
    #[arg(long)]
    pub(super) temporary: bool,
    #[command(flatten)]
    pub(super) call: CallArgs,
    #[command(flatten, next_help_heading = "Upload")]
    function: FunctionFlags,
}

#[derive(Parser)]
struct JobLine {
    #[command(flatten)]
    args: MpirunArgs,
}

/// Runs a project and returns its result, which becomes the exit code.
pub fn run(globals: &GlobalArgs, args: &RunArgs) -> CliResult<u8> {
    let project = args.project()?;
    let module = build::build_module(&project)?;
    let target = TargetCluster::choose(globals, args.temporary)?;
    let function = args.upload(&project, &module, &target)?;
    if target.embedded.is_some() {
        hint::mark_cluster_temporary();
    } else if !args.call.quiet {
        out::note(format_args!("faasm: uploaded {function} to the cluster"));
    }
    if project.ranks.is_none() {
        return invoke::call(&target.client, &function, &args.call, globals.json);
    }
    let line = JobLine::try_parse_from(args.call_args(&project, &function));
    let line = line.map_err(CliError::usage)?;
    mpirun::run(&target.globals, &line.args)
}

impl RunArgs {
    /// Loads the project from disk and applies the flags.
    pub(super) fn project(&self) -> CliResult<Project> {
        let mut project = Project::find(self.path.as_deref())?;
        project.ranks = self.ranks.or(project.ranks);
        if project.ranks.is_some() && (self.call.input.is_some() || self.call.policy.is_some()) {
            let message = "--input and --policy do not apply to an MPI job: rank 0 reads stdin or \
                 --input-file, and `faasm mpirun` has options for placing ranks";
            return Err(CliError::usage(message));
        }
        Ok(project)
    }

    /// Uploads the module. Flags take precedence over the manifest.
    pub(super) fn upload(
        &self,
        project: &Project,
        module: &[u8],
        target: &TargetCluster,
    ) -> CliResult<FunctionKey> {
        let mut request = project.upload_request()?;
        self.function.apply(&mut request)?;
        let function = project.function(&target.client)?;
        request.send(&target.client, &function, module)?;
        Ok(function)
    }

    /// The arguments of the `invoke` or `mpirun` command that makes the call.
    pub(super) fn call_args(&self, project: &Project, function: &FunctionKey) -> Vec<OsString> {
        let call = &self.call;
        let [command, file, node, variable] = match project.ranks {
            Some(_) => ["mpirun", "--stdin", "--hosts", "-x"],
            None => ["invoke", "--input-file", "--node", "-e"],
        };
        let mut words = vec![command.to_owned()];
        if let Some(ranks) = project.ranks {
            words.extend([format!("--np={ranks}"), "--in-place".to_owned()]);
            // Send the working directory only if it is a project; any other may be large and
            // unrelated to the program.
            words.extend(Path::new(MANIFEST).exists().then(|| "--folder".to_owned()));
        } else if call.quiet {
            words.push("--quiet".to_owned());
        }
        words.extend(call.input.iter().map(|text| format!("--input={text}")));
        words.extend(call.policy.map(|policy| format!("--policy={policy}")));
        words.extend(call.node.map(|id| format!("{node}={id}")));
        words.extend(call.timeout.map(|time| format!("--timeout={}ms", time.as_millis())));
        words.extend(call.environment.iter().map(|text| format!("{variable}={text}")));
        let mut line: Vec<OsString> = words.into_iter().map(OsString::from).collect();
        line.extend(call.input_file.iter().flat_map(|path| [OsString::from(file), path.into()]));
        line.extend([function.to_string().into(), "--".into()]);
        line.extend(call.args.iter().map(OsString::from));
        line
    }
}
