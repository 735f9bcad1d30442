use faasm_types::id::Incarnation;
use faasm_wire::consensus::members::{ClusterMember, MemberCommand};
use faasm_wire::consensus::{ConsensusCommand, LogProposal, RequestId};
use faasm_wire::protocol::{PROTOCOL_0_4, ProtocolCommand, ProtocolRange};
use faasm_wire::state::shards::{ShardChange, ShardCommand, ShardId, ShardStep};

use super::*;
use crate::entry::encode_entry;

fn cluster(nodes: u64, version: u16) -> StateMachine {
    let member = |id| ClusterMember {
        node: NodeId(id),
        quic: format!("quic-{id}"),
        http: format!("http-{id}"),
        keys: vec![],
        draining: false,
    };
    let members = (1..=nodes).map(member).collect();
    let bootstrap = MemberCommand::Bootstrap { members, ca: None, admin: None, now_ms: 0 };
    let range = ProtocolRange { min: PROTOCOL_0_4, max: PROTOCOL_0_5 };
    let announce = ProtocolCommand::Announce { range, release: String::new(), initial: version };
    let mut machine = StateMachine::default();
    propose(&mut machine, 1, ConsensusCommand::Member(bootstrap));
    propose(&mut machine, 1, ConsensusCommand::Protocol(Box::new(announce)));
    machine
}

fn propose(machine: &mut StateMachine, node: u64, command: ConsensusCommand) -> CommandResponse {
    let index = machine.applied() + 1;
    let id = RequestId { node: NodeId(node), incarnation: Incarnation(1), number: index };
    machine.apply(index, &encode_entry(&LogProposal { id, command })).unwrap().response
}

fn report(machine: &mut StateMachine, node: u64, zone: &str) -> CommandResponse {
    let command = PlacementCommand::Report { zone: Some(zone.to_owned()), nearly_full: true };
    propose(machine, node, ConsensusCommand::Placement(Box::new(command)))
}

fn set_replicas(machine: &mut StateMachine, count: u8) -> CommandResponse {
    let command = PlacementCommand::SetReplicas { count };
    propose(machine, 1, ConsensusCommand::Placement(Box::new(command)))
}

#[track_caller]
fn assert_rejected(response: CommandResponse, expected: &str) {
    let CommandResponse::Rejected(reason) = response else { panic!("{response:?}") };
    assert!(reason.contains(expected), "{reason}");
}

#[test]
fn the_table_stays_out_of_snapshots_until_the_upgrade_is_finalized() {
    let mut machine = cluster(5, PROTOCOL_0_4);
    assert_rejected(report(&mut machine, 2, "a"), "faasm upgrade finalize");
    assert_rejected(set_replicas(&mut machine, 5), "faasm upgrade finalize");
    assert_eq!(machine.placement.to_section(), None);
    assert!(!machine.awaits_report(NodeId(2)));
}

#[test]
fn reports_and_the_replica_count_survive_a_snapshot() {
    let mut machine = cluster(5, PROTOCOL_0_5);
    assert!(machine.awaits_report(NodeId(2)));
    assert_eq!(report(&mut machine, 2, "a"), CommandResponse::Done);
    assert_eq!(set_replicas(&mut machine, 5), CommandResponse::Done);
    let restored = StateMachine::restore(&machine.snapshot()).unwrap();
    assert!(!restored.awaits_report(NodeId(2)));
    assert_eq!(restored.placement.zone(NodeId(2)), Some("a"));
    assert!(restored.placement.is_nearly_full(NodeId(2)));
    assert_eq!(restored.placement.replicas(), 5);
}

#[test]
fn invalid_commands_change_nothing() {
    let mut machine = cluster(4, PROTOCOL_0_5);
    assert_rejected(report(&mut machine, 2, "rack 1"), "a zone name must be");
    assert_rejected(report(&mut machine, 9, "a"), "n9 is not a member");
    assert_rejected(set_replicas(&mut machine, 4), "must be 3 or 5");
    assert_rejected(set_replicas(&mut machine, 5), "has 4 such nodes");
    assert_eq!(*machine.placement, PlacementTable::default());
    assert_eq!(set_replicas(&mut cluster(1, PROTOCOL_0_5), 3), CommandResponse::Done);
}

#[test]
fn a_removed_node_loses_its_zone() {
    let mut machine = cluster(3, PROTOCOL_0_5);
    report(&mut machine, 2, "a");
    let remove = ConsensusCommand::Member(MemberCommand::Remove { node: NodeId(2) });
    assert_eq!(propose(&mut machine, 1, remove), CommandResponse::Done);
    assert_eq!(machine.placement.node(NodeId(2)), None);
}

#[test]
fn a_shard_can_have_five_targets_only_after_the_raise() {
    let mut machine = cluster(5, PROTOCOL_0_5);
    let step = ShardStep::Create { targets: (1..=5).map(NodeId).collect() };
    let changes = vec![ShardChange { shard: ShardId(0), expected_revision: 0, step }];
    let create = ConsensusCommand::Shards(Box::new(ShardCommand { changes }));
    assert_rejected(propose(&mut machine, 1, create.clone()), "must have 1 to 3 replicas");
    set_replicas(&mut machine, 5);
    assert_eq!(propose(&mut machine, 1, create), CommandResponse::Done);
}
