//! Admits an activation's instance, starts it as a call, and reports its end.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::accounts::{CallPermit, LocalFunction};
use faasm_calls::completion::CallOutcome;
use faasm_calls::role::CallRole;
use faasm_instance::TerminationReason;
use faasm_instance::activation::ActivationStart;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, Name};
use faasm_util::clock;
use faasm_wire::actors::{ActorHeader, ActorMode};

use super::instance::ActorInstance;
use super::shell::ActorShell;
use crate::{ActivationEvent, ActorEvent, ActorReply, TICK};

/// How long an activation waits for a permit, and then for the scheduler. After that, its senders
/// place the actor again.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(2);
/// Actors hold at most this fraction of a node's instances, and leave the rest to other calls.
const INSTANCE_SHARE_DIVISOR: usize = 2;
/// The fraction of the actors that hibernate at once when a resource runs out.
const EVICTION_DIVISOR: usize = 8;
/// The end of the log that accompanies the error of a failed start.
const LOG_TAIL_BYTES: usize = 512;

fn no_capacity_error() -> CallError {
    CallError::new(Errno::Again, "the node has no capacity for another active actor")
}

impl ActorShell {
    /// Hibernates the least recently used fraction of `active` actors, as far as they are idle.
    pub fn evict(self: &Arc<Self>, user: Option<&Name>, active: usize) {
        // Many activations reach a limit together, and one round in each tick makes way for all of them.
        if active > 0 && self.evictions.lock().insert(user.cloned()) {
            self.handle(ActorEvent::Evict {
                user: user.cloned(),
                count: active.div_ceil(EVICTION_DIVISOR),
            });
        }
    }

    /// Waits until the node, the user and the function are below their limits for instances.
    pub async fn activation_permit(
        self: &Arc<Self>,
        function: &LocalFunction,
    ) -> Result<CallPermit, CallError> {
        let accounts = &self.calls.accounts;
        let user = accounts.user(&function.key.user);
        let user_limit = user.quota().min(self.options.active_per_user as u64);
        let node_limit = self.calls.node.instances.capacity().div_ceil(INSTANCE_SHARE_DIVISOR);
        let deadline = clock::now() + ADMISSION_TIMEOUT;
        while clock::now() < deadline && self.calls.node.scheduler.accepts_remote_calls() {
            if accounts.activation_count() >= node_limit as u64 {
                self.evict(None, node_limit);
            } else if let Some(permit) = accounts.try_activation_permit(&user, user_limit)
                && function.usage.live() < function.entry.limits.instances as usize
            {
                return Ok(permit);
            } else {
                self.evict(Some(&user.name), user.activation_count() as usize);
            }
            tokio::time::sleep(TICK).await;
        }
        Err(no_capacity_error())
    }
}

impl ActorInstance {
    /// Starts the instance from `records`, and waits until its hooks have succeeded. The function's
    /// run-time limit applies to them.
    pub async fn launch(
        self: &Arc<Self>,
        function: LocalFunction,
        header: ActorHeader,
        records: Vec<Bytes>,
        permit: CallPermit,
    ) -> Result<(), CallError> {
        let calls = &self.shell.calls;
        let (key, generation) = (self.actor.key.as_str().to_owned(), header.generation);
        let is_durable = function.entry.settings.actor == Some(ActorMode::Durable);
        let version = function.entry.meta.number;
        let ready = self.expect_response(|state| {
            (state.is_durable, state.version) = (is_durable, version);
            state.start = Some(ActivationStart { key, generation, is_durable, records })
        })?;
        let mut spec = calls.activation_spec(self.id, function, header.reservation);
        spec.role = CallRole::Activation(self.clone());
        let completion = calls.create(Arc::new(spec), Attempt(0), Some(permit), None).completion;
        let instance = self.clone();
        calls.node.spawn(async move { instance.on_ended(&*completion.wait().await) });
        if self.state.lock().is_stopped {
            // It was stopped before there was a call to abort.
            self.stop();
        }

        let mut ready = std::pin::pin!(ready);
        if let Ok(result) = tokio::time::timeout(ADMISSION_TIMEOUT, &mut ready).await {
            return result.map(drop);
        }
        if let Some(live) = calls.live(self.id).filter(|live| live.is_queued()) {
            // Idle actors may hold the reservations that it needs.
            self.shell
                .evict(Some(&self.actor.function.user), live.spec.user.activation_count() as usize);
            calls.dequeue(&live, no_capacity_error());
        }
        ready.await.map(drop)
    }

    fn on_ended(&self, outcome: &CallOutcome) {
        let (_, log) = outcome.log.to_wire();
        let mut error = match &outcome.result {
            Ok(code) => CallError::new(Errno::Failed, format!("the actor exited with code {code}")),
            Err(error) => error.clone(),
        };
        let (was_ready, was_stopped) = {
            let state = self.state.lock();
            (state.is_ready, state.is_stopped || state.was_aborted_late())
        };
        let is_interrupted = was_stopped || error == TerminationReason::Stopping.error();
        if was_ready && is_interrupted {
            self.report(ActivationEvent::Interrupted);
        } else if was_ready {
            let reply = ActorReply { log, ..error.clone().into() };
            let open = std::mem::take(&mut self.state.lock().open);
            open.values().for_each(|message| self.record_if_unawaited(message, &reply));
            self.report(ActivationEvent::Failed(reply));
        } else if is_interrupted || error.code == Errno::Full {
            error.code = Errno::Again;
        } else if !log.is_empty() {
            let tail = String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL_BYTES)..]);
            if !error.detail.contains(tail.trim()) {
                error = CallError::new(
                    error.code,
                    format!("{}; its log ends with: {}", error.detail, tail.trim()),
                );
            }
        }
        // The state machine must know of the failure before the write that waits for a capture fails.
        self.state.lock().is_stopped = true;
        self.respond(Err(error));
    }
}
