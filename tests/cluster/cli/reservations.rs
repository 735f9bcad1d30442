//! The options `--cpus`, `--reserve-memory`, `--near` and `--batch`.

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use serde_json::Value;

use super::{CLUSTER, err, json, ok, upload_guests};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[track_caller]
fn assert_rejected(cluster: &Processes, line: &str, expected: &str) {
    let output = cluster.faasm(&words(line));
    let text = err(&output);
    assert!(!output.status.success() && text.contains(expected), "faasm {line}: {text}");
}

#[test]
fn reservations_are_settings_of_a_version() {
    let reserved = |view: &Value| (view["cpus"].as_f64(), view["reserve_memory"].as_u64());
    let module = guest("echo");
    let upload = words("upload reserves/f --cpus 0.5 --reserve-memory 2MiB");
    let view = json(&[&upload[..], &[module.to_str().expect("a path")]].concat());
    assert_eq!(reserved(&view), (Some(0.5), Some(2 << 20)));
    assert!(view["settings"].is_null(), "older clients reject these fields in the settings");
    assert!(ok(&words("config reserves/f")).contains("reserve-memory  2MiB"));
    assert_rejected(
        &CLUSTER,
        "config reserves/f --memory 1MiB",
        "2MiB exceeds the memory limit of 1MiB",
    );

    let view = json(&words("config reserves/f --cpus 0 --unset reserve-memory"));
    assert_eq!(reserved(&view), (Some(0.0), None));
    assert!(ok(&words("versions reserves/f")).contains("cpus"));
    assert_eq!(reserved(&json(&words("rollback reserves/f"))), (Some(0.5), Some(2 << 20)));
}

#[test]
fn an_invocation_has_reservations_and_hints() {
    upload_guests(&["echo"]);
    let invoke = |flags: &str| format!("invoke alice/echo --input hi {flags}");
    assert_eq!(
        ok(&words(&invoke("--cpus 0.5 --reserve-memory 1MiB --near absent --batch b"))),
        "hi"
    );
    for (flags, expected) in [
        ("--cpus many", "--cpus"),
        ("--cpus 4096", "FAASM_ELIMIT"),
        ("--cpus 4096 --async", "FAASM_ELIMIT"),
        ("--reserve-memory 2GiB", "FAASM_EINVAL"),
        ("--near=", "parameter near"),
        ("--batch=", "parameter batch"),
    ] {
        assert_rejected(&CLUSTER, &invoke(flags), expected);
    }
}

#[test]
fn reservations_and_checkpoints_require_a_finalized_upgrade() {
    let cluster = Processes::with_environment(1, "", vec![("FAASM_TEST_PROTOCOL", "12-12".into())]);
    cluster.must_upload(1, "echo", "");
    for command in ["config alice/echo", "invoke alice/echo --input hi"] {
        for flag in ["--cpus 0", "--reserve-memory 1MiB"] {
            assert_rejected(&cluster, &format!("{command} {flag}"), "faasm upgrade finalize");
        }
    }
    assert_eq!(cluster.run_ok(&words("invoke alice/echo --input hi --near key --batch b")), "hi");
    assert_rejected(&cluster, "config alice/echo --actor durable", "faasm upgrade finalize");
    for flag in ["--checkpoint", "--retries 1"] {
        let line = format!("mpirun -n 1 {flag} alice/echo");
        assert_rejected(&cluster, &line, "faasm upgrade finalize");
    }
    let usage: Value = cluster.request(1, "GET /v1/nodes/usage", b"").json();
    assert_eq!(usage["features"], Value::Array(Vec::new()));
}
