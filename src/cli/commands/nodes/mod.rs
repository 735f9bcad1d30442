//! `faasm nodes`.

mod change;
mod links;
mod replicas;
mod token;
mod usage;

use std::time::Duration;

use clap::{Args, Subcommand};
use faasm_api::calls::NodesView;
use faasm_config::units::parse_duration;
use faasm_types::id::NodeId;

use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::out::table::{TextTable, micros, or_dash, yes_no};
use crate::{GlobalArgs, out};

/// Arguments of `faasm nodes`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm nodes --json
  faasm nodes links
  faasm nodes replicas 5
  faasm nodes token
  faasm nodes drain n3
  faasm nodes remove n3")]
pub struct NodesArgs {
    #[command(subcommand)]
    command: Option<NodesCommand>,
}

#[derive(Debug, Subcommand)]
enum NodesCommand {
    /// Measure the latency, bandwidth, MTU and loss between nodes, and name each bottleneck.
    #[command(after_help = "\
Examples:
  faasm nodes links
  faasm nodes links --from n1 --to n2

Saturates each direction of each link in turn for a second, which slows its other traffic.")]
    Links {
        /// Measure only the links from this node.
        #[arg(long, value_name = "NODE")]
        from: Option<NodeId>,
        /// Measure only the links to this node.
        #[arg(long, value_name = "NODE")]
        to: Option<NodeId>,
    },
    /// Show the number of replicas and the losses that the cluster survives, or set that number.
    #[command(after_help = "\
Examples:
  faasm nodes replicas
  faasm nodes replicas 5

With 3 replicas, the cluster survives the loss of any one node, and with 5 that of any two. It keeps
serving while the number changes. 5 replicas need five nodes.")]
    Replicas {
        /// New number of replicas: 3 or 5.
        count: Option<u8>,
    },
    /// Create, list or revoke the tokens with which new nodes join.
    #[command(after_help = "\
Examples:
  faasm nodes token
  faasm nodes token --uses 5 --expires 1h
  faasm nodes token --worker --uses 10000 --expires 90d
  faasm nodes token --list
  faasm nodes token --revoke 0123456789ab")]
    Token {
        /// How long the token is valid.
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_duration)]
        expires: Duration,
        /// Number of nodes that can join with the token.
        #[arg(long, value_name = "N", default_value_t = 1)]
        uses: u32,
        /// Admit only worker nodes, which hold no data.
        #[arg(long)]
        worker: bool,
        /// List the valid tokens by name instead.
        #[arg(long, conflicts_with = "revoke")]
        list: bool,
        /// Revoke the token with this name instead.
        #[arg(long, value_name = "NAME")]
        revoke: Option<String>,
    },
    /// Take a node out of service: stop placing calls on it, wait for its running calls, and move
    /// its vote and data to other nodes.
    #[command(after_help = "\
Example:
  faasm nodes drain n3 --timeout 10m

Returns once nothing depends on the node, which can then be stopped or removed.")]
    Drain {
        /// Node to drain.
        node: NodeId,
        /// Maximum time to wait for the node to drain.
        #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
        timeout: Duration,
    },
    /// Return a drained node to service.
    #[command(after_help = "\
Example:
  faasm nodes undrain n3")]
    Undrain {
        /// Node to return to service.
        node: NodeId,
    },
    /// Remove a node permanently, draining it first if it is up.
    #[command(after_help = "\
Examples:
  faasm nodes remove n3
  faasm nodes remove n3 --force

The node's id is never reused, and its certificate is revoked immediately. To add the machine again,
join with an empty data directory.")]
    Remove {
        /// Node to remove.
        node: NodeId,
        /// Maximum time to wait for the node to drain.
        #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
        timeout: Duration,
        /// Skip draining, abort the node's calls, and give up data that no other node has.
        #[arg(long)]
        force: bool,
    },
}

