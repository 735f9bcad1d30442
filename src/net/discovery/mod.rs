//! Finds peers whose addresses have changed, without a quorum.
//!
//! This is push-pull gossip as in memberlist, with the incarnation as the version of a node's
//! address. It runs only while a peer is down. A node then opens short connections to the addresses
//! at which it might find a member, and the two exchange all addresses that they have learned
//! (`exchange.rs`). The usual dialer connects to the learned address, and Raft records it later.
//!
//! Only members take part, after the same checks as for a link. A wrong address can only delay a
//! connection, because the dialer verifies that it has reached the right node.

pub(crate) mod address_book;
mod exchange;
pub(crate) mod resolver;

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_config::HostPort;
use faasm_types::id::NodeId;
use faasm_util::backoff::Backoff;
use faasm_wire::net::addresses::AddressRecord;
use futures_util::StreamExt;
use futures_util::stream::iter;
use rand::seq::IndexedRandom;

pub(super) use self::exchange::accept_exchange;
use crate::discovery::resolver::canonical;
use crate::plane::Plane;
use crate::shared::NetShared;

/// The delay before the first round. Peers that have not moved connect within it.
const INITIAL_INTERVAL: Duration = Duration::from_millis(250);
/// While a peer stays down, each node performs about one handshake in this interval.
const MAX_INTERVAL: Duration = Duration::from_secs(4);
/// Half of the handshakes that a node accepts at once.
const MAX_CONCURRENT_EXCHANGES: usize = 32;
/// The most addresses that are tried for one name: one for each node of the largest cluster.
const MAX_ADDRESSES_PER_NAME: usize = 256;
/// How long a node may be without any peer before it explains what to do.
const ISOLATION_WARNING_DELAY: Duration = Duration::from_secs(10);

/// Announces `advertised` and looks for the peers that are down, until the future is dropped.
pub(super) async fn run(shared: Arc<NetShared>, advertised: HostPort, seeds: Vec<HostPort>) {
    let (node, incarnation) = (shared.me().0, shared.hello.incarnation.0);
    shared.addresses.lock().learn(&AddressRecord {
        node,
        incarnation,
        quic: advertised.to_string(),
    });
    let mut table = shared.table.subscribe();
    let mut backoff = Backoff::new(INITIAL_INTERVAL, MAX_INTERVAL);
    let mut isolation_warning = Some(Instant::now() + ISOLATION_WARNING_DELAY);
    let mut previously_down = BTreeSet::new();
    loop {
        // The sender lives as long as `shared`.
        let _ = table.wait_for(|table| table.values().any(|peer| peer.up.is_none())).await;
        tokio::time::sleep(backoff.next_delay_with_jitter(rand::random())).await;
        let round = Round::plan(&shared, &seeds);
        // Not when a peer connects: while a large cluster starts, the exchanges would compete with
        // the handshakes of its links.
        if round.down.is_empty() || !round.down.is_subset(&previously_down) {
            backoff.reset();
        }
        previously_down.clone_from(&round.down);
        if !round.connected.is_empty() {
            isolation_warning = None;
        }
        if round.down.is_empty() {
            continue;
        }
        let errors = round.run(&shared).await.join("; ");
        if !errors.is_empty() && isolation_warning.take_if(|due| Instant::now() >= *due).is_some() {
            tracing::warn!(
                errors,
                "no other node is reachable; if their addresses have changed, restart this node \
                 with --peer and the new QUIC address of one of them"
            );
        }
    }
}

/// One attempt to find the peers that are down.
struct Round {
    down: BTreeSet<NodeId>,
    /// The addresses of the connected peers.
    connected: Vec<SocketAddr>,
    /// The seeds, and the recorded and learned addresses of the peers that are down.
    candidates: HashSet<HostPort>,
}

impl Round {
    fn plan(shared: &NetShared, seeds: &[HostPort]) -> Self {
        let candidates = seeds.iter().cloned().collect();
        let mut round = Self { down: BTreeSet::new(), connected: Vec::new(), candidates };
        for slot in shared.slots().values() {
            if let Some(link) = slot.link.load_full() {
                round.connected.push(canonical(link.conn(Plane::Control).remote_address()));
            } else {
                round.down.insert(slot.node);
                round.candidates.insert(shared.address_of(slot));
                round.candidates.insert(slot.addr.lock().clone());
            }
        }
        round
    }

    /// Exchanges addresses with every candidate and one connected peer. Returns the errors.
    async fn run(self, shared: &Arc<NetShared>) -> Vec<String> {
        let gossip = self.connected.choose(&mut rand::rng()).copied();
        let mut targets: BTreeSet<SocketAddr> = gossip.into_iter().collect();
        let mut errors = Vec::new();
        let lookups = self.candidates.iter().map(|address| shared.resolver.dialable(address));
        for found in futures_util::future::join_all(lookups).await {
            match found {
                Ok(found) => {
                    let is_new =
                        |at: &SocketAddr| *at != shared.addr && !self.connected.contains(at);
                    targets.extend(found.into_iter().take(MAX_ADDRESSES_PER_NAME).filter(is_new));
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        let exchanges: Vec<_> =
            targets.into_iter().map(|at| exchange::dial(Arc::clone(shared), at)).collect();
        let results: Vec<_> =
            iter(exchanges).buffer_unordered(MAX_CONCURRENT_EXCHANGES).collect().await;
        errors.extend(results.into_iter().filter_map(Result::err).map(|error| error.to_string()));
        errors
    }
}
