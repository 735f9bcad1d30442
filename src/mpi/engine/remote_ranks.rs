//! The way to ranks on other nodes: what waits there, and who may still send how much.
//!
//! A short message travels with its envelope as long as its pair of ranks has credit; the receiver
//! keeps at most that much of it. Without credit, and when it is long, only the envelope travels:
//! the receiver asks for the bytes when a receive takes the message. Of short ones the sender's
//! node keeps the bytes until then, within limits, so that programs may send much before they
//! receive; as soon as there is credit again they follow.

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

/// What a rank may hold of all others' short messages; shared out evenly, within limits.
const CREDIT_OF_RANK: u64 = 16 << 20;
const LEAST_CREDIT: u64 = 32 << 10;
const MOST_CREDIT: u64 = 256 << 10;

/// Bytes of a rank's short messages that its own node keeps for those who had no credit left for
/// them.
pub const MOST_KEPT: u64 = 16 << 20;

/// Bytes of short messages from one rank to another that may wait there.
pub fn credit(ranks: u32) -> u64 {
    (CREDIT_OF_RANK / u64::from(ranks.max(1))).clamp(LEAST_CREDIT, MOST_CREDIT)
}

/// Whoever is told when no rank of a world is left on this node.
pub trait WorldHome: Send + Sync {
    /// Forgets the world.
    fn forget(&self, world: WorldId);
}

/// The ranks of one world on other nodes.
pub struct RemoteRanks {
    pub(super) net: Net,
    pub(super) packets: PacketReceiver,
    pub(super) home: Weak<dyn WorldHome>,
    pub(super) books: Mutex<RemoteBooks>,
    /// The connections that the world began with; what comes over another one is not believed.
    links: Mutex<BTreeMap<NodeId, u64>>,
}

impl std::fmt::Debug for RemoteRanks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Far").finish_non_exhaustive()
    }
}

/// A message that waits for its receiver to take it.
#[derive(Debug)]
pub struct RendezvousSend {
    /// Completed when it did.
    pub request: Arc<RankRequest>,
    /// Its bytes; none, if they went with the envelope.
    pub payload: Option<SendPayload>,
    /// Who sends it.
    pub from: u32,
    /// To whom.
    pub to: u32,
    /// In which context.
    pub context: u64,
    /// The sender does not wait for it: the bytes are kept here.
    kept: Option<BufferedBytes>,
}

/// A part of what is kept for a rank, until it is dropped.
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

/// See [`RemoteRanks`].
#[derive(Debug, Default)]
pub struct RemoteBooks {
    number: u64,
    sends: HashMap<u64, RendezvousSend>,
    /// By the rank here and the other one.
    pairs: HashMap<(u32, u32), RankPair>,
    /// Bytes that are kept for each rank here.
    kept: HashMap<u32, Arc<AtomicU64>>,
}

#[derive(Debug, Default)]
struct RankPair {
    /// Credit that the rank here has used.
    spent: u64,
    /// Credit that the other one has used, as far as it does not know better.
    held: u64,
    /// Of that, what it is to be returned.
    owed: u64,
    /// Messages from here to there of which the bytes are kept and were not sent, as they were
    /// sent.
    kept: VecDeque<u64>,
}

/// The first frame of a remote send, which carries its envelope.
struct EnvelopeFrame {
    header: MpiTold,
    /// The payload of an eager send; empty otherwise.
    body: Bytes,
    /// The key of the send in `RemoteBooks::sends`, or 0 if it expects no response.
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

    /// The message with this number, if it goes that way.
    pub fn take(&mut self, number: u64, from: u32, to: u32) -> Option<RendezvousSend> {
        let its = self.sends.get(&number)?;
        (its.from == from && its.to == to).then(|| self.sends.remove(&number))?
    }

    /// The other rank sent a short message; `false` if it had no credit for that.
    pub fn hold(&mut self, here: u32, other: u32, cost: u64, most: u64) -> bool {
        let pair = self.pairs.entry((here, other)).or_default();
        pair.held += cost;
        pair.held <= most
    }

    /// It was taken. Returns what is to be returned now.
    fn release(&mut self, here: u32, other: u32, cost: u64, most: u64) -> Option<u64> {
        let pair = self.pairs.entry((here, other)).or_default();
        pair.owed += cost;
        if pair.owed < most / 2 {
            return None;
        }
        pair.held = pair.held.saturating_sub(pair.owed);
        Some(std::mem::take(&mut pair.owed))
    }

    /// The other rank gives credit back.
    pub fn refund(&mut self, here: u32, other: u32, cost: u64) {
        let pair = self.pairs.entry((here, other)).or_default();
        pair.spent = pair.spent.saturating_sub(cost);
    }

    /// Room for a short message of a rank that goes on without waiting.
    fn keep(&mut self, here: u32, bytes: u64) -> Option<BufferedBytes> {
        let all = self.kept.entry(here).or_default();
        // Only this function adds to the sum, and it holds the lock of [`RemoteBooks`].
        if all.load(Ordering::Relaxed) + bytes > MOST_KEPT {
            return None;
        }
        all.fetch_add(bytes, Ordering::Relaxed);
        Some(BufferedBytes { all: all.clone(), bytes })
    }

