//! This build reads all data that released versions stored. `tests/data` describes the archives.

mod archive;
mod fourth_release;
mod second_release;
mod third_release;

use faasm::api::calls::{FunctionView, FunctionsView};
use faasm::api::nodes::TokensView;
use faasm::api::users::UsersView;
use faasm::wire::users::UserQuotas;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use self::archive::UpgradedCluster;

const NODES: std::ops::RangeInclusive<usize> = 1..=3;
const MIB: u64 = 1 << 20;
/// Tokens of the users in `v1.tar.xz`.
const ALICE: &str = "faasm_7a2cf24b2d3dddff023d91b9a4975a9ac164809fbc88bbf4154e2064f81d7d72";
const BOB: &str = "faasm_84ec1c3713bb2d005b469a8f358f1899350af075303c23a456d200c8c40167e5";
/// The name of its join token, for two nodes.
const JOIN_TOKEN: &str = "79ef89583ae3";

fn user<'a>(cluster: &'a Processes, name: &str, token: &str) -> User<'a> {
    User { cluster, name: name.to_owned(), token: token.to_owned() }
}

/// Sends a user's request, which must succeed, and returns the result.
fn get(user: &User<'_>, node: usize, line: &str) -> Vec<u8> {
    let response = user.request(node, line, b"");
    assert_eq!(response.status, 200, "{}, n{node}: {line}: {}", user.name, response.text());
    response.body
}

