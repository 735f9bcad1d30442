//! Admission of calls that other nodes send here, and the responses to calls sent from here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Calls;
use super::accounts::CallPermit;
use super::live::{AttemptId, LiveCall};
use super::pinned_outputs::StoredPayload;
use super::role::CallRole;
use super::spec::CallSpec;
use super::tree::{CancelScope, TreeEvent};
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::id::{FunctionKey, NodeId};
use crate::instance::EndReason;
use crate::net::Peer;
use crate::scheduler::SlotPermit;
use crate::wire::MalformedMessage;
use crate::wire::calls::{CallBulk, CallMessage, INLINE_MAX, RoomReport, StartCall};

/// The largest input that another node may send, in bytes.
const MAX_INPUT: u64 = 1 << 30;
const INPUT_TIME: Duration = Duration::from_secs(60);

impl Calls {
    /// Admits or rejects a call that another node sent. A large input is fetched only after the
    /// permit and the memory are acquired, so that it never waits in the connection's buffers.
    pub fn arrived(
        self: &Arc<Self>,
        from: Peer,
        start: StartCall,
        input: Bytes,
    ) -> Result<(), MalformedMessage> {
        let key = check(&start, &input);
        let key = key.map_err(|why| MalformedMessage { what: "call start", why })?;
        let StartCall { call, attempt, may_queue, input_len, .. } = start;
        self.clock.hear(start.tree.clock);
        let taken = self.accounts.enter().and_then(|entering| {
            let spec = CallSpec::from_wire(&self.accounts, key, start, input)?;
            let (permit, slot) = self.room_for(from.node, &spec, may_queue)?;
            Ok((entering, spec, permit, slot))
        });
        match taken {
            Err(error) => self.refuse(from.node, (call, attempt), error),
            Ok((_entering, spec, permit, slot)) if input_len <= INLINE_MAX as u64 => {
                let live = LiveCall::new(Arc::new(spec), attempt, Some(from), Some(permit), slot);
                self.admit(from, live, may_queue);
            }
            // Release the run permit while the input is being fetched.
            Ok((entering, mut spec, permit, _)) => {
                let calls = self.clone();
                self.node.spawn(async move {
                    let _entering = entering;
                    let head = CallBulk::Input(call, attempt);
                    let until = clock::now() + INPUT_TIME;
                    let fetch = calls.node.net.fetch(from.node, head, input_len, until);
                    match crate::actor::catch_panic(fetch).await.flatten() {
                        Ok(input) => Arc::make_mut(&mut spec.description).input = input,
                        Err(why) => {
                            let detail = format!("failed to fetch the call's input: {why}");
                            let error = CallError::new(Errno::HostLost, detail);
                            return calls.refuse(from.node, (call, attempt), error);
                        }
                    }
                    let slot = calls.node.scheduler.try_slot(&spec.user.holding);
                    let live =
                        LiveCall::new(Arc::new(spec), attempt, Some(from), Some(permit), slot);
                    calls.admit(from, live, true);
                });
            }
        }
        Ok(())
    }

    fn room_for(
        &self,
        from: NodeId,
        spec: &CallSpec,
        may_queue: bool,
    ) -> Result<(CallPermit, Option<SlotPermit>), CallError> {
        if !self.node.scheduler.takes_calls() {
            return Err(CallError::new(Errno::Unavailable, "the node is draining"));
        }
        let permit = match &spec.role {
            CallRole::Rank(seat, ticket) => self.jobs()?.reserved(from, seat, *ticket)?,
            _ if !may_queue && spec.is_at_limit() => {
                let detail = "the node has reached the function's instance limit";
                return Err(CallError::new(Errno::Limit, detail));
            }
            _ => self.accounts.permit_here(&spec.user).ok_or_else(|| {
                CallError::new(Errno::Full, "the node has no capacity for another call")
            })?,
        };
        let slot = self.node.scheduler.try_slot(&spec.user.holding);
        match slot {
            None if !may_queue => {
                return Err(CallError::new(Errno::Full, "no run permit is free"));
            }
            None if !spec.role.is_rank() => self.accounts.check_queue(&spec.user)?,
            _ => {}
        }
        Ok((permit, slot))
    }

    fn admit(self: &Arc<Self>, from: Peer, live: Arc<LiveCall>, is_awaited: bool) {
        let id = live.id();
        self.handle(TreeEvent::Admitted(live, is_awaited));
        // If the connection closed during admission, the origin has already abandoned this attempt.
        let link = self.node.peers().get(&from.node).map(|now| now.up.map(|peer| peer.link));
        if link.is_some_and(|link| link != Some(from.link)) {
            self.handle(TreeEvent::Cancel(CancelScope::Attempts(id), EndReason::ParentLost));
        }
    }

    pub(super) fn refuse(&self, to: NodeId, (call, attempt): AttemptId, error: CallError) {
        self.node.tell(to, &CallMessage::Refused(call, attempt, error, self.node.scheduler.room()));
    }

    /// Handles another node's confirmation or rejection of a call that was sent to it.
    pub fn answered(
        self: &Arc<Self>,
        node: NodeId,
        id: AttemptId,
        answer: Result<(), CallError>,
        room: RoomReport,
    ) {
        self.node.scheduler.note_room(node, room);
        match answer {
            Ok(()) => self.handle(TreeEvent::Confirmed(node, id)),
            Err(error) => {
                // The capacity report does not reflect these causes, so without this the call would
                // be sent straight back to the same node.
                if matches!(error.code, Errno::Limit | Errno::NoMem)
                    && let Some(book) = self.read(|tree| Some(tree.made(id.0)?.0.book.clone()))
                {
                    book.note_full(node, clock::now());
                }
                self.handle(TreeEvent::Refused(node, id, error));
            }
        }
        self.node.scheduler.hand_out();
    }

    /// Returns the input, output or log that another node requests, if it is here.
    pub fn bytes_for(&self, head: CallBulk) -> Option<StoredPayload> {
        match head {
            CallBulk::Input(call, attempt) => self.read(|tree| {
                let (spec, current, _) = tree.made(call)?;
                (current == attempt).then(|| StoredPayload::Memory(spec.input.clone()))
            }),
            CallBulk::Kept(key) => self.payloads.here(key),
        }
    }
}

/// Validates a start message and returns its function.
fn check(start: &StartCall, input: &[u8]) -> Result<FunctionKey, String> {
    let beside = if start.input_len <= INLINE_MAX as u64 { start.input_len } else { 0 };
    if input.len() as u64 != beside || start.input_len > MAX_INPUT {
        return Err("the input is too large or does not match its declared length".to_owned());
    }
    if start.seat.as_ref().is_some_and(|(seat, _)| seat.rank as usize >= seat.nodes.len()) {
        return Err("the rank is outside its world".to_owned());
    }
    FunctionKey::new(&start.user, &start.name).map_err(|error| error.to_string())
}
