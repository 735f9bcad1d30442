//! Sends to ranks on other nodes, and their credit-based flow control.
//!
//! A small message is sent eagerly while its sender has credit with the receiver, which bounds what
//! the receiver's node must buffer. For a large message, or without credit, only the envelope is
//! sent, and the receiver fetches the payload when a receive matches it.
//!
//! Many programs send a lot before they receive. So that they do not block, the sender's node
//! buffers small payloads that have no credit, up to a limit, and forwards them when credit
//! returns.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use faasm_net::{Net, PacketReceiver, PeerTable, SendError, ServiceId};
use faasm_types::id::NodeId;
use faasm_wire::mpi::{MAX_EAGER, MpiEnvelope, MpiMessage, MpiMessageKind, RankRoute, WorldId};
use parking_lot::Mutex;

use super::inbox::{MAX_QUEUED, MESSAGE_OVERHEAD, UnexpectedMessage};
use super::request::QueueLocation;
use super::saved::{RESTORED_SEND_IDS, SavedSend};
use super::world::RankWorld;
use super::{Envelope, RankRequest, RequestStatus, SendOperation, SendPayload};
use crate::constants as c;

/// The eager bytes that a rank accepts from all senders together. Each sender gets an equal share,
/// clamped to the two limits below.
const TOTAL_CREDIT_PER_RANK: u64 = 16 << 20;
const MIN_CREDIT: u64 = 32 << 10;
const MAX_CREDIT: u64 = 256 << 10;
/// The credit of a pair with a spawned rank. It is fixed, because the job's size is not.
const SPAWNED_CREDIT: u64 = 64 << 10;

/// The most bytes that a node buffers for one local rank's small sends that have no credit.
pub const MAX_BUFFERED_BYTES: u64 = 16 << 20;

/// Returns the credit, in bytes, that each rank has with each other rank in a world of this size.
pub fn credit_limit(ranks: u32) -> u64 {
    (TOTAL_CREDIT_PER_RANK / u64::from(ranks.max(1))).clamp(MIN_CREDIT, MAX_CREDIT)
}

/// The table of worlds, as a world sees it.
pub trait WorldRegistry: Send + Sync {
    /// Removes a world if it has no ranks left on this node.
    fn remove_world(&self, world: WorldId);
}

/// A world's connection to its ranks on other nodes.
pub struct RemoteRanks {
    pub(super) net: Net,
    pub(super) packets: PacketReceiver,
    pub(super) registry: Weak<dyn WorldRegistry>,
    pub(super) flow: Mutex<FlowControl>,
    /// The first connection seen to each node. Messages on a later one are ignored, because earlier
    /// messages may have been lost.
    links: Mutex<BTreeMap<NodeId, u64>>,
}

impl RemoteRanks {
    /// Returns the waiting sends of a rank whose job has stopped.
    pub(super) fn saved_sends(&self, rank: u32) -> Vec<SavedSend> {
        // The other fields belong to one attempt.
        let Self { flow, net: _, packets: _, registry: _, links: _ } = self;
        flow.lock().save(rank)
    }
}

impl std::fmt::Debug for RemoteRanks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RemoteRanks").finish_non_exhaustive()
    }
}

/// A remote send that is waiting for a response from the receiver's node.
#[derive(Debug)]
pub struct PendingRemoteSend {
    pub request: Arc<RankRequest>,
    /// `None` for a synchronous eager send, whose payload went with the envelope.
    pub payload: Option<SendPayload>,
    pub from: u32,
    pub to: u32,
    pub context: u64,
    /// Set for a buffered send, whose payload is a copy that the sending rank does not wait for.
    reservation: Option<BufferReservation>,
}

/// A reservation against [`MAX_BUFFERED_BYTES`], released on drop.
#[derive(Debug)]
struct BufferReservation {
    total: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for BufferReservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The pending remote sends and the credit of a world's local ranks.
#[derive(Debug, Default)]
pub struct FlowControl {
    /// The id of the latest send. Ids start at 1.
    last_send_id: u64,
    sends: HashMap<u64, PendingRemoteSend>,
    /// By local rank and remote rank.
    pairs: HashMap<(u32, u32), PairCredit>,
    /// The total of buffered bytes for each local rank.
    buffered_bytes: HashMap<u32, Arc<AtomicU64>>,
}

#[derive(Debug, Default)]
struct PairCredit {
    /// The credit that the local rank has used.
    spent: u64,
    /// The credit that the remote rank has used and that has not been returned to it.
    peer_spent: u64,
    /// The part of `peer_spent` whose messages have been received, and which is due to be returned.
    returnable: u64,
    /// The ids of the buffered sends whose payloads have not been forwarded, oldest first.
    buffered_sends: VecDeque<u64>,
}

/// The first frame of a remote send, which carries its envelope.
struct EnvelopeFrame {
    header: MpiMessageKind,
    /// The payload of an eager send; empty otherwise.
    body: Bytes,
    /// The key of the send in `FlowControl::sends`, or 0 if it expects no response.
    send_id: u64,
    /// Whether the send is complete once this frame is queued.
    completes_send: bool,
}

impl SendOperation<'_> {
    /// Returns the envelope in its wire format.
    fn wire_envelope(self) -> MpiEnvelope {
        let Envelope { context, source, tag } = self.envelope;
        MpiEnvelope { context, source, tag }
    }

