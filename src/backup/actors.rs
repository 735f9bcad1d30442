//! Backs up and restores actors.

use std::collections::HashSet;

use bytes::Bytes;
use faasm_actor_store::{
    ActorExport, ActorPage, ActorScope, ActorStore, ActorStoreError, StoredActor,
};
use faasm_cipher::CipherKey;
use faasm_consensus::secrets::SecretError;
use faasm_handles::NodeHandles;
use faasm_types::errno::CallError;
use faasm_util::clock::now_ms;
use faasm_wire::actors::ActorId;
use faasm_wire::protocol::PROTOCOL_0_5;
use faasm_wire::state::MAX_LISTED;
use futures_util::TryStreamExt;

use crate::cut::ActorCut;
use crate::error::{BackupError, about, invalid_record};
use crate::format::record::{BackupActor, BackupRecord, MissingItem};
use crate::functions::ExportedVersions;
use crate::shared::{OutageRetries, WritePool, outlast_outage, require_actor_support};
use crate::sink::RecordSink;
use crate::source::RecordSource;

/// How often an actor is started again because its primary has lost the revision.
const MAX_ATTEMPTS: usize = 10;

fn actor_error(id: &ActorId, error: ActorStoreError) -> BackupError {
    about(format!("actor {id}"), CallError::from(error))
}

fn list_error(error: ActorStoreError) -> BackupError {
    about("the list of actors", CallError::from(error))
}

/// The next page of the actors of all users.
pub async fn list(
    handles: &NodeHandles,
    after: Option<&ActorId>,
    limit: u32,
) -> Result<ActorPage, BackupError> {
    let store = handles.actors.store();
    let read = || async { store.list(&ActorScope::All, after, limit).await.map_err(list_error) };
    outlast_outage(handles, read).await
}

/// Without a cut, each actor is as of one of its commits.
pub async fn export(
    handles: &NodeHandles,
    functions: &ExportedVersions,
    cut: Option<ActorCut>,
    sink: &mut RecordSink,
) -> Result<(), BackupError> {
    let mut exporter = ActorExporter {
        handles,
        functions,
        sink,
        cut: cut.as_ref().map(|cut| cut.id),
        exported: HashSet::new(),
    };
    exporter.export_current().await?;
    if let Some(cut) = cut {
        exporter.export_copies(cut.id).await?;
        cut.confirm().await?;
    }
    Ok(())
}

/// Why one attempt to copy an actor has failed.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Read(#[from] ActorStoreError),
    #[error(transparent)]
    Write(#[from] BackupError),
}

/// Where an attempt finds an actor.
enum ActorSource {
    Listed(Box<StoredActor>),
    Current,
    /// The copy for this cut.
    Copy(u64),
}

struct ActorExporter<'a> {
    handles: &'a NodeHandles,
    functions: &'a ExportedVersions,
    sink: &'a mut RecordSink,
    cut: Option<u64>,
    /// The hashes of the actors of the cut that the backup has.
    exported: HashSet<[u8; 16]>,
}

fn hash_of(id: &ActorId) -> [u8; 16] {
    let hash = blake3::hash(id.to_string().as_bytes());
    *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
}

impl ActorExporter<'_> {
    async fn export_current(&mut self) -> Result<(), BackupError> {
        let store = self.handles.actors.store();
        let mut after = None;
        loop {
            let read = || async {
                store
                    .list_with_deleted(&ActorScope::All, after.as_ref(), MAX_LISTED)
                    .await
                    .map_err(list_error)
            };
            let page = outlast_outage(self.handles, read).await?;
            for actor in page.actors {
                self.export_actor(&actor.id().clone(), ActorSource::Listed(Box::new(actor)))
                    .await?;
            }
            for id in page.damaged {
                self.sink.push_missing(MissingItem::damaged(format!("actor {id}"))).await?;
            }
            let Some(next) = page.next else { return Ok(()) };
            after = Some(next);
        }
    }

    async fn export_copies(&mut self, cut: u64) -> Result<(), BackupError> {
        let store = self.handles.actors.store();
        let read = || async { store.copies(cut).try_collect::<Vec<_>>().await.map_err(list_error) };
        for id in outlast_outage(self.handles, read).await? {
            if !self.exported.contains(&hash_of(&id)) {
                self.export_actor(&id, ActorSource::Copy(cut)).await?;
            }
        }
        Ok(())
    }

    async fn export_actor(
        &mut self,
        id: &ActorId,
        mut source: ActorSource,
    ) -> Result<(), BackupError> {
        let what = format!("actor {id}");
        let mut retries = OutageRetries::default();
        let mut lost_revisions = 0;
        while lost_revisions < MAX_ATTEMPTS {
            let error = match self.try_export(id, &source).await {
                Ok(()) => return Ok(()),
                Err(CopyError::Write(error)) => return Err(error),
                Err(CopyError::Read(error)) => error,
            };
            if matches!(source, ActorSource::Listed(_)) {
                source = ActorSource::Current;
            }
            match error {
                ActorStoreError::Conflict => lost_revisions += 1,
                ActorStoreError::Damaged(..) => {
                    return self.sink.push_missing(MissingItem::damaged(what)).await;
                }
                ActorStoreError::Key(SecretError::KeyLost(_)) => {
                    let reason = error.to_string();
                    return self.sink.push_missing(MissingItem { what, reason, blob: None }).await;
                }
                error => retries.pause(self.handles, actor_error(id, error)).await?,
            }
        }
        let reason =
            "it changes faster than it can be read; write the backup to a faster destination";
        Err(actor_error(id, ActorStoreError::Unavailable(reason.into())))
    }

    async fn try_export(&mut self, id: &ActorId, source: &ActorSource) -> Result<(), CopyError> {
        let store = self.handles.actors.store();
        let found = match source {
            ActorSource::Listed(actor) => Some(StoredActor::clone(actor)),
            ActorSource::Current => store.lookup_with_deleted(id).await?,
            ActorSource::Copy(cut) => store.lookup_copy(id, *cut).await?,
        };
        let found = match self.cut {
            Some(cut) => found.and_then(|actor| actor.as_of(cut)),
            None => found.filter(StoredActor::exists),
        };
        let Some(actor) = found else { return Ok(()) };
        if self.cut.is_some() && self.exported.is_empty() {
            self.sink.push(BackupRecord::ActorCut, &[]).await?;
        }
        copy(store, actor, self.functions, self.sink).await?;
        self.exported.extend(self.cut.map(|_| hash_of(id)));
        Ok(())
    }
}

