//! The tasks that repair known damage, and that scrub the replicas for unknown damage.

use std::collections::BTreeMap;
use std::time::Duration;

use faasm_config::StateOptions;
use faasm_util::clock;
use faasm_wire::state::repair::{StoredItem, VerifyPosition};
use faasm_wire::state::shards::ShardId;

use super::metrics::{self, DAMAGED_ITEMS};
use super::service::RepairService;
use crate::store::{ShardStore, StoreError, VerifyScope};

const REPAIR_INTERVAL: Duration = Duration::from_millis(500);
/// The most items of one shard that are repaired before the next shard has its turn.
const MAX_ITEMS_PER_TURN: usize = 256;
/// The longest time between two checks for a replica whose scrub is due. It is also the time that a
/// node has to start up before it scrubs, and the delay after a failure.
const MAX_SCRUB_DELAY: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy)]
pub struct ScrubOptions {
    /// Zero turns scrubbing off.
    pub interval: Duration,
    pub bytes_per_second: u64,
}

impl From<&StateOptions> for ScrubOptions {
    fn from(options: &StateOptions) -> Self {
        Self { interval: options.scrub_period, bytes_per_second: options.scrub_rate }
    }
}

impl RepairService {
    /// Runs both tasks. Never returns.
    pub async fn run(self, scrub: ScrubOptions) {
        metrics::describe();
        futures_util::future::join(self.repair_known_damage(), self.scrub(scrub)).await;
    }

    async fn repair_known_damage(&self) {
        loop {
            tokio::time::sleep(REPAIR_INTERVAL).await;
            let Some(store) = self.driver.store().filter(|store| store.repairs()) else { continue };
            let found = self.ports.run_blocking(move || {
                ::metrics::gauge!(DAMAGED_ITEMS).set(store.unrepaired_items(0).0 as f64);
                store.shards_to_repair()
            });
            for shard in found.await.unwrap_or_default() {
                if let Err(error) = self.repair_replica(shard).await {
                    tracing::debug!(%shard, %error, "failed to repair a replica; it will be retried");
                }
            }
        }
    }

    async fn repair_replica(&self, shard: ShardId) -> Result<(), StoreError> {
        self.replica(shard)?.restore_records().await?;
        let find = |store: &ShardStore, shard| {
            Ok(store.due_repairs(shard, clock::now(), MAX_ITEMS_PER_TURN))
        };
        let (items, findings) = self.replica(shard)?.with_store(find).await?;
        for item in items {
            self.repair_item(shard, item, findings).await?;
        }
        Ok(())
    }

    /// Verifies a whole item, because damage is rarely limited to the part that was read.
    async fn repair_item(
        &self,
        shard: ShardId,
        item: StoredItem,
        findings: u64,
    ) -> Result<(), StoreError> {
        let mut next = Some(VerifyPosition::At { item: item.clone(), page: 0 });
        let mut is_intact = true;
        while let Some(from) = next {
            let slice = self.replica(shard)?.repair_slice(from, VerifyScope::Item).await?;
            is_intact &= slice.damaged.is_empty();
            next = slice.next;
        }
        let replica = self.replica(shard)?;
        let clear = move |store: &ShardStore, shard| store.clear_damage(shard, &item, findings);
        if is_intact { replica.with_store(clear).await } else { Ok(()) }
    }

    async fn scrub(&self, options: ScrubOptions) {
        if options.interval.is_zero() {
            return;
        }
        loop {
            tokio::time::sleep(options.interval.min(MAX_SCRUB_DELAY)).await;
            for shard in self.due_scrubs(options.interval).await {
                if let Err(error) = self.scrub_replica(shard, options).await {
                    tracing::warn!(%shard, %error, "failed to scrub a replica; it will be retried");
                }
            }
        }
    }

    /// The replicas that have not been verified for `interval`, starting with the oldest.
    async fn due_scrubs(&self, interval: Duration) -> Vec<ShardId> {
        let Some(store) = self.driver.store().filter(|store| store.repairs()) else {
            return Vec::new();
        };
        let times = self.ports.run_blocking(move || store.scrub_times()).await.unwrap_or_default();
        let now_ms = self.ports.network.expiry_time().now_ms;
        let table = self.ports.consensus.shards();
        let mut due = BTreeMap::new();
        for (shard, _) in table.iter().filter(|(_, entry)| entry.in_sync.contains(&self.ports.me)) {
            // A time in the future is damaged, or from a wrong clock.
            let last = times.get(usize::from(shard.0)).copied().filter(|last| *last <= now_ms);
            let last = last.unwrap_or(0);
            if last == 0 || Duration::from_millis(now_ms - last) >= interval {
                due.insert((last, shard), shard);
            }
        }
        due.into_values().collect()
    }

    async fn scrub_replica(&self, shard: ShardId, options: ScrubOptions) -> Result<(), StoreError> {
        let mut next = Some(VerifyPosition::Start);
        while let Some(from) = next {
            let slice = self.verify(shard, from).await?;
            let seconds = slice.bytes as f64 / options.bytes_per_second.max(1) as f64;
            tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
            next = slice.next;
        }
        let entry = self.ports.consensus.shard(shard);
        if entry.is_some_and(|entry| entry.owner == self.ports.me)
            && let Err(error) = self.compare_digests(shard).await
        {
            tracing::warn!(%shard, %error, "failed to confirm that the replicas are equal");
        }
        let now_ms = self.ports.network.expiry_time().now_ms;
        let record = move |store: &ShardStore, shard| {
            let recorded = store.record_scrub(shard, now_ms);
            recorded.map_err(|error| StoreError::Io(format!("failed to record the scrub: {error}")))
        };
        self.replica(shard)?.with_store(record).await
    }
}
