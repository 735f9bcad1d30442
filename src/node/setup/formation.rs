//! Identical nodes form a cluster unattended, in any order.
//!
//! The rule resembles Consul's `bootstrap_expect`. A node without data joins through any initial
//! node that is a member. Only the first initial node may create a cluster, and only after every
//! initial node has proved that it has no data either. A first node that has lost its disk
//! therefore joins the existing cluster, or waits if it cannot reach it.
//!
//! The shared secret is an admin token. It authenticates the waiting nodes to each other
//! (`waiting.rs`) and the cluster's CA to a joining node, which then creates its own join token.

use std::collections::HashSet;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use faasm_api::nodes::TokenRequest;
use faasm_config::{ClusterConfig, HostPort};
use faasm_types::id::NodeId;
use faasm_wire::consensus::members::TokenHash;

use super::atomic_file::write_atomically;
use super::create::create_cluster;
use super::directory::NodeDirectory;
use super::error::{SetupError, file_error};
use super::join::{JoinArguments, MemberAccess, MemberClient, join};
use super::listen::{NodeBindings, OtherNode};
use super::waiting::{self, NodeState, Responder, SharedSecret};
use super::worker::WorkerDirectory;

/// Long enough for a scheduler to place the other nodes and to pull their images.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A join token is used at once, but the clocks of the nodes may differ.
const JOIN_TOKEN: TokenRequest = TokenRequest { expires_s: 600, uses: 1, worker: false };

pub struct Formation<'a> {
    pub node_dir: &'a NodeDirectory,
    /// The name of the cluster, if this node creates it.
    pub name: &'a str,
    pub initial_nodes: &'a [OtherNode],
    /// The admin token, which must be too long to guess.
    pub token: &'a str,
    pub bindings: &'a NodeBindings,
    /// Receives progress messages, because the node has no log before it has an id.
    pub report: &'a dyn Fn(&str),
    /// Waits between attempts, and returns whether it was interrupted.
    pub wait: &'a dyn Fn(Duration) -> bool,
}

/// Waits until this node has created the cluster or joined it.
pub fn form<C: MemberClient>(
    formation: &Formation<'_>,
) -> Result<(ClusterConfig, NodeId), SetupError> {
    let Formation { node_dir, name, initial_nodes, token, bindings, report, wait } = *formation;
    let port = bindings.http.advertised.port();
    let nodes: Vec<_> = initial_nodes.iter().map(|node| node.or_port(port)).collect();
    let mut seen = HashSet::new();
    if let Some(wrong) = nodes.iter().find(|node| !node.is_dialable() || !seen.insert(*node)) {
        return Err(SetupError::InvalidInitialNode(wrong.clone()));
    }
    // Report a conflict now, and not after the wait for the other nodes.
    node_dir.clear_for_new_node()?;
    node_dir.setup_record().clear(&node_dir.admin_token(), |found| found.trim() == token)?;
    std::fs::create_dir_all(node_dir.root()).map_err(file_error(node_dir.root()))?;
    let shared = SharedSecret { token: TokenHash::of(token), initial_nodes: nodes.clone() };
    let responder = TcpListener::bind(bindings.sockets()?.0)
        .and_then(|listener| Responder::start(listener, shared.clone()))
        .map_err(|error| SetupError::Bind(bindings.http.listen.clone(), error))?;
    let (deadline, mut reported) = (Instant::now() + FORMATION_TIMEOUT, String::new());
    loop {
        let states: Vec<_> = nodes.iter().map(|node| waiting::probe(node, &shared)).collect();
        if !WorkerDirectory::is_one(node_dir.root()) && should_bootstrap(responder.process, &states)
        {
            report("none of the initial nodes has data; creating a new cluster");
            return create_cluster(node_dir, name, bindings, token);
        }
        let is_listed = states.contains(&NodeState::Waiting(responder.process));
        let mut reasons = Vec::new();
        for (node, state) in nodes.iter().zip(&states) {
            match state {
                NodeState::Waiting(_) => {}
                NodeState::Mismatched => {
                    reasons.push(format!("{node} has another token or other --initial-nodes"));
                }
                NodeState::Unreachable(why) => {
                    reasons.push(format!("{node} is unreachable: {why}"))
                }
                NodeState::Serving => match join_through::<C>(formation, node, is_listed) {
                    Ok(joined) => return Ok(joined),
                    Err(error) => reasons.push(format!("failed to join through {node}: {error}")),
                },
            }
        }
        let reason = match reasons.is_empty() {
            true if has_duplicates(&states) => "two initial nodes are the same node".to_owned(),
            true => format!("{} has not created it yet", nodes[0]),
            false => reasons.join("; "),
        };
        if Instant::now() > deadline {
            let minutes = FORMATION_TIMEOUT.as_secs() / 60;
            return Err(SetupError::NoCluster { minutes, reason });
        }
        if reason != reported {
            report(&format!("waiting for the cluster: {reason}"));
            reported = reason;
        }
        if wait(RETRY_INTERVAL) {
            return Err(SetupError::Interrupted);
        }
    }
}

