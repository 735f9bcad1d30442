//! Membership changes. A cluster grows from one node to seven and shrinks to three under load
//! without losing anything. Unauthorized nodes can neither join nor rejoin.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use faasm::api::calls::FunctionView;
use faasm_testkit::client::Response;
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::wait::{StopOnDrop, WAIT_TIMEOUT, wait_for};

use crate::call_load::{Call, Calls, version_module, wait_for_more};

const MAX_NODES: usize = 7;
const MIN_NODES: usize = 3;
/// The calls that must succeed before the next membership change.
const CALLS_PER_STEP: u64 = 12;

/// Clients that use any node, and fail over when it rejects calls.
struct Load<'a> {
    cluster: &'a ElasticCluster,
    stop: AtomicBool,
    calls: Calls,
    passed_on: AtomicU64,
    /// The newest upload that was acknowledged.
    version: AtomicU64,
}

impl<'a> Load<'a> {
    fn new(cluster: &'a ElasticCluster) -> Self {
        Self {
            cluster,
            stop: AtomicBool::new(false),
            calls: Calls::default(),
            passed_on: AtomicU64::new(0),
            version: AtomicU64::new(0),
        }
    }

    fn client(&self, client: usize) {
        for turn in client.. {
            if self.stop.load(Ordering::SeqCst) {
                return;
            }
            let call = Call::new(client, turn);
            let first_node = if call.durable_size.is_some() {
                turn
            } else {
                self.calls.right.load(Ordering::SeqCst) as usize
            };
            let response = self.request(first_node, &call.line, call.input.as_bytes());
            self.calls.record(&call, response.status, &response.body);
        }
    }

    /// Uploads successive versions. Every node must run an acknowledged version immediately.
    fn uploader(&self) {
        for version in 1.. {
            if self.stop.load(Ordering::SeqCst) {
                return;
            }
            let line = "PUT /v1/functions/alice/version?memory=8MiB";
            let response = self.request(0, line, &version_module(version));
            assert_eq!(response.status, 200, "{}", response.text());
            self.version.store(version, Ordering::SeqCst);
            for turn in 0..6 {
                let line = "POST /v1/functions/alice/version/invoke?policy=locality&timeout=20s";
                let response = self.request(turn, line, b"");
                assert_eq!(response.text(), format!("{version:08}"), "an old version runs");
                self.calls.right.fetch_add(1, Ordering::SeqCst);
            }
        }
    }

    /// Tries the nodes in turn until one accepts the request. A rejected request has no effect.
    fn request(&self, turn: usize, line: &str, body: &[u8]) -> Response {
        let until = Instant::now() + WAIT_TIMEOUT;
        for turn in turn.. {
            let up = self.cluster.up();
            let (node, base) = &up[turn % up.len()];
            match self.cluster.try_request(base, line, body) {
                Ok(response) if response.status != 503 => return response,
                Ok(response) => {
                    assert_eq!(response.code(), "FAASM_EUNAVAILABLE", "{}", response.text())
                }
                Err(ureq::Error::Io(error)) => {
                    let rejected = std::io::ErrorKind::ConnectionRefused;
                    assert_eq!(error.kind(), rejected, "{node} lost {line}: {error}");
                }
                Err(ureq::Error::ConnectionFailed) => {}
                Err(error) => panic!("{node} lost {line}: {error}"),
            }
            self.passed_on.fetch_add(1, Ordering::SeqCst);
            assert!(Instant::now() < until, "no node accepts {line}");
        }
        unreachable!("the loop is endless")
    }

    fn wait_for_more(&self) {
        wait_for_more(&self.calls.right, CALLS_PER_STEP, &self.stop);
    }
}

