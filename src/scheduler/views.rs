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

use super::policy::NodeCandidate;
use crate::id::{Incarnation, NodeId};
use crate::wire::calls::RoomReport;
use crate::wire::load::{LoadRumor, NodeLoad, RUMOR_TAGS};

/// Older reports are ignored. A healthy node's load arrives several times per second.
pub const STALE: Duration = Duration::from_secs(2);
/// Rumors about a node are ignored for this long after its own report.
pub const FIRST_HAND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
struct NodeView {
    node: NodeId,
    incarnation: Incarnation,
    /// The sequence number of the node's last own report; 0 if it is known only from rumors.
    seq: u64,
    /// The node's total number of run permits; 0 if it is known only from rumors.
    slots: u32,
    accepting: bool,
    modules: Vec<u64>,
    tags: [u16; RUMOR_TAGS],
    /// The free capacity in the last report or reply.
    room: RoomReport,
    /// The number of calls sent to the node that it has not replied to.
    unanswered: u32,
    /// When `capacity` was measured.
    measured: Instant,
    /// When the node's last own report or reply arrived.
    heard: Option<Instant>,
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
    pub fn connected(&mut self, up: Vec<(NodeId, Incarnation)>) {
        debug_assert!(up.is_sorted_by_key(|(node, _)| *node), "the nodes must be sorted by id");
        if up != self.up {
            let is_up = |view: &NodeView| up.contains(&(view.node, view.incarnation));
            self.nodes.retain(is_up);
            self.up = up;
        }
    }

    /// Records a node's own report, unless a newer one has already arrived.
    pub fn report(&mut self, node: NodeId, incarnation: Incarnation, load: NodeLoad, now: Instant) {
        let view = self.entry(node, incarnation, now);
        if view.incarnation == incarnation && view.heard.is_some() && view.seq >= load.seq {
            return;
        }
        view.incarnation = incarnation;
        view.seq = load.seq;
        view.slots = load.slots;
        view.accepting = load.accepting;
        view.room = load.room;
        view.tags = tags(&load.modules);
        view.modules = load.modules;
        (view.measured, view.heard) = (now, Some(now));
    }

    /// Records a report that a third node relayed.
    pub fn rumor(&mut self, rumor: &LoadRumor, now: Instant) {
        let age = Duration::from_millis(rumor.age_ms.into());
        let node = NodeId(rumor.node.into());
        let known = self.up.binary_search_by_key(&node, |(node, _)| *node).ok();
        let known =
            known.and_then(|at| self.up.get(at)).filter(|(_, life)| rumor.is_of_life(*life));
        let (Some((_, incarnation)), true) = (known.copied(), age < STALE) else { return };
        let measured = now.checked_sub(age).unwrap_or(now);
        let is_new = self.position(node).is_err();
        let view = self.entry(node, incarnation, measured);
        let heard = view.heard.is_some_and(|at| now.saturating_duration_since(at) < FIRST_HAND);
        if heard || (measured <= view.measured && !is_new) {
            return;
        }
        view.measured = measured;
        view.accepting = rumor.accepting;
        view.room = rumor.room();
        if view.tags != rumor.tags {
            view.tags = rumor.tags;
            view.modules.clear();
        }
    }

    /// Records the capacity in a node's reply.
    pub fn reply(&mut self, node: NodeId, room: RoomReport, now: Instant) {
        if let Some(view) = self.get(node) {
            view.room = room;
            (view.measured, view.heard) = (now, Some(now));
        }
    }

    /// Counts a call as in flight to a node.
    pub fn sent(&mut self, node: NodeId) {
        if let Some(view) = self.get(node) {
            view.unanswered += 1;
        }
    }

    /// Records that a call is no longer in flight, whether or not the node admitted it.
    pub fn answered(&mut self, node: NodeId) {
        if let Some(view) = self.get(node) {
            view.unanswered = view.unanswered.saturating_sub(1);
        }
    }

    pub fn lost(&mut self, node: NodeId) {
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
        let views = after.iter().chain(before).filter(move |view| view.takes_calls(now));
        views.map(move |view| view.candidate(module))
    }

    /// A node's total number of run permits, if it has reported it.
    pub fn slots(&self, node: NodeId) -> Option<u32> {
        let at = self.position(node).ok()?;
        self.nodes.get(at).map(|view| view.slots).filter(|slots| *slots > 0)
    }

