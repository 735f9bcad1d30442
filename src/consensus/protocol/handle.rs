//! Announces this node's protocol versions, and follows the cluster version.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_wire::consensus::ConsensusCommand;
use faasm_wire::protocol::{ClusterVersion, ProtocolCommand, ProtocolRange};
use tokio::runtime::Handle;

use super::marker;
use super::table::ProtocolTable;
use crate::handle::Consensus;

/// How long an announcement may be pending before it is proposed again.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a starting node checks whether it has a session.
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before a failed write of the marker is repeated, for example on a full disk.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a request waits for this node to adopt the cluster version, and how often it checks.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(10);
const ADOPTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
#[error("this node has not recorded the cluster version yet; check its quorum and disk, and retry")]
pub struct VersionNotAdopted;

impl Consensus {
    /// The gate for new messages, commands and formats. The state machine must consult its own
    /// table instead, because this value lags the log.
    pub fn cluster_version(&self) -> &ClusterVersion {
        &self.inner.shared.cluster_version
    }

    /// Waits until [`Consensus::cluster_version`] has reached the version in the log. Until then, a
    /// cluster that has just been formed or finalized looks like one of the previous release.
    pub async fn await_cluster_version(&self) -> Result<(), VersionNotAdopted> {
        await_adoption(self.cluster_version(), || self.protocol_table().version()).await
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

async fn await_adoption(
    adopted: &ClusterVersion,
    logged: impl Fn() -> Option<u16>,
) -> Result<(), VersionNotAdopted> {
    let adoption = async {
        while !adopted.allows(logged().unwrap_or(ProtocolRange::supported().max)) {
            tokio::time::sleep(ADOPTION_POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(ADOPTION_TIMEOUT, adoption).await.map_err(|_| VersionNotAdopted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_the_version_of_a_new_or_finalized_cluster() {
        let ProtocolRange { min, max } = ProtocolRange::supported();
        for logged in [None, Some(max)] {
            let adopted = ClusterVersion::default();
            assert!(await_adoption(&adopted, || Some(min)).await.is_ok());
            assert!(await_adoption(&adopted, || logged).await.is_err());
            let adoption = async {
                tokio::time::sleep(ADOPTION_TIMEOUT / 2).await;
                adopted.raise(max);
            };
            assert!(tokio::join!(await_adoption(&adopted, || logged), adoption).0.is_ok());
        }
    }
}