#[test]
fn growing_to_seven_and_shrinking_to_three_under_load_loses_no_call_no_upload_and_no_setting() {
    let cluster = ElasticCluster::bootstrap();
    cluster.run_ok("n1", &["user", "add", "alice", "--functions", "5", "--running", "500"]);
    for function in ["echo", "sleep", "big_output"] {
        upload(&cluster, function, "retries=3&memory=8MiB");
    }
    let settings = settings(&cluster, "n1");
    let token = cluster.run_ok("n1", &["nodes", "token", "--uses", "20"]);
    let load = Load::new(&cluster);
    std::thread::scope(|scope| {
        let stopping = StopOnDrop(&load.stop);
        for client in 0..3 {
            let load = &load;
            scope.spawn(move || {
                let _stop = StopOnDrop(&load.stop);
                load.client(client);
            });
        }
        scope.spawn(|| {
            let _stop = StopOnDrop(&load.stop);
            load.uploader();
        });
        load.wait_for_more();
        grow(&load, &token);
        shrink(&load);
        drop(stopping);
    });
    println!(
        "{} calls right, {} accepted to run later, {} requests passed on, {} versions",
        load.calls.right.load(Ordering::SeqCst),
        load.calls.durable_count(),
        load.passed_on.load(Ordering::SeqCst),
        load.version.load(Ordering::SeqCst)
    );
    for (node, _) in cluster.up() {
        assert_eq!(self::settings(&cluster, &node), settings, "{node} has different settings");
        check_version(&load, &node);
        check_calls(&load, &node);
    }
}

/// Nodes join one at a time through an existing member.
fn grow(load: &Load<'_>, token: &str) {
    for number in 2..=MAX_NODES {
        let through = format!("n{}", number - 1);
        let node = format!("n{number}");
        assert_eq!(load.cluster.join(&node, &through, token, &[]), node);
        load.wait_for_more();
    }
    load.cluster.voters("n1", 5);
}

/// Removes the leader, then a voter, and so on. Each process exits by itself.
fn shrink(load: &Load<'_>) {
    let cluster = load.cluster;
    for turn in 0..MAX_NODES - MIN_NODES {
        let up: Vec<String> = cluster.up().into_iter().map(|(node, _)| node).collect();
        let (leader, others) = cluster.voters(&up[0], if up.len() > 4 { 5 } else { 3 });
        let gone = if turn == 1 { others[0].clone() } else { leader };
        let requested = up.iter().find(|node| **node != gone).expect("another node");
        let began = Instant::now();
        cluster.run_ok(requested, &["nodes", "remove", &gone, "--timeout", "25s"]);
        let removed = began.elapsed();
        let status = cluster.wait_for_exit(&gone);
        println!("{gone} removed in {removed:?}, ended in {:?}", began.elapsed());
        assert!(status.success(), "{gone}: {status}");
        load.wait_for_more();
    }
    let left: BTreeSet<String> = cluster.up().into_iter().map(|(node, _)| node).collect();
    assert_eq!(left.len(), MIN_NODES);
    for node in &left {
        cluster.voters(node, MIN_NODES);
        let members = cluster.nodes(node).into_iter().map(|member| member.node).collect();
        assert_eq!(left, members, "{node} lists different members");
    }
}

/// The settings that membership changes must preserve.
fn settings(cluster: &ElasticCluster, node: &str) -> Vec<String> {
    let mut settings = vec![cluster.request(node, "GET /v1/users", b"").text()];
    for function in ["echo", "sleep", "big_output"] {
        let line = format!("GET /v1/functions/alice/{function}");
        settings.push(cluster.request(node, &line, b"").text());
    }
    settings
}

/// A node lists and runs the newest upload.
fn check_version(load: &Load<'_>, node: &str) {
    let version = load.version.load(Ordering::SeqCst);
    assert!(version > 1, "too few uploads to prove anything");
    let listed = load.cluster.request(node, "GET /v1/functions/alice/version", b"");
    let hash = blake3::hash(&version_module(version)).to_hex().to_string();
    assert_eq!(listed.json::<FunctionView>().hash, hash, "{node} lists another version");
    for pinned in load.cluster.up() {
        let line = format!("POST /v1/functions/alice/version/invoke?node={}", pinned.0);
        let output = load.cluster.request(node, &line, b"").text();
        assert_eq!(output, format!("{version:08}"), "{} runs another version", pinned.0);
    }
}

/// Checks through this node that every durable call succeeded and has its output.
fn check_calls(load: &Load<'_>, node: &str) {
    let count = load.calls.durable_count();
    assert!(count > 20, "too few calls to prove anything: {count}");
    println!("checking the durable calls through {node}");
    load.calls.check_durable(|_, line| load.cluster.request(node, line, b""));
}