    /// Returns the entry under which this send waits for the receiver's response.
    fn pending(self, payload: Option<SendPayload>) -> PendingRemoteSend {
        let (RankRoute { from, to }, context) = (self.route, self.envelope.context);
        let request = Arc::clone(self.request);
        PendingRemoteSend { request, payload, from, to, context, reservation: None }
    }
}

impl FlowControl {
    /// Sends the payload with the envelope, on credit that the caller has spent. Only a synchronous
    /// send waits for an acknowledgement.
    fn send_remote_eager(&mut self, send: SendOperation<'_>, body: Bytes) -> EnvelopeFrame {
        debug_assert!(body.len() <= MAX_EAGER, "the peer would reject this eager payload");
        let send_id = if send.is_synchronous { self.register_send(send.pending(None)) } else { 0 };
        let header = MpiMessageKind::Eager(send.route, send.wire_envelope(), send_id);
        EnvelopeFrame { header, body, send_id, completes_send: !send.is_synchronous }
    }

    /// Sends only the envelope. The send completes when `serve_rendezvous` has sent the payload.
    fn send_remote_rendezvous(
        &mut self,
        send: SendOperation<'_>,
        payload: SendPayload,
    ) -> EnvelopeFrame {
        let bytes = payload.bytes();
        let send_id = self.register_send(send.pending(Some(payload)));
        let header =
            MpiMessageKind::RequestToSend(send.route, send.wire_envelope(), bytes, send_id);
        EnvelopeFrame { header, body: Bytes::new(), send_id, completes_send: false }
    }

    /// Starts a rendezvous on a copy of the payload, so that the send completes at once although
    /// it has no credit. The rendezvous has a request of its own.
    fn send_remote_buffered(
        &mut self,
        send: SendOperation<'_>,
        body: Bytes,
        reservation: BufferReservation,
    ) -> EnvelopeFrame {
        let (route, bytes) = (send.route, body.len() as u64);
        let mut pending = send.pending(Some(SendPayload::Host(body)));
        (pending.request, pending.reservation) = (RankRequest::pending(), Some(reservation));
        let send_id = self.register_send(pending);
        self.pairs.entry((route.from, route.to)).or_default().buffered_sends.push_back(send_id);
        let header = MpiMessageKind::RequestToSend(route, send.wire_envelope(), bytes, send_id);
        EnvelopeFrame { header, body: Bytes::new(), send_id, completes_send: true }
    }

    fn register_send(&mut self, pending: PendingRemoteSend) -> u64 {
        self.last_send_id += 1;
        self.sends.insert(self.last_send_id, pending);
        self.last_send_id
    }

    /// Returns the pending sends of a rank, oldest first.
    pub(super) fn save(&self, rank: u32) -> Vec<SavedSend> {
        let Self { sends, last_send_id: _, pairs: _, buffered_bytes: _ } = self;
        let sends: BTreeMap<_, _> = sends.iter().filter(|(_, send)| send.from == rank).collect();
        let save = |send: &PendingRemoteSend| {
            let PendingRemoteSend { request, payload, from: _, to, context, reservation } = send;
            let request = reservation.is_none().then(|| request.clone());
            SavedSend { to: *to, context: *context, payload: payload.clone(), request }
        };
        sends.into_values().map(save).collect()
    }

    /// Adds a saved send, unless it exceeds the limit on buffered bytes.
    pub(super) fn restore(&mut self, from: u32, id: u64, send: SavedSend) -> Option<QueueLocation> {
        let SavedSend { to, context, payload, request } = send;
        let (request, reservation) = match request {
            Some(request) => (request, None),
            None => {
                let bytes = payload.as_ref()?.bytes().min(MAX_BUFFERED_BYTES) + MESSAGE_OVERHEAD;
                (RankRequest::pending(), Some(self.reserve_buffer(from, bytes)?))
            }
        };
        self.last_send_id = self.last_send_id.max(RESTORED_SEND_IDS);
        self.sends
            .insert(id, PendingRemoteSend { request, payload, from, to, context, reservation });
        Some(QueueLocation::Remote(id))
    }

