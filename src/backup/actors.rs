//! Backs up and restores actors, each as of one commit.

use bytes::Bytes;
use faasm_actor_store::{
    ActorExport, ActorPage, ActorScope, ActorStore, ActorStoreError, StoredActor,
};
use faasm_cipher::CipherKey;
use faasm_consensus::secrets::SecretError;
use faasm_handles::NodeHandles;
use faasm_types::errno::CallError;
use faasm_wire::actors::ActorId;
use faasm_wire::state::MAX_LISTED;
use futures_util::TryStreamExt;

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

pub async fn export(
    handles: &NodeHandles,
    functions: &ExportedVersions,
    sink: &mut RecordSink,
) -> Result<(), BackupError> {
    let mut after = None;
    loop {
        let page = list(handles, after.as_ref(), MAX_LISTED).await?;
        for actor in page.actors {
            export_actor(handles, actor, functions, sink).await?;
        }
        for id in page.damaged {
            sink.push_missing(MissingItem::damaged(format!("actor {id}"))).await?;
        }
        let Some(next) = page.next else { return Ok(()) };
        after = Some(next);
    }
}

/// Why one attempt to copy an actor has failed.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Read(#[from] ActorStoreError),
    #[error(transparent)]
    Write(#[from] BackupError),
}

async fn export_actor(
    handles: &NodeHandles,
    actor: StoredActor,
    functions: &ExportedVersions,
    sink: &mut RecordSink,
) -> Result<(), BackupError> {
    let id = actor.id().clone();
    let what = format!("actor {id}");
    let mut listed = Some(actor);
    let mut retries = OutageRetries::default();
    let mut lost_revisions = 0;
    while lost_revisions < MAX_ATTEMPTS {
        let error = match copy(handles.actors.store(), &id, listed.take(), functions, sink).await {
            Ok(()) => return Ok(()),
            Err(CopyError::Write(error)) => return Err(error),
            Err(CopyError::Read(error)) => error,
        };
        match error {
            ActorStoreError::Conflict => lost_revisions += 1,
            ActorStoreError::Damaged(..) => {
                return sink.push_missing(MissingItem::damaged(what)).await;
            }
            ActorStoreError::Key(SecretError::KeyLost(_)) => {
                let reason = error.to_string();
                return sink.push_missing(MissingItem { what, reason, blob: None }).await;
            }
            error => retries.pause(handles, actor_error(&id, error)).await?,
        }
    }
    let reason = "it changes faster than it can be read; write the backup to a faster destination";
    Err(actor_error(&id, ActorStoreError::Unavailable(reason.into())))
}

/// Copies the revision `listed`, or else the current one. After a failed read, the backup has none
/// of it.
async fn copy(
    store: &ActorStore,
    id: &ActorId,
    listed: Option<StoredActor>,
    functions: &ExportedVersions,
    sink: &mut RecordSink,
) -> Result<(), CopyError> {
    let found = if listed.is_some() { listed } else { store.lookup(id).await? };
    let Some(actor) = found else { return Ok(()) };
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
            Ok(None) => return Ok(sink.push(BackupRecord::CloseActor, &[]).await?),
            Err(error) => {
                sink.push(BackupRecord::Discard, &[]).await?;
                return Err(error.into());
            }
        }
    }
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
        return Ok(Some(format!("actor {id} was not restored, because it needs the backup key")));
    };
    let import = handles.actors.store().import(&id, &manifest, parse_key(&secrets)?);
    let (mut import, mut size) = (import.await.map_err(failed)?, 0);
    loop {
        let entry = source.next().await?;
        match entry.record {
            BackupRecord::ActorData => import.write(&entry.payload).await.map_err(failed)?,
            BackupRecord::CloseActor if size as u64 == manifest.size => break,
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

/// Arranges for the actors with an alarm or an outbox to be woken. A backup omits the calls that
/// would have done that, because it reads them before the actors.
pub async fn schedule_wakes(handles: &NodeHandles) -> Result<(), BackupError> {
    let (mut pool, scope) = (WritePool::new(handles), ActorScope::All);
    let mut stored = handles.actors.store().scan(&scope);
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
