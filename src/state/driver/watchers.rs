//! Tells the shard driver what changes in the cluster: the shard table, the connections to peers,
//! the usage of quotas on other primaries, and the spare memory of followers. The background repairs
//! run beside them.

use std::collections::BTreeMap;
use std::time::Duration;

use faasm_util::clock;
use futures_util::StreamExt;

use super::metadata_limit::poll_spare_metadata;
use super::quota::exchange_usage;
use super::{ShardDriverHandle, ShardDriverSetup, ShardInput};
use crate::ports::NodePorts;
use crate::repair::service::RepairService;

/// The timeout of one Raft read barrier, after which it is retried.
pub const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs all watchers. They do not hold the driver's inbox, which must close when the driver fails.
pub fn watch_cluster(setup: &ShardDriverSetup) -> impl Future<Output = ()> + Send + use<> {
    let ports = || setup.ports.clone();
    let table = watch_shard_table(ports(), setup.handle());
    let peers = watch_peers(ports(), setup.handle());
    let usage = exchange_usage(ports(), setup.handle(), setup.writers.clone());
    let metadata = poll_spare_metadata(ports(), setup.handle());
    let repair = RepairService { ports: ports(), driver: setup.handle() }.run(setup.scrub);
    #[cfg(test)]
    let usage = futures_util::future::join(usage, panic_on_request(setup.handle()));
    async move {
        futures_util::future::join5(table, peers, usage, metadata, repair).await;
    }
}

#[cfg(test)]
async fn panic_on_request(driver_handle: ShardDriverHandle) {
    driver_handle.watcher_panic().notified().await;
    panic!("injected panic");
}

/// Notifies the driver of every change in the shard table.
async fn watch_shard_table(ports: NodePorts, driver_handle: ShardDriverHandle) {
    let consensus = ports.consensus;
    let mut table = consensus.watch_shards();
    // A stale table might list fewer replicas than this node admitted before it restarted.
    while !consensus.read_barrier(clock::now() + READ_BARRIER_TIMEOUT).await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    loop {
        while !driver_handle.try_send(ShardInput::TableChanged) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        if table.changed().await.is_err() {
            return;
        }
        table.mark_unchanged();
    }
}

/// Notifies the driver of new connections.
async fn watch_peers(ports: NodePorts, driver_handle: ShardDriverHandle) {
    let mut connections = ports.network.connections();
    let mut known = BTreeMap::new();
    while let Some(links) = connections.next().await {
        for (node, link) in &links {
            if known.get(node) != Some(link) {
                driver_handle.send(ShardInput::Connected(*node));
            }
        }
        known = links;
    }
}
