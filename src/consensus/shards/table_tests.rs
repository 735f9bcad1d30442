use faasm_wire::consensus::members::{ClusterMember, MemberCommand};

use super::*;

fn n(id: u64) -> NodeId {
    NodeId(id)
}

fn ids(all: &[u64]) -> Vec<NodeId> {
    all.iter().copied().map(NodeId).collect()
}

/// Nodes 1 to 5, of which those in `down` have no session.
struct ShardsFixture {
    members: MemberTable,
    down: Vec<NodeId>,
    shards: ShardTable,
}

const ONE: ShardId = ShardId(1);

impl ShardsFixture {
    fn new() -> Self {
        let member = |id| ClusterMember {
            node: n(id),
            quic: format!("quic-{id}"),
            http: format!("http-{id}"),
            keys: vec![],
            draining: false,
        };
        let mut members = MemberTable::default();
        members.apply(MemberCommand::Bootstrap {
            members: (1..=5).map(member).collect(),
            ca: None,
            admin: None,
            now_ms: 0,
        });
        Self { members, down: vec![], shards: ShardTable::default() }
    }

    fn created() -> Self {
        let mut cluster = Self::new();
        cluster.apply(1, ShardStep::Create { targets: ids(&[1, 2, 3]) }).unwrap();
        cluster
    }

    fn shard(&self) -> ShardEntry {
        ShardEntry::clone(self.shards.get(ONE).unwrap())
    }

    fn apply(&mut self, proposer: u64, step: ShardStep) -> Result<(), ShardChangeError> {
        let revision = self.shards.get(ONE).map_or(0, |shard| shard.revision);
        self.apply_at_revision(revision, proposer, step)
    }

    fn apply_at_revision(
        &mut self,
        revision: u64,
        proposer: u64,
        step: ShardStep,
    ) -> Result<(), ShardChangeError> {
        let live = |node| !self.down.contains(&node);
        let context = ShardChangeContext {
            members: &self.members,
            live: &live,
            proposer: n(proposer),
            replicas: 3,
        };
        self.shards
            .apply_change(&ShardChange { shard: ONE, expected_revision: revision, step }, context)
    }

    fn remove(&mut self, node: u64) {
        self.members.apply(MemberCommand::Remove { node: n(node) });
        let live = |node| !self.down.contains(&node);
        let context =
            ShardChangeContext { members: &self.members, live: &live, proposer: n(1), replicas: 3 };
        self.shards.remove(n(node), context);
    }
}

#[test]
fn a_shard_is_created_once_with_all_replicas_in_sync() {
    let mut cluster = ShardsFixture::created();
    let targets = ids(&[1, 2, 3]);
    let shard =
        ShardEntry { epoch: 1, revision: 1, owner: n(1), in_sync: targets.clone(), targets };
    assert_eq!(cluster.shard(), shard);
    assert!(cluster.apply(1, ShardStep::Create { targets: ids(&[4]) }).is_err());
    assert!(cluster.apply_at_revision(0, 1, ShardStep::Create { targets: ids(&[4]) }).is_err());
    assert_eq!(cluster.shard(), shard);
}

#[test]
fn a_change_made_from_an_older_state_is_rejected() {
    let mut cluster = ShardsFixture::created();
    cluster.apply(4, ShardStep::SetTargets { targets: ids(&[1, 2, 4]) }).unwrap();
    assert_eq!(cluster.shard().revision, 2);
    let aim = ShardStep::SetTargets { targets: ids(&[1, 2, 5]) };
    assert!(cluster.apply_at_revision(1, 4, aim).unwrap_err().to_string().contains("revision 2"));
    assert_eq!(cluster.shard().targets, ids(&[1, 2, 4]));
}

#[test]
fn targets_must_be_distinct_members() {
    let mut cluster = ShardsFixture::created();
    for bad in [&[][..], &[1, 1], &[1, 9], &[1, 2, 3, 4]] {
        assert!(cluster.apply(1, ShardStep::SetTargets { targets: ids(bad) }).is_err(), "{bad:?}");
    }
}

