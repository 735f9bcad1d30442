//! Objects, as functions and clients use them. `tests/guests/rust_sdk.rs` covers the Rust SDK.

use faasm::api::objects::{ObjectRelease, ObjectSessionView, ObjectView};
use faasm::api::redundancy::RedundancyView;
use faasm::errno::Errno;
use faasm::objects::metrics::{FETCHED_BYTES, REPLICAS, SPILLED_BYTES};
use faasm::wire::objects::{OBJECT_CHUNK_BYTES, ObjectRef};
use faasm_testkit::client::Response;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

const MIB: usize = 1 << 20;
/// Three chunks, of which the last is partial.
const LEN: usize = MIB + 17;
const SESSION: &str = "/v1/object-sessions/alice/30313233343536373839616263646566";
const SESSION_BYTES: &[u8] = b"0123456789abcdef";

/// The bytes that the guest puts and expects.
fn pattern(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn user<'a>(cluster: &'a Processes, name: &str) -> User<'a> {
    let user = cluster.add_user(name, &[]);
    user.must_upload("objects");
    user
}

/// Runs the guest on a node.
fn run(user: &User, node: usize, action: &str, input: &[u8]) -> Response {
    let query = format!("node=n{node}&arg={}", action.replace(' ', "&arg="));
    user.invoke(node, "objects", &query, input)
}

fn reference(output: &Response) -> ObjectRef {
    let bytes = output.body[..].try_into().unwrap_or_else(|_| panic!("{}", output.text()));
    ObjectRef::from_bytes(bytes)
}

/// Reads an object in the guest, and returns its size.
fn get(user: &User, node: usize, object: ObjectRef) -> Result<usize, Errno> {
    let text = run(user, node, "get", &object.to_bytes()).text();
    let error = || Errno::ALL.iter().find(|error| error.code().to_string() == text);
    text.parse().map_err(|_| *error().unwrap_or_else(|| panic!("{text}")))
}

fn upload(alice: &User, node: usize, len: usize) -> ObjectRef {
    let response = alice.request(node, &format!("POST {SESSION}/objects"), &pattern(len));
    response.json::<ObjectView>().object.parse().unwrap()
}

fn download(user: &User, node: usize, object: ObjectRef, query: &str) -> Response {
    user.request(node, &format!("GET /v1/objects/{}/{object}?{query}", user.name), b"")
}

fn total(cluster: &Processes, nodes: &[usize], metric: &str) -> usize {
    nodes.iter().map(|node| cluster.metric(*node, metric, "").unwrap() as usize).sum()
}

#[track_caller]
fn wait_for_replicas(cluster: &Processes, nodes: &[usize], count: usize) {
    wait_for(&format!("nodes {nodes:?} have {count} replicas"), WAIT_TIMEOUT, || {
        (total(cluster, nodes, REPLICAS) == count).then_some(())
    });
}

/// Stops a node, and waits until it has exited.
fn stop(cluster: &Processes, node: usize, signal: Signal) {
    let command_line = format!("/proc/{}/cmdline", cluster.pid(node).as_raw_nonzero());
    cluster.signal(node, signal);
    wait_for("the node exits", WAIT_TIMEOUT, || {
        let has_exited = std::fs::read(&command_line).unwrap_or_default().is_empty();
        (has_exited && cluster.ready(node).is_none()).then_some(())
    });
}

/// Starts three nodes with limits that a few objects reach.
fn cluster_with_limits() -> Processes {
    Processes::with_options(3, "[objects]\nmemory_bytes = '4MiB'\nuser_bytes = '8MiB'")
}

#[test]
fn functions_pass_objects_by_reference() {
    let cluster = cluster_with_limits();
    let alice = user(&cluster, "alice");
    assert_eq!(run(&alice, 1, "check", b"").text(), "ok");
    assert_eq!(run(&alice, 1, "overrun", b"").code(), "FAASM_EFAILED");
}

#[test]
fn removing_a_user_deletes_its_objects() {
    let cluster = cluster_with_limits();
    let alice = cluster.add_user("alice", &[]);
    let object = upload(&alice, 1, LEN);
    wait_for_replicas(&cluster, &[1, 2, 3], 2);
    cluster.run_ok(&["user", "rm", "alice"]);
    assert_eq!(download(&cluster.add_user("alice", &[]), 1, object, "").status, 404);
    wait_for_replicas(&cluster, &[1, 2, 3], 0);
}

