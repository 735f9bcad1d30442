//! Messages between ranks on different nodes.

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::harness::{
    TIMEOUT, assignment, nodes, pattern, receive, send, start_all, start_rank, wait_for_payload,
    wait_for_status,
};
use crate::constants as c;
use crate::engine::inbox::MESSAGE_OVERHEAD;
use crate::engine::remote_ranks::{MAX_BUFFERED_BYTES, credit_limit};
use crate::engine::{RankTraffic, ReceiveTarget, SendCompletion};

/// Returns a payload that is distinct for each `number`.
fn bytes(number: usize, len: usize) -> Bytes {
    (0..len).map(|at| (at * 7 + number) as u8).collect::<Vec<_>>().into()
}

#[tokio::test]
async fn messages_stay_in_order_whatever_their_size_and_receive_time() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 2]);
    let mut rng = StdRng::seed_from_u64(5);
    let lengths = [0, 8, 1_000, 16 << 10, (16 << 10) + 1, 70_000, 600_000];
    let all: Vec<(i32, usize)> =
        (0..400).map(|_| (rng.random_range(0..3), lengths[rng.random_range(0..7)])).collect();
    let (from, to) = (&ranks[0].endpoint, &ranks[1].endpoint);
    let mut sent = Vec::new();
    let mut receives: Vec<_> =
        all.iter().enumerate().map(|(number, (tag, _))| (*tag, number)).collect();
    // By tags, each in its order; half of them before anything is sent.
    receives.sort_by_key(|(tag, _)| *tag);
    let post = |(tag, number): &(i32, usize)| (*number, receive(to, Some(0), Some(*tag)));
    let mut posted: Vec<_> = receives[..200].iter().map(post).collect();
    for (number, (tag, len)) in all.iter().enumerate() {
        sent.push(send(from, 1, *tag, bytes(number, *len), SendCompletion::Standard));
    }
    posted.extend(receives[200..].iter().map(post));
    for (number, request) in posted {
        assert_eq!(
            wait_for_payload(&request).await,
            bytes(number, all[number].1),
            "message {number}"
        );
    }
    for request in sent {
        assert_eq!(wait_for_status(&request).await.error, c::MPI_SUCCESS);
    }
    let bytes = all.iter().map(|(_, len)| *len as u64).sum();
    let traffic = RankTraffic { from: 0, to: 1, messages: 400, bytes };
    assert_eq!(nodes[0].worlds.traffic(faasm_types::id::CallId(7)), [traffic]);
}

#[tokio::test]
async fn a_sender_blocks_while_its_credit_and_buffer_are_exhausted() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 2]);
    let (from, to) = (&ranks[0].endpoint, &ranks[1].endpoint);
    let cost = 10_000 + MESSAGE_OVERHEAD;
    let kept = (MAX_BUFFERED_BYTES / cost) as usize;
    // The receiver's credit, plus the sender's buffer.
    let max = (credit_limit(2) / cost) as usize + kept;
    let sent: Vec<_> = (0..max + 50)
        .map(|number| send(from, 1, 1, bytes(number, 10_000), SendCompletion::Standard))
        .collect();
    assert_eq!(from.buffered_sends().len(), kept);
    assert!(sent[..max].iter().all(|request| request.is_done()));
    assert!(sent[max..].iter().all(|request| !request.is_done()), "it sent more than it may");
    for number in 0..max + 50 {
        assert_eq!(wait_for_payload(&receive(to, Some(0), Some(1))).await, bytes(number, 10_000));
    }
    for request in &sent {
        assert_eq!(wait_for_status(request).await.error, c::MPI_SUCCESS);
    }
    // All but less than half of the credit has been returned before this acknowledgement arrives.
    let last = send(from, 1, 2, Bytes::new(), SendCompletion::Synchronous);
    wait_for_payload(&receive(to, Some(0), Some(2))).await;
    wait_for_status(&last).await;
    assert!(from.buffered_sends().is_empty());
    assert!(send(from, 1, 1, bytes(0, 1_000), SendCompletion::Standard).is_done());
}

#[tokio::test]
async fn a_synchronous_send_completes_when_it_is_received() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 2]);
    let (from, to) = (&ranks[0].endpoint, &ranks[1].endpoint);
    for len in [3, 100_000] {
        let sent = send(from, 1, 1, bytes(0, len), SendCompletion::Synchronous);
        let found = tokio::time::timeout(TIMEOUT, to.wait_probe(&pattern(None, None))).await;
        assert_eq!(found.unwrap().unwrap().bytes, len as u64);
        assert!(!sent.is_done());
        assert_eq!(wait_for_payload(&receive(to, None, None)).await, bytes(0, len));
        assert_eq!(wait_for_status(&sent).await.error, c::MPI_SUCCESS);
    }
}

