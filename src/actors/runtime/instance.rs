//! The state that an activation shares with its instance, and the commands that it gives to it.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_calls::role::TurnContext;
use faasm_calls::tree::CancelScope;
use faasm_instance::activation::{ActivationStart, ActorCommand, TurnMessage};
use faasm_instance::{CallControl, InterruptScope, TerminationReason};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId};
use faasm_util::clock;
use faasm_wire::actors::{ActorId, MessageContext, MessageId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::branches::BranchObjects;
use super::shell::ActorShell;
use crate::{ActivationEvent, ActorEvent, ActorPost, Mail};

/// How long a durable handler may take to react to a cancellation, before its turn is undone.
const CANCELLATION_GRACE: Duration = Duration::from_secs(5);
/// A handler that accepts an interruption is interrupted then, and has this long to clean up.
const CLEANUP_GRACE: Duration = Duration::from_secs(10);
/// A durable actor that has waited this long for memory starts again, possibly on another node.
const MAX_MEMORY_WAIT: Duration = Duration::from_secs(60);

/// The records of a capture. The response to the start has none.
type InstanceResponse = Result<Vec<Bytes>, CallError>;

pub(super) struct ActorInstance {
    pub shell: Arc<ActorShell>,
    /// The id of its call and of its activation.
    pub id: CallId,
    pub actor: ActorId,
    /// Only the lock of its [`CallControl::platform_waits`] is taken under this one.
    pub state: Mutex<InstanceExchange>,
    pub waker: OnceLock<Waker>,
    /// Notified when all earlier turns have been committed.
    pub committed: Arc<Notify>,
}

#[derive(Default)]
pub(super) struct InstanceExchange {
    pub start: Option<ActivationStart>,
    pub is_durable: bool,
    /// The number of its function version.
    pub version: u64,
    pub is_ready: bool,
    pub is_stopped: bool,
    /// Whether its call has completed, and the state machine knows that.
    pub has_ended: bool,
    pub is_turn_due: bool,
    /// Whether the actor has asked to be deleted when its turn ends.
    pub is_deleting: bool,
    /// The next command other than a turn.
    pub command: Option<ActorCommand>,
    /// Receives the response to the start or to a capture, which was requested at that time.
    pub response: Option<(oneshot::Sender<InstanceResponse>, Instant)>,
    pub context: TurnContext,
    pub turn: Option<RunningTurn>,
    /// The messages that the turn has yet to reply to, in the order in which it received them.
    pub open: BTreeMap<u64, OpenMessage>,
    pub branches: BranchObjects,
    received: u64,
    /// The turn for which the instance is being aborted.
    expired_turn: Option<u64>,
}

#[derive(Default)]
pub(super) struct RunningTurn {
    pub posts: Vec<ActorPost>,
    pub posted_bytes: usize,
    /// Set once it has begun to handle the alarm.
    pub alarm_input: Option<Bytes>,
    /// Since when it has kept its mailbox or its node waiting. A turn that accepts further
    /// messages may last indefinitely.
    pub unresponsive_since: Option<Instant>,
}

pub(super) struct OpenMessage {
    /// `None` for the alarm and for retries.
    pub id: Option<MessageId>,
    /// `None` for the alarm.
    pub context: Option<MessageContext>,
    pub received_at: Instant,
    pub received_us: u64,
    pub cancelled_at: Option<Instant>,
}

impl InstanceExchange {
    /// Adds mail to the running turn, or begins a turn with it.
    pub fn open(&mut self, mail: Mail) -> TurnMessage {
        let (id, context, input) = match mail {
            Mail::Message { id, context, input } => (Some(id), Some(context), input),
            Mail::Retry { context, input } => (None, Some(context), input),
            Mail::Alarm => (None, None, Bytes::new()),
        };
        let (received_at, received_us) = (clock::now(), clock::now_us());
        self.context.number += u64::from(self.turn.is_none());
        self.context.message = context;
        self.turn.get_or_insert_default().unresponsive_since = Some(received_at);
        self.received += 1;
        self.open.insert(
            self.received,
            OpenMessage { id, context, received_at, received_us, cancelled_at: None },
        );
        TurnMessage { id: self.received, input, is_alarm: context.is_none() }
    }

    /// Records whether the turn is waiting for mail, or else is expected to make progress.
    pub fn set_receiving(&mut self, is_receiving: bool) {
        if let Some(RunningTurn { unresponsive_since: since, .. }) = &mut self.turn {
            *since = (!is_receiving).then(|| since.unwrap_or_else(clock::now));
        }
    }

    pub fn cancel(&mut self, id: MessageId) {
        if let Some(message) = self.open.values_mut().find(|message| message.id == Some(id)) {
            message.cancelled_at.get_or_insert_with(clock::now);
        }
    }

    /// A cancellation never aborts a volatile actor, which would lose its variables.
    pub fn expire(
        &mut self,
        now: Instant,
        run_limit: Duration,
        control: &CallControl,
    ) -> Option<TerminationReason> {
        let waits = &control.platform_waits;
        let has_lasted = |since: Option<Instant>, limit| {
            since.is_some_and(|since| now.saturating_duration_since(since) >= limit)
        };
        let running_since = self.busy_since().map(|since| since + waits.exempt_since(since, now));
        let cancelled_at = self.open.values().next().and_then(|message| message.cancelled_at);
        let reason = if has_lasted(running_since, run_limit) {
            TerminationReason::RunLimit
        } else if self.is_durable && waits.memory_wait(now) >= MAX_MEMORY_WAIT {
            // This records no failure, as when the node stops.
            TerminationReason::Stopping
        } else if self.is_durable && has_lasted(cancelled_at, CANCELLATION_GRACE) {
            if !has_lasted(cancelled_at, CANCELLATION_GRACE + CLEANUP_GRACE)
                && control.interruption.request(InterruptScope::Call)
            {
                return None;
            }
            TerminationReason::Cancelled
        } else {
            return None;
        };
        self.expired_turn.get_or_insert(self.context.number);
        Some(reason)
    }

    /// Whether an abort has hit a later durable turn than the one that expired. That runs again.
    pub fn was_aborted_late(&self) -> bool {
        self.is_durable && self.expired_turn.is_some_and(|turn| turn != self.context.number)
    }

    fn busy_since(&self) -> Option<Instant> {
        let message = self.open.values().next().map(|oldest| oldest.received_at);
        let turn = self.turn.as_ref().and_then(|turn| turn.unresponsive_since);
        let hook = self.response.as_ref().filter(|_| self.start.is_none()).map(|(_, since)| *since);
        // A turn that is at its limit of concurrency is judged by its messages.
        message.or(turn).or(hook)
    }
}

impl ActorInstance {
    pub fn new(shell: Arc<ActorShell>, id: CallId, actor: ActorId) -> Arc<Self> {
        let (state, waker, committed) = Default::default();
        Arc::new(Self { shell, id, actor, state, waker, committed })
    }

    pub fn report(&self, event: ActivationEvent) {
        self.shell.handle(ActorEvent::Activation(self.id, event));
    }

    pub fn wake(&self) {
        self.waker.get().inspect(|waker| waker.wake_by_ref());
    }

    /// Has the instance encode its state, between two turns.
    pub async fn capture(&self, command: ActorCommand) -> InstanceResponse {
        let response = self.expect_response(|state| state.command = Some(command))?;
        self.wake();
        response.await
    }

    /// Applies `request` unless the instance has stopped, and returns the wait for its response.
    pub fn expect_response<F: FnOnce(&mut InstanceExchange)>(
        &self,
        request: F,
    ) -> Result<impl Future<Output = InstanceResponse> + use<F>, CallError> {
        let stopped = || CallError::new(Errno::Failed, "the actor's instance has stopped");
        let mut state = self.state.lock();
        if state.is_stopped {
            return Err(stopped());
        }
        let (sender, response) = oneshot::channel();
        state.response = Some((sender, clock::now()));
        request(&mut state);
        Ok(async move { response.await.map_err(|_| stopped())? })
    }

    pub fn respond(&self, response: InstanceResponse) {
        let waiter = self.state.lock().response.take();
        // The waiter is gone if its activation has failed.
        let _ = waiter.map(|(sender, _)| sender.send(response));
    }

    /// Ends the instance, and returns whether it had started. An idle one completes normally, so
    /// that the calls and messages of its last turns outlive it.
    pub fn stop(&self) -> bool {
        let mut state = self.state.lock();
        let (is_ready, is_busy) =
            (state.is_ready, state.turn.is_some() || state.response.is_some());
        (state.is_stopped, state.command) = (true, Some(ActorCommand::Stop));
        drop(state);
        match is_busy {
            true => self.shell.calls.cancel_here(CancelScope::Attempts((self.id, Attempt(0)))),
            false => self.wake(),
        }
        is_ready
    }
}

#[cfg(test)]
mod tests {
    use faasm_instance::PlatformResource;
    use faasm_wire::actors::SenderId;

    use super::*;

    const RUN_LIMIT: Duration = Duration::from_secs(3600);
    const ID: MessageId = MessageId { sender: SenderId::Client(1), number: 1 };

    fn handling_a_message(is_durable: bool) -> InstanceExchange {
        let mut state = InstanceExchange { is_durable, ..InstanceExchange::default() };
        let context = MessageContext { call: CallId(1), trace: 1 };
        state.open(Mail::Message { id: ID, context, input: Bytes::new() });
        state
    }

    #[test]
    fn a_cancellation_aborts_only_a_durable_turn_and_only_after_the_grace_period() {
        for is_durable in [false, true] {
            let (mut state, before) = (handling_a_message(is_durable), clock::now());
            assert_eq!(
                state.expire(before + CANCELLATION_GRACE, RUN_LIMIT, &CallControl::new()),
                None
            );
            state.cancel(ID);
            assert_eq!(
                state.expire(before + CANCELLATION_GRACE / 2, RUN_LIMIT, &CallControl::new()),
                None
            );
            let reason =
                state.expire(clock::now() + CANCELLATION_GRACE, RUN_LIMIT, &CallControl::new());
            assert_eq!(reason, is_durable.then_some(TerminationReason::Cancelled));
        }
    }

    #[test]
    fn a_long_wait_for_memory_interrupts_a_durable_turn_and_fails_no_turn() {
        let run_limit = Duration::from_secs(2);
        for is_durable in [false, true] {
            let control = CallControl::new();
            let waits = &control.platform_waits;
            let mut state = handling_a_message(is_durable);
            let start = clock::now();
            waits.begin(PlatformResource::Memory, start);
            assert_eq!(state.expire(start + MAX_MEMORY_WAIT / 2, run_limit, &control), None);
            let reason = state.expire(start + MAX_MEMORY_WAIT, run_limit, &control);
            assert_eq!(reason, is_durable.then_some(TerminationReason::Stopping));
        }
    }

    #[test]
    fn a_turn_does_not_fail_for_the_run_time_of_its_predecessor() {
        let mut state = handling_a_message(true);
        let reason = state.expire(clock::now() + RUN_LIMIT, RUN_LIMIT, &CallControl::new());
        assert_eq!((reason, state.was_aborted_late()), (Some(TerminationReason::RunLimit), false));
        state.turn = None;
        state.open(Mail::Alarm);
        assert!(state.was_aborted_late());
    }
}
