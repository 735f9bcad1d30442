//! Rejected connections: both nodes report the reason.

use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::{ClusterId, Incarnation, NodeId};
use faasm_wire::net::hello::HelloMessage;
use faasm_wire::{PROTOCOL_MAX, PROTOCOL_MIN};
use parking_lot::Mutex;

use super::harness::{TestCa, TestNode, connect, introduce};
use crate::setup::RunningNet;
use crate::{CertificateAuthority, Net, NetSetup};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

/// A node whose hello differs from its setup.
pub fn node_with_forged_hello(setup: NetSetup, change: impl Fn(&mut HelloMessage)) -> TestNode {
    let id = setup.me;
    let mut shared = setup.prepare().unwrap();
    change(&mut shared.hello);
    let shared = Arc::new(shared);
    let running = Arc::new(RunningNet::new(&shared));
    TestNode::from_net(id, Net { shared, running })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_authority_is_rejected() {
    let authority = TestCa::new();
    let other = CertificateAuthority::create(authority.0.cluster()).unwrap();
    let one = TestNode::start(authority.setup(1, &[2]));
    let mut setup = authority.setup(2, &[1]);
    setup.identity = other.issue(TWO, &[]).unwrap();
    let two = TestNode::start(setup);
    introduce(&one, &two);
    let error = one.wait_for_error(TWO, "invalid peer certificate").await;
    assert!(error.contains("faasm cert"), "{error}");
    let error = two.wait_for_error(ONE, "invalid peer certificate").await;
    assert!(error.contains("faasm cert"), "{error}");
}

/// The dialer trusts the other end, but its own certificate is foreign.
#[tokio::test(flavor = "multi_thread")]
async fn a_dialer_with_a_foreign_certificate_is_rejected() {
    let authority = TestCa::new();
    let other = CertificateAuthority::create(authority.0.cluster()).unwrap();
    let mut setup = authority.setup(1, &[2]);
    setup.identity = other.issue(ONE, &[]).unwrap();
    setup.identity.ca_pem = authority.0.cert_pem().to_owned();
    let one = TestNode::start(setup);
    let two = TestNode::start(authority.setup(2, &[1]));
    introduce(&one, &two);
    let error = one.wait_for_error(TWO, "n2 rejected this node's TLS").await;
    assert!(error.contains("invalid peer certificate"), "{error}");
    two.wait_for_error(ONE, "invalid peer certificate").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_another_node_is_not_taken_for_the_one_dialed() {
    let authority = TestCa::new();
    let one = TestNode::start(authority.setup(1, &[2]));
    let three = TestNode::start(authority.setup(3, &[1]));
    one.net.set_peer_addr(TWO, three.net.local_addr());
    three.net.set_peer_addr(ONE, one.net.local_addr());
    one.net.open();
    three.net.open();
    one.wait_for_error(TWO, "not valid for name \"n2.").await;
    three.wait_for_error(ONE, "not valid for name \"n2.").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster_is_rejected() {
    let authority = TestCa::new();
    let one = TestNode::start(authority.setup(1, &[2]));
    let two =
        node_with_forged_hello(authority.setup(2, &[1]), |hello| hello.cluster = ClusterId(7));
    introduce(&one, &two);
    let ours = authority.0.cluster();
    let text = format!("n1 belongs to cluster {ours}, but n2 belongs to cluster {}", ClusterId(7));
    one.wait_for_error(TWO, &format!("n2 rejected this node: {text}")).await;
    two.wait_for_error(ONE, &format!("rejected by this node: {text}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_speaks_no_common_protocol_is_rejected() {
    let authority = TestCa::new();
    let newer = |hello: &mut HelloMessage| (hello.protocol_min, hello.protocol_max) = (98, 99);
    let one = node_with_forged_hello(authority.setup(1, &[2]), newer);
    let two = TestNode::start(authority.setup(2, &[1]));
    introduce(&one, &two);
    let known = format!("{PROTOCOL_MIN} to {PROTOCOL_MAX}");
    let text = format!(
        "n1 supports protocol versions 98 to 99, but n2 supports {known}; upgrade the older node"
    );
    one.wait_for_error(TWO, &format!("n2 rejected this node: {text}")).await;
    two.wait_for_error(ONE, &format!("rejected by this node: {text}")).await;
}

/// Here the dialer rejects the connection, because the accepting node misreports its id.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_claims_to_be_another_is_rejected() {
    let authority = TestCa::new();
    let one = TestNode::start(authority.setup(1, &[2, 3]));
    let two = node_with_forged_hello(authority.setup(2, &[1]), |hello| hello.node = NodeId(3));
    introduce(&one, &two);
    let text = "n3 presented a certificate issued to n2.";
    one.wait_for_error(TWO, &format!("rejected by this node: {text}")).await;
    two.wait_for_error(ONE, &format!("n1 rejected this node: {text}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_incarnation_is_rejected_while_the_newer_one_stays() {
    let authority = TestCa::new();
    let mut setup = authority.setup(1, &[2]);
    let old = TestNode::start(setup.clone());
    setup.incarnation = Incarnation(2);
    let new = TestNode::start(setup);
    let two = TestNode::start(authority.setup(2, &[1]));
    connect(&new, &two).await;
    let up = two.wait_until_up(ONE).await;
    old.net.set_peer_addr(TWO, two.net.local_addr());
    old.net.open();
    let text = "n2 rejected this node: n1 connected with stale incarnation i1, but i2";
    old.wait_for_error(TWO, text).await;
    assert_eq!(two.wait_until_up(ONE).await, up);
}

/// Captures the log.
#[derive(Clone, Default)]
struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl CapturedLog {
    /// Captures the events of this thread until the result is dropped.
    fn install(&self) -> impl Sized {
        let writer = self.clone();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
        let logging = tracing::subscriber::set_default(subscriber);
        // With one dispatcher alone, a thread that logs a line first and listens to nothing turns that
        // line off for all threads; with two, each is asked.
        (logging, tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new()))
    }
}

impl Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// On one thread, so that the log of that thread is the log of both nodes.
#[tokio::test]
async fn a_node_that_is_not_configured_is_rejected_and_both_log_it() {
    let log = CapturedLog::default();
    let _logging = log.install();
    let authority = TestCa::new();
    let one = TestNode::start(authority.setup(1, &[2]));
    let two = TestNode::start(authority.setup(2, &[3]));
    introduce(&one, &two);
    let text = "n1 is not a cluster member known to n2";
    one.wait_for_error(TWO, &format!("n2 rejected this node: {text}")).await;
    let read = || String::from_utf8(log.0.lock().clone()).unwrap();
    let both = [format!("n2 rejected this node: {text}"), format!("rejected by this node: {text}")];
    // The peer's status is published before the line is logged.
    let until = Instant::now() + Duration::from_secs(10);
    while !both.iter().all(|line| read().contains(line)) {
        assert!(Instant::now() < until, "{}", read());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn the_span_of_a_link_does_not_retain_earlier_spans() {
    let log = CapturedLog::default();
    let _logging = log.install();
    let (one, two) = TestCa::new().pair().await;
    drop(two);
    one.wait_for_error(TWO, "stopping").await;
    let text = String::from_utf8(log.0.lock().clone()).unwrap();
    assert!(text.contains("link{peer=n2") && !text.contains("}:link{"), "{text}");
}
