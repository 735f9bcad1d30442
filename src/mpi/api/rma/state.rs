//! A rank's windows, by handle.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{self, Ordering};

use super::spin::SpinDetector;
use super::storage::{Flavor, WindowStorage};
use crate::api::context::CallContext;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::RankRequest;
use crate::error::{MpiError, Result, error};
use crate::handles::HandleTable;
use crate::image::persist;
use crate::rma::{Completion, Epochs, Link, Window, wait_for_all};

/// The most windows that a rank may have at once. Each takes about 40 bytes for each of its ranks.
const MAX_WINDOWS: usize = 4096;

#[derive(Debug, Default)]
pub struct OneSidedApiState {
    pub(super) windows: HandleTable<Box<RankWindow>, 10>,
    /// The window and target of the lock that `MPI_Win_lock` has returned without waiting for.
    pub(super) pending_lock: Option<(i32, u32)>,
    pub(super) spin: SpinDetector,
}

/// The memory that a rank has contributed to a window.
#[derive(Debug, Clone, Copy)]
pub struct MemberMemory {
    /// The address in that rank's memory.
    pub base: u32,
    pub size: u32,
    pub displacement_unit: u32,
}

/// The origins of an exposure epoch that has been opened with `MPI_Win_post`.
#[derive(Debug, Default)]
pub struct ExposureEpoch {
    /// Those for whose notification no receive has been posted yet.
    pub origins: Vec<u32>,
    pub receives: Vec<Arc<RankRequest>>,
}

/// The object behind a window handle.
#[derive(Debug)]
pub struct RankWindow {
    pub core: Arc<Window>,
    /// A private communicator for synchronisation. It also holds the window's name, attributes,
    /// hints and error handler.
    pub comm: Arc<Communicator>,
    pub flavor: Flavor,
    /// By rank.
    pub members: Vec<MemberMemory>,
    pub storage: WindowStorage,
    pub epochs: Epochs,
    pub exposure_epoch: ExposureEpoch,
    /// The remote targets that may have operations in flight.
    pub active_targets: BTreeSet<u32>,
    /// The guest memory that holds the values of the predefined attributes.
    pub attribute_values: Option<u32>,
}

impl OneSidedApiState {
    /// Returns the window whose private communicator this is. The errors of requests that were
    /// registered with that communicator go to the window's error handler.
    pub fn handle_of(&self, comm: &Arc<Communicator>) -> Option<i32> {
        let found = self.windows.iter().find(|(_, window)| Arc::ptr_eq(&window.comm, comm));
        found.map(|(handle, _)| handle)
    }

    /// Returns the private communicator of a window.
    pub fn comm(&mut self, handle: i32) -> Result<Arc<Communicator>> {
        Ok(self.window(handle)?.comm.clone())
    }

    /// Resolves a handle. Other threads may use the window while a call waits, so a call resolves
    /// its handle again after each wait.
    pub(super) fn window(&mut self, handle: i32) -> Result<&mut RankWindow> {
        match self.windows.get_mut(handle) {
            Some(window) => Ok(&mut **window),
            None => Err(invalid_window(handle)),
        }
    }

    pub(super) fn check_capacity(&self) -> Result<()> {
        match self.windows.count() < MAX_WINDOWS {
            true => Ok(()),
            false => Err(too_many_windows()),
        }
    }

    pub(super) fn insert(&mut self, window: RankWindow) -> Result<i32> {
        self.windows.insert(Box::new(window)).ok_or_else(too_many_windows)
    }

    pub(super) fn remove(&mut self, handle: i32) -> Result<Box<RankWindow>> {
        self.windows.remove(handle).ok_or_else(|| invalid_window(handle))
    }

    /// Returns all handles, in an order that is the same on all ranks.
    pub(super) fn handles_by_context(&self) -> Vec<i32> {
        let mut all: Vec<_> = self.windows.iter().map(|(handle, w)| (w.core.id, handle)).collect();
        all.sort_unstable();
        all.into_iter().map(|(_, handle)| handle).collect()
    }
}

impl RankWindow {
    /// Validates a rank argument. Returns `None` for `MPI_PROC_NULL`.
    pub fn target(&self, rank: i32) -> Result<Option<u32>> {
        match u32::try_from(rank) {
            Ok(rank) if (rank as usize) < self.members.len() => Ok(Some(rank)),
            _ if rank == c::MPI_PROC_NULL => Ok(None),
            _ => {
                let last = self.members.len() - 1;
                error(c::MPI_ERR_RANK, format!("invalid rank {rank} (valid ranks are 0 to {last})"))
            }
        }
    }

    /// Returns requests that complete with all operations so far. Those on this node have already
    /// been performed, and only need a memory fence.
    pub fn start_flush(&self, completion: Completion) -> Vec<Arc<RankRequest>> {
        atomic::fence(Ordering::SeqCst);
        let links = self.active_targets.iter().map(|target| self.core.link(*target));
        let requests = links.filter_map(|link| match link {
            Ok(Link::Remote(channel)) => Some(channel.flush(completion)),
            Ok(Link::Local(_)) | Err(_) => None,
        });
        requests.collect()
    }
}

/// Waits for all operations that have been issued on a window.
pub async fn flush_window(
    cx: &mut CallContext<'_>,
    handle: i32,
    completion: Completion,
) -> Result<()> {
    let requests = cx.rank().rma.window(handle)?.start_flush(completion);
    if requests.is_empty() {
        return Ok(());
    }
    let flushed = cx.wait(wait_for_all(&requests)).await;
    let RankWindow { core, active_targets, .. } = cx.rank().rma.window(handle)?;
    active_targets
        .retain(|target| matches!(core.link(*target), Ok(Link::Remote(link)) if !link.is_idle()));
    flushed
}

/// Fails unless all bits of an assertion are among those that the call allows.
pub fn check_assertion(assertion: i32, allowed: i32) -> Result<()> {
    match assertion & !allowed {
        0 => Ok(()),
        _ => error(c::MPI_ERR_ASSERT, format!("invalid assertion {assertion:#x} for this call")),
    }
}

fn invalid_window(handle: i32) -> MpiError {
    let reason = match handle {
        c::MPI_WIN_NULL => "invalid window MPI_WIN_NULL".to_owned(),
        _ => format!("invalid window {handle:#x}"),
    };
    MpiError::new(c::MPI_ERR_WIN, reason)
}

fn too_many_windows() -> MpiError {
    MpiError::new(c::MPI_ERR_NO_MEM, format!("too many windows (the maximum is {MAX_WINDOWS})"))
}

persist! { struct OneSidedApiState { windows, pending_lock } rebuilt { spin } }
persist! { struct MemberMemory { base, size, displacement_unit } }
persist! { struct ExposureEpoch { origins, receives } }
persist! {
    struct RankWindow {
        core, comm, flavor, members, storage, epochs, exposure_epoch, attribute_values,
    }
    rebuilt { active_targets }
    if |it| it.members.len() == it.comm.group.members().len()
}
