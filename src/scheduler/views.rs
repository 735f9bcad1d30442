//! This node's view of the other nodes' load. It combines their reports and replies with the
//! reports that third nodes relay (rumors), and subtracts the calls in flight to them. It performs
//! no I/O; the time is passed in.
//!
//! A node's own report overrides rumors for [`DIRECT_REPORT_PRECEDENCE`]. A rumor is used only if
//! it is newer than the current view, is younger than [`MAX_REPORT_AGE`], and concerns the
//! incarnation to which this node is connected. A peer that misreports another node therefore
//! misleads this node only until it sends a call there, because the reply contains the real
//! capacity.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::calls::CapacityReport;
use faasm_wire::calls::load::{LoadRumor, RUMOR_TAGS, ResourceReport, ResourceRumor};

use super::claim::{CORE, ClaimTotals, ResourceClaim, has_free_core, saturate};
use super::legacy;
use super::policy::NodeCandidate;
use super::requirements::Ticket;

/// Older reports are ignored. A healthy node's load arrives several times per second.
pub const MAX_REPORT_AGE: Duration = Duration::from_secs(2);
/// Rumors about a node are ignored for this long after its own report.
pub const DIRECT_REPORT_PRECEDENCE: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct NodeView {
    node: NodeId,
    incarnation: Incarnation,
    modules: Vec<u64>,
    tags: [u16; RUMOR_TAGS],
    reported: ResourceReport,
    /// The calls sent to the node that `reported` does not reflect.
    in_flight: Option<Box<InFlightCalls>>,
    /// When `reported` was measured.
    measured_at: Instant,
    /// Whether `reported` is the node's own report or reply.
    is_direct: bool,
}

#[derive(Debug, Default)]
struct InFlightCalls {
    claims: BTreeMap<Ticket, ResourceClaim>,
    totals: ClaimTotals,
}

/// The load of all other nodes.
#[derive(Debug, Default)]
pub(crate) struct NodeViews {
    views: Vec<NodeView>,
    /// The position of each node in `views`.
    positions: BTreeMap<NodeId, usize>,
    /// The nodes that had a free core when they were last heard of.
    free: BTreeSet<NodeId>,
    /// The connected nodes, sorted by node id.
    up: Vec<(NodeId, Incarnation)>,
    /// The other members, connected or not. One that was lost has its last report.
    members: BTreeMap<NodeId, Option<Box<ResourceReport>>>,
}

impl NodeViews {
    /// Sets the connected nodes, and forgets all other nodes and earlier incarnations.
    pub fn set_connected(&mut self, up: &[(NodeId, Incarnation)]) {
        debug_assert!(up.is_sorted_by_key(|(node, _)| *node), "the nodes must be sorted by id");
        self.up = up.to_vec();
        let is_lost = |view: &&NodeView| self.incarnation(view.node) != Some(view.incarnation);
        let lost: Vec<_> = self.views.iter().filter(is_lost).map(|view| view.node).collect();
        lost.into_iter().for_each(|node| self.remove(node));
    }

    pub fn set_members(&mut self, members: impl Iterator<Item = NodeId>) {
        self.members = members.map(|node| (node, self.members.remove(&node).flatten())).collect();
    }

    pub fn connected(&self) -> &[(NodeId, Incarnation)] {
        &self.up
    }

