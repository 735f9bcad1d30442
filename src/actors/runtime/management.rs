//! The messages with which operators upgrade, export and import an actor.

use std::time::Duration;

use bytes::Bytes;
use faasm_records::InvokeRequest;
use faasm_types::cause::ErrorCause;
use faasm_types::errno::{CallError, Errno};
use faasm_wire::actors::{ActorId, ClientSequence, MessageKind};

use super::Actors;
use super::directory::control_message;

/// How long a request that has timed out waits to learn whether it was committed meanwhile.
pub const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MaintenanceOptions {
    /// Defaults to the deadline of a message to the actor.
    pub timeout: Option<Duration>,
    /// See [`MessageKind::ForcedUpgrade`].
    pub is_forced: bool,
}

impl Actors {
    /// Moves an actor to its function's current version, after the messages in its mailbox. Returns
    /// `false` if it had that version already.
    pub async fn upgrade(
        &self,
        actor: &ActorId,
        options: MaintenanceOptions,
    ) -> Result<bool, CallError> {
        let mut kind = MessageKind::Upgrade;
        if options.is_forced {
            self.shell.require_finalized("forced upgrades")?;
            kind = MessageKind::ForcedUpgrade;
        }
        let request =
            InvokeRequest { timeout: options.timeout, ..self.management_message(actor, kind) };
        match self.replace_state(request).await {
            Err(error) if error.code == Errno::Exist => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Returns the output of an actor's save hook.
    pub async fn export(
        &self,
        actor: &ActorId,
        timeout: Option<Duration>,
    ) -> Result<Bytes, CallError> {
        self.shell.require_finalized("exports")?;
        let request =
            InvokeRequest { timeout, ..self.management_message(actor, MessageKind::Export) };
        self.send_unrecorded(request).await
    }

    /// Gives `saved` to the load hook of the function's current version, which then replaces the
    /// actor's variables. A missing actor is created.
    pub async fn import(
        &self,
        actor: &ActorId,
        saved: Bytes,
        timeout: Option<Duration>,
    ) -> Result<(), CallError> {
        self.shell.require_finalized("imports")?;
        let mut request = self.management_message(actor, MessageKind::Import);
        request.actor.iter_mut().for_each(|target| target.must_exist = false);
        self.replace_state(InvokeRequest { input: saved, timeout, ..request }).await
    }

    /// A control message with a sender of its own, so that no blocked message of this node delays it.
    pub(super) fn management_message(&self, actor: &ActorId, kind: MessageKind) -> InvokeRequest {
        let sender = self.shell.calls.node.random_u128();
        let mut request = control_message(actor, kind);
        let sequence = Some(ClientSequence { sender, number: 1, ack: 0 });
        request.actor.iter_mut().for_each(|target| target.sequence = sequence);
        request
    }

    /// Any token of the user could read the output from a call's record.
    pub(super) async fn send_unrecorded(&self, request: InvokeRequest) -> Result<Bytes, CallError> {
        let finished = self.shell.invoker.send_message(request)?.reply_without_record().await?;
        finished.result.map(|_| finished.output)
    }

    /// After a timeout, the message is repeated as a tombstone, whose reply is its true outcome.
    async fn replace_state(&self, request: InvokeRequest) -> Result<(), CallError> {
        let timeout = Some(CONFIRMATION_TIMEOUT);
        let mut tombstone = InvokeRequest { input: Bytes::new(), timeout, ..request.clone() };
        tombstone.actor.iter_mut().for_each(|target| target.kind = MessageKind::Tombstone);
        let (finished, _log) = self.shell.invoker.send_message(request)?.reply().await?;
        let timed_out = match finished.result {
            Err(error) if error.code == Errno::TimedOut && finished.generation == 0 => error,
            result => return result.map(drop),
        };
        Err(match self.send_unrecorded(tombstone).await {
            Ok(_) => return Ok(()),
            Err(error) if error.code == Errno::Cancelled => {
                timed_out.with_detail(format!("{}; the actor is unchanged", timed_out.detail))
            }
            Err(_) => {
                let detail = format!(
                    "{}; the change was cancelled, but the actor has not confirmed that, so check \
                     it with `faasm actors show`",
                    timed_out.detail
                );
                timed_out.with_detail(detail).with_cause(ErrorCause::ReplyLost)
            }
        })
    }
}