    /// Removes and returns a pending send, if it has this sender and receiver.
    pub fn remove_send(&mut self, send_id: u64, from: u32, to: u32) -> Option<PendingRemoteSend> {
        let entry = self.sends.get(&send_id)?;
        (entry.from == from && entry.to == to).then(|| self.sends.remove(&send_id))?
    }

    /// Charges a remote rank for an eager message. Returns `false` if that exceeds its credit.
    pub fn charge_peer(&mut self, local: u32, remote: u32, cost: u64, limit: u64) -> bool {
        let pair = self.pairs.entry((local, remote)).or_default();
        pair.peer_spent += cost;
        pair.peer_spent <= limit
    }

    /// Records that an eager message has been received. Credit is returned in batches: this yields
    /// the amount once half of the limit has accumulated.
    fn release_peer_credit(&mut self, to: u32, from: u32, cost: u64, limit: u64) -> Option<u64> {
        // The pair is gone if a spawned rank has exited.
        let pair = self.pairs.get_mut(&(to, from))?;
        pair.returnable += cost;
        debug_assert!(
            pair.returnable <= pair.peer_spent,
            "more credit was released than was charged"
        );
        if pair.returnable < limit / 2 {
            return None;
        }
        pair.peer_spent = pair.peer_spent.saturating_sub(pair.returnable);
        Some(std::mem::take(&mut pair.returnable))
    }

    /// Restores credit that a remote rank has returned.
    pub fn restore_credit(&mut self, local: u32, remote: u32, cost: u64) {
        if let Some(pair) = self.pairs.get_mut(&(local, remote)) {
            pair.spent = pair.spent.saturating_sub(cost);
        }
    }

    /// Removes the credit of a rank that has exited.
    pub fn forget_rank(&mut self, rank: u32) {
        self.pairs.retain(|(local, remote), _| *local != rank && *remote != rank);
        self.buffered_bytes.remove(&rank);
    }

    /// Reserves space for a buffered send, unless the rank has reached its limit.
    fn reserve_buffer(&mut self, local: u32, bytes: u64) -> Option<BufferReservation> {
        let total = self.buffered_bytes.entry(local).or_default();
        // Only this function increases the total, and it runs under the lock.
        if total.load(Ordering::Relaxed) + bytes > MAX_BUFFERED_BYTES {
            return None;
        }
        total.fetch_add(bytes, Ordering::Relaxed);
        Some(BufferReservation { total: total.clone(), bytes })
    }

    /// Spends credit on the oldest buffered payload and returns it, if there is enough.
    fn next_buffered_payload(&mut self, route: RankRoute, limit: u64) -> Option<(u64, Bytes)> {
        loop {
            let pair = self.pairs.get_mut(&(route.from, route.to))?;
            let send_id = *pair.buffered_sends.front()?;
            // The send may have been fetched or cancelled meanwhile.
            let pending = self.sends.get(&send_id);
            let Some(SendPayload::Host(bytes)) = pending.and_then(|entry| entry.payload.as_ref())
            else {
                pair.buffered_sends.pop_front();
                continue;
            };
            let cost = bytes.len() as u64 + MESSAGE_OVERHEAD;
            if pair.spent + cost > limit {
                return None;
            }
            pair.spent += cost;
            pair.buffered_sends.pop_front();
            return Some((send_id, bytes.clone()));
        }
    }

    /// Spends credit for an eager send. Returns `false` if there is not enough.
    fn try_spend(&mut self, local: u32, remote: u32, cost: u64, limit: u64) -> bool {
        let pair = self.pairs.entry((local, remote)).or_default();
        debug_assert!(pair.spent <= limit, "the sender has overdrawn its credit");
        let fits = pair.spent + cost <= limit;
        pair.spent += if fits { cost } else { 0 };
        fits
    }
}

impl RemoteRanks {
    pub fn new(net: Net, registry: Weak<dyn WorldRegistry>, nodes: &[NodeId]) -> Self {
        let up = |node: &NodeId| Some((*node, net.peers().borrow().get(node)?.up?.link));
        let links = Mutex::new(nodes.iter().filter_map(up).collect());
        Self { packets: net.packet_receiver(), net, registry, flow: Mutex::default(), links }
    }