    /// Whether any node can start a call immediately.
    pub fn any_room(&self, now: Instant) -> bool {
        let roomy = |view: &NodeView| view.takes_calls(now) && view.candidate(0).has_room();
        self.nodes.iter().any(roomy)
    }

    /// The newest reports as rumors, at most `max` of them.
    pub fn freshest(&self, most: usize, now: Instant) -> Vec<LoadRumor> {
        let age = |view: &NodeView| now.saturating_duration_since(view.measured);
        let mut fresh: Vec<_> = self.nodes.iter().filter(|view| age(view) < STALE).collect();
        if fresh.len() > most {
            fresh.select_nth_unstable_by_key(most, |view| (age(view), view.node));
            fresh.truncate(most);
        }
        fresh.into_iter().filter_map(|view| view.to_rumor(age(view))).collect()
    }

    /// The ages of the reports, in ascending order.
    pub fn ages(&self, now: Instant) -> Vec<Duration> {
        let age = |view: &NodeView| now.saturating_duration_since(view.measured);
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
    #[cfg(test)]
    pub fn unanswered(&self) -> usize {
        self.nodes.iter().map(|view| view.unanswered as usize).sum()
    }

    fn position(&self, node: NodeId) -> Result<usize, usize> {
        self.nodes.binary_search_by_key(&node, |view| view.node)
    }

    fn get(&mut self, node: NodeId) -> Option<&mut NodeView> {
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
                slots: 0,
                accepting: false,
                modules: Vec::new(),
                tags: [0; RUMOR_TAGS],
                room: RoomReport::default(),
                unanswered: 0,
                measured: now,
                heard: None,
            };
            self.nodes.insert(at, view);
            at
        });
        &mut self.nodes[at]
    }
}

impl NodeView {
    fn takes_calls(&self, now: Instant) -> bool {
        self.accepting && now.saturating_duration_since(self.measured) < STALE
    }

    fn candidate(&self, module: u64) -> NodeCandidate {
        let room = RoomReport {
            free_slots: self.room.free_slots.saturating_sub(self.unanswered),
            free_places: self.room.free_places.saturating_sub(self.unanswered),
            running: self.room.running.saturating_add(self.unanswered),
            live: self.room.live.saturating_add(self.unanswered),
        };
        let has_module = self.modules.contains(&module) || self.tags.contains(&tag(module));
        NodeCandidate { node: self.node, room, has_module }
    }

