//! A rank's queues in a checkpoint, in a form that does not depend on where the ranks are.
//!
//! A message whose sender still waits is in two images: the receiver's has its envelope, and the
//! sender's has its request and its payload. Messages do not overtake each other, so the nth such
//! message from one rank to another is the same in both. Restored messages use no credit.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::jobs::SentTraffic;
use faasm_wire::jobs::stop::CollectiveCount;
use faasm_wire::mpi::RankRoute;

use super::endpoint::RankEndpoint;
use super::failure::is_collective;
use super::inbox::{MessageBody, PostedReceive, UnexpectedMessage};
use super::request::{QueueLocation, RankRequest};
use super::world::{LocalRank, RankWorld};
use super::{Envelope, MatchPattern, MemorySpan, ReceiveTarget, SendPayload};
use crate::constants as c;
use crate::image::{InvalidImage, Restored, persist, require};

/// The ids of restored sends are below this, and those of later sends above.
pub(super) const RESTORED_SEND_IDS: u64 = 1 << 60;

pub struct SavedEndpoint {
    homes: Vec<NodeId>,
    /// The members of each communicator, by context.
    members: Vec<(u64, Vec<u32>)>,
    collectives: Vec<CollectiveCount>,
    traffic: Vec<SentTraffic>,
    posted: Vec<PostedReceive>,
    unexpected: Vec<SavedMessage>,
    sends: Vec<SavedSend>,
}

struct SavedMessage {
    envelope: Envelope,
    from: u32,
    body: SavedBody,
}

enum SavedBody {
    Complete(Bytes),
    /// The sender waits for the match.
    Unacknowledged(Bytes),
    /// The sender has this many bytes.
    AtSender(u64),
}

/// A send that no receive has matched, and that waits for one.
pub(super) struct SavedSend {
    pub to: u32,
    pub context: u64,
    /// `None` if the receiver has it.
    pub payload: Option<SendPayload>,
    /// `None` for a buffered send, which is complete for the program.
    pub request: Option<Arc<RankRequest>>,
}

persist! {
    struct SavedEndpoint { homes, members, collectives, traffic, posted, unexpected, sends }
}
persist! { struct SavedMessage { envelope, from, body } }
persist! { enum SavedBody { 0 => Complete(bytes), 1 => Unacknowledged(bytes), 2 => AtSender(len) } }
persist! { struct SavedSend { to, context, payload, request } }
persist! { struct PostedReceive { pattern, target, request } }
persist! { struct Envelope { context, source, tag } }
persist! { struct MatchPattern { context, source, world_source, tag } }
persist! { struct MemorySpan { memory, address, count, datatype } }
persist! { enum SendPayload { 0 => Guest(span), 1 => Host(bytes) } }
persist! { enum ReceiveTarget { 0 => Guest(span), 1 => Host(max_len) } }

impl SavedMessage {
    fn of(message: &UnexpectedMessage) -> Self {
        let UnexpectedMessage { envelope, from, body, request, credit: _, send_id } = message;
        let body = match (body, request, send_id) {
            (MessageBody::Host(bytes), None, 0) => SavedBody::Complete(bytes.clone()),
            (MessageBody::Host(bytes), None, _) => SavedBody::Unacknowledged(bytes.clone()),
            _ => SavedBody::AtSender(message.bytes()),
        };
        Self { envelope: *envelope, from: *from, body }
    }
}

/// Numbers the waiting sends of each route, as both of its ranks do independently.
#[derive(Default)]
struct SendIds(HashMap<RankRoute, u64>);

impl SendIds {
    fn next(&mut self, from: u32, to: u32) -> u64 {
        let count = self.0.entry(RankRoute { from, to }).or_default();
        *count += 1;
        u64::from(from) << 46 | u64::from(to) << 32 | *count
    }
}

impl RankEndpoint {
    /// Returns the node that a member of a group was on when its job first started. Algorithms that
    /// group ranks by node use this, so that moving the job changes no result. Ranks with the same
    /// home are always on the same node.
    pub fn home_of(&self, rank: u32, members: &[u32]) -> Option<NodeId> {
        // The node of a spawned rank may not know the homes.
        let has_spawned =
            || self.world.is_expanded() && members.iter().any(|it| self.world.is_spawned(*it));
        match self.world.homes.get() {
            Some(homes) if !has_spawned() => homes.get(rank as usize).copied(),
            _ => self.node_of(rank),
        }
    }

    /// Whether the ranks are on several nodes, or may be again after a later move.
    pub fn has_several_homes(&self) -> bool {
        let differ = |homes: &Vec<NodeId>| homes.iter().any(|home| *home != homes[0]);
        self.is_distributed() || self.world.homes.get().is_some_and(differ)
    }