    /// Adopts the current connections to nodes that join the job. No messages can have been lost.
    pub fn reset_links(&self, nodes: &[NodeId]) {
        let peers = self.net.peers().borrow().clone();
        let mut links = self.links.lock();
        for node in nodes {
            match peers.get(node).and_then(|status| status.up) {
                Some(peer) => links.insert(*node, peer.link),
                None => links.remove(node),
            };
        }
    }

    /// Whether this is the world's connection to a node. The first one that is seen becomes that.
    pub fn is_current_link(&self, node: NodeId, link: u64) -> bool {
        *self.links.lock().entry(node).or_insert(link) == link
    }

    /// Returns those of `nodes` whose connection has been lost or replaced.
    pub fn lost_nodes(&self, nodes: &[NodeId], table: &PeerTable) -> Vec<NodeId> {
        let mut links = self.links.lock();
        let mut lost = |node: &&NodeId| {
            let current_link = table.get(node).and_then(|status| status.up).map(|peer| peer.link);
            match (links.get(node), current_link) {
                (Some(known), current_link) => current_link != Some(*known),
                (None, Some(link)) => {
                    links.insert(**node, link);
                    false
                }
                (None, None) => false,
            }
        };
        nodes.iter().filter(|node| lost(node)).copied().collect()
    }

    /// Returns those of `nodes` that have never been connected.
    pub fn unconnected_nodes(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let links = self.links.lock();
        nodes.iter().filter(|node| !links.contains_key(node)).copied().collect()
    }

    /// Returns the requests of a rank's buffered sends. The rank must not finalize before they
    /// complete.
    pub fn buffered_sends(&self, rank: u32) -> Vec<Arc<RankRequest>> {
        let flow = self.flow.lock();
        let sends = flow.sends.values().filter(|send| send.from == rank);
        sends.filter(|send| send.reservation.is_some()).map(|send| send.request.clone()).collect()
    }

    /// Fails the pending sends that satisfy a predicate.
    pub fn fail_sends(&self, predicate: impl Fn(&PendingRemoteSend) -> bool, class: i32) {
        let mut flow = self.flow.lock();
        let failed: Vec<_> = flow.sends.extract_if(|_, pending| predicate(pending)).collect();
        drop(flow);
        failed.iter().for_each(|(_, pending)| pending.request.fail(class));
    }
}

impl RankWorld {
    /// Queues a message to a node. Returns `false` if that fails.
    pub(super) fn send_to_node(
        self: &Arc<Self>,
        node: NodeId,
        header: MpiMessageKind,
        body: Bytes,
    ) -> bool {
        let Some(remote) = self.remote.as_ref().filter(|_| node != self.me) else { return false };
        let message = MpiMessage { world: self.id, kind: header };
        self.stop.begin_work();
        match remote.net.send(node, ServiceId::Mpi, &message, body) {
            Ok(()) => true,
            Err(error) => {
                tracing::debug!(%error, "failed to send an MPI message");
                // The stream now has a gap, so this job must treat the node as lost. That runs in a
                // task, because it needs locks that the caller may hold.
                let (world, lost) = (Arc::clone(self), !matches!(error, SendError::TooLarge(_)));
                self.runtime.spawn(async move {
                    if lost {
                        world.on_node_lost(node);
                    }
                });
                false
            }
        }
    }

    /// Sends a message without a payload to the node of the route's destination.
    pub(super) fn send_control(self: &Arc<Self>, route: RankRoute, header: MpiMessageKind) {
        self.send_to_node(self.node_of(route.to), header, Bytes::new());
    }

    /// Sends a control message to all other nodes of the world.
    pub(super) fn broadcast(self: &Arc<Self>, header: &MpiMessageKind) {
        for node in self.other_nodes() {
            self.send_to_node(node, header.clone(), Bytes::new());
        }
    }

    /// Returns the node of a rank, or this node, to which nothing is sent, if the rank is unknown.
    pub(super) fn node_of(&self, rank: u32) -> NodeId {
        self.find_node(rank).unwrap_or(self.me)
    }

    /// Returns the credit, in bytes, that each rank of a pair has with the other.
    pub(super) fn credit(&self, route: RankRoute) -> u64 {
        match self.is_spawned(route.from.max(route.to)) {
            true => SPAWNED_CREDIT,
            false => credit_limit(self.size()),
        }
    }

