//! Describes what an actor has yet to do, without waking it, and changes its failed mail.

use faasm_actor_store::{ActorStoreError, RecordKind, StoredActor};
use faasm_types::errno::{CallError, Errno};
use faasm_wire::actors::requests::{ActorBacklog, ActorRequest, ActorResponse};
use faasm_wire::actors::{ActorId, ActorMode, MessageKind};

use super::Actors;
use super::metrics as names;
use super::shell::ActorShell;
use crate::message::{decode_numbers, encode_numbers};
use crate::{DeadLetterEvent, StoredBacklog};

/// How often a read starts again because the actor has been written meanwhile.
const MAX_READ_ATTEMPTS: usize = 10;

impl Actors {
    /// Asks the owner of an active actor, and otherwise reads the store.
    pub async fn backlog(&self, actor: StoredActor) -> Result<ActorBacklog, CallError> {
        if let Some(owner) = self.shell.store.live_owner(&actor)
            && let Some(ActorResponse::Backlog(Some(backlog))) =
                self.shell.request(owner, ActorRequest::Backlog(actor.id().into())).await
        {
            return Ok(backlog);
        }
        Ok(self.stored_backlog(actor).await?.counts)
    }

    /// What an actor has committed, as of this revision or a later one.
    pub async fn stored_backlog(&self, mut actor: StoredActor) -> Result<StoredBacklog, CallError> {
        for _ in 1..MAX_READ_ATTEMPTS {
            match self.read_backlog(&actor).await {
                Err(ActorStoreError::Conflict) => {}
                read => return Ok(read?),
            }
            let Some(current) = self.shell.store.lookup(actor.id()).await? else {
                let detail = format!("the actor {} was deleted", actor.id());
                return Err(CallError::new(Errno::NoEnt, detail));
            };
            actor = current;
        }
        Ok(self.read_backlog(&actor).await?)
    }

    async fn read_backlog(&self, actor: &StoredActor) -> Result<StoredBacklog, ActorStoreError> {
        let header = actor.header();
        let is_outdated = actor.mode() == ActorMode::Volatile && header.owner.is_some();
        // Any work in the store has a wake-up.
        if is_outdated || (header.wake_ms.is_none() && header.extension.failed_messages == 0) {
            return Ok(StoredBacklog::default());
        }
        let records = self.shell.store.read(actor).collect(RecordKind::Journal).await?;
        StoredBacklog::replay(records)
            .map_err(|_| ActorStoreError::Damaged(actor.id().clone(), "its journal is invalid"))
    }

    /// Retries the failed mail with these numbers, or else all dead letters. Returns their count.
    pub async fn retry_failed(&self, actor: &ActorId, numbers: &[u64]) -> Result<u64, CallError> {
        self.change_failed(actor, MessageKind::RetryFailed, numbers).await
    }

    /// Like [`Self::retry_failed`], but deletes the mail.
    pub async fn discard_failed(&self, actor: &ActorId, numbers: &[u64]) -> Result<u64, CallError> {
        self.change_failed(actor, MessageKind::DiscardFailed, numbers).await
    }

    async fn change_failed(
        &self,
        actor: &ActorId,
        kind: MessageKind,
        numbers: &[u64],
    ) -> Result<u64, CallError> {
        self.shell.require_finalized("dead letters")?;
        let mut request = self.management_message(actor, kind);
        request.input = encode_numbers(numbers);
        let output = self.send_unrecorded(request).await?;
        let invalid = || CallError::new(Errno::Io, "the actor's node sent an invalid reply");
        decode_numbers(&output).pop().ok_or_else(invalid)
    }
}

impl ActorShell {
    pub fn require_finalized(&self, feature: &str) -> Result<(), CallError> {
        if self.is_finalized() {
            return Ok(());
        }
        let detail =
            format!("{feature} require a newer cluster version; run `faasm upgrade finalize`");
        Err(CallError::new(Errno::NoSys, detail))
    }

    pub fn report_dead_letters(&self, actor: &ActorId, event: DeadLetterEvent) {
        let function = &actor.function;
        match event {
            DeadLetterEvent::Added => {
                metrics::counter!(names::DEAD_LETTERS).increment(1);
                if self.may_warn() {
                    tracing::warn!(
                        %actor,
                        "an actor has a new dead letter; see `faasm actors failed {function}`"
                    );
                }
            }
            DeadLetterEvent::Dropped => {
                metrics::counter!(names::LOST_DEAD_LETTERS).increment(1);
                if self.may_warn() {
                    tracing::warn!(
                        %actor,
                        "an actor has its maximum of dead letters, and dropped the oldest"
                    );
                }
            }
            DeadLetterEvent::Deleted(count) => {
                metrics::counter!(names::LOST_DEAD_LETTERS).increment(count.into());
                tracing::warn!(%actor, count, "an actor was deleted with its dead letters");
            }
        }
    }
}
