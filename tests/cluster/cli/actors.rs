//! The setting `--actor`, and actors in projects and schedules.

use faasm_testkit::abi::has_lp64;
use faasm_testkit::guests::guest;

use super::{CLUSTER, err, fails, json, ok, out, shell, upload_guests};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn an_upload_checks_the_exports_of_an_actor() {
    upload_guests(&["echo"]);
    fails(&words("config alice/echo --actor durable"), 122, "`_faasm_turn`");
    fails(&words("config alice/echo --actor durable --http"), 122, "cannot be combined");
    fails(&words("config alice/echo --actor eu"), 120, "volatile or durable");
    let without_hooks = r#"(module (memory (export "memory") 1)
        (func (export "_faasm_turn") (param i32) (result i32) i32.const 0))"#;
    let module = wat::parse_str(without_hooks).unwrap();
    let response = CLUSTER.request(1, "PUT /v1/functions/hooks/f?actor=volatile", &module).text();
    assert!(response.contains("can never be upgraded"), "{response}");
}

#[test]
fn a_function_keeps_its_mode_while_it_has_actors() {
    let module = guest("actors/probe");
    let upload = ["upload", "modes/f", module.to_str().expect("a path")];
    ok(&upload);
    let view = json(&words("config modes/f --actor durable"));
    assert_eq!(view["actor"], "durable");
    assert!(view["settings"].is_null(), "older clients reject this field in the settings");
    ok(&words("schedule add tick @yearly modes/f --actor a"));
    let call = json(&words("schedule run modes/tick"));
    json(&["status", call["call"].as_str().expect("a call id"), "--wait", "1m"]);
    assert_eq!(json(&words("actors ls modes/f"))["actors"][0]["key"], "a");

    fails(&upload, 122, "must keep `--actor durable`");
    for line in ["config modes/f --actor volatile", "rollback modes/f", "delete modes/f"] {
        fails(&words(line), 122, "faasm actors rm modes/f --all");
    }
    let changed = CLUSTER.faasm(&words("config modes/f --log 1KiB"));
    assert!(err(&changed).contains("faasm actors upgrade modes/f"), "{}", err(&changed));
    fails(&words("actors rm modes/f"), 120, "KEY");
    fails(&words("actors rm modes/misspelled --all"), 122, "not found");
    assert_eq!(ok(&words("actors rm modes/f --all")), "Deleted 1 actor\n");
    assert!(ok(&words("audit --action actor.delete --outcome ok")).contains("modes/f"));
    ok(&words("rollback modes/f 1"));
}

#[test]
fn each_run_of_a_project_gets_a_new_actor() {
    if !has_lp64() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let project = directory.path().join("counter");
    let project = project.to_str().expect("a path");
    ok(&["new", project, "--template", "actor"]);
    let run = format!("faasm run '{project}' --input hi");
    let output = shell(&format!("{run} && faasm invoke counter --actor faasm-run && {run}"));
    assert_eq!(out(&output), "1\n2\n1\n", "{}", err(&output));
    assert!(err(&output).contains("faasm-run received 2 bytes"), "{}", err(&output));
}
