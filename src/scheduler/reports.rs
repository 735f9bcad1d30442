//! The handle's side of load reports: their encoding in both protocols, and what they say about
//! the other nodes.

use std::cmp::Reverse;
use std::time::Duration;

use faasm_net::{Peer, ServiceId};
use faasm_types::id::{Incarnation, NodeId};
use faasm_util::clock;
use faasm_wire::calls::CapacityReport;
use faasm_wire::calls::load::{
    LoadReport, MAX_ACTIVITIES, MAX_MODULES, MAX_RUMORS, NodeLoad, ResourceReport, SchedulerMessage,
};
use faasm_wire::protocol::PROTOCOL_0_4;
use faasm_wire::{MalformedMessage, decode, encode};

use super::claim::{is_large_enough, saturate};
use super::requirements::{CallRequirements, PlacementConstraints};
use super::{Scheduler, legacy};

/// A node's capacity for the ranks of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeCapacity {
    pub node: NodeId,
    /// The number of free instance permits.
    pub free: u32,
    /// The number of its guest workers.
    pub cores: u32,
    /// The bytes of memory that further calls can take.
    pub memory_free: u64,
}

impl Scheduler {
    /// This node's load in the form of protocol 12, with the next sequence number.
    pub fn load(&self) -> NodeLoad {
        let parts = &self.inner.parts;
        self.legacy_load(self.resources_for(parts.me), (parts.modules)())
    }

    /// This node's free capacity, excluding the reserved run permits.
    pub fn capacity(&self) -> CapacityReport {
        self.lock().resources().capacity
    }

    /// This node's resources, for a reply to `origin`.
    pub fn resources_for(&self, origin: NodeId) -> ResourceReport {
        self.lock_for_report().report_for(origin)
    }

    /// Runs one report period. `up` must be sorted by node id.
    pub fn tick(&self, up: Vec<(NodeId, Incarnation)>) {
        let modules = (self.inner.parts.modules)();
        let mut state = self.lock_for_report();
        state.set_connected(&up);
        state.on_report_period(modules);
        self.perform_effects(state);
    }

    /// Handles a datagram of [`ServiceId::Load`] or [`ServiceId::Scheduler`].
    pub fn handle_datagram(
        &self,
        from: Peer,
        service: ServiceId,
        bytes: &[u8],
    ) -> Result<(), MalformedMessage> {
        let message = match service {
            ServiceId::Load => self.upgrade(decode("load report", bytes)?),
            _ => decode("scheduler message", bytes)?,
        };
        self.handle_message(from, message)
    }

    /// Records a peer's own load.
    pub fn record_load(&self, from: Peer, own: NodeLoad) -> Result<(), MalformedMessage> {
        self.handle_message(from, self.upgrade(LoadReport { own, rumors: Vec::new() }))
    }

    /// Records the resources that a node reported in a reply.
    pub fn record_resources(&self, node: NodeId, report: ResourceReport) {
        self.lock().record_reply(node, report);
    }

    /// Records the capacity that a node reported in a reply of protocol 12.
    pub fn record_capacity(&self, node: NodeId, capacity: CapacityReport) {
        self.lock().record_capacity(node, capacity);
    }

    /// Records that a call could not be sent to a node. The node counts as full until its next
    /// report; otherwise queued calls would be sent to it repeatedly.
    pub fn mark_unreachable(&self, node: NodeId) {
        self.record_capacity(node, CapacityReport::default());
    }

    /// Forgets the load of a node that was lost.
    pub fn forget_node(&self, node: NodeId) {
        self.inner.state.lock().views.remove(node);
    }

    /// The age of each other node's latest report, in ascending order.
    pub fn view_ages(&self) -> Vec<Duration> {
        self.inner.state.lock().views.ages(clock::now())
    }

