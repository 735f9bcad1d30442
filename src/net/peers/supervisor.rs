//! The supervisor of the network component.
//!
//! | child | on failure | on shutdown |
//! |---|---|---|
//! | [`NetChild::Peer`]: one actor per peer, stopped when the peer is removed | its link closes and the peer is down; restarted after [`RESTART_DELAY`] | flushes and closes its link |
//! | [`NetChild::Acceptor`]: the task that accepts connections | restarted after [`RESTART_DELAY`] | aborted |
//!
//! A link supervises its own tasks (`link/serving.rs`): if one fails, the link closes and the
//! peer's actor is notified.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use quinn::Incoming;
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

use crate::handshake::connections::{self as handshake, RejectedConnection};
use crate::peers::actor::PeerActor;
use crate::peers::core::PeerEvent;
use crate::peers::message::PeerMsg;
use crate::peers::slots::PeerSlot;
use crate::plane::Plane;
use crate::shared::NetShared;

/// The delay before a failed child is restarted, which prevents a busy crash loop.
const RESTART_DELAY: Duration = Duration::from_millis(100);
/// How often round-trip times and gauges are updated.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of concurrent incoming handshakes per plane. Each costs a signature, even if
/// the node is then rejected.
const MAX_HANDSHAKES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NetChild {
    Peer(NodeId),
    Acceptor,
}

pub(crate) enum NetSupervisorMessage {
    /// Start or restart a child.
    Start(NetChild),
    Failed(NetChild, String),
    /// Peers were added or removed.
    PeersChanged,
    /// Update round-trip times and gauges.
    Refresh,
    /// Close all connections, and accept no more.
    Close,
}

pub(crate) struct NetSupervisor;

pub(crate) struct NetSupervisorState {
    shared: Arc<NetShared>,
    peers: HashMap<ActorId, Arc<PeerSlot>>,
    accepting: Option<AbortHandle>,
    closing: bool,
}

impl Actor for NetSupervisor {
    type Msg = NetSupervisorMessage;
    type State = NetSupervisorState;
    type Arguments = Arc<NetShared>;

    async fn pre_start(
        &self,
        myself: ActorRef<NetSupervisorMessage>,
        shared: Arc<NetShared>,
    ) -> Result<NetSupervisorState, ActorProcessingErr> {
        shared.tls_identity.set_accepting(true, &shared.endpoints);
        let mut state =
            NetSupervisorState { shared, peers: HashMap::new(), accepting: None, closing: false };
        state.peers_changed(&myself).await?;
        state.start(&myself, NetChild::Acceptor).await?;
        myself.send_interval(REFRESH_INTERVAL, || NetSupervisorMessage::Refresh);
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<NetSupervisorMessage>,
        message: NetSupervisorMessage,
        state: &mut NetSupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            NetSupervisorMessage::Start(_)
            | NetSupervisorMessage::Failed(..)
            | NetSupervisorMessage::PeersChanged
                if state.closing => {}
            NetSupervisorMessage::PeersChanged => state.peers_changed(&myself).await?,
            NetSupervisorMessage::Start(child) => state.start(&myself, child).await?,
            NetSupervisorMessage::Failed(child, reason) => {
                tracing::error!(?child, reason, "a network task failed; restarting it");
                myself.send_after(RESTART_DELAY, move || NetSupervisorMessage::Start(child));
            }
            NetSupervisorMessage::Refresh => state.shared.refresh(),
            NetSupervisorMessage::Close => state.close(),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<NetSupervisorMessage>,
        event: SupervisionEvent,
        state: &mut NetSupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        let (id, reason) = match event {
            SupervisionEvent::ActorFailed(cell, error) => (cell.get_id(), error.to_string()),
            SupervisionEvent::ActorTerminated(cell, ..) => {
                (cell.get_id(), "the actor terminated".to_owned())
            }
            _ => return Ok(()),
        };
        // An actor that was stopped deliberately has already been removed from the table.
        if let Some(slot) = state.peers.remove(&id) {
            slot.actor.lock().take();
            myself.send_message(NetSupervisorMessage::Failed(NetChild::Peer(slot.node), reason))?;
        }
        Ok(())
    }
}

