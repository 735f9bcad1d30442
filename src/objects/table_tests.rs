//! Tests of the table of objects and of the placement of their replicas.

use std::collections::HashSet;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use faasm_types::id::{CallId, Incarnation, NodeId};
use faasm_util::zones::{Topology, ZoneId};
use faasm_wire::objects::{
    MissingReplicas, ObjectHolder, ObjectKey, ObjectOwner, ObjectRef, ObjectSession, ObjectUser,
};

use super::placement::ObjectPlacement;
use super::table::ObjectRole::{self, Cached, Creating, Replica, Stranded};
use super::table::{MAX_TOMBSTONES, ObjectEntry, ObjectTable};

const ROOT: CallId = CallId(7);
const TREE: ObjectOwner = ObjectOwner::Tree(ROOT);
const SESSION: ObjectOwner = ObjectOwner::Session(ObjectSession([1; 16]));

/// The data of an object is the role with which it was inserted.
type Table = ObjectTable<ObjectRole>;

fn at(seconds: u64) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    *START + Duration::from_secs(seconds)
}

fn node(id: u64) -> ObjectHolder {
    ObjectHolder { node: NodeId(id), incarnation: Incarnation(1) }
}

fn key(id: u128) -> ObjectKey {
    let object = ObjectRef { id, len: 1, origin: NodeId(1), incarnation: Incarnation(1) };
    ObjectKey { user: ObjectUser { name: "alice".to_owned(), created_ms: 1 }, object }
}

fn entry(owner: ObjectOwner, role: ObjectRole) -> ObjectEntry<ObjectRole> {
    ObjectEntry { data: role, owner, role, holders: vec![node(1), node(2)], last_used: at(0) }
}

/// A table with the object `key(0)`, and leases of ten seconds.
fn table(owner: ObjectOwner, role: ObjectRole) -> Table {
    let mut table = Table::new(Duration::from_secs(10));
    table.insert(&key(0), entry(owner, role));
    table
}

/// Returns the number of freed objects.
fn expire(table: &mut Table, seconds: u64, inactive: &[CallId]) -> usize {
    table.expire(at(seconds), &inactive.iter().copied().collect(), |_| true).len()
}

fn among(eligible: &[ObjectHolder]) -> ObjectPlacement {
    ObjectPlacement { eligible: eligible.to_vec(), ..ObjectPlacement::default() }
}

/// Nodes 1 to 3 are in one zone, and node 4 is in another.
fn two_zones(raised_replicas: Option<usize>) -> ObjectPlacement {
    let zones = (1..).map(NodeId).zip(["a", "a", "a", "b"].map(ZoneId::of)).collect();
    let topology = Topology { zones, raised_replicas, ..Topology::default() };
    ObjectPlacement { eligible: (1..=4).map(node).collect(), topology: topology.into() }
}

#[test]
fn a_session_ends_one_lease_after_its_last_renewal() {
    let mut table = table(SESSION, Replica);
    assert_eq!(expire(&mut table, 9, &[]), 0);
    table.renew(key(0).user, SESSION, at(9));
    assert_eq!(expire(&mut table, 18, &[]), 0);
    table.renew_all(at(100));
    table.insert(&key(1), ObjectEntry { last_used: at(105), ..entry(SESSION, Cached) });
    assert_eq!(expire(&mut table, 109, &[]), 0);
    assert_eq!(expire(&mut table, 110, &[]), 2, "a read should not renew the lease");
    assert!(table.was_released(&key(0)) && !table.was_released(&key(1)));
}

#[test]
fn a_tree_ends_after_two_consecutive_surveys_without_a_call_or_a_put() {
    let mut table = table(TREE, Replica);
    for inactive in [&[ROOT][..], &[], &[ROOT]] {
        assert_eq!(expire(&mut table, 1000, inactive), 0);
    }
    table.insert(&key(1), entry(TREE, Creating));
    assert_eq!(expire(&mut table, 1000, &[ROOT]), 0);
    assert_eq!(expire(&mut table, 1000, &[ROOT]), 2);
    assert!(table.trees().is_empty());
}

