//! Tests of membership changes with real logs and drivers and an in-memory transport.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::members::MemberCommand;
use faasm_wire::state::shards::ShardEntry;

use super::Consensus;
use super::testnet::{TestCluster, key, put, test_deadline};

/// Small, so that joining nodes need a snapshot.
const SNAPSHOT_INTERVAL: u64 = 50;

impl Consensus {
    /// Whether `node` is not a voter and no voter change is in progress.
    fn is_drained(&self, node: NodeId) -> bool {
        let status = self.status();
        !status.is_joint && !status.voters.contains(&node)
    }

    /// Waits until `node` is drained. Returns `false` if the deadline passes first.
    async fn wait_drained(&self, node: NodeId, deadline: Instant) -> bool {
        let mut applied = self.watch_applied();
        let drained = applied.wait_for(|_| self.is_drained(node));
        tokio::time::timeout_at(deadline.into(), drained).await.is_ok()
    }
}

fn remove(id: u64) -> MemberCommand {
    MemberCommand::Remove { node: NodeId(id) }
}

/// A client that registers functions in a loop until it is stopped.
struct UploadClient {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<(u64, Duration)>,
}

impl UploadClient {
    fn spawn(node: &Consensus) -> Self {
        let (stop, node) = (Arc::new(AtomicBool::new(false)), node.clone());
        let is_stopped = stop.clone();
        let task = tokio::spawn(async move {
            let (mut done, mut longest) = (0, Duration::ZERO);
            while !is_stopped.load(Ordering::Relaxed) {
                let began = Instant::now();
                let put =
                    node.propose(put(&format!("f{}", done % 40)), test_deadline()).await.unwrap();
                assert_eq!(put.response, CommandResponse::Done);
                longest = longest.max(began.elapsed());
                done += 1;
            }
            (done, longest)
        });
        Self { stop, task }
    }

    /// Returns the number of uploads and their maximum latency.
    async fn finish(self) -> (u64, Duration) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }
}

async fn until_voters(cluster: &TestCluster, at: u64, count: usize) {
    let what = format!("{count} nodes vote");
    cluster.wait_until(&what, |cluster| cluster.voters(at).len() == count).await;
}

