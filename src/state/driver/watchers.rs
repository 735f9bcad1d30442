//! Tells the shard driver what changes in the cluster: the shard table, the connections to peers,
//! and the usage of quotas on other primaries.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_consensus::Consensus;
use faasm_net::Net;
use faasm_types::id::NodeId;

use super::quota::exchange_usage;
use super::{ShardDriverHandle, ShardDriverSetup, ShardInput};

/// The timeout of one Raft read barrier, after which it is retried.
pub const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs all watchers. They do not hold the driver's inbox, which must close when the driver fails.
pub fn watch_cluster(setup: &ShardDriverSetup) -> impl Future<Output = ()> + Send + use<> {
    let ShardDriverSetup { me, net, consensus, shared, writers, .. } = setup;
    let driver = || ShardDriverHandle::new(shared.clone());
    let table = watch_shard_table(consensus.clone(), driver());
    let peers = watch_peers(net.clone(), driver());
    let usage = exchange_usage(*me, net.clone(), consensus.clone(), driver(), writers.clone());
    #[cfg(test)]
    let usage = futures_util::future::join(usage, panic_on_request(driver()));
    async move {
        tokio::join!(table, peers, usage);
    }
}

#[cfg(test)]
async fn panic_on_request(driver_handle: ShardDriverHandle) {
    driver_handle.watcher_panic().notified().await;
    panic!("injected panic");
}

/// Notifies the driver of every change in the shard table.
async fn watch_shard_table(consensus: Consensus, driver_handle: ShardDriverHandle) {
    let mut table = consensus.watch_shards();
    // A stale table might list fewer replicas than this node admitted before it restarted.
    while consensus.read_barrier(Instant::now() + READ_BARRIER_TIMEOUT).await.is_err() {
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
async fn watch_peers(net: Net, driver_handle: ShardDriverHandle) {
    let mut peers = net.peers();
    let mut known: BTreeMap<NodeId, u64> = BTreeMap::new();
    loop {
        let links: BTreeMap<NodeId, u64> = {
            let peers = peers.borrow_and_update();
            let up = peers.iter().filter_map(|(node, status)| Some((*node, status.up?.link)));
            up.collect()
        };
        for (node, link) in &links {
            if known.get(node) != Some(link) {
                driver_handle.send(ShardInput::Connected(*node));
            }
        }
        known = links;
        if peers.changed().await.is_err() {
            return;
        }
    }
}
