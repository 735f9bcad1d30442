//! Tests of shard assignment with real logs and drivers and an in-memory transport.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::state::shards::{
    SHARDS, ShardChange, ShardCommand, ShardEntry, ShardId, ShardStep,
};

use super::Consensus;
use super::shards::table::ShardTable;
use super::testnet::{TestCluster, test_deadline};

fn all_shards(node: &Consensus, holds: impl Fn(&Arc<ShardEntry>) -> bool) -> bool {
    let shards = node.shards();
    shards.iter().count() == usize::from(SHARDS) && shards.iter().all(|(_, shard)| holds(shard))
}

/// Starts a cluster and waits until every node sees all shards.
async fn start_with_shards(nodes: u64) -> TestCluster {
    let cluster = TestCluster::start(nodes, 10_000).await;
    cluster.ready().await;
    cluster
        .wait_until("the shards are created", |c| {
            (1..=nodes).all(|id| all_shards(c.node(id), |_| true))
        })
        .await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_fail_over_as_soon_as_a_session_expires() {
    let mut cluster = start_with_shards(3).await;
    let leader = cluster.ready().await;
    let dead = NodeId(1 + leader.0 % 3);
    assert!(all_shards(cluster.node(1), |shard| shard.in_sync.len() == 3));
    let owned: BTreeSet<NodeId> =
        cluster.node(1).shards().iter().map(|(_, shard)| shard.owner).collect();
    assert_eq!(owned.len(), 3, "every node owns some");
    cluster.kill(dead).await;
    let mut shards = cluster.node(leader.0).watch_shards();
    cluster
        .wait_until("its session is over", |c| c.node(leader.0).session_of(dead).is_none())
        .await;
    let over = Instant::now();
    let moved = |shard: &ShardEntry| shard.owner != dead && shard.in_sync.len() == 2;
    shards.wait_for(|shards| shards.iter().all(|(_, shard)| moved(shard))).await.unwrap();
    // Two batches; a tick is 20 ms, and an election far away.
    assert!(over.elapsed() < Duration::from_millis(500), "{:?}", over.elapsed());
    cluster.start_node(dead).await;
    cluster.ready().await;
    cluster.catch_up().await;
    assert!(all_shards(cluster.node(leader.0), |shard| shard.in_sync.len() == 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_is_not_the_primary_of_its_former_shards() {
    let mut cluster = start_with_shards(3).await;
    let leader = cluster.ready().await;
    let gone = NodeId(1 + leader.0 % 3);
    let shards = cluster.node(gone.0).shards();
    let owned: Vec<(ShardId, u64)> = shards
        .iter()
        .filter(|(_, shard)| shard.owner == gone)
        .map(|(id, shard)| (id, shard.epoch))
        .collect();
    assert!(owned.iter().all(|(id, epoch)| cluster.node(gone.0).is_primary(*id, *epoch)));
    cluster.kill(gone).await;
    let lost = |shards: &Arc<ShardTable>| shards.iter().all(|(_, shard)| shard.owner != gone);
    let mut shards = cluster.node(leader.0).watch_shards();
    shards.wait_for(lost).await.unwrap();
    cluster.start_node(gone).await;
    let node = cluster.node(gone.0);
    cluster.wait_until("it has a session again", |_| node.session_is_live()).await;
    let still = owned.iter().filter(|(id, epoch)| node.is_primary(*id, *epoch)).count();
    assert_eq!(still, 0, "another node owns them by now, and may have written");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_primary_admits_a_replica_and_a_stale_revision_is_rejected() {
    let cluster = start_with_shards(4).await;
    let shards = cluster.node(1).shards();
    let (id, shard) = shards.iter().find(|(_, shard)| shard.owner == NodeId(1)).unwrap();
    let spare = (1..=4).map(NodeId).find(|node| !shard.targets.contains(node)).unwrap();
    let change = |was, step| ShardCommand {
        changes: vec![ShardChange { shard: id, expected_revision: was, step }],
    };
    let first = *shard.in_sync.iter().find(|node| **node != NodeId(1)).unwrap();
    let drop = change(shard.revision, ShardStep::Drop { node: first });
    let others = cluster.node(spare.0).change_shards(drop.clone(), test_deadline()).await.unwrap();
    assert!(matches!(others.response, CommandResponse::Rejected(_)), "{others:?}");
    let own = cluster.node(1).change_shards(drop.clone(), test_deadline()).await.unwrap();
    assert_eq!(own.response, CommandResponse::Done);
    assert!(cluster.node(1).wait_applied(own.index, test_deadline()).await);
    let again = cluster.node(1).change_shards(drop, test_deadline()).await.unwrap();
    let CommandResponse::Rejected(reason) = again.response else { panic!("{again:?}") };
    assert!(reason.contains("revision"), "{reason}");
    let admit = change(shard.revision + 1, ShardStep::Admit { node: first });
    let others = cluster.node(spare.0).change_shards(admit.clone(), test_deadline()).await.unwrap();
    assert!(matches!(others.response, CommandResponse::Rejected(_)), "{others:?}");
    let own = cluster.node(1).change_shards(admit, test_deadline()).await.unwrap();
    assert_eq!(own.response, CommandResponse::Done);
    let now = cluster.node(1).shard(id).unwrap();
    assert!(now.in_sync.contains(&first) && now.epoch == 1, "{now:?}");
    assert_eq!(cluster.node(1).shard(ShardId(SHARDS)), None);
}
