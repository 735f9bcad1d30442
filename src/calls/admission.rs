//! Admission of calls that other nodes send here, and the responses to calls sent from here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::TerminationReason::ParentLost;
use faasm_net::Peer;
use faasm_scheduler::{BlockedOn, CallSignal, RunPermit};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{FunctionKey, NodeId};
use faasm_util::actor::catch_panic;
use faasm_util::clock;
use faasm_wire::MalformedMessage;
use faasm_wire::calls::endpoint::EndpointRequest;
use faasm_wire::calls::{CallBulk, CallMessage, INLINE_MAX, StartCall, StartScheduling};

use super::Calls;
use super::accounts::CallPermit;
use super::completion::AttemptId;
use super::live::LiveCall;
use super::pinned_outputs::StoredPayload;
use super::role::CallRole;
use super::spec::CallSpec;
use super::tree::{CancelScope, TreeEvent, busy_error};

/// The largest input that another node may send, in bytes.
const MAX_INPUT_BYTES: u64 = 1 << 30;
const INPUT_FETCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The contents of any of the messages that start a call.
pub struct ReceivedStart {
    pub start: StartCall,
    pub scheduling: Option<StartScheduling>,
    pub http: Option<EndpointRequest>,
}

impl Calls {
    /// Admits or rejects a call that another node sent. A large input is fetched only after the
    /// permit and the memory are acquired, so that it never waits in the connection's buffers.
    pub fn on_start(
        self: &Arc<Self>,
        from: Peer,
        ReceivedStart { start, scheduling, http }: ReceivedStart,
        input: Bytes,
    ) -> Result<(), MalformedMessage> {
        let key = validate_start(&start, &input)?;
        let StartCall { call, attempt, may_queue, input_len, .. } = start;
        self.clock.observe(start.tree.clock);
        let admitted = self.accounts.begin_admission().and_then(|admission| {
            let mut spec = CallSpec::from_wire(&self.accounts, key, start, input)?;
            if let Some(scheduling) = scheduling {
                spec.scheduling_from_wire(from.node, scheduling);
            }
            if let Some(request) = http {
                spec.role = CallRole::Endpoint(Arc::new(request), None);
            }
            let (permit, run_permit) = self.acquire_permits(from.node, &spec, may_queue)?;
            Ok((admission, spec, permit, run_permit))
        });
        match admitted {
            Err(error) => self.respond(from.node, (call, attempt), Some(error)),
            Ok((_admission, spec, permit, run_permit)) if input_len <= INLINE_MAX as u64 => {
                let live =
                    LiveCall::new(Arc::new(spec), attempt, Some(from), Some(permit), run_permit);
                self.admit(from, live, may_queue);
            }
            // The call keeps its core meanwhile. Otherwise this node would admit a whole batch.
            Ok((admission, mut spec, permit, run_permit)) => {
                if let Some(held) = &run_permit {
                    self.node.scheduler.signal(held.ticket(), CallSignal::Blocked(BlockedOn::Data));
                }
                let calls = self.clone();
                self.node.spawn(async move {
                    let _admission = admission;
                    let head = CallBulk::Input(call, attempt);
                    let deadline = clock::now() + INPUT_FETCH_TIMEOUT;
                    let fetch = calls.node.net.fetch(from.node, head, input_len, deadline);
                    match catch_panic(fetch).await.unwrap_or_else(|panic| Err(panic.into())) {
                        Ok(input) => Arc::make_mut(&mut spec.description).input = input,
                        Err(reason) => {
                            let detail = format!("failed to fetch the call's input: {reason}");
                            let error = CallError::new(Errno::HostLost, detail);
                            drop((permit, run_permit));
                            return calls.respond(from.node, (call, attempt), Some(error));
                        }
                    }
                    if let Some(held) = &run_permit {
                        calls.node.scheduler.signal(held.ticket(), CallSignal::Resumed);
                    }
                    let spec = Arc::new(spec);
                    let live = LiveCall::new(spec, attempt, Some(from), Some(permit), run_permit);
                    calls.admit(from, live, true);
                });
            }
        }
        Ok(())
    }

