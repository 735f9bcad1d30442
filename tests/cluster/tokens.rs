//! Tokens, TLS and quotas on node processes: when a token is required, how the command line finds
//! it, what is encrypted, and what limits a user.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Output};

use faasm::id::{ClusterId, NodeId};
use faasm::net::CertificateAuthority;
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// While any user exists, every request needs a token.
#[test]
fn a_cluster_on_loopback_is_open_until_it_has_a_user() {
    let cluster = Processes::up(1);
    let admin = cluster.admin();
    assert_eq!(cluster.request(1, "GET /v1/users", b"").status, 200, "no token is needed yet");
    let wrong = User { cluster: &cluster, name: "admin".into(), token: "faasm_00".into() };
    assert_eq!(
        wrong.request(1, "GET /v1/nodes", b"").status,
        401,
        "an invalid token should still be rejected"
    );
    let shown = cluster.run_ok(&["user", "whoami"]);
    assert!(shown.starts_with("admin (admin), authenticated by token"), "{shown}");

    cluster.add_user("alice", &[]);
    assert_eq!(cluster.request(1, "GET /v1/nodes", b"").status, 401);
    assert_eq!(admin.request(1, "GET /v1/users", b"").status, 200);
    let text = cluster.run_ok(&["user", "ls"]);
    assert!(text.contains("alice") && text.contains("made with the cluster"), "{text}");

    // The admins cannot be locked out.
    for args in [
        &["user", "rm", "admin"][..],
        &["user", "set", "admin", "--role", "user"],
        &["user", "token", "admin", "--all"],
    ] {
        let output = cluster.faasm(args);
        assert!(!output.status.success() && err(&output).contains("create another"), "{args:?}");
    }
    // An expired token is rejected.
    let short = cluster.run_ok(&["user", "token", "alice", "--expires", "1s"]);
    let short = User { cluster: &cluster, name: "alice".into(), token: short.trim().into() };
    let mut wire = short.connect(1);
    let mut status = || wire.request("GET /v1/whoami", "", b"").0;
    assert_eq!(status(), 200);
    wait_for("the token expires", WAIT_TIMEOUT, || {
        (short.request(1, "GET /v1/whoami", b"").status == 401).then_some(())
    });
    assert_eq!(status(), 401, "an open connection should be rejected too");

    cluster.run_ok(&["user", "rm", "alice"]);
    assert_eq!(
        cluster.request(1, "GET /v1/nodes", b"").status,
        200,
        "the cluster should be in open mode again"
    );
    cluster.restart();
    assert_eq!(admin.request(1, "GET /v1/users", b"").status, 200);
}

#[test]
fn quotas_limit_one_user_without_affecting_others() {
    let cluster = Processes::up(1);
    let size = std::fs::metadata(guest("sleep")).expect("compiled").len();
    let limits = ["--functions", "2", "--bytes", &format!("{}", size * 2 + size / 2)];
    let dave = cluster.add_user("dave", &[&limits[..], &["--running", "3"]].concat());
    let erin = cluster.add_user("erin", &[]);
    erin.must_upload("sleep");

    let rejected = |response: &faasm_testkit::client::Response, status, word: &str| {
        assert_eq!((response.status, response.code().as_str()), (status, "FAASM_EQUOTA"), "{word}");
        assert!(response.text().contains(word), "{}", response.text());
    };
    dave.must_upload("sleep");
    assert_eq!(dave.upload(1, "sleep", "two").status, 200);
    let third = dave.upload(1, "sleep", "three");
    rejected(&third, 403, "2 functions");
    assert_eq!(third.header("retry-after"), "", "the error should not be retryable");
    assert_eq!(
        dave.upload(1, "sleep", "two").status,
        200,
        "a new version should not count as a function"
    );
    cluster.run_ok(&["user", "set", "dave", "--functions", "0"]);
    rejected(&dave.upload(1, "sleep", "three"), 403, "bytes");
    assert_eq!(dave.request(1, "DELETE /v1/functions/dave/two", b"").status, 200);
    assert_eq!(dave.upload(1, "sleep", "three").status, 200);

    let running: Vec<String> = (0..3).map(|_| dave.submit(1, "sleep", "arg=600000")).collect();
    let fourth = dave.invoke(1, "sleep", "arg=1", b"");
    rejected(&fourth, 429, "3 concurrent calls");
    assert_eq!(fourth.header("retry-after"), "1");
    assert_eq!(erin.invoke(1, "sleep", "arg=1", b"").status, 200);
    cluster.run_ok(&["user", "set", "dave", "--running", "4"]);
    assert_eq!(
        dave.invoke(1, "sleep", "arg=1", b"").status,
        200,
        "the new limit should apply immediately"
    );
    for call in &running {
        assert_eq!(dave.request(1, &format!("DELETE /v1/calls/{call}"), b"").status, 200);
    }

    cluster.run_ok(&["user", "set", "dave", "--requests", "5"]);
    let mut wire = dave.connect(1);
    let responses: Vec<(u16, String)> =
        (0..40).map(|_| wire.request("GET /v1/whoami", "", b"")).collect();
    let good = responses.iter().filter(|(status, _)| *status == 200).count();
    assert!((5..40).contains(&good), "{good} of 40 at once");
    let (status, text) = responses.iter().find(|(status, _)| *status != 200).expect("too many");
    assert!(*status == 429 && text.contains("request rate quota (5 per second"), "{status} {text}");
    for _ in 0..20 {
        assert_eq!(erin.request(1, "GET /v1/whoami", b"").status, 200);
    }
    wait_for("dave's requests are admitted again", WAIT_TIMEOUT, || {
        (dave.request(1, "GET /v1/whoami", b"").status == 200).then_some(())
    });
    let shown: Value = dave_whoami(&cluster, &dave);
    assert_eq!(shown["quotas"]["requests"], 5);
}

