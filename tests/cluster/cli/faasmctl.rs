//! `faasm faasmctl-proxy`, with Faasm's own client.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use faasm_harness::{cache_directory, skip};
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_for;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::checkpoints::Client;
use super::{CLUSTER, err, ok, out, upload_guests};

/// Runs a program of the client's virtual environment through the proxy.
fn through_proxy(cluster: &Processes, program: &str, args: &[&str]) -> Output {
    let program = cache_directory().join("faasmctl/bin").join(program);
    let proxy = ["faasmctl-proxy", "--user", "demo", "--", text(&program)];
    cluster.faasm(&[&proxy, args].concat())
}

#[track_caller]
fn faasmctl(cluster: &Processes, args: &[&str], code: i32) -> String {
    let output = through_proxy(cluster, "faasmctl", args);
    let printed = out(&output) + &err(&output);
    assert_eq!(output.status.code(), Some(code), "faasmctl {args:?}: {printed}");
    printed
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the path is UTF-8")
}

fn has_client() -> bool {
    let exists = cache_directory().join("faasmctl/bin/faasmctl").exists();
    if !exists {
        skip("faasmctl is not installed; run `./scripts/setup --ci`");
    }
    exists
}

#[track_caller]
fn assert_contains(printed: &str, expected: &str) {
    assert!(printed.contains(expected), "no {expected:?} in:\n{printed}");
}

#[test]
fn the_real_client_uploads_invokes_and_flushes() {
    if !has_client() {
        return;
    }
    for name in ["echo", "args", "exit_code", "trap"] {
        let printed = faasmctl(&CLUSTER, &["upload", "demo", name, text(&guest(name))], 0);
        assert!(!printed.contains("warning"), "{printed}");
    }
    ok(&["config", "demo/echo", "--memory", "77MiB"]);
    faasmctl(&CLUSTER, &["upload", "demo", "echo", text(&guest("echo"))], 0);
    assert_contains(&ok(&["config", "demo/echo"]), "77MiB");
    faasmctl(&CLUSTER, &["flush.all"], 0);

    let cases: [(&[&str], i32, &str); 5] = [
        (&["echo", "--input-data", "grüße ~?>"], 0, "Output:\ngrüße ~?>\n"),
        (&["args", "--cmdline", "one  two"], 0, "\none\ntwo\n"),
        (&["exit_code", "--cmdline", "7"], 7, "Return value: \t\t\t7\n"),
        (&["trap"], 1, "failed: FAASM_EFAILED"),
        (&["absent"], 1, "FAASM_ENOENT"),
    ];
    // The client sleeps for two seconds in each invocation.
    std::thread::scope(|scope| {
        for (args, code, expected) in cases {
            scope.spawn(move || {
                let printed = faasmctl(&CLUSTER, &[&["invoke", "demo"], args].concat(), code);
                assert_contains(&printed, expected);
            });
        }
    });
    let printed = faasmctl(&CLUSTER, &["upload", "demo", "text", "/etc/passwd"], 1);
    assert_contains(&printed, "demo/text is not a WebAssembly module");
}

#[test]
fn the_real_client_runs_a_job_on_chosen_hosts_with_an_uploaded_file() {
    if !has_client() {
        return;
    }
    let cluster = Processes::up(2);
    let file = cluster.dir().join("input");
    std::fs::write(&file, "from the file").unwrap();
    faasmctl(&cluster, &["upload.file", text(&file), "data/in é.txt"], 0);
    assert_eq!(out(&cluster.faasm(&["files", "cat", "demo/data/in é.txt"])), "from the file");
    faasmctl(&cluster, &["upload.file", text(&file), "/data/in.txt"], 0);
    assert!(cluster.faasm(&["files", "rm", "demo/data/in é.txt"]).status.success());
    assert_contains(&faasmctl(&cluster, &["upload.file", text(&file), ".stdin"], 0), "reserved");
    let printed = faasmctl(&cluster, &["upload", "mpi", "main", text(&guest("mpi/reads_file"))], 0);
    assert!(!printed.contains("warning"), "{printed}");

    let script = "
from faasmctl.util.invoke import invoke_wasm
from faasmctl.util.planner import get_available_hosts
first, second = (host.ip for host in get_available_hosts().hosts)
message = {'user': 'mpi', 'function': 'main', 'mpi_world_size': 3, 'cmdline': 'faasm://data/in.txt'}
results = invoke_wasm(message, host_list=[second, second, first]).messageResults
print([(it.mpiRank, it.executedHost, it.returnValue) for it in results])
print(sorted(results[0].outputData.splitlines()))";
    let output = through_proxy(&cluster, "python3", &["-c", script]);
    let lines = ["0 on n2", "1 on n2", "2 on n1"]
        .map(|it| format!("'rank {it}: from the file'"))
        .join(", ");
    let expected = format!("[(0, 'n2', 0), (1, 'n2', 0), (2, 'n1', 0)]\n[{lines}]\n");
    assert_eq!(out(&output), expected, "{}", err(&output));
}