#[test]
fn readers_cache_what_they_read_until_it_is_released() {
    let cluster = &cluster_with_limits();
    let alice = &user(cluster, "alice");
    let object = reference(&run(alice, 1, &format!("put {LEN}"), SESSION_BYTES));
    wait_for_replicas(cluster, &[1, 2, 3], 2);
    let fetched = || total(cluster, &[1, 2, 3], FETCHED_BYTES);
    let before = fetched();
    for node in 1..=3 {
        assert_eq!(download(alice, node, object, "offset=7&length=3").body, [7, 8, 9]);
    }
    assert_eq!(fetched() - before, OBJECT_CHUNK_BYTES as usize, "one node should fetch one chunk");
    for node in 1..=3 {
        assert_eq!(get(alice, node, object), Ok(LEN));
        assert!(download(alice, node, object, "").body == pattern(LEN));
    }
    assert_eq!(fetched() - before, LEN);

    let release = serde_json::to_vec(&ObjectRelease { objects: vec![object.to_string()] }).unwrap();
    assert_eq!(alice.request(2, "POST /v1/object-releases/alice", &release).status, 204);
    for node in 1..=3 {
        assert_eq!(get(alice, node, object), Err(Errno::NoEnt));
        assert!(download(alice, node, object, "").text().contains("it was released"));
    }
}

#[test]
fn objects_are_private_to_their_user_and_respect_token_scopes() {
    let cluster = &cluster_with_limits();
    let alice = &user(cluster, "alice");
    let bob = &user(cluster, "bob");
    let object = upload(alice, 2, 100);
    let path = format!("/v1/objects/alice/{object}");
    let scoped = |scope: &[&str]| {
        let token = cluster.run_ok(&[&["user", "token", "alice"], scope].concat());
        User { cluster, name: alice.name.clone(), token: token.trim().to_owned() }
    };
    let (reader, invoker) = (scoped(&["--read-only"]), scoped(&["--invoke", "alice/objects"]));
    for (client, read_status) in [(bob, 403), (&invoker, 403), (&reader, 200)] {
        assert_eq!(client.request(1, &format!("GET {path}"), b"").status, read_status);
        for line in [
            format!("DELETE {path}"),
            format!("PUT {SESSION}"),
            format!("DELETE {SESSION}"),
            format!("POST {SESSION}/objects"),
            "POST /v1/object-releases/alice".to_owned(),
        ] {
            assert_eq!(client.request(1, &line, b"").status, 403, "{line}");
        }
    }
    for node in 1..=3 {
        assert_eq!(get(alice, node, object), Ok(100));
        assert_eq!(get(bob, node, object), Err(Errno::NoEnt));
    }
    assert_eq!(run(bob, 2, "release", &object.to_bytes()).text(), "0");
    let same_session = format!("DELETE {}", SESSION.replace("alice", "bob"));
    assert_eq!(bob.request(2, &same_session, b"").status, 204);
    assert_eq!(get(alice, 2, object), Ok(100));
    assert_eq!(alice.request(3, &format!("DELETE {path}"), b"").status, 204);
    assert_eq!(get(alice, 2, object), Err(Errno::NoEnt));
}

#[test]
fn invalid_requests_are_rejected() {
    let cluster = &cluster_with_limits();
    let alice = &cluster.add_user("alice", &[]);
    let empty = upload(alice, 1, 0);
    assert_eq!(download(alice, 3, empty, "").status, 200);
    for query in ["offset=1", "length=-1", "other=1"] {
        assert_eq!(download(alice, 3, empty, query).code(), "FAASM_EINVAL", "{query}");
    }
    for line in [
        "GET /v1/objects/alice/0",
        "PUT /v1/object-sessions/alice/0",
        "POST /v1/object-releases/alice",
    ] {
        assert_eq!(alice.request(1, line, b"").code(), "FAASM_EINVAL", "{line}");
    }
}

#[test]
fn a_tree_owns_its_objects_until_its_last_call() {
    let cluster = &cluster_with_limits();
    let alice = &user(cluster, "alice");
    let wait_until_freed = |object| {
        wait_for("the object of a completed tree is freed", WAIT_TIMEOUT, || {
            (download(alice, 1, object, "").status == 404).then_some(())
        });
    };
    let of_running_tree = reference(&run(alice, 1, "orphan", b""));
    wait_until_freed(reference(&run(alice, 1, "put", b"")));
    assert_eq!(get(alice, 1, of_running_tree), Ok(1));
    alice.request(1, "PUT /v1/state/alice/stop", b"");
    wait_until_freed(of_running_tree);
}

