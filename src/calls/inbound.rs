//! What this node does with messages of other nodes about calls.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Calls;
use super::completion::{CallEnd, CallPayload};
use super::jobs::no_place;
use super::live::{CallOrigin, LiveCall};
use super::outgoing::AfterNodeLoss;
use super::output_store::OutputKey;
use super::placing::no_session;
use super::records::StoredRecord;
use super::spec::{CallRole, CallSpec, TreeSpec};
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::id::{Attempt, CallId, FunctionKey, NodeId};
use crate::instance::EndReason;
use crate::net::{BulkStream, Inbound, Peer, Replier};
use crate::scheduler::CallNeeds;
use crate::wire::calls::{
    CallBulk, CallDone, CallMessage, CallPhase, CallRecord, CallReply, CallRequest, INLINE_MAX,
    StartCall,
};
use crate::wire::function::PlacementPolicy;
use crate::wire::{MalformedMessage, decode};

/// Largest input that another node may send, in bytes.
pub const MAX_INPUT: u64 = 1 << 30;
/// Longest that a peer may take to send an input or fetch an output.
const BULK_TIME: Duration = Duration::from_secs(60);

impl Inbound for Calls {
    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        self.told(from, decode("call message", head)?, body)
    }

    fn request(
        &self,
        from: Peer,
        head: &[u8],
        body: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        let (answer, bytes) = self.answer(from, decode("call request", head)?, body)?;
        reply.send(&answer, bytes);
        Ok(())
    }

    fn bulk(&self, from: Peer, head: &[u8], stream: BulkStream) -> Result<(), MalformedMessage> {
        match decode("call stream", head)? {
            CallBulk::Start(start) => {
                if start.input_len > MAX_INPUT {
                    return Err(wrong("an input larger than a node may send"));
                }
                let calls = self.clone();
                self.spawn(async move { calls.read_start(from, *start, stream).await });
            }
            CallBulk::Output(call, attempt) => self.serve_kept((call, attempt, false), stream),
            CallBulk::Log(call, attempt) => self.serve_kept((call, attempt, true), stream),
        }
        Ok(())
    }
}

impl Calls {
    /// Takes a message of another node.
    pub(super) fn told(
        &self,
        from: Peer,
        message: CallMessage,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        match message {
            CallMessage::Start(start) => {
                if start.input_len != body.len() as u64 || body.len() > INLINE_MAX {
                    return Err(wrong("a start whose input is not as long as it says"));
                }
                self.taken_in(from, start, body)?;
            }
            CallMessage::Accepted(call, attempt, room) => {
                let place = self.outgoing().lock().accepted(from.node, call, attempt);
                drop(place.flatten());
                if let Some(told) = self.answers().lock().remove(&call) {
                    let _ = told.send(true);
                }
                self.scheduler().answered(from.node, room);
            }
            CallMessage::Refused(call, attempt, error, room) => {
                // First, so that this call is among the waiting ones that `told` offers to nodes
                // with room.
                self.refused(from.node, call, attempt, error);
                self.scheduler().told(from.node, room);
            }
            CallMessage::Done(done) => self.done(from, done, body)?,
            CallMessage::Cancel(call, attempt) => self.cancel_from(call, attempt),
            CallMessage::CancelTree(root, term) => {
                self.end_tree_here((root, term), EndReason::Cancelled);
            }
            CallMessage::CancelBelow(call) => self.end_below_here(call, EndReason::Cancelled),
            CallMessage::Involved(call) => self.involved_from(from.node, call),
            CallMessage::Printed(world, rank) => self.printed(from, world, rank, &body),
            CallMessage::Tolerates(world, rank) => self.tolerates(from, world, rank),
            CallMessage::Release(world, ticket) => {
                self.places().lock().release((from.node, world, ticket));
            }
            CallMessage::Keep(record) => {
                let stored = stored(*record, body)?;
                self.keep_here(stored);
            }
        }
        Ok(())
    }

