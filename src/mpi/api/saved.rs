//! Saves and restores the MPI state of a rank whose job has [stopped](crate::stop).
//!
//! A restore has two phases, each of which ends with a barrier. In the first, each rank rebuilds
//! its own objects and its inbox. In the second, it connects its sends and its shared windows to
//! those of the others.

use std::sync::Arc;

use bytes::Bytes;
use faasm_instance::checkpoint::{RankSaver, SaveError, SavedMpi};
use faasm_instance::files::InstanceFiles;
use faasm_instance::host::waits;
use faasm_instance::{InstanceState, RankEvent, WaitKind};
use faasm_types::errno::{CallError, Errno};
use futures_util::future::BoxFuture;

use crate::api::coll::PersistentCollective;
use crate::api::p2p::{CheckedReceive, PersistentKind, PersistentOperation, PersistentSend};
use crate::api::rank::{InitPhase, MpiRank};
use crate::engine::{RankEndpoint, SavedEndpoint};
use crate::exchange::ExchangeGroup;
use crate::group::ProcessGroup;
use crate::image::{ImageReader, ImageWriter, InvalidImage, Persist, Restored};
use crate::memory::RankMemory;

/// The context and tag of the barriers. The tags that programs choose are not negative.
const BARRIER_SCOPE: (u64, i32) = (0, -1);

pub struct MpiSaver;

impl RankSaver for MpiSaver {
    fn save<'a>(&self, state: &'a mut InstanceState) -> BoxFuture<'a, Result<SavedMpi, SaveError>> {
        Box::pin(async move {
            let (rank, mut image) = (rank_of(state), ImageWriter::new());
            rank.save(&mut image);
            if !rank.endpoint.is_stopped() {
                image.reject("continued after the job had stopped");
            }
            let (windows, mapped_windows) =
                (rank.rma.saved_mappings(), rank.rma.shared_mappings().len());
            Ok(SavedMpi { state: image.finish()?, windows, mapped_windows })
        })
    }

    fn restore<'a>(
        &self,
        state: &'a mut InstanceState,
        saved: Bytes,
    ) -> BoxFuture<'a, Result<(), CallError>> {
        Box::pin(restore(state, saved))
    }

    fn has_obstacle(&self, state: &mut InstanceState) -> bool {
        rank_of(state).checkpoint_obstacle().is_some()
    }
}

fn rank_of(state: &mut InstanceState) -> &mut MpiRank {
    let rank = state.mpi.as_mut().and_then(|rank| rank.downcast_mut());
    rank.expect("the instance holds its rank between MPI calls")
}

async fn restore(state: &mut InstanceState, saved: Bytes) -> Result<(), CallError> {
    let memory = state.memory_handle.clone().expect("the memory is restored first");
    let endpoint = rank_of(state).endpoint.clone();
    let mut image = ImageReader::new(saved, endpoint.clone(), RankMemory::new(memory))?;
    if let InstanceFiles::Mounted(namespace) = &state.wasi.files {
        image.files = Some(namespace.clone());
    }
    let mut queues = rank_of(state).restore(&mut image)?;
    image.finish()?;
    let events: &[RankEvent] = match rank_of(state).phase {
        InitPhase::Uninitialized => &[],
        InitPhase::Active => &[RankEvent::Initialized],
        InitPhase::Finalized => &[RankEvent::Initialized, RankEvent::Finalized],
    };
    events.iter().for_each(|event| state.host.on_rank_event(*event));

    endpoint.restore_inbox(&mut queues)?;
    for file in rank_of(state).io.resume() {
        file.storage.regular().inspect(|regular| state.wasi.flush_at_exit(regular));
    }
    let mappings = rank_of(state).rma.shared_mappings();
    for mapping in mappings.iter().filter(|mapping| mapping.is_owner) {
        mapping.restore(state, &endpoint).await?;
    }
    barrier(state, &endpoint).await?;

    endpoint.restore_sends(&mut queues)?;
    for mapping in mappings.iter().filter(|mapping| !mapping.is_owner) {
        mapping.restore(state, &endpoint).await?;
    }
    barrier(state, &endpoint).await?;
    endpoint.finish_restore();
    Ok(())
}

async fn barrier(state: &mut InstanceState, endpoint: &Arc<RankEndpoint>) -> Result<(), CallError> {
    let all = ProcessGroup::new((0..endpoint.size()).collect());
    let all = ExchangeGroup::with_tag(endpoint, all, endpoint.rank(), BARRIER_SCOPE);
    let exchange = all.gather_scatter(Ok(Bytes::new()), Ok);
    waits::block_state(state, |_| WaitKind::Other, exchange).await.map(drop).map_err(|_| {
        let reason = "another rank of the MPI job failed while the checkpoint was restored";
        endpoint.abort_restore(reason);
        CallError::new(Errno::Unavailable, reason)
    })
}

impl From<InvalidImage> for CallError {
    fn from(error: InvalidImage) -> Self {
        Self::new(Errno::Failed, error.to_string())
    }
}

impl MpiRank {
    /// What keeps the rank from being saved for now, as a predicate.
    pub(super) fn checkpoint_obstacle(&self) -> Option<&'static str> {
        self.p2p.checkpoint_obstacle().or_else(|| self.rma.checkpoint_obstacle())
    }

    pub(crate) fn save(&self, image: &mut ImageWriter) {
        // No `..`: new state has to say how it is saved.
        #[rustfmt::skip]
        let Self {
            phase, world, comm_self, comms, groups, env, p2p, types, coll, attributes, comm, rma,
            io, tools, interrupted, dynamic, endpoint,
            // These only predict the rank's behaviour.
            handoff: _, polling: _,
        } = self;
        image.write(phase).write(world).write(comm_self).write(comms).write(groups);
        image.write(env).write(p2p).write(types).write(coll).write(attributes).write(comm);
        image.write(rma).write(io).write(tools).write(interrupted).write(dynamic);
        image.write(&endpoint.saved());
    }

    /// Replaces the state of a new rank, which must not be dropped because that is its exit.
    pub(crate) fn restore(&mut self, image: &mut ImageReader) -> Restored<SavedEndpoint> {
        (self.phase, self.world, self.comm_self) = image.read()?;
        (self.comms, self.groups) = image.read()?;
        (self.env, self.p2p, self.types) = image.read()?;
        (self.coll, self.attributes, self.comm) = image.read()?;
        (self.rma, self.io, self.tools) = image.read()?;
        let manager = self.dynamic.manager.take();
        (self.interrupted, self.dynamic) = image.read()?;
        self.dynamic.manager = manager;
        image.read()
    }
}

impl Persist for Arc<dyn PersistentOperation> {
    fn save(&self, image: &mut ImageWriter) {
        self.save_with_kind(image);
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        Ok(match image.read()? {
            PersistentKind::Send => Arc::new(image.read::<PersistentSend>()?),
            PersistentKind::Receive => Arc::new(image.read::<CheckedReceive>()?),
            PersistentKind::Collective => Arc::new(image.read::<PersistentCollective>()?),
        })
    }
}
