//! Runs the driver's loop step by step, to test orders of events that are rare in a cluster.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_util::budget::ByteBudget;
use faasm_wire::state::replicas::{
    LogPoint, ReplicaEpoch, ReplicaMessage, ReplicaMessageKind, ReplicaRecordHeader,
};
use faasm_wire::state::shards::{ShardEntry, ShardId};

use super::hosted_replica::HostedReplica;
use super::{ShardDriver, ShardDriverSetup};
use crate::ports::NodePorts;
use crate::replica::{OpenedLog, ReplicaEffect, ReplicaEvent, ShardReplica};
use crate::store::{ShardStore, StoreError, StoreOptions};
use crate::test_nodes::TestNodes;

const SHARD: ShardId = ShardId(7);
const PRIMARY: NodeId = NodeId(2);
const FOLLOWER: NodeId = NodeId(3);

/// A driver with a real store and one replica, whose messages reach nobody.
struct Follower {
    driver: ShardDriver,
    _dir: tempfile::TempDir,
}

impl Follower {
    fn new(nodes: &TestNodes) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = StoreOptions { reserve: 0, ..StoreOptions::new(dir.path().to_owned()) };
        let store = Arc::new(ShardStore::open(options.clone(), 0).unwrap());
        let ports = NodePorts::new(FOLLOWER, &nodes.all[0].net, &nodes.all[0].consensus);
        let queue = ByteBudget::new(1 << 20);
        let setup =
            ShardDriverSetup::new(ports, Incarnation(1), options, &Default::default(), queue);
        let mut driver = ShardDriver::new(setup, store);
        let replica = ShardReplica::new(FOLLOWER, Incarnation(1), SHARD, &OpenedLog::default());
        driver.replicas.insert(SHARD, HostedReplica::new(replica));
        let (in_sync, targets) = (vec![PRIMARY, FOLLOWER], vec![PRIMARY, FOLLOWER]);
        let entry = ShardEntry { epoch: 1, revision: 1, owner: PRIMARY, in_sync, targets };
        driver.notify(SHARD, ReplicaEvent::Table(Some(entry)), Instant::now());
        Self { driver, _dir: dir }
    }

    /// Delivers a record from the primary, without performing the effects.
    fn receive(&mut self, seq: u64, len: u32) {
        let epoch = ReplicaEpoch::new(1, Incarnation(1), 0);
        let prev = if seq == 1 { LogPoint::default() } else { LogPoint { epoch, seq: seq - 1 } };
        let records = vec![ReplicaRecordHeader { epoch, len }];
        // The `Compact` effect keeps consecutive appends from being merged.
        let kind = ReplicaMessageKind::Append { prev, records, commit: 0, compact_through: 1 };
        let message = ReplicaMessage { shard: SHARD, epoch, round: 1, kind };
        let body = Bytes::from(vec![7; len as usize]);
        let event = ReplicaEvent::Message { from: PRIMARY, message, body };
        self.driver.notify(SHARD, event, Instant::now());
    }

    /// Performs all effects, and returns the last record in the store.
    fn settle(&mut self) -> u64 {
        let now = Instant::now();
        let mut has_more = self.driver.run_effects(now);
        while self.driver.is_in_round() {
            self.driver.complete_commit(now);
            has_more = self.driver.continue_effects(now);
        }
        assert!(!has_more, "effects remain");
        assert_eq!(self.driver.failed, None, "the node would stop");
        self.driver.store.shard_status(SHARD).unwrap().last
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_record_is_not_logged_after_one_that_did_not_fit() {
    let nodes = TestNodes::start(1).await;
    let mut follower = Follower::new(&nodes);
    for (free, logged) in [(32 << 10, 0), (1 << 30, 2)] {
        follower.driver.store.assume_free_bytes(free);
        follower.driver.resume(SHARD, Instant::now());
        follower.receive(1, 64 << 10);
        follower.receive(2, 1);
        assert_eq!(follower.settle(), logged, "with {free} free bytes");
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_arrived_before_a_failure_is_not_logged_after_the_replica_is_reopened() {
    let nodes = TestNodes::start(1).await;
    for is_queued in [false, true] {
        let (mut follower, now) = (Follower::new(&nodes), Instant::now());
        follower.receive(1, 1);
        assert_eq!(follower.settle(), 1);

        follower.receive(2, 1);
        let driver = &mut follower.driver;
        if is_queued {
            for effect in driver.replicas.get_mut(&SHARD).unwrap().replica.flush(now) {
                driver.run_effect(SHARD, effect, now);
            }
        }
        let error = StoreError::Replica { shard: SHARD, reason: "a read failed".into() };
        driver.fail_replica(SHARD, &error, now);
        assert_eq!(follower.settle(), 1, "queued: {is_queued}");

        follower.receive(2, 1);
        assert_eq!(follower.settle(), 2, "queued: {is_queued}");
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leftover_retry_does_not_reopen_a_working_replica() {
    let nodes = TestNodes::start(1).await;
    let mut follower = Follower::new(&nodes);
    follower.receive(1, 1);
    follower.driver.resume(SHARD, Instant::now());
    assert_eq!(follower.settle(), 1);
    follower.receive(1, 1);
    follower.receive(2, 1);
    assert_eq!(follower.settle(), 2);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_logged_after_a_group_commit_has_failed() {
    let nodes = TestNodes::start(1).await;
    let mut follower = Follower::new(&nodes);
    follower.receive(1, 1);
    let (driver, now) = (&mut follower.driver, Instant::now());
    let effects = driver.replicas.get_mut(&SHARD).unwrap().replica.flush(now);
    driver.fail_replica(ShardId(0), &StoreError::Log("an append was invalid".into()), now);
    effects.into_iter().for_each(|effect| driver.run_effect(SHARD, effect, now));
    driver.run_effects(now);
    driver.complete_commit(now);
    assert_eq!(driver.store.shard_status(SHARD).unwrap().last, 0);

    driver.resume(SHARD, now);
    driver.reopen(SHARD, now);
    assert!(driver.replicas[&SHARD].replica.failure().is_some(), "the replica was reopened");
    nodes.stop().await;
}

/// An export is deferred in the same way, so a busy primary would never rebuild a replica.
#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_effect_does_not_wait_for_records_that_were_committed_later() {
    let nodes = TestNodes::start(1).await;
    let mut follower = Follower::new(&nodes);
    for seq in 1..=6_000 {
        follower.receive(seq, 0);
    }
    assert_eq!(follower.settle(), 6_000);

    // One turn applies 2,048 empty records.
    let (driver, now) = (&mut follower.driver, Instant::now());
    let import = ReplicaEffect::ImportBegin { round: 1, base: LogPoint::default() };
    driver.apply(SHARD, 3_000, now);
    driver.run_effect(SHARD, import, now);
    driver.apply(SHARD, 6_000, now);
    for has_started in [false, true] {
        driver.start_rebuilds(now);
        assert_eq!(driver.store.shard_status(SHARD).unwrap().blank, has_started);
        driver.continue_applying(now);
    }
    nodes.stop().await;
}
