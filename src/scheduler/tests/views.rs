//! Which reports the view of the other nodes trusts.

use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::calls::CapacityReport;
use faasm_wire::calls::load::{LoadRumor, ResourceReport};

use crate::claim::ResourceClaim;
use crate::views::{DIRECT_REPORT_PRECEDENCE, MAX_REPORT_AGE, NodeViews};
use crate::{Ticket, legacy};

const INCARNATION: Incarnation = Incarnation(1);
const MODULE: u64 = 7 << 48;
const CLAIM: ResourceClaim = ResourceClaim { cpus: None, memory: 0 };

fn load(seq: u64, free_run_permits: u32) -> ResourceReport {
    let capacity = CapacityReport {
        free_run_permits,
        free_instance_permits: 100,
        ..CapacityReport::default()
    };
    ResourceReport { seq, capacity, accepting: true, ..ResourceReport::default() }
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
    views.candidates(MODULE, 0, now).map(|c| c.resources.capacity.free_run_permits).collect()
}

fn views() -> (NodeViews, Instant) {
    let mut views = NodeViews::default();
    views.set_connected(&[(NodeId(2), INCARNATION)]);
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
    views.record_sent(NodeId(2), Ticket(1), CLAIM);
    views.record_sent(NodeId(2), Ticket(2), CLAIM);
    views.record_sent(NodeId(2), Ticket(3), CLAIM);
    assert_eq!(free(&views, now), [0]);
    views.record_answered(NodeId(2), Ticket(1));
    views.record_answered(NodeId(2), Ticket(2));
    views.record_capacity(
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
    views.record_report(NodeId(2), INCARNATION, ResourceReport { capacity, ..load(1, 1) }, now);
    views.record_sent(NodeId(2), Ticket(1), CLAIM);
    assert_eq!(
        views.candidates(7, 0, now).map(|c| c.resources.capacity.running).max(),
        Some(u32::MAX)
    );
}

#[test]
fn silent_lost_and_unwilling_nodes_are_no_candidates() {
    let (mut views, now) = views();
    views.record_report(NodeId(2), INCARNATION, load(1, 2), now);
    assert!(free(&views, now + MAX_REPORT_AGE).is_empty());
    views.record_report(
        NodeId(2),
        INCARNATION,
        ResourceReport { accepting: false, ..load(2, 2) },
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
    views.set_connected(&[(NodeId(2), Incarnation(3))]);
    assert!(free(&views, now).is_empty(), "a report from an earlier incarnation must be discarded");
}

#[test]
fn the_youngest_rumor_counts_and_an_old_or_unknown_one_does_not() {
    let (mut views, now) = views();
    let now = now + Duration::from_secs(60);
    views.record_rumor(&legacy::rumor(rumor(500, 3), 1), now);
    views.record_rumor(&legacy::rumor(rumor(800, 4), 1), now);
    assert_eq!(free(&views, now), [3]);
    assert!(views.candidates(MODULE, 0, now).all(|c| c.has_module));
    views.record_rumor(&legacy::rumor(rumor(100, 5), 1), now);
    assert_eq!(free(&views, now), [5]);
    views.record_rumor(&legacy::rumor(LoadRumor { incarnation: 9, ..rumor(0, 6) }, 1), now);
    views.record_rumor(&legacy::rumor(LoadRumor { node: 3, ..rumor(0, 6) }, 1), now);
    assert_eq!(
        free(&views, now),
        [5],
        "rumors about another incarnation or a disconnected node must be ignored"
    );
    let (mut views, _) = self::views();
    views.record_rumor(&legacy::rumor(rumor(2_000, 5), 1), now);
    assert!(views.is_empty());
}

#[test]
fn a_direct_report_overrides_rumors() {
    let (mut views, now) = views();
    views.record_report(NodeId(2), INCARNATION, load(1, 0), now);
    views.record_rumor(&legacy::rumor(rumor(0, 999), 1), now + Duration::from_millis(900));
    assert_eq!(free(&views, now), [0]);
    // A false report counts for a while, and only until the node's own next report.
    let later = now + DIRECT_REPORT_PRECEDENCE;
    views.record_rumor(&legacy::rumor(rumor(0, 999), 1), later);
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
    let mut relayed: Vec<_> = relayed.into_iter().map(|r| (r.load.node, r.load.age_ms)).collect();
    relayed.sort_unstable();
    assert_eq!(relayed, [(7, 300), (8, 200), (9, 100)]);
}

#[test]
fn a_call_that_a_report_acknowledges_counts_once() {
    let (mut views, now) = views();
    views.record_report(NodeId(2), INCARNATION, load(1, 4), now);
    views.record_sent(NodeId(2), Ticket(1), CLAIM);
    views.record_sent(NodeId(2), Ticket(2), CLAIM);
    views.record_reply(NodeId(2), ResourceReport { acknowledged: 1, ..load(2, 3) }, now);
    assert_eq!(free(&views, now), [2]);
    views.record_answered(NodeId(2), Ticket(1));
    assert_eq!(free(&views, now), [2]);
}
