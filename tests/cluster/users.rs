//! Isolation between users: alice cannot reach bob's resources by any route, from outside or from a
//! function. A revocation takes effect immediately on every node.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use faasm::id::CallId;
use faasm::wire::calls::records::row_shard;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::{RawConnection, User};
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

/// The output of bob's function, which no other user may see.
const SECRET: &str = "what bob alone knows";
/// An id that no call has.
const RANDOM: &str = "5c0ffee5c0ffee5c0ffee5c0ffee5c0f";

/// A cluster of two nodes with alice, bob and his resources.
struct Fixture {
    cluster: Processes,
    alice: String,
    bob: String,
    /// One completed and one running call of bob.
    calls: [String; 2],
}

/// Starts on first use. It is not shared, because each test runs in its own process.
static FIXTURE: LazyLock<Fixture> = LazyLock::new(|| {
    let cluster = Processes::up(2);
    let (alice, bob) = (cluster.add_user("alice", &[]), cluster.add_user("bob", &[]));
    bob.must_upload("sleep");
    assert_eq!(bob.upload(1, "echo", "secret").status, 200);
    let ended = bob.request_with(
        1,
        "POST /v1/functions/bob/secret/invoke",
        SECRET.as_bytes(),
        &[("idempotency-key", "bobs key")],
    );
    assert_eq!(ended.text(), SECRET);
    let calls = [ended.header("faasm-call-id").to_owned(), bob.submit(2, "sleep", "arg=600000")];
    let (alice, bob) = (alice.token, bob.token);
    Fixture { cluster, alice, bob, calls }
});

fn user(name: &str, token: &str) -> User<'static> {
    User { cluster: &FIXTURE.cluster, name: name.to_owned(), token: token.to_owned() }
}

fn alice() -> User<'static> {
    user("alice", &FIXTURE.alice)
}

fn bob() -> User<'static> {
    user("bob", &FIXTURE.bob)
}

#[test]
fn only_health_checks_work_without_a_valid_token() {
    let routes = [
        "GET /v1/functions",
        "GET /v1/functions/bob/secret",
        "PUT /v1/functions/bob/secret",
        "DELETE /v1/functions/bob/secret",
        "POST /v1/functions/bob/secret/invoke",
        "GET /v1/calls",
        "GET /v1/nodes",
        "GET /v1/users",
        "PUT /v1/users/eve?role=admin",
        "DELETE /v1/users/bob",
        "POST /v1/users/admin/tokens",
        "GET /metrics",
        "GET /nothing",
    ];
    let cut = &FIXTURE.alice[..FIXTURE.alice.len() - 1];
    for token in ["", "faasm_", "x", &"0".repeat(5000), cut, &FIXTURE.alice.to_uppercase()] {
        for route in routes {
            let (status, body) =
                RawConnection::new(&FIXTURE.cluster, 1, token).request(route, "", b"");
            assert_eq!(status, 401, "{route} with `{token}`: {body}");
            assert!(body.contains("faasm user token") && !body.contains(SECRET), "{body}");
        }
    }
    let response = FIXTURE.cluster.request(1, "GET /v1/nodes", b"");
    assert_eq!(response.header("www-authenticate"), "Bearer realm=\"faasm\"");
    for open in ["GET /healthz", "GET /readyz"] {
        assert_eq!(FIXTURE.cluster.request(2, open, b"").status, 200);
    }
}

#[test]
fn rejections_do_not_reveal_whether_another_users_function_exists() {
    let module = guest_bytes("echo");
    let alice = alice();
    for (method, end, body) in [
        ("GET", "", &b""[..]),
        ("PUT", "", &module),
        ("DELETE", "", b""),
        ("POST", "/invoke", b"x"),
        ("POST", "/invoke?async", b"x"),
    ] {
        let request = |path: &str| {
            let response = alice.request(1, &format!("{method} /v1/functions/{path}{end}"), body);
            (response.status, response.text())
        };
        let there = request("bob/secret");
        assert_eq!(there.0, 403, "{method} {end}: {}", there.1);
        for path in ["bob/none", "nobody/none", "admin/x", "ALICE/secret"] {
            assert_eq!(request(path), there, "{method} {path}{end}");
        }
    }
    assert_eq!(bob().invoke(1, "secret", "", b"still here").text(), "still here");
}

