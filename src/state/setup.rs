//! Starts and stops the state of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_config::StateOptions;
use faasm_consensus::Consensus;
use faasm_memory::NodeMemory;
use faasm_net::{Net, ServiceId};
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::{ShardId, ShardSet, StateKey};
use faasm_wire::state::{ListValues, ListedValue, StateNodeRequest, StateNodeResponse};
use futures_util::future::join_all;
use parking_lot::Mutex;
use ractor::Actor;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::timeout_at;

use super::access::StateProvider;
use super::client::StateClient;
use super::client::grants::LockGrants;
use super::driver::actor::ShardOwnerActor;
use super::driver::{ShardDriverHandle, ShardDriverSetup};
use super::global::GlobalTier;
use super::local::{LocalTier, LocalTierSetup};
use super::peer_query::query_node;
use super::ports::NodePorts;
use super::repair::ShardVerification;
use super::repair::service::RepairService;
use super::serve::{ReplicaService, ShardService, StateService};
use super::store::{ShardStore, StoreError, StoreOptions};
use super::trees::log::NodeSessions;

/// What the rest of the data directory says about the store.
#[derive(Debug, Clone, Copy, Default)]
pub struct StateHistory {
    /// Whether the node has completed a start before, so that an empty directory is a lost store.
    pub has_existed: bool,
    /// Whether the node has run with another store since it last ran with this one.
    pub is_outdated: bool,
    /// Whether the Raft log has no other member. The network may still know removed ones.
    pub is_only_member: bool,
}

pub struct StateSetup {
    pub me: NodeId,
    pub incarnation: Incarnation,
    /// The directory of this node's replicas.
    pub dir: PathBuf,
    /// Whether `dir` is deleted when the node stops.
    pub is_temporary: bool,
    pub history: StateHistory,
    pub options: StateOptions,
    pub memory: Arc<NodeMemory>,
    pub net: Net,
    pub consensus: Consensus,
}

