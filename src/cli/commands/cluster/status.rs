//! `faasm cluster status`, and the status table that `up` also prints.

use std::collections::BTreeSet;
use std::time::Duration;

use faasm_api::calls::ReadyView;
use faasm_api::damage::DamagedItemView;
use faasm_api::redundancy::{ToleranceView, UnhealthyReplicasView};
use faasm_config::{ClusterConfig, NodeAddress};
use faasm_terminal::hint;
use faasm_types::id::NodeId;
use faasm_util::plural::{counted, counted_as};
use serde::Serialize;

use super::workers::{self, LocalWorker};
use super::{damage, survival};
use crate::client::ClusterClient;
use crate::commands::shard_list::format_shards;
use crate::connection::credentials::ClientCredentials;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::local::layout::ClusterDirectory;
use crate::local::process::ProcessIdentity;
use crate::local::standalone::StandaloneNode;
use crate::out::table::{TextTable, or_dash, yes_no};
use crate::{GlobalArgs, out};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How many nodes on other machines are probed at once.
const MAX_CONCURRENT_PROBES: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct LocalNodeStatus {
    pub node: String,
    pid: Option<i32>,
    /// Whether its process is running, or it responds at its address.
    pub up: bool,
    /// Whether its readiness probe succeeds.
    pub ready: bool,
    /// Whether it accepts calls, which it does before it is ready.
    pub accepting: bool,
    /// Whether the cluster has an incomplete restore.
    restoring: bool,
    /// Why it is not ready, if it is running.
    reasons: Vec<String>,
    /// Whether it has been permanently removed from the cluster.
    removed: bool,
    /// Whether it is the Raft leader.
    pub leader: bool,
    http: String,
    /// The base URL of its HTTP API.
    pub url: String,
    quic: String,
    /// The base URL of its web listener, if it is running and has one.
    pub web: Option<String>,
    /// Its shard replicas that need attention.
    unhealthy_replicas: Vec<UnhealthyReplicasView>,
    /// The shards for which it is the primary, and finds no complete replica.
    unavailable_shards: Vec<u16>,
    /// What is wrong with its system clock, if anything.
    clock_problem: Option<String>,
}

#[derive(Debug, Serialize)]
struct StatusView<'a> {
    name: &'a str,
    id: Option<&'a str>,
    data_dir: String,
    nodes: &'a [LocalNodeStatus],
    /// They do not affect the exit code.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    workers: &'a [LocalNodeStatus],
    /// The other members of a standalone node's cluster.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    other_nodes: &'a [LocalNodeStatus],
    /// The losses that the cluster would survive now, if they are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    survives: Option<ToleranceView>,
    /// Why they are not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    survives_error: Option<String>,
    /// The items that nodes have failed to repair.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    damaged: &'a [DamagedItemView],
}

/// What is printed besides the problems of all nodes.
#[derive(Clone, Copy)]
struct StatusParts {
    /// The number of nodes in the table, from the first.
    local: usize,
    has_tolerance: bool,
}

impl LocalNodeStatus {
    /// Whether `cluster up` can stop waiting for this node.
    pub fn is_settled(&self) -> bool {
        self.ready || self.removed
    }

    /// Whether the node has started, even if it is not ready.
    pub fn is_usable(&self) -> bool {
        self.is_settled() || self.accepting
    }

    /// Whether waiting cannot make the node ready.
    pub fn needs_operator(&self) -> bool {
        self.accepting && self.restoring
    }
}

