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
use parking_lot::Mutex;

use super::inbox::{MOST_QUEUED, OVERHEAD, UnexpectedMessage};
use super::request::WaitingPlace;
use super::world::RankWorld;
use super::{Envelope, RankRequest, RequestStatus, SendOperation, SendPayload};
use crate::id::NodeId;
use crate::mpi::constants as c;
use crate::net::{Net, PacketReceiver, PeerTable, SendError, ServiceId};
use crate::wire::mpi::{MAX_EAGER, MessageMark, MpiMessage, MpiTold, RankRoute, WorldId};

/// The eager bytes that a rank accepts from all senders together. Each sender gets an equal share,
/// clamped to the two limits below.
const CREDIT_OF_RANK: u64 = 16 << 20;
const LEAST_CREDIT: u64 = 32 << 10;
const MOST_CREDIT: u64 = 256 << 10;

/// The most bytes that a node buffers for one local rank's small sends that have no credit.
pub const MOST_KEPT: u64 = 16 << 20;

/// Returns the credit, in bytes, that each rank has with each other rank in a world of this size.
pub fn credit(ranks: u32) -> u64 {
    (CREDIT_OF_RANK / u64::from(ranks.max(1))).clamp(LEAST_CREDIT, MOST_CREDIT)
}

/// The table of worlds, as a world sees it.
pub trait WorldHome: Send + Sync {
    /// Removes a world that has no ranks left on this node.
    fn forget(&self, world: WorldId);
}

/// A world's connection to its ranks on other nodes.
pub struct RemoteRanks {
    pub(super) net: Net,
    pub(super) packets: PacketReceiver,
    pub(super) home: Weak<dyn WorldHome>,
    pub(super) books: Mutex<RemoteBooks>,
    /// The first connection seen to each node. Messages on a later one are ignored, because earlier
    /// messages may have been lost.
    links: Mutex<BTreeMap<NodeId, u64>>,
}

impl std::fmt::Debug for RemoteRanks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RemoteRanks").finish_non_exhaustive()
    }
}

/// A remote send that is waiting for a response from the receiver's node.
#[derive(Debug)]
pub struct RendezvousSend {
    pub request: Arc<RankRequest>,
    /// `None` for a synchronous eager send, whose payload went with the envelope.
    pub payload: Option<SendPayload>,
    pub from: u32,
    pub to: u32,
    pub context: u64,
    /// Set for a buffered send, whose payload is a copy that the sending rank does not wait for.
    kept: Option<BufferedBytes>,
}

/// A reservation against [`MAX_BUFFERED_BYTES`], released on drop.
#[derive(Debug)]
struct BufferedBytes {
    all: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for BufferedBytes {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The pending remote sends and the credit of a world's local ranks.
#[derive(Debug, Default)]
pub struct RemoteBooks {
    /// The id of the latest send. Ids start at 1.
    number: u64,
    sends: HashMap<u64, RendezvousSend>,
    /// By local rank and remote rank.
    pairs: HashMap<(u32, u32), RankPair>,
    /// The total of buffered bytes for each local rank.
    kept: HashMap<u32, Arc<AtomicU64>>,
}

#[derive(Debug, Default)]
struct RankPair {
    /// The credit that the local rank has used.
    spent: u64,
    /// The credit that the remote rank has used and that has not been returned to it.
    held: u64,
    /// The part of `peer_spent` whose messages have been received, and which is due to be returned.
    owed: u64,
    /// The ids of the buffered sends whose payloads have not been forwarded, oldest first.
    kept: VecDeque<u64>,
}

/// The first frame of a remote send, which carries its envelope.
struct EnvelopeFrame {
    header: MpiTold,
    /// The payload of an eager send; empty otherwise.
    body: Bytes,
    /// The key of the send in `FlowControl::sends`, or 0 if it expects no response.
    number: u64,
    /// Whether the send is complete once this frame is queued.
    completes_send: bool,
}

impl SendOperation<'_> {
    /// Returns the envelope in its wire format.
    fn mark(self) -> MessageMark {
        let Envelope { context, source, tag } = self.envelope;
        MessageMark { context, source, tag }
    }

    /// Returns the entry under which this send waits for the receiver's response.
    fn pending(self, payload: Option<SendPayload>) -> RendezvousSend {
        let (RankRoute { from, to }, context) = (self.route, self.envelope.context);
        RendezvousSend { request: Arc::clone(self.request), payload, from, to, context, kept: None }
    }
}

impl RemoteBooks {
    /// Sends the payload with the envelope, on credit that the caller has spent. Only a synchronous
    /// send waits for an acknowledgement.
    fn send_remote_eager(&mut self, send: SendOperation<'_>, body: Bytes) -> EnvelopeFrame {
        debug_assert!(body.len() <= MAX_EAGER, "the peer would reject this eager payload");
        let number = if send.is_synchronous { self.add(send.pending(None)) } else { 0 };
        let header = MpiTold::Eager(send.route, send.mark(), number);
        EnvelopeFrame { header, body, number, completes_send: !send.is_synchronous }
    }

