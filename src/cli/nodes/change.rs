//! `faasm nodes drain|undrain|remove`.

use std::time::{Duration, Instant};

use crate::api::nodes::{ChangedView, SelfView};
use crate::cli::client::ClusterClient;
use crate::cli::cluster::interrupt::InterruptSignal;
use crate::cli::exit::{CliError, ExitCodes};
use crate::cli::progress::Progress;
use crate::cli::{GlobalArgs, out};
use crate::id::NodeId;

/// Between two looks at a node that drains.
const LOOK: Duration = Duration::from_millis(200);

/// Tells a node to drain, and waits until nothing of the cluster depends on it.
pub fn drain(globals: &GlobalArgs, node: NodeId, within: Duration) -> Result<(), CliError> {
    let client = ClusterClient::find(globals)?;
    drain_and_wait(&client, node, within)?;
    say(globals, node, "drained")
}

/// Lets a node take calls again.
pub fn undrain(globals: &GlobalArgs, node: NodeId) -> Result<(), CliError> {
    let view = ClusterClient::find(globals)?.set_draining(node, false)?;
    say(globals, node, &view.state)
}

/// Drains a node if it is up, and removes it.
pub fn remove(
    globals: &GlobalArgs,
    node: NodeId,
    within: Duration,
    force: bool,
) -> Result<(), CliError> {
    let client = ClusterClient::find(globals)?;
    let nodes = client.nodes()?;
    let up = nodes.nodes.iter().any(|n| n.node == node.to_string() && n.session.is_some());
    if up && !force {
        drain_and_wait(&client, node, within)?;
    }
    say(globals, node, &client.remove_node(node, force)?.state)
}

fn drain_and_wait(client: &ClusterClient, node: NodeId, within: Duration) -> Result<(), CliError> {
    let deadline = Instant::now() + within;
    let interrupt = InterruptSignal::watch()?;
    client.set_draining(node, true)?;
    let progress = Progress::step(format!("draining {node}"));
    let mut idle = false;
    loop {
        let nodes = client.nodes()?;
        let Some(view) = nodes.nodes.iter().find(|view| view.node == node.to_string()) else {
            return Ok(());
        };
        if view.session.is_none() {
            return Ok(());
        }
        let state = client.drain_status(&view.http)?;
        progress.say(format!(
            "draining {node}: {} calls, {} blobs and {} shards are left",
            state.calls, state.blobs, state.shards
        ));
        // Twice: a request that came before the node knew may not be a call yet.
        let was_idle = std::mem::replace(&mut idle, is_idle(&state));
        if was_idle && idle {
            return Ok(());
        }
        if Instant::now() > deadline {
            let message = format!(
                "{node} drains, but is not done after {} s: {} calls run there, {} blobs have no \
                 other copy, {} shards of the state are still to be copied{}; wait on with the \
                 same command; {}",
                within.as_secs(),
                state.calls,
                state.blobs,
                state.shards,
                if state.voter { ", and it still votes" } else { "" },
                otherwise(node, &state)
            );
            return Err(CliError::new(ExitCodes::TimedOut, message));
        }
        if interrupt.wait(LOOK) {
            let message = format!("interrupted; {node} drains on: `faasm nodes undrain {node}`");
            return Err(CliError::local(message));
        }
    }
}

/// What can be done instead of waiting: a node is not given up for what others only lack room for.
fn otherwise(node: NodeId, state: &SelfView) -> String {
    match state.blobs + state.shards {
        0 => format!("`faasm nodes remove {node} --force` does not wait for its calls"),
        _ => format!(
            "do the disks of the others have room? Their logs say why they take no copies, and `faasm \
             nodes undrain {node}` lets it work on"
        ),
    }
}

/// Whether nothing of the cluster depends on a node.
fn is_idle(state: &SelfView) -> bool {
    let left = state.calls + state.blobs + state.shards;
    state.draining && !state.voter && left == 0
}

fn say(globals: &GlobalArgs, node: NodeId, state: &str) -> Result<(), CliError> {
    let view = ChangedView { node: node.to_string(), state: state.to_owned() };
    out::report(globals, &view, format!("{node} is {state}"))
}
