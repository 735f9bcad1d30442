//! The entries of the peer table: a peer's address, registered keys and open link. They are
//! accessible without going through the peer's actor.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use faasm_config::HostPort;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::members::KeyHash;
use parking_lot::Mutex;
use ractor::ActorRef;

use crate::certificates::metadata::PresentedCert;
use crate::error::{CloseCode, ProtocolFault};
use crate::handshake::hello::KnownPeer;
use crate::link::connections::PeerLink;
use crate::metrics;
use crate::peers::message::PeerMsg;

/// The address and keys of another node in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerSpec {
    pub node: NodeId,
    pub addr: HostPort,
    /// The registered public keys. If there are none, any certificate that the cluster's CA issued
    /// to this node is accepted.
    pub keys: Vec<KeyHash>,
}

impl PeerSpec {
    /// Creates a peer without registered keys.
    pub fn new(node: NodeId, addr: SocketAddr) -> Self {
        Self { node, addr: addr.into(), keys: Vec::new() }
    }
}

pub(crate) struct PeerSlot {
    pub node: NodeId,
    /// The address in the membership; see `NetShared::address_of`.
    pub addr: Mutex<HostPort>,
    /// The registered public keys.
    keys: Mutex<Vec<KeyHash>>,
    pub link: ArcSwapOption<PeerLink>,
    /// The highest incarnation seen so far.
    seen: AtomicU64,
    /// The peer's actor, while the network component is open.
    pub actor: Mutex<Option<ActorRef<PeerMsg>>>,
}

impl PeerSlot {
    pub(crate) fn new(spec: &PeerSpec) -> Arc<Self> {
        Arc::new(Self {
            node: spec.node,
            addr: Mutex::new(spec.addr.clone()),
            keys: Mutex::new(spec.keys.clone()),
            link: ArcSwapOption::empty(),
            seen: AtomicU64::new(0),
            actor: Mutex::new(None),
        })
    }

    /// The state that the peer's hello is validated against.
    pub(crate) fn known(&self) -> KnownPeer {
        let seen = Incarnation(self.seen.load(Ordering::Acquire));
        KnownPeer { seen, keys: self.keys.lock().clone() }
    }

    /// Whether to accept this certificate from the peer, given this node's own generation.
    pub(crate) fn allows(&self, cert: &PresentedCert, own_generation: u64) -> bool {
        cert.is_allowed(&self.keys.lock(), own_generation)
    }

    pub(crate) fn set_link(&self, link: &Arc<PeerLink>) {
        self.seen.fetch_max(link.peer.incarnation.0, Ordering::AcqRel);
        self.link.store(Some(Arc::clone(link)));
        metrics::set_peer_up(self.node, true);
    }

    /// Removes and returns the link, if there is one.
    pub(crate) fn clear_link(&self) -> Option<Arc<PeerLink>> {
        let link = self.link.swap(None)?;
        metrics::set_peer_up(self.node, false);
        Some(link)
    }

    /// Sends the actor a message, if there is an actor.
    pub(crate) fn notify(&self, message: PeerMsg) {
        if let Some(actor) = self.actor.lock().clone() {
            let _ = actor.send_message(message);
        }
    }

    /// Sets the peer's address. Returns whether it changed.
    pub(crate) fn set_addr(&self, addr: HostPort) -> bool {
        std::mem::replace(&mut *self.addr.lock(), addr.clone()) != addr
    }

    /// Replaces the registered keys. If the link's key is no longer allowed, closes the link
    /// immediately and returns the reason.
    pub(crate) fn set_keys(&self, keys: &[KeyHash], own_generation: u64) -> Option<String> {
        *self.keys.lock() = keys.to_vec();
        let link = self.link.load_full()?;
        if link.peer_cert().is_allowed(keys, own_generation) {
            return None;
        }
        let reason = format!("the key that {} presented is no longer registered", self.node);
        self.disconnect(CloseCode::Revoked, &reason);
        Some(reason)
    }

    /// Closes the link immediately. Queued messages are dropped, and requests in flight fail.
    pub(crate) fn disconnect(&self, code: CloseCode, reason: &str) {
        if let Some(link) = self.clear_link() {
            link.close(&ProtocolFault { code, reason: reason.to_owned() });
            link.fail_pending();
        }
    }
}
