//! `faasm node --initial-nodes`: identical nodes form a cluster unattended, in any order.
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
use faasm_wire::members::TokenHash;

use super::directory::NodeDirectory;
use super::listen::{NodeBindings, OtherNode, bind_error};
use super::waiting::{self, NodeState, Responder, SharedSecret};
use super::{bootstrap, join};
use crate::client::ClusterClient;
use crate::cluster::interrupt::InterruptSignal;
use crate::credentials::ClientCredentials;
use crate::exit::{CliError, CliResult, ExitCodes, file_error};
use crate::tls::TlsTrust;
use crate::{address, out, secret, token};

/// Long enough for a scheduler to place the other nodes and to pull their images.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Anyone who can reach a waiting node can test guesses of the token offline.
const MIN_TOKEN_CHARS: usize = 32;
/// A join token is used at once, but the clocks of the nodes may differ.
const JOIN_TOKEN: TokenRequest = TokenRequest { expires_s: 600, uses: 1 };

pub struct Formation<'a> {
    pub node_dir: &'a NodeDirectory,
    /// The name of the cluster, if this node creates it.
    pub name: &'a str,
    pub initial_nodes: &'a [OtherNode],
    /// The admin token, or a file that contains it.
    pub token: Option<String>,
    pub bindings: &'a NodeBindings,
}

/// Waits until this node has created the cluster or joined it.
pub fn form(formation: &Formation<'_>) -> CliResult<(ClusterConfig, NodeId)> {
    let Formation { node_dir, bindings, .. } = formation;
    let token = read_token(formation.token.as_deref())?;
    let port = bindings.http.advertised.port();
    let nodes: Vec<_> = formation.initial_nodes.iter().map(|node| node.or_port(port)).collect();
    let mut seen = HashSet::new();
    if let Some(wrong) = nodes.iter().find(|node| !node.is_dialable() || !seen.insert(*node)) {
        return Err(CliError::usage(format!(
            "--initial-nodes: {wrong} is listed twice, or is not the address of one node"
        )));
    }
    std::fs::create_dir_all(node_dir.root()).map_err(file_error(node_dir.root()))?;
    let shared = SharedSecret { token: TokenHash::of(&token), initial_nodes: nodes.clone() };
    let responder = TcpListener::bind(bindings.sockets()?.0)
        .and_then(|listener| Responder::start(listener, shared.clone()))
        .map_err(|error| bind_error(&bindings.http.listen, &error))?;
    // The first process of a container ignores the signals for which it has no handler.
    let interrupt = InterruptSignal::watch()?;
    let (deadline, mut reported) = (Instant::now() + FORMATION_TIMEOUT, String::new());
    loop {
        let states: Vec<_> = nodes.iter().map(|node| waiting::probe(node, &shared)).collect();
        if should_bootstrap(responder.process, &states) {
            out::note("faasm: none of the initial nodes has data; creating a new cluster");
            return bootstrap::create_cluster_with(node_dir, formation.name, bindings, &token);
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
                NodeState::Serving => match join_through(formation, node, &token, is_listed) {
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
            let message = format!("found no cluster within {minutes} minutes: {reason}");
            return Err(CliError::new(ExitCodes::TimedOut, message));
        }
        if reason != reported {
            out::note(format_args!("faasm: waiting for the cluster: {reason}"));
            reported = reason;
        }
        if interrupt.wait(RETRY_INTERVAL) {
            return Err(CliError::local("interrupted while waiting for the cluster"));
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

fn read_token(given: Option<&str>) -> CliResult<String> {
    let example = "create one with `echo faasm_$(openssl rand -hex 32)`";
    let token = token::resolve(given.ok_or_else(|| {
        CliError::usage(format!(
            "--initial-nodes needs the admin token, the same on all nodes, in --token or \
             FAASM_TOKEN; {example}"
        ))
    })?)?;
    if token.len() < MIN_TOKEN_CHARS || token.starts_with("faasm_join_") {
        return Err(CliError::usage(format!(
            "--initial-nodes needs a random admin token of at least {MIN_TOKEN_CHARS} characters, \
             and cannot use a join token; {example}"
        )));
    }
    Ok(token)
}

/// Joins the cluster of `member`, in place of the node that had this address, if there is one.
fn join_through(
    formation: &Formation<'_>,
    member: &HostPort,
    token: &str,
    is_listed: bool,
) -> CliResult<(ClusterConfig, NodeId)> {
    let Formation { node_dir, bindings, .. } = formation;
    let (base, ca_pem) = fetch_authenticated_ca(member, token)?;
    let ca = node_dir.certs().join("ca.pem");
    std::fs::create_dir_all(node_dir.certs()).map_err(file_error(&ca))?;
    std::fs::write(&ca, ca_pem).map_err(file_error(&ca))?;
    let credentials = ClientCredentials { token: Some(token.to_owned()), ca: Some(ca) };
    let client = ClusterClient::from_url(&base, credentials)?;
    // An IP address that is not in the list may have been reassigned from a node that is intact.
    let is_stable = is_listed || matches!(bindings.quic.advertised, HostPort::Name(..));
    let own = bindings.quic.advertised.to_string();
    let lost = client.nodes()?.nodes.into_iter().find(|node| is_stable && node.quic == own);
    let replaces = lost.map(|node| node.node.parse::<NodeId>()).transpose();
    let replaces = replaces.map_err(CliError::local)?;
    secret::write(&node_dir.admin_token(), token)?;
    let join_token = client.create_join_token(&JOIN_TOKEN)?;
    let args = join::JoinArguments { member: &base, token: &join_token.token, replaces, bindings };
    let joined = join::join(node_dir, &args).inspect_err(|_| {
        // If this fails too, the token expires.
        let _revoked = client.revoke_join_token(&join_token.name);
    })?;
    let replaced = replaces.map(|old| format!(", replacing {old}, whose data is lost"));
    out::note(format_args!("faasm: joined as {}{}", joined.1, replaced.unwrap_or_default()));
    Ok(joined)
}

/// Returns the member's base URL and its CA certificates, which it has authenticated with the hash
/// of the token. The token itself is sent only after that.
fn fetch_authenticated_ca(member: &HostPort, token: &str) -> CliResult<(String, String)> {
    let hash = TokenHash::of(token);
    let fetch = |base: String| {
        let view =
            ClusterClient::over_tls(&base, TlsTrust::AcceptAll)?.ca_proof(&hash.short_id())?;
        if !view.is_valid(&hash) {
            let message = "its CA certificate is not authenticated by the token";
            return Err(CliError::new(ExitCodes::Rejected, message));
        }
        Ok((base, view.ca_pem))
    };
    // A loopback address has TLS only if the node listens on others too, or is set to use it.
    match fetch(format!("https://{member}")) {
        Err(_) if member.is_loopback() => fetch(address::base_url(&member.to_string())?),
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
