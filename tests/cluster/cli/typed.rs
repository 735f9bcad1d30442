//! Typed arguments and saved files are accepted, or rejected with the cause.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use faasm::config::NodeOptions;
use faasm_testkit::guests::guest;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{CLUSTER, err, fails, json, ok, ok_without_cluster, out, shell, upload_guests};

/// A file as PowerShell writes it: UTF-16 with a byte order mark, and CRLF.
fn from_windows(text: &str) -> tempfile::NamedTempFile {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    file
}

fn name(file: &tempfile::NamedTempFile) -> &str {
    file.path().to_str().expect("a path")
}

#[test]
fn sizes_and_times_mean_the_same_in_flags_queries_and_files() {
    let wasm = guest("echo");
    for (size, time, millis) in [("64m", "1.5s", 1500), ("64MB", "1h30m", 5_400_000)] {
        let flags = ["--memory", size, "--run-time", time, "--pin", "N1,", "n1"];
        let typed = json(&[&["upload", "units/x", wasm.to_str().unwrap()][..], &flags].concat());
        assert_eq!(typed["limits"]["memory"], 64 << 20);
        assert_eq!(typed["limits"]["run_ms"], millis);
        let line = format!("PUT /v1/functions/units/y?memory={size}&run_time={time}");
        let requested: serde_json::Value =
            CLUSTER.request(1, &line, &fs::read(&wasm).unwrap()).json();
        assert_eq!(requested["limits"], typed["limits"]);
        let file =
            from_windows(&format!("[calls]\nheld_bytes = '{size}'\nrecord_age = '{time}'\n"));
        let calls = NodeOptions::load(file.path()).unwrap().calls;
        assert_eq!(
            (calls.held_bytes, calls.record_age),
            (Some(64 << 20), Duration::from_millis(millis))
        );
    }
}

#[test]
fn the_documented_settings_are_those_of_the_code() {
    let page = include_str!("../../../docs/reference/settings.md");
    assert!(page.ends_with(&ok_without_cluster(&["settings", "--markdown"])), "run scripts/fix");
    let printed = ok_without_cluster(&["settings"]);
    assert!(printed.contains("# net.silence = \"3s\"") && printed.contains("# blobs.s3.keys_file"));
    let lines = printed.lines().filter_map(|line| line.strip_prefix("# "));
    let set: Vec<_> = lines.filter(|line| !line.ends_with('=') && !line.contains(".s3.")).collect();
    let file = from_windows(&set.join("\n"));
    assert_eq!(NodeOptions::load(file.path()).unwrap(), NodeOptions::default());
}

#[test]
fn token_and_ca_files_saved_on_windows_are_accepted() {
    let read = |name: &str| fs::read_to_string(CLUSTER.dir().join(name)).unwrap();
    let token = from_windows(&format!("# ours\n{} # admin\n", read("admin.token").trim()));
    let ca = from_windows(&read("ca/ca.pem").replace('\n', "\n  "));
    let url = CLUSTER.base(1).to_uppercase();
    let me =
        json(&["user", "whoami", "--cluster", &url, "--token", name(&token), "--ca", name(&ca)]);
    assert_eq!(me["user"], "admin");
    fails(&["ps", "--token", "./no.token"], 125, "./no.token");
    fails(&["ps", "--ca", name(&from_windows(&read("ca/ca.pem")[..99]))], 125, "truncated");
}

#[test]
fn a_hosts_file_saved_on_windows_is_accepted() {
    let file = from_windows("127.0.0.1 SLOTS=4 # big\nme@b, 22, 127.0.0.2\n127.0.0.3, 127.0.0.4");
    let read = shell(&format!(
        "source scripts/lib.sh; source scripts/hosts.d/hosts-file.sh; file={}; read_hosts
         echo ${{addresses[*]}} ${{destinations[2]}} ${{ports[*]}}",
        name(&file)
    ));
    assert_eq!(out(&read), "127.0.0.1 127.0.0.2 127.0.0.3 127.0.0.4 me@b 22\n", "{}", err(&read));
}

#[test]
fn oversized_files_are_rejected_by_their_size() {
    upload_guests(&["echo"]);
    let file = tempfile::NamedTempFile::new().expect("a file");
    file.as_file().set_len(20 << 30).expect("a sparse file");
    for (line, limit) in [
        ("invoke alice/echo --input-file %", "256MiB"),
        ("invoke alice/echo < %", "256MiB"),
        ("mpirun -n 1 --stdin % alice/echo", "256MiB"),
        ("state put alice/large %", "16GiB"),
    ] {
        let message = err(&shell(&format!("faasm {}", line.replace('%', name(&file)))));
        assert!(message.contains(limit), "{line}: {message}");
    }
}

