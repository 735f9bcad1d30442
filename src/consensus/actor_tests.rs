use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use faasm_net::{RequestError, SendError};
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::{ConsensusMessage, ConsensusRequest, ConsensusResponse};
use futures_util::future::BoxFuture;
use raft::eraftpb::{Message as RaftMessage, MessageType};
use tokio::sync::oneshot;

use super::*;
use crate::core::CoreSettings;
use crate::inbox::{RaftDriverInbox, RaftDriverInput};
use crate::raft::group_config::GroupConfig;
use crate::raft::node::RaftSettings;
use crate::raft::transport::{RaftRequestError, RaftTransport};
use crate::shared::LocalReplica;
use crate::testnet::{key, put, test_deadline};

/// The transport of a single-node cluster.
struct NoPeers;

impl RaftTransport for NoPeers {
    fn send(&self, to: NodeId, _: &ConsensusMessage, _: Bytes) -> Result<(), SendError> {
        Err(SendError::Down(to, "there is nobody else".into()))
    }

    fn request(
        &self,
        to: NodeId,
        _: ConsensusRequest,
        _: Instant,
    ) -> BoxFuture<'static, Result<ConsensusResponse, RaftRequestError>> {
        Box::pin(async move { Err(RequestError::Lost(to).into()) })
    }

    fn unreachable_reason(&self, _: NodeId) -> Option<String> {
        None
    }
}

fn parts(dir: &std::path::Path) -> RaftDriverParts {
    let me = NodeId(1);
    let raft = RaftSettings {
        me,
        initial_config: Some(GroupConfig::new(vec![me], vec![])),
        snapshot_after: 100,
        seed: 1,
    };
    RaftDriverParts {
        settings: CoreSettings {
            raft,
            incarnation: Incarnation(1),
            replace_after: std::time::Duration::from_secs(60),
            session_ttl: Duration::from_millis(800),
            http: String::new(),
            key: None,
            bootstrap_command: None,
            last_proposal_number: Arc::default(),
            restarts: 0,
        },
        dir: dir.to_owned(),
        tick: Duration::from_millis(10),
        inbox: RaftDriverInbox::new(),
        shared: Arc::new(LocalReplica::new()),
        transport: Arc::new(NoPeers),
    }
}

async fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let deadline = test_deadline();
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A message on which raft-rs panics. [`ConsensusService`](super::service::ConsensusService) would
/// reject it.
fn poison() -> RaftDriverInput {
    let mut message = RaftMessage::default();
    message.set_msg_type(MessageType::MsgReadIndex);
    RaftDriverInput::Raft(message, 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panicking_driver_is_restarted_up_to_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let parts = parts(dir.path());
    let core = parts.open().unwrap();
    let (actor, ended) =
        ConsensusSupervisor::spawn(None, ConsensusSupervisor, (parts.clone(), core)).await.unwrap();
    let shared = parts.shared.clone();
    wait_until("the session is live", || shared.session_is_live()).await;
    let (reply, response) = oneshot::channel();
    assert!(parts.inbox.try_push(RaftDriverInput::Propose(put("f"), 10, test_deadline(), reply)));
    response.await.unwrap().unwrap();
    for restart in 0..=MAX_RESTARTS {
        wait_until(&format!("it works after restart {restart}"), || shared.session_is_live()).await;
        assert!(shared.function(&key("f")).is_some());
        assert!(parts.inbox.try_push(poison()));
        wait_until("it is down", || !shared.session_is_live()).await;
    }
    wait_until("it is given up", || shared.failure().is_some()).await;
    let reason = shared.failure().unwrap();
    assert!(reason.starts_with("the consensus driver panicked 4 times"), "{reason}");
    actor.stop(None);
    ended.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_closes_the_session_and_stops_the_supervisor() {
    let dir = tempfile::tempdir().unwrap();
    let first = parts(dir.path());
    let core = first.open().unwrap();
    let (_, ended) =
        ConsensusSupervisor::spawn(None, ConsensusSupervisor, (first.clone(), core)).await.unwrap();
    wait_until("the session is live", || first.shared.session_is_live()).await;
    first.shared.stop();
    ended.await.unwrap();
    assert!(first.shared.sessions().is_empty(), "its end was agreed on");
    parts(dir.path()).open().expect("the log is free again");
}