pub fn run(globals: &GlobalArgs, args: &NodesArgs) -> CliResult<()> {
    match &args.command {
        None => list(globals),
        Some(NodesCommand::Links { from, to }) => links::run(globals, *from, *to),
        Some(NodesCommand::Replicas { count: None }) => replicas::show(globals),
        Some(NodesCommand::Replicas { count: Some(count) }) => replicas::set(globals, *count),
        Some(NodesCommand::Token { revoke: Some(name), .. }) => token::revoke(globals, name),
        Some(NodesCommand::Token { list: true, .. }) => token::list(globals),
        Some(NodesCommand::Token { expires, uses, worker, .. }) => {
            token::create(globals, *expires, *uses, *worker)
        }
        Some(NodesCommand::Drain { node, timeout }) => change::drain(globals, *node, *timeout),
        Some(NodesCommand::Undrain { node }) => change::undrain(globals, *node),
        Some(NodesCommand::Remove { node, timeout, force }) => {
            change::remove(globals, *node, *timeout, *force)
        }
    }
}

/// Lists the nodes as seen by the first node that responds.
fn list(globals: &GlobalArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let nodes = client.nodes()?;
    let usage = usage::ReportedUsage::fetch(&client, &nodes);
    let leader = or_dash(nodes.leader.as_ref());
    let seen = format!(
        "Reported by {}: leader {leader}, term {}, applied index {}",
        nodes.answered_by, nodes.term, nodes.applied
    );
    let (load, disks) = (usage.load_table(), usage.disk_table());
    let text = format!("{}\n\n{load}\n\n{disks}\n\n{seen}", table(&nodes));
    out::report(globals, &usage.add_to_json(&nodes)?, text)?;
    for node in nodes.nodes.iter().filter(|node| node.nearly_full) {
        out::note(format_args!(
            "faasm: warning: the disk of {} is nearly full, so it gets no replica that another \
             node can take",
            node.node
        ));
    }
    Ok(())
}

fn table(view: &NodesView) -> TextTable {
    let has_zones = view.nodes.iter().any(|node| node.zone.is_some());
    let mut headings = vec!["NODE"];
    headings.extend(has_zones.then_some("ZONE"));
    headings.extend(["SESSION", "ROLE", "CONNECTED", "RTT", "HTTP", "QUIC", "ERROR"]);
    let mut table = TextTable::new(&headings);
    for node in &view.nodes {
        let role = match (node.leader, node.voter, node.draining) {
            (_, _, true) => "draining",
            _ if node.worker => "worker",
            (true, _, _) => "leader",
            (false, true, _) => "voter",
            (false, false, _) => "follower",
        };
        let (session, connected) = (or_dash(node.session.as_ref()), yes_no(node.connected));
        let rtt = or_dash(node.rtt_us.map(micros));
        let http = or_dash(Some(&node.http).filter(|http| !http.is_empty()));
        let error = node.error.as_deref().unwrap_or_default();
        let zone = or_dash(node.zone.as_ref());
        let mut cells = vec![node.node.as_str()];
        cells.extend(has_zones.then_some(zone.as_str()));
        cells.extend([session.as_str(), role, &connected, &rtt, &http, &node.quic, error]);
        table.row_from(cells);
    }
    table
}

#[cfg(test)]
mod tests {
    use faasm_api::calls::NodeView;

    use super::*;

    #[test]
    fn nodes_are_a_table() {
        let node = NodeView {
            node: "n1".into(),
            voter: true,
            leader: false,
            draining: false,
            worker: false,
            zone: None,
            nearly_full: false,
            session: None,
            connected: false,
            rtt_us: Some(120),
            error: Some("timeout".into()),
            quic: "127.0.0.1:2".into(),
            http: String::new(),
        };
        let view = NodesView {
            answered_by: "n2".into(),
            leader: None,
            term: 1,
            commit: 2,
            applied: 2,
            nodes: vec![node],
        };
        let expected = "\
NODE  SESSION  ROLE   CONNECTED  RTT    HTTP  QUIC         ERROR
n1    -        voter  no         120µs  -     127.0.0.1:2  timeout";
        assert_eq!(table(&view).to_string(), expected);
    }
}
