//! Lists actors by user, function and key. The cost of a page does not depend on its position.

use faasm_types::id::{FunctionKey, Name};
use faasm_wire::actors::ActorId;
use faasm_wire::state::shards::ACTOR_KEY_PREFIX;
use faasm_wire::state::{ListValues, MAX_LISTED};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::error::ActorStoreError;
use crate::store::{ActorStore, actor_id, key_prefix, state_key};
use crate::stored::StoredActor;

/// Each header takes a request to its primary, and a blocking thread there.
pub(crate) const CONCURRENT_LOOKUPS: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ActorScope {
    All,
    User(Name),
    Function(FunctionKey),
}

#[derive(Debug)]
pub struct ActorPage {
    /// It omits actors that were deleted recently, so even an empty page may have a next.
    pub actors: Vec<StoredActor>,
    /// The actors whose headers cannot be read.
    pub damaged: Vec<ActorId>,
    /// The `after` of the next page, unless this is known to be the last.
    pub next: Option<ActorId>,
}

impl ActorStore {
    async fn list_ids(
        &self,
        scope: &ActorScope,
        after: Option<&ActorId>,
        limit: u32,
    ) -> Result<Vec<ActorId>, ActorStoreError> {
        let (user, prefix) = match scope {
            ActorScope::All => (String::new(), ACTOR_KEY_PREFIX.to_owned()),
            ActorScope::User(user) => (user.to_string(), ACTOR_KEY_PREFIX.to_owned()),
            ActorScope::Function(function) => (function.user.to_string(), key_prefix(function)),
        };
        let list = ListValues { user, prefix, after: after.map(state_key), limit };
        let values = self.cluster.list(list).await?;
        let ids: Option<_> = values.iter().map(|value| actor_id(&value.key)).collect();
        ids.ok_or_else(|| ActorStoreError::Unavailable("a primary listed an invalid key".into()))
    }

    /// Lists up to `limit` actors, and at most [`MAX_LISTED`]. Fails unless all shards respond.
    pub async fn list(
        &self,
        scope: &ActorScope,
        after: Option<&ActorId>,
        limit: u32,
    ) -> Result<ActorPage, ActorStoreError> {
        let mut page = self.list_with_deleted(scope, after, limit).await?;
        page.actors.retain(StoredActor::exists);
        Ok(page)
    }

    /// Like [`Self::list`], with deletion markers.
    pub async fn list_with_deleted(
        &self,
        scope: &ActorScope,
        after: Option<&ActorId>,
        limit: u32,
    ) -> Result<ActorPage, ActorStoreError> {
        let limit = limit.clamp(1, MAX_LISTED);
        // One more shows whether there is a next page.
        let requested = MAX_LISTED.min(limit + 1);
        let mut ids = self.list_ids(scope, after, requested).await?;
        let has_more = ids.len() == requested as usize;
        ids.truncate(limit as usize);
        let next = ids.last().filter(|_| has_more).cloned();
        let lookups =
            stream::iter(ids).map(|id| async move { self.lookup_with_deleted(&id).await });
        let mut lookups = lookups.buffered(CONCURRENT_LOOKUPS).boxed();
        let mut page = ActorPage { actors: Vec::new(), damaged: Vec::new(), next };
        while let Some(found) = lookups.next().await {
            match found {
                Err(ActorStoreError::Damaged(id, _)) => page.damaged.push(id),
                found => page.actors.extend(found?),
            }
        }
        Ok(page)
    }

    /// Yields every actor that exists throughout the scan, and possibly others. Fails at a damaged
    /// one, because callers delete what no actor uses.
    pub fn scan<'a>(
        &'a self,
        scope: &'a ActorScope,
    ) -> BoxStream<'a, Result<StoredActor, ActorStoreError>> {
        self.scan_with_deleted(scope).try_filter(|actor| std::future::ready(actor.exists())).boxed()
    }

    pub fn scan_with_deleted<'a>(
        &'a self,
        scope: &'a ActorScope,
    ) -> BoxStream<'a, Result<StoredActor, ActorStoreError>> {
        let pages =
            stream::try_unfold(Some(None), move |cursor: Option<Option<ActorId>>| async move {
                let Some(after) = cursor else { return Ok::<_, ActorStoreError>(None) };
                let page = self.list_with_deleted(scope, after.as_ref(), MAX_LISTED).await?;
                if let Some(id) = page.damaged.first() {
                    return Err(ActorStoreError::Damaged(id.clone(), "its header is unreadable"));
                }
                Ok(Some((stream::iter(page.actors).map(Ok), page.next.map(Some))))
            });
        pages.try_flatten().boxed()
    }

    pub async fn has_actors(&self, function: &FunctionKey) -> Result<bool, ActorStoreError> {
        let scope = ActorScope::Function(function.clone());
        let ActorPage { actors, damaged, next } = self.list(&scope, None, 1).await?;
        Ok(!actors.is_empty()
            || !damaged.is_empty()
            || (next.is_some() && self.scan(&scope).try_next().await?.is_some()))
    }
}
