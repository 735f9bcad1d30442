//! `faasm backup` and `faasm restore`, between clusters of real processes.

mod actors;
mod failover;
mod failures;
mod instant;
mod losses;
mod outages;
mod resumption;
mod s3;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

const MIB: usize = 1 << 20;
/// Needs percent-encoding, and is not a valid name in a tar archive or on every file system.
const ODD: &str = "%20a%0Ab%22%5C%C3%BC";

fn text(path: &Path) -> &str {
    path.to_str().expect("temporary paths are UTF-8")
}

/// Sends a request that must succeed.
fn must(user: &User<'_>, line: &str, body: &[u8]) -> Vec<u8> {
    let response = user.request(1, line, body);
    assert!(response.status < 300, "{line}: {} {}", response.status, response.text());
    response.body
}

fn json(user: &User<'_>, line: &str) -> Value {
    serde_json::from_slice(&must(user, line, b"")).expect("the response is JSON")
}

/// Runs `faasm`, which must fail with this code. Returns its stderr.
fn fails(cluster: &Processes, args: &[&str], code: i32) -> String {
    let output = cluster.faasm(args);
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "faasm {args:?}: {error}");
    error
}

/// A cluster whose commands keep their backup key in `dir`.
fn cluster_with_key_in(dir: &Path, nodes: usize, options: &str) -> Processes {
    Processes::with_environment(nodes, options, vec![("XDG_CONFIG_HOME", dir.to_owned())])
}

fn pattern(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn submit(user: &User<'_>, query: &str, input: &[u8]) -> String {
    let accepted = must(user, &format!("POST /v1/functions/alice/f/invoke?async&{query}"), input);
    let accepted: Value = serde_json::from_slice(&accepted).expect("the response is JSON");
    accepted["call"].as_str().expect("a call id").to_owned()
}

fn store_data(alice: &User<'_>) {
    for (line, body) in [
        (format!("PUT /v1/state/alice/{ODD}"), &b"odd"[..]),
        ("PUT /v1/state/alice/empty".into(), b""),
        ("PUT /v1/state/alice/large".into(), &pattern(2 * MIB + 5)),
        ("PUT /v1/state/alice/sparse".into(), b"start"),
        ("PUT /v1/state/alice/sparse?offset=68719476736".into(), b"end"),
        ("PUT /v1/state/alice/queue".into(), b"base"),
        ("PUT /v1/state/alice/queue?append".into(), b"one"),
        ("PUT /v1/state/alice/queue?offset=9000".into(), b"gap"),
        ("PUT /v1/state/alice/queue?append".into(), b"two"),
        ("PUT /v1/state/alice/queue?append".into(), b"three"),
        (
            "PUT /v1/files/alice/tree/note?parents&mode=751&modified=2020-01-02T03:04:05Z".into(),
            b"note",
        ),
        (format!("PUT /v1/files/alice/tree/{ODD}/empty?parents"), b""),
        ("PUT /v1/files/alice/tree/medium".into(), &pattern(100_000)),
        ("PUT /v1/files/alice/tree/large".into(), &pattern(2 * MIB + 5)),
        ("PUT /v1/files/alice/tree/nothing?folder&mode=700".into(), b""),
        ("PUT /v1/files/alice/tree/link?link=../missing".into(), b""),
        ("POST /v1/functions/alice/f/invoke?arg=create".into(), b""),
    ] {
        must(alice, &line, body);
    }
}

/// Rewrites a value and a file with one repeated byte, until `stop` is set.
fn rewrite(alice: &User<'_>, rounds: &AtomicU32, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        let bytes = vec![rounds.load(Ordering::Relaxed) as u8; 3 * MIB];
        must(alice, "PUT /v1/state/alice/hot", &bytes);
        must(alice, "PUT /v1/files/alice/hot", &bytes);
        rounds.fetch_add(1, Ordering::Relaxed);
    }
}

fn assert_same_data(old: &User<'_>, new: &User<'_>) {
    let values = [ODD, "empty", "large", "queue"].map(|key| format!("GET /v1/state/alice/{key}"));
    // An archive has the names, contents, modes, times and link targets.
    for line in values.iter().map(String::as_str).chain(["GET /v1/files/alice/tree?pack"]) {
        assert!(must(old, line, b"") == must(new, line, b""), "{line}");
    }
    let end =
        new.request_with(1, "GET /v1/state/alice/sparse", b"", &[("range", "bytes=68719476735-")]);
    assert_eq!(end.body, b"\0end");
    for line in ["GET /v1/state/alice/hot", "GET /v1/files/alice/hot"] {
        let bytes = must(new, line, b"");
        assert!(bytes == vec![bytes[0]; 3 * MIB], "{line} is torn");
    }
    let inspected = must(new, "POST /v1/functions/alice/f/invoke?arg=inspect", b"");
    assert_eq!(
        String::from_utf8_lossy(&inspected),
        "inline-secret named-secret links=2 same=1 100 end onetwo"
    );
}