/// Prints the status of each node, and fails unless all are ready and serve their shards.
pub fn run(globals: &GlobalArgs, layout: &ClusterDirectory) -> CliResult<()> {
    let config = layout.load()?;
    let nodes = inspect_all(layout, &config);
    let parts = StatusParts { local: nodes.len(), has_tolerance: true };
    print_parts(globals, layout, &config, &nodes, parts)?;
    if nodes.iter().all(LocalNodeStatus::is_usable) {
        check_shards(&nodes)?;
    }
    if nodes.iter().all(LocalNodeStatus::is_settled) {
        return Ok(());
    }
    if nodes.iter().all(LocalNodeStatus::is_usable) {
        return Err(CliError::new(ExitCodes::Unreachable, why_not_ready(&nodes)));
    }
    let ready = nodes.iter().filter(|node| node.ready).count();
    let dir = layout.root().display();
    let message = format!(
        "{ready} of {} ready; start stopped nodes with `faasm cluster up --data-dir {}`, or see \
         their logs in {dir}/nN/node.log",
        counted(nodes.iter().filter(|node| !node.removed).count(), "node"),
        hint::quote(layout.root())
    );
    Err(CliError::new(ExitCodes::Unreachable, message))
}

/// Fails if a shard has no complete replica.
fn check_shards(nodes: &[LocalNodeStatus]) -> CliResult<()> {
    let shards = unavailable_shards(nodes);
    if shards.is_empty() {
        return Ok(());
    }
    let message = format!(
        "{} not served, because no replica is complete. Start any nodes that are down, and put \
         back any files that were moved. If that does not help, stop all nodes, and run `faasm \
         recover --data-dir DIR --shards {} --dry-run` on each to see what can be salvaged. A node \
         that stopped before the others may have replicas that are intact, but not in sync",
        counted_as(shards.len(), "shard is", "shards are"),
        format_shards(&shards)
    );
    Err(CliError::new(ExitCodes::Unreachable, message))
}

fn unavailable_shards(nodes: &[LocalNodeStatus]) -> Vec<u16> {
    let shards: BTreeSet<u16> =
        nodes.iter().flat_map(|node| &node.unavailable_shards).copied().collect();
    shards.into_iter().collect()
}

/// One line for each kind of problem on each node.
fn describe_replicas(nodes: &[LocalNodeStatus]) -> String {
    let mut lines = Vec::new();
    for node in nodes {
        for UnhealthyReplicasView { condition, shards } in &node.unhealthy_replicas {
            let replicas = counted(shards.len(), &format!("{condition} replica"));
            lines.push(format!("\n{} has {replicas}: {}", node.node, format_shards(shards)));
        }
    }
    let unavailable = unavailable_shards(nodes);
    if !unavailable.is_empty() {
        lines.push(format!("\nShards without a complete replica: {}", format_shards(&unavailable)));
    }
    if lines.is_empty() { String::new() } else { format!("\n{}", lines.concat()) }
}

/// Explains why running nodes are not ready.
pub fn why_not_ready(nodes: &[LocalNodeStatus]) -> String {
    let mut reasons: Vec<&str> =
        nodes.iter().flat_map(|node| &node.reasons).map(String::as_str).collect();
    reasons.sort_unstable();
    reasons.dedup();
    format!("the cluster is running, but not ready: {}", reasons.join(", "))
}

pub fn inspect_all(layout: &ClusterDirectory, config: &ClusterConfig) -> Vec<LocalNodeStatus> {
    let inspect = |node: &NodeAddress| {
        let started = ProcessIdentity::read(&layout.pid_file(NodeId(node.id)));
        inspect_node(layout, config, node, started.and_then(|process| Some(process.running()?.pid)))
    };
    config.nodes.iter().map(inspect).collect()
}

pub fn print(
    globals: &GlobalArgs,
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    nodes: &[LocalNodeStatus],
) -> CliResult<()> {
    let parts = StatusParts { local: nodes.len(), has_tolerance: false };
    print_parts(globals, layout, config, nodes, parts)
}

