//! `MPI_Request_get_status` and its variants, which test requests without freeing them.

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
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

pub async fn one(cx: &mut CallContext<'_>, args: MPI_Request_get_status) -> Result<()> {
    let request = RequestRef { address: 0, handle: args.request }.resolve(cx)?;
    check_non_null(args.flag, "flag")?;
    if !request.progress.is_done() {
        return report_pending(cx, args.flag).await;
    }
    cx.memory().write_i32(args.flag, 1)?;
    report_one(cx, &request, args.status).await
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

pub async fn any(cx: &mut CallContext<'_>, args: MPI_Request_get_status_any) -> Result<()> {
    match select_done(cx, args).await? {
        Some(request) => report_one(cx, &request, args.status).await,
        None => Ok(()),
    }
}

pub async fn all(cx: &mut CallContext<'_>, args: MPI_Request_get_status_all) -> Result<()> {
    let items = read_requests(cx, args.count.into(), args.array_of_requests)?;
    check_non_null(args.flag, "flag")?;
    if !items.iter().all(|request| request.progress.is_done()) {
        return report_pending(cx, args.flag).await;
    }
    cx.memory().write_i32(args.flag, 1)?;
    report_all(cx, &items, args.array_of_statuses).await
}

pub async fn some(cx: &mut CallContext<'_>, args: MPI_Request_get_status_some) -> Result<()> {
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