/// Uploads two versions of `alice/f`, with both kinds of secret and a pin to n2.
fn upload_function(cluster: &Processes, alice: &User<'_>) {
    cluster.run_ok(&["upload", "alice/f", text(&guest("echo"))]);
    must(alice, "PUT /v1/secrets/alice/named", b"named-secret");
    let module = guest("backup");
    let options = [
        "--snapshot",
        "--secret",
        "KEY=inline-secret",
        "--use-secret",
        "NAMED=named",
        "--pin",
        "n2",
    ];
    cluster.run_ok(&[&["upload", "alice/f", text(&module)], &options[..]].concat());
}

#[test]
fn a_backup_under_load_is_restored_into_a_cluster_of_another_size() {
    let dir = tempfile::tempdir().unwrap();
    let (file, key) = (dir.path().join("backup"), dir.path().join("keys/key"));
    let arguments = |command| [command, text(&file), "--key-file", text(&key)];
    let old = Processes::up(2);
    let alice = old.add_user("alice", &["--functions", "7"]);
    upload_function(&old, &alice);
    store_data(&alice);
    must(&old.admin(), "PUT /v1/files/unregistered/file", b"no account");
    let (keyed, key_header) = ("POST /v1/functions/alice/f/invoke", [("idempotency-key", "order")]);
    assert_eq!(alice.request_with(1, keyed, b"first", &key_header).text(), "first");
    let completed = submit(&alice, "", &pattern(MIB + 1));
    assert_eq!(json(&alice, &format!("GET /v1/calls/{completed}?wait=20s"))["result"], 0);
    let (delayed, running) =
        (submit(&alice, "in=10h", &pattern(MIB)), submit(&alice, "arg=sleep", b""));
    let phase =
        |user: &User<'_>, call: &str| json(user, &format!("GET /v1/calls/{call}"))["phase"].clone();
    wait_for("the call runs", WAIT_TIMEOUT, || {
        (phase(&alice, &running) == "running").then_some(())
    });
    for name in ["active", "paused"] {
        old.run_ok(&["schedule", "add", name, "0 3 29 2 *", "alice/f"]);
    }
    old.run_ok(&["schedule", "pause", "alice/paused"]);

    let (rounds, stop) = (AtomicU32::new(0), AtomicBool::new(false));
    let output = std::thread::scope(|scope| {
        scope.spawn(|| rewrite(&alice, &rounds, &stop));
        wait_for("the first rewrite", WAIT_TIMEOUT, || {
            (rounds.load(Ordering::Relaxed) > 0).then_some(())
        });
        let output = old.faasm(&arguments("backup"));
        stop.store(true, Ordering::Relaxed);
        output
    });
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(old.metric(1, "faasm_backup_last_success_timestamp_seconds", "") > Some(0.0));
    let bytes = std::fs::read(&file).unwrap();
    assert!(bytes.len() < 32 * MIB, "holes should take no space");
    for secret in ["inline-secret", "named-secret"] {
        assert!(memchr::memmem::find(&bytes, secret.as_bytes()).is_none(), "{secret} is readable");
    }
    for path in [&file, &key] {
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    assert!(fails(&old, &arguments("restore"), 122).contains("not empty"));
    assert_eq!(alice.request(1, "GET /v1/backup", b"").status, 403);

    let new = Processes::up(1);
    let output = new.faasm(&arguments("restore"));
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && warnings.contains("alice/f was pinned"), "{warnings}");
    let restored = User { cluster: &new, name: alice.name.clone(), token: alice.token.clone() };
    assert_same_data(&alice, &restored);
    let old_admin = User { cluster: &new, ..old.admin() };
    for admin in [new.admin(), old_admin] {
        assert_eq!(must(&admin, "GET /v1/files/unregistered/file", b""), b"no account");
    }
    let same = [
        "whoami",
        "schedules",
        "secrets",
        &format!("calls/{completed}"),
        &format!("calls/{completed}/logs"),
    ];
    for line in same.map(|path| format!("GET /v1/{path}")) {
        assert_eq!(
            alice.request(1, &line, b"").text(),
            String::from_utf8_lossy(&must(&restored, &line, b""))
        );
    }
    assert!(must(&restored, &format!("GET /v1/calls/{completed}/output"), b"") == pattern(MIB + 1));
    assert_eq!(restored.request_with(1, keyed, b"second", &key_header).text(), "first");
    assert_eq!(phase(&restored, &delayed), "queued");
    assert_eq!(
        json(&restored, &format!("GET /v1/calls/{running}"))["error"]["code"],
        "FAASM_EHOSTLOST"
    );
    new.run_ok(&["schedule", "rm", "alice/active"]);
    new.run_ok(&["rollback", "alice/f", "1"]);
    assert_eq!(restored.invoke(1, "f", "", b"version 1").text(), "version 1");
    assert!(fails(&new, &arguments("restore"), 122).contains("already been restored"));
}
