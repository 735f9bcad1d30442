//! Startup and shutdown of the network component.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use faasm_config::{MAX_EXECUTORS, NetOptions};
use faasm_types::id::{ClusterId, Incarnation, NodeId};
use faasm_wire::MAX_ARCHIVE_BYTES;
use faasm_wire::net::hello::HelloMessage;
use parking_lot::Mutex;
use ractor::{ActorRef, ActorRuntime};
use tokio::runtime::Handle;

use crate::certificates::identity::NodeIdentity;
use crate::certificates::metadata::CertName;
use crate::error::{CloseCode, NetError, ProtocolFault};
use crate::messages::frame::{HEADER_LEN, MAX_BODY};
use crate::peers::slots::PeerSpec;
use crate::peers::supervisor::{NetSupervisor, NetSupervisorMessage};
use crate::shared::NetShared;
use crate::transport;

/// The minimum number of keep-alives per idle timeout. With fewer, one lost packet would look like
/// a dead peer.
const MIN_KEEP_ALIVES: u32 = 3;

/// The arguments of [`Net::start`](crate::Net::start).
#[derive(Debug, Clone)]
pub struct NetSetup {
    pub me: NodeId,
    /// Incremented at every start, so that peers can detect a restart.
    pub incarnation: Incarnation,
    pub cluster: ClusterId,
    /// The address to bind; port 0 selects a free port.
    pub listen: SocketAddr,
    /// The other nodes; this node's own entry is ignored.
    pub peers: Vec<PeerSpec>,
    pub identity: NodeIdentity,
    pub options: NetOptions,
}

impl NetSetup {
    /// Validates the settings and the certificate, and binds the socket.
    pub(super) fn prepare(self) -> Result<NetShared, NetError> {
        let runtime = Handle::try_current()?;
        check_options(&self.options)?;
        check_name(&self.identity, CertName { node: self.me, cluster: self.cluster })?;
        let bound = transport::bind(self.listen, &self.identity, &self.options, &runtime)?;
        let hello = HelloMessage::new(self.cluster, self.me, self.incarnation);
        let shared = NetShared::new(hello, self.options, bound, runtime);
        shared.set_peers(self.peers);
        Ok(shared)
    }
}

/// Checks that the certificate was issued to this node; otherwise every peer would reject it.
pub(super) fn check_name(identity: &NodeIdentity, expected: CertName) -> Result<(), NetError> {
    match identity.name()? {
        found if found == expected => Ok(()),
        found => Err(NetError::WrongIdentity { found, expected }),
    }
}

fn check_options(options: &NetOptions) -> Result<(), NetError> {
    let invalid = |reason: String| Err(NetError::InvalidOptions(reason));
    if options.keep_alive.is_zero() || options.silence < options.keep_alive * MIN_KEEP_ALIVES {
        return invalid(format!("`silence` must be at least {MIN_KEEP_ALIVES} times `keep_alive`"));
    }
    if options.executor_count() > MAX_EXECUTORS {
        return invalid(format!("`executors` must be at most {MAX_EXECUTORS}"));
    }
    let max_frame_bytes = HEADER_LEN + MAX_ARCHIVE_BYTES + MAX_BODY;
    if options.queue_bytes < max_frame_bytes {
        return invalid(format!(
            "`queue_bytes` must be at least {max_frame_bytes}, the size of the largest message"
        ));
    }
    Ok(())
}

/// Owns the supervisor, and stops the component when the last handle is dropped.
pub(super) struct RunningNet {
    shared: Arc<NetShared>,
    supervisor: Mutex<Option<ActorRef<NetSupervisorMessage>>>,
}

impl RunningNet {
    pub(super) fn new(shared: &Arc<NetShared>) -> Self {
        Self { shared: Arc::clone(shared), supervisor: Mutex::new(None) }
    }

    /// Starts the supervisor unless it is already running.
    pub(super) fn open(&self) {
        let mut supervisor = self.supervisor.lock();
        if supervisor.is_some() {
            return;
        }
        let _runtime = self.shared.runtime.enter();
        match ActorRuntime::spawn_instant(None, NetSupervisor, Arc::clone(&self.shared)) {
            Ok((actor, _)) => *supervisor = Some(actor),
            Err(error) => tracing::error!(%error, "failed to start the network supervisor"),
        }
    }

    /// Notifies the supervisor that peers were added or removed.
    pub(super) fn peers_changed(&self) {
        if let Some(supervisor) = &*self.supervisor.lock() {
            // A supervisor that has stopped has already closed everything.
            let _ = supervisor.send_message(NetSupervisorMessage::PeersChanged);
        }
    }

    /// Closes all connections gracefully, waiting at most `grace`.
    pub(super) async fn close(&self, grace: Duration) {
        let supervisor = self.supervisor.lock().clone();
        if let Some(supervisor) = supervisor {
            // A supervisor that has stopped has already closed everything.
            let _ = supervisor.send_message(NetSupervisorMessage::Close);
            let idle = {
                let _timers = self.shared.runtime.enter();
                tokio::time::timeout(grace, self.wait_until_closed())
            };
            if idle.await.is_err() {
                tracing::warn!(
                    "the grace period expired; closing connections with unsent messages"
                );
            }
        }
        self.stop();
    }

    /// Waits until the last connection is closed.
    async fn wait_until_closed(&self) {
        let mut table = self.shared.table.subscribe();
        // The sender lives as long as `self`.
        let _ = table.wait_for(|table| table.values().all(|status| status.up.is_none())).await;
        for endpoint in &self.shared.endpoints {
            endpoint.wait_idle().await;
        }
    }

    fn stop(&self) {
        let fault =
            ProtocolFault { code: CloseCode::Stopping, reason: "the node is stopping".into() };
        for link in self.shared.slots().values().filter_map(|slot| slot.link.load_full()) {
            link.close(&fault);
        }
        for endpoint in &self.shared.endpoints {
            endpoint.close(fault.code.into(), fault.reason.as_bytes());
        }
        if let Some(supervisor) = self.supervisor.lock().take() {
            supervisor.stop(None);
        }
        // Receivers hold this component's handle: break the reference cycle.
        *self.shared.inbounds.lock() = Default::default();
    }
}

impl Drop for RunningNet {
    fn drop(&mut self) {
        self.stop();
    }
}
