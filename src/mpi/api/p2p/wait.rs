//! `MPI_Wait` and its variants.

use std::task::Poll;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::RequestStatus;
use crate::mpi::error::Result;

use super::check::out;
use super::finish::{
    ArrayItem, CompletionLists, RequestSlot, finish_all, finish_one, finish_some, items,
};
use super::status::write_status;

/// `MPI_Wait`
pub async fn one(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let item = RequestSlot::read(cx, args.ptr(0))?.look(cx)?;
    if item.progress.is_idle() {
        return write_status(cx.memory(), args.ptr(1), &RequestStatus::EMPTY, true);
    }
    if !item.progress.is_done() {
        cx.wait(item.progress.done()).await;
    }
    finish_one(cx, item.place, args.ptr(1)).await
}

/// `MPI_Waitany`
pub async fn any(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let items = items(cx, args.int(0), args.ptr(1))?;
    out(args.ptr(2), "index")?;
    if all_idle(&items) {
        cx.memory().write_i32(args.ptr(2), c::MPI_UNDEFINED)?;
        return write_status(cx.memory(), args.ptr(3), &RequestStatus::EMPTY, true);
    }
    let (index, item) = loop {
        cx.wait(any_done(&items)).await;
        // Another thread may have acknowledged the failure that ended the wait.
        if let Some(done) = first_done(&items) {
            break done;
        }
    };
    cx.memory().write_i32(args.ptr(2), index)?;
    finish_one(cx, item.place, args.ptr(3)).await
}

/// `MPI_Waitsome`
pub async fn some(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let items = items(cx, args.int(0), args.ptr(1))?;
    let into = lists(args);
    out(into.count, "outcount")?;
    if all_idle(&items) {
        return cx.memory().write_i32(into.count, c::MPI_UNDEFINED);
    }
    out(into.indices, "array_of_indices")?;
    // As in `any`, the condition that ended a wait may no longer hold.
    while first_done(&items).is_none() {
        cx.wait(any_done(&items)).await;
    }
    finish_some(cx, &items, into).await
}

/// `MPI_Waitall`
pub async fn all(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let items = items(cx, args.int(0), args.ptr(1))?;
    if !items.iter().all(|item| item.progress.is_done()) {
        cx.wait(all_done(&items)).await;
    }
    finish_all(cx, &items, args.ptr(2)).await
}

/// Returns the output arguments of the `some` calls.
pub fn lists(args: &CallArguments) -> CompletionLists {
    CompletionLists { count: args.ptr(2), indices: args.ptr(3), statuses: args.ptr(4) }
}

pub fn all_idle(items: &[ArrayItem]) -> bool {
    items.iter().all(|item| item.progress.is_idle())
}

/// Returns the first active request that is done, with its index.
pub fn first_done(items: &[ArrayItem]) -> Option<(i32, &ArrayItem)> {
    let done = |item: &ArrayItem| !item.progress.is_idle() && item.progress.is_done();
    let index = items.iter().position(done)?;
    Some((i32::try_from(index).ok()?, items.get(index)?))
}

/// Waits until an active request is done.
async fn any_done(items: &[ArrayItem]) {
    std::future::poll_fn(|task| {
        let under_way = items.iter().filter(|item| !item.progress.is_idle());
        // Do not short-circuit, so that every request registers the waker.
        let done = under_way.filter(|item| item.progress.poll(task.waker()).is_ready()).count();
        if done > 0 { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Waits until all requests are done, or until one reports a failure after which the others may
/// never complete.
async fn all_done(items: &[ArrayItem]) {
    if items.iter().any(gives_up) {
        return;
    }
    let open = items.iter().filter(|item| !item.progress.is_done());
    let mut open: FuturesUnordered<_> = open
        .map(|item| async move {
            item.progress.done().await;
            gives_up(item)
        })
        .collect();
    while let Some(failed) = open.next().await {
        if failed {
            return;
        }
    }
}

/// Whether a request reports a failed process or a revoked communicator.
pub fn gives_up(item: &ArrayItem) -> bool {
    let error = item.progress.status().map_or(c::MPI_SUCCESS, |status| status.error);
    let failures = [c::MPIX_ERR_PROC_FAILED, c::MPIX_ERR_PROC_FAILED_PENDING, c::MPIX_ERR_REVOKED];
    failures.contains(&error)
}