#[test]
fn calls_of_others_look_like_calls_that_do_not_exist() {
    let alice = alice();
    for node in [1, 2] {
        for call in &FIXTURE.calls {
            for (method, end) in [
                ("GET", ""),
                ("GET", "?wait=30s"),
                ("GET", "/output"),
                ("GET", "/logs"),
                ("DELETE", ""),
            ] {
                let request = |id: &str| {
                    let response =
                        alice.request(node, &format!("{method} /v1/calls/{id}{end}"), b"");
                    (response.status, response.text())
                };
                let started = Instant::now();
                let (theirs, none) = (request(call), request(RANDOM));
                assert_eq!(theirs, none, "{method} {end} at n{node}");
                assert_eq!(theirs.0, 404);
                assert!(
                    started.elapsed() < Duration::from_secs(10),
                    "the request waited for bob's call"
                );
            }
        }
    }
    let [ended, running] = &FIXTURE.calls;
    let bob = bob();
    assert_eq!(bob.request(2, &format!("GET /v1/calls/{ended}/output"), b"").text(), SECRET);
    let record: Value = bob.request(1, &format!("GET /v1/calls/{running}"), b"").json();
    assert_eq!(record["phase"], "running", "alice could not cancel it: {record}");
    let admin = FIXTURE.cluster.admin();
    assert_eq!(admin.request(2, &format!("GET /v1/calls/{ended}/output"), b"").text(), SECRET);
}

/// The latency of a lookup does not reveal whether another user has that call.
#[test]
fn lookup_latency_does_not_reveal_another_users_call() {
    // Any lookup is slower if the shard of its id is on the other node, so both ids share a shard.
    let existing: CallId = FIXTURE.calls[0].parse().unwrap();
    let mut other_ids = (1..10_000).map(|bits| CallId(existing.0 ^ bits));
    let missing = other_ids.find(|id| row_shard(*id) == row_shard(existing)).unwrap();
    let mut wire = alice().connect(1);
    // Other processes only add delays, so the fastest lookups are compared.
    let mut fastest = [Duration::MAX; 2];
    for round in 0..400 {
        for which in [round % 2, 1 - round % 2] {
            let (id, started) = ([existing, missing][which], Instant::now());
            assert_eq!(wire.request(&format!("GET /v1/calls/{id}"), "", b"").0, 404);
            fastest[which] = fastest[which].min(started.elapsed());
        }
    }
    let [theirs, none] = fastest;
    // If a hit were served locally, it would be much faster than a miss, which queries the other
    // node.
    assert!(theirs < none * 2 && none < theirs * 2, "{theirs:?} and {none:?}");
}

#[test]
fn listings_show_only_the_users_own_resources() {
    let (alice, bob, admin) = (alice(), bob(), FIXTURE.cluster.admin());
    alice.must_upload("echo");
    alice.must_upload("sleep");
    let mine = alice.submit(1, "sleep", "arg=600000");
    for node in [1, 2] {
        let functions = |who: &User<'_>, query: &str| {
            who.request(node, &format!("GET /v1/functions{query}"), b"").text()
        };
        let seen = functions(&alice, "");
        assert!(seen.contains("alice/echo") && !seen.contains("bob"), "{seen}");
        assert!(functions(&admin, "").contains("bob/secret"));
        assert!(!functions(&admin, "?user=alice").contains("bob"));
        let theirs = FIXTURE.calls[1].clone();
        assert!(alice.calls(node, "").contains(&mine));
        assert!(!alice.calls(node, "").contains(&theirs));
        // The calls of other users do not displace a user's own.
        assert_eq!(bob.calls(node, "limit=1"), [theirs.as_str()]);
        assert!(admin.calls(node, "").contains(&mine) && admin.calls(node, "").contains(&theirs));
        assert!(!admin.calls(node, "user=alice").contains(&theirs));
        for route in ["/v1/functions?user=bob", "/v1/calls?user=bob", "/v1/calls?user=nobody"] {
            assert_eq!(alice.request(node, &format!("GET {route}"), b"").status, 403, "{route}");
        }
    }
    assert_eq!(alice.request(2, &format!("DELETE /v1/calls/{mine}"), b"").status, 200);
}

