//! Messages between ranks on one node.

use bytes::Bytes;
use faasm_instance::{CallControl, TerminationReason};
use futures_util::FutureExt;
use tokio::runtime::Handle;

use super::harness::{pattern, receive, send, wait_for_payload, wait_for_status};
use crate::constants as c;
use crate::engine::inbox::{MAX_LOCAL_EAGER_BYTES, MESSAGE_OVERHEAD};
use crate::engine::{RankEndpoint, RankWorld, ReceiveTarget, SendCompletion};

fn two() -> (std::sync::Arc<RankEndpoint>, std::sync::Arc<RankEndpoint>) {
    let world = RankWorld::local(2, Handle::current());
    (RankEndpoint::new(world.clone(), 0), RankEndpoint::new(world, 1))
}

#[tokio::test]
async fn truncation_is_reported_only_to_the_receiver() {
    let (zero, one) = two();
    for posted_first in [false, true] {
        let target = || ReceiveTarget::Host(3);
        let early = posted_first.then(|| one.receive(pattern(Some(0), Some(5)), target()));
        let sent = send(&zero, 1, 5, Bytes::from_static(b"12345"), SendCompletion::Standard);
        let request = early.unwrap_or_else(|| one.receive(pattern(Some(0), Some(5)), target()));
        let status = wait_for_status(&request).await;
        assert_eq!((status.error, status.bytes), (c::MPI_ERR_TRUNCATE, 3));
        assert_eq!(request.take_bytes().unwrap(), "123");
        assert_eq!(
            wait_for_status(&sent).await.error,
            c::MPI_SUCCESS,
            "the sender is not to blame"
        );
    }
}

#[tokio::test]
async fn a_rank_sends_to_itself() {
    let alone = RankEndpoint::singleton(&CallControl::new(), Handle::current());
    let request = receive(&alone, Some(0), None);
    let sent = send(&alone, 0, 3, Bytes::from_static(b"me"), SendCompletion::Synchronous);
    assert_eq!(wait_for_status(&sent).await.error, c::MPI_SUCCESS);
    assert_eq!(wait_for_payload(&request).await, "me");
    assert_eq!(request.status().unwrap().tag, 3);
}

#[tokio::test]
async fn a_synchronous_send_waits_for_its_receive_and_a_standard_one_does_not() {
    let (zero, one) = two();
    let standard = send(&zero, 1, 1, Bytes::from_static(b"a"), SendCompletion::Standard);
    let synchronous = send(&zero, 1, 2, Bytes::from_static(b"b"), SendCompletion::Synchronous);
    assert!(standard.is_done() && !synchronous.is_done());
    assert_eq!(wait_for_payload(&receive(&one, Some(0), Some(2))).await, "b");
    assert!(synchronous.is_done());
}

#[tokio::test]
async fn only_unmatched_requests_can_be_cancelled() {
    let (zero, one) = two();
    let sent = send(&zero, 1, 1, Bytes::from_static(b"a"), SendCompletion::Synchronous);
    assert!(zero.cancel(&sent) && sent.status().unwrap().cancelled);
    let request = receive(&one, None, None);
    assert!(!request.is_done(), "it took a message that was withdrawn");
    assert!(one.cancel(&request) && request.status().unwrap().cancelled);
    let sent = send(&zero, 1, 1, Bytes::from_static(b"b"), SendCompletion::Synchronous);
    assert!(!sent.is_done(), "a receive that was withdrawn took it");
    assert_eq!(wait_for_payload(&receive(&one, None, None)).await, "b");
    assert!(!zero.cancel(&sent) && !sent.status().unwrap().cancelled);
}

#[tokio::test]
async fn eager_sends_become_rendezvous_at_the_inbox_limit() {
    let (zero, one) = two();
    let bytes = Bytes::from(vec![1; 32 << 10]);
    let max = MAX_LOCAL_EAGER_BYTES / (bytes.len() as u64 + MESSAGE_OVERHEAD);
    let kept =
        (0..max).all(|_| send(&zero, 1, 1, bytes.clone(), SendCompletion::Standard).is_done());
    assert!(kept);
    let over = send(&zero, 1, 1, bytes.clone(), SendCompletion::Standard);
    assert!(!over.is_done());
    for _ in 0..=max {
        assert_eq!(wait_for_payload(&receive(&one, Some(0), Some(1))).await.len(), bytes.len());
    }
    assert!(over.is_done());
    assert!(send(&zero, 1, 1, bytes, SendCompletion::Standard).is_done());
}

#[tokio::test]
async fn a_probe_waits_for_a_message_and_takes_it_out_of_the_queue() {
    let (zero, one) = two();
    let wanted = pattern(None, Some(4));
    let mut probe = Box::pin(one.wait_probe(&wanted));
    assert!(probe.as_mut().now_or_never().is_none());
    send(&zero, 1, 3, Bytes::from_static(b"other"), SendCompletion::Standard);
    assert!(probe.as_mut().now_or_never().is_none());
    send(&zero, 1, 4, Bytes::from_static(b"this"), SendCompletion::Standard);
    let found = probe.await.unwrap();
    assert_eq!((found.envelope.source, found.envelope.tag, found.bytes), (0, 4, 4));
    let (_, message) = one.matched_probe(&wanted).unwrap();
    assert!(one.probe(&wanted).is_none());
    assert_eq!(
        wait_for_payload(&one.receive_matched(message, ReceiveTarget::Host(10))).await,
        "this"
    );
}

#[tokio::test]
async fn a_rank_outside_of_the_world_is_an_error() {
    let (zero, _one) = two();
    assert_eq!(
        wait_for_status(&send(&zero, 2, 0, Bytes::new(), SendCompletion::Standard)).await.error,
        c::MPI_ERR_RANK
    );
}

#[tokio::test]
async fn a_panic_in_a_task_of_a_rank_aborts_its_job() {
    let control = CallControl::new();
    let rank = RankEndpoint::singleton(&control, Handle::current());
    let waiting = receive(&rank, Some(0), None);
    rank.spawn(async { panic!("as a bug would") });
    assert_eq!(wait_for_status(&waiting).await.error, c::MPI_ERR_PROC_ABORTED);
    assert_eq!(control.termination_reason(), Some(TerminationReason::JobAborted));
    let error = control.error(TerminationReason::JobAborted).to_string();
    assert!(error.contains("as a bug would"), "{error}");
}
