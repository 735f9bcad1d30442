//! What the store needs from consensus and from the state, besides reading and writing values.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_cipher::CipherKey;
use faasm_consensus::Consensus;
use faasm_consensus::cut::table::CutTable;
use faasm_state::overview::{NodeOverview, StateOverview};
use faasm_types::id::FunctionKey;
use faasm_wire::actors::ActorId;
use faasm_wire::consensus::SessionId;
use faasm_wire::consensus::cut::{CutCommand, CutPhase};
use faasm_wire::function::FunctionEntry;
use faasm_wire::state::{ListValues, ListedValue};
use futures_util::future::BoxFuture;

use crate::error::ActorStoreError;

/// Outlasts an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// A backup that has held all writes for this long has stalled, and fails.
const MAX_HOLD: Duration = Duration::from_secs(3);

pub type StoreFuture<'a, T> = BoxFuture<'a, Result<T, ActorStoreError>>;

pub trait StoreCluster: Send + Sync {
    /// The retained versions in this node's replica of the registry. The last is the current one.
    fn versions(&self, function: &FunctionKey) -> Vec<Arc<FunctionEntry>>;
    /// Waits until that replica has every committed change.
    fn catch_up(&self) -> StoreFuture<'_, ()>;
    fn has_session(&self) -> bool;
    fn session_is_over(&self, session: SessionId) -> bool;
    /// That of the open cut, in this node's replica.
    fn cut_phase(&self) -> Option<CutPhase>;
    /// Waits while a backup holds all writes, and returns its cut if that is being copied. The
    /// answer takes into account at least the cut `known`.
    fn copying_cut(&self, known: u64) -> StoreFuture<'_, Option<u64>>;
    /// Closes a cut for which an actor could not be copied, so that its backup fails.
    fn abort_cut<'a>(
        &'a self,
        cut: u64,
        actor: &'a ActorId,
        cause: ActorStoreError,
    ) -> StoreFuture<'a, ()>;
    fn wrap_key<'a>(&'a self, actor: &'a ActorId, key: CipherKey) -> StoreFuture<'a, String>;
    fn unwrap_key<'a>(&'a self, actor: &'a ActorId, wrapped: &'a str)
    -> StoreFuture<'a, CipherKey>;
    /// Fails unless the listing covers every shard.
    fn list(&self, list: ListValues) -> StoreFuture<'_, Vec<ListedValue>>;
}

pub struct NodeStoreCluster {
    pub consensus: Consensus,
    pub overview: NodeOverview,
}

impl NodeStoreCluster {
    async fn wait_for_change(&self, held: CutTable) -> Result<(), ActorStoreError> {
        let mut cuts = self.consensus.watch_cut();
        let changed = async { cuts.wait_for(|cut| *cut != held).await.is_ok() };
        if tokio::time::timeout(MAX_HOLD, changed).await == Ok(true) {
            return Ok(());
        }
        self.close_cut(held.latest).await
    }

    async fn close_cut(&self, id: u64) -> Result<(), ActorStoreError> {
        self.consensus
            .change_cut(CutCommand::Close { id }, Instant::now() + REQUEST_TIMEOUT)
            .await?;
        Ok(())
    }
}

/// The associated data of an actor's wrapped key.
fn key_context(actor: &ActorId) -> String {
    format!("actor {}/{}", actor.function, actor.key.as_str())
}

impl StoreCluster for NodeStoreCluster {
    fn versions(&self, function: &FunctionKey) -> Vec<Arc<FunctionEntry>> {
        self.consensus.function_versions(function)
    }

    fn catch_up(&self) -> StoreFuture<'_, ()> {
        let barrier = self.consensus.read_barrier(Instant::now() + REQUEST_TIMEOUT);
        Box::pin(async { Ok(barrier.await.map(drop)?) })
    }

    fn has_session(&self) -> bool {
        self.consensus.session_is_live()
    }

    fn session_is_over(&self, session: SessionId) -> bool {
        self.consensus.applied_index() >= session.opened
            && self.consensus.session_of(session.node) != Some(session.opened)
    }

    fn cut_phase(&self) -> Option<CutPhase> {
        self.consensus.cut().phase()
    }

    fn copying_cut(&self, known: u64) -> StoreFuture<'_, Option<u64>> {
        Box::pin(async move {
            if self.consensus.cut().latest < known {
                self.catch_up().await?;
            }
            loop {
                let cut = self.consensus.cut();
                match cut.phase() {
                    None | Some(CutPhase::Open) => return Ok(None),
                    Some(CutPhase::Copy) => return Ok(Some(cut.latest)),
                    Some(CutPhase::Hold) => Box::pin(self.wait_for_change(cut)).await?,
                }
            }
        })
    }

    fn abort_cut<'a>(
        &'a self,
        cut: u64,
        actor: &'a ActorId,
        cause: ActorStoreError,
    ) -> StoreFuture<'a, ()> {
        tracing::warn!(%actor, error = %cause, "failed to copy an actor, so the running backup fails");
        Box::pin(self.close_cut(cut))
    }

    fn wrap_key<'a>(&'a self, actor: &'a ActorId, key: CipherKey) -> StoreFuture<'a, String> {
        Box::pin(async move { Ok(self.consensus.wrap_key(&key_context(actor), &key).await?) })
    }

    fn unwrap_key<'a>(
        &'a self,
        actor: &'a ActorId,
        wrapped: &'a str,
    ) -> StoreFuture<'a, CipherKey> {
        Box::pin(async move { Ok(self.consensus.unwrap_key(&key_context(actor), wrapped).await?) })
    }

    fn list(&self, list: ListValues) -> StoreFuture<'_, Vec<ListedValue>> {
        let listing = self.overview.list(list, Instant::now() + REQUEST_TIMEOUT);
        Box::pin(async { Ok(listing.await?) })
    }
}
