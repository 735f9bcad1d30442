//! The supervised actor of each activation, which performs its operations one at a time.

use std::sync::Arc;

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_wire::actors::ActorId;
use ractor::{
    Actor, ActorCell, ActorProcessingErr, ActorRef, ActorRuntime, SpawnErr, SupervisionEvent,
};

use super::instance::ActorInstance;
use super::metrics::count_deactivations;
use super::operations::{ActivationState, StoreOperation};
use super::shell::ActorShell;
use crate::{ActivationEvent, StopReason, WriteFailure};

#[derive(Clone)]
pub(super) struct ActivationHandle {
    pub instance: Arc<ActorInstance>,
    actor: ActorRef<OperationRequest>,
}

impl ActivationHandle {
    pub fn spawn(shell: &Arc<ActorShell>, id: CallId, actor: &ActorId) -> Self {
        let instance = ActorInstance::new(shell.clone(), id, actor.clone());
        let _control = shell.net.runtime().enter();
        let spawned = ActorRuntime::spawn_linked_instant(
            None,
            ActivationActor,
            instance.clone(),
            shell.supervisor.clone(),
        );
        let (actor, _) = spawned.expect("only a name can keep an actor from being created");
        Self { instance, actor }
    }

    pub fn request(self, operation: StoreOperation) {
        let fail = match operation {
            StoreOperation::Read => |error| ActivationEvent::Read(Err(error)),
            StoreOperation::Start | StoreOperation::ReadJournal => {
                |error| ActivationEvent::Started(Err(error))
            }
            StoreOperation::Export => |error| ActivationEvent::Exported(Err(error)),
            StoreOperation::Write(_) => {
                |_| ActivationEvent::Written(Err(WriteFailure::Indeterminate))
            }
        };
        let response = PendingResponse { instance: self.instance, fail: Some(fail) };
        // On failure the request is dropped, which answers it.
        let _ = self.actor.cast(OperationRequest { operation, response });
    }

    pub fn stop(self, reason: StopReason) {
        tracing::debug!(actor = %self.instance.actor, ?reason, "an activation ended");
        if self.instance.stop() {
            count_deactivations(reason, 1);
        }
        self.actor.stop(None);
    }
}

struct OperationRequest {
    operation: StoreOperation,
    response: PendingResponse,
}

/// Answers an operation exactly once, even if its actor panics or is gone.
struct PendingResponse {
    instance: Arc<ActorInstance>,
    fail: Option<fn(CallError) -> ActivationEvent>,
}

impl PendingResponse {
    fn send(mut self, event: ActivationEvent) {
        self.fail = None;
        self.instance.report(event);
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        let Some(fail) = self.fail else { return };
        let error = CallError::new(Errno::Failed, "internal runtime error: the activation failed");
        // The last reference to a mailbox may be dropped under the state machine's lock.
        let instance = self.instance.clone();
        self.instance.shell.calls.node.spawn(async move { instance.report(fail(error)) });
    }
}

struct ActivationActor;

impl Actor for ActivationActor {
    type Msg = OperationRequest;
    type State = ActivationState;
    type Arguments = Arc<ActorInstance>;

    async fn pre_start(
        &self,
        _: ActorRef<OperationRequest>,
        instance: Arc<ActorInstance>,
    ) -> Result<ActivationState, ActorProcessingErr> {
        Ok(ActivationState::new(instance))
    }

    async fn handle(
        &self,
        _: ActorRef<OperationRequest>,
        request: OperationRequest,
        state: &mut ActivationState,
    ) -> Result<(), ActorProcessingErr> {
        #[cfg(debug_assertions)]
        inject_panic(&request.operation);
        // Boxed, to keep an idle activation small.
        request.response.send(Box::pin(state.perform(request.operation)).await);
        Ok(())
    }
}

/// Panics once for each file with the operation's name that a test puts into a directory.
#[cfg(debug_assertions)]
fn inject_panic(operation: &StoreOperation) {
    let Some(directory) = std::env::var_os("FAASM_TEST_ACTOR_PANICS") else { return };
    let name = match operation {
        StoreOperation::Read | StoreOperation::ReadJournal | StoreOperation::Export => "read",
        StoreOperation::Start => "start",
        StoreOperation::Write(_) => "write",
    };
    let trigger = std::path::Path::new(&directory).join(name);
    if std::fs::remove_file(trigger).is_ok() {
        // This skips the panic hook, whose report would fail the test as that of a real panic does.
        std::panic::resume_unwind(Box::new("injected panic"));
    }
}

/// Restarts nothing itself: the senders of a failed activation open another from the stored state.
struct ActivationSupervisor;

pub(super) async fn spawn_supervisor() -> Result<ActorCell, SpawnErr> {
    Ok(Actor::spawn(None, ActivationSupervisor, ()).await?.0.get_cell())
}

impl Actor for ActivationSupervisor {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorFailed(_, error) = event {
            tracing::error!(%error, "an activation failed");
        }
        Ok(())
    }
}