fn dave_whoami(cluster: &Processes, dave: &User<'_>) -> Value {
    let text = wait_for("whoami succeeds", WAIT_TIMEOUT, || {
        let output =
            cluster.command(&["--json", "user", "whoami", "--token", &dave.token]).output();
        let output = output.expect("faasm should start");
        output.status.success().then_some(output.stdout)
    });
    serde_json::from_slice(&text).expect("JSON")
}

#[test]
fn with_tls_the_command_line_trusts_the_cluster_and_other_clients_get_a_hint() {
    let cluster = Processes::with_options(1, "[gateway]\ntls = true\n");
    let base = cluster.base(1);
    assert!(base.starts_with("https://127.0.0.1:"), "{base}");
    let module = guest("echo");
    let module = module.to_str().expect("a path");
    cluster.run_ok(&["upload", "alice/echo", module]);
    assert_eq!(cluster.run_ok(&["invoke", "alice/echo", "--input", "over TLS"]), "over TLS");
    let token = cluster.run_ok(&["user", "add", "alice"]);
    let token = token.trim();
    let ca = cluster.dir().join("ca/ca.pem");
    let ca = ca.to_str().expect("a path");

    let elsewhere = |args: &[&str]| {
        let args = [&["--cluster", base], args, &["functions"]].concat();
        cluster.command(&args).output().expect("faasm should start")
    };
    let output = elsewhere(&["--ca", ca, "--token", token]);
    assert!(output.status.success(), "{}", err(&output));
    assert!(String::from_utf8_lossy(&output.stdout).contains("alice/echo"));
    let strange = elsewhere(&["--token", token]);
    assert!(
        strange.status.code() == Some(121) && err(&strange).contains("--ca"),
        "{}",
        err(&strange)
    );
    let nobody = elsewhere(&["--ca", ca]);
    assert!(err(&nobody).contains("--token"), "the local admin token should not be sent to a URL");

    // A client that sends plain HTTP is told how to connect.
    let mut plain = TcpStream::connect(base.trim_start_matches("https://")).expect("connected");
    plain.write_all(b"GET /v1/nodes HTTP/1.1\r\nhost: n\r\n\r\n").expect("sent");
    let mut response = String::new();
    plain.read_to_string(&mut response).expect("text");
    assert!(response.starts_with("HTTP/1.1 400 ") && response.contains("https://"), "{response}");
}

#[test]
fn off_loopback_a_node_without_an_admin_does_not_start() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let port = |bound: std::io::Result<std::net::SocketAddr>| bound.expect("an address").port();
    let quic = port(UdpSocket::bind("127.0.0.1:0").and_then(|socket| socket.local_addr()));
    let http = port(TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr()));
    let certs = dir.path().join("n1/certs");
    // The time is limited, in case the node does start.
    let faasm = |args: &[&str]| {
        let args = [&["30", env!("CARGO_BIN_EXE_faasm")], args].concat();
        Command::new("timeout").args(args).output().expect("faasm should start")
    };
    let text = |path: &std::path::Path| path.to_str().expect("a path").to_owned();
    let id = ClusterId::random();
    let authority = CertificateAuthority::create(id).expect("a CA");
    let identity = authority.issue(NodeId(1), &["127.0.0.1".parse().unwrap()]);
    identity.and_then(|identity| identity.save(&certs)).expect("saved");
    let file = dir.path().join("cluster.toml");
    let nodes =
        format!("[[nodes]]\nid = 1\nquic = \"127.0.0.1:{quic}\"\nhttp = \"192.0.2.1:{http}\"\n");
    std::fs::write(&file, format!("name = \"x\"\nid = \"{id}\"\n{nodes}")).expect("written");
    let data = text(&dir.path().join("n1"));
    let output = faasm(&["node", "--config", &text(&file), "--id", "1", "--data-dir", &data]);
    assert!(
        !output.status.success() && err(&output).contains("admin_token_hash"),
        "{}",
        err(&output)
    );
    let hash = "0f".repeat(32);
    let text_with = format!("name = \"x\"\nid = \"{id}\"\nadmin_token_hash = \"{hash}\"\n{nodes}");
    std::fs::write(&file, text_with).expect("written");
    std::fs::remove_file(certs.join("node.pem")).expect("removed");
    let output = faasm(&["node", "--config", &text(&file), "--id", "1", "--data-dir", &data]);
    assert!(!output.status.success() && err(&output).contains("node.pem"), "{}", err(&output));
}