fn print_parts(
    globals: &GlobalArgs,
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    all: &[LocalNodeStatus],
    parts: StatusParts,
) -> CliResult<()> {
    let data_dir = layout.root().display().to_string();
    let (nodes, other_nodes) = all.split_at(parts.local);
    let id = config.id.as_deref();
    let url = all.iter().find(|node| node.accepting).map(|node| node.url.as_str());
    let client = survival::connect(globals, layout, config, url);
    let damaged = &client.as_ref().ok().and_then(damage::fetch).unwrap_or_default();
    let inspect = |worker| inspect_worker(layout, config, worker);
    let local_workers = workers::list(layout)?;
    let workers = &Vec::from_iter(local_workers.iter().map(inspect));
    let mut view = StatusView {
        name: &config.name,
        id,
        data_dir,
        nodes,
        workers,
        other_nodes,
        survives: None,
        survives_error: None,
        damaged,
    };
    let mut text =
        format!("{}{}{}", table(nodes, workers), describe_replicas(all), damage::describe(damaged));
    if parts.has_tolerance {
        match client.and_then(|client| survival::fetch(&client)) {
            Ok(tolerance) => {
                text += &format!("\n\n{}", out::tolerance::describe(&tolerance));
                view.survives = Some(tolerance);
            }
            Err(CliError { message, .. }) => {
                text += &format!("\n\nThe losses that the cluster survives are unknown: {message}");
                view.survives_error = Some(message);
            }
        }
    }
    out::report(globals, &view, text)?;
    for node in other_nodes.iter().filter(|node| !node.up) {
        out::note(format_args!(
            "faasm: warning: {} does not respond at {}, so its replicas are not shown",
            node.node, node.url
        ));
    }
    for node in all {
        if let Some(problem) = &node.clock_problem {
            out::note(format_args!("faasm: warning: {}: {problem}", node.node));
        }
    }
    Ok(())
}

/// Probes a node even if no process is known, because it may have been started by other means.
pub fn inspect_node(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    node: &NodeAddress,
    pid: Option<i32>,
) -> LocalNodeStatus {
    let id = NodeId(node.id);
    let readiness = probe(layout, config, node).filter(|view| view.node == id.to_string());
    LocalNodeStatus {
        node: id.to_string(),
        pid,
        up: pid.is_some() || readiness.is_some(),
        ready: readiness.as_ref().is_some_and(|readiness| readiness.ready),
        accepting: readiness.as_ref().is_some_and(|readiness| readiness.accepting),
        restoring: readiness.as_ref().is_some_and(|readiness| readiness.restoring),
        reasons: readiness.iter().flat_map(|readiness| readiness.reasons.clone()).collect(),
        removed: layout.is_removed(id),
        web: readiness.as_ref().and_then(|readiness| readiness.web.clone()),
        unhealthy_replicas: readiness.iter().flat_map(|it| it.unhealthy_replicas.clone()).collect(),
        unavailable_shards: readiness.iter().flat_map(|it| it.unavailable_shards.clone()).collect(),
        clock_problem: readiness.as_ref().and_then(|readiness| readiness.clock_problem.clone()),
        leader: readiness.is_some_and(|readiness| readiness.leader == Some(id.to_string())),
        http: node.http.to_string(),
        url: layout.base_url(node),
        quic: node.quic.to_string(),
    }
}

pub fn inspect_worker(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    worker: &LocalWorker,
) -> LocalNodeStatus {
    let pid = worker.running().map(|process| process.pid);
    match worker.address() {
        Some(address) => inspect_node(layout, config, &address, pid),
        None => LocalNodeStatus {
            node: worker.label(),
            pid,
            up: pid.is_some(),
            ..LocalNodeStatus::default()
        },
    }
}

/// Requests a node's readiness; `None` if it does not respond or belongs to another cluster.
fn probe(dir: &ClusterDirectory, config: &ClusterConfig, node: &NodeAddress) -> Option<ReadyView> {
    let base = dir.base_url(node);
    // Readiness needs no token.
    let known = ClientCredentials::default().or_local(dir).ok()?;
    let client = ClusterClient::from_url(&base, ClientCredentials { token: None, ..known }).ok()?;
    let client = client.restrict_to(config.cluster_id());
    client.verify_cluster(&base, PROBE_TIMEOUT).ok()?;
    client.readiness(&base, PROBE_TIMEOUT)
}