    fn acquire_permits(
        &self,
        from: NodeId,
        spec: &CallSpec,
        may_queue: bool,
    ) -> Result<(CallPermit, Option<RunPermit>), CallError> {
        if !self.node.scheduler.accepts_remote_calls() {
            return Err(CallError::new(Errno::Unavailable, "the node is draining"));
        }
        let permit = match &spec.role {
            CallRole::Rank(assignment, ticket) => {
                self.jobs()?.take_reserved_permit(from, assignment, *ticket)?
            }
            _ if !may_queue && spec.is_at_instance_limit() => {
                let detail = "the node has reached the function's instance limit";
                return Err(CallError::new(Errno::Limit, detail));
            }
            _ => self.accounts.try_local_permit(&spec.user).ok_or_else(|| {
                CallError::new(Errno::Full, "the node has no capacity for another call")
            })?,
        };
        let run_permit = self.node.scheduler.admit(&spec.requirements(), spec.scheduling.remote);
        match run_permit {
            None if !may_queue && !spec.is_prefetched() => return Err(busy_error()),
            None if !spec.role.is_rank() => self.accounts.check_queue(&spec.user)?,
            _ => {}
        }
        Ok((permit, run_permit))
    }

    fn admit(self: &Arc<Self>, from: Peer, live: Arc<LiveCall>, confirm_now: bool) {
        let id = live.id();
        self.handle(TreeEvent::Admitted(live, confirm_now));
        // If the connection closed during admission, the origin has already abandoned this attempt.
        let link = self.node.peers().get(&from.node).map(|now| now.up.map(|peer| peer.link));
        if link.is_some_and(|link| link != Some(from.link)) {
            self.handle(TreeEvent::Cancel(CancelScope::Attempts(id), ParentLost));
        }
    }

    /// Confirms another node's call, or rejects it with an error.
    #[inline(never)]
    pub(super) fn respond(&self, to: NodeId, (call, attempt): AttemptId, error: Option<CallError>) {
        let scheduler = &self.node.scheduler;
        let response = match error {
            _ if self.node.allows_reservations() => {
                let resources = Box::new(scheduler.resources_for(to));
                CallMessage::ScheduledResponse(call, attempt, error, resources)
            }
            Some(error) => CallMessage::Rejected(call, attempt, error, scheduler.capacity()),
            None => CallMessage::Accepted(call, attempt, scheduler.capacity()),
        };
        self.node.notify(to, &response);
    }

    /// Handles another node's confirmation or rejection of a call that was sent to it. The scheduler
    /// must already have the load that came with it.
    pub fn on_start_response(
        self: &Arc<Self>,
        node: NodeId,
        id: AttemptId,
        error: Option<CallError>,
    ) {
        match error {
            None => self.handle(TreeEvent::Confirmed(node, id)),
            Some(error) => {
                // The capacity report does not reflect these causes, so without this the call would
                // be sent straight back to the same node.
                if matches!(error.code, Errno::Limit | Errno::NoMem)
                    && let Some(usage) =
                        self.read(|tree| Some(tree.originated(id.0)?.0.usage.clone()))
                {
                    usage.mark_full(node, clock::now());
                }
                self.handle(TreeEvent::Rejected(node, id, error));
            }
        }
        self.node.scheduler.dispatch();
    }

    /// Returns the input, output or log that another node requests, if it is here.
    pub fn bulk_payload(&self, head: CallBulk) -> Option<StoredPayload> {
        match head {
            CallBulk::Input(call, attempt) => self.read(|tree| {
                let (spec, current, _) = tree.originated(call)?;
                (current == attempt).then(|| StoredPayload::Memory(spec.input.clone()))
            }),
            CallBulk::Payload(key) => self.payloads.serve(key),
        }
    }
}

/// Validates a start message and returns its function.
fn validate_start(start: &StartCall, input: &[u8]) -> Result<FunctionKey, MalformedMessage> {
    let malformed =
        |reason: &str| MalformedMessage { what: "call start", reason: reason.to_owned() };
    let inline_len = if start.input_len <= INLINE_MAX as u64 { start.input_len } else { 0 };
    if input.len() as u64 != inline_len || start.input_len > MAX_INPUT_BYTES {
        return Err(malformed("the input is too large or does not match its declared length"));
    }
    if let Some((assignment, _)) = &start.rank_assignment
        && assignment.rank as usize >= assignment.nodes.len()
    {
        return Err(malformed("the rank is outside its world"));
    }
    FunctionKey::new(&start.user, &start.name).map_err(|error| malformed(&error.to_string()))
}
