//! This node's view of the other nodes' load. It combines their reports and replies with the
//! reports that third nodes relay (rumors), and subtracts the calls in flight to them. It performs
//! no I/O; the time is passed in.
//!
//! A node's own report overrides rumors for [`DIRECT_REPORT_PRECEDENCE`]. A rumor is used only if
//! it is newer than the current view, is younger than [`MAX_REPORT_AGE`], and concerns the
//! incarnation to which this node is connected. A peer that misreports another node therefore
//! misleads this node only until it sends a call there, because the reply contains the real
//! capacity.

use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::calls::CapacityReport;
use faasm_wire::load::{LoadRumor, NodeLoad, RUMOR_TAGS};

use super::policy::NodeCandidate;

/// Older reports are ignored. A healthy node's load arrives several times per second.
pub const MAX_REPORT_AGE: Duration = Duration::from_secs(2);
/// Rumors about a node are ignored for this long after its own report.
pub const DIRECT_REPORT_PRECEDENCE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
struct NodeView {
    node: NodeId,
    incarnation: Incarnation,
    /// The sequence number of the node's last own report; 0 if it is known only from rumors.
    seq: u64,
    /// The node's total number of run permits; 0 if it is known only from rumors.
    run_permits: u32,
    accepting: bool,
    modules: Vec<u64>,
    tags: [u16; RUMOR_TAGS],
    /// The free capacity in the last report or reply.
    capacity: CapacityReport,
    /// The number of calls sent to the node that it has not replied to.
    in_flight: u32,
    /// When `capacity` was measured.
    measured_at: Instant,
    /// When the node's last own report or reply arrived.
    reported_at: Option<Instant>,
}

/// The load of all other nodes.
#[derive(Debug, Clone, Default)]
pub struct NodeViews {
    /// Sorted by node id.
    nodes: Vec<NodeView>,
    /// The connected nodes, sorted by node id.
    up: Vec<(NodeId, Incarnation)>,
}

impl NodeViews {
    /// Sets the connected nodes, and forgets all other nodes and earlier incarnations.
    pub fn set_connected(&mut self, up: Vec<(NodeId, Incarnation)>) {
        debug_assert!(up.is_sorted_by_key(|(node, _)| *node), "the nodes must be sorted by id");
        if up != self.up {
            let is_up = |view: &NodeView| up.contains(&(view.node, view.incarnation));
            self.nodes.retain(is_up);
            self.up = up;
        }
    }

    /// Records a node's own report, unless a newer one has already arrived.
    pub fn record_report(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        load: NodeLoad,
        now: Instant,
    ) {
        let view = self.entry(node, incarnation, now);
        if view.incarnation == incarnation && view.reported_at.is_some() && view.seq >= load.seq {
            return;
        }
        view.incarnation = incarnation;
        view.seq = load.seq;
        view.run_permits = load.run_permits;
        view.accepting = load.accepting;
        view.capacity = load.capacity;
        view.tags = tags(&load.modules);
        view.modules = load.modules;
        (view.measured_at, view.reported_at) = (now, Some(now));
    }

    /// Records a report that a third node relayed.
    pub fn record_rumor(&mut self, rumor: &LoadRumor, now: Instant) {
        let age = Duration::from_millis(rumor.age_ms.into());
        let node = NodeId(rumor.node.into());
        let Ok(at) = self.up.binary_search_by_key(&node, |(node, _)| *node) else { return };
        let (_, incarnation) = self.up[at];
        if !rumor.matches_incarnation(incarnation) || age >= MAX_REPORT_AGE {
            return;
        }
        let measured = now.checked_sub(age).unwrap_or(now);
        let is_new = self.position(node).is_err();
        let view = self.entry(node, incarnation, measured);
        let is_recent = |at| now.saturating_duration_since(at) < DIRECT_REPORT_PRECEDENCE;
        let has_direct_report = view.reported_at.is_some_and(is_recent);
        if has_direct_report || (measured <= view.measured_at && !is_new) {
            return;
        }
        view.measured_at = measured;
        view.accepting = rumor.accepting;
        view.capacity = rumor.capacity();
        if view.tags != rumor.tags {
            view.tags = rumor.tags;
            view.modules.clear();
        }
    }