    /// The other nodes that reported free instance permits, in descending order of their number and
    /// regardless of their load. Used for a call that gets no instance permit on this node.
    pub fn nodes_with_instance_permits(&self, call: &CallRequirements) -> Vec<NodeId> {
        let state = self.inner.state.lock();
        let mut nodes: Vec<_> = state
            .views
            .candidates(0, 0, clock::now())
            .filter(|it| call.constraints.allows(it.node) && is_large_enough(&it.resources, call))
            .map(|it| (Reverse(it.resources.capacity.free_instance_permits), it.node))
            .filter(|(free, _)| free.0 > 0)
            .collect();
        nodes.sort_unstable();
        nodes.into_iter().map(|(_, node)| node).collect()
    }

    /// The capacity of each allowed node that accepts calls: this one, and then the others by id.
    pub fn node_capacities(&self, constraints: &PlacementConstraints) -> Vec<NodeCapacity> {
        let (state, me) = (self.lock_for_report(), self.inner.parts.me);
        let others = state.views.candidates(0, 0, clock::now()).map(|it| (it.node, it.resources));
        let mut nodes: Vec<_> = others
            .chain([(me, state.resources())])
            .filter(|(node, report)| report.accepting && constraints.allows(*node))
            .map(|(node, report)| NodeCapacity {
                node,
                free: report.capacity.free_instance_permits,
                cores: report.workers.max(1),
                memory_free: report.memory_free,
            })
            .collect();
        nodes.sort_by_key(|it| (it.node != me, it.node));
        nodes
    }

    /// Until the upgrade is finalized, only periodic reports are sent, in their old form.
    pub(super) fn send(&self, to: NodeId, message: SchedulerMessage) {
        let parts = &self.inner.parts;
        if parts.version.allows(PROTOCOL_0_4) {
            (parts.send)(to, ServiceId::Scheduler, &encode(&message));
        } else if let SchedulerMessage::Load { own, modules, rumors } = message {
            let rumors = rumors.into_iter().map(|rumor| rumor.load).collect();
            let report = LoadReport { own: self.legacy_load(own, modules), rumors };
            (parts.send)(to, ServiceId::Load, &encode(&report));
        }
    }

    fn handle_message(
        &self,
        from: Peer,
        message: SchedulerMessage,
    ) -> Result<(), MalformedMessage> {
        let is_oversized = match &message {
            SchedulerMessage::Load { modules, rumors, .. } => {
                modules.len() > MAX_MODULES || rumors.len() > MAX_RUMORS
            }
            SchedulerMessage::Activity(_, calls) => calls.len() > MAX_ACTIVITIES,
            SchedulerMessage::Probe | SchedulerMessage::Offer(_) => false,
        };
        if is_oversized {
            let reason = "too many modules, nodes or calls".to_owned();
            return Err(MalformedMessage { what: "load report", reason });
        }
        let mut state = self.lock_for_report();
        state.on_message(from.node, from.incarnation, message);
        self.perform_effects(state);
        Ok(())
    }

    fn legacy_load(&self, own: ResourceReport, modules: Vec<u64>) -> NodeLoad {
        NodeLoad {
            seq: own.seq,
            capacity: own.capacity,
            run_permits: saturate(self.inner.parts.run_permits),
            queued: saturate(self.queue_len()),
            live: saturate(self.inner.instance_permits.taken()),
            // No release reads these.
            cpu_percent: 0,
            memory_percent: 0,
            accepting: own.accepting,
            modules,
        }
    }

    /// Converts a report of protocol 12. A node known only from rumors is taken to be like this one.
    fn upgrade(&self, report: LoadReport) -> SchedulerMessage {
        let (parts, state) = (&self.inner.parts, self.inner.state.lock());
        let rumors = report.rumors.into_iter().map(|rumor| {
            let known = state.views.last_report(NodeId(rumor.node.into()));
            legacy::rumor(rumor, known.map_or(saturate(parts.workers), |known| known.workers))
        });
        let own =
            legacy::resources(&report.own, saturate(parts.run_permits / parts.workers.max(1)));
        SchedulerMessage::Load { own, modules: report.own.modules, rumors: rumors.collect() }
    }
}