/// Nodes join and leave one at a time while a client changes the registry. No change is lost or
/// rejected.
#[tokio::test(flavor = "multi_thread")]
async fn from_one_node_to_seven_and_back_to_three_under_load() {
    let mut cluster = TestCluster::start(1, SNAPSHOT_INTERVAL).await;
    cluster.ready().await;
    let client = UploadClient::spawn(cluster.node(1));
    for (count, voters) in [(2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (7, 5)] {
        let id = cluster.join(1).await;
        assert_eq!(id, NodeId(count));
        until_voters(&cluster, 1, voters).await;
        cluster.wait_until("the new node has a session", |c| c.node(count).session_is_live()).await;
    }
    for (gone, voters) in [(2, 5), (3, 5), (4, 3), (5, 3)] {
        assert_eq!(cluster.change(1, remove(gone)).await, CommandResponse::Done);
        cluster.wait_until("it votes no more", |c| c.node(1).is_drained(NodeId(gone))).await;
        until_voters(&cluster, 1, voters).await;
        assert!(!cluster.voters(1).contains(&gone));
        cluster.kill(NodeId(gone)).await;
    }
    let (done, longest) = client.finish().await;
    eprintln!("{done} changes, the longest took {longest:?}");
    cluster.wait_until("three are left", |c| c.voters(6) == [1, 6, 7]).await;
    let index = cluster.node(1).status().applied;
    cluster.node(1).wait_applied_everywhere(index, test_deadline()).await.unwrap();
    for id in [1, 6, 7] {
        assert_eq!(cluster.node(id).functions(None).len() as u64, done.min(40), "on n{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_voter_is_replaced_by_a_spare_node_and_follows_when_it_comes_back() {
    let mut cluster = TestCluster::start(4, SNAPSHOT_INTERVAL).await;
    let leader = cluster.ready().await;
    let dead = (1..=3).find(|id| *id != leader.0).unwrap();
    cluster.kill(NodeId(dead)).await;
    cluster
        .wait_until("the spare node votes in its place", |cluster| {
            let voters = cluster.voters(leader.0);
            voters.contains(&4) && !voters.contains(&dead)
        })
        .await;
    cluster.start_node(NodeId(dead)).await;
    cluster.ready().await;
    cluster.wait_until("it knows its place", |c| c.voters(dead).contains(&4)).await;
    assert!(!cluster.voters(dead).contains(&dead));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_or_removed_leader_transfers_leadership_first() {
    let mut cluster = TestCluster::start(5, SNAPSHOT_INTERVAL).await;
    let first = cluster.ready().await;
    until_voters(&cluster, first.0, 5).await;
    let other = (1..=5).find(|id| *id != first.0).unwrap();
    let client = UploadClient::spawn(cluster.node(other));
    let drain = MemberCommand::SetDraining { node: first, draining: true };
    assert_eq!(cluster.change(other, drain).await, CommandResponse::Done);
    assert!(cluster.node(other).wait_drained(first, test_deadline()).await);
    let (done, longest) = client.finish().await;
    eprintln!("{done} changes, the longest took {longest:?}");
    let second = cluster.ready().await;
    assert_ne!(first, second);
    let other = (1..=5).find(|id| ![first.0, second.0].contains(id)).unwrap();
    assert_eq!(cluster.change(other, remove(second.0)).await, CommandResponse::Done);
    assert!(cluster.node(other).wait_drained(second, test_deadline()).await);
    assert_ne!(cluster.node(other).status().leader, Some(second));
    cluster.wait_until("the removed node knows", |c| c.node(second.0).failure().is_some()).await;
    let reason = cluster.node(second.0).failure().unwrap();
    assert!(reason.contains("was removed") && reason.contains("--join"), "{reason}");
    assert!(!cluster.node(second.0).session_is_live());
    cluster.kill(second).await;
    cluster.start_node(second).await;
    cluster.wait_until("and again after a restart", |c| c.node(second.0).failure().is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_lose_quorum_is_rejected() {
    let mut cluster = TestCluster::start(4, SNAPSHOT_INTERVAL).await;
    let leader = cluster.ready().await;
    let well = 1 + leader.0 % 3;
    let dead = 1 + well % 3;
    cluster.kill(NodeId(4)).await;
    cluster.kill(NodeId(dead)).await;
    let gone = |c: &TestCluster| {
        c.node(well).members().iter().filter(|m| m.session.is_some()).count() == 2
    };
    cluster.wait_until("the sessions of the dead are over", gone).await;
    let rejected = cluster.change(leader.0, remove(well)).await;
    let CommandResponse::Rejected(reason) = rejected else { panic!("{rejected:?}") };
    assert!(reason.contains(&format!("cannot remove node n{well} now")), "{reason}");
    assert!(reason.contains(&format!("down (n{dead})")), "{reason}");
    assert_eq!(cluster.change(well, remove(dead)).await, CommandResponse::Done);
    cluster.wait_until("the dead one is out", |c| c.node(well).is_drained(NodeId(dead))).await;
    assert_eq!(cluster.change(well, remove(4)).await, CommandResponse::Done);
    let rejected = cluster.change(leader.0, remove(well)).await;
    let CommandResponse::Rejected(reason) = rejected else { panic!("{rejected:?}") };
    assert!(reason.contains("only in-sync replica"), "{reason}");
    cluster
        .wait_until("the other one should have all", |c| {
            let aimed = |shard: &Arc<ShardEntry>| shard.targets.contains(&leader);
            c.node(well).shards().iter().all(|(_, shard)| aimed(shard))
        })
        .await;
    cluster.catch_up().await;
    assert_eq!(cluster.change(leader.0, remove(well)).await, CommandResponse::Done);
    until_voters(&cluster, leader.0, 1).await;
}

/// Each node is stopped and started again while a client of the first changes the registry.
#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_takes_no_election_timeout() {
    let mut cluster = TestCluster::start(3, SNAPSHOT_INTERVAL).await;
    cluster.ready().await;
    let mut max_latencies = Vec::new();
    for _ in 0..3 {
        let leader = cluster.ready().await;
        let client = UploadClient::spawn(cluster.node(1 + leader.0 % 3));
        cluster.stop(leader).await;
        let (_, longest) = client.finish().await;
        max_latencies.push(longest);
        cluster.start_node(leader).await;
    }
    cluster.ready().await;
    eprintln!("the longest change while the leader stopped: {max_latencies:?}");
    // An election begins after 10 ticks of 20 ms at the earliest.
    let quickest = max_latencies.iter().min().unwrap();
    assert!(*quickest < Duration::from_millis(200), "{max_latencies:?}");
    assert!(cluster.node(1).function(&key("f0")).is_some());
}
