//! Tests with every kind of outcome, which `test_runner.py` compiles and runs.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{self, Command};
use std::time::Duration;

fn file(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("SAMPLES").unwrap()).join(name)
}

fn is_first_run(name: &str) -> bool {
    File::create_new(file(name)).is_ok()
}

#[test]
fn noisy() {
    println!("{{\"stray\": 1}}");
    Command::new("sh").args(["-c", "echo stray >&2"]).status().unwrap();
}

#[test]
fn passes_once() {
    assert!(is_first_run("passed"));
}

#[test]
fn fails_once() {
    assert!(!is_first_run("failed"), "the cause \x1b[2J");
}

#[test]
fn crashes_once() {
    println!("seed: 17");
    if is_first_run("crashed") {
        process::abort();
    }
}

#[test]
fn crashes_after_its_result() {
    println!("test result: ok. 1 passed; 0 failed; 0 ignored");
    process::abort();
}

#[test]
fn exits_early() {
    process::exit(0);
}

#[test]
fn hangs() {
    println!("seed: 23");
    std::thread::sleep(Duration::from_secs(600));
}

#[test]
fn leaks() {
    let child = Command::new("sleep").arg("600").process_group(0).spawn().unwrap();
    fs::write(file("leaked"), child.id().to_string()).unwrap();
}

#[test]
fn node_panics() {
    fs::write(file("node.log"), "n1 ERROR faasm::telemetry::log: panic: overflow\n").unwrap();
    Command::new("tests/kit/report-panics").arg(file("")).status().unwrap();
}

#[test]
fn survives_a_panic() {
    eprintln!("thread 'control' (7) panicked at src/node/lib.rs:1:1:");
}

#[test]
fn skips() {
    eprintln!("skipped: the tool is missing\t(one part)");
}

#[test]
#[cfg_attr(test, ignore)]
fn ignored() {}

fn hold_lock() {
    assert!(is_first_run("lock"));
    std::thread::sleep(Duration::from_millis(500));
    fs::remove_file(file("lock")).unwrap();
}

#[test]
fn locks_first() {
    hold_lock();
}

#[test]
fn locks_second() {
    hold_lock();
}