/// Whether the process `me` is the first initial node, and all of them are distinct and waiting.
fn should_bootstrap(me: u128, states: &[NodeState]) -> bool {
    states.first() == Some(&NodeState::Waiting(me))
        && states.iter().all(|state| matches!(state, NodeState::Waiting(_)))
        && !has_duplicates(states)
}

fn has_duplicates(states: &[NodeState]) -> bool {
    let mut seen = HashSet::new();
    states.iter().any(|state| matches!(state, NodeState::Waiting(id) if !seen.insert(*id)))
}

/// Joins the cluster of `member`, in place of the node that had this address, if there is one.
fn join_through<C: MemberClient>(
    formation: &Formation<'_>,
    member: &HostPort,
    is_listed: bool,
) -> Result<(ClusterConfig, NodeId), C::Error> {
    let Formation { node_dir, token, bindings, report, .. } = *formation;
    let (base, ca_pem) = fetch_authenticated_ca::<C>(member, token)?;
    node_dir.clear_authority(Some(&ca_pem))?;
    node_dir.setup_record().add(&[&ca_pem])?;
    let ca = node_dir.certs().join("ca.pem");
    std::fs::create_dir_all(node_dir.certs()).map_err(file_error(&ca))?;
    write_atomically(&ca, ca_pem.as_bytes())?;
    let client = C::connect(&base, MemberAccess::Admin { ca, token })?;
    // An IP address that is not in the list may have been reassigned from a node that is intact.
    let is_stable = is_listed || matches!(bindings.quic.advertised, HostPort::Name(..));
    // The cluster finds the predecessor of a worker node itself.
    let may_replace = is_stable && !WorkerDirectory::is_one(node_dir.root());
    let own = bindings.quic.advertised.to_string();
    let lost = client.members()?.nodes.into_iter().find(|node| may_replace && node.quic == own);
    let parse = |id: String| id.parse::<NodeId>().map_err(|_| SetupError::InvalidResponse(id));
    let replaces = lost.map(|node| parse(node.node)).transpose()?;
    node_dir.setup_record().create_secret(&node_dir.admin_token(), token)?;
    let join_token = client.create_join_token(&JOIN_TOKEN)?;
    let args = JoinArguments { member: &base, token: &join_token.token, replaces, bindings };
    let joined = join::<C>(node_dir, &args).inspect_err(|_| {
        // If this fails too, the token expires.
        let _revoked = client.revoke_join_token(&join_token.name);
    })?;
    let replaced = replaces.map(|old| format!(", replacing {old}, whose data is lost"));
    report(&format!("joined as {}{}", joined.1, replaced.unwrap_or_default()));
    Ok(joined)
}

/// Returns the member's base URL and its CA certificates, which it has authenticated with the hash
/// of the token. The token itself is sent only after that.
fn fetch_authenticated_ca<C: MemberClient>(
    member: &HostPort,
    token: &str,
) -> Result<(String, String), C::Error> {
    let hash = TokenHash::of(token);
    let fetch = |base: String| {
        let view = C::connect(&base, MemberAccess::Unverified)?.ca_proof(&hash.short_id())?;
        if !view.is_valid(&hash) {
            return Err(SetupError::UnauthenticatedCa.into());
        }
        Ok((base, view.ca_pem))
    };
    // A loopback address has TLS only if the node listens on others too, or is set to use it.
    match fetch(format!("https://{member}")) {
        Err(_) if member.is_loopback() => fetch(format!("http://{member}")),
        fetched => fetched,
    }
}

#[cfg(test)]
mod tests {
    use super::NodeState::{Mismatched, Serving, Unreachable, Waiting};
    use super::*;

    #[test]
    fn only_the_first_node_bootstraps_and_only_if_all_are_waiting() {
        assert!(should_bootstrap(1, &[Waiting(1), Waiting(2), Waiting(3)]));
        assert!(!should_bootstrap(2, &[Waiting(1), Waiting(2), Waiting(3)]));
        for third in [Serving, Mismatched, Unreachable("timed out".to_owned()), Waiting(2)] {
            assert!(!should_bootstrap(1, &[Waiting(1), Waiting(2), third.clone()]), "{third:?}");
        }
    }
}
