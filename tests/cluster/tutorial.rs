//! Follows README.md and docs/start/tutorial.md in an empty directory: saves their C files, runs
//! their console sessions, and compares the stdout of each command with the page.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use faasm_testkit::abi::has_lp64;
use faasm_testkit::commands::{binary, reaper};

const README: &str = include_str!("../../README.md");
const README_PROGRAM: &str = include_str!("../../examples/squares.c");
const TUTORIAL: &str = include_str!("../../docs/start/tutorial.md");

/// Commands that print ports, process ids, versions or hashes. Only the first two words of each of
/// their lines are compared, unless they are numbers.
const VARYING: [&str; 2] = ["faasm upload", "faasm cluster"];

/// Variables that would select another cluster or change the output.
const UNSET: [&str; 7] = [
    "FAASM_DATA_DIR",
    "FAASM_CLUSTER",
    "FAASM_TOKEN",
    "FAASM_CA",
    "XDG_CONFIG_HOME",
    "XDG_DATA_HOME",
    "CLICOLOR_FORCE",
];

/// Runs a command line as a new user whose home is `home`, and returns its stdout.
fn run(home: &Path, line: &str) -> String {
    let path = format!("{}/bin:{}", home.display(), std::env::var("PATH").unwrap());
    // The real cache has the compiled SDK.
    let cache = std::env::home_dir().unwrap_or_default().join(".cache");
    let cache = std::env::var_os("XDG_CACHE_HOME").unwrap_or(cache.into());
    let mut command = Command::new("bash");
    command.args(["-o", "pipefail", "-c", line]).current_dir(home.join("tutorial"));
    command.env("HOME", home).env("PATH", path).env("XDG_CACHE_HOME", cache);
    command.stdin(Stdio::null());
    for name in UNSET {
        command.env_remove(name);
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The words of each line of an output that are the same in every run of the command.
fn stable_words<'a>(command: &str, output: &'a str) -> Vec<Vec<&'a str>> {
    let varies = VARYING.iter().any(|prefix| command.starts_with(*prefix));
    let count = if varies { 2 } else { usize::MAX };
    let is_stable = |word: &&str| !varies || word.parse::<u32>().is_err();
    output
        .lines()
        .map(|line| line.split_whitespace().take(count).filter(is_stable).collect())
        .collect()
}

/// Follows a page, and returns the number of commands that it ran.
fn follow(page: &str) -> usize {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    fs::create_dir_all(home.join("tutorial/examples")).unwrap();
    fs::create_dir(home.join("bin")).unwrap();
    let faasm = fs::canonicalize(binary()).unwrap();
    std::os::unix::fs::symlink(faasm, home.join("bin/faasm")).unwrap();
    // Kills the nodes when its stdin is closed, which also happens if an assertion fails.
    let mut cleanup = reaper(&home.join(".local/share/faasm"));

    let (mut commands, mut exports) = (0, String::new());
    for block in page.split("```").skip(1).step_by(2) {
        if let Some(source) = block.strip_prefix("c\n") {
            let name = source.lines().next().and_then(|line| line.strip_prefix("// "));
            let name = name.expect("a C listing should begin with its file name");
            fs::write(home.join("tutorial").join(name), source).unwrap();
        } else if let Some(session) = block.strip_prefix("console") {
            for step in session.split("\n$ ").skip(1) {
                let (line, shown) = step.split_once('\n').unwrap_or((step, ""));
                let printed = run(home, &format!("{exports}{line}"));
                if line.starts_with("export ") {
                    exports += &format!("{line}\n");
                }
                assert_eq!(stable_words(line, &printed), stable_words(line, shown), "{line}");
                commands += 1;
            }
        }
    }
    drop(cleanup.stdin.take());
    assert!(cleanup.wait().unwrap().success());
    commands
}

#[test]
fn the_commands_of_the_tutorial_print_what_it_shows() {
    if !has_lp64() {
        return;
    }
    let commands = follow(TUTORIAL);
    assert!(commands >= 10, "only {commands} commands were found in the tutorial");
}

#[test]
fn the_program_in_the_readme_is_the_example_and_prints_what_it_shows() {
    let listing = format!("```c\n{README_PROGRAM}```");
    assert!(README.contains(&listing), "README.md should list examples/squares.c unchanged");
    assert_eq!(follow(README), 1, "README.md should run its program");
}
