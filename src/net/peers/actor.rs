//! The actor for one peer: a shell around [`PeerCore`] that performs its effects. Handlers never
//! block; slow work runs in a task that reports back with a message.

use std::sync::Arc;
use std::time::Instant;

use faasm_types::id::NodeId;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::task::{AbortHandle, JoinHandle};
use tracing::Instrument;

use crate::Peer;
use crate::error::{CloseCode, ProtocolFault};
use crate::handshake::connections::dial;
use crate::link::connections::PeerLink;
use crate::link::serving;
use crate::peers::core::{PeerCore, PeerEffect, PeerEvent};
use crate::peers::message::{EstablishedConnection, PeerMsg};
use crate::peers::slots::PeerSlot;
use crate::shared::NetShared;

pub(crate) struct PeerActor;

pub(crate) struct PeerState {
    node: NodeId,
    slot: Arc<PeerSlot>,
    shared: Arc<NetShared>,
    core: PeerCore,
    /// The dial attempt in progress.
    dialing: Option<AbortHandle>,
    /// The newest link and the task that serves it.
    serving: Option<(Arc<PeerLink>, JoinHandle<()>)>,
}

impl Actor for PeerActor {
    type Msg = PeerMsg;
    type State = PeerState;
    type Arguments = (Arc<PeerSlot>, Arc<NetShared>);

    async fn pre_start(
        &self,
        myself: ActorRef<PeerMsg>,
        (slot, shared): (Arc<PeerSlot>, Arc<NetShared>),
    ) -> Result<PeerState, ActorProcessingErr> {
        let node = slot.node;
        let core = PeerCore::new(shared.me() < node);
        myself.send_message(PeerMsg::Event(PeerEvent::Start))?;
        Ok(PeerState { node, slot, shared, core, dialing: None, serving: None })
    }

    async fn handle(
        &self,
        myself: ActorRef<PeerMsg>,
        message: PeerMsg,
        state: &mut PeerState,
    ) -> Result<(), ActorProcessingErr> {
        let (event, mut arrived) = match message {
            PeerMsg::Event(event) => (event, None),
            PeerMsg::Connected(established) => {
                let link = state.shared.next_link_id();
                let incarnation = established.hello.incarnation;
                (PeerEvent::Connected { link, incarnation }, Some(established))
            }
            #[cfg(test)]
            PeerMsg::Panic => panic!("panic injected by a test"),
        };
        for effect in state.core.handle(event, Instant::now(), rand::random()) {
            state.perform(&myself, effect, &mut arrived);
        }
        Ok(())
    }
}

impl PeerState {
    fn perform(
        &mut self,
        myself: &ActorRef<PeerMsg>,
        effect: PeerEffect,
        arrived: &mut Option<EstablishedConnection>,
    ) {
        match effect {
            PeerEffect::Dial { attempt } => self.dial(myself.clone(), attempt),
            PeerEffect::Wait { attempt, delay } => {
                let elapsed = move || PeerMsg::Event(PeerEvent::BackoffElapsed { attempt });
                myself.send_after(delay, elapsed);
            }
            PeerEffect::Install { link } => {
                if let Some(established) = arrived.take() {
                    self.install(myself.clone(), established, link);
                }
            }
            PeerEffect::Replace { link } => {
                if let Some(link) = self.served_link(link) {
                    let reason = "replaced by a newer connection".to_owned();
                    link.close(&ProtocolFault { code: CloseCode::Replaced, reason });
                }
            }
            PeerEffect::Discard { reason } => {
                if let Some(established) = arrived.take() {
                    tracing::info!(peer = %self.node, reason, "rejected a connection from the peer");
                    for conn in &established.conns {
                        conn.close(CloseCode::Rejected.into(), reason.as_bytes());
                    }
                }
            }
            PeerEffect::Down { reason } => {
                tracing::warn!(peer = %self.node, reason, "lost the connection to the peer");
                self.shared.mark_down(&self.slot, &reason);
            }
            PeerEffect::RecordError { reason } => {
                if self.shared.record_error(self.node, &reason) {
                    tracing::warn!(peer = %self.node, reason, "failed to connect to the peer");
                }
            }
            PeerEffect::Drain { link } => _ = self.served_link(link).inspect(|link| link.drain()),
            PeerEffect::CancelDial => self.cancel_dial(),
        }
    }