    /// Sends only the envelope. The send completes when `serve_rendezvous` has sent the payload.
    fn send_remote_rendezvous(
        &mut self,
        send: SendOperation<'_>,
        payload: SendPayload,
    ) -> EnvelopeFrame {
        let bytes = payload.bytes();
        let number = self.add(send.pending(Some(payload)));
        let header = MpiTold::Ask(send.route, send.mark(), bytes, number);
        EnvelopeFrame { header, body: Bytes::new(), number, completes_send: false }
    }

    /// Starts a rendezvous on a copy of the payload, so that the send completes at once although
    /// it has no credit. The rendezvous has a request of its own.
    fn send_remote_buffered(
        &mut self,
        send: SendOperation<'_>,
        body: Bytes,
        kept: BufferedBytes,
    ) -> EnvelopeFrame {
        let (route, bytes) = (send.route, body.len() as u64);
        let mut pending = send.pending(Some(SendPayload::Host(body)));
        (pending.request, pending.kept) = (RankRequest::pending(), Some(kept));
        let number = self.add(pending);
        self.pairs.entry((route.from, route.to)).or_default().kept.push_back(number);
        let header = MpiTold::Ask(route, send.mark(), bytes, number);
        EnvelopeFrame { header, body: Bytes::new(), number, completes_send: true }
    }

    fn add(&mut self, sending: RendezvousSend) -> u64 {
        self.number += 1;
        self.sends.insert(self.number, sending);
        self.number
    }

    /// Removes and returns a pending send, if it has this sender and receiver.
    pub fn take(&mut self, number: u64, from: u32, to: u32) -> Option<RendezvousSend> {
        let its = self.sends.get(&number)?;
        (its.from == from && its.to == to).then(|| self.sends.remove(&number))?
    }

    /// Charges a remote rank for an eager message. Returns `false` if that exceeds its credit.
    pub fn hold(&mut self, here: u32, other: u32, cost: u64, most: u64) -> bool {
        let pair = self.pairs.entry((here, other)).or_default();
        pair.held += cost;
        pair.held <= most
    }

    /// Records that an eager message has been received. Credit is returned in batches: this yields
    /// the amount once half of the limit has accumulated.
    fn release(&mut self, here: u32, other: u32, cost: u64, most: u64) -> Option<u64> {
        let pair = self.pairs.entry((here, other)).or_default();
        pair.owed += cost;
        debug_assert!(pair.owed <= pair.held, "more credit was released than was charged");
        if pair.owed < most / 2 {
            return None;
        }
        pair.held = pair.held.saturating_sub(pair.owed);
        Some(std::mem::take(&mut pair.owed))
    }

    /// Restores credit that a remote rank has returned.
    pub fn refund(&mut self, here: u32, other: u32, cost: u64) {
        let pair = self.pairs.entry((here, other)).or_default();
        pair.spent = pair.spent.saturating_sub(cost);
    }

    /// Reserves space for a buffered send, unless the rank has reached its limit.
    fn keep(&mut self, here: u32, bytes: u64) -> Option<BufferedBytes> {
        let all = self.kept.entry(here).or_default();
        // Only this function increases the total, and it runs under the lock.
        if all.load(Ordering::Relaxed) + bytes > MOST_KEPT {
            return None;
        }
        all.fetch_add(bytes, Ordering::Relaxed);
        Some(BufferedBytes { all: all.clone(), bytes })
    }

