//! An activation's reads and writes of the store, including checkpoints and upgrades.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_actor_store::{
    ActorCode, ActorRecord, ActorStoreError, CheckpointWriter, RecordKind, StoredActor,
};
use faasm_calls::accounts::LocalFunction;
use faasm_instance::activation::ActorCommand;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_util::clock;
use faasm_wire::actors::{ActorHeader, ActorMode, ActorReservation};
use faasm_wire::function::{FunctionEntry, FunctionSettings};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::admission::ADMISSION_TIMEOUT;
use super::instance::ActorInstance;
use super::shell::ActorShell;
use crate::{
    ActivationEvent, ActorWrite, JournalCheckpoint, StoredChange, WriteFailure, WriteReceipt,
    is_transient,
};

/// An image is in memory while it is read or upgraded, so a node moves only so many at once.
pub(super) const MAX_IMAGE_TRANSFERS: usize = 8;
/// A transfer then proceeds anyway, because the others may be waiting for the hooks of guests.
const IMAGE_TRANSFER_WAIT: Duration = Duration::from_secs(5);
/// Smaller actors wake without waiting for other transfers.
const LARGE_IMAGE_BYTES: u64 = 1 << 20;
/// How often one checkpoint repeats a failed read of spilled replies, and the pause before that.
const SPILL_READ_RETRIES: u32 = 5;
const SPILL_READ_PAUSE: Duration = Duration::from_millis(200);

const CHECKPOINT: ActorCommand = ActorCommand::Checkpoint { is_forced: true };

pub(super) enum StoreOperation {
    Read,
    Write(Box<ActorWrite>),
    Start,
}

pub(super) struct ActivationState {
    shell: Arc<ActorShell>,
    instance: Arc<ActorInstance>,
    /// The revision that was last read or written, which is the condition of the next write.
    stored: Option<StoredActor>,
    code: Option<ActorCode>,
}

impl From<ActorStoreError> for WriteFailure {
    fn from(error: ActorStoreError) -> Self {
        write_failure(error.into())
    }
}

fn write_failure(error: CallError) -> WriteFailure {
    tracing::debug!(%error, "failed to write an actor");
    if is_transient(&error) { WriteFailure::Indeterminate } else { WriteFailure::Rejected(error) }
}

impl ActivationState {
    pub fn new(instance: Arc<ActorInstance>) -> Self {
        Self { shell: instance.shell.clone(), instance, stored: None, code: None }
    }

    pub async fn perform(&mut self, operation: StoreOperation) -> ActivationEvent {
        match operation {
            StoreOperation::Read => ActivationEvent::Read(self.read().await),
            StoreOperation::Write(write) => ActivationEvent::Written(self.write(*write).await),
            StoreOperation::Start => ActivationEvent::Started(self.start().await),
        }
    }

    fn stored(&self) -> &StoredActor {
        self.stored.as_ref().expect("only a claim follows the read of a missing actor")
    }

    fn code(&self) -> &ActorCode {
        self.code.as_ref().expect("a claim precedes the start")
    }

    async fn read(&mut self) -> Result<Option<(ActorHeader, ActorMode)>, CallError> {
        self.stored = self.shell.store.lookup_with_deleted(&self.instance.actor).await?;
        Ok(self.stored.as_ref().map(|stored| (stored.header(), stored.mode())))
    }

    /// Starts the instance, and returns the records of the journal.
    async fn start(&self) -> Result<Vec<Bytes>, CallError> {
        let shell = &self.shell;
        let stored = self.stored();
        let started_at = clock::now();
        let user = &stored.id().function.user;
        let current = shell.calls.accounts.function(&stored.id().function)?;
        let function = LocalFunction { entry: effective_entry(self.code()), ..current };
        if stored.mode() == ActorMode::Durable {
            shell.wait_for_descriptor(user).await?;
        }
        let permit = shell.activation_permit(&function).await?;
        let is_large = stored.stored_bytes() > LARGE_IMAGE_BYTES;
        let _transfer = if is_large { self.begin_transfer().await } else { None };
        let mut reader = shell.store.read(stored);
        let mut image = Vec::new();
        let mut journal = Vec::new();
        let mut journal_bytes = 0;
        let mut reservations = Vec::new();
        let deadline = clock::now() + ADMISSION_TIMEOUT;
        while let Some(record) = reader.next().await? {
            match record.kind {
                RecordKind::Image => image.push(record.bytes),
                RecordKind::Journal => {
                    let bytes = record.bytes.len() as u64;
                    journal.push(record.bytes);
                    journal_bytes += bytes;
                    // No wait could make room for what exceeds the limit.
                    if is_large && journal_bytes <= shell.memory.waking_limit() {
                        reservations.extend(shell.reserve_record(bytes, deadline).await);
                    }
                }
            }
        }
        self.instance.launch(function, stored.header(), image, permit).await?;
        drop(reservations);
        shell.metrics.activations.increment(1);
        shell.metrics.start_seconds.record(clock::now() - started_at);
        Ok(journal)
    }