#[test]
fn objects_spill_to_disk_up_to_their_users_quota() {
    let cluster = &cluster_with_limits();
    let alice = &user(cluster, "alice");
    let bob = &user(cluster, "bob");
    // The first exceeds the memory, and the second the high watermark.
    let objects = [4 * MIB + 1, 3 * MIB + 1].map(|len| upload(alice, 1, len));
    wait_for("both objects are on disk", WAIT_TIMEOUT, || {
        (total(cluster, &[1], SPILLED_BYTES) > 7 * MIB).then_some(())
    });
    for object in objects {
        for node in 1..=3 {
            assert_eq!(get(alice, node, object), Ok(object.len as usize));
        }
    }
    let put = |user| run(user, 1, &format!("put {LEN}"), b"");
    assert_eq!(put(alice).text(), Errno::Quota.code().to_string());
    let line = format!("POST {SESSION}/objects");
    let (status, error) = alice.connect(1).request(&line, "", &pattern(LEN));
    assert!(status == 403 && error.contains("objects.user_bytes"), "{error}");
    reference(&put(bob));

    assert_eq!(alice.request(3, &format!("DELETE {SESSION}"), b"").status, 204);
    assert_eq!(get(alice, 2, objects[0]), Err(Errno::NoEnt));
    wait_for_replicas(cluster, &[1, 2, 3], 0);
    wait_for("the spill files are deleted", WAIT_TIMEOUT, || {
        std::fs::read_dir(cluster.dir().join("n1/spill")).unwrap().next().is_none().then_some(())
    });
}

#[test]
fn objects_survive_a_crash_a_rolling_restart_and_a_removal() {
    let cluster = Processes::with_options(3, "objects.lease = '1h'");
    let alice = cluster.add_user("alice", &[]);
    let objects = [(3, LEN), (2, LEN), (1, LEN), (1, LEN), (1, LEN), (1, LEN), (1, 100), (1, 0)];
    let objects = objects.map(|(node, len)| upload(&alice, node, len));
    let check_readable = |node| {
        for object in objects {
            let response = download(&alice, node, object, "");
            assert_eq!(response.status, 200, "{}", response.text());
            assert!(response.body == pattern(object.len as usize));
        }
    };
    // These readers have to fail over in the middle of an object.
    objects.iter().for_each(|object| drop(download(&alice, 2, *object, "length=1")));
    stop(&cluster, 1, Signal::KILL);
    check_readable(2);
    wait_for_replicas(&cluster, &[2, 3], 2 * objects.len());
    cluster.restart();

    for (node, signal) in [(2, Signal::KILL), (3, Signal::TERM)] {
        stop(&cluster, node, signal);
        cluster.restart();
        cluster.run_ok(&["upgrade", "wait"]);
    }
    cluster.run_ok(&["nodes", "drain", "n1"]);
    cluster.try_run(2, &["nodes", "remove", "n1", "--token", &cluster.admin().token]).unwrap();
    cluster.kill(2);
    check_readable(3);
}

#[test]
fn a_cluster_is_not_in_sync_while_an_object_lacks_a_replica() {
    let options = "objects.memory_bytes = '2MiB'\ncalls.spill_bytes = 0";
    let cluster = Processes::with_options(3, options);
    let alice = cluster.add_user("alice", &[]);
    upload(&alice, 1, LEN);
    wait_for_replicas(&cluster, &[1, 2, 3], 2);
    // No other node has capacity for a second replica.
    let free = if total(&cluster, &[2], REPLICAS) == 0 { 2 } else { 3 };
    let rejected = alice.request(free, &format!("POST {SESSION}/objects"), &pattern(LEN));
    assert_eq!(rejected.code(), "FAASM_ENOMEM");

    // With these, `free` has no capacity for the first object either.
    let fillers = [free; 2].map(|node| upload(&alice, node, MIB * 3 / 4));
    cluster.admin().request(2, "PUT /v1/nodes/n1/drain", b"");
    let report = || alice.request(2, "GET /v1/nodes/redundancy", b"").json::<RedundancyView>();
    wait_for("the missing replicas are reported", WAIT_TIMEOUT, || {
        let view = report();
        (!view.in_sync && view.unavailable.concat().contains("no node has capacity")).then_some(())
    });
    for object in fillers {
        alice.request(2, &format!("DELETE /v1/objects/alice/{object}"), b"");
    }
    wait_for("the cluster is in sync", WAIT_TIMEOUT, || report().in_sync.then_some(()));
    wait_for_replicas(&cluster, &[2, 3], 2);
}

