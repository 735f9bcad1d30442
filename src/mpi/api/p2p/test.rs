//! `MPI_Test` and its variants. An unsuccessful test yields to other ranks, because a program that
//! tests in a loop is waiting for them.

use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::RequestStatus;
use crate::mpi::error::Result;

use super::check::out;
use super::finish::{ArrayItem, RequestSlot, finish_all, finish_one, finish_some, items};
use super::status::write_status;
use super::wait::{all_idle, first_done, gives_up, lists};

/// Writes 0 to `flag`, applies queued user-defined operations, and yields.
pub async fn in_vain(cx: &mut CallContext<'_>, flag: u32) -> Result<()> {
    cx.memory().write_i32(flag, 0)?;
    super::super::coll::serve(cx).await;
    cx.tested_in_vain().await;
    Ok(())
}

/// `MPI_Test`
pub async fn one(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let item = RequestSlot::read(cx, args.ptr(0))?.look(cx)?;
    out(args.ptr(1), "flag")?;
    if !item.progress.is_done() {
        return in_vain(cx, args.ptr(1)).await;
    }
    cx.memory().write_i32(args.ptr(1), i32::from(!item.progress.is_in_doubt()))?;
    if item.progress.is_idle() {
        return write_status(cx.memory(), args.ptr(2), &RequestStatus::EMPTY, true);
    }
    finish_one(cx, item.place, args.ptr(2)).await
}

/// `MPI_Testany`
pub async fn any(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    match done_one(cx, args).await? {
        Some(item) => finish_one(cx, item.place, args.ptr(4)).await,
        None => Ok(()),
    }
}

/// Writes the index and the flag of `MPI_Testany`. Returns the request that is done, if any, whose
/// status the caller must write.
pub(super) async fn done_one(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
) -> Result<Option<ArrayItem>> {
    let mut items = items(cx, args.int(0), args.ptr(1))?;
    out(args.ptr(2), "index")?;
    out(args.ptr(3), "flag")?;
    if all_idle(&items) {
        cx.memory().write_i32(args.ptr(2), c::MPI_UNDEFINED)?;
        cx.memory().write_i32(args.ptr(3), 1)?;
        write_status(cx.memory(), args.ptr(4), &RequestStatus::EMPTY, true)?;
        return Ok(None);
    }
    let Some((index, _)) = first_done(&items) else {
        cx.memory().write_i32(args.ptr(2), c::MPI_UNDEFINED)?;
        in_vain(cx, args.ptr(3)).await?;
        return Ok(None);
    };
    cx.memory().write_i32(args.ptr(2), index)?;
    cx.memory().write_i32(args.ptr(3), 1)?;
    Ok(Some(items.swap_remove(usize::try_from(index).unwrap_or(0))))
}

/// `MPI_Testsome`
pub async fn some(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let items = items(cx, args.int(0), args.ptr(1))?;
    let into = lists(args);
    out(into.count, "outcount")?;
    if all_idle(&items) {
        return cx.memory().write_i32(into.count, c::MPI_UNDEFINED);
    }
    out(into.indices, "array_of_indices")?;
    if first_done(&items).is_none() {
        return in_vain(cx, into.count).await;
    }
    finish_some(cx, &items, into).await
}

/// `MPI_Testall`
pub async fn all(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let items = items(cx, args.int(0), args.ptr(1))?;
    out(args.ptr(2), "flag")?;
    let done = items.iter().all(|item| item.progress.is_done());
    if !done && !items.iter().any(gives_up) {
        return in_vain(cx, args.ptr(2)).await;
    }
    cx.memory().write_i32(args.ptr(2), i32::from(done))?;
    finish_all(cx, &items, args.ptr(3)).await
}
