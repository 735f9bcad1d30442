//! Request completion, which all forms of wait and test share: frees or deactivates the request,
//! writes its status, and reports its error.

use std::sync::Arc;

use crate::mpi::comm::Communicator;
use crate::mpi::constants as c;
use crate::mpi::context::CallContext;
use crate::mpi::engine::RequestStatus;
use crate::mpi::error::{MpiError, Result, error};

use super::check::what_failed;
use super::entry::RequestProgress;
use super::status::{SIZE, write_status};
use super::{MAX_REQUESTS, RequestEntry, generalized};

/// A request handle and its address in guest memory.
#[derive(Debug, Clone, Copy)]
pub struct RequestSlot {
    pub at: u32,
    pub handle: i32,
}

/// A request argument of a wait or test, with its progress.
#[derive(Debug)]
pub struct ArrayItem {
    pub place: RequestSlot,
    pub progress: RequestProgress,
}

#[derive(Debug)]
pub struct RequestEnd {
    pub status: RequestStatus,
    comm: Option<Arc<Communicator>>,
    /// Whether the error code came from a callback of a generalized request.
    code: bool,
}

impl RequestSlot {
    pub fn read(cx: &CallContext<'_>, at: u32) -> Result<Self> {
        if at == 0 {
            return error(c::MPI_ERR_REQUEST, "`request` is a null pointer");
        }
        Ok(Self { at, handle: cx.memory().read_i32(at)? })
    }

    pub fn look(self, cx: &mut CallContext<'_>) -> Result<ArrayItem> {
        let progress = progress(cx, self.handle)?;
        Ok(ArrayItem { place: self, progress })
    }
}

/// `MPI_REQUEST_NULL` counts as inactive.
pub fn progress(cx: &mut CallContext<'_>, handle: i32) -> Result<RequestProgress> {
    match handle {
        c::MPI_REQUEST_NULL => Ok(RequestProgress::Idle),
        _ => cx.rank().p2p.request(handle).map(super::HeldRequest::progress),
    }
}

/// Reads an array of request handles, or of partition numbers.
pub fn array(cx: &mut CallContext<'_>, count: i64, at: u32) -> Result<Vec<i32>> {
    let count = match usize::try_from(count) {
        Ok(count) if count <= MAX_REQUESTS => count,
        _ => {
            return error(c::MPI_ERR_COUNT, format!("invalid array length {count}"));
        }
    };
    if count > 0 && at == 0 {
        return error(c::MPI_ERR_ARG, "`array_of_requests` is a null pointer");
    }
    let handles = cx.memory().read_array(at, count, false)?;
    Ok(handles.into_iter().map(|handle| i32::try_from(handle).unwrap_or(-1)).collect())
}

/// Reads an array of request handles and resolves each one.
pub fn items(cx: &mut CallContext<'_>, count: i64, at: u32) -> Result<Vec<ArrayItem>> {
    let handles = array(cx, count, at)?;
    let places = (at..).step_by(4).zip(handles);
    places.map(|(at, handle)| RequestSlot { at, handle }.look(cx)).collect()
}

/// Returns the address of an element of a status array, or `MPI_STATUSES_IGNORE`.
pub fn status_at(array: u32, index: usize) -> u32 {
    if array.cast_signed() == c::MPI_STATUSES_IGNORE {
        return array;
    }
    let index = u32::try_from(index).unwrap_or(u32::MAX);
    array.saturating_add(index.saturating_mul(SIZE))
}

/// Completes a request for which a wait has returned. A persistent request becomes inactive. Any
/// other is freed, and its handle is set to `MPI_REQUEST_NULL`.
pub async fn finish(cx: &mut CallContext<'_>, place: RequestSlot) -> Result<RequestEnd> {
    let p2p = &mut cx.rank().p2p;
    let held = p2p.request_mut(place.handle)?;
    let comm = held.comm.clone();
    let progress = held.progress();
    // Without a status, the request was in doubt until another thread acknowledged the failure.
    let status = progress.status().unwrap_or_else(RequestStatus::in_doubt);
    if status.error == c::MPIX_ERR_PROC_FAILED_PENDING {
        // The request stays active, and the program can wait for it again.
        return Ok(RequestEnd { status, comm, code: false });
    }
    match &mut held.entry {
        RequestEntry::Persistent { active, .. } => {
            *active = None;
            return Ok(RequestEnd { status, comm, code: false });
        }
        RequestEntry::Generalized(own) => {
            let own = own.clone();
            p2p.remove(place.handle);
            cx.memory().write_i32(place.at, c::MPI_REQUEST_NULL)?;
            let status = generalized::finish(cx, &own).await?;
            return Ok(RequestEnd { status, comm, code: true });
        }
        RequestEntry::Once(_) | RequestEntry::Pair { .. } => drop(p2p.remove(place.handle)),
    }
    cx.memory().write_i32(place.at, c::MPI_REQUEST_NULL)?;
    Ok(RequestEnd { status, comm, code: false })
}