    /// The next message whose bytes can follow it, as there is credit for them.
    fn next_to_fill(&mut self, route: RankRoute, most: u64) -> Option<(u64, Bytes)> {
        loop {
            let pair = self.pairs.get_mut(&(route.from, route.to))?;
            let number = *pair.kept.front()?;
            // It may have been asked for, or withdrawn.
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

    fn spend(&mut self, here: u32, other: u32, cost: u64, most: u64) -> bool {
        let pair = self.pairs.entry((here, other)).or_default();
        let fits = pair.spent + cost <= most;
        pair.spent += if fits { cost } else { 0 };
        fits
    }
}

impl RemoteRanks {
    /// Over these connections.
    pub fn new(net: Net, home: Weak<dyn WorldHome>, nodes: &[NodeId]) -> Self {
        let up = |node: &NodeId| Some((*node, net.peers().borrow().get(node)?.up?.link));
        let links = Mutex::new(nodes.iter().filter_map(up).collect());
        Self { packets: net.packet_receiver(), net, home, books: Mutex::default(), links }
    }

    /// Whether this is the connection that the world knows; the first one is.
    pub fn knows(&self, node: NodeId, link: u64) -> bool {
        *self.links.lock().entry(node).or_insert(link) == link
    }

    /// Of these nodes, those whose connection was lost.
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

    /// Of these nodes, those that there was no connection to yet.
    pub fn unseen(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let links = self.links.lock();
        nodes.iter().filter(|node| !links.contains_key(node)).copied().collect()
    }

    /// The messages of a rank that are kept here: it may have ended for others only when they left.
    pub fn kept(&self, rank: u32) -> Vec<Arc<RankRequest>> {
        let books = self.books.lock();
        let its = books.sends.values().filter(|its| its.from == rank && its.kept.is_some());
        its.map(|its| its.request.clone()).collect()
    }

    /// Fails the messages that `over` says.
    pub fn fail_sends(&self, over: impl Fn(&RendezvousSend) -> bool, class: i32) {
        let mut books = self.books.lock();
        let failed: Vec<_> =
            books.sends.extract_if(|_, sending| over(sending)).map(|(_, gone)| gone).collect();
        drop(books);
        failed.iter().for_each(|sending| sending.request.fail(class));
    }
}

impl RankWorld {
    /// Tells a node something.
    pub(super) fn tell(self: &Arc<Self>, node: NodeId, what: MpiTold, body: Bytes) -> bool {
        let Some(remote) = &self.remote else { return false };
        let message = MpiMessage { world: self.id, what };
        match remote.net.send(node, ServiceId::Mpi, &message, body) {
            Ok(()) => true,
            Err(error) => {
                tracing::debug!(%error, "a message of an MPI job could not be sent");
                // The order is broken: for this job the node is gone. Not at once, for what is
                // locked here may be needed for that.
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

    /// Tells all other nodes something.
    pub(super) fn tell_all(self: &Arc<Self>, what: &MpiTold) {
        for node in self.other_nodes() {
            self.tell(node, what.clone(), Bytes::new());
        }
    }

    fn node_of(&self, rank: u32) -> NodeId {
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
        // The rank may have ended since the caller looked.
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

    /// A rank there gives credit back to one here: what was kept for want of it follows.
    pub(super) fn refunded(self: &Arc<Self>, route: RankRoute, bytes: u64) {
        let Some(remote) = &self.remote else { return };
        remote.books.lock().refund(route.from, route.to, bytes);
        let most = credit(self.size());
        loop {
            // In this order also when others do the same.
            let mut books = remote.books.lock();
            let Some((number, body)) = books.next_to_fill(route, most) else { return };
            drop(books);
            if !self.tell(self.node_of(route.to), MpiTold::Fill(route, number), body) {
                return;
            }
        }
    }

    /// Asks the receiver's node to withdraw a message.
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

    /// A message from another node was taken by a rank here: its sender gets its credit back, and
    /// hears of it if it waits.
    pub(super) fn taken(self: &Arc<Self>, to: u32, message: &UnexpectedMessage) {
        let (node, route) = (self.node_of(message.from), RankRoute { from: to, to: message.from });
        if message.number > 0 {
            self.tell(node, MpiTold::Taken(route, message.number), Bytes::new());
        }
        if message.credit > 0 {
            self.give_back(to, message.from, message.credit);
        }
    }

    /// What a rank on another node sent to one here takes no room any more.
    pub(super) fn give_back(self: &Arc<Self>, to: u32, from: u32, cost: u64) {
        let Some(remote) = &self.remote else { return };
        let back = remote.books.lock().release(to, from, cost, credit(self.size()));
        if let Some(back) = back {
            let route = RankRoute { from: to, to: from };
            self.tell(self.node_of(from), MpiTold::Credit(route, back), Bytes::new());
        }
    }
}

/// The longest beginning of a text of at most so many bytes.
pub fn cut(text: &str, most: usize) -> &str {
    let mut end = most.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.get(..end).unwrap_or_default()
}