#[test]
fn admin_routes_reject_ordinary_users() {
    let alice = alice();
    for route in [
        "GET /v1/users",
        "PUT /v1/users/eve",
        "PUT /v1/users/alice?role=admin",
        "PATCH /v1/users/alice?role=admin",
        "PATCH /v1/users/alice?requests=0",
        "DELETE /v1/users/bob",
        "POST /v1/users/bob/tokens",
        "POST /v1/users/alice/tokens",
        "DELETE /v1/users/bob/tokens",
        "DELETE /v1/users/bob/tokens/00",
        "GET /metrics",
    ] {
        let response = alice.request(1, route, b"");
        assert_eq!((response.status, response.code().as_str()), (403, "FAASM_EPERM"), "{route}");
    }
    let me: Value = alice.request(1, "GET /v1/whoami", b"").json();
    assert_eq!((&me["user"], &me["role"]), (&"alice".into(), &"user".into()));
    let nodes: Value = alice.request(1, "GET /v1/nodes", b"").json();
    assert_eq!(nodes["nodes"].as_array().map(Vec::len), Some(2));
    let users = FIXTURE.cluster.run_ok(&["user", "ls"]);
    assert!(users.contains("alice  user"), "{users}");
    assert!(!users.contains(&FIXTURE.alice), "a token is shown once");
}

#[test]
fn crafted_paths_and_headers_do_not_reach_another_user() {
    let lines = [
        "POST /v1/functions/alice/../bob/secret/invoke",
        "POST /v1/functions/alice/%2e%2e/bob/secret/invoke",
        "POST /v1/functions/alice/..%2fbob%2fsecret/invoke",
        "POST /v1/functions/alice%2f..%2fbob/secret/invoke",
        "POST /v1/functions/%62ob/secret/invoke",
        "POST /v1/functions//bob/secret/invoke",
        "POST //v1/functions/bob/secret/invoke",
        "POST /v1//functions/bob/secret/invoke",
        "POST /V1/FUNCTIONS/bob/secret/invoke",
        "POST /v1/functions/BOB/secret/invoke",
        "POST /v1/functions/bob/secret/invoke/",
        "POST /v1/functions/bob;alice/secret/invoke",
        "POST /v1/functions/bob%00/secret/invoke",
        "POST /v1/functions/alice/secret/invoke?user=bob",
        "POST /v1/functions/bob/secret/invoke?user=alice",
        "POST http://n/v1/functions/bob/secret/invoke",
        "GET /v1/functions/alice?user=bob",
        "GET /v1/functions/bob/secret?user=alice",
        "GET /v1/functions?user=alice&user=bob",
        "GET /v1/functions?user=%62ob",
        "GET /healthz/../v1/functions/bob/secret",
        "HEAD /v1/functions/bob/secret",
        "OPTIONS /v1/functions/bob/secret",
    ];
    let headers = [
        "",
        "x-user: bob\r\n",
        "x-forwarded-user: bob\r\nx-forwarded-for: 127.0.0.1\r\nforwarded: for=127.0.0.1\r\n",
        "x-http-method-override: GET\r\nx-original-url: /v1/users\r\n",
        "cookie: user=bob; token=bob\r\n",
    ];
    for line in lines {
        for headers in headers {
            let mut wire = alice().connect(1);
            wire.send(line, headers, SECRET.as_bytes());
            // A response to HEAD has a length but no body.
            if line.starts_with("HEAD") {
                continue;
            }
            let (status, body) = wire.receive();
            assert!((400..500).contains(&status), "{line} {headers}: {status} {body}");
            assert!(!body.contains(SECRET), "{line}: {body}");
        }
    }
    // Two tokens are rejected, in either order.
    let second = format!("authorization: Bearer {}\r\n", FIXTURE.bob);
    let (status, _) = alice().connect(1).request("GET /v1/functions", &second, b"");
    assert_eq!(status, 401);
}

