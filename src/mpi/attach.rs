//! Gives a function instance the MPI state of its rank.

use std::ops::Range;
use std::sync::Arc;

use faasm_instance::CallControl;
use faasm_instance::ranks::{AttachedRank, ProcessManager, RankProbe, RankProvider};
use faasm_types::errno::CallError;
use faasm_types::id::CallId;
use faasm_wire::jobs::JobAbort;
use faasm_wire::jobs::stop::{StopOrder, StopReport};
use faasm_wire::mpi::processes::JobExpansion;
use faasm_wire::mpi::{RankAssignment, WorldId};

use crate::api::rank::MpiRank;
use crate::api::saved::MpiSaver;
use crate::engine::{RankEndpoint, Worlds};
use crate::{api, constants as c};

impl RankProvider for Worlds {
    fn attach_rank(
        &self,
        assignment: &RankAssignment,
        control: &Arc<CallControl>,
        manager: Arc<dyn ProcessManager>,
    ) -> Result<(Box<AttachedRank>, Arc<dyn RankProbe>), CallError> {
        let endpoint = self.endpoint(assignment, control)?;
        let probe = endpoint.rank_probe();
        Ok((job_rank_state(endpoint, assignment, manager), probe))
    }

    fn expand(&self, job: CallId, expansion: &JobExpansion) -> Result<(), CallError> {
        Self::expand(self, job, expansion)
    }

    fn withdraw(&self, world: WorldId, ranks: Range<u32>) {
        Self::withdraw(self, world, ranks);
    }

    fn stop_ranks(&self, world: WorldId, order: &StopOrder) -> StopReport {
        Self::stop_ranks(self, world, order)
    }

    fn release_ranks(&self, world: WorldId, stop: u64) {
        Self::release_ranks(self, world, stop);
    }

    fn aborted(&self, world: CallId, attempt: u32) -> Option<JobAbort> {
        let (code, reason) = Self::aborted(self, WorldId { world, attempt })?;
        // The engine uses this code when it aborts after a rank failure. It is not an exit code of
        // the program.
        let code = Some(code).filter(|code| *code != c::MPIX_ERR_PROC_FAILED);
        Some(JobAbort { code, reason })
    }
}

/// Creates the MPI state for an instance that runs as a rank of a world without a launcher.
pub fn new_rank_state(endpoint: Arc<RankEndpoint>) -> Box<AttachedRank> {
    attached(MpiRank::new(endpoint))
}

/// Creates the MPI state for an instance that runs as an initial or a spawned rank of a job.
fn job_rank_state(
    endpoint: Arc<RankEndpoint>,
    assignment: &RankAssignment,
    manager: Arc<dyn ProcessManager>,
) -> Box<AttachedRank> {
    let first = assignment.job_rank() - assignment.rank;
    let mut rank = MpiRank::in_world(endpoint, first..first + assignment.nodes.len() as u32);
    (rank.dynamic.manager, rank.dynamic.universe) = (Some(manager), Some(assignment.universe));
    if let Some(spawned) = &assignment.spawned {
        api::dynamic::attach_parents(&mut rank, spawned.clone());
    }
    attached(rank)
}

fn attached(rank: MpiRank) -> Box<AttachedRank> {
    let local_ranks = u32::try_from(rank.endpoint.local_rank_count()).unwrap_or(u32::MAX);
    let module_file = rank.dynamic.spawned.as_ref().and_then(|spawned| spawned.process.module);
    let gate = rank.endpoint.gate().clone();
    Box::new(AttachedRank {
        rank: Box::new(rank),
        local_ranks,
        module_file,
        saver: &MpiSaver,
        gate: Some(gate),
        pause: None,
    })
}
