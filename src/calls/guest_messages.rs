//! The messages that a guest sends to actors.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::activation::GuestActorTarget;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, FunctionKey, Name};
use faasm_util::clock;
use faasm_wire::actors::{ActorId, ActorKey, ActorMode, ActorTarget, MessageKind};
use faasm_wire::calls::CallEntry;
use faasm_wire::protocol::PROTOCOL_0_5;

use super::MAX_DEADLINE;
use super::accounts::CallPermit;
use super::guest_host::GuestHost;
use super::messages::{check_actor, keyed_sequence};
use super::role::{CallRole, MessageCall};
use super::spec::{CallSpec, TreeSpec};

/// How long a guest waits for its user's messages in flight to make way for another. The wait must
/// end, because those may be waiting for the guest.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(10);
const BACKPRESSURE_POLL_INTERVAL: Duration = Duration::from_millis(2);

impl GuestHost {
    pub fn actor_id(&self, target: &GuestActorTarget) -> Result<ActorId, CallError> {
        self.calls.node.check_actors_allowed()?;
        let name = Name::new(&target.function).map_err(invalid)?;
        let function = FunctionKey { user: self.live.spec.key.user.clone(), name };
        Ok(ActorId { function, key: ActorKey::new(&target.key).map_err(invalid)? })
    }

    /// Sends a message as a child, and returns its handle.
    pub async fn send_message(
        &self,
        target: GuestActorTarget,
        input: Bytes,
    ) -> Result<u32, CallError> {
        self.check_child_limit()?;
        let mut spec = self.message_spec(target, input, false)?;
        let (call, permit) = (spec.call, self.admit(&mut spec).await?);
        let pending =
            self.calls.create(Arc::new(spec), Attempt(0), permit, Some(self.live.clone()));
        Ok(self.add_child((call, pending.completion)))
    }

    /// Adds a message to a durable actor's outbox, or else sends it as a root, which outlives the
    /// sender.
    pub async fn post_message(
        &self,
        target: GuestActorTarget,
        input: Bytes,
    ) -> Result<(), CallError> {
        let sender = &self.live.spec;
        let has_options = !target.options.is_default();
        let mut spec = self.message_spec(target, input, true)?;
        if let (Some(activation), Some(ActorMode::Durable)) =
            (sender.role.activation(), sender.entry.settings.actor)
        {
            let target = spec.role.target().expect("the call is a message");
            if has_options || *target != ActorTarget::new(target.key.clone()) {
                return Err(invalid("the one-way messages of a durable actor take no options"));
            }
            let to = ActorId { function: spec.key.clone(), key: target.key.clone() };
            return activation.post(to, spec.input.clone());
        }
        if let CallRole::Message(message) = &mut spec.role
            && message.target.kind == MessageKind::Call
            && self.calls.node.consensus.cluster_version().allows(PROTOCOL_0_5)
        {
            message.target.kind = MessageKind::OneWay;
        }
        let (trace, caller_span) = self.live.trace_context();
        let tree = TreeSpec::of_root(spec.call, self.calls.node.me, MAX_DEADLINE, trace);
        (spec.tree, spec.ancestors) = (TreeSpec { caller_span, ..tree }, Arc::default());
        let permit = self.admit(&mut spec).await?;
        self.calls.create(Arc::new(spec), Attempt(0), permit, None);
        Ok(())
    }

    fn message_spec(
        &self,
        to: GuestActorTarget,
        input: Bytes,
        is_one_way: bool,
    ) -> Result<CallSpec, CallError> {
        let node = &self.calls.node;
        let ActorId { function, key } = self.actor_id(&to)?;
        let function = self.calls.accounts.function(&function)?;
        check_actor(node, &function.key, &function.entry)?;
        let target = ActorTarget {
            key,
            kind: if to.is_upgrade { MessageKind::Upgrade } else { MessageKind::Call },
            must_exist: to.must_exist,
            generation: to.generation,
            sequence: to.idempotency_key.as_deref().map(keyed_sequence),
        };
        let mut spec =
            self.live.child_spec(CallId(node.random_u128()), function, CallEntry::Main, input);
        let has_idempotency_key = to.idempotency_key.is_some();
        spec.role =
            CallRole::Message(Box::new(MessageCall { target, is_one_way, has_idempotency_key }));
        spec.apply_options(node, to.options)?;
        Ok(spec)
    }

    /// Acquires a message's permit and the memory for its input, with backpressure.
    async fn admit(&self, spec: &mut CallSpec) -> Result<Option<CallPermit>, CallError> {
        let accounts = &self.calls.accounts;
        let deadline = clock::now() + BACKPRESSURE_TIMEOUT;
        loop {
            let admitted = accounts.acquire_permit(spec).and_then(|permit| {
                spec.share = Some(accounts.budget.reserve(&spec.user, spec.input.len())?);
                Ok(permit)
            });
            if admitted.is_ok() || spec.user.messages.used() == 0 || clock::now() >= deadline {
                return admitted;
            }
            let _waiting = self.begin_wait();
            tokio::time::sleep(BACKPRESSURE_POLL_INTERVAL).await;
        }
    }
}

fn invalid(reason: impl ToString) -> CallError {
    CallError::new(Errno::Inval, reason.to_string())
}
