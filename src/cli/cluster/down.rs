//! `faasm cluster down`.

use std::time::{Duration, Instant};

use serde::Serialize;

use super::layout::ClusterDirectory;
use super::process::{RunningProcess, StartedProcess};
use super::status;
use crate::cli::exit::CliError;
use crate::cli::node::{STOP_GRACE, STOP_MARGIN};
use crate::cli::progress::Progress;
use crate::cli::table::{TextTable, or_dash};
use crate::cli::{GlobalArgs, out};
use crate::id::NodeId;

/// How long a node gets to stop before it is killed: its own shutdown limit plus a margin.
const GRACE: Duration =
    STOP_GRACE.saturating_add(STOP_MARGIN).saturating_add(Duration::from_secs(2));
/// How long to wait for a killed process to exit.
const KILLED: Duration = Duration::from_secs(5);

/// The outcome of stopping a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeEnd {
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

impl NodeEnd {
    fn name(self) -> &'static str {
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
    end: NodeEnd,
}

/// Stops all nodes and keeps their data.
pub fn run(globals: &GlobalArgs, layout: &ClusterDirectory) -> Result<(), CliError> {
    let config = layout.load()?;
    let _lock = layout.lock()?;
    let ids: Vec<NodeId> = config.nodes.iter().map(|node| NodeId(node.id)).collect();
    let running: Vec<Option<RunningProcess>> = ids
        .iter()
        .map(|id| StartedProcess::read(&layout.pid(*id)).and_then(|process| process.running()))
        .collect();
    let progress = Progress::step("stopping the nodes; running calls have 10 s to complete");
    let mut ends = stop(&running, GRACE);
    for (node, end) in config.nodes.iter().zip(&mut ends) {
        if *end == NodeEnd::Down && status::look(layout, &config, node, None).up {
            *end = NodeEnd::Foreign;
        }
    }
    drop(progress);
    let mut views = Vec::new();
    for ((id, running), end) in ids.iter().zip(&running).zip(ends) {
        if end != NodeEnd::Stuck {
            forget(layout, *id)?;
        }
        let pid = running.as_ref().map(|running| running.pid);
        views.push(DownView { node: id.to_string(), pid, end });
    }
    let dir = layout.root().display();
    out::report(globals, &views, format!("{}\n\nThe data remains in {dir}.", table(&views)))?;
    if let Some(view) = views.iter().find(|view| view.end == NodeEnd::Foreign) {
        return Err(CliError::local(format!(
            "node {} was not started by `faasm cluster`; stop its `faasm node` process \
             directly",
            view.node
        )));
    }
    match views.iter().find(|view| view.end == NodeEnd::Stuck) {
        None => Ok(()),
        Some(view) => {
            Err(CliError::local(format!("node {} did not exit after SIGKILL", view.node)))
        }
    }
}

/// Sends SIGTERM to all processes, then SIGKILL to those that are still running after `grace`.
/// Returns the outcome for each.
pub fn stop(running: &[Option<RunningProcess>], grace: Duration) -> Vec<NodeEnd> {
    running.iter().flatten().for_each(RunningProcess::terminate);
    let deadline = Instant::now() + grace;
    let asked = |running: &Option<RunningProcess>| match running {
        None => NodeEnd::Down,
        Some(running) if running.wait_until(deadline) => NodeEnd::Stopped,
        Some(running) => {
            running.kill();
            NodeEnd::Killed
        }
    };
    let mut ends: Vec<NodeEnd> = running.iter().map(asked).collect();
    let deadline = Instant::now() + KILLED;
    for (running, end) in running.iter().zip(&mut ends) {
        if let (Some(running), NodeEnd::Killed) = (running, *end)
            && !running.wait_until(deadline)
        {
            *end = NodeEnd::Stuck;
        }
    }
    ends
}

/// Removes a node's pid file.
pub fn forget(layout: &ClusterDirectory, id: NodeId) -> Result<(), CliError> {
    let path = layout.pid(id);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(CliError::file(&path, &error))
        }
        _ => Ok(()),
    }
}

fn table(views: &[DownView]) -> TextTable {
    let mut table = TextTable::new(&["NODE", "PID", "RESULT"]);
    for view in views {
        table.row([view.node.clone(), or_dash(view.pid), view.end.name().to_owned()]);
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
        let running = StartedProcess::of(child.id()).unwrap().running();
        (child, running)
    }

    #[test]
    fn processes_are_asked_and_then_killed() {
        let (mut polite, first) = start("echo; exec sleep 60");
        let (mut deaf, second) = start("trap '' TERM; echo; while :; do sleep 60; done");
        let ends = stop(&[first, None, second], Duration::from_millis(500));
        assert_eq!(ends, [NodeEnd::Stopped, NodeEnd::Down, NodeEnd::Killed]);
        polite.wait().unwrap();
        deaf.wait().unwrap();
    }
}