    fn dial(&mut self, myself: ActorRef<PeerMsg>, attempt: u64) {
        self.cancel_dial();
        let (node, addr) = (self.node, self.shared.address_of(&self.slot));
        let shared = Arc::clone(&self.shared);
        // A message carries its sender's span, so with parents, the spans of all attempts and links
        // would form a chain that is never freed.
        let span = tracing::info_span!(parent: None, "dial", peer = %node, %addr, attempt);
        let task = async move {
            let message = match dial(&shared, node, &addr, attempt).await {
                Ok(established) => PeerMsg::Connected(established),
                Err(error) => {
                    PeerMsg::Event(PeerEvent::DialFailed { attempt, reason: error.to_string() })
                }
            };
            // If the actor has stopped, the result is no longer needed.
            let _ = myself.send_message(message);
        };
        self.dialing = Some(self.shared.runtime.spawn(task.instrument(span)).abort_handle());
    }

    fn cancel_dial(&mut self) {
        if let Some(dialing) = self.dialing.take() {
            dialing.abort();
        }
    }

    fn install(&mut self, myself: ActorRef<PeerMsg>, new: EstablishedConnection, link_id: u64) {
        let EstablishedConnection { conns, hello, cert } = new;
        let peer = Peer { node: self.node, incarnation: hello.incarnation, link: link_id };
        let queue_bytes = self.shared.options.queue_bytes;
        let local = (self.shared.me(), &self.shared.executors[..]);
        let protocol = self.shared.hello.negotiate(&hello).expect("the handshake found a version");
        let mut link = PeerLink::new((peer, protocol), conns, cert, queue_bytes, local);
        link.delays.clone_from(&self.shared.delays.lock());
        let link = Arc::new(link);
        if let Err(error) = self.shared.mark_up(&self.slot, &link) {
            let reason = error.to_string();
            link.close(&ProtocolFault { code: CloseCode::Rejected, reason: reason.clone() });
            let _ = myself
                .send_message(PeerMsg::Event(PeerEvent::Disconnected { link: link_id, reason }));
            return;
        }
        let inbounds = self.shared.inbounds.lock().clone();
        let previous = self.serving.take();
        let span = tracing::info_span!(parent: None, "link", peer = %self.node, link = link_id);
        let served = Arc::clone(&link);
        let options = self.shared.options.clone();
        let task = async move {
            // Deliver the previous link's messages first, to preserve their order.
            if let Some((_, previous)) = previous {
                let _ = previous.await;
            }
            tracing::info!(incarnation = %peer.incarnation, "connected");
            let reason = serving::serve(served, inbounds, options).await;
            let ended = PeerEvent::Disconnected { link: link_id, reason };
            let _ = myself.send_message(PeerMsg::Event(ended));
        };
        self.serving = Some((link, self.shared.runtime.spawn(task.instrument(span))));
    }

    fn served_link(&self, id: u64) -> Option<&Arc<PeerLink>> {
        self.serving.as_ref().map(|(link, _)| link).filter(|link| link.peer.link == id)
    }
}

impl Drop for PeerState {
    /// Aborts the dial task and closes the link however the actor terminates, because nothing else
    /// supervises them.
    fn drop(&mut self) {
        self.cancel_dial();
        if let Some((link, _)) = &self.serving {
            let reason = "the connection's actor terminated".to_owned();
            link.close(&ProtocolFault { code: CloseCode::Internal, reason: reason.clone() });
            self.shared.mark_down(&self.slot, &reason);
        }
    }
}