    /// Starts a send to a rank on another node, and chooses its protocol.
    pub(super) fn send_remote(self: &Arc<Self>, send: SendOperation<'_>, payload: SendPayload) {
        let SendOperation { route: RankRoute { from, to }, request, .. } = send;
        let Some(remote) = &self.remote else { return request.fail(c::MPI_ERR_RANK) };
        let bytes = payload.bytes();
        let mut small_payload = None;
        if bytes <= MAX_EAGER as u64 {
            match payload.pack(0, bytes) {
                Ok(packed) => small_payload = Some(packed),
                Err(error) => return request.fail(error.class().unwrap_or(c::MPI_ERR_BUFFER)),
            }
        }
        let mut flow = remote.flow.lock();
        if flow.sends.len() >= MAX_QUEUED {
            drop(flow);
            return request.fail(c::MPI_ERR_NO_MEM);
        }
        let limit = self.credit(send.route);
        let EnvelopeFrame { header, body, send_id, completes_send } = match small_payload {
            Some(body) if flow.try_spend(from, to, bytes + MESSAGE_OVERHEAD, limit) => {
                flow.send_remote_eager(send, body)
            }
            Some(body) if !send.is_synchronous => {
                match flow.reserve_buffer(from, bytes + MESSAGE_OVERHEAD) {
                    Some(reservation) => flow.send_remote_buffered(send, body, reservation),
                    None => flow.send_remote_rendezvous(send, payload),
                }
            }
            _ => flow.send_remote_rendezvous(send, payload),
        };
        drop(flow);
        if !completes_send {
            request.set_location(QueueLocation::Remote(send_id));
        }
        // Check for failures only after registering the send, so that a concurrent failure is
        // either seen here or finds the send.
        if let Some(class) = self.send_error(to, send.envelope.context) {
            if matches!(header, MpiMessageKind::Eager(..)) {
                remote.flow.lock().restore_credit(from, to, bytes + MESSAGE_OVERHEAD);
            }
            remote.flow.lock().remove_send(send_id, from, to);
            return request.fail(class);
        }
        if !self.send_to_node(self.node_of(to), header, body) {
            remote.flow.lock().remove_send(send_id, from, to);
            return request.fail(c::MPIX_ERR_PROC_FAILED);
        }
        if completes_send {
            request.complete(RequestStatus::EMPTY, None);
        }
    }

    /// Restores a local rank's credit, and forwards the buffered payloads that it now covers.
    pub(super) fn on_credit_returned(self: &Arc<Self>, route: RankRoute, bytes: u64) {
        let Some(remote) = &self.remote else { return };
        remote.flow.lock().restore_credit(route.from, route.to, bytes);
        let limit = self.credit(route);
        loop {
            // Dequeue under the lock, so that concurrent callers take the payloads in order.
            let mut flow = remote.flow.lock();
            let Some((send_id, body)) = flow.next_buffered_payload(route, limit) else { return };
            drop(flow);
            let header = MpiMessageKind::DeferredData(route, send_id);
            if !self.send_to_node(self.node_of(route.to), header, body) {
                return;
            }
        }
    }

    /// Asks the receiver's node to cancel a send.
    pub(super) fn cancel_remote(self: &Arc<Self>, send_id: u64, from: u32) {
        let Some(remote) = &self.remote else { return };
        let to = remote.flow.lock().sends.get(&send_id).filter(|s| s.from == from).map(|s| s.to);
        if let Some(to) = to {
            let route = RankRoute { from, to };
            self.send_control(route, MpiMessageKind::Cancel(route, send_id));
        }
    }

    /// Responds to a remote sender whose message has been received: acknowledges it if the sender
    /// waits, and releases its credit.
    pub(super) fn acknowledge_message(self: &Arc<Self>, to: u32, message: &UnexpectedMessage) {
        let route = RankRoute { from: to, to: message.from };
        if message.send_id > 0 {
            self.send_control(route, MpiMessageKind::Received(route, message.send_id));
        }
        if message.credit > 0 {
            self.release_credit(to, message.from, message.credit);
        }
    }

    /// Releases the credit of a message from a remote rank, and returns it when a batch is due.
    pub(super) fn release_credit(self: &Arc<Self>, to: u32, from: u32, cost: u64) {
        let Some(remote) = &self.remote else { return };
        let route = RankRoute { from: to, to: from };
        if self.is_spawned(from) && self.failures.lock().exited.contains(from) {
            return;
        }
        let returned = remote.flow.lock().release_peer_credit(to, from, cost, self.credit(route));
        if let Some(returned) = returned {
            self.send_control(route, MpiMessageKind::Credit(route, returned));
        }
    }
}
