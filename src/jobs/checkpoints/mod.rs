//! Checkpoints of a job, and its restart from one. docs/internals/checkpoints.md has an overview.
//!
//! This is blocking coordinated checkpointing, as in DMTCP and MANA, with the launcher as the
//! coordinator. A job with checkpoints is a durable call, and each of its launchers runs one attempt.
//! After the loss of a node, a drain or a suspension, the call is adopted like any other, so there
//! is one way to restart. [`faasm_job_store`] has the safety argument for commits.
//!
//! | File | Purpose |
//! |---|---|
//! | `attempt` | An attempt on its launcher, from its start to its outcome |
//! | `storage` | Its header, and the commit of a checkpoint |
//! | `modules` | The compilation of the job's module |
//! | `manifest` | The launcher's own image |
//! | `schedule` | When a checkpoint is due, and why; pure |
//! | `round` | The steps of one checkpoint |
//! | `placement` | Where ranks restart; pure |
//! | `state` | What the launcher shares with the handlers of requests |
//! | `local` | The steps on a node of the ranks |
//! | `rank_image` | The image of a rank |

mod attempt;
mod local;
mod manifest;
mod modules;
mod placement;
mod rank_image;
mod round;
mod schedule;
mod state;
mod storage;

use std::sync::Arc;

use bytes::Bytes;
use faasm_blobs::Blobs;
use faasm_consensus::Consensus;
use faasm_instance::Functions;
use faasm_job_store::{JobStore, StoredJob};
use faasm_spill::SpillDirectory;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::calls::CallReply;
use faasm_wire::jobs::JobRequest;
use faasm_wire::jobs::checkpoints::{CheckpointReply, CheckpointRequest};
use faasm_wire::protocol::PROTOCOL_0_4;

use crate::Jobs;
pub(crate) use local::LocalAttempts;
pub(crate) use modules::RecentModules;
pub(crate) use placement::RankGroups;
pub(crate) use state::JobCheckpoints;

/// What checkpoints need from their node.
pub struct CheckpointServices {
    pub store: JobStore,
    pub blobs: Blobs,
    pub functions: Functions,
    /// Encrypts the keys of images.
    pub consensus: Consensus,
    pub spill: Arc<SpillDirectory>,
}

impl Jobs {
    /// `None` in simulations.
    pub fn store(&self) -> Option<&JobStore> {
        self.services.as_ref().map(|services| &services.store)
    }

    fn services(&self) -> Result<&CheckpointServices, CallError> {
        let missing = || CallError::new(Errno::NoSys, "this node does not support checkpoints");
        self.services.as_ref().ok_or_else(missing)
    }

    /// A node of an earlier release would adopt the job without its checkpoints and its retries.
    pub(crate) fn check_restart_options_allowed(&self) -> Result<(), CallError> {
        if self.calls.node.consensus.cluster_version().allows(PROTOCOL_0_4) {
            return Ok(());
        }
        let detail = "a job cannot have checkpoints or its own retries during an upgrade; run \
                      `faasm upgrade finalize`";
        Err(CallError::new(Errno::NoSys, detail))
    }

    /// Reads a job's log up to its last checkpoint.
    pub async fn saved_log(&self, job: StoredJob) -> Result<Bytes, CallError> {
        let Some(header) = job.header().await? else { return Ok(Bytes::new()) };
        let images = self.services()?.images(job, &header).await?;
        Ok(manifest::LauncherImage::load(&images, &header).await?.map_or(Bytes::new(), |it| it.log))
    }

    /// Sends a request to a node, which may be this one. A failure counts as a pending reply.
    pub async fn checkpoint_request(
        self: &Arc<Self>,
        to: NodeId,
        job: CallId,
        request: CheckpointRequest,
    ) -> CheckpointReply {
        match self.request(to, job, JobRequest::Checkpoint(Box::new(request)), Bytes::new()).await {
            Some((CallReply::Checkpoint(reply), _)) => *reply,
            _ => CheckpointReply::Pending,
        }
    }

    pub(crate) fn on_checkpoint_request(
        self: &Arc<Self>,
        from: NodeId,
        job: CallId,
        request: CheckpointRequest,
    ) -> CheckpointReply {
        let run = self.launched(job);
        let state = run.as_ref().and_then(|run| run.checkpoints.as_ref());
        let reply = match request {
            CheckpointRequest::Step(id, step) => Some(self.on_step((from, job), id, step)),
            CheckpointRequest::Suspend(id) => state.map(|state| state.suspend(id)),
            CheckpointRequest::Save(id) => state.map(|state| state.save(id)),
            CheckpointRequest::Open { attempt, rank } => {
                let is_host = run.as_ref().is_some_and(|run| run.runs_rank_on(rank, from));
                state.filter(|_| is_host).and_then(|state| state.open(attempt, rank))
            }
        };
        reply.unwrap_or(CheckpointReply::Pending)
    }
}