/// Completes the request of a call that returns a single status.
pub async fn finish_one(cx: &mut CallContext<'_>, place: RequestSlot, status: u32) -> Result<()> {
    let ended = finish(cx, place).await?;
    write_status(cx.memory(), status, &ended.status, false)?;
    ended.outcome(cx)
}

impl RequestEnd {
    pub fn seen(status: RequestStatus, comm: Option<Arc<Communicator>>, code: bool) -> Self {
        Self { status, comm, code }
    }

    /// The communicator whose error handler receives the error.
    pub fn comm(self) -> Option<Arc<Communicator>> {
        self.comm
    }

    /// Converts the outcome to the result of the call, and directs an error to the request's
    /// communicator.
    pub fn outcome(self, cx: &mut CallContext<'_>) -> Result<()> {
        if self.status.error == c::MPI_SUCCESS {
            return Ok(());
        }
        cx.rank().p2p.blame = self.comm;
        match self.code {
            true => Err(MpiError::Code(self.status.error)),
            false => error(self.status.error, what_failed(self.status.error)),
        }
    }
}

/// Completes those requests that are done. Writes a status for every request, including inactive
/// and pending ones.
pub async fn finish_all(
    cx: &mut CallContext<'_>,
    items: &[ArrayItem],
    statuses: u32,
) -> Result<()> {
    let mut all = Vec::with_capacity(items.len());
    let mut blame = None;
    for item in items {
        let status = if item.progress.is_idle() {
            RequestStatus::EMPTY
        } else if item.progress.is_done() {
            let ended = finish(cx, item.place).await?;
            if ended.status.error != c::MPI_SUCCESS && blame.is_none() {
                blame = Some(ended.comm);
            }
            ended.status
        } else {
            RequestStatus::failed(c::MPI_ERR_PENDING)
        };
        all.push((status, item.progress.is_idle()));
    }
    give_all(cx, &all, statuses, blame)
}

/// Writes an array of statuses, each paired with whether its request was inactive.
///
/// `error_comm` is `Some` if a request has failed, and holds that request's communicator. The
/// statuses then include their error fields, and the call fails with `MPI_ERR_IN_STATUS`.
pub fn give_all(
    cx: &mut CallContext<'_>,
    all: &[(RequestStatus, bool)],
    statuses: u32,
    blame: Option<Option<Arc<Communicator>>>,
) -> Result<()> {
    if statuses.cast_signed() != c::MPI_STATUSES_IGNORE {
        for (index, (status, empty)) in all.iter().enumerate() {
            let with_error = *empty || blame.is_some();
            write_status(cx.memory(), status_at(statuses, index), status, with_error)?;
        }
    }
    match blame {
        None => Ok(()),
        Some(comm) => {
            cx.rank().p2p.blame = comm;
            error(c::MPI_ERR_IN_STATUS, "a request has failed; see the error field of its status")
        }
    }
}

/// Completes those requests that are done, and writes their number, indices and statuses.
pub async fn finish_some(
    cx: &mut CallContext<'_>,
    items: &[ArrayItem],
    into: CompletionLists,
) -> Result<()> {
    let mut all = Vec::new();
    let mut indices = Vec::new();
    let mut blame = None;
    for (index, item) in items.iter().enumerate() {
        if item.progress.is_idle() || !item.progress.is_done() {
            continue;
        }
        let ended = finish(cx, item.place).await?;
        if ended.status.error != c::MPI_SUCCESS && blame.is_none() {
            blame = Some(ended.comm);
        }
        indices.push(i64::try_from(index).unwrap_or(i64::MAX));
        all.push((ended.status, false));
    }
    into.write(cx, &indices)?;
    give_all(cx, &all, into.statuses, blame)
}

/// The addresses of the outputs of `MPI_Waitsome` and similar calls.
#[derive(Debug, Clone, Copy)]
pub struct CompletionLists {
    pub count: u32,
    pub indices: u32,
    pub statuses: u32,
}

impl CompletionLists {
    /// Writes the count and the indices.
    pub fn write(&self, cx: &CallContext<'_>, indices: &[i64]) -> Result<()> {
        let count = i32::try_from(indices.len()).unwrap_or(i32::MAX);
        cx.memory().write_i32(self.count, count)?;
        cx.memory().write_array(self.indices, indices, false)
    }
}