    async fn write(&mut self, write: ActorWrite) -> Result<WriteReceipt, WriteFailure> {
        let ActorWrite { schedule_wake_ms, header, change } = write;
        let (store, actor) = (&self.shell.store, &self.instance.actor);
        if let Some(at_ms) = schedule_wake_ms {
            self.shell.schedule_wake(actor, at_ms).await.map_err(|error| match error.code {
                Errno::Quota => WriteFailure::from(ActorStoreError::Quota(error.detail)),
                Errno::Full => WriteFailure::from(ActorStoreError::DiskFull),
                _ => write_failure(error),
            })?;
        }
        let written = match change {
            StoredChange::Claim => {
                let (claimed, code) = store.claim(actor, self.stored.as_ref(), header).await?;
                self.code = Some(code);
                claimed
            }
            StoredChange::Append { image, journal } => {
                let (records, started_at) = (self.records(image, journal), clock::now());
                let appended = store.append(self.stored(), header, &records).await?;
                self.shell.metrics.commit_seconds.record(clock::now() - started_at);
                appended
            }
            StoredChange::Checkpoint { journal } => {
                let _transfer = self.begin_transfer().await;
                let mut writer = store.rewrite(self.stored(), header).await?;
                let rest = self.stream_checkpoint(&mut writer).await?;
                self.commit(writer, rest, journal).await?
            }
            StoredChange::Reset { journal } => {
                let writer = store.rewrite(self.stored(), header).await?;
                self.commit(writer, Vec::new(), journal).await?
            }
            StoredChange::Upgrade { journal } => self.upgrade(header, journal).await?,
            StoredChange::Delete => {
                store.delete(self.stored()).await?;
                self.stored().clone()
            }
        };
        let stored = self.stored.insert(written);
        Ok(WriteReceipt { mode: stored.mode(), needs_compaction: stored.needs_compaction() })
    }

    /// Writes the image while the instance encodes it, and returns its last records.
    async fn stream_checkpoint(
        &self,
        writer: &mut CheckpointWriter,
    ) -> Result<Vec<Bytes>, WriteFailure> {
        let (sink, mut full) = mpsc::channel::<Bytes>(1);
        let pushing = async move {
            while let Some(bytes) = full.recv().await {
                self.push(writer, ActorRecord { kind: RecordKind::Image, bytes }).await?;
            }
            Ok::<_, ActorStoreError>(())
        };
        // The instance must have responded before its next command, also if the write fails.
        let capturing = self.instance.capture(ActorCommand::StreamCheckpoint(sink));
        let both = tokio::try_join!(capturing, async { Ok(pushing.await) });
        let (rest, pushed) = both.map_err(WriteFailure::Rejected)?;
        Ok(pushed.map(|()| rest)?)
    }

    /// Stores the state for the current version, once a trial instance of that has accepted it.
    async fn upgrade(
        &mut self,
        header: ActorHeader,
        journal: JournalCheckpoint,
    ) -> Result<StoredActor, WriteFailure> {
        let (prepared, entry) = self.shell.store.prepare_upgrade(self.stored()).await?;
        self.stored = Some(prepared);
        let _transfer = self.begin_transfer().await;
        let image = self.try_version(entry, header).await.map_err(WriteFailure::Rejected)?;
        let writer = self.shell.store.rewrite_upgraded(self.stored(), header).await?;
        self.commit(writer, image, journal).await
    }

