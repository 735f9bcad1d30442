//! `MPI_Request_get_status` and its variants, which test requests without freeing them.

use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::engine::RequestStatus;
use crate::error::Result;

use super::check::check_non_null;
use super::completion::{
    CompletedRequest, RequestRef, ResolvedRequest, read_requests, write_statuses,
};
use super::status::write_status;
use super::test::{report_pending, select_done};
use super::wait::{first_done, read_some_args};
use super::{RequestEntry, generalized};

/// Returns the outcome of a request that is done.
async fn peek(cx: &mut CallContext<'_>, request: &ResolvedRequest) -> Result<CompletedRequest> {
    let registered = cx.rank().p2p.request(request.reference.handle)?;
    let comm = registered.comm.clone();
    if let RequestEntry::Generalized(generalized_request) = &registered.entry {
        let generalized_request = generalized_request.clone();
        let status = generalized::query(cx, &generalized_request).await?;
        return Ok(CompletedRequest { status, comm, is_user_code: true });
    }
    let status = request.progress.status().unwrap_or_else(RequestStatus::failure_pending);
    Ok(CompletedRequest { status, comm, is_user_code: false })
}

/// `MPI_Request_get_status`
pub async fn one(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let request = RequestRef { address: 0, handle: args.i32(0) }.resolve(cx)?;
    check_non_null(args.ptr(1), "flag")?;
    if !request.progress.is_done() {
        return report_pending(cx, args.ptr(1)).await;
    }
    cx.memory().write_i32(args.ptr(1), 1)?;
    report_one(cx, &request, args.ptr(2)).await
}

async fn report_one(
    cx: &mut CallContext<'_>,
    request: &ResolvedRequest,
    status: u32,
) -> Result<()> {
    if request.progress.is_inactive() {
        return write_status(cx.memory(), status, &RequestStatus::EMPTY, true);
    }
    let outcome = peek(cx, request).await?;
    write_status(cx.memory(), status, &outcome.status, false)?;
    outcome.into_result(cx)
}

/// `MPI_Request_get_status_any`
pub async fn any(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    match select_done(cx, args).await? {
        Some(request) => report_one(cx, &request, args.ptr(4)).await,
        None => Ok(()),
    }
}

/// `MPI_Request_get_status_all`
pub async fn all(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let items = read_requests(cx, args.int(0), args.ptr(1))?;
    check_non_null(args.ptr(2), "flag")?;
    if !items.iter().all(|request| request.progress.is_done()) {
        return report_pending(cx, args.ptr(2)).await;
    }
    cx.memory().write_i32(args.ptr(2), 1)?;
    report_all(cx, &items, args.ptr(3)).await
}

/// `MPI_Request_get_status_some`
pub async fn some(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let Some((items, outputs)) = read_some_args(cx, args)? else { return Ok(()) };
    if first_done(&items).is_none() {
        return report_pending(cx, outputs.count).await;
    }
    let (mut indices, mut found) = (Vec::new(), Vec::new());
    for (index, request) in (0..).zip(items) {
        if !request.progress.is_inactive() && request.progress.is_done() {
            indices.push(index);
            found.push(request);
        }
    }
    outputs.write(cx, &indices)?;
    report_all(cx, &found, outputs.statuses).await
}

async fn report_all(
    cx: &mut CallContext<'_>,
    items: &[ResolvedRequest],
    statuses: u32,
) -> Result<()> {
    let mut all = Vec::with_capacity(items.len());
    let mut error_comm = None;
    for request in items {
        if request.progress.is_inactive() {
            all.push((RequestStatus::EMPTY, true));
            continue;
        }
        let outcome = peek(cx, request).await?;
        all.push((outcome.status, false));
        if outcome.status.error != c::MPI_SUCCESS && error_comm.is_none() {
            error_comm = Some(outcome.comm);
        }
    }
    write_statuses(cx, &all, statuses, error_comm)
}
