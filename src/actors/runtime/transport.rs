//! Carries the state machine's messages between nodes, in order. The machine recovers from losses.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_net::{Inbound, Peer, Replier, SendError, ServiceId};
use faasm_types::id::{CallId, NodeId};
use faasm_util::clock;
use faasm_wire::actors::requests::{ActorRequest, ActorResponse};
use faasm_wire::actors::transport::ActorFrame;
use faasm_wire::actors::{ActorMessage, MailRejection, MailboxResponse, MessageKind};
use faasm_wire::{MalformedMessage, decode};
use parking_lot::Mutex;

use super::frames::{self, PartialBody};
use super::shell::ActorShell;
use crate::{ActorEffect, ActorEvent};

/// Further messages to a peer are dropped. The frames share their bodies with the state machine.
const MAX_QUEUED_FRAMES: usize = 1 << 16;
/// The pause when the connection's own queue is full.
const CONGESTION_DELAY: Duration = Duration::from_millis(1);
/// A node answers requests from its memory, so one that takes longer is probably lost.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Sending can deliver received messages on the same thread, so no lock is held meanwhile. Instead,
/// one thread at a time flushes a peer's queue, which exists for as long as it does so.
#[derive(Default)]
pub(super) struct SendQueues(Mutex<BTreeMap<NodeId, VecDeque<(ActorFrame, Bytes)>>>);

impl SendQueues {
    /// Returns whether the caller must flush the queue.
    pub fn push(&self, to: NodeId, message: ActorMessage, body: Bytes) -> bool {
        let mut queues = self.0.lock();
        let is_new = !queues.contains_key(&to);
        let queue = queues.entry(to).or_default();
        if queue.len() < MAX_QUEUED_FRAMES {
            queue.extend(frames::split(message, body));
        }
        is_new
    }

    fn pop(&self, to: NodeId) -> Option<(ActorFrame, Bytes)> {
        let mut queues = self.0.lock();
        let next = queues.get_mut(&to)?.pop_front();
        if next.is_none() {
            queues.remove(&to);
        }
        next
    }
}

impl ActorShell {
    pub fn flush(self: &Arc<Self>, to: NodeId) {
        while let Some((mut frame, body)) = self.send_queues.pop(to) {
            frame.clock = self.calls.clock.timestamp();
            match self.net.send(to, ServiceId::Actors, &frame, body.clone()) {
                Ok(()) | Err(SendError::Down(..)) => {}
                Err(error @ SendError::TooLarge(_)) => {
                    tracing::error!(peer = %to, %error, "failed to send a message about an actor")
                }
                Err(SendError::QueueFull(_)) => {
                    self.send_queues.0.lock().entry(to).or_default().push_front((frame, body));
                    let shell = self.clone();
                    return self.calls.node.spawn(async move {
                        tokio::time::sleep(CONGESTION_DELAY).await;
                        shell.flush(to);
                    });
                }
            }
        }
    }

    /// Returns `None` if the node does not respond in time, or may not understand the request.
    pub async fn request(&self, node: NodeId, request: ActorRequest) -> Option<ActorResponse> {
        if node == self.calls.node.me {
            return Some(self.respond_to(request));
        }
        if !self.is_finalized() {
            return None;
        }
        let deadline = clock::now() + REQUEST_TIMEOUT;
        let reply = self.net.request(node, ServiceId::Actors, &request, Bytes::new(), deadline);
        decode("actor response", &reply.await.ok()?.head).ok()
    }

    fn respond_to(&self, request: ActorRequest) -> ActorResponse {
        match request {
            ActorRequest::Load => ActorResponse::Load(self.load()),
            ActorRequest::Backlog(actor) => {
                let backlog = |actor| self.tables.lock().node.backlog(&actor);
                ActorResponse::Backlog(actor.parse().ok().and_then(backlog))
            }
        }
    }

    /// Charges an input to the user of its actor. Returns `None` if the user has no memory for it.
    fn charge(&self, activation: CallId, kind: MessageKind, input: Bytes) -> Option<Bytes> {
        let Some(live) = self.calls.live(activation) else { return Some(input) };
        let share = self
            .calls
            .accounts
            .budget
            .reserve_for(kind.into(), &live.spec.user, input.len())
            .ok()?;
        Some(share.attach_to(input))
    }
}

pub(super) struct ActorService {
    shell: Arc<ActorShell>,
    partial: Mutex<BTreeMap<NodeId, PartialBody>>,
}

impl ActorService {
    pub fn new(shell: Arc<ActorShell>) -> Self {
        Self { shell, partial: Mutex::default() }
    }
}

impl Inbound for ActorService {
    fn request(
        &self,
        _: Peer,
        head: &[u8],
        _: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        if head.is_empty() {
            reply.send(&self.shell.shutdown_status(), Bytes::new());
        } else {
            reply.send(&self.shell.respond_to(decode("actor request", head)?), Bytes::new());
        }
        Ok(())
    }

    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        let frame: ActorFrame = decode("actor message", head)?;
        self.shell.calls.clock.observe(frame.clock);
        let whole = self.partial.lock().entry(from.node).or_default().push(from.link, frame, body);
        let Some((message, mut body)) = whole else { return Ok(()) };
        if let ActorMessage::ToActivation(id, request) = &message
            && let Some(envelope) = request.envelope()
        {
            let Some(input) = self.shell.charge(*id, envelope.kind, body) else {
                let full = MailboxResponse::Rejected(envelope.id, MailRejection::Full);
                let response = ActorMessage::FromActivation(*id, full);
                self.shell.update(|_, _| {
                    ((), vec![ActorEffect::Send(from.node, response, Bytes::new())])
                });
                return Ok(());
            };
            body = input;
        }
        self.shell.handle(ActorEvent::Peer(from.node, message, body));
        Ok(())
    }
}
