//! Chooses the instant at which a backup has all actors. `faasm_actor_store` preserves them as of
//! that instant, for as long as the cut is open.

use std::time::{Duration, Instant};

use faasm_handles::NodeHandles;
use faasm_types::errno::{CallError, Errno};
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::cut::{CutCommand, CutPhase};
use faasm_wire::protocol::PROTOCOL_0_5;

use crate::error::{BackupError, about};
use crate::functions::RegistrySnapshot;
use crate::shared::STEP_TIMEOUT;

/// How long a backup waits for another one. Its client gives up after six minutes of silence.
const OTHER_BACKUP_TIMEOUT: Duration = Duration::from_secs(300);
/// If a node has not confirmed the hold by then, writes resume, and the backup tries again later.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often an abandoned cut is closed. It also ends with this node's session.
const CLOSE_ATTEMPTS: usize = 10;

/// An open cut. Dropping it closes it.
pub struct ActorCut {
    handles: NodeHandles,
    token: u64,
    pub id: u64,
}

/// Whether a backup needs a cut, and can have one.
pub fn is_needed(handles: &NodeHandles, registry: &RegistrySnapshot) -> bool {
    registry.has_actor_functions() && handles.consensus.cluster_version().allows(PROTOCOL_0_5)
}

fn cut_error(detail: impl Into<String>) -> BackupError {
    about("the actors", CallError::new(Errno::Unavailable, detail))
}

impl ActorCut {
    /// Waits until no other backup has a cut.
    pub async fn open(handles: &NodeHandles) -> Result<Self, BackupError> {
        let deadline = Instant::now() + OTHER_BACKUP_TIMEOUT;
        // It exists before the proposal, which may take effect even if it fails or is dropped.
        let mut cut = Self { handles: handles.clone(), token: rand::random(), id: 0 };
        loop {
            let mut cuts = handles.consensus.watch_cut();
            let command = CutCommand::Open { token: cut.token };
            let applied =
                handles.consensus.change_cut(command, Instant::now() + STEP_TIMEOUT).await?;
            let CommandResponse::Rejected(reason) = applied.response else {
                cut.id = applied.index;
                return Ok(cut);
            };
            if Instant::now() >= deadline {
                return Err(cut_error(reason));
            }
            let _may_time_out = tokio::time::timeout(RETRY_DELAY, cuts.changed()).await;
        }
    }

    /// Pauses all writes of actors for an instant, and returns the functions as of then.
    pub async fn take(&self) -> Result<RegistrySnapshot, BackupError> {
        let consensus = &self.handles.consensus;
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            let started = Instant::now();
            let held = self.set_phase(CutPhase::Hold).await?;
            let Err(error) =
                consensus.wait_applied_everywhere(held, Instant::now() + HOLD_TIMEOUT).await
            else {
                let registry = RegistrySnapshot::read(&self.handles);
                self.set_phase(CutPhase::Copy).await?;
                let pause_ms = started.elapsed().as_millis() as u64;
                tracing::info!(cut = self.id, pause_ms, "a backup has taken its cut of the actors");
                return Ok(registry);
            };
            self.set_phase(CutPhase::Open).await?;
            if Instant::now() >= deadline {
                return Err(error.into());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Fails unless the cut has been open until now. Otherwise writes have not preserved it.
    pub async fn confirm(self) -> Result<(), BackupError> {
        self.set_phase(CutPhase::Copy).await.map(drop)
    }

    /// Returns the log index of the change.
    async fn set_phase(&self, phase: CutPhase) -> Result<u64, BackupError> {
        let command = CutCommand::SetPhase { id: self.id, phase };
        let applied =
            self.handles.consensus.change_cut(command, Instant::now() + STEP_TIMEOUT).await?;
        if applied.response == CommandResponse::Done {
            return Ok(applied.index);
        }
        Err(cut_error(
            "their cut has ended early, because this node lost its session or stalled, or because \
             an actor could not be copied; see the logs of the nodes, and try again",
        ))
    }
}

impl Drop for ActorCut {
    fn drop(&mut self) {
        self.handles.net.runtime().spawn(close(self.handles.clone(), self.token, self.id));
    }
}

async fn close(handles: NodeHandles, token: u64, id: u64) {
    for _ in 0..CLOSE_ATTEMPTS {
        let closing = handles
            .consensus
            .change_cut(CutCommand::Abandon { token }, Instant::now() + STEP_TIMEOUT);
        if closing.await.is_ok() {
            if let Err(error) = handles.actors.store().delete_copies(id).await {
                tracing::debug!(%error, "failed to delete copies of actors; the collector retries that");
            }
            return;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
