//! What tests report to `scripts/test`, and how they read their settings. The unit tests in `src/`
//! use this crate too.

mod network;
mod sim;

use std::fmt::Display;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub use network::{NetworkDelays, SimNetwork};
pub use sim::{Violation, assert_seeds_pass, catch_violation, first_failure};

/// Set in the child process of [`isolated`], to its directory.
const ISOLATED: &str = "FAASM_TEST_ISOLATED";
/// The exit code of the shell in [`isolated`] if the set-up fails.
const SETUP_FAILED: i32 = 77;

/// Reports that this test, or a part of it, cannot run. The test then counts as skipped.
pub fn skip(reason: impl Display) {
    let line = format!("\nskipped: {}\n", reason.to_string().trim().replace('\n', " "));
    // Unlike `eprintln!`, this is not captured by a plain `cargo test`.
    std::io::stderr().write_all(line.as_bytes()).expect("stderr should be writable");
}

/// The reason for a skip that CI expects on a machine without the Fortran toolchain.
pub const NO_FORTRAN: &str = "Fortran is not set up; run `./scripts/setup --all`";

/// Returns `is_met`, and reports a skip if it is false.
#[must_use]
pub fn require(is_met: bool, reason: impl Display) -> bool {
    if !is_met {
        skip(reason);
    }
    is_met
}

/// The number in an environment variable. Any other text fails the test.
pub fn setting(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, not `{text}`")))
}

/// Reports a seed before it is used, so that it is known even after a crash or a hang.
pub fn announce_seed(seed: u64) {
    println!("seed: {seed}");
}

/// Announces and returns the seed in `variable` or in `FAASM_SEED`, or else 1.
pub fn seed(variable: &str) -> u64 {
    let seed = setting(variable).or_else(|| setting("FAASM_SEED")).unwrap_or(1);
    announce_seed(seed);
    seed
}

/// The root of the checkout.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in tests/")
}

/// The directory in which `scripts/setup` installs tools.
pub fn cache_directory() -> PathBuf {
    let path = |variable| std::env::var_os(variable).map(PathBuf::from);
    let home = || std::env::home_dir().expect("the user should have a home").join(".cache");
    path("FAASM_CACHE").unwrap_or_else(|| path("XDG_CACHE_HOME").unwrap_or_else(home).join("faasm"))
}

/// Runs the current test again in a child process, for mounts, limits or variables that apply to a
/// whole process. `namespaces` are options of `unshare`. `setup` is a shell script that runs first,
/// with an empty directory in `$DIR`.
///
/// Returns that directory in the child. In the parent, returns `None` once the child has passed, or
/// after reporting a skip if the namespaces or the set-up are not permitted.
pub fn isolated(namespaces: &[&str], setup: &str) -> Option<PathBuf> {
    if let Some(directory) = std::env::var_os(ISOLATED) {
        return Some(directory.into());
    }
    let directory = tempfile::tempdir().expect("a directory should be created");
    let thread = std::thread::current();
    let test = thread.name().expect("the thread should have the name of its test");
    let script = format!("{{ {setup}; }} || exit {SETUP_FAILED}; exec \"$0\" \"$@\" 2>&1");
    let mut child = Command::new("unshare")
        .args(namespaces)
        .args(["sh", "-c", &script])
        .arg(std::env::current_exe().expect("the test binary should have a path"))
        .args(["--exact", test, "--nocapture"])
        .envs([ISOLATED, "DIR"].map(|variable| (variable, directory.path())))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("unshare should be installed");
    // Forwarded line by line, so that the output is not lost if the child hangs.
    let lines: Vec<String> = BufReader::new(child.stdout.take().expect("stdout should be a pipe"))
        .split(b'\n')
        .map(|line| String::from_utf8_lossy(&line.expect("the pipe should be readable")).into())
        .inspect(|line| println!("{line}"))
        .collect();
    let output = child.wait_with_output().expect("the child should be waited for");
    // `unshare` itself fails with 1. A test binary that has started has also printed something.
    if lines.is_empty() && matches!(output.status.code(), Some(1 | SETUP_FAILED)) {
        let reason = String::from_utf8_lossy(&output.stderr);
        skip(format!("this user cannot set up the test's namespaces: {reason}"));
        return None;
    }
    let has_passed = output.status.success() && lines.iter().any(|it| it.contains("ok. 1 passed"));
    assert!(has_passed, "the test failed in its child process ({})", output.status);
    None
}