    fn to_rumor(&self, age: Duration) -> Option<LoadRumor> {
        let clip = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
        Some(LoadRumor {
            node: u32::try_from(self.node.0).ok()?,
            incarnation: self.incarnation.0 as u32,
            age_ms: u16::try_from(age.as_millis()).ok()?,
            free_slots: clip(self.room.free_slots),
            free_places: clip(self.room.free_places),
            running: clip(self.room.running),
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

    const LIFE: Incarnation = Incarnation(1);
    const MODULE: u64 = 7 << 48;

    fn load(seq: u64, free_slots: u32) -> NodeLoad {
        let room = RoomReport { free_slots, free_places: 100, ..RoomReport::default() };
        NodeLoad { seq, room, accepting: true, modules: vec![MODULE], ..NodeLoad::default() }
    }

    fn rumor(age_ms: u16, free_slots: u16) -> LoadRumor {
        let tags = [7, 0, 0, 0];
        let (free_places, running, accepting) = (100, 0, true);
        LoadRumor {
            node: 2,
            incarnation: 1,
            age_ms,
            free_slots,
            free_places,
            running,
            accepting,
            tags,
        }
    }

    fn free(views: &NodeViews, now: Instant) -> Vec<u32> {
        views.candidates(MODULE, 0, now).map(|c| c.room.free_slots).collect()
    }

    fn views() -> (NodeViews, Instant) {
        let mut views = NodeViews::default();
        views.connected(vec![(NodeId(2), LIFE)]);
        (views, Instant::now())
    }

    #[test]
    fn an_older_report_does_not_replace_a_newer_one() {
        let (mut views, now) = views();
        views.report(NodeId(2), LIFE, load(5, 3), now);
        views.report(NodeId(2), LIFE, load(4, 8), now);
        assert_eq!(free(&views, now), [3]);
    }

    #[test]
    fn what_was_sent_and_not_answered_counts_as_taken() {
        let (mut views, now) = views();
        views.report(NodeId(2), LIFE, load(1, 2), now);
        views.sent(NodeId(2));
        views.sent(NodeId(2));
        views.sent(NodeId(2));
        assert_eq!(free(&views, now), [0]);
        views.answered(NodeId(2));
        views.answered(NodeId(2));
        views.reply(
            NodeId(2),
            RoomReport { free_slots: 4, free_places: 9, running: 1, live: 1 },
            now,
        );
        assert_eq!(free(&views, now), [3]);
    }

    #[test]
    fn a_node_that_says_it_runs_more_than_can_be_counted_is_counted_as_the_busiest() {
        let (mut views, now) = views();
        let room = RoomReport { free_slots: 1, free_places: 1, running: u32::MAX, live: u32::MAX };
        views.report(NodeId(2), LIFE, NodeLoad { room, ..load(1, 1) }, now);
        views.sent(NodeId(2));
        assert_eq!(views.candidates(7, 0, now).map(|c| c.room.running).max(), Some(u32::MAX));
    }

    #[test]
    fn silent_lost_and_unwilling_nodes_are_no_candidates() {
        let (mut views, now) = views();
        views.report(NodeId(2), LIFE, load(1, 2), now);
        assert!(free(&views, now + STALE).is_empty());
        views.report(NodeId(2), LIFE, NodeLoad { accepting: false, ..load(2, 2) }, now);
        assert!(free(&views, now).is_empty());
        views.report(NodeId(2), LIFE, load(3, 2), now);
        views.lost(NodeId(2));
        assert!(free(&views, now).is_empty());
    }

    #[test]
    fn a_restarted_node_is_believed_from_its_first_report() {
        let (mut views, now) = views();
        views.report(NodeId(2), LIFE, load(50, 0), now);
        views.report(NodeId(2), Incarnation(2), load(1, 8), now);
        assert_eq!(free(&views, now), [8]);
        views.connected(vec![(NodeId(2), Incarnation(3))]);
        assert!(
            free(&views, now).is_empty(),
            "a report from an earlier incarnation must be discarded"
        );
    }

    #[test]
    fn the_youngest_rumor_counts_and_an_old_or_unknown_one_does_not() {
        let (mut views, now) = views();
        let now = now + Duration::from_secs(60);
        views.rumor(&rumor(500, 3), now);
        views.rumor(&rumor(800, 4), now);
        assert_eq!(free(&views, now), [3]);
        assert!(views.candidates(MODULE, 0, now).all(|c| c.has_module));
        views.rumor(&rumor(100, 5), now);
        assert_eq!(free(&views, now), [5]);
        views.rumor(&LoadRumor { incarnation: 9, ..rumor(0, 6) }, now);
        views.rumor(&LoadRumor { node: 3, ..rumor(0, 6) }, now);
        assert_eq!(
            free(&views, now),
            [5],
            "rumors about another incarnation or a disconnected node must be ignored"
        );
        let (mut views, _) = self::views();
        views.rumor(&rumor(2_000, 5), now);
        assert!(views.is_empty());
    }

    #[test]
    fn nobody_is_believed_about_a_node_that_spoke_itself() {
        let (mut views, now) = views();
        views.report(NodeId(2), LIFE, load(1, 0), now);
        views.rumor(&rumor(0, 999), now + Duration::from_millis(900));
        assert_eq!(free(&views, now), [0]);
        // A false report counts for a while, and only until the node's own next report.
        let later = now + FIRST_HAND;
        views.rumor(&rumor(0, 999), later);
        assert_eq!(free(&views, later), [999]);
        views.report(NodeId(2), LIFE, load(2, 1), later);
        assert_eq!(free(&views, later), [1]);
    }

    #[test]
    fn what_is_passed_on_is_the_freshest_and_grows_older_on_the_way() {
        let mut views = NodeViews::default();
        let now = Instant::now();
        for node in 2..10 {
            let at = now + Duration::from_millis(100 * node);
            views.report(NodeId(node), LIFE, load(1, 1), at);
        }
        let told = views.freshest(3, now + Duration::from_millis(1_000));
        let mut told: Vec<_> = told.into_iter().map(|r| (r.node, r.age_ms)).collect();
        told.sort_unstable();
        assert_eq!(told, [(7, 300), (8, 200), (9, 100)]);
    }
}