#[test]
fn a_missing_program_is_reported_as_a_missing_file() {
    for (program, code) in [("./nope", 120), ("nope", 120), ("/a/b/c", 120), ("b/x.wasm", 122)] {
        fails(&["mpirun", "-n", "1", program], code, &format!("file {program} not found"));
    }
    fails(&["mpirun", "-n", "1", "."], 120, "is a directory");
    for line in [&["invoke", "./x.wasm"][..], &["state", "get", "../x"], &["files", "get", "/x"]] {
        fails(line, 120, "is a path on this machine");
    }
}

#[test]
fn cancelling_a_completed_call_reports_its_outcome() {
    upload_guests(&["exit_code"]);
    let call = ok(&["invoke", "alice/exit_code", "--async", "--", "7"]);
    ok(&["status", &call, "--wait", "20s"]);
    assert!(ok(&["cancel", &call]).ends_with(" has already completed with result 7\n"));
}

#[test]
fn hints_can_be_pasted() {
    upload_guests(&["trap", "echo"]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let link = dir.path().join("it's my $cluster");
    std::os::unix::fs::symlink(CLUSTER.dir(), &link).unwrap();
    // The client writes the first one, a node the second.
    for (function, shown) in [("alice/trap", "FAASM_EFAILED"), ("alice/none", "alice/echo")] {
        let message =
            err(&CLUSTER.faasm(&["invoke", function, "--data-dir", link.to_str().unwrap()]));
        let hint = message.split('`').find(|text| text.starts_with("faasm ")).expect("a hint");
        let pasted = shell(&format!("FAASM_DATA_DIR=/nowhere; {hint}"));
        assert!(out(&pasted).contains(shown), "{hint}: {}", err(&pasted));
    }
}

#[test]
fn the_data_directory_of_a_single_node_is_identified_as_such() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().to_str().expect("a path");
    // `timeout` ends the node even if this test fails.
    let mut node = Command::new("timeout");
    node.args(["60", env!("CARGO_BIN_EXE_faasm"), "node", "--bootstrap", "--data-dir", dir]);
    node.args(["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"]).stderr(Stdio::null());
    let mut node = node.spawn().expect("faasm should start");
    let cluster = |command| ["cluster", command, "--data-dir", dir];
    wait_for("the node is running", WAIT_TIMEOUT, || {
        CLUSTER.faasm(&cluster("status")).status.success().then_some(())
    });
    fails(&cluster("up"), 125, "It is running as process");
    let message = fails(&cluster("down"), 125, "a standalone node");
    shell(
        message
            .split('`')
            .find(|text| text.starts_with("kill "))
            .expect("the command that stops the cluster"),
    );
    assert!(node.wait().expect("the process should exit").success());
    fails(&cluster("status"), 121, &format!("start it with `faasm node --data-dir {dir}`"));

    let whole = CLUSTER.dir().to_str().expect("a path");
    fails(&["cluster", "down", "--data-dir", &format!("{whole}/n1")], 125, "of a local cluster");
    fails(&["node", "--data-dir", whole], 120, "contains a local cluster");
}

#[test]
fn clusters_are_used_by_name() {
    upload_guests(&["echo"]);
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join(".config/faasm/config.toml");
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::copy(from_windows("# mine\n[clusters.Empty]\ndata_dir = '~/none'\n"), &file).unwrap();
    let faasm = |line: &str| {
        let home = home.path().display();
        let output =
            shell(&format!("unset FAASM_DATA_DIR XDG_CONFIG_HOME; HOME={home} faasm {line}"));
        out(&output) + &err(&output)
    };
    let dir = CLUSTER.dir().display();
    let listed =
        faasm(&format!("use prod --cluster {} --token {dir}/admin.token", CLUSTER.base(1)));
    assert!(listed.contains("*       prod") && !listed.contains("faasm_"), "{listed}");
    assert_eq!(faasm("invoke alice/echo --input there"), "there");
    assert!(faasm("ps --cluster empty").contains(&format!("{}/none", home.path().display())));
    assert!(faasm("use prdo").contains("available: Empty, local, prod"));
    faasm("use empty");
    assert_eq!(faasm("invoke alice/echo --input named --cluster prod"), "named");
    assert_eq!(faasm(&format!("invoke alice/echo --input typed --data-dir {dir}")), "typed");
    faasm("use prod --remove");
    let expected = "current = \"Empty\"\n# mine\n[clusters.Empty]\ndata_dir = '~/none'\n";
    assert_eq!(fs::read_to_string(&file).unwrap(), expected);
}