    /// Returns the state of a rank whose job has stopped.
    pub(crate) fn saved(&self) -> SavedEndpoint {
        // No `..`: new state has to say how it is saved.
        let Self { world, rank, local, contexts, has_exited: _ } = self;
        #[rustfmt::skip]
        let RankWorld {
            nodes, homes, remote, failures,
            // The ranks save their parts of these.
            ranks: _, windows: _,
            // A job stops only if these are empty.
            spawned: _, is_expanded: _, collectives: _, has_failures: _,
            // These belong to one attempt.
            id: _, me: _, workers: _, fits_workers: _, is_distributed: _, poll_backoff: _, stop: _,
            runtime: _,
        } = &**world;
        #[rustfmt::skip]
        let LocalRank {
            mailbox, gate, sent,
            // A job stops only if these are empty.
            operations: _, payloads_in_flight: _, is_fault_tolerant: _,
            // These belong to one attempt.
            polling_core: _, control: _, blocked_call: _, has_started: _,
        } = &**local;

        let mut sends = remote.as_ref().map_or_else(Vec::new, |it| it.saved_sends(*rank));
        sends.extend(self.local_sends());
        let members = |context: &u64| (*context, failures.lock().members_of(*context));
        let members = contexts.lock().iter().map(members).collect();
        let collectives = gate.rank().collectives().collect();
        let inbox = mailbox.lock();
        let (mut posted, unexpected) = inbox.in_order();
        // These belong to the tasks that serve recalls of files, which start again.
        posted.retain(|receive| !is_collective(receive.pattern.context));
        SavedEndpoint {
            homes: homes.get().unwrap_or(nodes).clone(),
            members,
            collectives,
            traffic: sent.totals(),
            posted: posted.into_iter().cloned().collect(),
            unexpected: unexpected.into_iter().map(SavedMessage::of).collect(),
            sends,
        }
    }

    /// Whether the rank is as its node reported it when the job stopped.
    pub(crate) fn is_stopped(&self) -> bool {
        let has_failures = self.world.lock_failures().is_some();
        !has_failures && self.local.gate.rank().is_stopped()
    }

    fn local_sends(&self) -> Vec<SavedSend> {
        let mut sends = Vec::new();
        for (to, receiver) in self.world.local_ranks() {
            for message in receiver.mailbox.lock().waiting_sends_of(self.rank) {
                let payload = match &message.body {
                    MessageBody::Guest(span) => SendPayload::Guest(span.clone()),
                    MessageBody::Host(bytes) => SendPayload::Host(bytes.clone()),
                    MessageBody::Remote(..) => unreachable!("the sender is on this node"),
                };
                let (context, request) = (message.envelope.context, message.request.clone());
                sends.push(SavedSend { to, context, payload: Some(payload), request });
            }
        }
        sends
    }

    /// Restores everything except the rank's sends.
    pub(crate) fn restore_inbox(&self, saved: &mut SavedEndpoint) -> Restored<()> {
        let (world, to) = (&self.world, self.rank);
        require(saved.homes.len() == world.nodes.len(), "number of ranks")?;
        let homes = world.homes.get_or_init(|| saved.homes.clone());
        let is_separated = |(home, node)| home == &homes[to as usize] && node != &world.me;
        require(!homes.iter().zip(&world.nodes).any(is_separated), "placement")?;
        for (context, members) in &saved.members {
            self.register_members(*context, members);
        }
        saved.collectives.iter().for_each(|count| self.local.gate.rank().add_communicator(*count));
        // A rank that continues before this one may add to these counters.
        self.local.sent.restore(&saved.traffic, world.nodes.len());
        self.local.sent.set_restoring(true);

        let (mut inbox, mut ids) = (self.local.mailbox.lock(), SendIds::default());
        for SavedMessage { envelope, from, body } in saved.unexpected.drain(..) {
            require(from < world.size(), "message")?;
            let send_id = if let SavedBody::Complete(_) = body { 0 } else { ids.next(from, to) };
            let body = match body {
                SavedBody::Complete(it) | SavedBody::Unacknowledged(it) => MessageBody::Host(it),
                SavedBody::AtSender(len) => MessageBody::Remote(len, send_id),
            };
            let message = UnexpectedMessage::local(envelope, from, body);
            inbox.enqueue_admitted(UnexpectedMessage { send_id, ..message });
        }
        for posted in saved.posted.drain(..) {
            require(inbox.find(&posted.pattern).is_none(), "receive")?;
            let request = posted.request.clone();
            let slot = inbox.post(posted).map_err(|_| InvalidImage("receive"))?;
            request.set_location(QueueLocation::Posted(slot));
        }
        Ok(())
    }

    /// Connects the rank's sends to their messages, once all ranks have restored their inboxes.
    pub(crate) fn restore_sends(&self, saved: &mut SavedEndpoint) -> Restored<()> {
        let (from, mut ids) = (self.rank, SendIds::default());
        for send in saved.sends.drain(..) {
            let (to, request) = (send.to, send.request.clone());
            require(to < self.size(), "send")?;
            let id = ids.next(from, to);
            let location = match (self.world.local_rank(to), &self.world.remote) {
                (Some(receiver), _) => {
                    let body = send.payload.map(MessageBody::from);
                    let slot = receiver.mailbox.lock().make_local((from, id), body, send.request);
                    slot.map(|slot| QueueLocation::Unexpected(to, slot))
                }
                (None, Some(remote)) => remote.flow.lock().restore(from, id, send),
                (None, None) => None,
            };
            let location = location.ok_or(InvalidImage("send"))?;
            request.inspect(|request| request.set_location(location));
        }
        Ok(())
    }

    /// From now on, the rank's messages count as the program's traffic.
    pub(crate) fn finish_restore(&self) {
        self.local.sent.set_restoring(false);
    }

    /// Terminates this rank too, as a consequence of another one's failure.
    pub(crate) fn abort_restore(&self, reason: &str) {
        self.world.abort(c::MPIX_ERR_PROC_FAILED, reason, None);
    }
}
