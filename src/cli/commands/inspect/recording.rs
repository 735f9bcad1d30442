//! Reads the samples of a profile while its calls run, and writes the result.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use clap::Args;
use faasm_api::profiles::{ProfileMerger, ProfileView};
use faasm_types::id::FunctionKey;
use parking_lot::Mutex;

use super::{flame_graph, profile_text, warn_about_silent_nodes};
use crate::client::{ClusterClient, InspectionTarget};
use crate::exit::{CliError, CliResult, ExitCodes, file_error};
use crate::local::interrupt::InterruptSignal;
use crate::out;

pub const DEFAULT_PREFIX: &str = "faasm-profile";
pub const DEFAULT_ROWS: usize = 15;
/// Well within the lease of a profile on the nodes.
const READ_INTERVAL: Duration = Duration::from_secs(5);
/// The exit code that a shell reports after Ctrl-C.
const INTERRUPTED: i32 = 128 + libc::SIGINT;

/// The option of the commands that run a function.
#[derive(Debug, Clone, Default, Args)]
pub struct ProfileFlag {
    /// Sample the whole run, print its hottest functions to stderr, and write PREFIX.svg and
    /// PREFIX.folded [default: faasm-profile].
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, require_equals = true, default_missing_value = DEFAULT_PREFIX)]
    pub profile: Option<PathBuf>,
}

/// What a command does at Ctrl-C.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnInterrupt {
    Exit,
    /// It cancels its call itself, and then returns.
    Return,
}

impl ProfileFlag {
    /// Calls `run` with the trace id that it must give its call, if that is to be profiled. The
    /// profile is also reported if the call fails.
    pub fn around<T>(
        &self,
        client: &ClusterClient,
        (function, actor): (&FunctionKey, Option<&str>),
        on_interrupt: OnInterrupt,
        run: impl FnOnce(Option<u128>) -> CliResult<T>,
    ) -> CliResult<T> {
        let Some(prefix) = &self.profile else { return run(None) };
        let trace = rand::random::<u128>().max(1);
        let target = match actor {
            Some(key) => InspectionTarget::Actor(function.clone(), key.to_owned()),
            None => InspectionTarget::Trace(function.clone(), trace),
        };
        let recording = ProfileRecording::start(client, target, prefix)?;
        let recording = Arc::new(Mutex::new(Some(recording)));
        if on_interrupt == OnInterrupt::Exit {
            report_at_interrupt(recording.clone(), prefix.clone())?;
        }
        let result = run(Some(trace));
        let recording =
            recording.lock().take().expect("an interrupt keeps the lock until it exits");
        match (report(recording, prefix, result.is_ok()), result) {
            (Err(error), Ok(_)) => Err(error),
            (Err(error), Err(failure)) => Err(failure.with_note(&error.message)),
            (Ok(()), result) => result,
        }
    }
}

fn report(recording: ProfileRecording, prefix: &Path, has_run: bool) -> CliResult<()> {
    let profile = recording.finish();
    if has_run || !profile.stacks.is_empty() {
        out::stderr(profile_text::render(&profile, DEFAULT_ROWS).as_bytes());
    }
    write_files(&profile, prefix)
}

/// Makes SIGINT and SIGTERM report the samples so far before they end the process.
fn report_at_interrupt(
    recording: Arc<Mutex<Option<ProfileRecording>>>,
    prefix: PathBuf,
) -> CliResult<()> {
    let interrupt = InterruptSignal::watch()?;
    std::thread::spawn(move || {
        while !interrupt.wait(READ_INTERVAL) {}
        let mut recording = recording.lock();
        if let Some(Err(error)) = recording.take().map(|it| report(it, &prefix, true)) {
            out::note(format_args!("faasm: error: {error}"));
        }
        std::process::exit(INTERRUPTED);
    });
    Ok(())
}

pub struct ProfileRecording {
    /// Dropping it ends the recording.
    stop: SyncSender<()>,
    reader: JoinHandle<ProfileView>,
}

impl ProfileRecording {
    /// Returns when all nodes are sampling. `prefix` is checked now, so that no long run is wasted.
    pub fn start(
        client: &ClusterClient,
        target: InspectionTarget,
        prefix: &Path,
    ) -> CliResult<Self> {
        let directory =
            prefix.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
        tempfile::tempfile_in(directory).map_err(file_error(directory))?;
        let session = rand::random();
        let first = client.profile(&target, session, false)?;
        if !first.errors.is_empty() {
            client.profile(&target, session, true)?;
            let message = format!("failed to start the profile: {}", first.errors.join("; "));
            return Err(CliError::new(ExitCodes::Rejected, message));
        }
        let mut merger = ProfileMerger::default();
        merger.add(first);
        let (stop, stopped) = sync_channel(0);
        let client = client.clone();
        let reader = std::thread::spawn(move || {
            loop {
                let is_last = stopped.recv_timeout(READ_INTERVAL) != Err(RecvTimeoutError::Timeout);
                merger.add(client.profile(&target, session, is_last).unwrap_or_else(|error| {
                    ProfileView { errors: vec![error.message], ..ProfileView::default() }
                }));
                if is_last {
                    return merger.finish();
                }
            }
        });
        Ok(Self { stop, reader })
    }

    pub fn finish(self) -> ProfileView {
        drop(self.stop);
        let profile = self.reader.join().expect("the reader does not panic");
        warn_about_silent_nodes(&profile.silent);
        for error in &profile.errors {
            out::note(format_args!("faasm: warning: some samples are missing: {error}"));
        }
        profile
    }
}

/// Writes the flame graph and the folded stacks, unless there are no samples.
pub fn write_files(profile: &ProfileView, prefix: &Path) -> CliResult<()> {
    if profile.stacks.is_empty() {
        return Ok(());
    }
    // A prefix may already end in one of the extensions.
    let has_extension = prefix.extension().is_some_and(|it| it == "svg" || it == "folded");
    let prefix = if has_extension { prefix.with_extension("") } else { prefix.to_owned() };
    let graph = prefix.with_added_extension("svg");
    let folded = prefix.with_added_extension("folded");
    let stacks = profile_text::folded(profile);
    std::fs::write(&graph, flame_graph::render(&stacks)).map_err(file_error(&graph))?;
    std::fs::write(&folded, profile_text::folded_text(&stacks)).map_err(file_error(&folded))?;
    out::note(format_args!(
        "faasm: wrote the flame graph {} and the folded stacks {}",
        graph.display(),
        folded.display()
    ));
    Ok(())
}
