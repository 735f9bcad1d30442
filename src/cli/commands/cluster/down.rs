//! `faasm cluster down`.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use faasm_config::NodeOptions;
use faasm_node::process::STOP_MARGIN;
use faasm_terminal::progress::Progress;
use faasm_types::id::NodeId;
use serde::Serialize;

use super::{status, workers};
use crate::exit::{CliError, CliResult};
use crate::local::layout::ClusterDirectory;
use crate::local::process::{ProcessIdentity, RunningProcess};
use crate::out::table::{TextTable, or_dash};
use crate::{GlobalArgs, out};

/// How much longer than its grace period a node gets before it is killed. It exceeds the node's limit.
const KILL_MARGIN: Duration = STOP_MARGIN.saturating_add(Duration::from_secs(2));
/// How long to wait for a killed process to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// The outcome of stopping a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeStopOutcome {
    /// It was not running.
    Down,
    /// It exited after SIGTERM.
    Stopped,
    /// It required SIGKILL.
    Killed,
    /// It did not exit even after SIGKILL.
    Stuck,
    /// It is still running, because `faasm cluster up` did not start it.
    Foreign,
}

impl NodeStopOutcome {
    fn label(self) -> &'static str {
        match self {
            Self::Down => "not running",
            Self::Stopped => "stopped",
            Self::Killed => "killed",
            Self::Stuck => "failed to kill",
            Self::Foreign => "still running",
        }
    }
}

#[derive(Debug, Serialize)]
struct DownView {
    node: String,
    pid: Option<i32>,
    end: NodeStopOutcome,
}

/// Stops all nodes and keeps their data.
pub fn run(globals: &GlobalArgs, layout: &ClusterDirectory) -> CliResult<()> {
    let config = layout.load()?;
    let _lock = layout.lock()?;
    let ids: Vec<NodeId> = config.nodes.iter().map(|node| NodeId(node.id)).collect();
    let find = |id: &NodeId| ProcessIdentity::read(&layout.pid_file(*id))?.running();
    let mut running: Vec<Option<RunningProcess>> = ids.iter().map(find).collect();
    // Stopping all nodes together lets the storage nodes wait for the checkpoints of the others.
    running.extend(workers::surplus(layout, 0));
    let grace = grace_period(layout);
    let seconds = grace.as_secs_f64();
    let progress =
        Progress::step(format!("stopping the nodes; running calls have {seconds} s to complete"));
    let mut outcomes = stop(&running, grace + KILL_MARGIN);
    for (node, end) in config.nodes.iter().zip(&mut outcomes) {
        if *end == NodeStopOutcome::Down && status::inspect_node(layout, &config, node, None).up {
            *end = NodeStopOutcome::Foreign;
        }
    }
    drop(progress);
    let mut views = Vec::new();
    for ((id, running), &end) in ids.iter().zip(&running).zip(&outcomes) {
        if end != NodeStopOutcome::Stuck {
            remove_pid_file(layout, *id)?;
        }
        let pid = running.as_ref().map(|running| running.pid);
        views.push(DownView { node: id.to_string(), pid, end });
    }
    for (number, (running, &end)) in (1..).zip(running.iter().zip(&outcomes).skip(ids.len())) {
        let Some(running) = running else { continue };
        views.push(DownView {
            node: workers::LocalWorker::new(layout, number).label(),
            pid: Some(running.pid),
            end,
        });
    }
    let dir = layout.root().display();
    out::report(globals, &views, format!("{}\n\nThe data remains in {dir}.", table(&views)))?;
    if let Some(view) = views.iter().find(|view| view.end == NodeStopOutcome::Foreign) {
        return Err(CliError::local(format!(
            "node {} was not started by `faasm cluster`; stop its `faasm node` process \
             directly",
            view.node
        )));
    }
    if let Some(view) = views.iter().find(|view| view.end == NodeStopOutcome::Stuck) {
        return Err(CliError::local(format!("node {} did not exit after SIGKILL", view.node)));
    }
    Ok(())
}

/// How long a node may take to stop.
pub fn stop_timeout(layout: &ClusterDirectory) -> Duration {
    grace_period(layout) + KILL_MARGIN
}

/// The nodes' grace period. A cluster must be able to stop even if its settings cannot be read.
fn grace_period(layout: &ClusterDirectory) -> Duration {
    let path = layout.options();
    let loaded = path.exists().then(|| NodeOptions::load(&path)).transpose();
    let options = loaded.unwrap_or_else(|error| {
        out::note(format_args!("faasm: warning: assuming the default grace period: {error}"));
        None
    });
    options.unwrap_or_default().calls.shutdown_grace
}

/// Sends SIGTERM to all processes, then SIGKILL to those that are still running after `grace`.
/// Returns the outcome for each.
pub fn stop(running: &[Option<RunningProcess>], grace: Duration) -> Vec<NodeStopOutcome> {
    running.iter().flatten().for_each(RunningProcess::terminate);
    let deadline = Instant::now() + grace;
    let await_or_kill = |running: &Option<RunningProcess>| match running {
        None => NodeStopOutcome::Down,
        Some(running) if running.wait_until(deadline) => NodeStopOutcome::Stopped,
        Some(running) => {
            running.kill();
            NodeStopOutcome::Killed
        }
    };
    let mut outcomes: Vec<NodeStopOutcome> = running.iter().map(await_or_kill).collect();
    let deadline = Instant::now() + KILL_TIMEOUT;
    for (running, end) in running.iter().zip(&mut outcomes) {
        if let (Some(running), NodeStopOutcome::Killed) = (running, *end)
            && !running.wait_until(deadline)
        {
            *end = NodeStopOutcome::Stuck;
        }
    }
    outcomes
}

pub fn remove_pid_file(layout: &ClusterDirectory, id: NodeId) -> CliResult<()> {
    let path = layout.pid_file(id);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(CliError::file(&path, &error)),
        _ => Ok(()),
    }
}

fn table(views: &[DownView]) -> TextTable {
    let mut table = TextTable::new(&["NODE", "PID", "RESULT"]);
    for view in views {
        table.row(&[&view.node, &or_dash(view.pid), &view.end.label()]);
    }
    table
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command, Stdio};

    use super::*;

    fn start(script: &str) -> (Child, Option<RunningProcess>) {
        let mut child =
            Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap();
        // The first byte shows that the script is running and has installed its traps.
        let mut out = child.stdout.take().unwrap();
        std::io::Read::read_exact(&mut out, &mut [0]).unwrap();
        let running = ProcessIdentity::from_pid(child.id()).unwrap().running();
        (child, running)
    }

    #[test]
    fn processes_get_sigterm_and_then_sigkill() {
        let (mut cooperative, first) = start("echo; exec sleep 60");
        let (mut ignoring, second) = start("trap '' TERM; echo; while :; do sleep 60; done");
        let outcomes = stop(&[first, None, second], Duration::from_millis(500));
        assert_eq!(
            outcomes,
            [NodeStopOutcome::Stopped, NodeStopOutcome::Down, NodeStopOutcome::Killed]
        );
        cooperative.wait().unwrap();
        ignoring.wait().unwrap();
    }
}
