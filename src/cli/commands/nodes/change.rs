//! `faasm nodes drain|undrain|remove`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use faasm_api::nodes::{ChangedView, SelfView};
use faasm_terminal::progress::Progress;
use faasm_types::id::NodeId;
use faasm_util::plural::counted;

use crate::client::{CallQuery, ClusterClient};
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::local::interrupt::InterruptSignal;
use crate::{GlobalArgs, out};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The largest page of a listing.
const MAX_LISTED_CALLS: usize = 10_000;
/// Keeps the error of a drain readable.
const MAX_LISTED_JOBS: usize = 10;

/// Drains a node, and waits until nothing in the cluster depends on it.
pub fn drain(globals: &GlobalArgs, node: NodeId, timeout: Duration) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    drain_and_wait(&client, node, timeout)?;
    report_state(globals, node, "drained")
}

pub fn undrain(globals: &GlobalArgs, node: NodeId) -> CliResult<()> {
    let view = ClusterClient::find(globals)?.set_draining(node, false)?;
    report_state(globals, node, &view.state)
}

/// Drains a node if it is up, and removes it.
pub fn remove(globals: &GlobalArgs, node: NodeId, timeout: Duration, force: bool) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let nodes = client.nodes()?;
    let up = nodes.nodes.iter().any(|n| n.node == node.to_string() && n.session.is_some());
    if up && !force {
        drain_and_wait(&client, node, timeout)?;
    }
    report_state(globals, node, &client.remove_node(node, force)?.state)
}

fn drain_and_wait(client: &ClusterClient, node: NodeId, timeout: Duration) -> CliResult<()> {
    let deadline = Instant::now() + timeout;
    let interrupt = InterruptSignal::watch()?;
    client.set_draining(node, true)?;
    let progress = Progress::step(format!("draining {node}"));
    let mut idle = false;
    loop {
        let nodes = client.nodes()?;
        let view = nodes.nodes.iter().find(|view| view.node == node.to_string());
        let Some(view) = view else { return Ok(()) };
        let remaining = match view.session {
            Some(_) => work_of_running_node(client, node, &view.http)?,
            None => work_of_cluster(client, node, false)?,
        };
        // Require two idle polls: a request that arrived before the node started draining may not
        // have become a call yet.
        let was_idle = std::mem::replace(&mut idle, remaining.is_none());
        if was_idle && idle {
            return Ok(());
        }
        if let Some(RemainingWork { mut what, hint }) = remaining {
            for other in nodes.nodes.iter().filter(|it| it.session.is_none()) {
                what += &format!("; {} is down", other.node);
            }
            progress.set_text(format!("draining {node}: waiting for {what}"));
            if Instant::now() > deadline {
                let message = format!(
                    "node {node} is still draining after {} s, waiting for {what}; repeat the \
                     command to keep waiting; {hint}{}",
                    timeout.as_secs(),
                    describe_jobs(client, node).unwrap_or_else(|error| {
                        format!("\nfailed to list the jobs on it: {error}")
                    }),
                );
                return Err(CliError::new(ExitCodes::TimedOut, message));
            }
        }
        if interrupt.wait(POLL_INTERVAL) {
            return Err(CliError::local(format!(
                "interrupted; node {node} continues to drain until `faasm nodes undrain {node}`"
            )));
        }
    }
}

/// Says for each job with ranks on `node` why it has not moved, on a line of its own.
fn describe_jobs(client: &ClusterClient, node: NodeId) -> CliResult<String> {
    let query = CallQuery { limit: Some(MAX_LISTED_CALLS), ..CallQuery::default() };
    let (calls, node) = (client.calls(query)?.calls.into_iter(), node.to_string());
    let ranks = calls.filter(|call| call.rank.is_some() && call.node == node);
    let mut text = String::new();
    for job in BTreeSet::from_iter(ranks.map(|rank| rank.root)).into_iter().take(MAX_LISTED_JOBS) {
        let reason = match client.call(&job)?.checkpoints.map(|mut history| history.events.pop()) {
            None => "it was started without --checkpoint".to_owned(),
            Some(Some(event)) if event.kind == "skipped" => event.reason,
            Some(_) => format!("see `faasm status {job}`"),
        };
        text += &format!("\njob {job} has not moved: {reason}");
    }
    Ok(text)
}

/// What a drain is waiting for, and the alternative to waiting.
struct RemainingWork {
    what: String,
    hint: String,
}

fn work_of_running_node(
    client: &ClusterClient,
    node: NodeId,
    address: &str,
) -> CliResult<Option<RemainingWork>> {
    let state = client.drain_status(address)?;
    if is_idle(&state) {
        return work_of_cluster(client, node, true);
    }
    let voter = if state.voter { ", and it is still a voter" } else { "" };
    let what = format!("{}{voter}", remaining_work(&state));
    Ok(Some(RemainingWork { what, hint: timeout_hint(node, &state) }))
}

/// What the other nodes have yet to receive. Data that cannot be reached may be on a draining node
/// that is down.
fn work_of_cluster(
    client: &ClusterClient,
    node: NodeId,
    is_up: bool,
) -> CliResult<Option<RemainingWork>> {
    let Some(redundancy) = client.upgrade_status()?.redundancy else { return Ok(None) };
    let mut reasons = redundancy.pending;
    let mut hint = "check the free disk space and the logs of the other nodes".to_owned();
    if !is_up && !redundancy.unavailable.is_empty() {
        hint =
            format!("start {node}, or give up its data with `faasm nodes remove {node} --force`");
    }
    reasons.extend(redundancy.unavailable);
    let what = format!("the other nodes ({})", reasons.join(", "));
    Ok((!reasons.is_empty()).then_some(RemainingWork { what, hint }))
}

fn remaining_work(state: &SelfView) -> String {
    let (blobs, shards) = (counted(state.blobs, "blob"), counted(state.shards, "shard"));
    format!("{} to complete, and {blobs} and {shards} to be copied", counted(state.calls, "call"))
}

/// Suggests an alternative to waiting. Forced removal is not suggested while data remains, because
/// the other nodes may merely lack disk space.
fn timeout_hint(node: NodeId, state: &SelfView) -> String {
    match state.blobs + state.shards {
        0 => {
            format!("`faasm nodes remove {node} --force` removes it without waiting for its calls")
        }
        _ => format!(
            "check the free disk space and the logs of the other nodes to see why they accept \
             no replicas, or return the node to service with `faasm nodes undrain {node}`"
        ),
    }
}

/// Whether nothing in the cluster depends on the node.
fn is_idle(state: &SelfView) -> bool {
    let remaining = state.calls + state.blobs + state.shards;
    state.draining && !state.voter && remaining == 0
}

fn report_state(globals: &GlobalArgs, node: NodeId, state: &str) -> CliResult<()> {
    let view = ChangedView { node: node.to_string(), state: state.to_owned() };
    out::report(globals, &view, format!("Node {node} is {state}"))
}
