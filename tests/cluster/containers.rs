//! The container image, run in namespaces by `tests/containers/run.py`.

use std::path::Path;
use std::process::Command;

use faasm_harness::skip;
use faasm_testkit::commands::{REPORT_PANICS, binary};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const UNSHARE: [&str; 4] = ["--net", "--mount-proc", "--pid", "--kill-child"];

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

/// Runs a command, and returns the last line of its output.
fn last_line(command: &mut Command) -> String {
    let output = command.output().expect("the command should start");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{command:?} failed:\n{stdout}{stderr}");
    stdout.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn the_image_forms_a_cluster_with_each_manifest_and_survives_new_addresses() {
    let has_yaml = |python: &&str| succeeds(Command::new(python).args(["-c", "import yaml"]));
    let python = ["python3", "/usr/bin/python3"].into_iter().find(has_yaml);
    let can_run = succeeds(Command::new("unshare").args(UNSHARE).args(["umoci", "--version"]));
    let Some(python) = python.filter(|_| can_run) else {
        skip("the image needs root, umoci and PyYAML; run `./scripts/setup --ci`");
        return;
    };
    let out = tempfile::tempdir().unwrap();
    let mut package = Command::new(Path::new(ROOT).join("scripts/package"));
    package.args(["--only", "image", "--binary"]).arg(binary()).arg("--out").arg(out.path());
    let archive = last_line(&mut package);
    for scenario in ["default", "compose", "kubernetes"] {
        let work = tempfile::tempdir().unwrap();
        let mut run = Command::new("unshare");
        run.args(UNSHARE).args([python, "-B"]).arg(Path::new(ROOT).join("tests/containers/run.py"));
        last_line(run.arg(&archive).arg(work.path()).arg(scenario));
        last_line(Command::new(REPORT_PANICS).arg(work.path()));
    }
}
