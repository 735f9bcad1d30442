//! Preserves each actor as it was at the instant of a backup's cut, by copy-on-write.
//!
//! No node begins a write during that instant. The first later write of an actor *stamps* its header
//! with its previous length. Commits only append, so that prefix is the actor at the cut. Before
//! a write replaces or deletes the value, the prefix is copied to another one.
//!
//! Every unstamped write began before every stamped one, and so depends on none of them.

use std::sync::Arc;

use bytes::Bytes;
use faasm_wire::actors::{ActorId, ActorMode};
use faasm_wire::consensus::cut::CutPhase;
use faasm_wire::state::shards::ACTOR_COPY_PREFIX;
use faasm_wire::state::{ListValues, MAX_LISTED, WriteCondition};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::error::ActorStoreError;
use crate::header::{CutPrefix, CutStamp, HEADER_BYTES, StoredHeader};
use crate::list::CONCURRENT_LOOKUPS;
use crate::read::StoredFragments;
use crate::store::{ActorStore, parse_copy_key};
use crate::stored::{DELETED_GENERATION, StoredActor};
use crate::write::ValueUpdate;

impl StoredActor {
    /// The stamp that a write after this revision must have.
    fn stamp_for(&self, cut: u64) -> CutStamp {
        let directory = self.header();
        let prefix = CutPrefix {
            len: self.len,
            wake_ms: directory.wake_ms,
            failed_messages: directory.extension.failed_messages,
            has_image: self.header.layout.has_image,
            was_deleted: !self.exists(),
            was_outdated: self.mode() == ActorMode::Volatile && directory.owner.is_some(),
        };
        let own = self.header.stamp.filter(|stamp| stamp.cut == cut);
        own.unwrap_or(CutStamp { cut, prefix: Some(prefix) })
    }

    /// The actor at the instant of a cut, without an owner. Returns `None` if it did not exist then,
    /// or if [`ActorStore::copies`] has it instead.
    pub fn as_of(mut self, cut: u64) -> Option<Self> {
        let prefix = self.stamp_for(cut).prefix?;
        let mut header = StoredHeader { stamp: None, ..StoredHeader::clone(&self.header) };
        header.directory.owner = None;
        header.directory.wake_ms = prefix.wake_ms;
        header.directory.extension.failed_messages = prefix.failed_messages;
        header.layout.has_image = prefix.has_image;
        if prefix.was_deleted && self.exists() {
            // A claim has created the successor of a deletion marker since.
            header.directory.generation = DELETED_GENERATION;
            header.directory.creation = header.directory.creation.wrapping_sub(1);
        }
        self.header = Arc::new(header);
        self.len = prefix.len;
        let record_bytes = prefix.len as usize - HEADER_BYTES;
        self.inline_records = self.inline_records.map(|all| all.slice(..record_bytes));
        Some(if prefix.was_outdated { self.restarted() } else { self })
    }

    /// A volatile actor as the loss of its owner leaves it: empty, in its next generation.
    pub(crate) fn restarted(mut self) -> Self {
        let mut directory = self.header();
        directory.generation += 1;
        directory.wake_ms = None;
        self.header = Arc::new(StoredHeader::new(directory, self.header.code));
        self.len = HEADER_BYTES as u64;
        self.inline_records = Some(Bytes::new());
        self
    }
}

impl ActorStore {
    /// Whether a backup has begun, and has yet to choose its instant.
    pub fn is_cut_pending(&self) -> bool {
        matches!(self.cluster.cut_phase(), Some(CutPhase::Open | CutPhase::Hold))
    }

    /// Waits until the actor may be written, and returns the stamp for the write that follows
    /// `previous`. Its contents must have been decided before.
    pub(crate) async fn stamp_after(
        &self,
        previous: Option<&StoredActor>,
    ) -> Result<Option<CutStamp>, ActorStoreError> {
        let stamped = previous.and_then(|actor| actor.header.stamp).map_or(0, |stamp| stamp.cut);
        let Some(cut) = self.cluster.copying_cut(stamped).await? else { return Ok(None) };
        Ok(Some(previous.map_or(CutStamp { cut, prefix: None }, |actor| actor.stamp_for(cut))))
    }