/// After a failed read, the backup has nothing of the actor.
async fn copy(
    store: &ActorStore,
    actor: StoredActor,
    functions: &ExportedVersions,
    sink: &mut RecordSink,
) -> Result<(), CopyError> {
    let id = actor.id().clone();
    let close =
        if actor.exists() { BackupRecord::CloseActor } else { BackupRecord::CloseDeletedActor };
    let ActorExport { manifest, key, mut records } = store.export(actor).await?;
    let versions = functions.get(&id.function).map_or(&[][..], Vec::as_slice);
    if !manifest.can_run(versions) {
        if manifest.predates_next_version(versions) {
            let what = format!("actor {id}");
            let reason = "it was upgraded to a version that was uploaded during the backup".into();
            sink.push_missing(MissingItem { what, reason, blob: None }).await?;
        }
        // Any other such actor is newer than the backup, or cannot run in this cluster either.
        return Ok(());
    }
    let key = key.as_ref().map_or(&[][..], |key| &key.0);
    let actor = BackupActor { function: id.function.to_string(), key: id.key.clone(), manifest };
    sink.push(BackupRecord::OpenActor(Box::new(actor)), key).await?;
    loop {
        match records.next().await {
            Ok(Some(bytes)) => sink.push(BackupRecord::ActorData, &bytes).await?,
            Ok(None) => return Ok(sink.push(close, &[]).await?),
            Err(error) => {
                sink.push(BackupRecord::Discard, &[]).await?;
                return Err(error.into());
            }
        }
    }
}

/// Handles a [`BackupRecord::ActorCut`].
pub fn require_cut_support(handles: &NodeHandles) -> Result<(), BackupError> {
    if handles.consensus.cluster_version().allows(PROTOCOL_0_5) {
        return Ok(());
    }
    Err(invalid_record(
        "the backup has actors of release 0.5; run `faasm upgrade finalize`, and then restore it again",
    ))
}

/// Restores the actor that a [`BackupRecord::OpenActor`] begins, or returns a warning. `secrets` is
/// that record's payload, unless it cannot be decrypted.
pub async fn restore(
    handles: &NodeHandles,
    BackupActor { function, key, manifest }: BackupActor,
    secrets: Option<Bytes>,
    source: &mut RecordSource,
    pool: &mut WritePool,
) -> Result<Option<String>, BackupError> {
    require_actor_support(handles)?;
    let id = ActorId { function: function.parse()?, key };
    let failed = |error| actor_error(&id, error);
    let Some(secrets) = secrets else {
        while source.next().await?.record == BackupRecord::ActorData {}
        let warning = format!("actor {id} was not restored, because it needs the backup key");
        return Ok((!manifest.is_deletion_marker()).then_some(warning));
    };
    let restored_ms = handles.consensus.cluster_version().allows(PROTOCOL_0_5).then(now_ms);
    let import = handles.actors.store().import(&id, &manifest, parse_key(&secrets)?, restored_ms);
    let (mut import, mut size) = (import.await.map_err(failed)?, 0);
    loop {
        let entry = source.next().await?;
        match entry.record {
            BackupRecord::ActorData => import.write(&entry.payload).await.map_err(failed)?,
            BackupRecord::CloseActor | BackupRecord::CloseDeletedActor
                if size as u64 == manifest.size =>
            {
                break;
            }
            BackupRecord::Discard => return Ok(None),
            _ => return Err(BackupError::MisplacedRecord),
        }
        size += entry.payload.len();
    }
    let commit = async move { import.commit().await.map_err(|error| actor_error(&id, error)) };
    pool.start(size, commit).await.map(|()| None)
}

fn parse_key(secrets: &[u8]) -> Result<Option<CipherKey>, BackupError> {
    if secrets.is_empty() {
        return Ok(None);
    }
    let invalid = |_| invalid_record("the backup has an actor with an invalid encryption key");
    Ok(Some(CipherKey(secrets.try_into().map_err(invalid)?)))
}

/// Arranges for the actors with pending work, and deletion markers, to be woken. A backup omits the calls that
/// would have done that, because it reads them before the actors.
pub async fn schedule_wakes(handles: &NodeHandles) -> Result<(), BackupError> {
    let (mut pool, scope) = (WritePool::new(handles), ActorScope::All);
    let mut stored = handles.actors.store().scan_with_deleted(&scope);
    while let Some(actor) = stored.try_next().await.map_err(list_error)? {
        let Some(at_ms) = actor.header().wake_ms else { continue };
        let (actors, id) = (handles.actors.clone(), actor.id().clone());
        pool.start(0, async move {
            actors
                .schedule_wake(&id, at_ms)
                .await
                .map_err(|error| about(format!("actor {id}"), error))
        })
        .await?;
    }
    pool.drain().await
}