    /// Records the capacity in a node's reply.
    pub fn record_reply(&mut self, node: NodeId, capacity: CapacityReport, now: Instant) {
        if let Some(view) = self.get_mut(node) {
            view.capacity = capacity;
            (view.measured_at, view.reported_at) = (now, Some(now));
        }
    }

    /// Counts a call as in flight to a node.
    pub fn record_sent(&mut self, node: NodeId) {
        if let Some(view) = self.get_mut(node) {
            view.in_flight += 1;
        }
    }

    /// Records that a call is no longer in flight, whether or not the node admitted it.
    pub fn record_completed(&mut self, node: NodeId) {
        if let Some(view) = self.get_mut(node) {
            view.in_flight = view.in_flight.saturating_sub(1);
        }
    }

    pub fn remove(&mut self, node: NodeId) {
        if let Ok(at) = self.position(node) {
            self.nodes.remove(at);
        }
    }

    /// The nodes that accept calls, as candidates for a call of `module`, starting at index `first`
    /// and wrapping around.
    pub fn candidates(
        &self,
        module: u64,
        first: usize,
        now: Instant,
    ) -> impl Iterator<Item = NodeCandidate> + '_ {
        let (before, after) = self.nodes.split_at(first.min(self.nodes.len()));
        let views = after.iter().chain(before).filter(move |view| view.accepts_calls(now));
        views.map(move |view| view.candidate(module))
    }

    /// A node's total number of run permits, if it has reported it.
    pub fn run_permits(&self, node: NodeId) -> Option<u32> {
        let at = self.position(node).ok()?;
        self.nodes.get(at).map(|view| view.run_permits).filter(|run_permits| *run_permits > 0)
    }

    /// Whether any node can start a call immediately.
    pub fn any_has_capacity(&self, now: Instant) -> bool {
        let has_capacity =
            |view: &NodeView| view.accepts_calls(now) && view.candidate(0).has_capacity();
        self.nodes.iter().any(has_capacity)
    }

    /// The newest reports as rumors, at most `max` of them.
    pub fn freshest(&self, max: usize, now: Instant) -> Vec<LoadRumor> {
        let age = |view: &NodeView| now.saturating_duration_since(view.measured_at);
        let mut fresh: Vec<_> =
            self.nodes.iter().filter(|view| age(view) < MAX_REPORT_AGE).collect();
        if fresh.len() > max {
            fresh.select_nth_unstable_by_key(max, |view| (age(view), view.node));
            fresh.truncate(max);
        }
        fresh.into_iter().filter_map(|view| view.to_rumor(age(view))).collect()
    }

    /// The ages of the reports, in ascending order.
    pub fn ages(&self, now: Instant) -> Vec<Duration> {
        let age = |view: &NodeView| now.saturating_duration_since(view.measured_at);
        let mut ages: Vec<_> = self.nodes.iter().map(age).collect();
        ages.sort_unstable();
        ages
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The number of calls in flight to all nodes.
    pub fn in_flight(&self) -> usize {
        self.nodes.iter().map(|view| view.in_flight as usize).sum()
    }

    fn position(&self, node: NodeId) -> Result<usize, usize> {
        self.nodes.binary_search_by_key(&node, |view| view.node)
    }

    fn get_mut(&mut self, node: NodeId) -> Option<&mut NodeView> {
        let at = self.position(node).ok()?;
        self.nodes.get_mut(at)
    }

    /// Returns the view of a node, inserting one that accepts no calls if there is none.
    fn entry(&mut self, node: NodeId, incarnation: Incarnation, now: Instant) -> &mut NodeView {
        let at = self.position(node).unwrap_or_else(|at| {
            let view = NodeView {
                node,
                incarnation,
                seq: 0,
                run_permits: 0,
                accepting: false,
                modules: Vec::new(),
                tags: [0; RUMOR_TAGS],
                capacity: CapacityReport::default(),
                in_flight: 0,
                measured_at: now,
                reported_at: None,
            };
            self.nodes.insert(at, view);
            at
        });
        &mut self.nodes[at]
    }
}

