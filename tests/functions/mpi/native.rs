//! Runs the test programs on MPICH, to check that they expect only what the standard specifies.
//! Needs MPICH with the standard ABI: either `scripts/setup --tests` installs it, or `FAASM_MPICC`
//! names its `mpicc_abi`.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use faasm_harness::{cache_directory, skip};

/// The portable programs, with their numbers of ranks. The others expect different error classes
/// than MPICH returns, send to their own rank before a receive is posted, or hit bugs in MPICH.
const PROGRAMS: &[(&str, u32)] = &[
    ("comm_between", 4),
    ("comm_callbacks", 3),
    ("comm_edges", 5),
    ("comm_groups", 3),
    ("comm_inter", 3),
    ("comm_many", 3),
    ("comm_overlap", 5),
    ("env_hints", 2),
    ("env_state", 2),
    ("io_files", 2),
    ("io_shared", 2),
    ("io_views", 2),
    ("p2p_cancel", 3),
    ("p2p_modes", 3),
    ("p2p_odd", 3),
    ("p2p_persistent", 3),
    ("p2p_senders", 3),
    ("ring", 5),
    ("spawn", 1),
    ("rma_data", 2),
    ("rma_sync", 2),
    ("rma_windows", 2),
    ("tools_catalog", 1),
];
const RUN_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn the_same_programs_pass_with_another_mpi() {
    let Some(compiler) = compiler() else {
        skip("MPICH is not installed; run `./scripts/setup --ci`");
        return;
    };
    let into = Path::new(env!("CARGO_TARGET_TMPDIR")).join("native");
    std::fs::create_dir_all(&into).expect("the directory could not be created");
    for (name, ranks) in PROGRAMS {
        let source =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/guests/mpi/{name}.c"));
        let program = into.join(format!("{name}.{}", std::process::id()));
        let mut compile = Command::new(&compiler);
        compile.args(["-O1", "-w", "-o"]).arg(&program).arg(source);
        let made = run(compile);
        assert!(made.status.success(), "{name} does not compile:\n{}", message(&made));
        let mut start = Command::new(compiler.with_file_name("mpiexec"));
        start.args(["-iface", "lo", "-n", &ranks.to_string()]).arg(&program);
        let directory = tempfile::tempdir().expect("failed to create a working directory");
        start.current_dir(directory.path());
        let ended = run(start);
        let _ = std::fs::remove_file(&program);
        assert!(ended.status.success(), "{name} on {ranks} ranks with MPICH:\n{}", message(&ended));
    }
}

/// MPICH's compiler, if a working one is installed.
fn compiler() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("FAASM_MPICC") {
        return Some(named.into());
    }
    let installed = cache_directory().join("mpich/bin/mpicc_abi");
    let works = Command::new(&installed).arg("--version").output();
    works.is_ok_and(|output| output.status.success()).then_some(installed)
}

/// Runs a command to completion, with a timeout.
fn run(mut command: Command) -> Output {
    let what = format!("{command:?}");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().unwrap_or_else(|error| panic!("{what}: {error}"));
    let until = Instant::now() + RUN_TIMEOUT;
    let pid = child.id();
    let (ended, watch) = std::sync::mpsc::channel::<()>();
    let watcher = std::thread::spawn(move || {
        let left = until.saturating_duration_since(Instant::now());
        if watch.recv_timeout(left) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            // The launcher terminates its ranks itself.
            let _ = Command::new("kill").arg(pid.to_string()).status();
        }
    });
    let output = child.wait_with_output().expect("the process should exit");
    drop(ended);
    watcher.join().expect("the watcher should exit");
    output
}

fn message(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}