    /// The incarnation of a node, if it is connected.
    pub fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        let at = self.up.binary_search_by_key(&node, |(node, _)| *node).ok()?;
        Some(self.up[at].1)
    }

    /// Records a node's own report, unless a newer one has already arrived.
    pub fn record_report(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        report: ResourceReport,
        now: Instant,
    ) {
        self.insert(node, incarnation, now);
        self.record_reply(node, report, now);
    }

    pub fn record_modules(&mut self, node: NodeId, modules: Vec<u64>) {
        self.update(node, |view| (view.tags, view.modules) = (tags(&modules), modules));
    }

    /// Records a report that a third node relayed. It has no reservations, so the view is
    /// optimistic until the node replies.
    pub fn record_rumor(&mut self, rumor: &ResourceRumor, now: Instant) {
        let load = &rumor.load;
        let (node, age) = (NodeId(load.node.into()), Duration::from_millis(load.age_ms.into()));
        let Some(incarnation) = self.incarnation(node) else { return };
        if !load.matches_incarnation(incarnation) || age >= MAX_REPORT_AGE {
            return;
        }
        let measured = now.checked_sub(age).unwrap_or(now);
        match self.get(node) {
            Some(view) if view.has_direct_report(now) || measured <= view.measured_at => return,
            Some(_) => {}
            None => self.insert(node, incarnation, measured),
        }
        self.update(node, |view| {
            (view.measured_at, view.is_direct) = (measured, false);
            let memory_limit = u64::from(rumor.memory_limit_mib) << 20;
            view.reported = ResourceReport {
                capacity: load.capacity(),
                workers: rumor.workers.into(),
                demand: u32::from(rumor.busy_cores) * CORE,
                memory_limit,
                memory_free: memory_limit,
                accepting: load.accepting,
                ..ResourceReport::default()
            };
            if view.tags != load.tags {
                view.tags = load.tags;
                view.modules.clear();
            }
        });
    }

    /// Records the report in a known node's reply. A reply names no incarnation, so its sequence
    /// number must not block later reports forever.
    pub fn record_reply(&mut self, node: NodeId, report: ResourceReport, now: Instant) {
        self.update(node, |view| {
            if view.has_direct_report(now) && view.reported.seq >= report.seq {
                return;
            }
            (view.reported, view.measured_at, view.is_direct) = (report, now, true);
            while let Some(&oldest) = view.in_flight.as_ref().and_then(|it| it.claims.keys().next())
                && oldest.0 <= report.acknowledged
            {
                view.remove_in_flight(oldest);
            }
        });
    }

    /// Records the capacity in a reply of protocol 12.
    pub fn record_capacity(&mut self, node: NodeId, capacity: CapacityReport, now: Instant) {
        self.update(node, |view| {
            view.reported = legacy::with_capacity(view.reported, capacity);
            (view.measured_at, view.is_direct) = (now, true);
        });
    }

    /// Counts a call as in flight to a node.
    pub fn record_sent(&mut self, node: NodeId, ticket: Ticket, claim: ResourceClaim) {
        self.update(node, |view| {
            let in_flight = view.in_flight.get_or_insert_default();
            in_flight.claims.insert(ticket, claim);
            in_flight.totals.replace(ClaimTotals::default(), claim.into());
        });
    }

    /// Records that a call is no longer in flight, whether or not the node admitted it.
    pub fn record_answered(&mut self, node: NodeId, ticket: Ticket) {
        self.update(node, |view| view.remove_in_flight(ticket));
    }

    pub fn remove(&mut self, node: NodeId) {
        let Some(at) = self.positions.remove(&node) else { return };
        self.free.remove(&node);
        let last = self.views.swap_remove(at).reported;
        self.members.entry(node).and_modify(|report| *report = Some(Box::new(last)));
        self.positions.extend(self.views.get(at).map(|moved| (moved.node, at)));
    }

    /// A node as a candidate for a call of `module`, if it accepts calls.
    pub fn candidate(&self, node: NodeId, module: u64, now: Instant) -> Option<NodeCandidate> {
        self.get(node)?.candidate(module, now)
    }

    /// The nodes that accept calls, starting at the one that `random` selects.
    pub fn candidates(
        &self,
        module: u64,
        random: usize,
        now: Instant,
    ) -> impl Iterator<Item = NodeCandidate> + '_ {
        let (before, after) = self.views.split_at(random % self.views.len().max(1));
        after.iter().chain(before).filter_map(move |view| view.candidate(module, now))
    }

    /// Those of the [`Self::candidates`] that have a free core.
    pub fn with_free_core(
        &self,
        module: u64,
        random: usize,
        now: Instant,
    ) -> impl Iterator<Item = NodeCandidate> + '_ {
        let first = self.views.get(random % self.views.len().max(1));
        let first = first.map_or(NodeId(0), |view| view.node);
        let nodes = self.free.range(first..).chain(self.free.range(..first));
        nodes.filter_map(move |node| self.candidate(*node, module, now))
    }

    /// A node's last report, however old it is.
    pub fn last_report(&self, node: NodeId) -> Option<&ResourceReport> {
        self.get(node).map(|view| &view.reported).or_else(|| self.members.get(&node)?.as_deref())
    }

    /// The nodes that have reported, and then the other members.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let members = self.members.keys().copied();
        self.positions.keys().copied().chain(members.filter(|node| self.get(*node).is_none()))
    }

    /// The newest reports as rumors, at most `max` of them.
    pub fn freshest(&self, max: usize, now: Instant) -> Vec<ResourceRumor> {
        let mut fresh: Vec<_> = self.views.iter().map(|view| (view.measured_at, view)).collect();
        if fresh.len() > max {
            fresh.select_nth_unstable_by(max, |a, b| b.0.cmp(&a.0));
            fresh.truncate(max);
        }
        fresh.into_iter().filter_map(|(_, view)| view.to_rumor(now)).collect()
    }

    /// The ages of the reports, in ascending order.
    pub fn ages(&self, now: Instant) -> Vec<Duration> {
        let mut ages: Vec<_> = self.views.iter().map(|view| view.age(now)).collect();
        ages.sort_unstable();
        ages
    }

    pub fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    /// The number of calls in flight to all nodes.
    pub fn in_flight(&self) -> usize {
        self.views.iter().flat_map(|view| &view.in_flight).map(|calls| calls.claims.len()).sum()
    }

    fn get(&self, node: NodeId) -> Option<&NodeView> {
        self.positions.get(&node).map(|at| &self.views[*at])
    }

    /// Changes the view of a node, if there is one.
    fn update(&mut self, node: NodeId, change: impl FnOnce(&mut NodeView)) {
        let Some(view) = self.positions.get(&node).map(|at| &mut self.views[*at]) else { return };
        let was_free = has_free_core(&view.resources());
        change(view);
        match (was_free, has_free_core(&view.resources())) {
            (false, true) => _ = self.free.insert(node),
            (true, false) => _ = self.free.remove(&node),
            _ => {}
        }
    }

    /// Adds a view that accepts no calls, unless this incarnation has one.
    fn insert(&mut self, node: NodeId, incarnation: Incarnation, now: Instant) {
        if self.get(node).is_some_and(|view| view.incarnation == incarnation) {
            return;
        }
        self.remove(node);
        self.positions.insert(node, self.views.len());
        self.views.push(NodeView {
            node,
            incarnation,
            modules: Vec::new(),
            tags: [0; RUMOR_TAGS],
            reported: ResourceReport::default(),
            in_flight: None,
            measured_at: now,
            is_direct: false,
        });
    }
}