/// Runs `assert_retained` until the day on which a call's record expires. After that day, the record
/// must be deleted. During it, the record may be in either state.
fn assert_retention(
    (user, node): (&User<'_>, usize),
    call: &str,
    expiry_day: &str,
    assert_retained: impl FnOnce(),
) {
    let expiry_day: jiff::Timestamp = expiry_day.parse().expect("the day should be a timestamp");
    let now = jiff::Timestamp::now();
    if now < expiry_day {
        return assert_retained();
    }
    let may_remain = now < expiry_day + jiff::SignedDuration::from_hours(24);
    wait_for("the expired call is deleted", WAIT_TIMEOUT, || {
        let status = user.request(node, &format!("GET /v1/calls/{call}/output"), b"").status;
        (status == 404 || (status == 200 && may_remain)).then_some(())
    });
}

fn assert_users(cluster: &Processes, node: usize) {
    let users = cluster.admin().request(node, "GET /v1/users", b"").json::<UsersView>().users;
    let alice = UserQuotas { functions: 20, bytes: 100 * MIB, running: 100, requests: 50 };
    let wanted = [
        ("admin", "admin", UserQuotas::default()),
        ("alice", "user", alice),
        ("bob", "user", UserQuotas::default()),
    ];
    for (name, role, quotas) in wanted {
        let user = users.iter().find(|user| user.user == name).expect(name);
        assert_eq!((&*user.role, user.quotas, user.tokens.len()), (role, quotas, 1), "{name}");
    }
}

fn functions_run(cluster: &Processes, node: usize) {
    let admin = cluster.admin();
    let all = admin.request(node, "GET /v1/functions", b"").json::<FunctionsView>().functions;
    let find = |name: &str| -> &FunctionView {
        all.iter().find(|function| function.function == name).expect(name)
    };
    let hello = find("alice/hello");
    assert_eq!((hello.retries, &*hello.policy, hello.version_number), (2, "spread", 1));
    assert_eq!(find("bob/hello").limits.memory, 64 * MIB);
    assert_eq!((find("alice/noop").retries, find("alice/log").retries), (0, 0));
    for (name, token, function, output) in [
        ("alice", ALICE, "hello", "Hello Ada: again\n"),
        ("alice", ALICE, "noop", ""),
        ("bob", BOB, "hello", "Hello Ada: again\n"),
    ] {
        let response = user(cluster, name, token).invoke(node, function, "arg=Ada", b"again");
        assert_eq!(
            (response.status, &*response.text()),
            (200, output),
            "{name}/{function}, n{node}"
        );
    }
}

/// `logged` is how often alice's function `log` ran: it appends three words, and counts itself under
/// the counter's global lock.
fn assert_values(cluster: &Processes, node: usize, logged: u64) {
    let (alice, bob) = (user(cluster, "alice", ALICE), user(cluster, "bob", BOB));
    let all_bytes: Vec<u8> = (0..64).flat_map(|_| 0..=255).collect();
    let elements: String = (1..=logged).map(|time| format!("onetwothree-{time}")).collect();
    for (user, key, value) in [
        (&alice, "small", b"a small value".to_vec()),
        (&alice, "large", vec![b'x'; 300_000]),
        (&alice, "empty", Vec::new()),
        (&alice, "with%20space/and%20%C3%BC", all_bytes.clone()),
        (&bob, "small", all_bytes),
        (&alice, "log", elements.into_bytes()),
        (&alice, "count", logged.to_le_bytes().to_vec()),
    ] {
        let found = get(user, node, &format!("GET /v1/state/{}/{key}", user.name));
        assert!(found == value, "{}/{key}, n{node}: {} bytes", user.name, found.len());
    }
    let gone = alice.request(node, "GET /v1/state/alice/gone", b"");
    assert_eq!((gone.status, &*gone.code()), (404, "FAASM_ENOENT"));
    let log: serde_json::Value = alice.request(node, "GET /v1/state/alice/log?info", b"").json();
    assert_eq!(log["appended"], 3 * logged, "{log}");
}

#[test]
fn data_of_the_first_release_is_readable_and_usable() {
    let cluster = UpgradedCluster::start("v1.tar.xz");
    let has_compiled = |node| {
        cluster
            .metric(node, "faasm_module_compile_seconds_count", "")
            .is_some_and(|count| count > 0.0)
    };
    wait_for("modules are compiled without a call", WAIT_TIMEOUT, || {
        NODES.map(has_compiled).find(|compiled| *compiled)
    });
    for node in NODES {
        assert_eq!(cluster.ready(node).unwrap().1.web, None, "an upgrade should open no port");
        assert_users(&cluster, node);
        functions_run(&cluster, node);
        assert_values(&cluster, node, 3);
    }

    let alice = user(&cluster, "alice", ALICE);
    let logged = alice.invoke(2, "log", "", b"one two three-4");
    assert_eq!((logged.status, logged.header("faasm-result")), (200, "0"), "{}", logged.text());
    assert_eq!(alice.request(3, "PUT /v1/state/alice/new", b"of this build").status, 201);
    alice.must_upload("ledger");
    let carol = cluster.add_user("carol", &["--functions", "1"]).token;
    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();

    for node in NODES {
        assert_users(&cluster, node);
        functions_run(&cluster, node);
        assert_values(&cluster, node, 4);
        assert_eq!(get(&alice, node, "GET /v1/state/alice/new"), b"of this build");
        get(&user(&cluster, "carol", &carol), node, "GET /v1/whoami");
        // The boundaries between the elements.
        let first = alice.invoke(node, "ledger", "arg=elements&arg=log&arg=5", b"");
        assert_eq!(first.text(), "onetwothree-1onetwo");
    }
    assert_join_token(&cluster);
}

/// The token has expired and is not listed. That it can be revoked exactly once shows that it was
/// stored.
fn assert_join_token(cluster: &Processes) {
    let admin = cluster.admin();
    let listed = admin.request(1, "GET /v1/nodes/tokens", b"").json::<TokensView>().tokens;
    assert!(listed.iter().all(|token| (&*token.name, token.uses) == (JOIN_TOKEN, 2)), "{listed:?}");
    let revoke = format!("DELETE /v1/nodes/tokens/{JOIN_TOKEN}");
    assert_eq!(admin.request(2, &revoke, b"").status, 200);
    assert_eq!(admin.request(3, &revoke, b"").status, 404);
}
