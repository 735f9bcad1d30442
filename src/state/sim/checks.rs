//! What must hold once the faults have ended: every shard serves, the replicas converge and are
//! equal, and everything can be read that has not been damaged on all of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use faasm_harness::{Violation, violation};
use faasm_util::clock;
use faasm_wire::state::OpRejection;
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::{ShardId, StateKey};
use tokio::time::sleep;

use super::model::{ModelOp, ModelPush};
use super::node::RunningNode;
use super::workload::{destination, random_bytes};
use super::world::SimWorld;
use crate::global::StateError;

/// A replica that has failed many times is retried after 160 s.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(400);
const OPERATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The clients keep running for this long, so that the cluster recovers under load.
const LOAD_DURATION: Duration = Duration::from_secs(5);

impl SimWorld {
    /// Ends all faults, and checks the cluster.
    pub async fn heal_and_check(&mut self) -> Result<(), Violation> {
        self.heal(1.0);
        self.run_for(LOAD_DURATION.as_millis() as u64).await;
        self.workload.state.lock().is_paused = true;
        let deadline = clock::now() + CONVERGENCE_TIMEOUT;
        while let Err(violation) = self.check_now().await {
            tracing::info!(%violation, "the cluster is not healthy yet");
            if clock::now() >= deadline {
                return Err(violation);
            }
            sleep(POLL_INTERVAL).await;
        }
        self.workload.state.lock().is_paused = false;
        Ok(())
    }

    async fn check_now(&mut self) -> Result<(), Violation> {
        self.check_converged()?;
        let node = self.random_node().running().ok_or_else(|| violation!("a node is down"))?;
        // Reads also repair, so each order finds other bugs.
        if rand::Rng::random(&mut self.rng) {
            self.verify_replicas(&node).await?;
        }
        self.read_everything(&node).await?;
        self.verify_replicas(&node).await?;
        self.check_converged()
    }

    fn check_converged(&self) -> Result<(), Violation> {
        let state = self.cluster.raft.state();
        for node in &self.nodes {
            let Some(running) = node.running() else {
                return Err(violation!(
                    "node {} does not start: {:?}",
                    node.id,
                    node.status.lock().last_error
                ));
            };
            let health = running.repair.driver.health();
            if !health.unhealthy.is_empty() || !state.sessions.contains_key(&node.id) {
                return Err(violation!(
                    "node {} is not healthy: {health:?}; {:?}",
                    node.id,
                    state.table.iter().collect::<Vec<_>>()
                ));
            }
            let store =
                running.repair.driver.store().ok_or_else(|| violation!("a driver is starting"))?;
            for shard in self.shards() {
                let entry =
                    state.table.get(shard).ok_or_else(|| violation!("{shard} does not exist"))?;
                let is_placed =
                    BTreeSet::from_iter(&entry.in_sync) == BTreeSet::from_iter(&entry.targets);
                if !is_placed || entry.owner != entry.targets[0] {
                    return Err(violation!("{shard} has not converged to its targets: {entry:?}"));
                }
                let status = store.shard_status(shard).expect("the shard should be valid");
                if !entry.targets.contains(&node.id) && status.last > 0 {
                    return Err(violation!(
                        "node {} still has a replica of {shard}: {status:?}",
                        node.id
                    ));
                }
            }
        }
        if self.workload.state.lock().in_flight > 0 {
            return Err(violation!("an operation never completes"));
        }
        Ok(())
    }

    async fn verify_replicas(&self, node: &RunningNode) -> Result<(), Violation> {
        if !self.repairs() {
            return Ok(());
        }
        for shard in self.shards() {
            let digests = self.digests(shard);
            if digests
                .iter()
                .any(|(at, digest)| digests.iter().any(|it| it.0 == *at && it.1 != *digest))
            {
                let found =
                    violation!("the replicas of {shard} differ at the same record: {digests:?}");
                self.workload.state.lock().violation.get_or_insert(found);
            }
            let result = node.repair.verify_shard(shard, &|_| {}).await;
            if !result.problems.is_empty()
                || result.damaged.keys().any(|item| !self.may_be_lost.contains(item))
            {
                return Err(violation!("{shard} is not intact: {result:?}"));
            }
        }
        Ok(())
    }

    /// The last applied record and the digest of each replica that has one.
    fn digests(&self, shard: ShardId) -> Vec<(u64, u128)> {
        let stores = self.nodes.iter().filter_map(|node| node.running()?.repair.driver.store());
        stores.filter_map(|store| store.current_digest(shard)).collect()
    }

    async fn read_everything(&mut self, node: &Arc<RunningNode>) -> Result<(), Violation> {
        let keys: Vec<StateKey> = self.workload.state.lock().histories.keys().cloned().collect();
        for key in keys {
            let may_be_lost = self.may_be_lost.contains(&StoredItem::Value(key.clone()));
            for op in [ModelOp::Read, ModelOp::ReadElements] {
                match self.perform(node, &key, op).await {
                    Err(StateError::Rejected(OpRejection::Damaged { reason, .. }))
                        if may_be_lost =>
                    {
                        assert!(
                            reason.contains(&key.to_string()),
                            "`{reason}` does not name {key}"
                        );
                        self.replace_lost_value(node, &key).await?;
                    }
                    read => read.map_err(|error| violation!("{key} is unreadable: {error}"))?,
                }
            }
        }
        let calls: Vec<_> = self.workload.state.lock().rows.keys().copied().collect();
        for call in calls {
            match self.workload.check_call(&node.client, call, OPERATION_TIMEOUT).await {
                Err(StateError::Rejected(OpRejection::Damaged { .. }))
                    if self.may_be_lost.contains(&StoredItem::Call(call)) => {}
                read => read.map_err(|error| violation!("{call} is unreadable: {error}"))?,
            }
        }
        Ok(())
    }

    /// A lost value can still be examined, and replaced or deleted.
    async fn replace_lost_value(
        &mut self,
        node: &RunningNode,
        key: &StateKey,
    ) -> Result<(), Violation> {
        let parts = vec![(0, random_bytes(100, &mut self.rng))];
        let push = ModelOp::Push(ModelPush { parts, staged: 0, len: None, replace: true });
        let remedy = if rand::Rng::random(&mut self.rng) { push } else { ModelOp::Delete };
        for op in [ModelOp::Stat, remedy, ModelOp::Read] {
            self.perform(node, key, op)
                .await
                .map_err(|error| violation!("{key} cannot be replaced: {error}"))?;
        }
        Ok(())
    }

    pub async fn perform(
        &self,
        node: &RunningNode,
        key: &StateKey,
        op: ModelOp,
    ) -> Result<(), StateError> {
        self.workload
            .perform(&node.client, &destination(key, OPERATION_TIMEOUT), op)
            .await
            .map(drop)
    }
}