#[test]
fn names_and_keys_are_scoped_to_their_user() {
    let alice = alice();
    alice.must_upload("echo");
    assert_eq!(alice.upload(1, "args", "secret").status, 200);
    let response = alice.invoke(2, "secret", "arg=hers", b"");
    assert!(response.text().contains("hers"), "her own function of that name: {}", response.text());
    assert_eq!(bob().invoke(2, "secret", "", b"his").text(), "his");
    let line = "POST /v1/functions/alice/echo/invoke";
    for node in [1, 2] {
        let response = alice.request_with(node, line, b"hers", &[("idempotency-key", "bobs key")]);
        assert_eq!(response.text(), "hers", "bob's key names bob's call only");
    }
}

#[test]
fn a_function_reaches_only_its_users_functions_and_calls() {
    alice().must_upload("intruder");
    let names = [
        "bob/secret",
        "/bob/secret",
        "../bob/secret",
        "..%2Fbob%2Fsecret",
        "bob%2fsecret",
        "bob.secret",
        "bob\\secret",
        "BOB/SECRET",
        "alice/../bob/secret",
        "//secret",
        " secret",
        "nothing",
        "bob",
        ".",
        "..",
        "*",
        "secret/",
        "bob:secret",
    ];
    let query: Vec<_> = names.iter().map(|name| format!("arg={}", encoded(name))).collect();
    let response = alice().invoke(1, "intruder", &query.join("&"), b"");
    assert_eq!(response.header("faasm-result"), "0", "{}", response.text());
    assert_eq!(response.text(), "kept out");
}

fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect()
}

