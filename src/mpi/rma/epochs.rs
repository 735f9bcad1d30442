//! The synchronisation state of one rank on one window, which decides what the rank may do next.
//! Every violation is `MPI_ERR_RMA_SYNC`, and leaves the state unchanged.

use std::collections::BTreeMap;

use faasm_wire::mpi::rma::LockKind;

use crate::constants as c;
use crate::error::{Result, error};
use crate::image::persist;

/// The state of the lock on one target during a passive target epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockState {
    /// The program has asserted `MPI_MODE_NOCHECK`, so no lock is needed.
    Unchecked,
    /// The request will be sent with the first operation.
    Deferred(LockKind),
    Requested,
}

/// A fence starts an epoch only if operations follow it. Other epochs may start instead.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum FenceState {
    #[default]
    Closed,
    Unused,
    Used,
}

/// The access epoch, unless that is one between fences.
#[derive(Debug, Default, PartialEq, Eq)]
enum AccessEpoch {
    #[default]
    Closed,
    /// After `MPI_Win_start`, with the targets in ascending order.
    Started(Vec<u32>),
    /// At least one target has been locked with `MPI_Win_lock`.
    Locked,
    /// After `MPI_Win_lock_all`, with the state of all targets.
    AllLocked(LockState),
    /// During `MPI_Win_unlock_all`. Only other threads can see this.
    UnlockingAll,
}

/// Ranks are those of the window's group.
#[derive(Debug, Default)]
pub struct Epochs {
    fence: FenceState,
    access: AccessEpoch,
    locks: BTreeMap<u32, LockState>,
    /// Whether the rank is between `MPI_Win_post` and `MPI_Win_wait`.
    is_exposed: bool,
}

impl Epochs {
    /// Records an operation. Returns the lock that must be requested before it, if any.
    pub fn on_operation(&mut self, target: u32) -> Result<Option<LockKind>> {
        match &self.access {
            AccessEpoch::Closed if self.fence == FenceState::Closed => sync_error(
                "no access epoch is open; call MPI_Win_fence, MPI_Win_start or MPI_Win_lock first",
            ),
            AccessEpoch::Closed => {
                self.fence = FenceState::Used;
                Ok(None)
            }
            AccessEpoch::Started(targets) if targets.binary_search(&target).is_ok() => Ok(None),
            AccessEpoch::Started(_) => {
                sync_error(format!("rank {target} is not in the group given to MPI_Win_start"))
            }
            AccessEpoch::UnlockingAll => sync_error("another thread is in MPI_Win_unlock_all"),
            AccessEpoch::Locked | AccessEpoch::AllLocked(_) => match self.lock_state(target)? {
                LockState::Deferred(kind) => {
                    self.locks.insert(target, LockState::Requested);
                    Ok(Some(kind))
                }
                LockState::Unchecked | LockState::Requested => Ok(None),
            },
        }
    }

    /// `may_open` is `false` if the program has asserted `MPI_MODE_NOSUCCEED`.
    pub fn fence(&mut self, may_open: bool) -> Result<()> {
        self.check_no_access_epoch()?;
        self.check_not_exposed()?;
        self.fence = if may_open { FenceState::Unused } else { FenceState::Closed };
        Ok(())
    }

    pub fn start(&mut self, mut targets: Vec<u32>) -> Result<()> {
        self.check_can_open()?;
        targets.sort_unstable();
        self.access = AccessEpoch::Started(targets);
        Ok(())
    }

    /// Returns the targets of the epoch.
    pub fn complete(&mut self) -> Result<Vec<u32>> {
        let AccessEpoch::Started(targets) = &mut self.access else {
            return sync_error("there is no matching MPI_Win_start");
        };
        let targets = std::mem::take(targets);
        self.access = AccessEpoch::Closed;
        Ok(targets)
    }

    pub fn post(&mut self) -> Result<()> {
        self.check_not_exposed()?;
        self.check_fence_unused()?;
        self.is_exposed = true;
        Ok(())
    }

    pub fn check_exposed(&self) -> Result<()> {
        if self.is_exposed { Ok(()) } else { sync_error("there is no matching MPI_Win_post") }
    }

    pub fn end_exposure(&mut self) {
        self.is_exposed = false;
    }

