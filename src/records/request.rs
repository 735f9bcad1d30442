//! A client's request, and its conversion into a root call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::accounts::LocalFunction;
use faasm_calls::messages::{check_actor, check_not_actor, keyed_sequence};
use faasm_calls::ports::CallPorts;
use faasm_calls::role::{CallRole, MessageCall};
use faasm_calls::spec::{CallSpec, TreeSpec};
use faasm_calls::{MAX_DEADLINE, MAX_JOB_DEADLINE, default_deadline};
use faasm_instance::CallDescription;
use faasm_job_store::JobHeader;
use faasm_jobs::JobSpec;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey, NodeId};
use faasm_util::clock;
use faasm_wire::actors::{ActorTarget, ClientSequence, MessageKind};
use faasm_wire::calls::CallEntry;
use faasm_wire::calls::scheduling::SchedulingOptions;
use faasm_wire::function::PlacementPolicy;

use super::Records;

/// A request for a root call.
#[derive(Debug, Clone)]
pub struct InvokeRequest {
    pub key: FunctionKey,
    pub input: Bytes,
    /// Arguments of `main`.
    pub args: Vec<String>,
    /// The tree's deadline, counted from now; `None` for [`default_deadline`].
    pub timeout: Option<Duration>,
    /// Overrides the placement policies of the function and of those that it chains.
    pub policy: Option<PlacementPolicy>,
    /// The only nodes that may run the call; empty means all.
    pub pin: Vec<NodeId>,
    pub scheduling: SchedulingOptions,
    /// The idempotency key. The user's later requests with this key refer to the first call.
    pub idempotency: Option<String>,
    /// The client's W3C trace id; 0 to generate one.
    pub trace: u128,
    /// The client's span above the root, from `traceparent`; 0 for none.
    pub caller_span: u64,
    /// Set for an MPI job.
    pub job: Option<JobSpec>,
    /// Set for a message to an actor.
    pub actor: Option<ActorTarget>,
}

/// The result of a synchronous invocation.
#[derive(Debug, Clone)]
pub struct FinishedCall {
    pub call: CallId,
    /// The node that ran it.
    pub node: NodeId,
    /// The function's return code, or the error that terminated it.
    pub result: Result<u8, CallError>,
    pub output: Bytes,
    /// The generation of the actor that replied to a message, or 0 if it is unknown.
    pub generation: u64,
}

impl InvokeRequest {
    /// A request without input or options.
    pub fn new(key: FunctionKey) -> Self {
        Self {
            key,
            input: Bytes::new(),
            args: Vec::new(),
            timeout: None,
            policy: None,
            pin: Vec::new(),
            scheduling: SchedulingOptions::default(),
            idempotency: None,
            trace: 0,
            caller_span: 0,
            job: None,
            actor: None,
        }
    }

    /// The role of the call if it is a message. A durable one gets a sequence, so that the actor
    /// recognises it when the next coordinator sends it again.
    fn message_role(&self, call: CallId, is_durable: bool) -> Result<Option<CallRole>, CallError> {
        let Some(mut target) = self.actor.clone() else { return Ok(None) };
        if self.job.is_some() || !self.args.is_empty() || !self.pin.is_empty() {
            let detail = "a message to an actor takes no arguments, ranks or nodes";
            return Err(CallError::new(Errno::Inval, detail));
        }
        let own = ClientSequence { sender: call.0, number: 1, ack: 0 };
        let own = (is_durable && target.kind == MessageKind::Call).then_some(own);
        target.sequence =
            target.sequence.or(self.idempotency.as_deref().map(keyed_sequence)).or(own);
        let has_idempotency_key = !is_durable && self.idempotency.is_some();
        let message = MessageCall { target, is_one_way: false, has_idempotency_key };
        Ok(Some(CallRole::Message(Box::new(message))))
    }

    /// Builds the root call. `call` is its id, if that is already chosen, and `fencing_token` is 0
    /// for a non-durable call.
    pub(super) fn into_spec(
        self,
        records: &Records,
        call: Option<CallId>,
        fencing_token: u32,
    ) -> Result<CallSpec, CallError> {
        let function = records.calls.accounts.function(&self.key)?;
        match self.actor {
            Some(_) => check_actor(&records.calls.node, &self.key, &function.entry)?,
            None => check_not_actor(&self.key, &function.entry)?,
        }
        self.into_spec_of((function, CallEntry::Main), records, call, fencing_token)
    }

    /// Like [`Self::into_spec`], for a job with checkpoints that has started before. It keeps its
    /// version, even if the function has been replaced or deleted.
    pub(super) fn into_restart_spec(
        mut self,
        header: JobHeader,
        records: &Records,
        call: Option<CallId>,
        fencing_token: u32,
    ) -> Result<CallSpec, CallError> {
        if !header.layout.is_empty() {
            self.job.iter_mut().for_each(|job| job.hosts.clear());
        }
        let usage = records.calls.accounts.function(&self.key).map(|current| current.usage);
        let (key, entry) = (self.key.clone(), Arc::new(header.version.into_entry()));
        let function = LocalFunction { key, entry, usage: usage.unwrap_or_default() };
        let spec = self.into_spec_of((function, CallEntry::Main), records, call, fencing_token)?;
        spec.role.job().expect("only a job has a header").inherit_history(header.history);
        Ok(spec)
    }

