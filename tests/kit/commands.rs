//! Locates and runs the programs that tests start.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A script that fails if a node's log in a directory records a panic.
pub const REPORT_PANICS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/report-panics");

/// The directory of the build profile, such as `target/debug`. Cargo passes its paths only to test
/// crates, so this is derived from the test binary, which is in the subdirectory `deps`.
pub(crate) fn profile_directory() -> PathBuf {
    let test = std::env::current_exe().expect("the test binary should have a path");
    test.ancestors().nth(2).expect("the test binary should be in a target directory").to_owned()
}

/// The `faasm` binary. `FAASM_TEST_BIN` selects another, such as a release build.
pub fn binary() -> PathBuf {
    let selected = std::env::var_os("FAASM_TEST_BIN");
    selected.map_or_else(|| profile_directory().join("faasm"), PathBuf::from)
}

/// Runs a command that must succeed, and returns its stdout.
#[track_caller]
pub fn succeeds(command: &mut Command) -> String {
    let output = command.output().expect("the command should start");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Starts a process that cleans up when its stdin is closed, even if the test process is killed. It
/// kills the nodes that have a pid file in `dir`, removes `dir`, and fails if a node panicked.
pub fn reaper(dir: &Path) -> Child {
    const SCRIPT: &str = r#"
        cat > /dev/null
        for file in "$0"/[nw]*/node.pid; do
            [ -e "$file" ] || continue
            read -r pid _ < "$file" || continue
            while grep -qs -F "$0/" "/proc/$pid/cmdline"; do kill -9 "$pid"; sleep 0.01; done
        done
        "$1" "$0"
        status=$?
        rm -rf "$0" && exit $status"#;
    let mut command = Command::new("sh");
    command.args(["-c", SCRIPT]).arg(dir).arg(REPORT_PANICS).stdin(Stdio::piped());
    // A separate process group does not receive the tests' Ctrl-C.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    command.spawn().expect("sh should start")
}
