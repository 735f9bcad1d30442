//! `MPI_Wait` and its variants.

use std::task::Poll;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::Result;

use super::check::check_non_null;
use super::completion::{
    CompletionOutputs, RequestRef, ResolvedRequest, complete_all, complete_one, complete_some,
    read_requests,
};
use super::status::write_status;

pub async fn one(cx: &mut CallContext<'_>, args: MPI_Wait) -> Result<()> {
    let request = RequestRef::read(cx, args.request)?.resolve(cx)?;
    if request.progress.is_inactive() {
        return write_status(cx.memory(), args.status, &RequestStatus::EMPTY, true);
    }
    if !request.progress.is_done() {
        cx.set_awaited(request.progress.requests());
        cx.wait_or_stop(&[], request.progress.done()).await?;
    }
    complete_one(cx, request.reference, args.status).await
}

pub async fn any(cx: &mut CallContext<'_>, args: MPI_Waitany) -> Result<()> {
    let items = read_requests(cx, args.count.into(), args.array_of_requests)?;
    check_non_null(args.indx, "index")?;
    if all_inactive(&items) {
        cx.memory().write_i32(args.indx, c::MPI_UNDEFINED)?;
        return write_status(cx.memory(), args.status, &RequestStatus::EMPTY, true);
    }
    let (index, request) = loop {
        set_awaited(cx, &items);
        cx.wait_or_stop(&[], any_done(&items)).await?;
        // Another thread may have acknowledged the failure that ended the wait.
        if let Some(done) = first_done(&items) {
            break done;
        }
    };
    cx.memory().write_i32(args.indx, index)?;
    complete_one(cx, request.reference, args.status).await
}

pub async fn some(cx: &mut CallContext<'_>, args: MPI_Waitsome) -> Result<()> {
    let Some((items, outputs)) = read_some_args(cx, args)? else { return Ok(()) };
    // As in `any`, the condition that ended a wait may no longer hold.
    while first_done(&items).is_none() {
        set_awaited(cx, &items);
        cx.wait_or_stop(&[], any_done(&items)).await?;
    }
    complete_some(cx, &items, outputs).await
}

pub async fn all(cx: &mut CallContext<'_>, args: MPI_Waitall) -> Result<()> {
    let items = read_requests(cx, args.count.into(), args.array_of_requests)?;
    if !items.iter().all(|request| request.progress.is_done()) {
        set_awaited(cx, &items);
        cx.wait_or_stop(&[], all_done(&items)).await?;
    }
    complete_all(cx, &items, args.array_of_statuses).await
}

/// Parses the arguments of the `some` calls. If no request is active, writes `MPI_UNDEFINED` as the
/// count and returns `None`.
pub fn read_some_args(
    cx: &mut CallContext<'_>,
    args: MPI_Testsome,
) -> Result<Option<(Vec<ResolvedRequest>, CompletionOutputs)>> {
    let items = read_requests(cx, args.incount.into(), args.array_of_requests)?;
    let [count, indices, statuses] = [args.outcount, args.array_of_indices, args.array_of_statuses];
    check_non_null(count, "outcount")?;
    if all_inactive(&items) {
        return cx.memory().write_i32(count, c::MPI_UNDEFINED).map(|()| None);
    }
    check_non_null(indices, "array_of_indices")?;
    Ok(Some((items, CompletionOutputs { count, indices, statuses })))
}

fn set_awaited(cx: &mut CallContext<'_>, items: &[ResolvedRequest]) {
    cx.set_awaited(items.iter().flat_map(|request| request.progress.requests()));
}

pub fn all_inactive(items: &[ResolvedRequest]) -> bool {
    items.iter().all(|request| request.progress.is_inactive())
}

/// Returns the first active request that is done, with its index.
pub fn first_done(items: &[ResolvedRequest]) -> Option<(i32, &ResolvedRequest)> {
    let done =
        |request: &ResolvedRequest| !request.progress.is_inactive() && request.progress.is_done();
    let index = items.iter().position(done)?;
    Some((i32::try_from(index).ok()?, items.get(index)?))
}

/// Waits until an active request is done. If the sources of all of them have finalized, the first
/// one fails instead of blocking forever.
async fn any_done(items: &[ResolvedRequest]) {
    std::future::poll_fn(|task| {
        let active = items.iter().filter(|request| !request.progress.is_inactive());
        // Do not short-circuit, so that every request registers the waker.
        let done = active.filter(|request| request.progress.poll(task.waker()).is_ready()).count();
        let mut requests = items.iter().filter_map(|request| request.progress.request());
        if done == 0
            && requests.clone().all(RankRequest::is_source_finalized)
            && let Some(first) = requests.next()
        {
            first.fail_if_source_finalized();
        }
        if done > 0 || first_done(items).is_some() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Waits until all requests are done, or until one reports a failure after which the others may
/// never complete.
async fn all_done(items: &[ResolvedRequest]) {
    if items.iter().any(reports_failure) {
        return;
    }
    let pending = items.iter().filter(|request| !request.progress.is_done());
    let mut pending: FuturesUnordered<_> = pending
        .map(|request| async move {
            request.progress.done().await;
            reports_failure(request)
        })
        .collect();
    while let Some(failed) = pending.next().await {
        if failed {
            return;
        }
    }
}

/// Whether a request reports a failed process or a revoked communicator.
pub fn reports_failure(request: &ResolvedRequest) -> bool {
    let error = request.progress.status().map_or(c::MPI_SUCCESS, |status| status.error);
    let failures = [c::MPIX_ERR_PROC_FAILED, c::MPIX_ERR_PROC_FAILED_PENDING, c::MPIX_ERR_REVOKED];
    failures.contains(&error)
}