    /// Spends credit on the oldest buffered payload and returns it, if there is enough.
    fn next_to_fill(&mut self, route: RankRoute, most: u64) -> Option<(u64, Bytes)> {
        loop {
            let pair = self.pairs.get_mut(&(route.from, route.to))?;
            let number = *pair.kept.front()?;
            // The send may have been fetched or cancelled meanwhile.
            let sending = self.sends.get(&number);
            let Some(SendPayload::Host(bytes)) = sending.and_then(|its| its.payload.as_ref())
            else {
                pair.kept.pop_front();
                continue;
            };
            let cost = bytes.len() as u64 + OVERHEAD;
            if pair.spent + cost > most {
                return None;
            }
            pair.spent += cost;
            pair.kept.pop_front();
            return Some((number, bytes.clone()));
        }
    }

    /// Spends credit for an eager send. Returns `false` if there is not enough.
    fn spend(&mut self, here: u32, other: u32, cost: u64, most: u64) -> bool {
        let pair = self.pairs.entry((here, other)).or_default();
        debug_assert!(pair.spent <= most, "the sender has overdrawn its credit");
        let fits = pair.spent + cost <= most;
        pair.spent += if fits { cost } else { 0 };
        fits
    }
}

impl RemoteRanks {
    pub fn new(net: Net, home: Weak<dyn WorldHome>, nodes: &[NodeId]) -> Self {
        let up = |node: &NodeId| Some((*node, net.peers().borrow().get(node)?.up?.link));
        let links = Mutex::new(nodes.iter().filter_map(up).collect());
        Self { packets: net.packet_receiver(), net, home, books: Mutex::default(), links }
    }

    /// Whether this is the world's connection to a node. The first one that is seen becomes that.
    pub fn knows(&self, node: NodeId, link: u64) -> bool {
        *self.links.lock().entry(node).or_insert(link) == link
    }

