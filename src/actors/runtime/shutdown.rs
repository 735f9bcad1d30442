//! Keeps the quorum while a whole cluster stops. Otherwise the idle nodes would exit first, and the
//! others could no longer store their volatile actors, the checkpoints of their jobs, or the outcomes
//! of their durable calls.
//!
//! A stopping node polls its peers with an empty request.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_net::ServiceId;
use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::decode;
use futures_util::future::join_all;

use super::shell::ActorShell;
use crate::TICK;

/// How much later than this node a peer may get its signal.
const SIGNAL_SKEW: Duration = Duration::from_millis(250);
/// A peer that is silent for this long does not delay the shutdown further.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a node still needs the quorum, and whether it is stopping.
type ShutdownStatus = (bool, bool);

impl ActorShell {
    pub fn shutdown_status(&self) -> ShutdownStatus {
        let is_stopping = self.is_stopping.load(Ordering::Relaxed);
        let has_calls = if is_stopping {
            !self.has_drained_calls.load(Ordering::Relaxed)
        } else {
            self.calls.read(|tree| !tree.is_empty())
        };
        (has_calls || self.tables.lock().node.active_count() > 0, is_stopping)
    }

    pub async fn wait_for_stopping_peers(&self, deadline: Instant) {
        self.has_drained_calls.store(true, Ordering::Relaxed);
        if self.calls.node.check_actors_allowed().is_ok() {
            let peers = self.calls.node.connected().into_keys();
            join_all(peers.map(|peer| self.wait_for_peer(peer, deadline))).await;
        }
    }

    async fn wait_for_peer(&self, peer: NodeId, deadline: Instant) {
        let signalled_by = clock::now() + SIGNAL_SKEW;
        while clock::now() < deadline
            && let Some((true, is_stopping)) = self.status_of(peer, deadline).await
            && (is_stopping || clock::now() < signalled_by)
        {
            tokio::time::sleep(TICK).await;
        }
    }

    /// Returns `None` if the peer is gone or does not respond.
    async fn status_of(&self, peer: NodeId, deadline: Instant) -> Option<ShutdownStatus> {
        let deadline = deadline.min(clock::now() + REPLY_TIMEOUT);
        let reply = self.net.request(peer, ServiceId::Actors, &(), Bytes::new(), deadline);
        decode("shutdown status", &reply.await.ok()?.head).ok()
    }
}