#[test]
fn a_token_cannot_exceed_its_users_rights_on_the_command_line() {
    alice().must_upload("echo");
    let faasm = |args: &[&str]| {
        let output = FIXTURE.cluster.command(args).env("FAASM_TOKEN", &FIXTURE.alice).output();
        let output = output.expect("faasm should start");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert_eq!(faasm(&["functions", "alice"]).0, Some(0));
    for args in [&["functions", "bob"][..], &["delete", "bob/secret"], &["user", "rm", "bob"]] {
        let (code, error) = faasm(args);
        assert!(code == Some(122) && error.contains("FAASM_EPERM"), "{args:?}: {error}");
    }
    let (code, error) = faasm(&["output", &FIXTURE.calls[0]]);
    assert!(code == Some(122) && error.contains("FAASM_ENOENT"), "{error}");
}

/// On three nodes, revoking a token aborts exactly what depends on it, and removing a user aborts
/// all of the user's calls.
#[test]
fn revocations_and_user_removals_take_effect_immediately_on_every_node() {
    let cluster = Processes::up(3);
    let carol = cluster.add_user("carol", &[]);
    carol.must_upload("sleep");
    let second = cluster.run_ok(&["user", "token", "carol", "--label", "second"]);
    let other = User { cluster: &cluster, name: "carol".into(), token: second.trim().into() };

    let mut kept: Vec<RawConnection> = (1..=3).map(|node| carol.connect(node)).collect();
    for wire in &mut kept {
        assert_eq!(wire.request("GET /v1/whoami", "", b"").0, 200);
    }
    let call = other.submit(1, "sleep", "arg=600000&timeout=1h");
    let mut invokes: Vec<RawConnection> = (1..=3).map(|node| carol.connect(node)).collect();
    for wire in &mut invokes {
        wire.send("POST /v1/functions/carol/sleep/invoke?arg=600000", "", b"");
    }
    let mut waits: Vec<RawConnection> = (1..=3).map(|node| carol.connect(node)).collect();
    for wire in &mut waits {
        wire.send(&format!("GET /v1/calls/{call}?wait=300s"), "", b"");
    }
    wait_for("four calls run", WAIT_TIMEOUT, || (other.calls(2, "").len() == 4).then_some(()));

    let listed: Value = serde_json::from_str(&cluster.run_ok(&["--json", "user", "ls"])).unwrap();
    let users = listed["users"].as_array().expect("users");
    let tokens =
        users.iter().find(|user| user["user"] == "carol").expect("carol")["tokens"].clone();
    let first = tokens.as_array().unwrap().iter().find(|token| token["label"] == "first");
    let id = first.expect("the first token")["id"].as_str().unwrap();
    cluster.run_ok(&["user", "token", "carol", "--revoke", id]);
    let revoked = Instant::now();
    for (node, wire) in kept.iter_mut().enumerate() {
        assert_eq!(wire.request("GET /v1/whoami", "", b"").0, 401, "kept open to n{}", node + 1);
    }
    for wire in invokes.iter_mut().chain(&mut waits) {
        let (status, body) = wire.receive();
        assert!(status == 401 && body.contains("revoked"), "{status} {body}");
    }
    assert!(revoked.elapsed() < Duration::from_secs(5), "{:?}", revoked.elapsed());
    wait_for("the calls of those clients are aborted", WAIT_TIMEOUT, || {
        (other.calls(3, "") == [call.as_str()]).then_some(())
    });

    let running: Vec<String> =
        (1..=3).map(|node| other.submit(node, "sleep", "arg=600000")).collect();
    for call in &running {
        wait_for("a call runs", WAIT_TIMEOUT, || {
            let record: Value = other.request(1, &format!("GET /v1/calls/{call}"), b"").json();
            (record["phase"] == "running").then_some(())
        });
    }
    assert_eq!(other.request(1, "PUT /v1/state/carol/secret", b"of carol").status, 201);
    let mut wire = other.connect(2);
    wire.send(&format!("GET /v1/calls/{call}?wait=300s"), "", b"");
    cluster.run_ok(&["user", "rm", "carol"]);
    assert_eq!(wire.receive().0, 401);
    let admin = cluster.admin();
    for node in 1..=3 {
        assert_eq!(other.request(node, "GET /v1/calls", b"").status, 401);
        wait_for("no instance is left", WAIT_TIMEOUT, || {
            let text = admin.request(node, "GET /metrics", b"").text();
            text.lines().any(|line| line == "faasm_instances 0").then_some(())
        });
        wait_for("no call is left", WAIT_TIMEOUT, || {
            admin.calls(node, "").is_empty().then_some(())
        });
        let functions = admin.request(node, "GET /v1/functions", b"").text();
        assert!(!functions.contains("carol"), "{functions}");
    }
    // A new user with the same name inherits nothing.
    let again = cluster.add_user("carol", &[]);
    for call in running.iter().chain([&call]) {
        assert_eq!(again.request(1, &format!("GET /v1/calls/{call}"), b"").status, 404);
    }
    assert_eq!(again.invoke(1, "sleep", "arg=1", b"").status, 404);
    assert_eq!(again.request(2, "GET /v1/state/carol/secret", b"").status, 404);
}

#[test]
fn a_new_user_inherits_nothing_from_an_interrupted_removal() {
    let cluster = Processes::up(1);
    let (admin, dave) = (cluster.admin(), cluster.add_user("dave", &[]));
    let mut wire = dave.connect(1);
    for key in 0..200 {
        assert_eq!(wire.request(&format!("PUT /v1/state/dave/private-{key}"), "", b"x").0, 201);
    }
    let mut removal = admin.connect(1);
    removal.send("DELETE /v1/users/dave", "", b"");
    // A pause between the requests would usually miss the deletion.
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while wire.request("GET /v1/whoami", "", b"").0 != 401 {
        assert!(Instant::now() < deadline, "the token should be revoked");
    }
    cluster.kill(1);
    cluster.restart();

    let added = admin.request(1, "PUT /v1/users/dave", b"");
    if added.status != 200 {
        assert!(added.text().contains("faasm user rm dave"), "{}", added.text());
        cluster.run_ok(&["user", "rm", "dave"]);
        cluster.add_user("dave", &[]);
    }
    assert!(!cluster.run_ok(&["state", "ls", "dave"]).contains("private"));
}
