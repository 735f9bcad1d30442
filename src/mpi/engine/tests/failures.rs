//! Failed ranks, lost nodes, aborted jobs and revoked communicators.

use bytes::Bytes;
use faasm_instance::TerminationReason;
use faasm_types::errno::Errno;

use super::harness::{
    EngineRank, TIMEOUT, assignment, nodes, pattern, receive, send, start_all, start_rank,
    wait_for_payload, wait_for_pending_failure, wait_for_status,
};
use crate::constants as c;
use crate::engine::{Envelope, ReceiveTarget, SendCompletion, SendPayload};

const FAILED: i32 = c::MPIX_ERR_PROC_FAILED;

/// Waits until a rank is terminated, and returns the error for its record.
async fn wait_for_termination(rank: &EngineRank) -> faasm_types::errno::CallError {
    let ended = std::future::poll_fn(|cx| match rank.control.poll_terminated(cx) {
        Some(reason) => std::task::Poll::Ready(reason),
        None => std::task::Poll::Pending,
    });
    let reason = tokio::time::timeout(TIMEOUT, ended).await.expect("rank should be terminated");
    assert_eq!(reason, TerminationReason::JobAborted);
    rank.control.error(reason)
}

#[tokio::test]
async fn a_rank_that_ends_without_finalize_ends_the_job_on_all_nodes() {
    let nodes = nodes(3).await;
    let ranks = start_all(&nodes, &[1, 2, 2, 3]);
    let waiting = receive(&ranks[3].endpoint, Some(0), None);
    ranks[1].endpoint.exit(false);
    for rank in [0, 2, 3] {
        let error = wait_for_termination(&ranks[rank]).await;
        assert_eq!(error.code, Errno::Failed);
        assert!(error.detail.contains("rank 1"), "{}", error.detail);
    }
    assert_eq!(wait_for_status(&waiting).await.error, c::MPI_ERR_PROC_ABORTED);
    drop(ranks);
    assert!(
        nodes.iter().all(|node| node.worlds.running_ranks().is_empty()),
        "nothing is left behind"
    );
}

#[tokio::test]
async fn only_requests_that_depend_on_a_lost_node_fail_if_errors_are_handled() {
    let nodes = nodes(3).await;
    let ranks = start_all(&nodes, &[1, 2, 3]);
    ranks.iter().for_each(|rank| rank.endpoint.set_fault_tolerant(true));
    let zero = &ranks[0].endpoint;
    let from_two = receive(zero, Some(2), None);
    let from_any = receive(zero, None, Some(9));
    let from_one = receive(zero, Some(1), Some(5));
    let to_two = send(zero, 2, 1, Bytes::from(vec![0; 100_000]), SendCompletion::Standard);
    let probed = pattern(Some(2), None);
    let probing = zero.wait_probe(&probed);
    nodes[2].net.close(TIMEOUT).await;
    for request in [&from_two, &to_two] {
        assert_eq!(wait_for_status(request).await.error, FAILED);
    }
    wait_for_pending_failure(&from_any).await;
    assert_eq!(tokio::time::timeout(TIMEOUT, probing).await.unwrap(), Err(FAILED));
    assert_eq!(zero.failed_ranks(), [2]);
    assert!(!from_one.is_done());
    assert_eq!(
        wait_for_status(&send(zero, 2, 1, Bytes::new(), SendCompletion::Standard)).await.error,
        FAILED
    );
    assert_eq!(wait_for_status(&receive(zero, Some(2), None)).await.error, FAILED);
    let late = receive(zero, None, Some(7));
    wait_for_pending_failure(&late).await;
    assert_eq!(zero.wait_for_receive(&late).await.error, FAILED, "a blocking one cannot go on");
    assert_eq!(zero.acknowledge_failures(0), [2]);
    assert!(!from_any.has_pending_failure(), "it goes on");
    send(&ranks[1].endpoint, 0, 9, Bytes::from_static(b"old"), SendCompletion::Standard);
    assert_eq!(wait_for_payload(&from_any).await, "old");
    let from_any = receive(zero, None, Some(6));
    send(&ranks[1].endpoint, 0, 6, Bytes::from_static(b"any"), SendCompletion::Standard);
    send(&ranks[1].endpoint, 0, 5, Bytes::from_static(b"one"), SendCompletion::Standard);
    assert_eq!(
        (wait_for_payload(&from_any).await, wait_for_payload(&from_one).await),
        ("any".into(), "one".into())
    );
    assert!(
        ranks[0].control.termination_reason().is_none()
            && ranks[1].control.termination_reason().is_none()
    );
}

#[tokio::test]
async fn failures_of_ranks_outside_of_a_communicator_do_not_touch_it() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 1, 2]);
    ranks.iter().for_each(|rank| rank.endpoint.set_fault_tolerant(true));
    let zero = &ranks[0].endpoint;
    zero.register_members(8, &[0, 1]);
    let any = |context| pattern_in(context);
    let outside = zero.receive(any(0), ReceiveTarget::Host(10));
    let inside = zero.receive(any(8), ReceiveTarget::Host(10));
    ranks[2].endpoint.exit(false);
    wait_for_pending_failure(&outside).await;
    let envelope = Envelope { context: 8, source: 1, tag: 0 };
    let bytes = Bytes::from_static(b"on");
    ranks[1].endpoint.send(0, envelope, SendPayload::Host(bytes), SendCompletion::Standard);
    assert_eq!(wait_for_payload(&inside).await, "on");
}

