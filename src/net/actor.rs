//! The actor for one peer: a shell around [`PeerCore`] that performs its effects. Handlers never
//! block; slow work runs in a task that reports back with a message.

use std::sync::Arc;
use std::time::Instant;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::task::{AbortHandle, JoinHandle};
use tracing::Instrument;

use crate::id::NodeId;
use crate::net::error::{CloseCode, ProtocolFault};
use crate::net::handshake;
use crate::net::link::PeerLink;
use crate::net::peer::{PeerCore, PeerEffect, PeerEvent};
use crate::net::peer_message::{EstablishedConnection, PeerMsg};
use crate::net::shared::NetShared;
use crate::net::slots::PeerSlot;
use crate::net::{Peer, serving};

pub(super) struct PeerActor;

pub(super) struct PeerState {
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
        let (event, arrived) = match message {
            PeerMsg::Event(event) => (event, None),
            PeerMsg::Arrived(established) => {
                let link = state.shared.next_link();
                let incarnation = established.hello.incarnation;
                (PeerEvent::Arrived { link, incarnation }, Some(established))
            }
            #[cfg(test)]
            PeerMsg::Panic => panic!("panic injected by a test"),
        };
        let mut arrived = arrived;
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
            PeerEffect::Wait { attempt, pause } => {
                myself.send_after(pause, move || PeerMsg::Event(PeerEvent::Due { attempt }));
            }
            PeerEffect::Install { link } => {
                if let Some(established) = arrived.take() {
                    self.install(myself.clone(), established, link);
                }
            }
            PeerEffect::Replace { link } => {
                let why = "replaced by a newer connection".to_owned();
                self.close(link, &ProtocolFault { code: CloseCode::Replaced, why });
            }
            PeerEffect::Discard { why } => {
                if let Some(established) = arrived.take() {
                    tracing::info!(peer = %self.node, why, "rejected a connection from the peer");
                    for conn in &established.conns {
                        conn.close(CloseCode::Refused.into(), why.as_bytes());
                    }
                }
            }
            PeerEffect::Down { why } => {
                tracing::warn!(peer = %self.node, why, "lost the connection to the peer");
                self.shared.set_down(&self.slot, &why);
            }
            PeerEffect::Note { why } => {
                if self.shared.note(self.node, &why) {
                    tracing::warn!(peer = %self.node, why, "failed to connect to the peer");
                }
            }
            PeerEffect::Drain { link } => match &self.serving {
                Some((current, _)) if current.peer.link == link => current.drain(),
                _ => {}
            },
            PeerEffect::GiveUp => self.give_up(),
        }
    }

    fn dial(&mut self, myself: ActorRef<PeerMsg>, attempt: u64) {
        self.give_up();
        let (node, addr) = (self.node, *self.slot.addr.lock());
        let shared = Arc::clone(&self.shared);
        let span = tracing::info_span!("dial", peer = %node, %addr, attempt);
        let task = async move {
            let message = match handshake::dial(&shared, node, addr).await {
                Ok(established) => PeerMsg::Arrived(established),
                Err(why) => PeerMsg::Event(PeerEvent::Failed { attempt, why }),
            };
            // If the actor has stopped, the result is no longer needed.
            let _ = myself.send_message(message);
        };
        self.dialing = Some(self.shared.runtime.spawn(task.instrument(span)).abort_handle());
    }

    fn give_up(&mut self) {
        if let Some(dialing) = self.dialing.take() {
            dialing.abort();
        }
    }

    fn install(
        &mut self,
        myself: ActorRef<PeerMsg>,
        established: EstablishedConnection,
        number: u64,
    ) {
        let EstablishedConnection { conns, hello, shown } = established;
        let peer = Peer { node: self.node, incarnation: hello.incarnation, link: number };
        let protocol = hello.protocol_max.min(self.shared.hello.protocol_max);
        let queue = self.shared.options.queue_bytes;
        let hub = Arc::clone(&self.shared.hub);
        let link = Arc::new(PeerLink::new((peer, protocol), conns, shown, queue, hub.clone()));
        if let Err(why) = self.shared.set_up(&self.slot, &link) {
            link.close(&ProtocolFault { code: CloseCode::Refused, why: why.clone() });
            let _ = myself.send_message(PeerMsg::Event(PeerEvent::Ended { link: number, why }));
            return;
        }
        let inbounds = self.shared.inbounds.lock().clone();
        let before = self.serving.take();
        let span = tracing::info_span!("link", peer = %self.node, link = number);
        let served = Arc::clone(&link);
        let task = async move {
            // Deliver the previous link's messages first, to preserve their order.
            if let Some((_, before)) = before {
                let _ = before.await;
            }
            tracing::info!(incarnation = %peer.incarnation, "connected");
            let why = serving::serve(served, inbounds, &hub).await;
            let ended = PeerEvent::Ended { link: number, why };
            let _ = myself.send_message(PeerMsg::Event(ended));
        };
        self.serving = Some((link, self.shared.runtime.spawn(task.instrument(span))));
    }

    fn close(&self, number: u64, fault: &ProtocolFault) {
        match &self.serving {
            Some((link, _)) if link.peer.link == number => link.close(fault),
            _ => {}
        }
    }
}

impl Drop for PeerState {
    /// Aborts the dial task and closes the link however the actor terminates, because nothing else
    /// supervises them.
    fn drop(&mut self) {
        self.give_up();
        if let Some((link, _)) = &self.serving {
            let why = "the connection's actor terminated".to_owned();
            link.close(&ProtocolFault { code: CloseCode::Internal, why: why.clone() });
            self.shared.set_down(&self.slot, &why);
        }
    }
}
