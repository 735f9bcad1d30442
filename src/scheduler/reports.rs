//! The exchange of load reports, and the offloading of queued calls to nodes that report free
//! capacity.

use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::views::NodeViews;
use super::{CHOICES, Scheduler, StartPlace, WaitingStart, module_tag, policy};
use crate::clock;
use crate::id::{Incarnation, NodeId};
use crate::net::Peer;
use crate::wire::load::{LoadReport, MAX_MODULES, MAX_RUMORS, NodeLoad};
use crate::wire::{MalformedMessage, decode, encode};

impl Scheduler {
    /// This node's load, with the next sequence number.
    pub fn load(&self) -> NodeLoad {
        let inner = &self.inner;
        let clip = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        NodeLoad {
            seq: inner.seq.fetch_add(1, Ordering::SeqCst) + 1,
            room: self.room(),
            slots: clip(inner.slots.total()),
            queued: clip(self.waiting()),
            live: clip(inner.places.taken()),
            cpu_percent: 0,
            memory_percent: 0,
            accepting: self.takes_calls(),
            modules: (inner.modules)(),
        }
    }

    /// Runs one reporting period, and returns the datagrams to send. `up` lists the connected
    /// nodes, sorted by id.
    pub fn round(&self, load: NodeLoad, up: Vec<(NodeId, Incarnation)>) -> Vec<(NodeId, Bytes)> {
        let nodes: Vec<_> = up.iter().map(|(node, _)| *node).collect();
        let (told, report) = {
            let mut views = self.inner.views.lock();
            views.connected(up);
            self.inner.gossip.lock().period(load, &nodes, &views, clock::now())
        };
        self.hand_out();
        if told.is_empty() {
            return Vec::new();
        }
        let datagram = Bytes::from(encode(&report).to_vec());
        told.into_iter().map(|node| (node, datagram.clone())).collect()
    }

    /// Handles a datagram with a peer's own load and the reports that it relays.
    pub fn heard(&self, from: Peer, bytes: &[u8]) -> Result<(), MalformedMessage> {
        let report: LoadReport = decode("load report", bytes)?;
        if report.rumors.len() > MAX_RUMORS {
            return Err(too_much());
        }
        self.heard_load(from, report.own)?;
        {
            let (mut views, now) = (self.inner.views.lock(), clock::now());
            for rumor in report.rumors.iter().filter(|r| u64::from(r.node) != self.inner.me.0) {
                views.rumor(rumor, now);
            }
        }
        self.hand_out();
        Ok(())
    }

    /// Records a peer's own load.
    pub fn heard_load(&self, from: Peer, load: NodeLoad) -> Result<(), MalformedMessage> {
        if load.modules.len() > MAX_MODULES {
            return Err(too_much());
        }
        self.inner.views.lock().report(from.node, from.incarnation, load, clock::now());
        Ok(())
    }

    /// The age of each other node's latest report, in ascending order.
    pub fn view_ages(&self) -> Vec<Duration> {
        self.inner.views.lock().ages(clock::now())
    }

    /// The permits and counters that are still held, for leak checks.
    #[cfg(test)]
    pub(crate) fn leftovers(&self) -> [(&'static str, usize); 6] {
        let inner = &self.inner;
        [
            ("run permits", inner.slots.taken()),
            ("instance permits", inner.places.taken()),
            ("running calls", inner.running.load(Ordering::SeqCst)),
            ("live calls", inner.live.load(Ordering::SeqCst)),
            ("waiting starts", inner.queue.lock().len().max(self.waiting())),
            ("unanswered starts", inner.views.lock().unanswered()),
        ]
    }

    /// Sends queued calls to other nodes that have free capacity.
    pub fn hand_out(&self) {
        let inner = &self.inner;
        while inner.waiting.load(Ordering::SeqCst) > 0 {
            let target = Cell::new(None);
            let popped = {
                let views = inner.views.lock();
                let now = clock::now();
                if !views.any_room(now) {
                    return;
                }
                let first = inner.first(&views);
                let mut queue = inner.queue.lock();
                let popped = queue.pop(|(_, waiting)| {
                    let node = match waiting.movable {
                        true => elsewhere(&views, waiting, first, now),
                        false => None,
                    };
                    target.set(node);
                    node.is_some()
                });
                inner.waiting.store(queue.len(), Ordering::SeqCst);
                popped
            };
            let target = target.get();
            match (popped, target) {
                (Some((_, waiting)), Some(node)) => {
                    (waiting.go)(StartPlace::There(self.remote(node)))
                }
                _ => return,
            }
        }
    }
}

fn too_much() -> MalformedMessage {
    let why = "too many modules or nodes".to_owned();
    MalformedMessage { what: "load report", why }
}

fn elsewhere(
    views: &NodeViews,
    waiting: &WaitingStart,
    first: usize,
    now: Instant,
) -> Option<NodeId> {
    let (needs, full) = (&waiting.needs, waiting.function.full(now));
    let others = views.candidates(module_tag(&needs.wasm), first, now);
    let others = others.filter(|c| c.has_room() && needs.allows(c.node) && !full.contains(&c.node));
    policy::choose(needs.policy, None, others.take(CHOICES))
}
