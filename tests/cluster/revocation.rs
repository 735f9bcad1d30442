//! Requests in flight end when their caller loses access, also if the response has begun.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Instant;

use faasm_testkit::actors::Batch;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

const HOLD: &str = "PUT /v1/object-sessions/alice/30313233343536373839616263646566/hold";
const LAST_CHUNK: &[u8] = b"\r\n0\r\n\r\n";
/// The exit code of a request that the cluster rejects.
const REJECTED: i32 = 122;

/// A request whose response is read only as far as a test needs.
struct OpenRequest {
    line: String,
    stream: TcpStream,
}

impl OpenRequest {
    /// An empty token is not sent.
    fn send(user: &User<'_>, node: usize, line: &str, body: &[u8]) -> Self {
        let address = user.cluster.base(node).trim_start_matches("http://");
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let mut head = format!("{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n");
        if !user.token.is_empty() {
            head += &format!("authorization: Bearer {}\r\n", user.token);
        }
        head += &format!("content-length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        Self { line: line.to_owned(), stream }
    }

    /// Waits for the head of the response, and asserts its status.
    fn with_status(mut self, status: u16) -> Self {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            self.stream.read_exact(&mut byte).expect("the response should begin");
            head.extend(byte);
        }
        let head = String::from_utf8_lossy(&head);
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{}: {head}", self.line);
        self
    }

    /// Reads until the node closes the connection.
    fn rest(&mut self) -> Vec<u8> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut rest = Vec::new();
        let mut buffer = vec![0; 1 << 16];
        loop {
            assert!(Instant::now() < deadline, "{} should end", self.line);
            match self.stream.read(&mut buffer) {
                Ok(0) => return rest,
                Ok(length) => rest.extend(&buffer[..length]),
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return rest,
                Err(error) => panic!("{} should end: {error}", self.line),
            }
        }
    }

    fn assert_aborted(mut self) {
        assert!(!self.rest().ends_with(LAST_CHUNK), "{} should not look complete", self.line);
    }
}

fn new_token<'a>(cluster: &'a Processes, name: &str, options: &[&str]) -> User<'a> {
    let token = cluster.run_ok(&[&["user", "token", name], options].concat());
    User { cluster, name: name.to_owned(), token: token.trim().to_owned() }
}

fn token_id(user: &User<'_>) -> String {
    let me: serde_json::Value = user.request(1, "GET /v1/whoami", b"").json();
    me["token"].as_str().unwrap().to_owned()
}

#[test]
fn a_revoked_token_loses_its_responses_on_every_node() {
    let cluster = Processes::up(2);
    let alice = cluster.add_user("alice", &[]);
    alice.must_upload("prints_slowly");
    let line = "PUT /v1/functions/alice/probe?actor=volatile";
    assert_eq!(alice.request(1, line, &guest_bytes("actors/probe")).status, 200);
    let call = alice.submit(1, "prints_slowly", "arg=600");
    let follow = format!("GET /v1/calls/{call}/logs?follow");
    let mut kept = OpenRequest::send(&alice, 2, &follow, b"").with_status(200);

    let leaked = new_token(&cluster, "alice", &[]);
    let invoke = "POST /v1/functions/alice/prints_slowly/invoke?arg=600";
    let mut responses = Vec::new();
    for node in [1, 2] {
        let batch = Batch { sender: node as u64, first: 1, messages: &["sleep 600000".into()] };
        for (line, body) in [
            (follow.clone(), Vec::new()),
            (format!("{invoke}&stream"), Vec::new()),
            (format!("{invoke}&logs"), Vec::new()),
            (batch.request_line("probe", "key"), batch.body()),
            (HOLD.to_owned(), Vec::new()),
        ] {
            responses.push(OpenRequest::send(&leaked, node, &line, &body).with_status(200));
        }
    }
    cluster.run_ok(&["user", "token", "alice", "--revoke", &token_id(&leaked)]);
    responses.into_iter().for_each(OpenRequest::assert_aborted);

    wait_for("only the durable call remains", WAIT_TIMEOUT, || {
        let view: serde_json::Value = alice.request(1, "GET /v1/calls", b"").json();
        let calls = view["calls"].as_array().unwrap().iter();
        (calls.filter(|it| it["function"] == "alice/prints_slowly").count() == 1).then_some(())
    });
    assert_eq!(alice.request(1, &format!("DELETE /v1/calls/{call}"), b"").status, 200);
    assert!(kept.rest().ends_with(LAST_CHUNK), "the user's other token should be unaffected");
}

#[test]
fn a_followed_log_ends_with_an_error_that_names_the_token() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    alice.must_upload("prints_slowly");
    let call = alice.submit(1, "prints_slowly", "arg=600");
    let leaked = new_token(&cluster, "alice", &[]);
    let mut command = cluster.command(&["logs", "--follow", &call, "--token", &leaked.token]);
    let mut follower = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    follower.stdout.as_mut().unwrap().read_exact(&mut [0]).expect("the log should begin");

    cluster.run_ok(&["user", "token", "alice", "--revoke", &token_id(&leaked)]);
    let output = follower.wait_with_output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(REJECTED), "{message}");
    assert!(message.contains("FAASM_EPERM: the token is invalid, expired or revoked"), "{message}");
}

#[test]
fn a_response_ends_with_open_mode_its_token_or_its_user() {
    let cluster = Processes::up(1);
    let hold = |user: &User<'_>| OpenRequest::send(user, 1, HOLD, b"").with_status(200);
    let anonymous = hold(&User { cluster: &cluster, name: "admin".into(), token: String::new() });
    let alice = cluster.add_user("alice", &[]);
    anonymous.assert_aborted();

    hold(&new_token(&cluster, "alice", &["--expires", "2s"])).assert_aborted();

    let removed = hold(&alice);
    cluster.run_ok(&["user", "rm", "alice"]);
    removed.assert_aborted();
}

#[test]
fn an_admins_token_can_revoke_itself_which_ends_its_restore() {
    let cluster = Processes::up(1);
    let admin = new_token(&cluster, "admin", &[]);
    let address = cluster.base(1).trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let line = "PUT /v1/restore".to_owned();
    let headers =
        "host: localhost\r\nconnection: close\r\nexpect: 100-continue\r\ncontent-length: 1000";
    write!(stream, "{line} HTTP/1.1\r\n{headers}\r\nauthorization: Bearer {}\r\n\r\n", admin.token)
        .unwrap();
    // The handler is now waiting for the body.
    let restore = OpenRequest { line, stream }.with_status(100);

    let line = format!("DELETE /v1/users/admin/tokens/{}", token_id(&admin));
    assert_eq!(admin.request(1, &line, b"").status, 200);
    let error = String::from_utf8(restore.with_status(401).rest()).unwrap();
    assert!(error.contains("the request may have taken effect"), "{error}");
}
