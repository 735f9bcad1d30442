//! The messages between schedulers. Periodic reports are too slow to keep cores busy, so an origin
//! with queued calls *probes* other nodes, each of which makes one *offer* when it has a free core.
//! Sending a call to a node also counts as a probe.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::calls::CapacityReport;
use faasm_wire::calls::load::{CallActivity, MAX_ACTIVITIES, ResourceReport, SchedulerMessage};

use super::PlacementState;
use crate::claim::{has_free_core, has_permits};
use crate::gossip::LoadGossip;
use crate::requirements::{CallRequirements, RemoteStart, Ticket};

/// The nodes that are considered for a probe when a call is queued, as in Sparrow.
const PROBES_PER_CALL: usize = 2;
/// The same for each report period, while enough calls stay queued.
const PROBES_PER_PERIOD: usize = 32;
/// A probe or its offer may be lost, so it may be repeated after this many report periods.
const PROBE_PERIODS: usize = 10;

#[derive(Debug)]
pub(super) struct PeerExchange {
    gossip: LoadGossip,
    /// The number of report periods so far.
    pub periods: usize,
    /// The sequence number of this node's latest report.
    seq: u64,
    /// The ticket of the latest call from each origin.
    acknowledged: BTreeMap<NodeId, u64>,
    /// The origins that wait for an offer, oldest first.
    subscribers: VecDeque<NodeId>,
    is_offer_due: bool,
    /// An origin that needs no offer, because it is about to receive a call's outcome.
    informed: Option<NodeId>,
    /// The nodes from which an offer is expected.
    probed: BTreeSet<NodeId>,
    probe_cursor: usize,
    /// The calls whose origins have yet to learn of a change.
    pub unreported: BTreeSet<Ticket>,
    outbox: Vec<(NodeId, SchedulerMessage)>,
}

impl PeerExchange {
    pub fn new(me: NodeId) -> Self {
        Self {
            gossip: LoadGossip::new(me),
            periods: 0,
            seq: 0,
            acknowledged: BTreeMap::new(),
            subscribers: VecDeque::new(),
            is_offer_due: false,
            informed: None,
            probed: BTreeSet::new(),
            probe_cursor: me.0 as usize,
            unreported: BTreeSet::new(),
            outbox: Vec::new(),
        }
    }

    fn subscribe(&mut self, origin: NodeId) {
        self.informed = None;
        if !self.subscribers.contains(&origin) {
            self.subscribers.push_back(origin);
        }
    }
}

impl<T> PlacementState<T> {
    /// Sets the connected nodes, which must be sorted by id. A new node is probed at once.
    pub fn set_connected(&mut self, up: &[(NodeId, Incarnation)]) {
        if up == self.views.connected() {
            return;
        }
        let joined = up.iter().filter(|(node, it)| self.views.incarnation(*node) != Some(*it));
        let joined: Vec<_> = joined.map(|(node, _)| *node).collect();
        self.views.set_connected(up);
        let is_unchanged =
            |node: &NodeId| self.views.incarnation(*node).is_some() && !joined.contains(node);
        self.peers.acknowledged.retain(|node, _| is_unchanged(node));
        self.peers.probed.retain(is_unchanged);
        self.peers.subscribers.retain(|node| self.views.incarnation(*node).is_some());
        joined.into_iter().take(self.queued.len()).for_each(|node| self.probe(node));
    }

    /// Runs one report period. `modules` are the tags of this node's modules.
    pub fn on_report_period(&mut self, modules: Vec<u64>) {
        self.peers.periods += 1;
        self.backoffs.clear();
        if self.peers.periods.is_multiple_of(PROBE_PERIODS) {
            self.peers.probed.clear();
        }
        let probes = self.queued.len().min(PROBES_PER_PERIOD);
        self.probe_unheard(probes);
        self.probe_next(probes);
        self.find_suspects();
        self.send_news();
        let is_idle = self.totals.live == 0 && self.queued.is_empty() && self.conditions.accepting;
        let round = self.peers.gossip.tick(is_idle, modules, &self.views, self.conditions.now);
        for node in round.recipients {
            let (modules, rumors) = (round.modules.clone(), round.rumors.clone());
            let own = self.report_for(node);
            self.peers.outbox.push((node, SchedulerMessage::Load { own, modules, rumors }));
        }
        self.should_dispatch = true;
    }

    pub fn on_message(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        message: SchedulerMessage,
    ) {
        let now = self.conditions.now;
        match message {
            SchedulerMessage::Probe if self.can_offer() => return self.offer(from),
            SchedulerMessage::Probe => return self.peers.subscribe(from),
            SchedulerMessage::Load { own, modules, rumors } => {
                self.views.record_report(from, incarnation, own, now);
                self.views.record_modules(from, modules);
                for rumor in rumors.iter().filter(|it| u64::from(it.load.node) != self.me.0) {
                    self.views.record_rumor(rumor, now);
                }
            }
            SchedulerMessage::Offer(report) => {
                self.peers.probed.remove(&from);
                self.views.record_report(from, incarnation, report, now);
            }
            SchedulerMessage::Activity(report, calls) => {
                self.views.record_report(from, incarnation, report, now);
                calls.into_iter().for_each(|call| self.on_activity(from, call));
            }
        }
        self.should_dispatch = true;
    }

    /// Records the report in a node's reply to a call.
    pub fn record_reply(&mut self, node: NodeId, report: ResourceReport) {
        if has_free_core(&report) {
            self.peers.probed.remove(&node);
        }
        self.views.record_reply(node, report, self.conditions.now);
        self.should_dispatch = true;
    }