    /// Like [`Self::stamp_after`], for a write that replaces or deletes the value. Also returns the
    /// revision on which that must depend.
    pub(crate) async fn preserve(
        &self,
        previous: &StoredActor,
    ) -> Result<(Option<CutStamp>, StoredActor), ActorStoreError> {
        let stamp = self.stamp_after(Some(previous)).await?;
        let Some(CutStamp { cut, prefix: Some(_) }) = stamp else {
            return Ok((stamp, previous.clone()));
        };
        // This write fails for a fenced owner, whose revision may be older than the cut.
        let stamped = if previous.header.stamp == stamp {
            previous.clone()
        } else {
            let header = StoredHeader::clone(&previous.header);
            Box::pin(self.write_header(&previous.id, Some(previous), header)).await?
        };
        match Box::pin(self.copy(stamped.clone(), cut)).await {
            Ok(()) => {}
            Err(ActorStoreError::Conflict) => return Err(ActorStoreError::Conflict),
            // The backup fails, and not the actor.
            Err(error) => self.cluster.abort_cut(cut, &previous.id, error).await?,
        }
        Ok((Some(CutStamp { cut, prefix: None }), stamped))
    }

    async fn copy(&self, actor: StoredActor, cut: u64) -> Result<(), ActorStoreError> {
        let Some(actor) = actor.as_of(cut) else { return Ok(()) };
        let header = StoredHeader::clone(&actor.header);
        let mut copy = ValueUpdate::overwriting(self, &actor.id, Some(cut), header);
        let mut records = StoredFragments::new(self, actor);
        while let Some(bytes) = records.next().await? {
            copy.extend(&bytes).await?;
        }
        copy.commit().await.map(drop)
    }

    /// The actors that have been replaced or deleted since a cut. A scan of the actors must precede
    /// this, and may have found some of them too.
    pub fn copies(&self, cut: u64) -> BoxStream<'_, Result<ActorId, ActorStoreError>> {
        let keys = self.copy_keys(format!("{ACTOR_COPY_PREFIX}{cut}/"));
        keys.map_ok(|(_, id)| id).boxed()
    }

    /// Reads one of the [`Self::copies`].
    pub async fn lookup_copy(
        &self,
        id: &ActorId,
        cut: u64,
    ) -> Result<Option<StoredActor>, ActorStoreError> {
        self.lookup_at(id, Some(cut)).await
    }

    /// Deletes the copies for the cuts up to `closed`, which no backup can complete any more.
    pub async fn delete_copies(&self, closed: u64) -> Result<(), ActorStoreError> {
        let delete = |(cut, id): (u64, ActorId)| async move {
            if cut <= closed {
                self.value_at(&id, Some(cut)).delete(WriteCondition::Any).await?;
            }
            Ok(())
        };
        let keys = self.copy_keys(ACTOR_COPY_PREFIX.to_owned());
        keys.try_for_each_concurrent(CONCURRENT_LOOKUPS, delete).await
    }

    fn copy_keys(&self, prefix: String) -> BoxStream<'_, Result<(u64, ActorId), ActorStoreError>> {
        let first = ListValues { user: String::new(), prefix, after: None, limit: MAX_LISTED };
        let pages = stream::try_unfold(Some(first), move |list| async move {
            let Some(list) = list else { return Ok::<_, ActorStoreError>(None) };
            let values = self.cluster.list(list.clone()).await?;
            let last = values.last().filter(|_| values.len() == MAX_LISTED as usize);
            let next = last.map(|last| ListValues { after: Some(last.key.clone()), ..list });
            let invalid = || ActorStoreError::Unavailable("a primary listed an invalid key".into());
            let keys: Vec<_> =
                values.iter().map(|it| parse_copy_key(&it.key).ok_or_else(invalid)).collect();
            Ok(Some((stream::iter(keys), next)))
        });
        pages.try_flatten().boxed()
    }
}
