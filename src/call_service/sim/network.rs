//! The simulated network, with one QUIC-like connection per pair of nodes. Messages on a connection
//! arrive once and in order. Packet loss delays them, and they are lost if the connection closes
//! first. Datagrams can be lost, duplicated and reordered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_harness::{NetworkDelays, SimNetwork};
use faasm_net::{Peer, ServiceId};
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::calls::{CallBulk, CallMessage, CallReply, CallRequest};
use rand::Rng;
use rand::rngs::StdRng;

use super::process::SimNodeProcess;

pub const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
const DELAYS: NetworkDelays = NetworkDelays {
    normal: 100..3_000,
    late: 100..400_000,
    duplicate: Some(100..300_000),
    loopback: None,
    is_ordered: false,
};

#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "messages are matched in place")]
pub enum CallPacketBody {
    Message(CallMessage, Bytes),
    Request(u64, CallRequest, Bytes),
    Response(u64, CallReply, Bytes),
    Fetch(u64, CallBulk),
    Fetched(u64, Option<Bytes>),
    Datagram(ServiceId, Bytes),
}

#[derive(Debug, Clone)]
pub struct CallPacket {
    pub from: Peer,
    pub to: NodeId,
    pub what: CallPacketBody,
}

/// A connection, as one end of it sees it.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionEnd {
    pub peer: Peer,
    last_heard: Instant,
}

pub struct CallNetwork {
    /// The faults and delays of the paths that carry the connections.
    pub paths: SimNetwork<NodeId>,
    ends: BTreeMap<(NodeId, NodeId), ConnectionEnd>,
    links: u64,
    in_flight: BTreeMap<(Instant, u64), CallPacket>,
    numbered: u64,
    /// When the last packet of each ordered stream arrives.
    streams: BTreeMap<(NodeId, NodeId), Instant>,
    /// Packets that wait for a partition to heal.
    stalled: BTreeMap<(NodeId, NodeId), VecDeque<CallPacket>>,
    /// Packets that wait in the socket of a paused process.
    held: BTreeMap<NodeId, VecDeque<CallPacket>>,
}

impl CallNetwork {
    pub fn new() -> Self {
        Self {
            paths: SimNetwork::new(DELAYS),
            ends: BTreeMap::new(),
            links: 0,
            in_flight: BTreeMap::new(),
            numbered: 0,
            streams: BTreeMap::new(),
            stalled: BTreeMap::new(),
            held: BTreeMap::new(),
        }
    }

    /// What a node sees of a connection.
    pub fn end(&self, at: NodeId, of: NodeId) -> Option<Peer> {
        self.ends.get(&(at, of)).map(|end| end.peer)
    }

    /// Sends; `None` when there is no connection.
    pub fn send(
        &mut self,
        process: &SimNodeProcess,
        to: NodeId,
        what: CallPacketBody,
        now: Instant,
        rng: &mut StdRng,
    ) -> Option<u64> {
        let link = self.end(process.node, to)?.link;
        let from = Peer { node: process.node, incarnation: process.incarnation, link };
        self.schedule(CallPacket { from, to, what }, now, rng);
        Some(link)
    }

    fn schedule(&mut self, packet: CallPacket, now: Instant, rng: &mut StdRng) {
        if matches!(packet.what, CallPacketBody::Datagram(..)) {
            for delay in self.paths.datagram_delays(rng) {
                self.insert(now + Duration::from_micros(delay), packet.clone());
            }
            return;
        }
        let mut at = now + Duration::from_micros(self.paths.reliable_delay(rng));
        if !matches!(packet.what, CallPacketBody::Fetch(..) | CallPacketBody::Fetched(..)) {
            let last = self.streams.entry((packet.from.node, packet.to)).or_insert(at);
            at = at.max(*last);
            *last = at;
        }
        self.insert(at, packet);
    }

    fn insert(&mut self, at: Instant, packet: CallPacket) {
        self.numbered += 1;
        self.in_flight.insert((at, self.numbered), packet);
    }

    /// When the next packet arrives.
    pub fn next_arrival(&self) -> Option<Instant> {
        self.in_flight.first_key_value().map(|((at, _), _)| *at)
    }

