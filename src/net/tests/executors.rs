//! Links with several data connections.

use std::collections::HashSet;

use bytes::Bytes;
use faasm_wire::net::links::StripeHead;
use faasm_wire::protocol::PROTOCOL_0_4;
use tokio::time::timeout;

use super::harness::{ReceivedNote, TEST_TIMEOUT, TestCa, TestNode, connect, note, test_deadline};
use super::rejections::node_with_forged_hello;
use crate::link::streams::{STRIPE, encode_bulk_prefix};
use crate::messages::frame::encode_redirect;
use crate::plane::Plane;
use crate::{BulkStream, MeasureError, Reordering, ServiceId};

fn node(authority: &TestCa, me: u64, peers: &[u64], executors: usize) -> TestNode {
    let mut setup = authority.setup(me, peers);
    setup.options.executors = executors;
    TestNode::start(setup)
}

async fn pair(dialer: usize, acceptor: usize) -> (TestNode, TestNode) {
    let authority = TestCa::new();
    let (one, two) = (node(&authority, 1, &[2], dialer), node(&authority, 2, &[1], acceptor));
    connect(&one, &two).await;
    (one, two)
}

/// A body that identifies its message. Two in three are large.
fn body(number: u64) -> Bytes {
    vec![number as u8; [10, 128 << 10, 200_001][number as usize % 3]].into()
}

fn assert_each_connection_sent(from: &TestNode, to: &TestNode, bytes: u64) {
    for data in &from.net.shared.link(to.id).unwrap().data {
        assert!(data.conn.stats().udp_tx.bytes >= bytes, "a connection did not send its share");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_use_the_executors_that_both_have() {
    for (dialer, acceptor) in [(1, 4), (4, 1), (2, 3), (3, 2)] {
        let (one, mut two) = pair(dialer, acceptor).await;
        assert_eq!(one.net.shared.link(two.id).unwrap().data.len(), dialer.min(acceptor));
        one.net.send(two.id, ServiceId::Calls, &note(1), body(1)).unwrap();
        assert!(two.next_message().await.2 == body(1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_to_the_previous_release_has_one_data_connection() {
    for (old, new) in [(1, 2), (2, 1)] {
        let authority = TestCa::new();
        let setup = authority.setup(old, &[new]);
        let new = node(&authority, new, &[old], 4);
        let mut old = node_with_forged_hello(setup, |it| it.protocol_max = PROTOCOL_0_4 - 1);
        connect(&old, &new).await;
        assert_eq!(new.net.shared.link(old.id).unwrap().data.len(), 1);
        new.net.send(old.id, ServiceId::Calls, &note(1), body(1)).unwrap();
        assert!(old.next_message().await.2 == body(1));
        let measured = new.net.measure_link(new.id, old.id).await;
        assert!(matches!(measured, Err(MeasureError::OldRelease(_))), "{measured:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_are_divided_among_the_executors() {
    let authority = TestCa::new();
    let (one, mut used) = (node(&authority, 1, &[2, 3, 4], 3), HashSet::new());
    for id in 2..=4 {
        let peer = node(&authority, id, &[1], 3);
        connect(&one, &peer).await;
        assert!(used.insert(one.net.shared.link(peer.id).unwrap().main));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_frames_keep_their_order_across_connections_until_the_sender_has_closed() {
    let authority = TestCa::new();
    let (one, mut two) = (node(&authority, 1, &[2], 4), node(&authority, 2, &[1], 4));
    two.net.reorder_messages(Reordering { seed: 1, percent: 100 });
    connect(&one, &two).await;
    for number in 0..120 {
        one.net.send(two.id, ServiceId::Shards, &note(number), body(number)).unwrap();
    }
    one.net.close(TEST_TIMEOUT).await;
    for number in 0..120 {
        let (_, head, received) = two.next_message().await;
        assert!(head == note(number) && received == body(number), "{head:?} at {number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_requests_and_replies_use_all_connections() {
    let (one, mut two) = pair(4, 4).await;
    for number in 0..24 {
        let head = note(number);
        let asked = one.net.request(two.id, ServiceId::State, &head, body(number), test_deadline());
        let (reply, ()) = tokio::join!(asked, async {
            let (head, body, reply) = two.next_request().await;
            reply.send(&head, body);
        });
        assert!(reply.unwrap().body == body(number));
    }
    assert_each_connection_sent(&one, &two, 512 << 10);
    assert_each_connection_sent(&two, &one, 512 << 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stripe_has_its_own_range_and_thread() {
    let (one, mut two) = pair(4, 4).await;
    for (len, stripes) in [(100, 1), (600_001, 2), (4_000_003, 4)] {
        let (head, data) = (note(len), (0..len).map(|at| (at % 251) as u8).collect::<Bytes>());
        let opened = one.net.open_striped((two.id, ServiceId::Mpi), &head, len, test_deadline());
        let opened = opened.await.unwrap();
        let ReceivedNote::Bulk(found, stream) = two.next().await else { panic!("not a stream") };
        let sent = opened.for_each_stripe(len, |mut stripe, range| {
            let part = data.slice(range.start as usize..range.end as usize);
            async move { stripe.send.write_chunk(part).await.unwrap() }
        });
        sent.await.unwrap();
        let read = stream.for_each_stripe(len, |mut stripe: BulkStream, _| async move {
            (stripe.recv.read_to_end(usize::MAX).await.unwrap(), std::thread::current().id())
        });
        let (parts, threads): (Vec<_>, HashSet<_>) = read.await.unwrap().into_iter().unzip();
        assert_eq!((found, threads.len()), (head, stripes));
        assert!(parts.concat() == data);
    }
    assert_each_connection_sent(&one, &two, 1_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_stripe_is_released_and_an_invalid_one_closes_the_link() {
    let (one, two) = pair(2, 2).await;
    let link = one.net.shared.link(two.id).unwrap();
    let open = async |index| {
        let head = StripeHead { transfer: 1, index, count: 2, service: 2, head: Vec::new() };
        let (mut send, _) = link.conn(Plane::Data(0)).open_bi().await.unwrap();
        send.write_all(&encode_bulk_prefix(STRIPE, &faasm_wire::encode(&head))).await.unwrap();
        timeout(TEST_TIMEOUT, send.stopped()).await.unwrap()
    };
    assert!(matches!(open(0).await, Ok(Some(_))));
    let _ = open(2).await;
    let closed = timeout(TEST_TIMEOUT, link.conn(Plane::Control).closed()).await;
    assert!(closed.is_ok() && link.cause().is_none_or(|it| it.to_string().contains("stripe 2")));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_overtakes_a_frame_that_was_lost_with_its_connection() {
    let (one, mut two) = pair(2, 2).await;
    let link = one.net.shared.link(two.id).unwrap();
    let (main, other) = (Plane::Data(link.main), Plane::Data(1 - link.main));
    let frame = |number| crate::fuzzing::frame(1, 0, &faasm_wire::encode(&note(number)), &[]);
    let (before, after) = (frame(1).unwrap(), frame(3).unwrap());
    let bytes = [&[ServiceId::Calls as u8][..], &before, &encode_redirect(other.index()), &after];
    let mut stream = link.conn(main).open_uni().await.unwrap();
    stream.write_all(&bytes.concat()).await.unwrap();
    assert_eq!(two.next_message().await.1, note(1));
    link.conn(other).close(0u32.into(), b"");
    one.wait_for_status(two.id, "up again", |it| it.up.is_some_and(|up| up != link.peer)).await;
    one.net.send(two.id, ServiceId::Calls, &note(4), Bytes::new()).unwrap();
    assert_eq!(two.next_message().await.1, note(4));
}