#[tokio::test]
async fn nobody_waits_in_a_collective_of_a_communicator_with_a_rank_that_failed() {
    let nodes = nodes(3).await;
    let ranks = start_all(&nodes, &[1, 1, 2, 3]);
    ranks.iter().for_each(|rank| rank.endpoint.set_fault_tolerant(true));
    let (zero, one, two) = (&ranks[0].endpoint, &ranks[1].endpoint, &ranks[2].endpoint);
    [zero, one, two].iter().for_each(|rank| rank.register_members(8, &[0, 1, 2]));
    let of =
        |context, source| crate::engine::MatchPattern { context, ..pattern(Some(source), Some(1)) };
    let near = zero.receive(of(1, 1), ReceiveTarget::Host(10));
    let away = zero.receive(of(1, 2), ReceiveTarget::Host(10));
    let other = zero.receive(of(9, 2), ReceiveTarget::Host(10));
    let plain = zero.receive(of(0, 2), ReceiveTarget::Host(10));
    let envelope = |context| Envelope { context, source: 0, tag: 1 };
    let long = Bytes::from(vec![0; 100_000]);
    let sent = zero.send(2, envelope(1), SendPayload::Host(long), SendCompletion::Standard);
    ranks[3].endpoint.exit(false);
    for request in [&near, &away, &sent] {
        assert_eq!(wait_for_status(request).await.error, FAILED);
    }
    let late = zero.send(1, envelope(1), SendPayload::Host(Bytes::new()), SendCompletion::Standard);
    assert_eq!(wait_for_status(&late).await.error, FAILED);
    for (context, request) in [(9, &other), (0, &plain)] {
        let envelope = Envelope { source: 2, ..envelope(context) };
        two.send(
            0,
            envelope,
            SendPayload::Host(Bytes::from_static(b"on")),
            SendCompletion::Standard,
        );
        assert_eq!(wait_for_payload(request).await, "on");
    }
}

fn pattern_in(context: u64) -> crate::engine::MatchPattern {
    crate::engine::MatchPattern { context, ..pattern(None, None) }
}

#[tokio::test]
async fn short_messages_of_a_rank_that_failed_are_still_received() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 2]);
    ranks.iter().for_each(|rank| rank.endpoint.set_fault_tolerant(true));
    let (zero, one) = (&ranks[0].endpoint, &ranks[1].endpoint);
    send(zero, 1, 1, Bytes::from_static(b"last"), SendCompletion::Standard);
    send(zero, 1, 2, Bytes::from(vec![0; 100_000]), SendCompletion::Standard);
    zero.exit(false);
    assert_eq!(wait_for_status(&receive(one, Some(0), Some(2))).await.error, FAILED);
    assert_eq!(wait_for_payload(&receive(one, Some(0), Some(1))).await, "last");
}

#[tokio::test]
async fn an_abort_ends_all_other_ranks_and_those_that_come_later() {
    let nodes = nodes(2).await;
    let on = [1, 2, 2];
    let (zero, one) = (
        start_rank(&nodes, &assignment(7, 1, 0, &on)),
        start_rank(&nodes, &assignment(7, 1, 1, &on)),
    );
    zero.endpoint.abort(3, "rank 0 called MPI_Abort with 3");
    let detail = wait_for_termination(&one).await.detail;
    assert!(detail.starts_with("rank 0 called MPI_Abort with 3"), "{detail}");
    assert!(detail.ends_with(&faasm_wire::jobs::rank_location_suffix(1, None)), "{detail}");
    assert!(zero.control.termination_reason().is_none(), "it ends by itself, with its own code");
    assert_eq!(one.endpoint.abort_status().unwrap().0, 3);
    let late = start_rank(&nodes, &assignment(7, 1, 2, &on));
    wait_for_termination(&late).await;
    assert_eq!(
        wait_for_status(&send(&late.endpoint, 0, 0, Bytes::new(), SendCompletion::Standard))
            .await
            .error,
        c::MPI_ERR_PROC_ABORTED
    );
}

#[tokio::test]
async fn revocation_affects_one_communicator_on_all_nodes() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 2]);
    let (zero, one) = (&ranks[0].endpoint, &ranks[1].endpoint);
    let envelope = |context| Envelope { context, source: 0, tag: 1 };
    let of = |context| crate::engine::MatchPattern { context, ..pattern(Some(0), Some(1)) };
    let (lost, collective) = (of(4), of(5));
    let waits = [lost, collective].map(|pattern| one.receive(pattern, ReceiveTarget::Host(10)));
    let other = one.receive(of(6), ReceiveTarget::Host(10));
    assert!(zero.revoke(4));
    for request in waits {
        assert_eq!(wait_for_status(&request).await.error, c::MPIX_ERR_REVOKED);
    }
    assert!(one.is_revoked(4) && !one.is_revoked(6));
    let sent = zero.send(1, envelope(4), SendPayload::Host(Bytes::new()), SendCompletion::Standard);
    assert_eq!(wait_for_status(&sent).await.error, c::MPIX_ERR_REVOKED);
    zero.send(
        1,
        envelope(6),
        SendPayload::Host(Bytes::from_static(b"x")),
        SendCompletion::Standard,
    );
    assert_eq!(wait_for_payload(&other).await, "x");
}
