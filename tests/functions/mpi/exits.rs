//! A rank's exit follows everything that it owes, however messages are delayed.

use std::sync::Arc;
use std::task::{Wake, Waker};

use bytes::Bytes;
use faasm::id::CallId;
use faasm::instance::CallControl;
use faasm::instance::ranks::RankProvider;
use faasm::mpi::engine::{
    Envelope, MatchPattern, RankEndpoint, RankRequest, ReceiveTarget, SendCompletion, SendPayload,
};
use faasm::wire::mpi::{RankAssignment, WorldId};
use faasm_testkit::mpi_nodes::{MpiNode, connect_nodes};
use faasm_testkit::ranks::Ranks;
use faasm_testkit::reordering;
use tokio::time::{Duration, timeout};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn ranks_may_exit_as_soon_as_their_own_calls_are_complete() {
    let mut nodes = Ranks::with_delays(3, 100);
    nodes.place(&[1, 2, 3].repeat(3));
    for (scenario, rounds) in
        [("synchronous", 10), ("revoked", 10), ("freed", 1), ("cancelled", 1), ("session", 1)]
    {
        (0..rounds).for_each(|_| nodes.passes_with("mpi/p2p_exits", 9, &[scenario]));
    }
}

/// Starts a job with one rank on each node.
fn start_job<const N: usize>(nodes: &[MpiNode]) -> [Arc<RankEndpoint>; N] {
    let (job, ids) = (CallId::random(), nodes.iter().map(|node| node.id));
    std::array::from_fn(|rank| {
        let assignment = RankAssignment::new(job, 1, rank as u32, ids.clone().collect());
        nodes[rank].worlds.endpoint(&assignment, &CallControl::new()).unwrap()
    })
}

fn receive(endpoint: &RankEndpoint, source: u32, capacity: u64) -> Arc<RankRequest> {
    let source = Some(source);
    let pattern = MatchPattern { context: 0, source, world_source: source, tag: None };
    endpoint.receive(pattern, ReceiveTarget::Host(capacity))
}

fn send_to_second(first: &RankEndpoint, bytes: usize) -> Arc<RankRequest> {
    let payload = SendPayload::Host(Bytes::from(vec![0; bytes]));
    first.send(1, Envelope { context: 0, source: 0, tag: 0 }, payload, SendCompletion::Synchronous)
}

async fn error_class(request: &RankRequest) -> i32 {
    timeout(TIMEOUT, request.done()).await.expect("the request should complete").error
}

/// Makes a rank exit at the earliest possible moment: on the thread that completes its request.
struct ExitOnWake {
    endpoint: Arc<RankEndpoint>,
    is_finalized: bool,
}

impl ExitOnWake {
    fn after(self, request: &RankRequest) {
        assert_eq!(request.poll(&Waker::from(Arc::new(self))), None);
    }
}

impl Wake for ExitOnWake {
    fn wake(self: Arc<Self>) {
        self.endpoint.exit(self.is_finalized);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledgement_precedes_the_exit_of_the_receiver() {
    let nodes = connect_nodes(2, reordering::settings(100)).await;
    for (bytes, capacity) in [(0, 0), (8, 8), (100_000, 0), (100_000, 100_000)] {
        let [sender, endpoint] = start_job(&nodes);
        let received = receive(&endpoint, 0, capacity);
        ExitOnWake { endpoint, is_finalized: true }.after(&received);
        assert_eq!(error_class(&send_to_second(&sender, bytes)).await, 0, "{bytes} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_reaches_every_node_before_the_exits_that_it_causes() {
    let nodes = connect_nodes(3, reordering::settings(100)).await;
    for _ in 0..30 {
        let [initiator, endpoint, observer] = start_job(&nodes);
        observer.set_fault_tolerant(true);
        let (interrupted, observed) = (receive(&endpoint, 0, 0), receive(&observer, 1, 0));
        ExitOnWake { endpoint, is_finalized: false }.after(&interrupted);
        initiator.abort(7, "the cause");
        error_class(&observed).await;
        assert_eq!(observer.abort_status(), Some((7, "the cause".to_owned())));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_reaches_every_local_rank_before_the_exits_that_it_causes() {
    let nodes = connect_nodes(1, reordering::settings(100)).await;
    let job = CallId::random();
    let [endpoint, observer] = [0, 1].map(|rank| {
        let assignment = RankAssignment::new(job, 1, rank, vec![nodes[0].id; 2]);
        nodes[0].worlds.endpoint(&assignment, &CallControl::new()).unwrap()
    });
    let (interrupted, observed) = (receive(&endpoint, 1, 0), receive(&observer, 0, 0));
    ExitOnWake { endpoint, is_finalized: true }.after(&interrupted);
    assert!(observer.revoke(0));
    assert_eq!(error_class(&observed).await, faasm::mpi::constants::MPIX_ERR_REVOKED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payload_arrives_although_the_node_stops_after_its_sender_has_finalized() {
    let nodes = connect_nodes(2, reordering::settings(100)).await;
    let [sender, receiver] = start_job(&nodes);
    let received = receive(&receiver, 0, 2 << 20);
    assert_eq!(error_class(&send_to_second(&sender, 2 << 20)).await, 0);
    timeout(TIMEOUT, sender.wait_for_payloads()).await.expect("the payload should arrive");
    sender.exit(true);
    nodes[0].net.close(TIMEOUT).await;
    assert_eq!(error_class(&received).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_forget_an_attempt_that_ends_before_all_its_ranks_have_started() {
    let nodes = connect_nodes(2, reordering::settings(100)).await;
    let (job, placement) = (CallId::random(), [&nodes[0], &nodes[0], &nodes[1]]);
    let start = |rank: u32| {
        let assignment = RankAssignment::new(job, 1, rank, placement.map(|node| node.id).into());
        placement[rank as usize].worlds.endpoint(&assignment, &CallControl::new())
    };
    start(0).unwrap().exit(false);
    for node in &nodes {
        node.worlds.withdraw(WorldId { world: job, attempt: 1 }, 0..3);
        assert_eq!(node.worlds.running_ranks(), []);
    }
    assert!(start(1).is_err() && start(2).is_err());
}
