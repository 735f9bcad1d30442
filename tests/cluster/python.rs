//! Runs each module of `sdk/python/tests` as one test.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use crate::common::processes::binary;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/sdk/python/tests");

/// Defines a test for each `test_NAME.py`.
macro_rules! modules {
    ($($name:ident),* $(,)?) => {
        pub const MODULES: &[&str] = &[$(stringify!($name)),*];
        $(
            #[test]
            fn $name() {
                super::run(stringify!($name));
            }
        )*
    };
}

mod quick {
    modules!(client, client_data, client_init, client_parsing);
}

/// Most of these need the Python runtime, and are skipped without it.
mod long {
    modules!(
        builder,
        client_faults,
        commands,
        cpython,
        dependencies,
        deployment,
        examples,
        functions,
        generated_client,
        mpi4py,
        numpy,
        runtime,
        same_api,
        serialization,
        tasks
    );
}

fn run(module: &str) {
    let output = Command::new("python3")
        .args(["-B", "-m", "unittest", "-v", &format!("test_{module}")])
        .current_dir(DIRECTORY)
        .env("FAASM", binary())
        .stdin(Stdio::null())
        .output()
        .expect("python3 should be installed");
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}{report}", String::from_utf8_lossy(&output.stdout));
    let skipped = report.lines().filter_map(|line| line.split_once("... skipped "));
    for reason in skipped.map(|(_, reason)| reason).collect::<BTreeSet<_>>() {
        println!("skipped: {reason}");
    }
}

#[test]
fn every_module_is_listed() {
    for entry in std::fs::read_dir(DIRECTORY).unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        if let Some(name) = file.strip_prefix("test_").and_then(|rest| rest.strip_suffix(".py")) {
            let is_listed = quick::MODULES.contains(&name) || long::MODULES.contains(&name);
            assert!(is_listed, "add `{name}` to tests/cluster/python.rs");
        }
    }
}