impl NodeView {
    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.measured_at)
    }

    fn has_direct_report(&self, now: Instant) -> bool {
        self.is_direct && self.age(now) < DIRECT_REPORT_PRECEDENCE
    }

    fn remove_in_flight(&mut self, ticket: Ticket) {
        if let Some(in_flight) = &mut self.in_flight
            && let Some(claim) = in_flight.claims.remove(&ticket)
        {
            in_flight.totals.replace(claim.into(), ClaimTotals::default());
        }
    }

    fn resources(&self) -> ResourceReport {
        let mut resources = self.reported;
        if let Some(in_flight) = &self.in_flight {
            in_flight.totals.add_to(&mut resources);
            let free = &mut resources.capacity.free_instance_permits;
            *free = free.saturating_sub(in_flight.totals.live);
        }
        resources
    }

    fn candidate(&self, module: u64, now: Instant) -> Option<NodeCandidate> {
        (self.reported.accepting && self.age(now) < MAX_REPORT_AGE).then(|| NodeCandidate {
            node: self.node,
            resources: self.resources(),
            has_module: self.tags.contains(&tag(module)) || self.modules.contains(&module),
        })
    }

    fn to_rumor(&self, now: Instant) -> Option<ResourceRumor> {
        let narrow = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
        let ResourceReport { capacity, accepting, workers, demand, memory_limit, .. } =
            self.reported;
        let age = Some(self.age(now)).filter(|age| *age < MAX_REPORT_AGE)?;
        let load = LoadRumor {
            node: u32::try_from(self.node.0).ok()?,
            incarnation: self.incarnation.0 as u32,
            age_ms: u16::try_from(age.as_millis()).ok()?,
            free_run_permits: narrow(capacity.free_run_permits),
            free_instance_permits: narrow(capacity.free_instance_permits),
            running: narrow(capacity.running),
            accepting,
            tags: self.tags,
        };
        Some(ResourceRumor {
            load,
            workers: narrow(workers),
            busy_cores: narrow(demand / CORE),
            memory_limit_mib: saturate(memory_limit.div_ceil(1 << 20)),
        })
    }
}

/// A 16-bit fingerprint of a module. It is never 0, which marks an unused entry.
fn tag(module: u64) -> u16 {
    ((module >> 48) as u16).max(1)
}

fn tags(modules: &[u64]) -> [u16; RUMOR_TAGS] {
    std::array::from_fn(|at| modules.get(at).map_or(0, |module| tag(*module)))
}