    /// Like [`Self::into_spec`], for a given version of the function and entry point.
    pub(super) fn into_spec_of(
        self,
        (function, start): (LocalFunction, CallEntry),
        records: &Records,
        call: Option<CallId>,
        fencing_token: u32,
    ) -> Result<CallSpec, CallError> {
        let node = &records.calls.node;
        let accounts = &records.calls.accounts;
        let LocalFunction { key, mut entry, usage } = function;
        let retries = self.job.as_ref().map(|job| job.max_retries(entry.options.retries));
        if let Some(retries) = retries.filter(|retries| *retries != entry.options.retries) {
            Arc::make_mut(&mut entry).options.retries = retries;
        }
        let call = call.unwrap_or_else(|| match &self.idempotency {
            None => CallId(node.random_u128()),
            Some(name) => {
                // Each actor has its own keys. A key from a header contains no NUL.
                let scoped =
                    |to: &ActorTarget| format!("{name}\0{}\0{}", key.name, to.key.as_str());
                let name = self.actor.as_ref().map_or_else(|| name.clone(), scoped);
                keyed_id(key.user.as_str(), node.consensus.user_created_ms(&key.user), &name)
            }
        });
        let timeout = self.timeout.unwrap_or_else(|| default_deadline(&entry.limits));
        let max_timeout = if self.job.is_some() { MAX_JOB_DEADLINE } else { MAX_DEADLINE };
        let tree = TreeSpec {
            root: call,
            coordinator: node.me,
            fencing_token,
            deadline: clock::now() + timeout.min(max_timeout),
            depth: 0,
            trace: if self.trace == 0 { node.random_u128() } else { self.trace },
            caller_span: self.caller_span,
            policy: self.policy,
        };
        let user = accounts.user(&key.user);
        let message = self.message_role(call, fencing_token > 0)?;
        let Self { args, input, .. } = self;
        let description = CallDescription { call, key, entry, start, args, input };
        let mut spec = CallSpec::new(description, usage, user, tree);
        spec.needs.pin = intersect_pins(&spec.needs.pin, self.pin)?;
        if let Some(role) = message {
            // The function's pin applies to its activations.
            (spec.role, spec.needs.pin) = (role, Vec::new());
        }
        check_pin(node, &spec.needs.pin)?;
        spec.share = Some(accounts.budget.reserve_for(
            spec.role.payload_class(),
            &spec.user,
            spec.input.len(),
        )?);
        if let Some(job) = self.job {
            check_pin(node, &job.hosts.iter().map(|host| host.node).collect::<Vec<_>>())?;
            spec.role = records.jobs.enqueue(&spec, job)?;
            if spec.queued_time_limit().is_some() {
                spec.tree.deadline = clock::now() + MAX_JOB_DEADLINE;
            }
        }
        spec.apply_options(node, self.scheduling)?;
        Ok(spec)
    }
}

/// Whether a call only activates an actor, for its alarm or its outbox.
pub(super) fn is_wake(target: Option<&ActorTarget>) -> bool {
    target.is_some_and(|target| matches!(target.kind, MessageKind::Wake(_)))
}

fn check_pin(node: &CallPorts, pin: &[NodeId]) -> Result<(), CallError> {
    if pin.is_empty() {
        return Ok(());
    }
    let connected = node.connected();
    let sessions = node.consensus.sessions();
    let holders = node.consensus.record_holders();
    let is_draining = |pinned| {
        sessions.contains_key(pinned)
            && !holders.contains(pinned)
            && !node.consensus.is_active_worker(*pinned)
    };
    if pin.iter().any(|pinned| {
        (*pinned == node.me || connected.contains_key(pinned)) && !is_draining(pinned)
    }) {
        return Ok(());
    }
    let names = pin.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
    let detail = format!("all nodes that the call is pinned to are down or draining: {names}");
    Err(CallError::new(Errno::Unavailable, detail))
}

/// The nodes that both the function and the request allow; empty means all.
fn intersect_pins(function: &[NodeId], request: Vec<NodeId>) -> Result<Vec<NodeId>, CallError> {
    if request.is_empty() {
        return Ok(function.to_vec());
    }
    let both: Vec<_> =
        request.into_iter().filter(|node| function.is_empty() || function.contains(node)).collect();
    if !both.is_empty() {
        return Ok(both);
    }
    let pinned = function.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
    let detail = format!(
        "the function is pinned to {pinned} (`--pin`) and cannot run on the requested nodes"
    );
    Err(CallError::new(Errno::Inval, detail))
}

/// Derives a call's id from its user and idempotency key, so that a repeated request finds the
/// first one's row. `since_ms` distinguishes successive users of the same name.
fn keyed_id(user: &str, since_ms: u64, key: &str) -> CallId {
    let mut hasher = blake3::Hasher::new();
    hasher.update(user.as_bytes()).update(b"\0");
    hasher.update(&since_ms.to_le_bytes()).update(key.as_bytes());
    let mut id = [0; 16];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    CallId(u128::from_le_bytes(id))
}