impl NetSupervisorState {
    async fn start(
        &mut self,
        myself: &ActorRef<NetSupervisorMessage>,
        child: NetChild,
    ) -> Result<(), ActorProcessingErr> {
        match child {
            NetChild::Peer(node) => self.start_peer(myself, node).await?,
            NetChild::Acceptor => self.start_accepting(myself.clone()),
        }
        Ok(())
    }

    /// Stops the actors of removed peers, and starts actors for new ones.
    async fn peers_changed(
        &mut self,
        myself: &ActorRef<NetSupervisorMessage>,
    ) -> Result<(), ActorProcessingErr> {
        let shared = Arc::clone(&self.shared);
        self.peers.retain(|_, slot| {
            let is_current = shared.is_current(slot);
            if !is_current && let Some(actor) = slot.actor.lock().take() {
                actor.stop(None);
            }
            is_current
        });
        for node in shared.slots().keys() {
            self.start_peer(myself, *node).await?;
        }
        Ok(())
    }

    /// Starts a peer's actor, unless it is already running or the peer was removed.
    async fn start_peer(
        &mut self,
        myself: &ActorRef<NetSupervisorMessage>,
        node: NodeId,
    ) -> Result<(), ActorProcessingErr> {
        let Some(slot) = self.shared.slot(node) else { return Ok(()) };
        if slot.actor.lock().is_some() {
            return Ok(());
        }
        let arguments = (Arc::clone(&slot), Arc::clone(&self.shared));
        let (actor, _) = Actor::spawn_linked(None, PeerActor, arguments, myself.get_cell()).await?;
        self.peers.insert(actor.get_id(), Arc::clone(&slot));
        *slot.actor.lock() = Some(actor);
        Ok(())
    }

    fn start_accepting(&mut self, myself: ActorRef<NetSupervisorMessage>) {
        let planes = Plane::all(self.shared.executors.len())
            .map(|plane| accept_all(Arc::clone(&self.shared), plane));
        let task = self.shared.runtime.spawn(futures_util::future::join_all(planes));
        self.accepting = Some(task.abort_handle());
        self.shared.runtime.spawn(async move {
            // Only a panic is a failure; otherwise the task was aborted or the endpoint closed.
            if let Err(error) = task.await
                && error.is_panic()
            {
                let failed = NetSupervisorMessage::Failed(NetChild::Acceptor, error.to_string());
                let _ = myself.send_message(failed);
            }
        });
    }

    fn close(&mut self) {
        self.closing = true;
        self.shared.tls_identity.set_accepting(false, &self.shared.endpoints);
        self.stop_accepting();
        for slot in self.peers.values() {
            slot.notify(PeerMsg::Event(PeerEvent::Stop));
        }
    }

    fn stop_accepting(&mut self) {
        if let Some(accepting) = self.accepting.take() {
            accepting.abort();
        }
    }
}

impl Drop for NetSupervisorState {
    fn drop(&mut self) {
        self.stop_accepting();
    }
}

/// Accepts connections until the endpoint closes. Those beyond [`MAX_HANDSHAKES`] are rejected
/// immediately, and the dialer retries.
async fn accept_all(shared: Arc<NetShared>, plane: Plane) {
    let permits = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    while let Some(incoming) = shared.endpoint(plane).accept().await {
        match Arc::clone(&permits).try_acquire_owned() {
            Ok(permit) => {
                let task_shared = Arc::clone(&shared);
                shared.runtime.spawn(async move {
                    handle_incoming(&task_shared, plane, incoming).await;
                    drop(permit);
                });
            }
            Err(_) => incoming.refuse(),
        }
    }
}

async fn handle_incoming(shared: &NetShared, plane: Plane, incoming: Incoming) {
    let from = incoming.remote_address();
    match handshake::accept(shared, plane, incoming).await {
        Ok(None) => {}
        Ok(Some(established)) => {
            shared.notify(established.hello.node, PeerMsg::Connected(established));
        }
        Err(RejectedConnection { node, reason }) => {
            let reason = reason.to_string();
            if let Some(slot) = node.and_then(|node| shared.slot(node)) {
                // The peer's actor logs it, once.
                slot.notify(PeerMsg::Event(PeerEvent::Rejected { reason }));
            } else if let Some(withheld) = shared.rejection_log.lock().try_log(Instant::now()) {
                tracing::warn!(%from, reason, withheld, "rejected an incoming connection");
            }
        }
    }
}
