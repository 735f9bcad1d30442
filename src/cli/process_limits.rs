//! Keeps the limits of a shared machine (`ulimit`) from ending a command without an explanation.

use std::process::ExitCode;
use std::thread::Builder;
use std::time::Duration;

use faasm_node::limit_signals::{CpuTimeSignal, FileSizeSignal};
use faasm_node::process::RunError;
use faasm_node::thread_limit::probe_thread;
use faasm_util::rlimits::{FileSizeLimit, THREAD_LIMIT_REMEDY};
use rustix::process::{Resource, getrlimit};
use tokio::runtime::Runtime;

use crate::exit::{CliError, CliResult, ExitCodes};
use crate::out;

/// The usual limit on the main thread's stack, with which all commands are tested.
const MAIN_STACK: usize = 8 << 20;
/// A signal that was already raised arrives in the first turn of the runtime.
const SIGNAL_TIMEOUT: Duration = Duration::from_millis(5);

/// Runs the whole program.
pub fn run_guarded(main: fn() -> ExitCode) -> ExitCode {
    explain_thread_panics();
    run_catching_file_size(main).unwrap_or_else(|error| {
        out::note(format_args!("faasm: error: {error}"));
        ExitCode::from(error.exit as u8)
    })
}

/// Makes a write beyond the limit on file size fail, and names the limit if the command then fails.
fn run_catching_file_size(main: fn() -> ExitCode) -> CliResult<ExitCode> {
    let Some(limit) = FileSizeLimit::current() else { return run_on_full_stack(main) };
    let runtime = signal_runtime()?;
    let mut signal =
        runtime.block_on(async { FileSizeSignal::install() }).map_err(RunError::Signals)?;
    let code = run_on_full_stack(main)?;
    let was_raised = async { tokio::time::timeout(SIGNAL_TIMEOUT, signal.recv()).await.is_ok() };
    if code != ExitCode::SUCCESS && runtime.block_on(was_raised) {
        out::note(format_args!("faasm: a write has failed because {limit}"));
    }
    Ok(code)
}

/// `ulimit -s` restricts only the main thread.
fn run_on_full_stack(main: fn() -> ExitCode) -> CliResult<ExitCode> {
    if getrlimit(Resource::Stack).current.is_none_or(|bytes| bytes >= MAIN_STACK as u64) {
        return Ok(main());
    }
    let thread = Builder::new().name("main".to_owned()).stack_size(MAIN_STACK).spawn(main);
    let thread = thread.map_err(|error| thread_error(&error))?;
    Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
}

/// The standard library and tokio panic if they cannot start a thread.
fn explain_thread_panics() {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // Probe first, because other threads may exit while the panic is printed.
        let probed = probe_thread();
        print_panic(panic);
        if let Err(error) = probed {
            // `out` takes locks that the panicking thread may hold.
            let line = format!("faasm: error: {}\n", thread_error(&error));
            let _nowhere_else = rustix::io::write(std::io::stderr(), line.as_bytes());
        }
    }));
}

/// Ends the process with an error shortly before the kernel would kill it for its CPU time. This
/// is for a temporary node, which has no data to save.
pub fn exit_when_cpu_time_is_used_up() -> CliResult<()> {
    if getrlimit(Resource::Cpu).current.is_none() {
        return Ok(());
    }
    let runtime = signal_runtime()?;
    let mut signal =
        runtime.block_on(async { CpuTimeSignal::install() }).map_err(RunError::Signals)?;
    let watch = move || {
        let error = runtime.block_on(signal.recv());
        out::reset_terminal();
        out::note(format_args!("faasm: error: the temporary node stopped: {error}"));
        std::process::exit(ExitCodes::Local as i32);
    };
    Builder::new().spawn::<_, ()>(watch).map(drop).map_err(|error| thread_error(&error))
}

fn signal_runtime() -> Result<Runtime, RunError> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(RunError::Signals)
}

fn thread_error(error: &std::io::Error) -> CliError {
    CliError::local(format!("failed to start a thread: {error}; {THREAD_LIMIT_REMEDY}"))
}