    pub fn check_can_lock(&self, target: u32) -> Result<()> {
        match self.access {
            AccessEpoch::Locked if self.locks.contains_key(&target) => {
                sync_error(format!("rank {target} is already locked"))
            }
            AccessEpoch::Locked => Ok(()),
            _ => self.check_can_open(),
        }
    }

    pub fn lock(&mut self, target: u32, state: LockState) -> Result<()> {
        self.check_can_lock(target)?;
        self.access = AccessEpoch::Locked;
        self.locks.insert(target, state);
        Ok(())
    }

    pub fn unlock(&mut self, target: u32) -> Result<LockState> {
        let state = (self.access == AccessEpoch::Locked).then(|| self.locks.remove(&target));
        let Some(state) = state.flatten() else {
            return sync_error(format!("rank {target} is not locked by MPI_Win_lock"));
        };
        if self.locks.is_empty() {
            self.access = AccessEpoch::Closed;
        }
        Ok(state)
    }

    pub fn lock_all(&mut self, is_unchecked: bool) -> Result<()> {
        self.check_can_open()?;
        let state = if is_unchecked { LockState::Unchecked } else { LockState::Requested };
        self.access = AccessEpoch::AllLocked(state);
        Ok(())
    }

    /// No other epoch can start until [`Self::end_unlock_all`], because the locks are still held.
    pub fn begin_unlock_all(&mut self) -> Result<LockState> {
        let AccessEpoch::AllLocked(state) = self.access else {
            return sync_error("there is no matching MPI_Win_lock_all");
        };
        self.access = AccessEpoch::UnlockingAll;
        Ok(state)
    }

    pub fn end_unlock_all(&mut self) {
        self.access = AccessEpoch::Closed;
    }

    /// Fails unless a passive target epoch is open.
    pub fn check_passive(&self) -> Result<()> {
        match self.access {
            AccessEpoch::Locked | AccessEpoch::AllLocked(_) => Ok(()),
            _ => sync_error("the call is valid only after MPI_Win_lock or MPI_Win_lock_all"),
        }
    }

    /// Fails unless a passive target epoch includes this target.
    pub fn lock_state(&self, target: u32) -> Result<LockState> {
        match (self.locks.get(&target), &self.access) {
            (Some(state), _) | (None, AccessEpoch::AllLocked(state)) => Ok(*state),
            (None, _) => sync_error(format!("rank {target} is not locked")),
        }
    }

    /// Fails if any epoch is open.
    pub fn check_closed(&self) -> Result<()> {
        self.check_can_open()?;
        self.check_not_exposed()
    }

    /// Fails unless an access epoch may start.
    pub fn check_can_open(&self) -> Result<()> {
        self.check_no_access_epoch()?;
        self.check_fence_unused()
    }

    fn check_no_access_epoch(&self) -> Result<()> {
        let missing = match self.access {
            AccessEpoch::Closed => return Ok(()),
            AccessEpoch::Started(_) => "MPI_Win_complete",
            AccessEpoch::Locked => "MPI_Win_unlock",
            AccessEpoch::AllLocked(_) | AccessEpoch::UnlockingAll => "MPI_Win_unlock_all",
        };
        sync_error(format!("an access epoch is still open; call {missing} first"))
    }

    fn check_fence_unused(&self) -> Result<()> {
        match self.fence {
            FenceState::Used => sync_error("operations are pending; call MPI_Win_fence first"),
            FenceState::Closed | FenceState::Unused => Ok(()),
        }
    }

    fn check_not_exposed(&self) -> Result<()> {
        match self.is_exposed {
            true => sync_error("an exposure epoch is still open; call MPI_Win_wait first"),
            false => Ok(()),
        }
    }
}

fn sync_error<T>(reason: impl Into<String>) -> Result<T> {
    error(c::MPI_ERR_RMA_SYNC, reason)
}

persist! { struct Epochs { fence, access, locks, is_exposed } }
persist! { enum LockState { 0 => Unchecked, 1 => Deferred(kind), 2 => Requested } }
persist! { enum FenceState { 0 => Closed, 1 => Unused, 2 => Used } }
persist! {
    enum AccessEpoch {
        0 => Closed,
        1 => Started(targets),
        2 => Locked,
        3 => AllLocked(state),
        4 => UnlockingAll,
    }
}