#[tokio::test]
async fn a_rendezvous_is_truncated_to_the_receive_buffer() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 2]);
    for capacity in [0, 70_000] {
        let sent = send(&ranks[0].endpoint, 1, 1, bytes(0, 100_000), SendCompletion::Standard);
        let request =
            ranks[1].endpoint.receive(pattern(Some(0), Some(1)), ReceiveTarget::Host(capacity));
        let status = wait_for_status(&request).await;
        assert_eq!((status.error, status.bytes), (c::MPI_ERR_TRUNCATE, capacity));
        assert_eq!(request.take_bytes().unwrap(), bytes(0, capacity as usize));
        assert_eq!(wait_for_status(&sent).await.error, c::MPI_SUCCESS);
    }
}

#[tokio::test]
async fn a_send_to_another_node_is_cancelled_unless_its_message_was_taken() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 2]);
    let (from, to) = (&ranks[0].endpoint, &ranks[1].endpoint);
    for len in [3, 100_000] {
        let sent = send(from, 1, 1, bytes(0, len), SendCompletion::Synchronous);
        from.cancel(&sent);
        assert!(wait_for_status(&sent).await.cancelled);
        assert!(to.probe(&pattern(None, None)).is_none());
        let request = receive(to, Some(0), Some(1));
        let sent = send(from, 1, 1, bytes(1, len), SendCompletion::Synchronous);
        assert_eq!(wait_for_payload(&request).await, bytes(1, len));
        from.cancel(&sent);
        assert!(!wait_for_status(&sent).await.cancelled);
    }
}

#[tokio::test]
async fn messages_wait_for_a_rank_that_has_not_started() {
    let nodes = nodes(2).await;
    let on = [1, 2, 2];
    let zero = start_rank(&nodes, &assignment(7, 1, 0, &on));
    let long = send(&zero.endpoint, 1, 1, bytes(1, 100_000), SendCompletion::Standard);
    assert!(send(&zero.endpoint, 1, 2, bytes(2, 10), SendCompletion::Standard).is_done());
    assert!(send(&zero.endpoint, 2, 3, bytes(3, 10), SendCompletion::Standard).is_done());
    // The world begins there with another rank.
    let two = start_rank(&nodes, &assignment(7, 1, 2, &on));
    assert_eq!(wait_for_payload(&receive(&two.endpoint, Some(0), Some(3))).await, bytes(3, 10));
    let one = start_rank(&nodes, &assignment(7, 1, 1, &on));
    assert_eq!(wait_for_payload(&receive(&one.endpoint, Some(0), Some(2))).await, bytes(2, 10));
    assert_eq!(
        wait_for_payload(&receive(&one.endpoint, Some(0), Some(1))).await,
        bytes(1, 100_000)
    );
    assert_eq!(wait_for_status(&long).await.error, c::MPI_SUCCESS);
}

#[tokio::test]
async fn a_message_from_an_earlier_attempt_is_dropped() {
    let nodes = nodes(2).await;
    let on = [1, 2];
    let old = start_rank(&nodes, &assignment(7, 1, 0, &on));
    let new = (
        start_rank(&nodes, &assignment(7, 2, 0, &on)),
        start_rank(&nodes, &assignment(7, 2, 1, &on)),
    );
    send(&old.endpoint, 1, 1, bytes(1, 10), SendCompletion::Standard);
    send(&new.0.endpoint, 1, 1, bytes(2, 10), SendCompletion::Standard);
    assert_eq!(wait_for_payload(&receive(&new.1.endpoint, None, None)).await, bytes(2, 10));
    assert!(new.1.endpoint.probe(&pattern(None, None)).is_none());
}

#[tokio::test]
async fn a_world_is_removed_with_its_last_rank_but_keeps_its_traffic() {
    let nodes = nodes(2).await;
    let on = [1, 1, 2];
    let ranks = start_all(&nodes, &on);
    send(&ranks[0].endpoint, 1, 1, bytes(1, 10), SendCompletion::Standard);
    let here = &nodes[0].worlds;
    assert_eq!(here.running_ranks()[0].ranks, [0, 1]);
    ranks[0].endpoint.exit(true);
    assert_eq!(here.running_ranks()[0].ranks, [1]);
    ranks[1].endpoint.exit(true);
    assert!(here.running_ranks().is_empty());
    assert_eq!(here.traffic(faasm_types::id::CallId(7)).len(), 1);
    let again = here.endpoint(&assignment(7, 1, 0, &on), &faasm_instance::CallControl::new());
    assert_eq!(again.unwrap_err().code, faasm_types::errno::Errno::Stale);
    assert_eq!(nodes[1].worlds.running_ranks()[0].ranks, [2], "there one still runs");
    assert!(
        ranks[2].control.termination_reason().is_none(),
        "an orderly exit should not terminate other ranks"
    );
}