    /// Records the capacity in a reply of protocol 12.
    pub fn record_capacity(&mut self, node: NodeId, capacity: CapacityReport) {
        self.views.record_capacity(node, capacity, self.conditions.now);
        self.should_dispatch = true;
    }

    /// This node's resources, with the next sequence number.
    pub fn report_for(&mut self, node: NodeId) -> ResourceReport {
        self.peers.seq += 1;
        let acknowledged = self.peers.acknowledged.get(&node).copied().unwrap_or(0);
        ResourceReport { seq: self.peers.seq, acknowledged, ..self.resources() }
    }

    /// Whether a start, a message or the timer may be due. On the fast path, none is.
    pub fn may_have_effects(&self) -> bool {
        let PeerExchange { subscribers, unreported, outbox, .. } = &self.peers;
        let has_messages = !(subscribers.is_empty() && unreported.is_empty() && outbox.is_empty());
        has_messages || !self.queued.is_empty() || !self.evicted.is_empty()
    }

    /// The datagrams to send. Take the starts first, so that only unused cores are offered.
    pub fn take_messages(&mut self) -> Vec<(NodeId, SchedulerMessage)> {
        let informed = self.peers.informed.take();
        if std::mem::take(&mut self.peers.is_offer_due) && self.owes_offer() {
            self.peers.subscribers.retain(|node| Some(*node) != informed);
            if let Some(node) = self.peers.subscribers.pop_front() {
                self.offer(node);
            }
        }
        std::mem::take(&mut self.peers.outbox)
    }

    /// Records that this node's reports reflect a call from now on.
    pub(super) fn acknowledge(&mut self, start: &RemoteStart) {
        self.peers.acknowledged.insert(start.from, start.terms.ticket);
        self.peers.subscribe(start.from);
    }

    /// `informed` is the origin of the call that has completed.
    pub(super) fn on_capacity_freed(&mut self, informed: Option<NodeId>) {
        (self.should_dispatch, self.peers.is_offer_due, self.peers.informed) =
            (true, true, informed);
    }

    /// Probes for a call that is being queued.
    pub(super) fn probe_for(&mut self, call: &CallRequirements) {
        let preferred = call.near.iter().flat_map(|near| &near.nodes);
        for node in preferred.chain(&call.constraints.pin).take(PROBES_PER_PERIOD) {
            if self.views.incarnation(*node).is_some() {
                self.probe(*node);
            }
        }
        self.probe_next(PROBES_PER_CALL);
    }

    pub(super) fn has_unsent_news(&self) -> bool {
        !self.peers.unreported.is_empty() || self.owes_offer()
    }

    /// Reports the changes of calls to their origins, and offers a free core to the next origin.
    pub(super) fn send_news(&mut self) {
        self.peers.is_offer_due = true;
        let mut by_origin = BTreeMap::<NodeId, Vec<_>>::new();
        for ticket in std::mem::take(&mut self.peers.unreported) {
            if let Some(call) = self.started.get(&ticket)
                && let Some((origin, ticket)) = call.origin
            {
                by_origin.entry(origin).or_default().push(CallActivity {
                    ticket,
                    peak_memory: call.peak_memory,
                    is_asleep: call.is_asleep,
                    may_spin: call.is_suspect,
                });
            }
        }
        for (origin, calls) in by_origin {
            for calls in calls.chunks(MAX_ACTIVITIES) {
                let message = SchedulerMessage::Activity(self.report_for(origin), calls.to_vec());
                self.peers.outbox.push((origin, message));
            }
        }
    }

    fn on_activity(&mut self, from: NodeId, activity: CallActivity) {
        let ticket = Ticket(activity.ticket);
        if self.started.get(&ticket).is_some_and(|call| call.node == from) {
            self.observe(ticket, activity.is_asleep, activity.peak_memory);
            if activity.may_spin {
                self.suspect(ticket);
            }
        }
    }

    fn can_offer(&self) -> bool {
        let here = self.resources();
        here.accepting && has_free_core(&here) && has_permits(&here)
    }

    fn owes_offer(&self) -> bool {
        !self.peers.subscribers.is_empty() && self.can_offer()
    }

    fn offer(&mut self, node: NodeId) {
        let report = self.report_for(node);
        self.peers.outbox.push((node, SchedulerMessage::Offer(report)));
    }

    /// Probes nodes without a recent report, which gossip leaves in a large cluster.
    fn probe_unheard(&mut self, count: usize) {
        let (connected, now) = (self.views.connected(), self.conditions.now);
        let (before, after) = connected.split_at(self.peers.probe_cursor.min(connected.len()));
        let nodes = after.iter().chain(before).map(|(node, _)| *node);
        let unheard = nodes.filter(|node| self.views.candidate(*node, 0, now).is_none());
        for node in unheard.take(count).collect::<Vec<_>>() {
            self.peers.probed.remove(&node);
            self.probe(node);
        }
    }

    fn probe_next(&mut self, count: usize) {
        let connected = self.views.connected().len();
        for _ in 0..count.min(connected) {
            self.peers.probe_cursor = (self.peers.probe_cursor % connected + 1) % connected;
            self.probe(self.views.connected()[self.peers.probe_cursor].0);
        }
    }

    /// Probes a node, unless it is known to have a free core or has been probed already.
    fn probe(&mut self, node: NodeId) {
        let view = self.views.candidate(node, 0, self.conditions.now);
        let is_free = view.is_some_and(|view| has_free_core(&view.resources));
        if self.conditions.finalized && !is_free && self.peers.probed.insert(node) {
            self.peers.outbox.push((node, SchedulerMessage::Probe));
        }
    }
}
