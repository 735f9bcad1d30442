//! Chooses the node for a request.
//!
//! A stopped process still accepts connections, and a lost machine answers nothing, so a request to
//! either would wait for its full timeout. Nodes are therefore probed first, with staggered
//! concurrent attempts as in Happy Eyeballs (RFC 8305).

use std::sync::mpsc;
use std::time::{Duration, Instant};

use faasm_api::calls::ReadyView;
use faasm_net::ca_cluster_id;
use faasm_node::setup::MemberClient;

use super::ClusterClient;
use super::request::request;
use super::transport::CONNECT_TIMEOUT;
use crate::connection::credentials::ClientCredentials;

/// How long a probe may take before the next node is probed as well. This is all that a silent node
/// costs a command.
const PROBE_STAGGER: Duration = Duration::from_millis(300);
/// Covers a probe's name lookup, connection and two requests, each of which has its own timeout.
const PROBE_DEADLINE: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeHealth {
    Ready,
    /// It responds, but is draining, starting or cut off from the majority.
    Degraded,
    Unreachable,
}

impl ClusterClient {
    /// Adds the addresses that the nodes advertise, so that a long command outlives the node that it
    /// was given. If the cluster does not reveal them, the client stays as it is.
    pub fn with_all_nodes(mut self) -> Self {
        // Seen from this machine, an advertised address may belong to something else.
        let own = || ca_cluster_id(&String::from_utf8_lossy(&self.ca_certs().ok()?)).ok();
        let (Some(cluster), Ok(view)) = (self.cluster.or_else(own), self.nodes()) else {
            return self;
        };
        let scheme = if self.uses_tls() { "https" } else { "http" };
        let credentials = ClientCredentials { token: self.token.clone(), ca: None };
        // The operator's certificate need not cover those addresses.
        let is_verifiable = !self.uses_tls() || self.verifier.trusts_cluster_ca();
        for node in view.nodes.iter().filter(|node| is_verifiable && !node.http.is_empty()) {
            let base = format!("{scheme}://{}", node.http);
            if !self.bases.contains(&base) && credentials.check(&base).is_ok() {
                self.bases.push(base);
            }
        }
        // Earlier clones have fewer addresses, so they must not see this client's choice.
        Self { cluster: Some(cluster), chosen: Default::default(), ..self }
    }

    pub fn address_count(&self) -> usize {
        self.bases.len()
    }

    /// The address of the node that got the last request.
    pub fn current_address(&self) -> &str {
        &self.bases[self.current_index()]
    }

    /// Probes the node that got the last request.
    pub fn current_node_responds(&self) -> bool {
        self.probe(self.current_address()) != NodeHealth::Unreachable
    }

    pub fn any_node_responds(&self) -> bool {
        self.bases.iter().any(|base| self.probe(base) != NodeHealth::Unreachable)
    }

    /// Whether a node accepts calls, which requires contact with a majority.
    pub fn any_node_is_ready(&self) -> bool {
        self.bases.iter().any(|base| self.probe(base) == NodeHealth::Ready)
    }

    /// Returns a client that prefers all other nodes to the one that got the last request.
    pub fn with_current_address_last(&self) -> Self {
        let mut bases = self.bases.clone();
        bases.rotate_left(self.current_index() + 1);
        // Another cluster may have taken over the address of a node that has failed.
        Self { bases, chosen: Default::default(), verified: Default::default(), ..self.clone() }
    }

    fn current_index(&self) -> usize {
        self.chosen.lock().unwrap_or(0)
    }

    /// Returns every node once, in the order in which a request should try them. The first is the
    /// one that was chosen last. Taking another one means that the previous one has failed, and
    /// probes those that remain.
    pub(super) fn failover_order(&self) -> impl Iterator<Item = &String> {
        let mut remaining: Vec<usize> = (0..self.bases.len()).collect();
        let mut known = *self.chosen.lock();
        let mut should_probe = true;
        std::iter::from_fn(move || {
            let mut next = known.take();
            if next.is_none() && should_probe && remaining.len() > 1 {
                next = self.find_best(&remaining);
                should_probe = next.is_some();
            }
            let next = next.or(remaining.first().copied());
            *self.chosen.lock() = next;
            remaining.retain(|index| Some(*index) != next);
            Some(&self.bases[next?])
        })
    }

    /// The first of `candidates` to report that it is ready, or else the first to respond.
    fn find_best(&self, candidates: &[usize]) -> Option<usize> {
        let (sender, results) = mpsc::channel();
        let (mut unprobed, mut pending) = (candidates.iter().copied(), 0);
        let mut degraded = None;
        let mut last_start = Instant::now();
        loop {
            if let Some(index) = unprobed.next() {
                let (client, sender) = (self.clone(), sender.clone());
                // The receiver is gone if another node has been chosen meanwhile.
                let probe = move || sender.send((index, client.probe(&client.bases[index])));
                pending += usize::from(std::thread::Builder::new().spawn(probe).is_ok());
                last_start = Instant::now();
            }
            let is_last = unprobed.len() == 0;
            if is_last && pending == 0 {
                return degraded;
            }
            let limit = if is_last && degraded.is_none() { PROBE_DEADLINE } else { PROBE_STAGGER };
            match results.recv_timeout(limit.saturating_sub(last_start.elapsed())) {
                Ok((index, NodeHealth::Ready)) => return Some(index),
                Ok((index, health)) => {
                    pending -= 1;
                    degraded = degraded.or((health == NodeHealth::Degraded).then_some(index));
                }
                Err(_) if is_last => return degraded,
                Err(_) => {}
            }
        }
    }

    /// Whether jobs wait for cores and memory by default. If the node does not say, the submission of the
    /// job reports why.
    pub fn queues_jobs(&self) -> bool {
        let probe = request("GET", "/healthz").timeout(CONNECT_TIMEOUT);
        let reply = self.failover_order().find_map(|base| self.send(base, &probe).ok());
        let view = reply.and_then(|reply| serde_json::from_slice::<ReadyView>(reply.body()).ok());
        view.is_some_and(|view| view.queues_jobs)
    }

    fn probe(&self, base: &str) -> NodeHealth {
        let reply = self.send(base, &request("GET", "/healthz").timeout(CONNECT_TIMEOUT));
        let Ok(reply) = reply else { return NodeHealth::Unreachable };
        if self.verify_cluster(base, CONNECT_TIMEOUT).is_err() {
            return NodeHealth::Unreachable;
        }
        match serde_json::from_slice::<ReadyView>(reply.body()) {
            Ok(view) if (view.ready || view.accepting) && !view.draining => NodeHealth::Ready,
            _ => NodeHealth::Degraded,
        }
    }
}
