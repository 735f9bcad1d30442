//! The handle of the store, and the names of actors' values.

use std::sync::Arc;

use faasm_cipher::CipherKey;
use faasm_consensus::Consensus;
use faasm_state::State;
use faasm_state::global::{GlobalTier, StateError};
use faasm_state::overview::NodeOverview;
use faasm_state::stream::GlobalValue;
use faasm_types::id::{FunctionKey, NodeId};
use faasm_wire::actors::{ActorId, ActorKey};
use faasm_wire::state::shards::{ACTOR_COPY_PREFIX, ACTOR_KEY_PREFIX, StateKey};
use faasm_wire::state::{ByteExtent, CHUNK, OpRejection, WriteCondition};

use crate::cluster::{NodeStoreCluster, StoreCluster};
use crate::error::ActorStoreError;
use crate::header::{HEADER_BYTES, StoredHeader};
use crate::record::RecordCodec;
use crate::stored::StoredActor;

/// Reads and writes stored actors. It keeps nothing in memory for any of them. Cheap to clone.
#[derive(Clone)]
pub struct ActorStore {
    pub(crate) global: Arc<dyn GlobalTier>,
    pub(crate) cluster: Arc<dyn StoreCluster>,
}

/// What the keys of a function's actors start with.
pub fn key_prefix(function: &FunctionKey) -> String {
    format!("{ACTOR_KEY_PREFIX}{}/", function.name)
}

pub fn state_key(id: &ActorId) -> StateKey {
    StateKey { user: id.function.user.to_string(), key: key_prefix(&id.function) + id.key.as_str() }
}

/// The inverse of [`state_key`].
pub fn actor_id(value: &StateKey) -> Option<ActorId> {
    parse_actor(&value.user, value.key.strip_prefix(ACTOR_KEY_PREFIX)?)
}

/// The key of an actor's copy for a cut, or else of the actor itself.
pub fn key_at(id: &ActorId, cut: Option<u64>) -> StateKey {
    let Some(cut) = cut else { return state_key(id) };
    let key = format!("{ACTOR_COPY_PREFIX}{cut}/{}/{}", id.function.name, id.key.as_str());
    StateKey { user: id.function.user.to_string(), key }
}

/// The inverse of [`key_at`] for a copy.
pub fn parse_copy_key(value: &StateKey) -> Option<(u64, ActorId)> {
    let (cut, actor) = value.key.strip_prefix(ACTOR_COPY_PREFIX)?.split_once('/')?;
    Some((cut.parse().ok()?, parse_actor(&value.user, actor)?))
}

fn parse_actor(user: &str, name_and_key: &str) -> Option<ActorId> {
    let (name, key) = name_and_key.split_once('/')?;
    let function = FunctionKey::new(user, name).ok()?;
    Some(ActorId { function, key: ActorKey::new(key).ok()? })
}

impl ActorStore {
    pub fn new(state: State, consensus: Consensus) -> Self {
        let (global, overview) = (state.global(), NodeOverview::new(state, consensus.clone()));
        Self { global, cluster: Arc::new(NodeStoreCluster { consensus, overview }) }
    }

    pub(crate) fn value(&self, id: &ActorId) -> GlobalValue {
        self.value_at(id, None)
    }

    pub(crate) fn value_at(&self, id: &ActorId, cut: Option<u64>) -> GlobalValue {
        GlobalValue::new(self.global.clone(), key_at(id, cut))
    }

    /// Reads the current revision, with one linearizable request.
    pub async fn lookup(&self, id: &ActorId) -> Result<Option<StoredActor>, ActorStoreError> {
        Ok(self.lookup_with_deleted(id).await?.filter(StoredActor::exists))
    }

    /// Like [`Self::lookup`], but also finds a deletion marker, which a claim has to replace.
    pub async fn lookup_with_deleted(
        &self,
        id: &ActorId,
    ) -> Result<Option<StoredActor>, ActorStoreError> {
        self.lookup_at(id, None).await
    }

    pub(crate) async fn lookup_at(
        &self,
        id: &ActorId,
        cut: Option<u64>,
    ) -> Result<Option<StoredActor>, ActorStoreError> {
        let first = match self.value_at(id, cut).read_first(ByteExtent { off: 0, len: CHUNK }).await
        {
            Err(StateError::Rejected(OpRejection::Missing)) => return Ok(None),
            first => first.map_err(|error| ActorStoreError::of_read(id, error))?,
        };
        let header = StoredHeader::decode(&first.bytes)
            .filter(|header| header.fits(first.len))
            .ok_or_else(|| ActorStoreError::Damaged(id.clone(), "its header is invalid"))?;
        let mut actor = StoredActor::new(id.clone(), header, first.version, first.len);
        actor.copied_for = cut;
        if first.bytes.len() as u64 == first.len {
            actor.inline_records = Some(first.bytes.slice(HEADER_BYTES..));
        }
        Ok(Some(actor))
    }

    /// The node that runs the actor, unless its session is known to have ended.
    pub fn live_owner(&self, actor: &StoredActor) -> Option<NodeId> {
        let owner = actor.header().owner?;
        (!self.cluster.session_is_over(owner)).then_some(owner.node)
    }

    pub async fn delete(&self, actor: &StoredActor) -> Result<(), ActorStoreError> {
        let (_, actor) = self.preserve(actor).await?;
        self.value(&actor.id).delete(WriteCondition::Version(actor.revision)).await?;
        Ok(())
    }

    /// Deletes an actor whose header is damaged. Returns false if it has become readable, or is gone.
    pub async fn delete_damaged(&self, id: &ActorId) -> Result<bool, ActorStoreError> {
        let value = self.value(id);
        let Some(stat) = value.stat().await? else { return Ok(false) };
        match self.lookup_with_deleted(id).await {
            Err(ActorStoreError::Damaged(..)) => {}
            found => return found.map(|_| false),
        }
        value.delete(WriteCondition::Version(stat.version)).await?;
        Ok(true)
    }

    /// Deletes the actor even if it has been written since, but not a successor of the same name.
    pub(crate) async fn delete_any_revision(
        &self,
        actor: &StoredActor,
    ) -> Result<(), ActorStoreError> {
        let condition = WriteCondition::Generation(actor.revision.generation);
        match self.value(&actor.id).delete(condition).await {
            Ok(_) | Err(StateError::Rejected(OpRejection::Stale)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// The actor's key, if its records are encrypted.
    pub(crate) async fn key(
        &self,
        id: &ActorId,
        header: &StoredHeader,
    ) -> Result<Option<CipherKey>, ActorStoreError> {
        let Some(wrapped) = &header.wrapped_key else { return Ok(None) };
        self.cluster.unwrap_key(id, wrapped).await.map(Some)
    }

    pub(crate) async fn codec(
        &self,
        id: &ActorId,
        header: &StoredHeader,
    ) -> Result<RecordCodec, ActorStoreError> {
        let encrypted = |key| RecordCodec::encrypted(&key, header.layout.salt);
        Ok(self.key(id, header).await?.map_or_else(RecordCodec::default, encrypted))
    }
}
