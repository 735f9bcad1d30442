//! The state shared by the network component's handle, actors and tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use quinn::{ConnectionError, Endpoint};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::config::NetOptions;
use crate::id::{ClusterId, NodeId};
use crate::net::error::{CloseCode, removed_text, says_removed};
use crate::net::hello::PeerStanding;
use crate::net::hub::DataHub;
use crate::net::link::PeerLink;
use crate::net::log_throttle::LogThrottle;
use crate::net::pairing::PendingPairs;
use crate::net::peer::PeerEvent;
use crate::net::peer_message::PeerMsg;
use crate::net::plane::Plane;
use crate::net::slots::{PeerSlot, PeerSpec};
use crate::net::streams::ServiceReceivers;
use crate::net::tls_identity::TlsIdentity;
use crate::net::transport::BoundEndpoints;
use crate::net::{Peer, PeerStatus, PeerTable, SendError};
use crate::wire::hello::HelloMessage;

pub(super) type PeerSlots = BTreeMap<NodeId, Arc<PeerSlot>>;

pub(super) struct NetShared {
    /// This node's own hello.
    pub hello: HelloMessage,
    pub options: NetOptions,
    /// The bound address.
    pub addr: SocketAddr,
    /// Indexed by [`Plane`].
    pub endpoints: [Endpoint; 2],
    pub hub: Arc<DataHub>,
    pub pairs: PendingPairs,
    pub tls_identity: TlsIdentity,
    /// The control runtime.
    pub runtime: Handle,
    /// The peers. The map is replaced as a whole, so that lookups are lock-free.
    slots: ArcSwap<PeerSlots>,
    /// Former peers. The lock is held while the peer set changes and while a link is installed, so
    /// that a removed peer cannot connect in between.
    removed: Mutex<BTreeSet<NodeId>>,
    /// The peers that closed their last connection because this node was removed.
    told_removed: Mutex<BTreeSet<NodeId>>,
    /// The peer status that is published to other components.
    pub table: watch::Sender<Arc<PeerTable>>,
    pub inbounds: Mutex<ServiceReceivers>,
    pub refusals_logged: Mutex<LogThrottle>,
    links: AtomicU64,
}

/// The arguments of [`NetShared::new`].
pub(super) struct NetParts {
    pub hello: HelloMessage,
    pub options: NetOptions,
    pub bound: BoundEndpoints,
    pub runtime: Handle,
    pub peers: Vec<PeerSpec>,
}

impl NetShared {
    /// All peers are initially down.
    pub(super) fn new(parts: NetParts) -> Self {
        let NetParts { hello, options, bound, runtime, peers } = parts;
        let BoundEndpoints { addr, endpoints, hub, tls_identity } = bound;
        let shared = Self {
            hello,
            options,
            addr,
            endpoints,
            hub,
            pairs: PendingPairs::default(),
            tls_identity,
            runtime,
            slots: ArcSwap::default(),
            removed: Mutex::default(),
            told_removed: Mutex::default(),
            table: watch::Sender::default(),
            inbounds: Mutex::default(),
            refusals_logged: Mutex::default(),
            links: AtomicU64::new(0),
        };
        shared.set_peers(peers);
        shared
    }

    pub(super) fn me(&self) -> NodeId {
        self.hello.node
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.hello.cluster
    }

    pub(super) fn endpoint(&self, plane: Plane) -> &Endpoint {
        &self.endpoints[plane as usize]
    }

