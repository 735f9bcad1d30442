//! Finding a bug as a user does: null pointers, source lines, stacks, profiles and the CPU clock.

mod page;
mod profiles;
mod python;
mod stacks;
mod traps;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use faasm::api::stacks::StacksView;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// A cluster, and a working directory with the programs of `tests/guests/debugging`.
struct DebugSession {
    cluster: Processes,
    directory: tempfile::TempDir,
}

/// What a command has printed, and its exit code.
#[derive(Debug)]
struct Printed {
    code: i32,
    stdout: String,
    stderr: String,
}

impl DebugSession {
    fn new(nodes: usize) -> Self {
        Self::on(Processes::up(nodes))
    }

    fn on(cluster: Processes) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for entry in std::fs::read_dir(sources()).unwrap().map(Result::unwrap) {
            std::fs::copy(entry.path(), directory.path().join(entry.file_name())).unwrap();
        }
        Self { cluster, directory }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The words of `line` are separated by spaces.
    fn command(&self, line: &str) -> Command {
        let mut command = self.cluster.command(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(&self.directory).stdin(Stdio::null());
        command.env("FAASM_SDK_DIR", faasm_harness::repository().join("sdk/c"));
        command
    }

    fn run(&self, line: &str) -> Printed {
        let output = self.command(line).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Printed {
            code: output.status.code().unwrap_or(-1),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }

    #[track_caller]
    fn run_ok(&self, line: &str) -> Printed {
        let printed = self.run(line);
        assert_eq!(printed.code, 0, "{line}: {printed:?}");
        printed
    }

    /// Waits until the output of `faasm stack` for a target has all these parts, and returns it.
    #[track_caller]
    fn wait_for_stack(&self, target: &str, parts: &[&str]) -> String {
        wait_for(&format!("the stack of {target} to have {parts:?}"), WAIT_TIMEOUT, || {
            let Printed { stdout, stderr, .. } = self.run(&format!("stack {target}"));
            println!("{stdout}{stderr}");
            parts.iter().all(|part| stdout.contains(part)).then_some(stdout)
        })
    }

    fn stacks(&self, target: &str) -> StacksView {
        serde_json::from_str(&self.run_ok(&format!("stack --json {target}")).stdout).unwrap()
    }
}

fn sources() -> PathBuf {
    Path::new(faasm_harness::repository()).join("tests/guests/debugging")
}

/// `FILE:LINE` for the line of a program that ends with a comment of this word.
fn marked(file: &str, mark: &str) -> String {
    let text = std::fs::read_to_string(sources().join(file)).unwrap();
    let is_marked =
        |line: &str| ["//", "!", "#"].iter().any(|it| line.ends_with(&format!("{it} {mark}")));
    format!("{file}:{}", 1 + text.lines().position(is_marked).expect("the line should be marked"))
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is missing from:\n{text}");
}
