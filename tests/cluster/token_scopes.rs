//! Tokens that are limited to reading, or to invoking named functions.

use faasm::wire::jobs::bundle;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use serde_json::Value;

const EMPTY: &str = r#"(module (memory (export "memory") 1) (func (export "_start")))"#;

fn token<'a>(cluster: &'a Processes, user: &str, scope: &[&str]) -> User<'a> {
    let token = cluster.run_ok(&[&["user", "token", user], scope].concat());
    User { cluster, name: user.to_owned(), token: token.trim().to_owned() }
}

fn assert_statuses(user: &User<'_>, expected: u16, requests: &[&str]) {
    for request in requests {
        let response = user.request(1, request, b"");
        assert_eq!(response.status, expected, "{request}: {}", response.text());
    }
}

/// Adds alice with the endpoints `hook` and `other`.
fn user_with_endpoints(cluster: &Processes) -> User<'_> {
    let alice = cluster.add_user("alice", &[]);
    let module = wat::parse_str(EMPTY).unwrap();
    for name in ["hook", "other"] {
        let request = format!("PUT /v1/functions/alice/{name}?http");
        let settings = [("faasm-settings", r#"{"environment":{"MODE":"private"}}"#)];
        assert_eq!(alice.request_with(1, &request, &module, &settings).status, 200);
    }
    alice
}

/// Restarts the node, so that it enforces the scopes that it has stored.
fn crash_and_restart(cluster: &Processes) {
    cluster.kill(1);
    cluster.restart();
}

#[test]
fn scopes_are_listed_and_scoped_tokens_do_not_replace_the_last_admin_token() {
    let cluster = Processes::up(1);
    user_with_endpoints(&cluster);
    token(&cluster, "admin", &["--invoke", "alice/hook"]);
    token(&cluster, "admin", &["--read-only"]);
    crash_and_restart(&cluster);

    let listing = cluster.run_ok(&["user", "ls"]);
    assert!(listing.contains("invoke:alice/hook") && listing.contains("read-only"), "{listing}");
    let foreign = cluster.faasm(&["user", "token", "alice", "--invoke", "bob/hook"]);
    assert!(String::from_utf8_lossy(&foreign.stderr).contains("only its own functions"));

    // The admin's scoped tokens could not manage the cluster, and neither could an expired one.
    token(&cluster, "admin", &["--expires", "1ms"]);
    let me: Value = cluster.admin().request(1, "GET /v1/whoami", b"").json();
    let revoke = format!("DELETE /v1/users/admin/tokens/{}", me["token"].as_str().unwrap());
    assert_statuses(&cluster.admin(), 409, &[&revoke]);
}

#[test]
fn an_invoke_token_reaches_only_its_function_and_that_functions_calls() {
    let cluster = Processes::up(1);
    let alice = user_with_endpoints(&cluster);
    let hook = token(&cluster, "alice", &["--invoke", "hook"]);
    let admins_hook = token(&cluster, "admin", &["--invoke", "alice/hook"]);
    crash_and_restart(&cluster);

    let other = alice.submit(1, "other", "");
    for invoker in [&hook, &admins_hook] {
        check_invoker(invoker, &other);
    }
    cluster.run_ok(&["invoke", "alice/hook", "--token", &hook.token, "--", "argument"]);
}

fn check_invoker(invoker: &User<'_>, other_call: &str) {
    let invoke = "POST /v1/functions/alice/hook/invoke";
    let submitted: Value = invoker.request(1, &format!("{invoke}?async"), b"").json();
    let own = format!("GET /v1/calls/{}", submitted["call"].as_str().unwrap());
    let (wait, output) = (format!("{own}?wait=60s"), format!("{own}/output"));
    assert_statuses(invoker, 200, &[&format!("{invoke}?arg=x"), &wait, &output, "GET /v1/whoami"]);
    assert_statuses(invoker, 404, &[&format!("GET /v1/calls/{other_call}")]);
    let denied = [
        &format!("{invoke}?env=MODE%3Dx"),
        &format!("{}/retry", own.replace("GET", "POST")),
        &format!("{own}/tree"),
        &format!("{own}/input"),
        "POST /v1/functions/alice/hook/call?env=MODE%3Dx",
        "POST /v1/functions/alice/other/invoke",
        "GET /v1/functions/alice/other",
        "GET /v1/functions",
        "PUT /v1/functions/alice/hook",
        "PUT /v1/schedules/alice/s?function=hook&cron=*+*+*+*+*",
        "GET /v1/state/alice",
        "GET /v1/files/alice",
        "GET /metrics",
    ];
    assert_statuses(invoker, 403, &denied);
    let mut input = bundle::MAGIC.to_vec();
    bundle::append(&mut input, bundle::ENVIRONMENT, b"MODE=x\0");
    assert_eq!(invoker.request(1, &format!("{invoke}?mpi=1"), &input).status, 403);
    let function = invoker.request(1, "GET /v1/functions/alice/hook", b"").text();
    assert!(function.contains("limits") && !function.contains("private"), "{function}");
    let calls = invoker.request(1, "GET /v1/calls?phase=all", b"").text();
    assert!(calls.contains("alice/hook") && !calls.contains("alice/other"), "{calls}");
}

#[test]
fn a_read_only_token_changes_nothing() {
    let cluster = Processes::up(1);
    let alice = user_with_endpoints(&cluster);
    let reader = token(&cluster, "admin", &["--read-only"]);
    crash_and_restart(&cluster);

    let call = format!("GET /v1/calls/{}", alice.submit(1, "other", ""));
    let allowed = ["GET /v1/functions", "GET /v1/state/alice", "GET /metrics", &call];
    assert_statuses(&reader, 200, &allowed);
    let denied = [
        "POST /v1/functions/alice/hook/invoke",
        "PUT /v1/state/alice/key",
        "DELETE /v1/functions/alice/hook",
        "POST /v1/users/admin/tokens",
        "POST /v1/nodes/tokens",
        "GET /v1/backup",
    ];
    assert_statuses(&reader, 403, &denied);
}

#[test]
fn a_private_endpoint_accepts_only_a_token_that_may_invoke_it() {
    let cluster = Processes::up(1);
    let alice = user_with_endpoints(&cluster);
    let hook = token(&cluster, "alice", &["--invoke", "hook"]);
    let reader = token(&cluster, "admin", &["--read-only"]);
    crash_and_restart(&cluster);

    let is_denied = |user: &User<'_>, name: &str| {
        let function: Value =
            alice.request(1, &format!("GET /v1/functions/alice/{name}"), b"").json();
        let request = faasm_testkit::client::agent().get(function["url"].as_str().unwrap());
        let response = request.header("authorization", format!("Bearer {}", user.token)).call();
        response.unwrap().status() == 403
    };
    assert!(!is_denied(&hook, "hook"));
    assert!(is_denied(&hook, "other") && is_denied(&reader, "hook"));
}
