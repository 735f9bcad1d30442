//! What the store needs from consensus and from the state, besides reading and writing values.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_cipher::CipherKey;
use faasm_consensus::Consensus;
use faasm_state::overview::{NodeOverview, StateOverview};
use faasm_types::id::FunctionKey;
use faasm_wire::actors::ActorId;
use faasm_wire::consensus::SessionId;
use faasm_wire::function::FunctionEntry;
use faasm_wire::state::{ListValues, ListedValue};
use futures_util::future::BoxFuture;

use crate::error::ActorStoreError;

/// Outlasts an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

pub type StoreFuture<'a, T> = BoxFuture<'a, Result<T, ActorStoreError>>;

pub trait StoreCluster: Send + Sync {
    /// The retained versions in this node's replica of the registry. The last is the current one.
    fn versions(&self, function: &FunctionKey) -> Vec<Arc<FunctionEntry>>;
    /// Waits until that replica has every committed change.
    fn catch_up(&self) -> StoreFuture<'_, ()>;
    fn has_session(&self) -> bool;
    fn session_is_over(&self, session: SessionId) -> bool;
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