#[derive(Debug, thiserror::Error)]
pub enum StateStartError {
    #[error("failed to open the state store: {0}")]
    Store(StoreError),
    #[error("failed to start the shard driver thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// Not `#[from]`, which would make it the source too, and so print it twice.
impl From<StoreError> for StateStartError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// The handle to both tiers of a node's state. Cheap to clone.
#[derive(Clone)]
pub struct State {
    inner: Arc<StateInner>,
}

struct StateInner {
    me: NodeId,
    net: Net,
    consensus: Consensus,
    driver_handle: ShardDriverHandle,
    client: Arc<StateClient>,
    local: LocalTier,
    repair: RepairService,
    user_bytes: u64,
    eviction: AbortHandle,
    /// Taken by the first caller of [`State::stop`].
    owner: Mutex<Option<JoinHandle<()>>>,
}

impl State {
    /// Opens this node's replicas, starts the driver and registers the network services.
    pub async fn start(setup: StateSetup) -> Result<Self, StateStartError> {
        let StateSetup {
            me,
            incarnation,
            dir,
            is_temporary,
            history,
            options,
            memory,
            net,
            consensus,
        } = setup;
        let runtime = net.runtime().clone();
        let store_options = StoreOptions {
            version: consensus.cluster_version().clone(),
            reserve: options.reserve_bytes,
            log_bytes: options.log_bytes,
            has_peers: !history.is_only_member && !net.peers().borrow().is_empty(),
            has_existed: history.has_existed,
            is_outdated: history.is_outdated,
            open_files: memory.descriptors.value_files,
            is_temporary,
            ..StoreOptions::new(dir)
        };
        let open_options = store_options.clone();
        let opened = runtime.spawn_blocking(move || ShardStore::open(open_options, 0)).await;
        let store = opened.map_err(std::io::Error::other)??;
        let ports = NodePorts::new(me, &net, &consensus);
        let queue = memory.budgets.shard_queue.clone();
        let driver_setup =
            ShardDriverSetup::new(ports.clone(), incarnation, store_options, &options, queue)
                .with_metadata_budget(memory.budgets.state_metadata.clone());
        let driver_handle = driver_setup.handle();
        let arguments = (driver_setup, store, runtime.clone());
        let (_, owner) = ShardOwnerActor::spawn(None, ShardOwnerActor, arguments)
            .await
            .map_err(std::io::Error::other)?;
        let client =
            Arc::new(StateClient::new(ports.clone(), runtime.clone(), driver_handle.clone()));
        let max_values = memory.descriptors.cached_values;
        let (memory, user_bytes) = (memory.budgets.values.clone(), options.user_bytes);
        let user_memory = match options.user_memory_bytes {
            0 => memory.limit() / 2,
            bytes => bytes.min(memory.limit()),
        };
        let local = LocalTier::new(LocalTierSetup {
            global: client.clone(),
            locks: Arc::new(LockGrants(consensus.clone())),
            memory,
            user_memory,
            max_values,
            threads: options.threads,
            timeout: Duration::from_millis(options.patience_ms),
            runtime: runtime.clone(),
        });
        let repair = RepairService { ports: ports.clone(), driver: driver_handle.clone() };
        let shards = ShardService::new(driver_handle.clone(), ports);
        net.register(ServiceId::State, Arc::new(StateService { shards, local: local.clone() }));
        net.register(ServiceId::Shards, Arc::new(ReplicaService(driver_handle.clone())));
        let eviction = runtime.spawn(local.clone().evict_idle_values()).abort_handle();
        let owner = Mutex::new(Some(owner));
        let inner = StateInner {
            me,
            net,
            consensus,
            driver_handle,
            client,
            local,
            repair,
            user_bytes,
            eviction,
            owner,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    pub(super) fn driver_handle(&self) -> &ShardDriverHandle {
        &self.inner.driver_handle
    }

    pub(super) fn client(&self) -> &StateClient {
        &self.inner.client
    }

    /// This node's id, network and consensus handles.
    pub(super) fn cluster(&self) -> (NodeId, &Net, &Consensus) {
        (self.inner.me, &self.inner.net, &self.inner.consensus)
    }

    pub fn global(&self) -> Arc<dyn GlobalTier> {
        self.inner.client.clone()
    }

    pub(super) fn sessions(&self) -> Arc<dyn NodeSessions> {
        Arc::new(self.inner.consensus.clone())
    }

    /// The quota of a user, in bytes.
    pub fn user_bytes(&self) -> u64 {
        self.inner.user_bytes
    }

    /// The bytes that a user stores on all shards, or `None` if a primary does not reply.
    pub async fn used_bytes(&self, user: &str, deadline: Instant) -> Option<u64> {
        let StateInner { me, net, consensus, driver_handle, .. } = &*self.inner;
        let local = *driver_handle.usage(vec![user.to_owned()]).await?.first()?;
        let nodes: BTreeSet<NodeId> = consensus.shards().iter().map(|(_, it)| it.owner).collect();
        let request = &StateNodeRequest::Usage(vec![(user.to_owned(), local)]);
        let requests = nodes.into_iter().filter(|node| node != me).map(|node| async move {
            match query_node(net, node, request, deadline).await? {
                StateNodeResponse::Usage(used) => used.first().copied(),
                _ => None,
            }
        });
        join_all(requests)
            .await
            .into_iter()
            .try_fold(local, |sum, it| Some(sum.saturating_add(it?)))
    }

    pub fn local(&self) -> &LocalTier {
        &self.inner.local
    }

    /// The interface for running calls.
    pub fn provider(&self) -> Arc<dyn StateProvider> {
        Arc::new(self.inner.local.clone())
    }

    /// Lists values on the shards that this node serves.
    pub async fn list_served(&self, list: ListValues) -> Vec<ListedValue> {
        self.inner.driver_handle.list(list).await.map_or_else(Vec::new, |(values, _)| values)
    }

    /// Lists values in key order, and returns the number of shards covered. That is fewer than all
    /// if some primaries do not reply.
    pub async fn list(&self, list: ListValues, deadline: Instant) -> (Vec<ListedValue>, u32) {
        let StateInner { me, net, consensus, driver_handle, .. } = &*self.inner;
        let shards = consensus.shards();
        let nodes: BTreeSet<NodeId> = shards.iter().map(|(_, shard)| shard.owner).collect();
        let requests = nodes.into_iter().map(|node| {
            let list = list.clone();
            async move {
                if node == *me {
                    return timeout_at(deadline.into(), driver_handle.list(list)).await.ok()?;
                }
                match query_node(net, node, &StateNodeRequest::List(list), deadline).await? {
                    StateNodeResponse::Listed { values, shards } => Some((values, shards)),
                    _ => None,
                }
            }
        });
        // Use a set, because both primaries may reply for a shard that is moving.
        let (mut all, mut served) = (Vec::new(), ShardSet::default());
        for (values, shards) in join_all(requests).await.into_iter().flatten() {
            all.extend(values);
            served = served.union(shards);
        }
        all.sort_by(|one: &ListedValue, other: &ListedValue| one.key.cmp(&other.key));
        all.dedup_by(|one, other| one.key == other.key);
        all.truncate(list.limit as usize);
        (all, served.count())
    }

    /// Lists the nodes that cache a value, each with its resident bytes and whether it is mapped.
    pub async fn cached_on(&self, key: &StateKey, deadline: Instant) -> Vec<(NodeId, u64, bool)> {
        let StateInner { me, net, consensus, local, .. } = &*self.inner;
        let requests = consensus.members().into_iter().map(|member| async move {
            let node = member.node;
            if node == *me {
                return local.residency(key).map(|(bytes, mapped)| (node, bytes, mapped));
            }
            match query_node(net, node, &StateNodeRequest::Cached(key.clone()), deadline).await? {
                StateNodeResponse::Cached(Some((bytes, mapped))) => Some((node, bytes, mapped)),
                _ => None,
            }
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Verifies and repairs all replicas of a shard now, and compares them. Calls `on_progress` with
    /// the bytes of each slice that a replica has verified.
    pub async fn verify_shard(
        &self,
        shard: ShardId,
        on_progress: &(dyn Fn(u64) + Sync),
    ) -> ShardVerification {
        self.inner.repair.verify_shard(shard, on_progress).await
    }

    /// Some of the values and durable calls that nodes have failed to repair, each with those nodes.
    pub async fn damaged_items(&self, deadline: Instant) -> BTreeMap<StoredItem, Vec<NodeId>> {
        self.inner.repair.damaged_items(deadline).await
    }

    /// Why this node's replicas are out of service, if they are. Only a restart of the node fixes
    /// this.
    pub fn failure(&self) -> Option<String> {
        let exited = self.inner.owner.lock().as_ref().is_some_and(JoinHandle::is_finished);
        let exited = exited.then(|| "the shard driver has stopped".to_owned());
        self.inner.driver_handle.failure().or(exited)
    }

    /// Stops the driver, waiting at most `grace`. All acknowledged writes are already durable.
    pub async fn stop(&self, grace: Duration) {
        self.inner.eviction.abort();
        self.inner.driver_handle.stop();
        let Some(owner) = self.inner.owner.lock().take() else { return };
        if tokio::time::timeout(grace, owner).await.is_err() {
            tracing::warn!(
                "timed out waiting for the shard driver to stop; its disk may be unresponsive"
            );
        }
    }
}
