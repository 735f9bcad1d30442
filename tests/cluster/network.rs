//! The network rules that users and admins set. The test runs its own server on loopback.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;

/// Starts a server that responds with the path of each request, and returns its port.
fn web_server() -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let port = listener.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(client.try_clone().expect("a copy")).lines();
            let head: Vec<_> =
                lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
            write!(client, "HTTP/1.0 200 OK\r\n\r\nthe page {path}").expect("sent");
        }
    });
    port
}

#[test]
fn connections_need_both_a_function_rule_and_a_user_rule() {
    let cluster = Processes::up(1);
    let wasm = guest("fetch");
    let wasm = wasm.to_str().expect("a path");
    let port = web_server().to_string();
    let rule = format!("127.0.0.1:{port}");
    let fails = |args: &[&str], code: i32, word: &str| {
        let output = cluster.faasm(args);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "faasm {args:?}: {text}");
        assert!(text.contains(word), "faasm {args:?} does not mention {word}: {text}");
    };

    // Until a user is added, every request has the admin's rights.
    fails(&["upload", "demo/fetch", wasm, "--net", "127.0.0.1"], 122, "HOST:PORT");
    cluster.run_ok(&["upload", "demo/fetch", wasm, "--net", &rule]);
    let fetch = |user: &str| [format!("{user}/fetch"), "127.0.0.1".into(), port.clone()];
    let [function, host, port] = fetch("demo");
    let message = cluster.run_ok(&["invoke", &function, "--", &host, &port, "/a"]);
    assert_eq!(message, "the page /a");

    let alice = cluster.add_user("alice", &[]);
    let upload = ["upload", "alice/fetch", wasm, "--net", &rule, "--token", &alice.token];
    fails(&upload, 122, "faasm user set alice --net 127.0.0.1:");
    let set = cluster.run_ok(&["user", "set", "alice", "--net", "127.0.0.0/8:*", "--net", "*:443"]);
    assert!(set.contains("127.0.0.0/8:*,*:443"), "{set}");
    cluster.run_ok(&upload);
    let invoke = ["invoke", "alice/fetch", "--token", &alice.token, "--", &host, &port, "/b"];
    assert_eq!(cluster.run_ok(&invoke), "the page /b");

    // The user's current rules apply, not those at the time of the upload.
    cluster.run_ok(&["user", "set", "alice", "--net", "none"]);
    let rejected = alice.invoke(1, "fetch", &format!("arg={host}&arg={port}&arg=/c"), b"");
    let call = rejected.header("faasm-call-id").to_owned();
    let log = cluster.run_ok(&["logs", &call]);
    assert!(log.contains("Permission denied") && log.contains("faasm user set alice"), "{log}");
    cluster.run_ok(&["user", "set", "alice", "--net", "default"]);
    fails(&upload, 122, "faasm user set alice --net 127.0.0.1:");
}
