//! `MPI_Test` and its variants. An unsuccessful test yields to other ranks, because a program that
//! tests in a loop is waiting for them.

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::RequestStatus;
use crate::error::Result;

use super::check::check_non_null;
use super::completion::{
    RequestRef, ResolvedRequest, complete_all, complete_one, complete_some, read_requests,
};
use super::status::write_status;
use super::wait::{all_inactive, first_done, read_some_args, reports_failure};

/// Writes 0 to `flag`, applies queued user-defined operations, and yields.
pub async fn report_pending(cx: &mut CallContext<'_>, flag: u32) -> Result<()> {
    cx.memory().write_i32(flag, 0)?;
    crate::api::user_ops::apply_queued_ops(cx).await;
    cx.yield_after_miss().await;
    Ok(())
}

pub async fn one(cx: &mut CallContext<'_>, args: MPI_Test) -> Result<()> {
    let request = RequestRef::read(cx, args.request)?.resolve(cx)?;
    check_non_null(args.flag, "flag")?;
    if !request.progress.is_done() {
        return report_pending(cx, args.flag).await;
    }
    cx.memory().write_i32(args.flag, i32::from(!request.progress.is_in_doubt()))?;
    if request.progress.is_inactive() {
        return write_status(cx.memory(), args.status, &RequestStatus::EMPTY, true);
    }
    complete_one(cx, request.reference, args.status).await
}

pub async fn any(cx: &mut CallContext<'_>, args: MPI_Testany) -> Result<()> {
    match select_done(cx, args).await? {
        Some(request) => complete_one(cx, request.reference, args.status).await,
        None => Ok(()),
    }
}

/// Writes the index and the flag of `MPI_Testany`. Returns the request that is done, if any, whose
/// status the caller must write.
pub(super) async fn select_done(
    cx: &mut CallContext<'_>,
    args: MPI_Testany,
) -> Result<Option<ResolvedRequest>> {
    let mut items = read_requests(cx, args.count.into(), args.array_of_requests)?;
    check_non_null(args.indx, "index")?;
    check_non_null(args.flag, "flag")?;
    if all_inactive(&items) {
        cx.memory().write_i32(args.indx, c::MPI_UNDEFINED)?;
        cx.memory().write_i32(args.flag, 1)?;
        write_status(cx.memory(), args.status, &RequestStatus::EMPTY, true)?;
        return Ok(None);
    }
    let Some((index, _)) = first_done(&items) else {
        cx.memory().write_i32(args.indx, c::MPI_UNDEFINED)?;
        report_pending(cx, args.flag).await?;
        return Ok(None);
    };
    cx.memory().write_i32(args.indx, index)?;
    cx.memory().write_i32(args.flag, 1)?;
    Ok(Some(items.swap_remove(usize::try_from(index).unwrap_or(0))))
}

pub async fn some(cx: &mut CallContext<'_>, args: MPI_Testsome) -> Result<()> {
    let Some((items, outputs)) = read_some_args(cx, args)? else { return Ok(()) };
    if first_done(&items).is_none() {
        return report_pending(cx, outputs.count).await;
    }
    complete_some(cx, &items, outputs).await
}

pub async fn all(cx: &mut CallContext<'_>, args: MPI_Testall) -> Result<()> {
    let items = read_requests(cx, args.count.into(), args.array_of_requests)?;
    check_non_null(args.flag, "flag")?;
    let done = items.iter().all(|request| request.progress.is_done());
    if !done && !items.iter().any(reports_failure) {
        return report_pending(cx, args.flag).await;
    }
    cx.memory().write_i32(args.flag, i32::from(done))?;
    complete_all(cx, &items, args.array_of_statuses).await
}