#[test]
fn an_expired_object_and_a_lost_one_have_different_errors() {
    let cluster = Processes::with_options(1, "objects.lease = '3s'");
    let alice = user(&cluster, "alice");
    let renewed = upload(&alice, 1, 1);
    let renew = || alice.request(1, &format!("PUT {SESSION}"), b"").json::<ObjectSessionView>();
    let (mut connection, held_session) = (alice.connect(1), SESSION.replace("30", "ee"));
    assert_eq!(connection.request(&format!("PUT {held_session}/hold"), "", b"").0, 200);
    let held: ObjectView = alice.request(1, &format!("POST {held_session}/objects"), b"x").json();
    let other_session = format!("POST {}/objects", SESSION.replace("30", "ff"));
    let abandoned: ObjectView = alice.request(1, &other_session, b"x").json();
    wait_for("the session without renewals ends", WAIT_TIMEOUT, || {
        assert_eq!(renew().lease_ms, 3000);
        (download(&alice, 1, abandoned.object.parse().unwrap(), "").status == 404).then_some(())
    });
    assert_eq!(download(&alice, 1, renewed, "").status, 200);
    let held = held.object.parse().unwrap();
    assert_eq!(download(&alice, 1, held, "").status, 200);
    drop(connection);
    wait_for("the held session ends after its connection", WAIT_TIMEOUT, || {
        renew();
        (download(&alice, 1, held, "").status == 404).then_some(())
    });

    stop(&cluster, 1, Signal::KILL);
    cluster.restart();
    assert_eq!(get(&alice, 1, renewed), Err(Errno::HostLost));
    assert!(download(&alice, 1, renewed, "").text().contains("the object was lost"));
}

#[test]
fn a_session_ends_before_its_lease_when_its_last_hold_is_closed() {
    let cluster = Processes::with_options(2, "objects.lease = '90s'");
    let alice = cluster.add_user("alice", &[]);
    let hold = |node, session: &str| {
        let mut connection = alice.connect(node);
        assert_eq!(connection.request(&format!("PUT {session}/hold"), "", b"").0, 200);
        connection
    };
    let [unheld, moved, killed] = ["dd", "ee", "ff"].map(|id| SESSION.replace("30", id));
    let objects = [&unheld, &moved, &killed].map(|session| {
        let view: ObjectView = alice.request(1, &format!("POST {session}/objects"), b"x").json();
        view.object.parse().unwrap()
    });
    let statuses = || objects.map(|object| download(&alice, 2, object, "").status);
    wait_for_replicas(&cluster, &[1, 2], 6);
    let _replacement = hold(2, &moved);
    drop([hold(1, &moved), hold(1, &killed)]);
    wait_for("a session ends", WAIT_TIMEOUT, || statuses().contains(&404).then_some(()));
    assert_eq!(statuses(), [200, 200, 404]);
}

#[test]
fn objects_wait_for_the_finalization_of_an_upgrade() {
    let cluster = Processes::with_environment(1, "", vec![("FAASM_TEST_PROTOCOL", "12-12".into())]);
    let alice = user(&cluster, "alice");
    assert_eq!(run(&alice, 1, "put", b"").text(), Errno::NoSys.code().to_string());
    let error = alice.request(1, &format!("PUT {SESSION}"), b"").text();
    assert!(error.contains("faasm upgrade finalize"), "{error}");
}

#[test]
fn a_program_without_the_new_headers_keeps_its_names_and_imports() {
    let module = String::from_utf8_lossy(&guest_bytes("own_object_names")).into_owned();
    // An import consists of two names, each after its length.
    let imports = |name: &str| module.contains(&format!("faasm{}{name}", name.len() as u8 as char));
    assert!(imports("output_write") && !imports("object_put") && !imports("chain_name_with"));
}
