//! The state shared by the network component's handle, actors and tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use arc_swap::ArcSwap;
use faasm_config::{HostPort, NetOptions};
use faasm_types::id::{ClusterId, NodeId};
use faasm_wire::net::hello::HelloMessage;
use parking_lot::Mutex;
use quinn::{ConnectionError, Endpoint};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::clock::NodeClock;
use crate::discovery::address_book::AddressBook;
use crate::discovery::resolver::{Resolver, canonical};
use crate::error::{CloseCode, HandshakeError, indicates_removal, removal_reason};
use crate::executor::DataPlaneExecutor;
use crate::handshake::hello::PeerMembership;
use crate::handshake::log_throttle::LogThrottle;
use crate::handshake::pairing::PendingPairs;
use crate::link::connections::PeerLink;
use crate::link::reordering::MessageDelays;
use crate::link::streams::ServiceReceivers;
use crate::peers::core::PeerEvent;
use crate::peers::message::PeerMsg;
use crate::peers::slots::{PeerSlot, PeerSpec};
use crate::plane::Plane;
use crate::port::buffer_warning;
use crate::tls::identity::TlsIdentity;
use crate::transport::BoundEndpoints;
use crate::{PeerStatus, PeerTable, SendError};

pub(super) type PeerSlots = BTreeMap<NodeId, Arc<PeerSlot>>;

pub(super) struct NetShared {
    /// This node's own hello.
    pub hello: HelloMessage,
    pub options: NetOptions,
    /// The bound address.
    pub addr: SocketAddr,
    /// Indexed by [`Plane::index`].
    pub endpoints: Vec<Endpoint>,
    pub executors: Vec<Arc<DataPlaneExecutor>>,
    /// The size of the smallest socket buffer.
    pub buffer_bytes: usize,
    /// Logged when the first peer connects, because it does not concern a single node.
    buffer_warning: Mutex<Option<String>>,
    /// Held while this node measures a link.
    pub measuring: tokio::sync::Mutex<()>,
    pub clock: NodeClock,
    pub pairs: PendingPairs,
    pub tls_identity: TlsIdentity,
    pub resolver: Resolver,
    /// The addresses that nodes have announced, including this node's own.
    pub addresses: Mutex<AddressBook>,
    /// The control runtime.
    pub runtime: Handle,
    /// The peers. The map is replaced as a whole, so that lookups are lock-free.
    slots: ArcSwap<PeerSlots>,
    /// Former peers. The lock is held while the peer set changes and while a link is installed, so
    /// that a removed peer cannot connect in between.
    removed: Mutex<BTreeSet<NodeId>>,
    /// Recognises the nodes that were removed before this process knew them as peers.
    pub is_former_member: Mutex<Box<dyn Fn(NodeId) -> bool + Send>>,
    /// The peers that closed their last connection because this node was removed.
    removal_reporters: Mutex<BTreeSet<NodeId>>,
    /// The peer status that is published to other components.
    pub table: watch::Sender<Arc<PeerTable>>,
    pub inbounds: Mutex<ServiceReceivers>,
    pub rejection_log: Mutex<LogThrottle>,
    /// Set only in tests that reorder messages.
    pub delays: Mutex<Option<Arc<MessageDelays>>>,
    last_link_id: AtomicU64,
}

impl NetShared {
    pub(super) fn new(
        hello: HelloMessage,
        options: NetOptions,
        bound: BoundEndpoints,
        runtime: Handle,
    ) -> Self {
        let BoundEndpoints { addr, endpoints, executors, buffer_bytes, tls_identity } = bound;
        Self {
            hello,
            options,
            addr,
            endpoints,
            executors,
            buffer_bytes,
            buffer_warning: Mutex::new(buffer_warning(buffer_bytes)),
            measuring: tokio::sync::Mutex::default(),
            clock: NodeClock::default(),
            pairs: PendingPairs::default(),
            tls_identity,
            resolver: Resolver::new(runtime.clone(), addr),
            addresses: Mutex::default(),
            runtime,
            slots: ArcSwap::default(),
            removed: Mutex::default(),
            is_former_member: Mutex::new(Box::new(|_| false)),
            removal_reporters: Mutex::default(),
            table: watch::Sender::default(),
            inbounds: Mutex::default(),
            rejection_log: Mutex::default(),
            delays: Mutex::default(),
            last_link_id: AtomicU64::new(0),
        }
    }

    pub(super) fn me(&self) -> NodeId {
        self.hello.node
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.hello.cluster
    }

    pub(super) fn endpoint(&self, plane: Plane) -> &Endpoint {
        &self.endpoints[plane.index()]
    }