    /// Answers another node's request.
    pub(super) fn answer(
        &self,
        from: Peer,
        request: CallRequest,
        body: Bytes,
    ) -> Result<(CallReply, Bytes), MalformedMessage> {
        Ok(match request {
            CallRequest::Clear(root, term) => (self.clear((root, term)), Bytes::new()),
            CallRequest::Lookup(call) => match self.lookup_here(call) {
                Some(known) => to_reply(known),
                None => (CallReply::Unknown, Bytes::new()),
            },
            CallRequest::Cancel(call) => {
                let found = self.cancel_here(call);
                (if found { CallReply::Done } else { CallReply::Unknown }, Bytes::new())
            }
            CallRequest::List(most) => {
                (CallReply::Calls(self.list_here(most as usize)), Bytes::new())
            }
            CallRequest::Recorded(list) => (CallReply::Rows(self.remembered(&list)), Bytes::new()),
            CallRequest::ListOf(most, user) => {
                (CallReply::Calls(self.list_of_here(&user, most as usize)), Bytes::new())
            }
            CallRequest::Leaving(load) => (self.peer_leaves(from, load)?, Bytes::new()),
            CallRequest::Reserve(asked) => (self.reserve(from.node, &asked), Bytes::new()),
            CallRequest::Follow(call, at) => self.text_of(call, at),
            CallRequest::Type(job, at, last) => {
                (self.typed_there((job, at, last), &body), Bytes::new())
            }
            CallRequest::Typed(job, at) => self.typed_for(from, job, at),
            CallRequest::Writes(job) => (self.changes_files(job), Bytes::new()),
        })
    }

    /// Admits a call that another node sent, or refuses it.
    pub(super) fn taken_in(
        &self,
        from: Peer,
        start: StartCall,
        input: Bytes,
    ) -> Result<(), MalformedMessage> {
        let (call, attempt, may_queue) = (start.call, start.attempt, start.may_queue);
        self.inner.clock.hear(start.tree.clock);
        let refuse = |error| {
            let message = CallMessage::Refused(call, attempt, error, self.scheduler().room());
            let _ = self.net().send(from.node, &message, Bytes::new());
            Ok(())
        };
        let spec = match self.spec_from(start, input)? {
            Ok(spec) => Arc::new(spec),
            Err(error) => return refuse(error),
        };
        if self.inner.cancelled.lock().covers(call, attempt, clock::now())
            || self.is_cleared(&spec.tree)
        {
            return refuse(EndReason::Cancelled.error());
        }
        if let Some(known) = self.live_call(call).filter(|known| known.phase() != CallPhase::Done) {
            let same = matches!(&known.origin, CallOrigin::Peer(peer) if peer.node == from.node);
            if !same || known.attempt >= attempt {
                return refuse(CallError::new(Errno::Again, "this node has this call already"));
            }
            // A newer attempt arrives: the caller has given the older one up.
            self.end_call(&known, EndReason::ParentLost);
        }
        if !self.registry().session_is_live() {
            return refuse(no_session());
        }
        let _entering = self.enters();
        if !self.scheduler().takes_calls() {
            return refuse(CallError::new(Errno::Unavailable, "the node is stopping"));
        }
        let book = &spec.function.book;
        let most = spec.function.entry.limits.instances;
        if !may_queue && !spec.role.is_rank() && book.live() >= most as usize {
            let detail =
                format!("the node runs {most} instances of the function, as many as it may");
            return refuse(CallError::new(Errno::Limit, detail));
        }
        let place = match &spec.role {
            CallRole::Rank(seat, ticket) => {
                self.kept_place(from.node, seat.world, *ticket).ok_or_else(no_place)
            }
            _ => self.place_here(&spec.user).ok_or_else(|| {
                CallError::new(Errno::Full, "the node has no place for another call")
            }),
        };
        let place = match place {
            Ok(place) => place,
            Err(error) => return refuse(error),
        };
        let slot = self.scheduler().try_slot(&spec.user.holding);
        if slot.is_none() && !may_queue {
            return refuse(CallError::new(Errno::Full, "the node has no slot free"));
        }
        let live = LiveCall::new(self.clone(), spec, attempt, CallOrigin::Peer(from), place);
        self.enter(live.clone(), slot, false);
        if self.is_stale(from) {
            // The connection ended while the call arrived, so the caller has given it up.
            self.end_call(&live, EndReason::ParentLost);
            return Ok(());
        }
        match may_queue {
            // The sender waits for the answer.
            true => self.confirm(from, call, attempt),
            false => self.unaccepted().lock().push((from, call, attempt)),
        }
        Ok(())
    }