impl NodeView {
    fn accepts_calls(&self, now: Instant) -> bool {
        self.accepting && now.saturating_duration_since(self.measured_at) < MAX_REPORT_AGE
    }

    fn candidate(&self, module: u64) -> NodeCandidate {
        let (reported, in_flight) = (self.capacity, self.in_flight);
        let capacity = CapacityReport {
            free_run_permits: reported.free_run_permits.saturating_sub(in_flight),
            free_instance_permits: reported.free_instance_permits.saturating_sub(in_flight),
            running: reported.running.saturating_add(in_flight),
            live: reported.live.saturating_add(in_flight),
        };
        let has_module = self.modules.contains(&module) || self.tags.contains(&tag(module));
        NodeCandidate { node: self.node, capacity, has_module }
    }

    fn to_rumor(&self, age: Duration) -> Option<LoadRumor> {
        let saturate = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
        Some(LoadRumor {
            node: u32::try_from(self.node.0).ok()?,
            incarnation: self.incarnation.0 as u32,
            age_ms: u16::try_from(age.as_millis()).ok()?,
            free_run_permits: saturate(self.capacity.free_run_permits),
            free_instance_permits: saturate(self.capacity.free_instance_permits),
            running: saturate(self.capacity.running),
            accepting: self.accepting,
            tags: self.tags,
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

#[cfg(test)]
mod tests {
    use super::*;

    const INCARNATION: Incarnation = Incarnation(1);
    const MODULE: u64 = 7 << 48;

    fn load(seq: u64, free_run_permits: u32) -> NodeLoad {
        let capacity = CapacityReport {
            free_run_permits,
            free_instance_permits: 100,
            ..CapacityReport::default()
        };
        NodeLoad { seq, capacity, accepting: true, modules: vec![MODULE], ..NodeLoad::default() }
    }

    fn rumor(age_ms: u16, free_run_permits: u16) -> LoadRumor {
        let tags = [7, 0, 0, 0];
        let (free_instance_permits, running, accepting) = (100, 0, true);
        LoadRumor {
            node: 2,
            incarnation: 1,
            age_ms,
            free_run_permits,
            free_instance_permits,
            running,
            accepting,
            tags,
        }
    }

    fn free(views: &NodeViews, now: Instant) -> Vec<u32> {
        views.candidates(MODULE, 0, now).map(|c| c.capacity.free_run_permits).collect()
    }

    fn views() -> (NodeViews, Instant) {
        let mut views = NodeViews::default();
        views.set_connected(vec![(NodeId(2), INCARNATION)]);
        (views, Instant::now())
    }

    #[test]
    fn an_older_report_does_not_replace_a_newer_one() {
        let (mut views, now) = views();
        views.record_report(NodeId(2), INCARNATION, load(5, 3), now);
        views.record_report(NodeId(2), INCARNATION, load(4, 8), now);
        assert_eq!(free(&views, now), [3]);
    }

    #[test]
    fn what_was_sent_and_not_answered_counts_as_taken() {
        let (mut views, now) = views();
        views.record_report(NodeId(2), INCARNATION, load(1, 2), now);
        views.record_sent(NodeId(2));
        views.record_sent(NodeId(2));
        views.record_sent(NodeId(2));
        assert_eq!(free(&views, now), [0]);
        views.record_completed(NodeId(2));
        views.record_completed(NodeId(2));
        views.record_reply(
            NodeId(2),
            CapacityReport { free_run_permits: 4, free_instance_permits: 9, running: 1, live: 1 },
            now,
        );
        assert_eq!(free(&views, now), [3]);
    }

    #[test]
    fn reported_counts_saturate_instead_of_overflowing() {
        let (mut views, now) = views();
        let capacity = CapacityReport {
            free_run_permits: 1,
            free_instance_permits: 1,
            running: u32::MAX,
            live: u32::MAX,
        };
        views.record_report(NodeId(2), INCARNATION, NodeLoad { capacity, ..load(1, 1) }, now);
        views.record_sent(NodeId(2));
        assert_eq!(views.candidates(7, 0, now).map(|c| c.capacity.running).max(), Some(u32::MAX));
    }

    #[test]
    fn silent_lost_and_unwilling_nodes_are_no_candidates() {
        let (mut views, now) = views();
        views.record_report(NodeId(2), INCARNATION, load(1, 2), now);
        assert!(free(&views, now + MAX_REPORT_AGE).is_empty());
        views.record_report(
            NodeId(2),
            INCARNATION,
            NodeLoad { accepting: false, ..load(2, 2) },
            now,
        );
        assert!(free(&views, now).is_empty());
        views.record_report(NodeId(2), INCARNATION, load(3, 2), now);
        views.remove(NodeId(2));
        assert!(free(&views, now).is_empty());
    }

    #[test]
    fn a_restarted_node_is_believed_from_its_first_report() {
        let (mut views, now) = views();
        views.record_report(NodeId(2), INCARNATION, load(50, 0), now);
        views.record_report(NodeId(2), Incarnation(2), load(1, 8), now);
        assert_eq!(free(&views, now), [8]);
        views.set_connected(vec![(NodeId(2), Incarnation(3))]);
        assert!(
            free(&views, now).is_empty(),
            "a report from an earlier incarnation must be discarded"
        );
    }

    #[test]
    fn the_youngest_rumor_counts_and_an_old_or_unknown_one_does_not() {
        let (mut views, now) = views();
        let now = now + Duration::from_secs(60);
        views.record_rumor(&rumor(500, 3), now);
        views.record_rumor(&rumor(800, 4), now);
        assert_eq!(free(&views, now), [3]);
        assert!(views.candidates(MODULE, 0, now).all(|c| c.has_module));
        views.record_rumor(&rumor(100, 5), now);
        assert_eq!(free(&views, now), [5]);
        views.record_rumor(&LoadRumor { incarnation: 9, ..rumor(0, 6) }, now);
        views.record_rumor(&LoadRumor { node: 3, ..rumor(0, 6) }, now);
        assert_eq!(
            free(&views, now),
            [5],
            "rumors about another incarnation or a disconnected node must be ignored"
        );
        let (mut views, _) = self::views();
        views.record_rumor(&rumor(2_000, 5), now);
        assert!(views.is_empty());
    }

    #[test]
    fn a_direct_report_overrides_rumors() {
        let (mut views, now) = views();
        views.record_report(NodeId(2), INCARNATION, load(1, 0), now);
        views.record_rumor(&rumor(0, 999), now + Duration::from_millis(900));
        assert_eq!(free(&views, now), [0]);
        // A false report counts for a while, and only until the node's own next report.
        let later = now + DIRECT_REPORT_PRECEDENCE;
        views.record_rumor(&rumor(0, 999), later);
        assert_eq!(free(&views, later), [999]);
        views.record_report(NodeId(2), INCARNATION, load(2, 1), later);
        assert_eq!(free(&views, later), [1]);
    }

    #[test]
    fn the_freshest_reports_are_relayed_with_their_age() {
        let mut views = NodeViews::default();
        let now = Instant::now();
        for node in 2..10 {
            let at = now + Duration::from_millis(100 * node);
            views.record_report(NodeId(node), INCARNATION, load(1, 1), at);
        }
        let relayed = views.freshest(3, now + Duration::from_millis(1_000));
        let mut relayed: Vec<_> = relayed.into_iter().map(|r| (r.node, r.age_ms)).collect();
        relayed.sort_unstable();
        assert_eq!(relayed, [(7, 300), (8, 200), (9, 100)]);
    }
}