#[test]
fn only_the_same_user_reaches_an_object_and_its_removal_frees_it() {
    let mut table = table(SESSION, Replica);
    for (name, created_ms) in [("bob", 1), ("alice", 2)] {
        let forged = ObjectKey { user: ObjectUser { name: name.to_owned(), created_ms }, ..key(0) };
        assert!(table.touch(&forged, at(0)).is_none() && table.release(&forged).is_none());
        assert!(table.end_owner(&forged.user, SESSION).is_empty());
    }
    assert!(!table.was_released(&key(0)));
    assert_eq!(table.expire(at(0), &HashSet::new(), |_| false), [Replica]);
}

#[test]
fn a_late_transfer_does_not_restore_a_released_object_and_tombstones_are_bounded() {
    let mut table = table(TREE, Replica);
    assert_eq!([table.release(&key(0)), table.release(&key(0))], [Some(Replica), None]);
    assert!(table.insert(&key(0), entry(TREE, Replica)).is_none());
    for id in 1..=MAX_TOMBSTONES {
        table.release(&key(id as u128));
    }
    assert!(!table.was_released(&key(0)) && table.was_released(&key(1)));
}

#[test]
fn a_replica_replaces_a_cached_object_and_is_never_evicted() {
    let mut table = table(TREE, Cached);
    assert!(table.replica(&key(0)).is_none());
    for role in [Replica, Cached] {
        assert_eq!(table.insert(&key(0), entry(TREE, role)).unwrap().data, Replica);
    }
    assert_eq!(table.evict(&key(0)), None);
}

#[test]
fn a_replica_is_missing_when_a_holder_has_left_or_restarted() {
    let mut table = table(TREE, Replica);
    let restarted = ObjectHolder { incarnation: Incarnation(2), ..node(2) };
    let pending = |table: &Table, eligible: &[ObjectHolder]| table.census(&among(eligible)).pending;
    assert_eq!(pending(&table, &[node(1), node(2), node(3)]), []);
    assert_eq!(pending(&table, &[node(1)]), []);
    assert_eq!(pending(&table, &[node(1), node(3)]), [(NodeId(3), 1)]);
    assert_eq!(pending(&table, &[node(3), node(4)]), [(NodeId(3), 1), (NodeId(4), 1)]);
    assert_eq!(table.under_replicated(&among(&[node(1), restarted])), [key(0)]);
    table.replica(&key(0)).unwrap().add_holder(restarted);
    assert_eq!(pending(&table, &[node(1), restarted]), []);
}

#[test]
fn a_census_ignores_puts_in_progress_and_reports_rejected_replicas() {
    for (role, rejected) in [(Creating, 0), (Cached, 0), (Stranded, 1)] {
        let census = table(TREE, role).census(&among(&[node(1), node(3)]));
        assert_eq!(census, MissingReplicas { pending: Vec::new(), rejected });
    }
}

#[test]
fn readers_guess_the_holders_before_and_after_the_loss_of_the_origin() {
    let nodes: Vec<_> = (1..=5).map(node).collect();
    let mut seconds = HashSet::new();
    for object in (0..100).map(|id| key(id).object) {
        let second = among(&nodes).candidates(&object, &[node(1)])[0];
        assert_eq!(among(&nodes).likely_holders(&object), [NodeId(1), second.node]);
        let third = among(&nodes[1..]).candidates(&object, &[node(1), second])[0];
        assert_eq!(among(&nodes[1..]).likely_holders(&object), [second.node, third.node]);
        seconds.insert(second.node);
    }
    assert_eq!(seconds.len(), 4, "replicas should spread over all other nodes");
}

#[test]
fn an_object_needs_a_replica_in_a_second_zone() {
    let placement = two_zones(None);
    let same_zone = [node(1), node(2)];
    assert_eq!(placement.missing(&same_zone), 1);
    assert!(!placement.is_useful(&same_zone, &node(3)));
    assert_eq!(placement.missing(&[node(1), node(4)]), 0);
    for object in (0..20).map(|id| key(id).object) {
        assert_eq!(placement.likely_holders(&object), [NodeId(1), NodeId(4)]);
        assert!(placement.candidates(&object, &[])[..2].contains(&node(4)));
    }
}

#[test]
fn an_object_has_three_replicas_when_shards_have_five() {
    let placement = two_zones(Some(5));
    assert_eq!(placement.missing(&[node(1), node(4)]), 1);
    assert_eq!(placement.missing(&[node(1), node(2), node(4)]), 0);
}