    /// Confirms to their callers the calls that still run. Most calls end before this is due, and
    /// their result says enough.
    pub(super) fn accept_lasting(&self) {
        let waiting = std::mem::take(&mut *self.unaccepted().lock());
        for (from, call, attempt) in waiting {
            if self.live_call(call).is_some_and(|live| live.phase() != CallPhase::Done) {
                self.confirm(from, call, attempt);
            }
        }
    }

    fn confirm(&self, from: Peer, call: CallId, attempt: Attempt) {
        let accepted = CallMessage::Accepted(call, attempt, self.scheduler().room());
        let _ = self.net().send(from.node, &accepted, Bytes::new());
    }

    fn spec_from(
        &self,
        start: StartCall,
        input: Bytes,
    ) -> Result<Result<CallSpec, CallError>, MalformedMessage> {
        let key = FunctionKey::new(&start.user, &start.name).map_err(|e| wrong(e.to_string()))?;
        let left = Duration::from_millis(start.tree.left_ms).min(super::MAX_DEADLINE);
        let tree = TreeSpec {
            root: start.tree.root,
            home: start.tree.home,
            term: start.tree.term,
            deadline: clock::now() + left,
            depth: start.tree.depth,
            trace: start.tree.trace,
            caller_span: start.tree.caller_span,
        };
        let user = self.user(&key.user);
        let function = self.version(key, &start);
        let needs =
            CallNeeds { policy: PlacementPolicy::BinPack, pin: Vec::new(), wasm: start.wasm };
        let (call, start_at, args) = (start.call, start.entry, start.args);
        let above = start.above.into();
        let role = match start.seat {
            Some((seat, _)) if seat.rank as usize >= seat.nodes.len() => {
                return Err(wrong("a rank that is not in its world"));
            }
            Some((seat, ticket)) => CallRole::Rank(Arc::new(seat), ticket),
            None => CallRole::Plain,
        };
        let share = match self.budget().take(&user, input.len()) {
            Ok(share) => share,
            Err(error) => return Ok(Err(error)),
        };
        let start = start_at;
        let spec =
            CallSpec { call, function, user, start, args, input, share, tree, above, needs, role };
        Ok(Ok(spec))
    }

    async fn read_start(&self, from: Peer, start: StartCall, mut stream: BulkStream) {
        let len = start.input_len as usize;
        let read = async {
            let _budget = self.bulk_budget(start.input_len).await?;
            let input = stream.recv.read_to_end(len).await.ok()?;
            (input.len() == len).then_some(input)
        };
        let Ok(Some(input)) = tokio::time::timeout(BULK_TIME, read).await else {
            let (call, attempt) = (start.call, start.attempt);
            let error = CallError::new(Errno::HostLost, "the input did not arrive whole");
            let message = CallMessage::Refused(call, attempt, error, self.scheduler().room());
            let _ = self.net().send(from.node, &message, Bytes::new());
            return;
        };
        if let Err(error) = self.taken_in(from, start, input.into()) {
            tracing::warn!(%error, peer = %from.node, "a call sent in bulk was dropped");
        }
    }

    fn serve_kept(&self, key: OutputKey, mut stream: BulkStream) {
        let bytes = self.kept().lock().get(key);
        self.spawn(async move {
            let write = async {
                let Some(bytes) = bytes else { return stream.send.finish().is_ok() };
                let len = (bytes.len() as u64).to_le_bytes();
                stream.send.write_all(&len).await.is_ok()
                    && stream.send.write_chunk(bytes).await.is_ok()
                    && stream.send.finish().is_ok()
            };
            let _ = tokio::time::timeout(BULK_TIME, write).await;
        });
    }

