//! Searches for needed blobs that have no durable replica where they belong, and stores them again.
//!
//! Such a blob may be in a cache, or in the other backend while the cluster moves to a bucket. Only
//! a search that every live node has answered shows that it is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::{BlobHash, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::remote::RemoteBlobs;
use super::transfer::{self, TransferBudget};
use super::transfer_error::TransferError;
use super::{BlobBackend, BlobError, Blobs};

/// The timeout of the download and of the upload of one blob.
const COPY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the result of an unsuccessful search is used before the search is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns whether a node is a peer that may be asked for blobs.
pub type PeerFilter = Box<dyn Fn(NodeId) -> bool + Send + Sync>;

pub struct BlobSearch {
    remote: Arc<dyn RemoteBlobs>,
    can_ask: PeerFilter,
    budget: TransferBudget,
    state: Mutex<SearchState>,
    requested: Notify,
}

/// The size of the registry bounds both collections.
#[derive(Default)]
struct SearchState {
    queue: BTreeSet<BlobHash>,
    live: Vec<NodeId>,
    /// The blobs that none of `live` had, and when.
    not_found: BTreeMap<BlobHash, Instant>,
}

impl BlobSearch {
    pub fn new(
        remote: Arc<dyn RemoteBlobs>,
        can_ask: PeerFilter,
        transfer_bytes: u64,
    ) -> Arc<Self> {
        let budget = TransferBudget::new(transfer_bytes);
        let (state, requested) = (Mutex::default(), Notify::new());
        Arc::new(Self { remote, can_ask, budget, state, requested })
    }

    /// Queues searches for `hashes`, and returns those that are known to be on none of `live`.
    pub fn request(&self, mut hashes: BTreeSet<BlobHash>, live: &[NodeId]) -> BTreeSet<BlobHash> {
        let SearchState { queue, live: searched, not_found } = &mut *self.state.lock();
        if searched != live {
            *searched = live.to_vec();
            not_found.clear();
        }
        not_found.retain(|hash, at| hashes.contains(hash) || at.elapsed() < REPEAT_INTERVAL);
        let is_due = |hash: &&BlobHash| {
            not_found.get(*hash).is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL)
        };
        queue.extend(hashes.iter().filter(is_due));
        if !queue.is_empty() {
            self.requested.notify_one();
        }
        hashes.retain(|hash| not_found.contains_key(hash));
        hashes
    }

    /// Fetches a blob from any connected peer.
    pub async fn fetch(
        &self,
        hash: BlobHash,
        deadline: Instant,
    ) -> Result<Option<Bytes>, BlobError> {
        let peers = self.remote.peers().borrow().clone();
        let connected: Vec<_> =
            peers.iter().filter(|(_, peer)| peer.up.is_some()).map(|(node, _)| *node).collect();
        self.fetch_from(&connected, hash, deadline).await
    }

    /// Returns `None` only if all of `nodes` confirm that they lack the blob.
    async fn fetch_from(
        &self,
        nodes: &[NodeId],
        hash: BlobHash,
        deadline: Instant,
    ) -> Result<Option<Bytes>, BlobError> {
        let mut result = Ok(None);
        for node in super::rendezvous::ranked(&hash, nodes) {
            if !(self.can_ask)(node) {
                continue;
            }
            match transfer::fetch(&*self.remote, node, hash, &self.budget, deadline).await {
                Ok(bytes) => return Ok(Some(bytes)),
                Err(TransferError::NotFound) => {}
                Err(error) => result = Err(BlobError::Unavailable(error.describe(node))),
            }
        }
        result
    }
}

impl Blobs {
    /// Performs the requested searches. One that fails is requested again by the next census.
    pub(super) async fn run_searches(&self) {
        loop {
            self.search.requested.notified().await;
            let (queue, live) = {
                let state = self.search.state.lock();
                (state.queue.clone(), state.live.clone())
            };
            let mut failure = None;
            for hash in queue {
                let found = self.store_again(hash, &live).await;
                let mut state = self.search.state.lock();
                state.queue.remove(&hash);
                match found {
                    Ok(false) if state.live == live => {
                        state.not_found.insert(hash, Instant::now());
                    }
                    Ok(_) => {
                        state.not_found.remove(&hash);
                    }
                    Err(error) => failure = Some(error),
                }
            }
            if let Some(error) = failure {
                tracing::info!(%error, "the search for missing blobs is incomplete");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Returns whether the blob was found.
    async fn store_again(&self, hash: BlobHash, live: &[NodeId]) -> Result<bool, BlobError> {
        let deadline = Instant::now() + COPY_TIMEOUT;
        let mut bytes = match &self.backend {
            BlobBackend::Nodes(store, _) => store.local.read(&hash).await?,
            BlobBackend::Bucket(store) => {
                if store.bucket.contains(&hash).await? {
                    return Ok(true);
                }
                store.find(hash, deadline).await?
            }
        };
        if bytes.is_none() {
            bytes = self.search.fetch_from(live, hash, deadline).await?;
        }
        let Some(bytes) = bytes else { return Ok(false) };
        self.put_pinned(bytes, Instant::now() + COPY_TIMEOUT, &self.pin([])).await?;
        Ok(true)
    }
}
