//! Releases the earlier function versions that no actor runs any more. The registry may then drop
//! them, which makes their blobs garbage. `src/actor_store/pins.rs` has the safety argument.

use std::collections::HashSet;
use std::time::Instant;

use faasm_actor_store::{ActorStoreError, VersionWitnesses};
use faasm_consensus::is_pinned_by_actors;
use faasm_wire::consensus::ConsensusCommand;
use faasm_wire::function::VersionRelease;

use super::query::STEP_TIMEOUT;
use super::{CollectError, Collector, CollectorSetup, INTERVAL};

/// A pass may read the headers of all actors, so the pause after it is this many times as long.
const PAUSE_FACTOR: u32 = 20;

impl Collector {
    /// Runs a pass at intervals while this node is the leader.
    pub(super) async fn release_versions_forever(&self) {
        let (mut witnesses, mut pause, mut last_error) = (VersionWitnesses::new(), INTERVAL, None);
        loop {
            tokio::time::sleep(std::mem::replace(&mut pause, INTERVAL)).await;
            if self.node.consensus.status().leader != Some(self.node.me) {
                continue;
            }
            let started = Instant::now();
            let error = self.release_versions(&mut witnesses).await.err().map(|it| it.to_string());
            match &error {
                None => pause = pause.max(started.elapsed() * PAUSE_FACTOR),
                Some(_) if error == last_error => {}
                Some(error) => tracing::warn!(error, "failed to find the versions that actors use"),
            }
            last_error = error;
        }
    }

    pub(super) async fn release_versions(
        &self,
        witnesses: &mut VersionWitnesses,
    ) -> Result<(), CollectError> {
        let CollectorSetup { consensus, actors, .. } = &*self.node;
        let mut functions = self.blocking(|node| node.consensus.all_function_versions()).await?;
        let mut replaced_at = 0;
        functions.retain_mut(|(_, versions)| {
            replaced_at = replaced_at.max(versions.pop().map_or(0, |current| current.version));
            versions.retain(|entry| is_pinned_by_actors(entry));
            !versions.is_empty()
        });
        let pinned: HashSet<_> =
            functions.iter().flat_map(|(_, all)| all).map(|entry| entry.version).collect();
        witnesses.retain(|index, _| pinned.contains(index));
        if pinned.is_empty() {
            return Ok(());
        }
        consensus.wait_applied_everywhere(replaced_at, Instant::now() + STEP_TIMEOUT).await?;
        for (function, versions) in functions {
            let unused = match actors.unused_versions(&function, versions, witnesses).await {
                // That actor may run any of them, so all are kept.
                Err(ActorStoreError::Damaged(..)) => continue,
                unused => unused?,
            };
            for entry in unused {
                let (user, name) = (function.user.to_string(), function.name.to_string());
                let release = Box::new(VersionRelease { user, name, index: entry.version });
                let command = ConsensusCommand::ReleaseVersion(release);
                consensus.propose(command, Instant::now() + STEP_TIMEOUT).await?;
            }
        }
        Ok(())
    }
}