    /// A call that this node sent elsewhere has ended.
    fn done(&self, from: Peer, done: CallDone, mut body: Bytes) -> Result<(), MalformedMessage> {
        self.inner.clock.hear(done.clock);
        let output = CallPayload::from_wire(&done.output, &mut body);
        let log = CallPayload::from_wire(&done.log, &mut body);
        let (Some(output), Some(log), true) = (output, log, body.is_empty()) else {
            return Err(wrong("a result whose bytes are not as long as it says"));
        };
        let taken = self.outgoing().lock().take(from.node, done.call, done.attempt);
        self.scheduler().told(from.node, done.room);
        let Some(outgoing) = taken else { return Ok(()) };
        if !outgoing.accepted {
            self.scheduler().unanswered(from.node);
        }
        // A node that stops or has lost its session reports its calls as lost. They are treated as
        // if the node had died.
        let given_up = matches!(&done.result, Err(error) if error.code == Errno::HostLost);
        let lost = if given_up { outgoing.lost() } else { AfterNodeLoss::End(outgoing) };
        let outgoing = match lost {
            AfterNodeLoss::Again(again) => {
                self.go_again(again);
                return Ok(());
            }
            AfterNodeLoss::End(outgoing) => outgoing,
        };
        let ended = CallEnd {
            result: done.result,
            output,
            log,
            times: done.times,
            node: from.node,
            work: done.work,
            rank: done.rank,
        };
        drop(outgoing.place);
        self.complete(&outgoing.spec, &outgoing.cell, ended);
        Ok(())
    }

    /// Whether this connection is known to have ended, or to have been replaced.
    fn is_stale(&self, peer: Peer) -> bool {
        let peers = self.net().peers().borrow().clone();
        peers.get(&peer.node).is_some_and(|now| now.up.is_none_or(|now| now.link != peer.link))
    }

    fn cancel_from(&self, call: CallId, attempt: Attempt) {
        let live = self.live_call(call);
        if live.as_ref().is_none_or(|live| live.attempt < attempt) {
            self.inner.cancelled.lock().note(call, attempt, clock::now());
        }
        if let Some(live) = live.filter(|live| live.attempt <= attempt) {
            self.end_call(&live, EndReason::Cancelled);
        }
    }

    /// A node was lost. Its calls end or run again, and calls that it made here end. `link` is the
    /// new connection to it, if there is one already.
    pub(super) fn node_lost(&self, node: NodeId, link: Option<u64>) {
        self.scheduler().lost(node);
        self.places().lock().lost(node);
        self.lost_calls(node, link);
        let sent_by = |live: &LiveCall| match &live.origin {
            CallOrigin::Peer(peer) if peer.node == node => Some(peer.link),
            _ => None,
        };
        // Calls may have arrived on the new connection before this node noticed it: their trees
        // live on.
        let is_new = |live: &LiveCall| link.is_some() && sent_by(live) == link;
        let new: HashSet<CallId> =
            self.living_where(is_new).iter().map(|live| live.spec.tree.root).collect();
        self.end_where(EndReason::ParentLost, |live| match sent_by(live) {
            Some(sent) => Some(sent) != link,
            None => live.spec.tree.home == node && !new.contains(&live.spec.tree.root),
        });
    }
}

fn stored(record: CallRecord, mut body: Bytes) -> Result<StoredRecord, MalformedMessage> {
    let output = CallPayload::from_wire(&record.output, &mut body);
    let log = CallPayload::from_wire(&record.log, &mut body);
    let here = |payload| match payload {
        Some(CallPayload::Here(bytes)) => Some(bytes),
        Some(CallPayload::At(_) | CallPayload::Recorded(_)) => Some(Bytes::new()),
        None => None,
    };
    match (here(output), here(log), body.is_empty()) {
        (Some(output), Some(log), true) => Ok(StoredRecord { record, output, log }),
        _ => Err(wrong("a record whose bytes are not as long as it says")),
    }
}

fn to_reply(stored: StoredRecord) -> (CallReply, Bytes) {
    let body = stored.body();
    (CallReply::Record(Box::new(stored.record)), body)
}

/// Reads the answer to a look-up.
pub(super) fn from_reply(record: CallRecord, body: Bytes) -> Option<StoredRecord> {
    stored(record, body).ok()
}

fn wrong(why: impl Into<String>) -> MalformedMessage {
    MalformedMessage { what: "call message", why: why.into() }
}