fn table(nodes: &[LocalNodeStatus], workers: &[LocalNodeStatus]) -> TextTable {
    let mut table =
        TextTable::new(&["NODE", "STATE", "PID", "READY", "LEADER", "HTTP", "QUIC", "WEB"]);
    for (index, node) in nodes.iter().chain(workers).enumerate() {
        let state = match (node.removed, node.up) {
            (true, _) => "removed",
            (_, true) => "up",
            (_, false) => "down",
        };
        let (pid, ready, leader) = (or_dash(node.pid), yes_no(node.ready), yes_no(node.leader));
        let web = or_dash(node.web.as_ref());
        let role = if index < nodes.len() { "" } else { " (worker)" };
        table.row(&[
            &format!("{}{role}", node.node),
            &state,
            &pid,
            &ready,
            &leader,
            &node.url,
            &node.quic,
            &web,
        ]);
    }
    table
}

/// Probes the nodes other than `me`, which run on other machines.
fn inspect_others(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    me: NodeId,
) -> Vec<LocalNodeStatus> {
    let others: Vec<_> = config.nodes.iter().filter(|node| node.id != me.0).collect();
    let mut statuses = Vec::new();
    for batch in others.chunks(MAX_CONCURRENT_PROBES) {
        std::thread::scope(|scope| {
            let mut probes = Vec::new();
            for node in batch {
                probes.push(scope.spawn(|| inspect_node(layout, config, node, None)));
            }
            statuses.extend(probes.into_iter().map(|it| it.join().expect("a probe has panicked")));
        });
    }
    statuses
}

/// Prints a standalone node's status, and the problems of all members. Fails unless the node is
/// ready and all shards are served.
pub fn standalone(globals: &GlobalArgs, owner: &StandaloneNode<'_>) -> CliResult<()> {
    let layout = owner.layout;
    let cached = faasm_node::known_cluster(layout.root());
    let cached = cached.as_ref().filter(|_| owner.local_cluster().is_none());
    let known = owner.member.as_ref().or(cached);
    let known = known.and_then(|(config, id)| Some((config, *id, config.node(*id)?)));
    let Some((config, me, address)) = known else { return Err(CliError::local(owner.describe())) };
    let mut nodes = vec![inspect_node(layout, config, address, owner.pid)];
    nodes.extend(inspect_others(layout, cached.map_or(config, |(members, _)| members), me));
    print_parts(globals, layout, config, &nodes, StatusParts { local: 1, has_tolerance: true })?;
    check_shards(&nodes)?;
    if !nodes[0].ready {
        let message = format!("the node is not ready: {}", owner.describe());
        return Err(CliError::new(ExitCodes::Unreachable, message));
    }
    out::note(format_args!("faasm: {}; `faasm nodes` lists all nodes", owner.describe()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::create::{NewClusterSpec, create_cluster};
    use super::*;

    #[test]
    fn nodes_that_never_ran_are_down() {
        let dir = tempfile::tempdir().unwrap();
        let layout = ClusterDirectory::new(dir.path());
        let config = create_cluster(
            &layout,
            &NewClusterSpec { name: "t", nodes: 2, config: None, zones: &[] },
        )
        .unwrap();
        let nodes = inspect_all(&layout, &config);
        assert!(nodes.iter().all(|node| !node.up && !node.ready && node.pid.is_none()));
        let text = table(&nodes, &[]).to_string();
        assert!(text.contains("n2    down   -    no     no      http://127.0.0.1:"), "{text}");
        let error = run(&GlobalArgs { json: true, ..GlobalArgs::default() }, &layout).unwrap_err();
        assert!(
            error.exit == ExitCodes::Unreachable && error.message.contains("0 of 2"),
            "{error}"
        );
    }
}
