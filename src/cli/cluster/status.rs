//! `faasm cluster status`, and the table that `up` prints too.

use std::time::Duration;

use serde::Serialize;

use super::layout::ClusterDirectory;
use super::process::StartedProcess;
use crate::api::calls::ReadyView;
use crate::cli::client::ClusterClient;
use crate::cli::credentials::ClientCredentials;
use crate::cli::exit::{CliError, ExitCodes};
use crate::cli::table::{TextTable, or_dash, yes_no};
use crate::cli::{GlobalArgs, hint, out};
use crate::config::{ClusterConfig, NodeAddress};
use crate::id::NodeId;

/// Longest time for a node to say whether it is ready.
const PROBE: Duration = Duration::from_secs(2);

/// How a node of this machine is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LocalNodeStatus {
    /// Its id.
    pub node: String,
    /// Its process, if it runs.
    pid: Option<i32>,
    /// Whether it runs here, or answers from wherever it runs.
    pub up: bool,
    /// Whether it takes calls.
    pub ready: bool,
    /// Whether the cluster has removed it, for ever.
    removed: bool,
    /// Whether it leads consensus.
    pub leader: bool,
    http: String,
    /// Of its HTTP API.
    url: String,
    quic: String,
}

#[derive(Debug, Serialize)]
struct StatusView<'a> {
    name: &'a str,
    id: Option<&'a str>,
    data_dir: String,
    nodes: &'a [LocalNodeStatus],
}

impl LocalNodeStatus {
    /// Whether there is nothing to wait for.
    pub fn is_settled(&self) -> bool {
        self.ready || self.removed
    }
}

/// Prints how each node is.
pub fn run(globals: &GlobalArgs, layout: &ClusterDirectory) -> Result<(), CliError> {
    let config = layout.load()?;
    let nodes = all(layout, &config);
    print(globals, layout, &config, &nodes)?;
    if nodes.iter().all(LocalNodeStatus::is_settled) {
        return Ok(());
    }
    let ready = nodes.iter().filter(|node| node.ready).count();
    let dir = layout.root().display();
    let message = format!(
        "{ready} of {} nodes are ready; `faasm cluster up --data-dir {}` starts those that are \
         down, their logs are {dir}/nN/node.log",
        nodes.iter().filter(|node| !node.removed).count(),
        hint::quote(layout.root())
    );
    Err(CliError::new(ExitCodes::Unreachable, message))
}

/// Looks at every node.
pub fn all(layout: &ClusterDirectory, config: &ClusterConfig) -> Vec<LocalNodeStatus> {
    let one = |node: &NodeAddress| {
        let started = StartedProcess::read(&layout.pid(NodeId(node.id)));
        look(layout, config, node, started.and_then(|process| Some(process.running()?.pid)))
    };
    config.nodes.iter().map(one).collect()
}

/// Prints a table, or JSON.
pub fn print(
    globals: &GlobalArgs,
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    nodes: &[LocalNodeStatus],
) -> Result<(), CliError> {
    if globals.json {
        let data_dir = layout.root().display().to_string();
        let view = StatusView { name: &config.name, id: config.id.as_deref(), data_dir, nodes };
        return out::json(&view);
    }
    out::line(table(nodes))
}

/// Looks at a node. It is asked also if no process is known: somebody else may have started it.
pub fn look(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    node: &NodeAddress,
    pid: Option<i32>,
) -> LocalNodeStatus {
    let id = NodeId(node.id);
    let said = probe(layout, config, node).filter(|said| said.node == id.to_string());
    LocalNodeStatus {
        node: id.to_string(),
        pid,
        up: pid.is_some() || said.is_some(),
        ready: said.as_ref().is_some_and(|said| said.ready),
        removed: layout.is_removed(id),
        leader: said.is_some_and(|said| said.leader == Some(id.to_string())),
        http: node.http.to_string(),
        url: layout.base(node),
        quic: node.quic.to_string(),
    }
}

/// What the node at an address says of itself; none when it does not answer, or is of another
/// cluster.
fn probe(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    node: &NodeAddress,
) -> Option<ReadyView> {
    let base = layout.base(node);
    // Readiness needs no token.
    let known = ClientCredentials::default().or_local(layout).ok()?;
    let client = ClusterClient::of_url(&base, ClientCredentials { token: None, ..known }).ok()?;
    let client = client.only_of(config.cluster_id());
    client.check_whose(&base, PROBE).ok()?;
    client.readiness(&base, PROBE)
}

fn table(nodes: &[LocalNodeStatus]) -> TextTable {
    let mut table = TextTable::new(&["NODE", "STATE", "PID", "READY", "LEADER", "HTTP", "QUIC"]);
    for node in nodes {
        table.row([
            node.node.clone(),
            match (node.removed, node.up) {
                (true, _) => "removed",
                (_, true) => "up",
                (_, false) => "down",
            }
            .to_owned(),
            or_dash(node.pid),
            yes_no(node.ready),
            yes_no(node.leader),
            node.url.clone(),
            node.quic.clone(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::super::make::{NewClusterSpec, make};
    use super::*;

    #[test]
    fn nodes_that_never_ran_are_down() {
        let dir = tempfile::tempdir().unwrap();
        let layout = ClusterDirectory::new(dir.path());
        let config = make(&layout, &NewClusterSpec { name: "t", nodes: 2, config: None }).unwrap();
        let nodes = all(&layout, &config);
        assert!(nodes.iter().all(|node| !node.up && !node.ready && node.pid.is_none()));
        let text = table(&nodes).to_string();
        assert!(text.contains("n2    down   -    no     no      http://127.0.0.1:"), "{text}");
        let error = run(&GlobalArgs { json: true, ..GlobalArgs::default() }, &layout).unwrap_err();
        assert!(
            error.exit == ExitCodes::Unreachable && error.message.contains("0 of 2"),
            "{error}"
        );
    }
}