/// Uploads a guest. Replication to a lost node may fail for a while.
fn upload(cluster: &ElasticCluster, name: &str, options: &str) {
    let wasm = guest_bytes(name);
    let line = format!("PUT /v1/functions/alice/{name}?{options}");
    wait_for(&format!("{name} is uploaded"), WAIT_TIMEOUT, || {
        let response = cluster.try_request(&cluster.base("n1"), &line, &wasm).expect("a response");
        assert!([200, 503].contains(&response.status), "{}", response.text());
        (response.status == 200).then_some(())
    });
}

/// Sends the head of a request, and waits until the node asks for the body. The returned function
/// sends that, and returns the status line.
fn begin_request(
    cluster: &ElasticCluster,
    node: &str,
    line: &str,
) -> impl FnOnce(&[u8; 4]) -> String {
    let address = cluster.base(node).replace("http://", "");
    let token = std::fs::read_to_string(cluster.directory("n1").join("admin.token")).unwrap();
    let mut stream = TcpStream::connect(&address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let head = format!(
        "{line} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {}\r\n\
         Expect: 100-continue\r\nContent-Length: 4\r\n\r\n",
        token.trim()
    );
    stream.write_all(head.as_bytes()).unwrap();
    let lines = BufReader::new(stream.try_clone().unwrap()).lines();
    let mut lines = lines.map(Result::unwrap).filter(|line| !line.is_empty());
    assert_eq!(lines.next().unwrap(), "HTTP/1.1 100 Continue");
    move |body| {
        stream.write_all(body).unwrap();
        lines.next().unwrap()
    }
}

#[test]
fn a_removal_waits_for_requests_in_progress_and_rejects_new_writes() {
    let cluster = ElasticCluster::bootstrap();
    cluster.join("n2", "n1", &cluster.run_ok("n1", &["nodes", "token"]), &[]);
    let finish_call = begin_request(&cluster, "n2", "POST /v1/functions/alice/echo/invoke");
    cluster.request("n1", "PUT /v1/nodes/n2/drain", b"");
    assert_eq!(finish_call(b"late"), "HTTP/1.1 503 Service Unavailable");
    cluster.run_ok("n1", &["nodes", "drain", "n2"]);
    let finish_write = begin_request(&cluster, "n2", "PUT /v1/state/alice/slow");
    let base = cluster.base("n2");
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.request("n1", "DELETE /v1/nodes/n2", b""));
        wait_for("n2 rejects writes", WAIT_TIMEOUT, || {
            let response = cluster.try_request(&base, "PUT /v1/state/alice/late", b"x").unwrap();
            (response.status == 503 && response.text().contains("being removed")).then_some(())
        });
        assert_eq!(finish_write(b"kept"), "HTTP/1.1 201 Created");
    });
    assert_eq!(cluster.request("n1", "GET /v1/state/alice/slow", b"").text(), "kept");
}

#[test]
fn a_node_rejoins_and_catches_up_unless_its_disk_is_empty() {
    let cluster = ElasticCluster::bootstrap();
    let token = cluster.run_ok("n1", &["nodes", "token", "--uses", "5"]);
    assert_eq!(cluster.join("n2", "n1", &token, &[]), "n2");
    assert_eq!(cluster.join("n3", "n2", &token, &[]), "n3");
    cluster.voters("n1", 3);
    cluster.kill("n3");
    upload(&cluster, "echo", "retries=2");
    assert_eq!(cluster.start("n3", &[]), "n3");
    assert_eq!(cluster.nodes("n1").len(), 3);
    let line = "GET /v1/functions/alice/echo";
    assert_eq!(cluster.request("n3", line, b"").text(), cluster.request("n1", line, b"").text());
    let response = cluster.request("n3", "POST /v1/functions/alice/echo/invoke?node=n3", b"again");
    assert_eq!((response.text().as_str(), response.node()), ("again", "n3"));

    let place = cluster.nodes("n1").into_iter().find(|node| node.node == "n3").expect("n3");
    cluster.kill("n3");
    let address = ["--http", &place.http, "--quic", &place.quic];
    let base = cluster.base("n1");
    let join = ["--join", base.trim_start_matches("http://"), "--token", &token];
    let (status, log) = cluster.run_until_exit("wiped", &[&join[..], &address].concat());
    assert!(!status.success() && log.contains("--replace n3"), "{status}: {log}");
    let replacing = [&address[..], &["--replace", "n3"]].concat();
    assert_eq!(cluster.join("wiped", "n1", &token, &replacing), "n4");
    let members: Vec<String> = cluster.nodes("n4").into_iter().map(|node| node.node).collect();
    assert_eq!(members, ["n1", "n2", "n4"]);
    let response = cluster.request("n1", "POST /v1/functions/alice/echo/invoke?node=n4", b"new");
    assert_eq!((response.text().as_str(), response.node()), ("new", "n4"));
}

