//! Windows in a checkpoint. The contents of a shared window are in the image of its first rank.

use std::ops::Range;
use std::sync::Arc;

use faasm_instance::InstanceState;
use faasm_instance::memory::regions::FileWindow;
use faasm_types::errno::{CallError, Errno};
use faasm_util::memfd::Memfd;
use faasm_util::rlimits::describe_write_error;

use super::state::OneSidedApiState;
use super::storage::WindowStorage;
use crate::engine::RankEndpoint;
use crate::image::InvalidImage;
use crate::rma::LockState;

/// A rank's mapping of a shared window.
pub struct SharedMapping {
    window: u64,
    address: u32,
    len: u64,
    /// The size of the rank's own segment.
    size: u32,
    /// Whether this rank saves the contents, and creates the memory again.
    pub is_owner: bool,
}

impl OneSidedApiState {
    /// Only the lock of a remote target can be deferred, and the target may be local after a move.
    pub fn checkpoint_obstacle(&self) -> Option<&'static str> {
        let (handle, target) = self.pending_lock?;
        let state = self.windows.get(handle)?.epochs.lock_state(target);
        matches!(state, Ok(LockState::Deferred(_)))
            .then_some("has called MPI_Win_lock, but has not accessed the target yet")
    }

    pub fn shared_mappings(&self) -> Vec<SharedMapping> {
        let mappings = self.windows.iter().filter_map(|(_, it)| {
            let WindowStorage::Shared { mapping: address, len, size, .. } = it.storage else {
                return None;
            };
            let (window, is_owner) = (it.core.id, it.comm.rank == 0);
            Some(SharedMapping { window, address, len, size, is_owner })
        });
        mappings.collect()
    }

    /// Returns the addresses of the shared windows whose contents this rank saves.
    pub fn saved_mappings(&self) -> Vec<Range<u64>> {
        let owned = self.shared_mappings().into_iter().filter(|mapping| mapping.is_owner);
        owned.map(|it| it.address.into()..u64::from(it.address) + it.len).collect()
    }
}

impl SharedMapping {
    /// Maps the window at its previous address. Its owner must do so first.
    pub async fn restore(
        &self,
        state: &mut InstanceState,
        endpoint: &RankEndpoint,
    ) -> Result<(), CallError> {
        let failed = |cause: &dyn std::fmt::Display| {
            // The job restarts after this error without using a retry.
            CallError::new(Errno::Again, format!("failed to restore a shared window: {cause}"))
        };
        let descriptor = self.is_owner.then(|| state.reserve_memory_file()).transpose();
        let descriptor = descriptor.map_err(|error| failed(&error.detail))?;
        let file = if self.is_owner {
            let file = Memfd::new(self.len).map_err(|error| failed(&describe_write_error(&error)));
            let file = Arc::new(file?);
            endpoint.windows().publish_file(self.window, &file);
            file
        } else {
            let file = endpoint.windows().find_file(self.window);
            file.filter(|file| file.len() == self.len).ok_or(InvalidImage("shared window"))?
        };
        let permit = state.views.reserve_mapping();
        let permit = permit.ok_or_else(|| failed(&"too many memory mappings"))?;
        let guard = Box::new((permit, descriptor));
        if !state.memory_account.add_private(self.size.into()) {
            return Err(failed(&"not enough memory"));
        }
        let window = FileWindow { file, off: 0, len: self.len, guard };
        state.restore_window(self.address, window).await.map_err(|error| failed(&error))
    }
}
