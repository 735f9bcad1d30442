//! The exchange of load reports, and the offloading of queued calls to nodes with free capacity.

use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_net::Peer;
use faasm_types::id::{Incarnation, NodeId};
use faasm_util::clock;
use faasm_wire::load::{LoadReport, MAX_MODULES, MAX_RUMORS, NodeLoad};
use faasm_wire::{MalformedMessage, decode, encode};

use super::views::NodeViews;
use super::{MAX_CANDIDATES, QueuedStart, Scheduler, StartTarget, module_tag, policy, saturate};

impl Scheduler {
    /// This node's load, with the next sequence number.
    pub fn load(&self) -> NodeLoad {
        let inner = &self.inner;
        NodeLoad {
            seq: inner.seq.fetch_add(1, Ordering::SeqCst) + 1,
            capacity: self.capacity(),
            run_permits: saturate(inner.run_permits.total()),
            queued: saturate(self.queue_len()),
            live: saturate(inner.instance_permits.taken()),
            cpu_percent: 0,
            memory_percent: 0,
            accepting: self.accepts_remote_calls(),
            modules: (inner.modules)(),
        }
    }

    /// Runs one period, and returns the datagrams to send. `up` must be sorted by node id.
    pub fn tick(&self, load: NodeLoad, up: Vec<(NodeId, Incarnation)>) -> Vec<(NodeId, Bytes)> {
        let nodes: Vec<_> = up.iter().map(|(node, _)| *node).collect();
        let (recipients, report) = {
            let mut views = self.inner.views.lock();
            views.set_connected(up);
            self.inner.gossip.lock().tick(load, &nodes, &views, clock::now())
        };
        self.offload_queued();
        if recipients.is_empty() {
            return Vec::new();
        }
        let datagram = Bytes::from(encode(&report).to_vec());
        recipients.into_iter().map(|node| (node, datagram.clone())).collect()
    }

    /// Handles a datagram with a peer's own load and the reports that it relays.
    pub fn handle_report(&self, from: Peer, bytes: &[u8]) -> Result<(), MalformedMessage> {
        let report: LoadReport = decode("load report", bytes)?;
        if report.rumors.len() > MAX_RUMORS {
            return Err(oversized_report());
        }
        self.record_load(from, report.own)?;
        {
            let (mut views, now) = (self.inner.views.lock(), clock::now());
            for rumor in report.rumors.iter().filter(|r| u64::from(r.node) != self.inner.me.0) {
                views.record_rumor(rumor, now);
            }
        }
        self.offload_queued();
        Ok(())
    }

    /// Records a peer's own load.
    pub fn record_load(&self, from: Peer, load: NodeLoad) -> Result<(), MalformedMessage> {
        if load.modules.len() > MAX_MODULES {
            return Err(oversized_report());
        }
        self.inner.views.lock().record_report(from.node, from.incarnation, load, clock::now());
        Ok(())
    }

    /// The age of each other node's latest report, in ascending order.
    pub fn view_ages(&self) -> Vec<Duration> {
        self.inner.views.lock().ages(clock::now())
    }

    /// The permits and counters that are still held, for leak checks.
    pub fn outstanding(&self) -> [(&'static str, usize); 6] {
        let inner = &self.inner;
        [
            ("run permits", inner.run_permits.taken()),
            ("instance permits", inner.instance_permits.taken()),
            ("running calls", inner.running.load(Ordering::SeqCst)),
            ("live calls", inner.live.load(Ordering::SeqCst)),
            ("waiting starts", inner.queue.lock().len().max(self.queue_len())),
            ("unanswered starts", inner.views.lock().in_flight()),
        ]
    }

    /// Sends queued calls to other nodes that have free capacity.
    pub fn offload_queued(&self) {
        let inner = &self.inner;
        while inner.queued.load(Ordering::SeqCst) > 0 {
            let target = Cell::new(None);
            let popped = {
                let views = inner.views.lock();
                let now = clock::now();
                if !views.any_has_capacity(now) {
                    return;
                }
                let first = inner.first_candidate(&views);
                let mut queue = inner.queue.lock();
                let popped = queue.pop(|(_, start)| {
                    let node = match start.movable {
                        true => choose_remote_node(&views, start, first, now),
                        false => None,
                    };
                    target.set(node);
                    node.is_some()
                });
                inner.queued.store(queue.len(), Ordering::SeqCst);
                popped
            };
            let (Some((_, start)), Some(node)) = (popped, target.get()) else { return };
            (start.on_placed)(StartTarget::Remote(self.remote_permit(node)));
        }
    }
}

fn oversized_report() -> MalformedMessage {
    let reason = "too many modules or nodes".to_owned();
    MalformedMessage { what: "load report", reason }
}

fn choose_remote_node(
    views: &NodeViews,
    start: &QueuedStart,
    first: usize,
    now: Instant,
) -> Option<NodeId> {
    let (constraints, full) = (&start.constraints, start.function.full(now));
    let others = views.candidates(module_tag(&constraints.wasm), first, now);
    let others = others
        .filter(|c| c.has_capacity() && constraints.allows(c.node) && !full.contains(&c.node));
    policy::choose(constraints.policy, None, others.take(MAX_CANDIDATES))
}
