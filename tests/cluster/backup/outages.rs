//! Restores into a cluster that is temporarily unavailable. A mock replaces the node, whose own
//! timeouts take half a minute.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use faasm_testkit::commands::binary;
use serde_json::{Value, json};

const BACKUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-1.backup");

/// Reads a whole request, and returns its first line.
fn read_request(stream: &TcpStream) -> String {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let mut body = Vec::new();
    while head[0].starts_with("PUT") && !body.ends_with(b"\r\n0\r\n\r\n") {
        assert!(reader.read_until(b'\n', &mut body).unwrap() > 0, "the body is truncated");
    }
    head[0].clone()
}

/// Restores into an empty cluster that gives these responses from the first attempt on. Returns
/// the exit code and the JSON output.
fn restore(responses: Vec<(u16, Value)>, options: &[&str]) -> (Option<i32>, Value) {
    let (listener, dir) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut responses, mut has_begun) = (responses.into_iter(), false);
        for mut stream in listener.incoming().map(Result::unwrap) {
            let line = read_request(&stream);
            has_begun |= line.starts_with("PUT");
            let response =
                if has_begun && line.contains("/v1/restore") { responses.next() } else { None };
            let (status, body) = response.unwrap_or_else(|| (200, json!({})));
            let head = format!("connection: close\r\ncontent-length: {}", body.to_string().len());
            write!(stream, "HTTP/1.1 {status} -\r\n{head}\r\n\r\n{body}").unwrap();
        }
    });
    let mut command = Command::new(binary());
    command.env_clear().env("HOME", dir.path()).current_dir(dir.path());
    command.args(["restore", BACKUP, "--without-secrets", "--json", "--cluster", &url]);
    let output = command.args(options).output().unwrap();
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    (output.status.code(), serde_json::from_slice(&output.stdout).unwrap())
}

fn error(status: u16, code: &str) -> (u16, Value) {
    (status, json!({"error": {"code": code, "detail": "injected"}}))
}

#[test]
fn a_restore_is_retried_only_after_transient_errors() {
    let responses = vec![
        error(504, "FAASM_ETIMEDOUT"),
        error(503, "FAASM_EUNAVAILABLE"),
        (200, json!({})),
        (200, json!({"warnings": ["second attempt"]})),
    ];
    let (code, report) = restore(responses, &[]);
    assert_eq!(code, Some(0));
    assert_eq!(report["warnings"][0], "second attempt");
    assert_eq!(restore(vec![error(429, "FAASM_EQUOTA")], &[]).0, Some(122));
}

#[test]
fn a_restore_succeeds_if_its_last_write_timed_out_but_took_effect() {
    let (_, backup) = restore(Vec::new(), &["--verify"]);
    let status =
        json!({"content": "x", "backup": backup["id"], "complete": true, "warnings": ["kept"]});
    let (code, report) = restore(vec![error(503, "FAASM_EUNAVAILABLE"), (200, status)], &[]);
    assert_eq!(code, Some(0));
    assert_eq!(report["warnings"][0], "kept");
}
