//! Request completion, which all forms of wait and test share: frees or deactivates the request,
//! writes its status, and reports its error.

use std::sync::Arc;

use crate::api::context::CallContext;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::RequestStatus;
use crate::error::{MpiError, Result, error};

use super::check::describe_error;
use super::entry::RequestProgress;
use super::status::{STATUS_SIZE, write_status};
use super::{MAX_REQUESTS, RequestEntry, generalized};

/// A request handle and its address in guest memory.
#[derive(Debug, Clone, Copy)]
pub struct RequestRef {
    pub address: u32,
    pub handle: i32,
}

/// A request argument of a wait or test, with its progress.
#[derive(Debug)]
pub struct ResolvedRequest {
    pub reference: RequestRef,
    pub progress: RequestProgress,
}

#[derive(Debug)]
pub struct CompletedRequest {
    pub status: RequestStatus,
    /// The communicator whose error handler receives the error.
    pub comm: Option<Arc<Communicator>>,
    /// Whether the error code came from a callback of a generalized request.
    pub is_user_code: bool,
}

impl RequestRef {
    pub fn read(cx: &CallContext<'_>, address: u32) -> Result<Self> {
        if address == 0 {
            return error(c::MPI_ERR_REQUEST, "`request` is a null pointer");
        }
        Ok(Self { address, handle: cx.memory().read_i32(address)? })
    }

    pub fn resolve(self, cx: &mut CallContext<'_>) -> Result<ResolvedRequest> {
        let progress = progress(cx, self.handle)?;
        Ok(ResolvedRequest { reference: self, progress })
    }
}

/// `MPI_REQUEST_NULL` counts as inactive.
pub fn progress(cx: &mut CallContext<'_>, handle: i32) -> Result<RequestProgress> {
    match handle {
        c::MPI_REQUEST_NULL => Ok(RequestProgress::Inactive),
        _ => cx.rank().p2p.request(handle).map(super::RegisteredRequest::progress),
    }
}

/// Reads an array of request handles, or of partition numbers.
pub fn read_handles(cx: &mut CallContext<'_>, count: i64, address: u32) -> Result<Vec<i32>> {
    let count = match usize::try_from(count) {
        Ok(count) if count <= MAX_REQUESTS => count,
        _ => return error(c::MPI_ERR_COUNT, format!("invalid array length {count}")),
    };
    if count > 0 && address == 0 {
        return error(c::MPI_ERR_ARG, "`array_of_requests` is a null pointer");
    }
    let handles = cx.memory().read_array(address, count, false)?;
    Ok(handles.into_iter().map(|handle| i32::try_from(handle).unwrap_or(-1)).collect())
}

/// Reads an array of request handles and resolves each one.
pub fn read_requests(
    cx: &mut CallContext<'_>,
    count: i64,
    address: u32,
) -> Result<Vec<ResolvedRequest>> {
    let handles = read_handles(cx, count, address)?;
    let addresses = (address..).step_by(4).zip(handles);
    addresses.map(|(address, handle)| RequestRef { address, handle }.resolve(cx)).collect()
}

/// Returns the address of an element of a status array, or `MPI_STATUSES_IGNORE`.
pub fn status_at(array: u32, index: usize) -> u32 {
    if array.cast_signed() == c::MPI_STATUSES_IGNORE {
        return array;
    }
    let index = u32::try_from(index).unwrap_or(u32::MAX);
    array.saturating_add(index.saturating_mul(STATUS_SIZE))
}

/// Completes a request for which a wait has returned. A persistent request becomes inactive. Any
/// other is freed, and its handle is set to `MPI_REQUEST_NULL`.
pub async fn complete(cx: &mut CallContext<'_>, reference: RequestRef) -> Result<CompletedRequest> {
    let p2p = &mut cx.rank().p2p;
    let registered = p2p.request_mut(reference.handle)?;
    let comm = registered.comm.clone();
    let progress = registered.progress();
    // Without a status, the request was in doubt until another thread acknowledged the failure.
    let status = progress.status().unwrap_or_else(RequestStatus::failure_pending);
    if status.error == c::MPIX_ERR_PROC_FAILED_PENDING {
        // The request stays active, and the program can wait for it again.
        return Ok(CompletedRequest { status, comm, is_user_code: false });
    }
    match &mut registered.entry {
        RequestEntry::Persistent { active, .. } => {
            *active = None;
            return Ok(CompletedRequest { status, comm, is_user_code: false });
        }
        RequestEntry::Generalized(request) => {
            let request = request.clone();
            p2p.requests.remove(reference.handle);
            cx.memory().write_i32(reference.address, c::MPI_REQUEST_NULL)?;
            let status = generalized::finish(cx, &request).await?;
            return Ok(CompletedRequest { status, comm, is_user_code: true });
        }
        RequestEntry::Once(_) | RequestEntry::Pair { .. } => {
            drop(p2p.requests.remove(reference.handle))
        }
    }
    cx.memory().write_i32(reference.address, c::MPI_REQUEST_NULL)?;
    Ok(CompletedRequest { status, comm, is_user_code: false })
}

