use faasm_wire::consensus::members::{ClusterMember, TokenHash};
use faasm_wire::state::shards::{ShardChange, ShardCommand, ShardStep};
use raft::eraftpb::Entry;

use super::*;
use crate::raft::bootstrap::initial_log;

const LEARNER: NodeId = NodeId(4);

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// Writes the log of a cluster with three voters and a draining learner. Shard 0 is on the voters.
/// The last entry, which creates shard 1 on the learner and n1, is not known to be committed.
fn write_log(dir: &Path) {
    let member = |node: NodeId| ClusterMember {
        node,
        quic: format!("127.0.0.1:710{}", node.0),
        http: format!("127.0.0.1:700{}", node.0),
        keys: Vec::new(),
        draining: node == LEARNER,
    };
    let members = nodes(&[1, 2, 3, 4]).into_iter().map(member).collect();
    let create = |shard, targets: &[u64]| {
        let step = ShardStep::Create { targets: nodes(targets) };
        let changes = vec![ShardChange { shard: ShardId(shard), expected_revision: 0, step }];
        ConsensusCommand::Shards(Box::new(ShardCommand { changes }))
    };
    let (node, incarnation) = (NodeId(1), Incarnation(1));
    let bootstrap = MemberCommand::Bootstrap { members, ca: None, admin: None, now_ms: 1 };
    let commands = [
        ConsensusCommand::Member(bootstrap),
        ConsensusCommand::OpenSession { node, incarnation, http: "h".into(), key: None, log_id: 1 },
        create(0, &[1, 2, 3]),
        create(1, &[1, 4]),
    ];
    let entries = (2..).zip(commands).map(|(index, command)| {
        let id = RequestId { node, incarnation, number: index };
        let data = encode_entry(&LogProposal { id, command }).into();
        Entry { index, term: 2, data, ..Entry::default() }
    });
    let hard_state = Some(HardState { term: 2, commit: 4, ..HardState::default() });
    let append = DiskWrite::Append { hard_state, entries: entries.collect(), sync: true };
    let (mut disk, _) = EngineDisk::open(dir).unwrap();
    let (_, bootstrap) = initial_log(GroupConfig::new(nodes(&[1, 2, 3]), vec![LEARNER]));
    disk.perform_write(&bootstrap, true).unwrap();
    disk.perform_write(&append, true).unwrap();
}

#[test]
fn a_draining_learner_becomes_the_only_member_and_the_primary_of_every_shard() {
    let dir = tempfile::tempdir().unwrap();
    write_log(dir.path());
    let log = OfflineLog::open(dir.path(), LEARNER).unwrap();
    assert_eq!((log.last_index(), log.unconfirmed_entries(), log.is_sole_member()), (5, 1, false));
    let hash = TokenHash::of("new");
    let token = UserToken { hash, label: String::new(), created_ms: 2, expires_ms: 0 };
    let shard_epochs = BTreeMap::from([(ShardId(1), 7)]);
    let state = log.prepare(RecoveryInput { shard_epochs, admin_token: Some(token) }).unwrap();
    log.commit(&state).unwrap();

    let log = OfflineLog::open(dir.path(), LEARNER).unwrap();
    assert!(log.is_sole_member() && log.last_index() > INDEX_GAP);
    assert!(log.members().was_removed(NodeId(1)) && !log.members().get(LEARNER).unwrap().draining);
    assert_eq!(log.machine.sessions().count(), 0);
    assert!(log.users().authenticate(hash, 3).is_some());
    for (_, shard) in log.shards().iter() {
        assert_eq!(
            (shard.owner, &shard.in_sync, &shard.targets),
            (LEARNER, &nodes(&[4]), &nodes(&[4]))
        );
    }
    assert_eq!(log.shards().get(ShardId(1)).unwrap().epoch, 8, "the log's epoch is superseded");
}

#[test]
fn nothing_changes_until_the_commit() {
    let dir = tempfile::tempdir().unwrap();
    write_log(dir.path());
    let log = OfflineLog::open(dir.path(), NodeId(2)).unwrap();
    log.prepare(RecoveryInput::default()).unwrap();
    drop(log);
    let log = OfflineLog::open(dir.path(), NodeId(2)).unwrap();
    assert_eq!((log.last_index(), log.members().all().len()), (5, 4));
}

#[test]
fn a_node_without_the_clusters_state_cannot_recover() {
    let dir = tempfile::tempdir().unwrap();
    let result = OfflineLog::open(dir.path(), NodeId(2));
    assert!(matches!(result, Err(RaftRecoveryError::Empty(NodeId(2)))));
}