#[test]
fn a_drained_node_can_resume_but_a_removed_one_cannot() {
    let cluster = ElasticCluster::bootstrap();
    let token = cluster.run_ok("n1", &["nodes", "token"]);
    assert_eq!(cluster.join("n2", "n1", &token, &[]), "n2");
    upload(&cluster, "echo", "");
    let pinned = "POST /v1/functions/alice/echo/invoke?node=n2&timeout=10s";
    assert_eq!(cluster.request("n1", pinned, b"").node(), "n2");

    cluster.run_ok("n1", &["nodes", "drain", "n2", "--timeout", "20s"]);
    assert!(cluster.nodes("n1").iter().any(|node| node.node == "n2" && node.draining));
    let line = "POST /v1/functions/alice/echo/invoke?policy=spread";
    for _ in 0..5 {
        assert_eq!(
            cluster.request("n1", line, b"").node(),
            "n1",
            "a draining node accepted a call"
        );
    }
    let rejected = cluster.try_request(&cluster.base("n2"), line, b"").expect("a response");
    assert_eq!((rejected.status, rejected.code().as_str()), (503, "FAASM_EUNAVAILABLE"));
    assert!(rejected.text().contains("n2 is draining"), "{}", rejected.text());
    cluster.run_ok("n1", &["nodes", "undrain", "n2"]);
    assert_eq!(cluster.request("n1", pinned, b"").node(), "n2");
    let last = cluster.run_ok("n1", &["nodes", "remove", "n2", "--timeout", "20s"]);
    assert_eq!(last, "Node n2 is removed");
    assert!(cluster.wait_for_exit("n2").success());
    let log = cluster.log("n2");
    let reason = log.lines().find(|line| line.contains("removed from the cluster; stopping"));
    assert!(reason.is_some_and(|line| line.contains("empty data directory")), "no remedy: {log}");
    std::fs::remove_file(cluster.directory("n2").join("node.log")).expect("the first run's log");
    let (status, log) = cluster.run_until_exit("n2", &[]);
    assert!(log.contains("removed from the cluster"), "{status}: {log}");
    assert!(log.contains("empty data directory"), "the log has no remedy: {log}");
    let alone = cluster.faasm("n1", &["nodes", "drain", "n1"]);
    let error = String::from_utf8_lossy(&alone.stderr).into_owned();
    assert!(!alone.status.success() && error.contains("no other node"), "{error}");
}

#[test]
fn invalid_exhausted_and_revoked_join_tokens_are_rejected() {
    let cluster = ElasticCluster::bootstrap();
    let rejected = |directory: &str, token: &str| {
        let base = cluster.base("n1");
        let join = ["--join", base.trim_start_matches("http://"), "--token", token];
        let free = ["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"];
        let (status, log) = cluster.run_until_exit(directory, &[join, free].concat());
        assert!(!status.success() && log.contains("join token"), "{directory}: {status}: {log}");
        assert!(!log.contains(token), "the token is in the log: {log}");
    };
    let once = cluster.run_ok("n1", &["nodes", "token", "--uses", "1"]);
    let wrong = once.replace(&once[once.len() / 2..], &"0".repeat(once.len().div_ceil(2)));
    rejected("wrong", &wrong);
    assert_eq!(cluster.join("n2", "n1", &once, &[]), "n2");
    rejected("used", &once);

    let made = cluster.run_ok("n1", &["nodes", "token", "--uses", "9", "--json"]);
    let made: serde_json::Value = serde_json::from_str(&made).expect("JSON");
    let (token, name) = (made["token"].as_str().unwrap(), made["name"].as_str().unwrap());
    cluster.run_ok("n1", &["nodes", "token", "--revoke", name]);
    rejected("revoked", token);
    assert_eq!(cluster.nodes("n2").len(), 2);
}