/// Completes the request of a call that returns a single status.
pub async fn complete_one(
    cx: &mut CallContext<'_>,
    reference: RequestRef,
    status_address: u32,
) -> Result<()> {
    let outcome = complete(cx, reference).await?;
    write_status(cx.memory(), status_address, &outcome.status, false)?;
    outcome.into_result(cx)
}

impl CompletedRequest {
    /// Converts the outcome to the result of the call, and directs an error to the request's
    /// communicator.
    pub fn into_result(self, cx: &mut CallContext<'_>) -> Result<()> {
        if self.status.error == c::MPI_SUCCESS {
            return Ok(());
        }
        cx.rank().p2p.error_comm = self.comm;
        match self.is_user_code {
            true => Err(MpiError::Code(self.status.error)),
            false => error(self.status.error, describe_error(self.status.error)),
        }
    }
}

/// Completes those requests that are done. Writes a status for every request, including inactive
/// and pending ones.
pub async fn complete_all(
    cx: &mut CallContext<'_>,
    requests: &[ResolvedRequest],
    statuses: u32,
) -> Result<()> {
    let mut all = Vec::with_capacity(requests.len());
    let mut error_comm = None;
    for request in requests {
        let status = if request.progress.is_inactive() {
            RequestStatus::EMPTY
        } else if request.progress.is_done() {
            let outcome = complete(cx, request.reference).await?;
            if outcome.status.error != c::MPI_SUCCESS && error_comm.is_none() {
                error_comm = Some(outcome.comm);
            }
            outcome.status
        } else {
            RequestStatus::failed(c::MPI_ERR_PENDING)
        };
        all.push((status, request.progress.is_inactive()));
    }
    write_statuses(cx, &all, statuses, error_comm)
}

/// Writes an array of statuses, each paired with whether its request was inactive.
///
/// `error_comm` is `Some` if a request has failed, and holds that request's communicator. The
/// statuses then include their error fields, and the call fails with `MPI_ERR_IN_STATUS`.
pub fn write_statuses(
    cx: &mut CallContext<'_>,
    all: &[(RequestStatus, bool)],
    statuses: u32,
    error_comm: Option<Option<Arc<Communicator>>>,
) -> Result<()> {
    if statuses.cast_signed() != c::MPI_STATUSES_IGNORE {
        for (index, (status, empty)) in all.iter().enumerate() {
            let with_error = *empty || error_comm.is_some();
            write_status(cx.memory(), status_at(statuses, index), status, with_error)?;
        }
    }
    match error_comm {
        None => Ok(()),
        Some(comm) => {
            cx.rank().p2p.error_comm = comm;
            error(c::MPI_ERR_IN_STATUS, "a request has failed; see the error field of its status")
        }
    }
}

/// Completes those requests that are done, and writes their number, indices and statuses.
pub async fn complete_some(
    cx: &mut CallContext<'_>,
    requests: &[ResolvedRequest],
    outputs: CompletionOutputs,
) -> Result<()> {
    let mut all = Vec::new();
    let mut indices = Vec::new();
    let mut error_comm = None;
    for (index, request) in requests.iter().enumerate() {
        if request.progress.is_inactive() || !request.progress.is_done() {
            continue;
        }
        let outcome = complete(cx, request.reference).await?;
        if outcome.status.error != c::MPI_SUCCESS && error_comm.is_none() {
            error_comm = Some(outcome.comm);
        }
        indices.push(i64::try_from(index).unwrap_or(i64::MAX));
        all.push((outcome.status, false));
    }
    outputs.write(cx, &indices)?;
    write_statuses(cx, &all, outputs.statuses, error_comm)
}

/// The addresses of the outputs of `MPI_Waitsome` and similar calls.
#[derive(Debug, Clone, Copy)]
pub struct CompletionOutputs {
    pub count: u32,
    pub indices: u32,
    pub statuses: u32,
}

impl CompletionOutputs {
    /// Writes the count and the indices.
    pub fn write(&self, cx: &CallContext<'_>, indices: &[i64]) -> Result<()> {
        let count = i32::try_from(indices.len()).unwrap_or(i32::MAX);
        cx.memory().write_i32(self.count, count)?;
        cx.memory().write_array(self.indices, indices, false)
    }
}
