//! Announces this node's protocol versions, and follows the cluster version.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

use super::marker;
use super::table::ProtocolTable;
use crate::consensus::handle::Consensus;
use crate::wire::consensus::ConsensusCommand;
use crate::wire::protocol::{ClusterVersion, ProtocolCommand, ProtocolRange};

/// How long an announcement may be pending before it is proposed again.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a starting node checks whether it has a session.
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before a failed write of the marker is repeated, for example on a full disk.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(5);

impl Consensus {
    /// The gate for new messages, commands and formats. The state machine must consult its own
    /// table instead, because this value lags the log.
    pub fn cluster_version(&self) -> &ClusterVersion {
        &self.inner.shared.cluster_version
    }

    /// The local replica of the table of protocol versions.
    pub fn protocol_table(&self) -> Arc<ProtocolTable> {
        self.inner.shared.protocol.borrow().clone()
    }

    /// Returns the task that announces this build and keeps [`Consensus::cluster_version`] current.
    /// `recorded` is the version in the data directory `dir`. A cluster that `is_new` starts at the
    /// newest version, because it has no older build to return to.
    pub fn follow_cluster_version(
        &self,
        dir: PathBuf,
        recorded: u16,
        is_new: bool,
        runtime: Handle,
    ) -> impl Future<Output = ()> + use<> {
        self.cluster_version().raise(recorded);
        let (consensus, range) = (self.clone(), ProtocolRange::supported());
        async move {
            consensus.announce(range, if is_new { range.max } else { recorded }).await;
            // The table is current now. While the log was replayed, it could have an older version.
            let mut table = consensus.inner.shared.protocol.subscribe();
            loop {
                let version = table.borrow_and_update().version().unwrap_or(recorded);
                if let Err(error) = range.check(version) {
                    return consensus.inner.shared.fail(error.to_string());
                }
                consensus.adopt_version(version, dir.clone(), &runtime).await;
                if table.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    async fn announce(&self, range: ProtocolRange, initial: u16) {
        let release = env!("CARGO_PKG_VERSION").to_owned();
        let announce = ProtocolCommand::Announce { range, release, initial };
        let command = ConsensusCommand::Protocol(Box::new(announce));
        while !self.session_is_live()
            || self.propose(command.clone(), Instant::now() + ANNOUNCE_TIMEOUT).await.is_err()
        {
            tokio::time::sleep(SESSION_POLL_INTERVAL).await;
        }
    }

    /// Records the version on disk, and only then lets this node rely on it.
    async fn adopt_version(&self, version: u16, dir: PathBuf, runtime: &Handle) {
        while !self.cluster_version().allows(version) {
            let dir = dir.clone();
            let error = match runtime.spawn_blocking(move || marker::write(&dir, version)).await {
                Ok(Ok(())) => {
                    self.cluster_version().raise(version);
                    return tracing::info!(version, "the cluster version was raised");
                }
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(error, version, "failed to record the cluster version; retrying");
            tokio::time::sleep(WRITE_RETRY_DELAY).await;
        }
    }
}
