//! `faasm dev`: repeats `faasm run` whenever a source file changes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use faasm_api::calls::FunctionView;
use faasm_terminal::hint;

use super::call_logs::CallLogs;
use super::target::TargetCluster;
use super::{RUN_ACTOR, RunArgs, serve, upload};
use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::local::interrupt::InterruptSignal;
use crate::local::layout::ClusterDirectory;
use crate::project::manifest::{BuildRecipe, Project};
use crate::project::sources::SourceWatch;
use crate::project::{build, tools};
use crate::{GlobalArgs, out};

const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// Arguments of `faasm dev`.
#[derive(Debug, Args)]
#[command(after_help = "\
The cluster is chosen as for `faasm run`; a temporary node keeps its state and files until Ctrl-C.
If a build fails, the previous version stays deployed. Logs of calls from other clients are also shown.
A web endpoint (--http) is not called: the command prints its URL and shows each request.

Examples:
  faasm dev --input Ada
  faasm dev --no-call
  faasm dev --http --web 8080")]
pub struct DevArgs {
    /// Only build and upload; do not call each new version.
    #[arg(long)]
    no_call: bool,
    #[command(flatten)]
    run: RunArgs,
}

/// Watches a project until SIGINT or SIGTERM.
pub fn run(globals: &GlobalArgs, args: &DevArgs) -> CliResult<()> {
    let project = args.run.project()?;
    let interrupt = InterruptSignal::watch()?;
    // An edit of the manifest can turn the function into an endpoint later.
    let target = args.run.target(globals, true)?;
    let logs = CallLogs::new(ClusterClient::find(&target.globals)?);
    let build_inputs = BTreeSet::new();
    let mut session = DevSession { args, project, build_inputs, call: None, logs, target };
    session.announce()?;

    let mut watch = SourceWatch::default();
    let mut needs_build = true;
    // A single source file may be in any directory, so its subdirectories are not watched.
    let is_recursive = !args.run.path.as_ref().is_some_and(|path| path.is_file())
        || matches!(session.project.recipe, BuildRecipe::Cargo | BuildRecipe::Shell(_));
    while !interrupt.wait(POLL_INTERVAL) {
        // Editors save in several steps, so the build waits for a poll that finds no further
        // change.
        if watch.has_changed(&session.project.root, is_recursive, &session.extra_watched_files())? {
            needs_build = true;
        } else if std::mem::take(&mut needs_build) {
            if let Err(error) = session.rebuild() {
                out::note(format_args!("faasm: error: {error}\nfaasm: waiting for changes"));
            }
            watch.add(&session.build_inputs);
        }
        session.show_calls();
    }
    Ok(())
}

struct DevSession<'a> {
    args: &'a DevArgs,
    project: Project,
    /// The files that builds have reported as their inputs.
    build_inputs: BTreeSet<PathBuf>,
    call: Option<CallProcess>,
    logs: CallLogs,
    target: TargetCluster,
}

impl DevSession<'_> {
    fn announce(&self) -> CliResult<()> {
        let function = self.project.function(&self.target.client)?;
        let root = self.project.root.display();
        out::note(format_args!("faasm: watching {root}; press Ctrl-C to stop"));
        // The URL is printed after each upload. Invalid options are reported by the first build.
        let request = self.args.run.upload_request(&self.project);
        if request.as_ref().is_ok_and(|request| request.settings.http) {
            return Ok(());
        }
        let is_actor = request.is_ok_and(|request| request.parameters.contains_key("actor"));
        let invoke = match self.project.ranks {
            Some(ranks) => format!("mpirun -n {ranks} {function}"),
            None if is_actor => format!("invoke {function} --actor {RUN_ACTOR}"),
            None => format!("invoke {function}"),
        };
        let line = match &self.target.embedded {
            Some(node) => format!("faasm --data-dir {} {invoke}", hint::quote(node.data_dir())),
            None => hint::command(&invoke),
        };
        out::note(format_args!("faasm: call it with: {line}"));
        if let Some(url) = self.target.client.invoke_url(&function) {
            let query = if is_actor { format!("?actor={RUN_ACTOR}") } else { String::new() };
            out::note(format_args!("faasm: or send a POST request to {url}{query}"));
            if let Some(node) = &self.target.embedded {
                let file = hint::quote(ClusterDirectory::new(node.data_dir()).admin_token());
                out::note(format_args!(
                    "faasm: with the header `Authorization: Bearer TOKEN`; the token is in {file}"
                ));
            }
        }
        Ok(())
    }

    /// Files that are watched regardless of their location and name.
    fn extra_watched_files(&self) -> Vec<PathBuf> {
        let project = &self.project;
        let mut files = match &project.recipe {
            BuildRecipe::Prebuilt => vec![project.module.clone()],
            BuildRecipe::Clang(sources) => {
                sources.iter().map(|file| project.root.join(file)).collect()
            }
            BuildRecipe::Cargo | BuildRecipe::Shell(_) | BuildRecipe::Python(_) => Vec::new(),
        };
        files.extend(self.build_inputs.iter().cloned());
        files.extend(self.args.run.call.input_file.clone());
        files
    }

    fn rebuild(&mut self) -> CliResult<()> {
        let started = Instant::now();
        self.call = None;
        self.project = self.args.run.project()?;
        let request = self.args.run.upload_request(&self.project)?;
        let module = build::build_and_list_inputs(&self.project, &mut self.build_inputs)?;
        let (function, view) = upload(&self.project, &request, &module, &self.target)?;
        match request.settings.http {
            true => self.logs.keep_following(&function),
            false => self.logs.follow(&function),
        }
        let seconds = started.elapsed().as_secs_f64();
        out::note(format_args!("faasm: built and uploaded {function} in {seconds:.1}s"));
        if request.settings.http {
            return serve::announce(&self.target, &view);
        }
        if self.args.no_call { Ok(()) } else { self.start_call(&view) }
    }

    fn start_call(&mut self, function: &FunctionView) -> CliResult<()> {
        let mut command = self.target.command();
        command.args(self.args.run.call_args(&self.project, function)).stdin(Stdio::null());
        let child = command.spawn().map_err(|error| tools::spawn_error(&command, &error))?;
        self.call = Some(CallProcess(child));
        self.logs.skip_next();
        Ok(())
    }

    fn show_calls(&mut self) {
        let exit_status = self.call.as_mut().and_then(|call| call.0.try_wait().ok()?);
        if let Some(code) = exit_status.and_then(|status| status.code()) {
            self.call = None;
            out::note(format_args!("faasm: exited with code {code}; waiting for changes"));
        }
        if !self.args.run.call.quiet {
            self.logs.poll();
        }
    }
}

/// The client process of a call. Killing it cancels the call, so a file change also aborts an
/// infinite loop.
struct CallProcess(Child);

impl Drop for CallProcess {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}