    /// Returns the next packet that has reached a running process on a live connection.
    pub fn pop_arrived(
        &mut self,
        now: Instant,
        processes: &BTreeMap<NodeId, std::sync::Arc<SimNodeProcess>>,
    ) -> Option<CallPacket> {
        while self.next_arrival().is_some_and(|at| at <= now) {
            let (_, packet) = self.in_flight.pop_first()?;
            let (from, to) = (packet.from.node, packet.to);
            let datagram = matches!(packet.what, CallPacketBody::Datagram(..));
            let waits = self.stalled.get(&(from, to)).is_some_and(|queue| !queue.is_empty());
            if self.paths.cut.contains(&(from, to)) || waits {
                if !datagram {
                    self.stalled.entry((from, to)).or_default().push_back(packet);
                }
                continue;
            }
            let Some(process) = processes.get(&to).filter(|process| process.is_alive()) else {
                continue;
            };
            if process.is_paused() {
                self.held.entry(to).or_default().push_back(packet);
                continue;
            }
            let end = self.end(to, from);
            if end.is_some_and(|end| end.link == packet.from.link) {
                return Some(packet);
            }
        }
        None
    }

    /// Resends the packets that were waiting for a healed partition or a resumed process.
    pub fn release(
        &mut self,
        now: Instant,
        processes: &BTreeMap<NodeId, std::sync::Arc<SimNodeProcess>>,
        rng: &mut StdRng,
    ) {
        let open: Vec<_> =
            self.stalled.keys().filter(|path| !self.paths.cut.contains(path)).copied().collect();
        let mut freed: Vec<CallPacket> = Vec::new();
        for path in open {
            freed.extend(self.stalled.remove(&path).unwrap_or_default());
        }
        for process in processes.values().filter(|process| !process.is_paused()) {
            freed.extend(self.held.remove(&process.node).unwrap_or_default());
        }
        freed.into_iter().for_each(|packet| self.schedule(packet, now, rng));
    }

    /// A process was killed: it has no connections.
    pub fn on_killed(&mut self, node: NodeId) {
        self.ends.retain(|(at, _), _| *at != node);
        self.held.remove(&node);
    }

    /// Keeps connections alive, ends silent ones and makes new ones. Returns the nodes that see
    /// other peers than before.
    pub fn tick(
        &mut self,
        now: Instant,
        processes: &BTreeMap<NodeId, std::sync::Arc<SimNodeProcess>>,
        rng: &mut StdRng,
    ) -> BTreeSet<NodeId> {
        let mut changed = BTreeSet::new();
        let running: Vec<_> = processes.values().filter(|process| process.is_running()).collect();
        for at in &running {
            for of in processes.values().filter(|of| of.node != at.node) {
                let same = |end: &ConnectionEnd| {
                    let other = self.ends.get(&(of.node, at.node));
                    other.is_some_and(|other| other.peer.link == end.peer.link)
                };
                let Some(end) = self.ends.get(&(at.node, of.node)).copied() else { continue };
                let silent =
                    !same(&end) || !of.is_running() || self.paths.cut.contains(&(of.node, at.node));
                if !silent {
                    let heard = ConnectionEnd { last_heard: now, ..end };
                    self.ends.insert((at.node, of.node), heard);
                } else if now.saturating_duration_since(end.last_heard) > IDLE_TIMEOUT {
                    self.ends.remove(&(at.node, of.node));
                    changed.insert(at.node);
                }
            }
        }
        for a in &running {
            for b in running.iter().filter(|b| b.node > a.node) {
                let ends =
                    [(a.node, b.node), (b.node, a.node)].map(|key| self.ends.contains_key(&key));
                let open = self.paths.is_connected(a.node, b.node);
                if ends != [true; 2] && open && rng.random_bool(0.5) {
                    self.connect(a, b, now);
                    changed.extend([a.node, b.node]);
                }
            }
        }
        changed
    }

    /// A connection breaks; another one is made soon.
    pub fn reset(&mut self, a: NodeId, b: NodeId) {
        self.ends.remove(&(a, b));
        self.ends.remove(&(b, a));
    }

    fn connect(&mut self, a: &SimNodeProcess, b: &SimNodeProcess, now: Instant) {
        self.links += 1;
        let link = self.links;
        let end = |of: &SimNodeProcess| ConnectionEnd {
            peer: peer(of.node, of.incarnation, link),
            last_heard: now,
        };
        self.ends.insert((a.node, b.node), end(b));
        self.ends.insert((b.node, a.node), end(a));
        self.streams.remove(&(a.node, b.node));
        self.streams.remove(&(b.node, a.node));
    }
}

fn peer(node: NodeId, incarnation: Incarnation, link: u64) -> Peer {
    Peer { node, incarnation, link }
}