    /// Allocates a link id that is greater than all previous ones.
    pub(super) fn next_link(&self) -> u64 {
        self.links.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn slots(&self) -> Arc<PeerSlots> {
        self.slots.load_full()
    }

    pub(super) fn slot(&self, node: NodeId) -> Option<Arc<PeerSlot>> {
        self.slots.load().get(&node).cloned()
    }

    /// Whether this is the peer's current slot, rather than that of an earlier peer with the same
    /// id.
    pub(super) fn is_current(&self, slot: &Arc<PeerSlot>) -> bool {
        self.slots.load().get(&slot.node).is_some_and(|current| Arc::ptr_eq(current, slot))
    }

    /// The open link to a node.
    pub(super) fn link(&self, node: NodeId) -> Result<Arc<PeerLink>, SendError> {
        let link = self.slots.load().get(&node).and_then(|slot| slot.link.load_full());
        link.ok_or_else(|| SendError::Down(node, self.why_down(node)))
    }

    fn why_down(&self, node: NodeId) -> String {
        if node == self.me() {
            return "a node has no connection to itself".to_owned();
        }
        if let Some(status) = self.table.borrow().get(&node) {
            let error = status.last_error.clone();
            return error.unwrap_or_else(|| "no connection has been established yet".to_owned());
        }
        match self.removed.lock().contains(&node) {
            true => "it was removed from the cluster".to_owned(),
            false => "it is not a cluster member known to this node".to_owned(),
        }
    }

    /// Replaces the set of peers, ignoring this node's own entry, and notifies the peers' actors of
    /// changes. Returns whether any peer was added or removed.
    pub(super) fn set_peers(&self, specs: Vec<PeerSpec>) -> bool {
        let wanted: BTreeMap<NodeId, PeerSpec> = specs
            .into_iter()
            .filter(|spec| spec.node != self.me())
            .map(|spec| (spec.node, spec))
            .collect();
        let mut removed = self.removed.lock();
        let before = self.slots.load_full();
        let slot = |(node, spec): (&NodeId, &PeerSpec)| {
            let slot = before.get(node).map_or_else(|| PeerSlot::new(spec), Arc::clone);
            (*node, slot)
        };
        let now: PeerSlots = wanted.iter().map(slot).collect();
        let gone: Vec<_> = before.iter().filter(|(node, _)| !now.contains_key(node)).collect();
        let changed = !gone.is_empty() || now.len() > before.len();
        removed.retain(|node| !now.contains_key(node));
        removed.extend(gone.iter().map(|(node, _)| **node));
        if changed {
            self.slots.store(Arc::new(now.clone()));
            self.table.send_modify(|table| {
                let table = Arc::make_mut(table);
                table.retain(|node, _| now.contains_key(node));
                for node in now.keys() {
                    table.entry(*node).or_insert_with(PeerStatus::unseen);
                }
            });
        }
        for (node, slot) in gone {
            slot.cut(CloseCode::Removed, &removed_text(*node));
        }
        for (node, spec) in &wanted {
            let Some(slot) = before.get(node) else { continue };
            if slot.move_to(spec.addr) {
                slot.tell(PeerMsg::Event(PeerEvent::Moved));
            }
            if let Some(why) = slot.set_keys(&spec.keys, self.tls_identity.generation()) {
                self.is_down(slot, &why);
            }
        }
        changed
    }

    pub(super) fn standing(&self, node: NodeId) -> PeerStanding {
        match self.slot(node) {
            Some(slot) => PeerStanding::Known(slot.known()),
            None if self.removed.lock().contains(&node) => PeerStanding::Removed,
            None => PeerStanding::Unknown,
        }
    }

    /// The peer that listens on this address.
    pub(super) fn peer_at(&self, addr: SocketAddr) -> Option<NodeId> {
        let slots = self.slots.load();
        slots.values().find(|slot| *slot.addr.lock() == addr).map(|slot| slot.node)
    }

    /// Sends a message to a peer's actor, if it has one.
    pub(super) fn tell(&self, node: NodeId, message: PeerMsg) {
        if let Some(slot) = self.slot(node) {
            slot.tell(message);
        }
    }

    /// Installs `link` as the connection to its peer. Fails if the peer was removed or its key was
    /// revoked since the handshake.
    pub(super) fn set_up(&self, slot: &Arc<PeerSlot>, link: &Arc<PeerLink>) -> Result<(), String> {
        let _unchanged = self.removed.lock();
        if !self.is_current(slot) {
            return Err(removed_text(slot.node));
        }
        if !slot.allows(&link.shown(), self.tls_identity.generation()) {
            return Err(format!("the key of {} was revoked during the handshake", slot.node));
        }
        slot.set_link(link);
        let Peer { node, .. } = link.peer;
        self.told_removed.lock().remove(&node);
        self.update(node, |status| {
            status.up = Some(link.peer);
            status.since = Instant::now();
            status.rtt = Some(link.rtt());
            status.last_error = None;
        });
        Ok(())
    }

    /// Records that the link to a peer has closed. Does nothing if the peer was already down.
    pub(super) fn set_down(&self, slot: &Arc<PeerSlot>, why: &str) {
        if let Some(link) = slot.clear_link() {
            self.hear_end(slot.node, link.cause());
            self.is_down(slot, why);
        }
    }

    fn is_down(&self, slot: &Arc<PeerSlot>, why: &str) {
        if !self.is_current(slot) {
            return;
        }
        self.update(slot.node, |status| {
            status.up = None;
            status.since = Instant::now();
            status.rtt = None;
            status.last_error = Some(why.to_owned());
        });
    }

    /// Records why a peer is not connected. Returns whether the reason has changed.
    pub(super) fn note(&self, node: NodeId, why: &str) -> bool {
        self.table.send_if_modified(|table| {
            let news = |status: &&PeerStatus| status.last_error.as_deref() != Some(why);
            if table.get(&node).filter(news).is_none() {
                return false;
            }
            if let Some(status) = Arc::make_mut(table).get_mut(&node) {
                status.last_error = Some(why.to_owned());
            }
            true
        })
    }

    fn update(&self, node: NodeId, change: impl FnOnce(&mut PeerStatus)) {
        self.table.send_modify(|table| {
            if let Some(status) = Arc::make_mut(table).get_mut(&node) {
                change(status);
            }
        });
    }

    /// Records whether the peer closed the connection because this node was removed.
    pub(super) fn hear_end(&self, node: NodeId, cause: Option<&ConnectionError>) {
        if cause.is_some_and(says_removed) && self.slot(node).is_some() {
            self.told_removed.lock().insert(node);
        }
    }

    /// Whether any peer reports that this node was removed.
    pub(super) fn was_removed(&self) -> bool {
        !self.told_removed.lock().is_empty()
    }

    /// Updates round-trip times and gauges, without waking the watchers of the peer table.
    pub(super) fn refresh(&self) {
        let slots = self.slots.load_full();
        let links: Vec<_> = slots.values().filter_map(|slot| slot.link.load_full()).collect();
        links.iter().for_each(|link| link.report());
        self.table.send_if_modified(|table| {
            let table = Arc::make_mut(table);
            for link in &links {
                if let Some(status) = table.get_mut(&link.peer.node) {
                    status.rtt = status.up.is_some().then(|| link.rtt());
                }
            }
            false
        });
    }
}
