//! Peers that come and go while the node runs, and keys that are registered or revoked.

use std::time::Instant;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::consensus::members::KeyHash;
use tokio::task::JoinHandle;

use super::harness::{ReceivedNote, TestCa, TestNode, connect, introduce, note, test_deadline};
use crate::{Net, PeerSpec, RequestError, SendError, ServiceId};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

/// Makes exactly these nodes the peers of `node`, each with any key.
fn set_peers(node: &TestNode, peers: &[&TestNode]) {
    let spec = |peer: &&TestNode| PeerSpec::new(peer.id, peer.net.local_addr());
    node.net.set_peers(peers.iter().map(spec).collect());
}

/// Makes `peer` the only peer of `node`, with these keys.
fn set_peer_with_keys(node: &TestNode, peer: &TestNode, keys: &[KeyHash]) {
    let (id, addr) = (peer.id, peer.net.local_addr());
    node.net.set_peers(vec![PeerSpec { node: id, addr: addr.into(), keys: keys.to_vec() }]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_peer_is_connected_and_one_removed_is_cut_off_at_once_and_told() {
    let authority = TestCa::new();
    let (one, two) = authority.pair().await;
    let mut three = TestNode::start(authority.setup(3, &[1, 2]));
    three.net.open();
    set_peers(&one, &[&two, &three]);
    set_peers(&two, &[&one, &three]);
    one.wait_until_up(THREE).await;
    two.wait_until_up(THREE).await;

    let net = one.net.clone();
    let pending = tokio::spawn(async move {
        net.request(THREE, ServiceId::Calls, &note(1), Bytes::new(), test_deadline()).await
    });
    let unanswered = three.next_request().await;
    set_peers(&one, &[&two]);
    assert_eq!(pending.await.unwrap().unwrap_err(), RequestError::Lost(THREE));
    assert!(!one.net.peers().borrow().contains_key(&THREE));
    let error = one.net.send(THREE, ServiceId::Calls, &note(1), Bytes::new()).unwrap_err();
    assert_eq!(error, SendError::Down(THREE, "it was removed from the cluster".into()));
    assert!(!two.net.was_removed());
    three.wait_for_error(ONE, "n1 disconnected this node: n3 was removed from the cluster").await;
    assert!(three.net.was_removed());
    drop(unanswered);
    // The others keep their connections.
    three.wait_until_up(TWO).await;
}

/// The removed node is the dialer. It keeps retrying, and is rejected each time.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_that_dials_is_rejected_and_may_come_back_when_it_is_added_again() {
    let authority = TestCa::new();
    let (one, two) = authority.pair().await;
    let before = two.wait_until_up(ONE).await;
    set_peers(&two, &[]);
    one.wait_for_error(TWO, "n2 rejected this node: n1 was removed from the cluster").await;
    assert!(one.net.was_removed());
    set_peers(&two, &[&one]);
    assert!(two.wait_until_up(ONE).await.link > before.link);
    one.wait_until_up(TWO).await;
    assert!(!one.net.was_removed());
}

/// Sends numbered messages continuously, so that any loss is detected, until it is stopped. Returns
/// their count.
fn stream(from: Net, to: NodeId) -> (JoinHandle<u64>, tokio::sync::oneshot::Sender<()>) {
    let (stop, mut stopped) = tokio::sync::oneshot::channel();
    let task = tokio::spawn(async move {
        let mut sent = 0;
        while stopped.try_recv().is_err() {
            from.send(to, ServiceId::Calls, &note(sent), Bytes::new()).unwrap();
            sent += 1;
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
        sent
    });
    (task, stop)
}

#[tokio::test(flavor = "multi_thread")]
async fn while_others_come_and_go_no_message_between_those_that_stay_is_lost() {
    let authority = TestCa::new();
    let (one, mut two) = authority.pair().await;
    let link = one.wait_until_up(TWO).await;
    let (sending, stop) = stream(one.net.clone(), TWO);
    let three = TestNode::start(authority.setup(3, &[1, 2]));
    three.net.open();
    for _ in 0..5 {
        set_peers(&one, &[&two, &three]);
        set_peers(&two, &[&one, &three]);
        one.wait_until_up(THREE).await;
        two.wait_until_up(THREE).await;
        set_peers(&one, &[&two]);
        set_peers(&two, &[&one]);
    }
    stop.send(()).unwrap();
    let sent = sending.await.unwrap();
    for number in 0..sent {
        assert_eq!(two.next_message().await.1, note(number));
    }
    assert_eq!(one.wait_until_up(TWO).await, link);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_key_loses_its_connection_at_once_and_does_not_come_back() {
    let authority = TestCa::new();
    // Revoke the key of the dialer, and that of the acceptor.
    for (judge, loser) in [(2, 1), (1, 2)] {
        let setup = authority.setup(loser, &[judge]);
        let (key, other) = (setup.identity.key().unwrap(), KeyHash([9; 32]));
        let loser = TestNode::start(setup);
        let judge = TestNode::start(authority.setup(judge, &[loser.id.0]));
        set_peer_with_keys(&judge, &loser, &[key, other]);
        connect(&judge, &loser).await;
        let net = judge.net.clone();
        let id = loser.id;
        let pending = tokio::spawn(async move {
            net.request(id, ServiceId::Calls, &note(1), Bytes::new(), test_deadline()).await
        });
        let mut loser = loser;
        let unanswered = loser.next_request().await;

        set_peer_with_keys(&judge, &loser, &[other]);
        let error = judge.net.send(id, ServiceId::Calls, &note(1), Bytes::new()).unwrap_err();
        assert!(matches!(error, SendError::Down(..)), "{error}");
        assert_eq!(pending.await.unwrap().unwrap_err(), RequestError::Lost(id));
        drop(unanswered);
        let text = "presented a certificate with an unregistered key";
        judge.wait_for_error(id, text).await;
        loser.wait_for_error(judge.id, text).await;
        // The key was the only reason for the rejection.
        set_peer_with_keys(&judge, &loser, &[key]);
        judge.wait_until_up(id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_the_authority_with_an_unregistered_key_is_rejected() {
    let authority = TestCa::new();
    for (judge, thief) in [(2, 1), (1, 2)] {
        let owner = authority.setup(thief, &[judge]);
        let thief = TestNode::start(authority.setup(thief, &[judge]));
        let judge = TestNode::start(authority.setup(judge, &[thief.id.0]));
        set_peer_with_keys(&judge, &thief, &[owner.identity.key().unwrap()]);
        introduce(&judge, &thief);
        let text = "presented a certificate with an unregistered key";
        judge.wait_for_error(thief.id, text).await;
        thief.wait_for_error(judge.id, text).await;
        assert!(judge.net.peers().borrow()[&thief.id].up.is_none());
    }
}

/// Sends requests until it is stopped, and returns the number of responses.
fn ask(from: Net, to: NodeId) -> (JoinHandle<u64>, tokio::sync::oneshot::Sender<()>) {
    let (stop, mut stopped) = tokio::sync::oneshot::channel();
    let task = tokio::spawn(async move {
        let mut answered = 0;
        while stopped.try_recv().is_err() {
            let question = note(answered);
            let asked =
                from.request(to, ServiceId::Calls, &question, Bytes::new(), test_deadline());
            asked.await.unwrap();
            answered += 1;
        }
        answered
    });
    (task, stop)
}

/// Responds to all requests.
fn answer_all(mut node: TestNode) -> JoinHandle<()> {
    tokio::spawn(async move {
        while let Some(got) = node.received.recv().await {
            if let ReceivedNote::Request(asked, body, reply) = got {
                reply.send(&asked, body);
            }
        }
    })
}

/// Two nodes rotate their keys, the CA, and their keys again while they exchange requests. The
/// connection stays open, and every request gets a response.
#[tokio::test(flavor = "multi_thread")]
async fn keys_and_the_authority_are_rotated_under_traffic() {
    let old = TestCa::new();
    let new = crate::CertificateAuthority::create(old.0.cluster()).unwrap();
    let (one, two) = old.pair().await;
    let link = one.wait_until_up(TWO).await;
    let (addr_1, addr_2) = (one.net.local_addr(), two.net.local_addr());
    let nets = [one.net.clone(), two.net.clone()];
    let asking = [ask(nets[0].clone(), TWO), ask(nets[1].clone(), ONE)];
    let answering = [answer_all(one), answer_all(two)];

    let both = [new.cert_pem(), old.0.cert_pem()].concat();
    for (me, other, addr) in [(0, 1, addr_1), (1, 0, addr_2)] {
        let (mine, others) = (&nets[me], &nets[other]);
        let id = NodeId(me as u64 + 1);
        let current = mine.identity().borrow().clone();
        // Every node trusts both CAs before any presents a certificate from the new one.
        for net in &nets {
            let now = net.identity().borrow().clone();
            let trusting = crate::NodeIdentity { ca_pem: both.clone(), ..(*now).clone() };
            net.set_identity(trusting).unwrap();
        }
        let fresh = crate::NodeIdentity { ca_pem: both.clone(), ..new.issue(id, &[]).unwrap() };
        let (before, after) = (current.key().unwrap(), fresh.key().unwrap());
        others.set_peers(vec![PeerSpec { node: id, addr: addr.into(), keys: vec![before, after] }]);
        mine.set_identity(fresh).unwrap();
        assert_eq!(mine.renew(test_deadline()).await, []);
        others.set_peers(vec![PeerSpec { node: id, addr: addr.into(), keys: vec![after] }]);
    }
    for net in &nets {
        let now = net.identity().borrow().clone();
        let last = crate::NodeIdentity { ca_pem: new.cert_pem().into(), ..(*now).clone() };
        net.set_identity(last).unwrap();
    }
    for (task, stop) in asking {
        stop.send(()).unwrap();
        assert!(task.await.unwrap() > 0);
    }
    assert_eq!(nets[0].peers().borrow()[&TWO].up, Some(link));
    for task in answering {
        task.abort();
    }

    // A node with a certificate from the old CA is now rejected.
    let late = TestNode::start(old.setup(3, &[1]));
    late.net.set_peer_addr(ONE, addr_1);
    nets[0]
        .set_peers(vec![PeerSpec::new(TWO, addr_2), PeerSpec::new(THREE, late.net.local_addr())]);
    late.net.open();
    let error = late.wait_for_error(ONE, "invalid peer certificate").await;
    assert!(error.contains("--replace"), "{error}");
}

/// An attacker connected with a stolen key before its owner replaced it. The owner's proof covers
/// only its own connection, so the attacker's is closed when the key is revoked.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_is_not_taken_for_somebody_elses_connection() {
    let authority = TestCa::new();
    let stolen = authority.setup(2, &[1]);
    let (thief, owner) = (TestNode::start(stolen.clone()), TestNode::start(stolen.clone()));
    let one = TestNode::start(authority.setup(1, &[2]));
    let elsewhere = TestNode::start(authority.setup(1, &[2]));
    connect(&one, &thief).await;
    connect(&elsewhere, &owner).await;

    let fresh = authority.0.issue(TWO, &[]).unwrap();
    let (before, after) = (stolen.identity.key().unwrap(), fresh.key().unwrap());
    set_peer_with_keys(&one, &thief, &[before, after]);
    owner.net.set_peer_addr(ONE, one.net.local_addr());
    owner.net.set_identity(fresh).unwrap();
    let failures = owner.net.renew(Instant::now()).await;
    assert_eq!(failures.len(), 1, "{failures:?}");
    assert!(failures[0].1.contains("for a different connection"), "{failures:?}");
    set_peer_with_keys(&one, &thief, &[after]);
    thief.wait_for_error(ONE, "n1 disconnected this node: the key that n2 presented").await;
}
