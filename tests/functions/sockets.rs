//! Functions that connect to servers, which the tests start on loopback.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, LazyLock, mpsc};

use bytes::Bytes;
use faasm::config::FunctionOptions;
use faasm::errno::Errno;
use faasm::instance::{CallControl, TaskOutcome, TerminationReason};
use faasm::wire::function::{FunctionEntry, FunctionSettings};
use faasm_harness::isolated;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::instances::{InstancePool, main_call};
use faasm_testkit::wait::LOCAL_TIMEOUT;

/// The node has one worker, so a call that held it while waiting would block all others.
struct NetworkWorld {
    pool: InstancePool,
    entry: FunctionEntry,
}

/// Starts on first use. It is not shared, because each test runs in its own process.
static WORLD: LazyLock<NetworkWorld> = LazyLock::new(NetworkWorld::new);

impl NetworkWorld {
    fn new() -> Self {
        let options = FunctionOptions {
            workers: 1,
            instances: 16,
            network: Some(vec!["127.0.0.1:*".to_owned()]),
            sockets: 32,
            ..FunctionOptions::default()
        };
        let pool = InstancePool::with_setup(|setup| setup.options = options);
        let wasm = Bytes::from(guest_bytes("sockets"));
        let entry = pool.register(wasm.clone());
        pool.control.block_on(pool.functions.compile(entry.wasm, wasm)).expect("a module");
        Self { pool, entry }
    }

    /// Starts a scenario of `sockets.c` with these network rules.
    fn start(
        &self,
        rules: &[&str],
        args: &[&str],
    ) -> (Arc<CallControl>, mpsc::Receiver<TaskOutcome>) {
        let network = rules.iter().map(|rule| (*rule).to_owned()).collect();
        let settings = FunctionSettings { network, ..FunctionSettings::default() };
        let entry = FunctionEntry { settings: Arc::new(settings), ..self.entry.clone() };
        self.pool.start(main_call("alice", entry, args), |_| {})
    }

    /// Runs a scenario that must succeed, and returns its log.
    #[track_caller]
    fn succeeds(&self, rules: &[&str], args: &[&str]) -> String {
        let (_, outcome) = self.start(rules, args);
        let outcome = outcome.recv_timeout(LOCAL_TIMEOUT).expect("the call should complete");
        let log = String::from_utf8_lossy(&outcome.log).into_owned();
        assert_eq!(outcome.result, Ok(0), "{args:?}: {log}");
        log
    }
}

fn send_back(mut client: TcpStream) {
    let mut bytes = vec![0; 64 << 10];
    while let Ok(len @ 1..) = client.read(&mut bytes) {
        if client.write_all(&bytes[..len]).is_err() {
            return;
        }
    }
}

/// Starts a TCP and UDP echo server for the rest of the test process, and returns its port.
fn echo_server() -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let datagrams = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).expect("the same port");
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || send_back(client));
        }
    });
    std::thread::spawn(move || {
        let mut bytes = [0; 2048];
        while let Ok((len, from)) = datagrams.recv_from(&mut bytes) {
            datagrams.send_to(&bytes[..len], from).expect("sent");
        }
    });
    port
}

#[test]
fn programs_use_sockets_as_on_a_workstation() {
    let port = echo_server();
    let rule = format!("127.0.0.1:{port}");
    for part in ["echo", "both-ways", "datagrams", "names", "ping"] {
        WORLD.succeeds(&[&rule], &[part, &port.to_string()]);
    }
    let closed = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let port = closed.local_addr().expect("an address").port().to_string();
    drop(closed);
    WORLD.succeeds(&["127.0.0.1:*"], &["nobody", &port]);
}

#[test]
fn a_denied_connection_is_logged_with_the_rule_that_would_allow_it() {
    let port = echo_server();
    let elsewhere = format!("127.0.0.1:{}", port ^ 1);
    for rules in [&[][..], &["localhost:*"], &[&elsewhere]] {
        let log = WORLD.succeeds(rules, &["refused", &port.to_string(), "127.0.0.1"]);
        assert!(log.contains(&format!(" --net 127.0.0.1:{port}`")), "{log}");
        assert!(log.contains("--net secret.invalid:PORT"), "{log}");
    }
    // The function's rules allow the address, but its user's do not.
    let rule = format!("127.0.0.2:{port}");
    let log = WORLD.succeeds(&[&rule], &["refused", &port.to_string(), "127.0.0.2"]);
    assert!(log.contains(&format!("`faasm user set alice --net {rule}`")), "{log}");
}

/// Runs again in a network namespace of its own. Every connection is denied, so nothing is sent.
#[test]
fn only_own_addresses_are_local_with_ip_nonlocal_bind() {
    const SETUP: &str = "ip link set lo up && echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind \
        && ip address add 198.51.100.1/32 dev lo && ip route add local 203.0.113.0/24 dev lo \
        && ip route add 198.51.100.0/24 dev lo";
    if isolated(&["--map-root-user", "--net"], SETUP).is_some() {
        let cases = [
            ("198.51.100.1", true),
            ("203.0.113.9", true),
            ("198.51.100.2", false),
            ("192.0.2.1", false),
        ];
        for (address, is_local) in cases {
            // The function's wildcard matches only remote addresses, which the user's rule denies.
            let log = WORLD.succeeds(&["*:*"], &["refused", "9", address]);
            let is_protected = log.contains(&format!("`faasm config alice/f --net {address}:9`"));
            assert_eq!(is_protected, is_local, "{log}");
        }
    }
}

#[test]
fn a_call_that_waits_holds_no_thread_and_can_be_cancelled() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let port = listener.local_addr().expect("an address").port().to_string();
    let start = || WORLD.start(&["127.0.0.1:*"], &["ping", &port, "1"]);
    let ((_, first), (_, second)) = (start(), start());
    let mut clients = [(); 2].map(|()| listener.accept().expect("a client").0);
    let mut bytes = [0; 64];
    // Both calls have sent their data, and get a response only now.
    clients.iter_mut().for_each(|client| client.read_exact(&mut bytes).expect("64 bytes"));
    clients.iter_mut().for_each(|client| client.write_all(&bytes).expect("sent"));
    for outcome in [first, second] {
        assert_eq!(outcome.recv_timeout(LOCAL_TIMEOUT).expect("an outcome").result, Ok(0));
    }

    let (control, outcome) = start();
    let mut client = listener.accept().expect("a client").0;
    client.read_exact(&mut bytes).expect("64 bytes");
    control.terminate(TerminationReason::Cancelled);
    let outcome = outcome.recv_timeout(LOCAL_TIMEOUT).expect("an outcome");
    assert_eq!(outcome.result.map_err(|error| error.code), Err(Errno::Cancelled));
    assert_eq!(client.read(&mut bytes).expect("an end"), 0, "the call's sockets are closed");
}

#[test]
fn a_user_has_a_share_of_the_sockets() {
    // Repeated, to check that a completed call releases its sockets.
    for _ in 0..3 {
        WORLD.succeeds(&[], &["many", "16"]);
    }
}
