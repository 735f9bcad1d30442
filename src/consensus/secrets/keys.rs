//! Creates the cluster key, and distributes it over the nodes' mutually authenticated connections.

use std::path::Path;
use std::time::{Duration, Instant};

use faasm_cipher::{CipherKey, KeyId};
use faasm_types::id::NodeId;
use faasm_util::backoff::Backoff;
use faasm_wire::consensus::secrets::SecretCommand;
use faasm_wire::consensus::{ConsensusRequest, ConsensusResponse};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::error::SecretError;
use super::local::LocalSecrets;
use crate::handle::Consensus;
use crate::raft::transport::RaftRequestError;

/// How long a peer may take to return or store a key.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// Much longer than a leader election.
pub(super) const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The initial and maximum pause between attempts to fetch a missing key.
const FETCH_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

impl Consensus {
    pub(super) fn local_secrets(&self) -> &LocalSecrets {
        &self.inner.shared.secrets
    }

    /// Loads this node's keys from `dir`. Call it before the node accepts connections.
    pub fn open_keyring(&self, dir: &Path) -> std::io::Result<()> {
        self.local_secrets().keyring.open(dir)
    }

    /// Fetches every registered key that this node lacks, without waiting until it is needed, so
    /// that any single node can outlive the others. Runs until it is dropped.
    pub async fn replicate_keys(self) {
        let mut backoff = Backoff::new(FETCH_BACKOFF.0, FETCH_BACKOFF.1);
        let mut reported = Vec::new();
        loop {
            let mut errors = Vec::new();
            for id in self.secrets().keys() {
                errors.extend(self.fetch_key(*id).await.err());
            }
            for error in errors.iter().filter(|error| !reported.contains(*error)) {
                tracing::warn!("{error}");
            }
            reported = errors;
            if reported.is_empty() {
                backoff = Backoff::new(FETCH_BACKOFF.0, FETCH_BACKOFF.1);
                self.local_secrets().table_changed.notified().await;
            } else {
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }

    /// Whether a node has a key on its disk, or `None` if it does not respond.
    pub async fn has_key(&self, node: NodeId, id: KeyId) -> Option<bool> {
        if node == self.inner.me {
            return Some(self.local_secrets().keyring.get(id).is_some());
        }
        match self.request_peer(node, ConsensusRequest::FetchKey(id)).await {
            Ok(ConsensusResponse::Key(key)) => Some(key.is_some()),
            _ => None,
        }
    }

    /// Returns a key, after fetching and storing it if this node lacks it.
    pub(super) async fn fetch_key(&self, id: KeyId) -> Result<CipherKey, SecretError> {
        if let Some(key) = self.local_secrets().keyring.get(id) {
            return Ok(key);
        }
        let request = |node| self.request_peer(node, ConsensusRequest::FetchKey(id));
        let mut responses: FuturesUnordered<_> = self.peers().into_iter().map(request).collect();
        let mut all_lack_it = self.membership().is_bootstrapped();
        while let Some(response) = responses.next().await {
            match response {
                Ok(ConsensusResponse::Key(Some(key))) if key.id() == id => {
                    self.store_key(key).await?;
                    tracing::info!(%id, "fetched the key that encrypts secrets");
                    return Ok(key);
                }
                Ok(ConsensusResponse::Key(None)) => {}
                _ => all_lack_it = false,
            }
        }
        Err(if all_lack_it { SecretError::KeyLost(id) } else { SecretError::KeyUnavailable(id) })
    }

    /// Returns the key for new ciphertexts. Creates one if the cluster has none, or if every member
    /// confirms that it lacks the current one. The latter loses nothing more: a ciphertext names its
    /// key, so it becomes readable again if that key's file is put back.
    pub(super) async fn current_key(&self) -> Result<CipherKey, SecretError> {
        let local = self.local_secrets();
        if let Some(key) = self.secrets().current_key().and_then(|id| local.keyring.get(id)) {
            return Ok(key);
        }
        // Before the lock, so that requests do not queue up while there is no quorum.
        self.read_barrier(Instant::now() + PROPOSAL_TIMEOUT).await?;
        let _creating = local.key_creation.lock().await;
        let table = self.secrets();
        let previous = table.current_key();
        if let Some(id) = previous {
            match self.fetch_key(id).await {
                Err(SecretError::KeyLost(_)) => tracing::warn!(%id, "replacing a lost key"),
                fetched => return fetched,
            }
        }
        let key = local.keyring.unregistered(table.keys()).unwrap_or_else(CipherKey::generate);
        self.store_on_quorum(key).await?;
        let command = SecretCommand::AddKey { previous, id: key.id() };
        // If the command is rejected, another node's key has won, and serves equally well.
        let applied = self.propose(command.into(), Instant::now() + PROPOSAL_TIMEOUT).await?;
        self.wait_applied(applied.index, Instant::now() + PROPOSAL_TIMEOUT).await;
        match self.secrets().current_key() {
            Some(id) => self.fetch_key(id).await,
            None => Err(SecretError::KeyNotStored(format!("{:?}", applied.response))),
        }
    }

    /// Sends a key to all members, and succeeds if it is durable on a majority of the voters.
    async fn store_on_quorum(&self, key: CipherKey) -> Result<(), SecretError> {
        self.store_key(key).await?;
        let store = async |node| {
            let response = self.request_peer(node, ConsensusRequest::StoreKey(key)).await;
            (response == Ok(ConsensusResponse::KeyStored(true))).then_some(node)
        };
        let stored = join_all(self.peers().into_iter().map(store)).await;
        let voters = self.status().voters;
        let has_key = |node: &&NodeId| **node == self.inner.me || stored.contains(&Some(**node));
        let (count, total) = (voters.iter().filter(has_key).count(), voters.len());
        match 2 * count > total {
            true => Ok(()),
            false => Err(SecretError::KeyNotStored(format!(
                "only {count} of {total} voters have it; retry when a majority is reachable"
            ))),
        }
    }

    async fn store_key(&self, key: CipherKey) -> Result<(), SecretError> {
        let shared = self.inner.shared.clone();
        let stored = self.inner.runtime.spawn_blocking(move || shared.secrets.keyring.store(key));
        let stored = stored.await.map_err(std::io::Error::other).and_then(|stored| stored);
        stored.map_err(|error| SecretError::KeyNotStored(error.to_string()))
    }

    fn peers(&self) -> Vec<NodeId> {
        let members = self.members().into_iter().map(|member| member.node);
        members.filter(|node| *node != self.inner.me).collect()
    }

    fn request_peer(
        &self,
        node: NodeId,
        request: ConsensusRequest,
    ) -> futures_util::future::BoxFuture<'static, Result<ConsensusResponse, RaftRequestError>> {
        self.inner.transport.request(node, request, Instant::now() + PEER_TIMEOUT)
    }
}