    /// Allocates a link id that is greater than all previous ones.
    pub(super) fn next_link_id(&self) -> u64 {
        self.last_link_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn slots(&self) -> Arc<PeerSlots> {
        self.slots.load_full()
    }

    pub(super) fn slot(&self, node: NodeId) -> Option<Arc<PeerSlot>> {
        self.slots.load().get(&node).cloned()
    }

    /// Whether this is the peer's current slot, and not that of an earlier peer with the same id.
    pub(super) fn is_current(&self, slot: &Arc<PeerSlot>) -> bool {
        self.slots.load().get(&slot.node).is_some_and(|current| Arc::ptr_eq(current, slot))
    }

    /// The open link to a node.
    pub(super) fn link(&self, node: NodeId) -> Result<Arc<PeerLink>, SendError> {
        let link = self.slots.load().get(&node).and_then(|slot| slot.link.load_full());
        link.ok_or_else(|| SendError::Down(node, self.down_reason(node)))
    }

    fn down_reason(&self, node: NodeId) -> String {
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
        let others = specs.into_iter().filter(|spec| spec.node != self.me());
        let new_specs: BTreeMap<_, _> = others.map(|spec| (spec.node, spec)).collect();
        let mut removed = self.removed.lock();
        let old_slots = self.slots.load_full();
        let slot = |(node, spec): (&NodeId, &PeerSpec)| {
            let slot = old_slots.get(node).map_or_else(|| PeerSlot::new(spec), Arc::clone);
            (*node, slot)
        };
        let new_slots: PeerSlots = new_specs.iter().map(slot).collect();
        let departed: Vec<_> =
            old_slots.iter().filter(|(node, _)| !new_slots.contains_key(node)).collect();
        let changed = !departed.is_empty() || new_slots.len() > old_slots.len();
        removed.retain(|node| !new_slots.contains_key(node));
        removed.extend(departed.iter().map(|(node, _)| **node));
        if changed {
            self.slots.store(Arc::new(new_slots.clone()));
            self.table.send_modify(|table| {
                let table = Arc::make_mut(table);
                table.retain(|node, _| new_slots.contains_key(node));
                for node in new_slots.keys() {
                    table.entry(*node).or_insert_with(PeerStatus::never_connected);
                }
            });
        }
        for (node, slot) in departed {
            self.addresses.lock().forget(*node);
            slot.disconnect(CloseCode::Removed, &removal_reason(*node));
        }
        for (node, spec) in &new_specs {
            let Some(slot) = old_slots.get(node) else { continue };
            if slot.set_addr(spec.addr.clone()) {
                slot.notify(PeerMsg::Event(PeerEvent::AddressChanged));
            }
            if let Some(reason) = slot.set_keys(&spec.keys, self.tls_identity.generation()) {
                self.publish_down(slot, &reason);
            }
        }
        changed
    }

    pub(super) fn membership(&self, node: NodeId) -> PeerMembership {
        match self.slot(node) {
            Some(slot) => PeerMembership::Known(slot.known()),
            None if self.removed.lock().contains(&node) => PeerMembership::Removed,
            None if (self.is_former_member.lock())(node) => PeerMembership::Removed,
            None => PeerMembership::Unknown,
        }
    }

    /// The address to dial: the one that the peer announced last, or else that in the membership.
    pub(super) fn address_of(&self, slot: &PeerSlot) -> HostPort {
        let announced = self.addresses.lock().get(slot.node).cloned();
        announced.unwrap_or_else(|| slot.addr.lock().clone())
    }

    /// The peer that listens on this address.
    pub(super) fn peer_at(&self, addr: SocketAddr) -> Option<NodeId> {
        let (slots, addr) = (self.slots.load(), HostPort::from(canonical(addr)));
        slots.values().find(|slot| self.address_of(slot) == addr).map(|slot| slot.node)
    }

    /// Sends a message to a peer's actor, if it has one.
    pub(super) fn notify(&self, node: NodeId, message: PeerMsg) {
        if let Some(slot) = self.slot(node) {
            slot.notify(message);
        }
    }

    /// Installs `link` as the connection to its peer. Fails if the peer was removed or its key was
    /// revoked since the handshake.
    pub(super) fn mark_up(
        &self,
        slot: &Arc<PeerSlot>,
        link: &Arc<PeerLink>,
    ) -> Result<(), HandshakeError> {
        let _membership_lock = self.removed.lock();
        if !self.is_current(slot) {
            return Err(HandshakeError::Removed(slot.node));
        }
        if !slot.allows(&link.peer_cert(), self.tls_identity.generation()) {
            return Err(HandshakeError::Revoked(slot.node));
        }
        slot.set_link(link);
        if let Some(warning) = self.buffer_warning.lock().take() {
            tracing::warn!("{warning}");
        }
        self.removal_reporters.lock().remove(&link.peer.node);
        self.update(link.peer.node, |status| {
            status.up = Some(link.peer);
            status.since = Instant::now();
            status.rtt = Some(link.rtt());
            status.last_error = None;
        });
        Ok(())
    }

    /// Records that the link to a peer has closed. Does nothing if the peer was already down.
    pub(super) fn mark_down(&self, slot: &Arc<PeerSlot>, reason: &str) {
        if let Some(link) = slot.clear_link() {
            self.record_close_cause(slot.node, link.cause());
            self.publish_down(slot, reason);
        }
    }

    fn publish_down(&self, slot: &Arc<PeerSlot>, reason: &str) {
        if !self.is_current(slot) {
            return;
        }
        self.update(slot.node, |status| {
            status.up = None;
            status.since = Instant::now();
            status.rtt = None;
            status.last_error = Some(reason.to_owned());
        });
    }

    /// Records why a peer is not connected. Returns whether the reason has changed.
    pub(super) fn record_error(&self, node: NodeId, reason: &str) -> bool {
        self.table.send_if_modified(|table| {
            if table.get(&node).is_none_or(|status| status.last_error.as_deref() == Some(reason)) {
                return false;
            }
            if let Some(status) = Arc::make_mut(table).get_mut(&node) {
                status.last_error = Some(reason.to_owned());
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
    pub(super) fn record_close_cause(&self, node: NodeId, cause: Option<&ConnectionError>) {
        if cause.is_some_and(indicates_removal) && self.slot(node).is_some() {
            self.removal_reporters.lock().insert(node);
        }
    }

    /// Whether any peer reports that this node was removed.
    pub(super) fn was_removed(&self) -> bool {
        !self.removal_reporters.lock().is_empty()
    }

    /// Updates round-trip times and gauges, without waking the watchers of the peer table.
    pub(super) fn refresh(&self) {
        self.executors.iter().for_each(|executor| executor.decay_activity());
        let slots = self.slots.load_full();
        let links: Vec<_> = slots.values().filter_map(|slot| slot.link.load_full()).collect();
        links.iter().for_each(|link| link.update_gauges());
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