    async fn try_version(
        &self,
        entry: Arc<FunctionEntry>,
        header: ActorHeader,
    ) -> Result<Vec<Bytes>, CallError> {
        let (shell, actor, pinned) = (&self.shell, &self.instance.actor, &self.code().pinned);
        if entry.version == pinned.version {
            let detail = format!("the actor {actor} already runs the current version");
            return Err(CallError::new(Errno::Exist, detail));
        }
        let needs_hooks = !has_same_code(pinned, &entry);
        let command = if needs_hooks { ActorCommand::Save } else { CHECKPOINT };
        let mut image = self.instance.capture(command).await?;

        // A client would resend after a transient error, and get the same reply again.
        let permanent = |error: CallError| {
            if is_transient(&error) { CallError { code: Errno::Failed, ..error } } else { error }
        };
        if entry.settings.actor == Some(ActorMode::Durable) {
            shell.wait_for_descriptor(&actor.function.user).await.map_err(permanent)?;
        }
        // The trial must not wait for the limits and reservations that the old instance holds.
        let function = LocalFunction { key: actor.function.clone(), entry, usage: Arc::default() };
        let reservation = ActorReservation { cpus: Some(0), memory: Some(0) };
        let accounts = &shell.calls.accounts;
        let permit = accounts.try_activation_permit(&accounts.user(&actor.function.user), u64::MAX);
        let permit = permit.ok_or_else(|| {
            CallError::new(Errno::Full, "the actor's node has no capacity for the upgrade")
        })?;
        let trial = ActorInstance::new(
            shell.clone(),
            CallId(shell.calls.node.random_u128()),
            actor.clone(),
        );
        let loaded = trial
            .launch(function, ActorHeader { reservation, ..header }, image.clone(), permit)
            .await;
        // The load hook need not run again, unless it has acquired what an image would lose.
        if needs_hooks && loaded.is_ok() {
            let own = trial.capture(ActorCommand::Checkpoint { is_forced: false }).await;
            image = own.unwrap_or(image);
        }
        trial.stop();
        loaded.map(|()| image).map_err(permanent)
    }

    async fn begin_transfer(&self) -> Option<OwnedSemaphorePermit> {
        let permit = self.shell.image_transfers.clone().acquire_owned();
        tokio::time::timeout(IMAGE_TRANSFER_WAIT, permit).await.ok()?.ok()
    }

    fn records(&self, image: Vec<Bytes>, journal: Vec<Bytes>) -> Vec<ActorRecord> {
        let len: usize = image.iter().chain(&journal).map(Bytes::len).sum();
        self.shell.metrics.written_bytes.increment(len as u64);
        let of_kind = |kind| move |bytes| ActorRecord { kind, bytes };
        let image = image.into_iter().map(of_kind(RecordKind::Image));
        image.chain(journal.into_iter().map(of_kind(RecordKind::Journal))).collect()
    }

    /// Completes a checkpoint with its last image records and its journal.
    async fn commit(
        &self,
        mut writer: CheckpointWriter,
        image: Vec<Bytes>,
        mut journal: JournalCheckpoint,
    ) -> Result<StoredActor, WriteFailure> {
        for bytes in image {
            self.push(&mut writer, ActorRecord { kind: RecordKind::Image, bytes }).await?;
        }
        let mut retries = 0;
        loop {
            match journal.next_record().await {
                Ok(Some(bytes)) => {
                    let record = ActorRecord { kind: RecordKind::Journal, bytes };
                    self.push(&mut writer, record).await?;
                }
                Ok(None) => return Ok(writer.commit().await?),
                Err(_) if retries < SPILL_READ_RETRIES => {
                    retries += 1;
                    tokio::time::sleep(SPILL_READ_PAUSE).await;
                }
                // A failed checkpoint could cost the actor all of its state.
                Err(error) => {
                    let replies = journal.skip_unreadable();
                    tracing::warn!(
                        actor = %self.instance.actor,
                        replies,
                        %error,
                        "failed to read spilled replies, so a checkpoint omits them and their \
                         duplicates will fail with FAASM_ESTALE; check the node's disk"
                    );
                }
            }
        }
    }

    async fn push(
        &self,
        writer: &mut CheckpointWriter,
        record: ActorRecord,
    ) -> Result<(), ActorStoreError> {
        self.shell.metrics.written_bytes.increment(record.bytes.len() as u64);
        writer.push(&record).await?;
        // Encrypting a large image must not delay the other tasks of the control runtime.
        tokio::task::yield_now().await;
        Ok(())
    }
}

/// Whether an image of one version fits the other, as after a change of limits.
fn has_same_code(a: &FunctionEntry, b: &FunctionEntry) -> bool {
    a.wasm == b.wasm
        && a.settings.layers == b.settings.layers
        && a.settings.image == b.settings.image
}

/// An actor keeps its version, but not a secret, a network rule or a placement that was revoked.
fn effective_entry(ActorCode { pinned, current }: &ActorCode) -> Arc<FunctionEntry> {
    if pinned.version == current.version {
        return current.clone();
    }
    let FunctionSettings {
        secrets, secret_refs, encrypted_secrets, network, ca_certificates, ..
    } = FunctionSettings::clone(&current.settings);
    let settings = FunctionSettings {
        secrets,
        secret_refs,
        encrypted_secrets,
        network,
        ca_certificates,
        ..FunctionSettings::clone(&pinned.settings)
    };
    let options = current.options.clone();
    Arc::new(FunctionEntry {
        settings: Arc::new(settings),
        options,
        ..FunctionEntry::clone(pinned)
    })
}