#[test]
fn promotion_needs_a_handover_or_an_ended_session() {
    let mut cluster = ShardsFixture::created();
    let promote = |id| ShardStep::Promote { owner: n(id) };
    assert!(cluster.apply(2, promote(2)).unwrap_err().to_string().contains("is live"));
    assert!(cluster.apply(1, promote(4)).unwrap_err().to_string().contains("not in sync"));
    cluster.apply(1, promote(2)).unwrap();
    assert_eq!((cluster.shard().owner, cluster.shard().epoch), (n(2), 2));
    cluster.down = ids(&[2, 3]);
    assert!(cluster.apply(1, promote(3)).unwrap_err().to_string().contains("no live session"));
    cluster.apply(1, promote(1)).unwrap();
    assert_eq!((cluster.shard().owner, cluster.shard().epoch), (n(1), 3));
}

#[test]
fn only_the_primary_admits_a_target() {
    let mut cluster = ShardsFixture::created();
    let admit = |id| ShardStep::Admit { node: n(id) };
    assert!(cluster.apply(1, admit(4)).unwrap_err().to_string().contains("not a target"));
    cluster.apply(5, ShardStep::SetTargets { targets: ids(&[1, 2, 4]) }).unwrap();
    assert!(cluster.apply(4, admit(4)).unwrap_err().to_string().contains("only the primary"));
    assert!(cluster.apply(1, admit(2)).unwrap_err().to_string().contains("already"));
    cluster.apply(1, admit(4)).unwrap();
    assert_eq!(cluster.shard().in_sync, ids(&[1, 2, 3, 4]));
    cluster.apply(5, ShardStep::Drop { node: n(3) }).unwrap();
    assert_eq!(cluster.shard().in_sync, ids(&[1, 2, 4]));
}

#[test]
fn a_needed_replica_cannot_be_dropped() {
    let mut cluster = ShardsFixture::created();
    let drop = |id| ShardStep::Drop { node: n(id) };
    assert!(cluster.apply(2, drop(1)).unwrap_err().to_string().contains("is the primary"));
    assert!(
        cluster.apply(2, drop(3)).unwrap_err().to_string().contains("live target"),
        "the leader may not"
    );
    cluster.apply(1, drop(3)).unwrap();
    cluster.down = ids(&[2]);
    assert!(cluster.apply(5, drop(2)).unwrap_err().to_string().contains("quorum of 2"));
    assert!(cluster.apply(1, drop(2)).unwrap_err().to_string().contains("quorum of 2"));
    assert_eq!(cluster.shard().in_sync, ids(&[1, 2]));
}

#[test]
fn a_node_that_leaves_the_cluster_leaves_every_shard() {
    let mut cluster = ShardsFixture::created();
    cluster.down = ids(&[2]);
    cluster.remove(1);
    let shard = cluster.shard();
    assert_eq!((shard.owner, shard.epoch), (n(3), 2), "2 has no session");
    assert_eq!((shard.in_sync, shard.targets), (ids(&[2, 3]), ids(&[2, 3])));
    cluster.remove(3);
    cluster.remove(2);
    let shard = cluster.shard();
    assert_eq!((shard.owner, shard.epoch), (n(4), 4), "recreated empty, with a higher epoch");
    assert_eq!((shard.in_sync, shard.targets), (ids(&[4]), ids(&[4])));
}

#[test]
fn a_snapshot_restores_the_table_unless_it_is_corrupt() {
    let cluster = ShardsFixture::created();
    assert_eq!(ShardTable::restore(cluster.shards.snapshot()).unwrap(), cluster.shards);
    let bad = vec![(ShardId(SHARDS), cluster.shard())];
    assert!(ShardTable::restore(bad).is_err());
    let bad = vec![(ONE, ShardEntry { owner: n(4), ..cluster.shard() })];
    assert!(ShardTable::restore(bad).is_err());
}

#[test]
fn changed_shards_are_reported() {
    let mut cluster = ShardsFixture::new();
    let before = cluster.shards.clone();
    cluster.apply(1, ShardStep::Create { targets: ids(&[1]) }).unwrap();
    assert_eq!(cluster.shards.changed_since(&before), [ONE]);
    assert_eq!(cluster.shards.changed_since(&cluster.shards), []);
}