    /// Returns those of `nodes` whose connection has been lost or replaced.
    pub fn lost(&self, nodes: &[NodeId], table: &PeerTable) -> Vec<NodeId> {
        let mut links = self.links.lock();
        let mut lost = |node: &&NodeId| {
            let now = table.get(node).and_then(|status| status.up).map(|peer| peer.link);
            match (links.get(node), now) {
                (Some(known), now) => now != Some(*known),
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
    pub fn unseen(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let links = self.links.lock();
        nodes.iter().filter(|node| !links.contains_key(node)).copied().collect()
    }

    /// Returns the requests of a rank's buffered sends. The rank must not finalize before they
    /// complete.
    pub fn kept(&self, rank: u32) -> Vec<Arc<RankRequest>> {
        let books = self.books.lock();
        let its = books.sends.values().filter(|its| its.from == rank && its.kept.is_some());
        its.map(|its| its.request.clone()).collect()
    }

    /// Fails the pending sends that satisfy a predicate.
    pub fn fail_sends(&self, over: impl Fn(&RendezvousSend) -> bool, class: i32) {
        let mut books = self.books.lock();
        let failed: Vec<_> =
            books.sends.extract_if(|_, sending| over(sending)).map(|(_, gone)| gone).collect();
        drop(books);
        failed.iter().for_each(|sending| sending.request.fail(class));
    }
}

impl RankWorld {
    /// Queues a message to a node. Returns `false` if that fails.
    pub(super) fn tell(self: &Arc<Self>, node: NodeId, what: MpiTold, body: Bytes) -> bool {
        let Some(remote) = &self.remote else { return false };
        let message = MpiMessage { world: self.id, what };
        match remote.net.send(node, ServiceId::Mpi, &message, body) {
            Ok(()) => true,
            Err(error) => {
                tracing::debug!(%error, "failed to send an MPI message");
                // The stream now has a gap, so this job must treat the node as lost. That runs in a
                // task, because it needs locks that the caller may hold.
                let (world, lost) = (Arc::clone(self), !matches!(error, SendError::TooBig(_)));
                self.runtime.spawn(async move {
                    if lost {
                        world.node_lost(node);
                    }
                });
                false
            }
        }
    }

    /// Sends a control message to all other nodes of the world.
    pub(super) fn tell_all(self: &Arc<Self>, what: &MpiTold) {
        for node in self.other_nodes() {
            self.tell(node, what.clone(), Bytes::new());
        }
    }

    fn node_of(&self, rank: u32) -> NodeId {
        debug_assert!(rank < self.size(), "ranks are validated before they are routed");
        self.nodes.get(rank as usize).copied().unwrap_or(self.me)
    }

    /// Starts a send to a rank on another node, and chooses its protocol.
    pub(super) fn send_remote(self: &Arc<Self>, send: SendOperation<'_>, payload: SendPayload) {
        let SendOperation { route: RankRoute { from, to }, request, .. } = send;
        let Some(remote) = &self.remote else { return request.fail(c::MPI_ERR_RANK) };
        let bytes = payload.bytes();
        let mut short = None;
        if bytes <= MAX_EAGER as u64 {
            match payload.pack(0, bytes) {
                Ok(packed) => short = Some(packed),
                Err(error) => return request.fail(error.class().unwrap_or(c::MPI_ERR_BUFFER)),
            }
        }
        let mut books = remote.books.lock();
        if books.sends.len() >= MOST_QUEUED {
            drop(books);
            return request.fail(c::MPI_ERR_NO_MEM);
        }
        let most = credit(self.size());
        let EnvelopeFrame { header, body, number, completes_send } = match short {
            Some(body) if books.spend(from, to, bytes + OVERHEAD, most) => {
                books.send_remote_eager(send, body)
            }
            Some(body) if !send.is_synchronous => match books.keep(from, bytes + OVERHEAD) {
                Some(kept) => books.send_remote_buffered(send, body, kept),
                None => books.send_remote_rendezvous(send, payload),
            },
            _ => books.send_remote_rendezvous(send, payload),
        };
        drop(books);
        if !completes_send {
            request.waits(WaitingPlace::Away(number));
        }
        // Check for failures only after registering the send, so that a concurrent failure is
        // either seen here or finds the send.
        if let Some(class) = self.no_send(to, send.envelope.context) {
            remote.books.lock().take(number, from, to);
            return request.fail(class);
        }
        if !self.tell(self.node_of(to), header, body) {
            remote.books.lock().take(number, from, to);
            return request.fail(c::MPIX_ERR_PROC_FAILED);
        }
        if completes_send {
            request.complete(RequestStatus::EMPTY, None);
        }
    }

    /// Restores a local rank's credit, and forwards the buffered payloads that it now covers.
    pub(super) fn refunded(self: &Arc<Self>, route: RankRoute, bytes: u64) {
        let Some(remote) = &self.remote else { return };
        remote.books.lock().refund(route.from, route.to, bytes);
        let most = credit(self.size());
        loop {
            // Dequeue under the lock, so that concurrent callers take the payloads in order.
            let mut books = remote.books.lock();
            let Some((number, body)) = books.next_to_fill(route, most) else { return };
            drop(books);
            if !self.tell(self.node_of(route.to), MpiTold::Fill(route, number), body) {
                return;
            }
        }
    }

    /// Asks the receiver's node to cancel a send.
    pub(super) fn cancel_remote(self: &Arc<Self>, number: u64, from: u32) {
        let Some(remote) = &self.remote else { return };
        let to = remote.books.lock().sends.get(&number).filter(|s| s.from == from).map(|s| s.to);
        if let Some(to) = to {
            self.tell(
                self.node_of(to),
                MpiTold::Cancel(RankRoute { from, to }, number),
                Bytes::new(),
            );
        }
    }

    /// Responds to a remote sender whose message has been received: acknowledges it if the sender
    /// waits, and releases its credit.
    pub(super) fn taken(self: &Arc<Self>, to: u32, message: &UnexpectedMessage) {
        let (node, route) = (self.node_of(message.from), RankRoute { from: to, to: message.from });
        if message.number > 0 {
            self.tell(node, MpiTold::Taken(route, message.number), Bytes::new());
        }
        if message.credit > 0 {
            self.give_back(to, message.from, message.credit);
        }
    }

    /// Releases the credit of a message from a remote rank, and returns it when a batch is due.
    pub(super) fn give_back(self: &Arc<Self>, to: u32, from: u32, cost: u64) {
        let Some(remote) = &self.remote else { return };
        let back = remote.books.lock().release(to, from, cost, credit(self.size()));
        if let Some(back) = back {
            let route = RankRoute { from: to, to: from };
            self.tell(self.node_of(from), MpiTold::Credit(route, back), Bytes::new());
        }
    }
}

/// Truncates a string to at most `max_len` bytes, at a character boundary.
pub fn cut(text: &str, most: usize) -> &str {
    let mut end = most.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}