fn post(port: &str, header: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(format!("127.0.0.1:{port}")).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let length = body.len();
    let request = format!("POST / HTTP/1.1\r\n{header}\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    reply
}

#[test]
fn the_proxy_runs_calls_only_with_a_secret_that_only_its_owner_can_read() {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    let mut proxy = Client::start(&CLUSTER, 1, &["faasmctl-proxy"]);
    let ini_file = wait_for("the variable", Duration::from_secs(60), || {
        let printed = proxy.read(".out");
        Some(printed.strip_prefix("export FAASM_INI_FILE=")?.strip_suffix('\n')?.to_owned())
    });
    assert_eq!(std::fs::metadata(&ini_file).unwrap().permissions().mode() & 0o077, 0);
    let ini = std::fs::read_to_string(&ini_file).unwrap();
    let value = |key| ini.lines().find_map(|line| line.strip_prefix(key)).unwrap();
    let (port, host) = (value("planner_port = "), value("planner_host = "));
    let basic = |credentials| format!("Authorization: Basic {}", STANDARD.encode(credentials));
    let (valid, hosts) =
        (basic(host.strip_suffix("@127.0.0.1").unwrap()), r#"{"http_type":"GET_AVAILABLE_HOSTS"}"#);

    for header in ["Accept: */*", &basic("faasmctl:guess")] {
        assert_contains(&post(port, header, hosts), " 401 ");
    }
    assert_contains(&post(port, &valid, hosts), r#""ip":"n1""#);
    assert_contains(&post(port, &valid, "{"), "invalid request");
    assert_contains(&post(port, &valid, r#"{"http_type":"SET_POLICY"}"#), "not support SET_POLICY");

    upload_guests(&["echo"]);
    let planner = |kind: &str, payload: Value| {
        post(port, &valid, &json!({"http_type": kind, "payload": payload.to_string()}).to_string())
    };
    let call = json!({"user": "alice", "function": "echo", "input_data": STANDARD.encode("hi")});
    assert_contains(&planner("EXECUTE_BATCH", json!({"messages": [call]})), r#""appId":1,"#);
    let status = wait_for("the result", Duration::from_secs(60), || {
        let reply = planner("EXECUTE_BATCH_STATUS", json!({"appId": 1}));
        Some(reply).filter(|reply| !reply.contains(r#""finished":false"#))
    });
    assert_contains(&status, r#""returnValue":0,"output_data":"hi""#);

    kill_process(Pid::from_child(&proxy.child), Signal::TERM).unwrap();
    assert_eq!(proxy.exit_code(), Some(0), "{}", proxy.printed());
    assert!(!Path::new(&ini_file).exists());
}

#[test]
fn a_module_from_faasms_toolchain_gets_a_warning_at_its_upload() {
    let module = r#"(module (import "env" "__sbrk" (func (param i32) (result i32)))
        (memory (export "memory") 1) (func (export "_start")))"#;
    let file = CLUSTER.dir().join("foreign.wasm");
    std::fs::write(&file, wat::parse_str(module).unwrap()).unwrap();
    let output = CLUSTER.faasm(&["upload", "demo/foreign", text(&file)]);
    assert!(output.status.success(), "{}", err(&output));
    assert_contains(&err(&output), "rebuild it from its sources with `faasm cc`");
}
