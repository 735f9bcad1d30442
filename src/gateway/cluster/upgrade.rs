//! Rolling upgrades: `/v1/upgrade`.

use std::time::{Duration, Instant};

use faasm_api::upgrade::{NodeBuildView, UpgradeView};
use faasm_consensus::MemberView;
use faasm_membership::cluster_version;
use faasm_types::errno::Errno;
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};
use faasm_wire::protocol::ProtocolCommand;
use http::StatusCode;

use crate::error::ApiError;
use crate::input::extract::EmptyQuery;
use crate::state::{self, Gateway, GatewayState, HandlerResult};

/// Much longer than a leader election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a node that has just started to announce its build.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(3);
const ANNOUNCEMENT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// `GET /v1/upgrade`
pub async fn status(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    await_announcements(&gateway).await;
    state::json_ok(&view(&gateway).await)
}

/// `POST /v1/upgrade/finalize`: raises the cluster version to the newest that a member supports.
pub async fn finalize(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let (consensus, deadline) = (&gateway.handles.consensus, Instant::now() + PROPOSAL_TIMEOUT);
    consensus.read_barrier(deadline).await?;
    await_announcements(&gateway).await;
    let raise = ProtocolCommand::Raise { version: newest_version(&gateway) };
    let applied = consensus.propose(ConsensusCommand::Protocol(Box::new(raise)), deadline).await?;
    if let CommandResponse::Rejected(reason) = applied.response {
        return Err(ApiError::new(Errno::Again, reason).with_status(StatusCode::CONFLICT));
    }
    gateway.handles.wait_for_propagation(applied.index, "the new cluster version").await?;
    state::json_ok(&view(&gateway).await)
}

/// A node is ready a moment before its announcement is committed.
async fn await_announcements(gateway: &GatewayState) {
    let (consensus, deadline) = (&gateway.handles.consensus, Instant::now() + ANNOUNCEMENT_TIMEOUT);
    let is_complete = || {
        let table = consensus.protocol_table();
        consensus.live_members().into_iter().all(|(node, incarnation, _)| {
            table.build(node).is_some_and(|build| build.incarnation == incarnation.0)
        })
    };
    while !is_complete() && Instant::now() < deadline {
        tokio::time::sleep(ANNOUNCEMENT_POLL_INTERVAL).await;
    }
}

fn newest_version(gateway: &GatewayState) -> u16 {
    let consensus = &gateway.handles.consensus;
    let newest = consensus.protocol_table().newest(&consensus.membership());
    newest.unwrap_or_else(|| cluster_version(&gateway.handles))
}

async fn view(gateway: &GatewayState) -> UpgradeView {
    let handles = &gateway.handles;
    let report = handles.redundancy.report().await;
    let (table, members) = (handles.consensus.protocol_table(), handles.consensus.members());
    let cluster_version = cluster_version(&gateway.handles);
    let newest_version = newest_version(gateway);
    let obstacle = |member: &MemberView| {
        table
            .obstacle(member.node, member.session, newest_version)
            .filter(|_| newest_version > cluster_version)
    };
    let node_view = |member: &MemberView| NodeBuildView {
        node: member.node.to_string(),
        up: member.session.is_some(),
        release: table.build(member.node).map(|build| build.release.clone()),
        protocol: table.build(member.node).map(|build| build.range),
        negotiated: handles.net.protocol_version(member.node),
    };
    UpgradeView {
        answered_by: handles.node.to_string(),
        cluster_version,
        newest_version,
        obstacles: members.iter().filter_map(obstacle).collect(),
        unsettled: report.deficits.iter().map(ToString::to_string).collect(),
        redundancy: Some((&report).into()),
        nodes: members.iter().map(node_view).collect(),
    }
}
