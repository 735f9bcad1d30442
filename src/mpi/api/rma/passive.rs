//! Passive target synchronisation: locks and flushes.
//!
//! The lock of a target on this node is taken before the call returns, because the program may then
//! load from its memory. `MPI_Win_lock` requests the lock of a remote target with the first
//! operation, whereas `MPI_Win_lock_all` waits for all locks.

use std::sync::Arc;
use std::sync::atomic::{self, Ordering};

use faasm_wire::mpi::rma::LockKind;

use super::spin;
use super::state::{RankWindow, check_assertion, flush_window};
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::RankRequest;
use crate::error::{Result, error};
use crate::rma::{Completion, Link, LockState, wait_for_all};

pub fn lock_kind(lock_type: i32) -> Result<LockKind> {
    match lock_type {
        c::MPI_LOCK_SHARED => Ok(LockKind::Shared),
        c::MPI_LOCK_EXCLUSIVE => Ok(LockKind::Exclusive),
        _ => error(c::MPI_ERR_LOCKTYPE, format!("invalid lock type {lock_type}")),
    }
}

pub async fn lock(cx: &mut CallContext<'_>, args: MPI_Win_lock) -> Result<()> {
    let (assertion, handle) = (args.assert, args.win);
    let window = cx.rank().rma.window(handle)?;
    let (kind, target) = (lock_kind(args.lock_type)?, window.target(args.rank)?);
    check_assertion(assertion, c::MPI_MODE_NOCHECK)?;
    let Some(target) = target else { return Ok(()) };
    if assertion == c::MPI_MODE_NOCHECK {
        atomic::fence(Ordering::SeqCst);
        return window.epochs.lock(target, LockState::Unchecked);
    }
    window.epochs.check_can_lock(target)?;
    acquire_pending_lock(cx).await?;
    let rank = cx.rank();
    let window = rank.rma.window(handle)?;
    // With concurrent threads, a later lock must not wait for one that another thread has deferred.
    if !window.core.is_local(target) && rank.env.thread_level != c::MPI_THREAD_MULTIPLE {
        window.epochs.lock(target, LockState::Deferred(kind))?;
        rank.rma.pending_lock = Some((handle, target));
        return Ok(());
    }
    window.epochs.lock(target, LockState::Requested)?;
    let acquired = acquire(cx, handle, target, kind).await;
    if acquired.is_err() {
        let window = cx.rank().rma.window(handle)?;
        window.epochs.unlock(target)?;
        // This only withdraws the request, whose error is being reported.
        drop(window.core.unlock(target));
    }
    acquired
}

async fn acquire(cx: &mut CallContext<'_>, handle: i32, target: u32, kind: LockKind) -> Result<()> {
    let request = cx.rank().rma.window(handle)?.core.lock(target, kind)?;
    cx.wait(wait_for_all(request.as_slice())).await
}

/// Waits for the lock that the rank has deferred, if any. A rank thus acquires its locks in the
/// order of its calls, on which programs rely to avoid deadlock.
async fn acquire_pending_lock(cx: &mut CallContext<'_>) -> Result<()> {
    let Some((handle, target)) = cx.rank().rma.pending_lock.take() else { return Ok(()) };
    let request = start_flush(cx.rank().rma.window(handle)?, target, true, Completion::Remote)?;
    cx.wait(wait_for_all(request.as_slice())).await
}

pub async fn unlock(cx: &mut CallContext<'_>, args: MPI_Win_unlock) -> Result<()> {
    let (rma, handle) = (&mut cx.rank().rma, args.win);
    let Some(target) = rma.window(handle)?.target(args.rank)? else { return Ok(()) };
    let state = rma.window(handle)?.epochs.unlock(target)?;
    rma.pending_lock.take_if(|pending| *pending == (handle, target));
    let window = rma.window(handle)?;
    atomic::fence(Ordering::SeqCst);
    let request = match state {
        LockState::Deferred(_) => None,
        LockState::Requested => window.core.unlock(target)?,
        LockState::Unchecked => start_flush(window, target, false, Completion::Remote)?,
    };
    finish_synchronisation(cx, request).await
}

/// `MPI_Win_lock_all`. Ranks that have failed are skipped, so that the others remain accessible.
pub async fn lock_all(cx: &mut CallContext<'_>, args: MPI_Win_lock_all) -> Result<()> {
    let (assertion, handle) = (args.assert, args.win);
    let window = cx.rank().rma.window(handle)?;
    check_assertion(assertion, c::MPI_MODE_NOCHECK)?;
    if assertion == c::MPI_MODE_NOCHECK {
        atomic::fence(Ordering::SeqCst);
        return window.epochs.lock_all(true);
    }
    window.epochs.check_can_open()?;
    // This fails if the window has been revoked.
    window.core.link(window.comm.rank)?;
    let core = window.core.clone();
    acquire_pending_lock(cx).await?;
    cx.rank().rma.window(handle)?.epochs.lock_all(false)?;
    let locked = cx.wait(core.lock_all()).await;
    if locked.is_err() {
        cx.rank().rma.window(handle)?.epochs.end_unlock_all();
    }
    locked
}

pub async fn unlock_all(cx: &mut CallContext<'_>, args: MPI_Win_unlock_all) -> Result<()> {
    let handle = args.win;
    let window = cx.rank().rma.window(handle)?;
    let (state, core) = (window.epochs.begin_unlock_all()?, window.core.clone());
    let flushed = flush_window(cx, handle, Completion::Remote).await;
    if state == LockState::Requested {
        cx.wait(core.unlock_all()).await;
    }
    cx.rank().rma.window(handle)?.epochs.end_unlock_all();
    spin::on_poll(cx).await;
    flushed
}

/// `MPI_Win_flush` and `MPI_Win_flush_local`
pub async fn flush(
    cx: &mut CallContext<'_>,
    args: MPI_Win_flush,
    completion: Completion,
) -> Result<()> {
    let (rma, handle) = (&mut cx.rank().rma, args.win);
    let Some(target) = rma.window(handle)?.target(args.rank)? else { return Ok(()) };
    rma.window(handle)?.epochs.lock_state(target)?;
    let is_pending = |pending: &mut (i32, u32)| *pending == (handle, target);
    let needs_lock =
        completion == Completion::Remote && rma.pending_lock.take_if(is_pending).is_some();
    let request = start_flush(rma.window(handle)?, target, needs_lock, completion)?;
    finish_synchronisation(cx, request).await
}

/// `MPI_Win_flush_all` and `MPI_Win_flush_local_all`
pub async fn flush_all(
    cx: &mut CallContext<'_>,
    args: MPI_Win_flush_all,
    completion: Completion,
) -> Result<()> {
    let (rma, handle) = (&mut cx.rank().rma, args.win);
    rma.window(handle)?.epochs.check_passive()?;
    if completion == Completion::Remote && rma.pending_lock.is_some_and(|lock| lock.0 == handle) {
        acquire_pending_lock(cx).await?;
    }
    flush_window(cx, handle, completion).await?;
    spin::on_poll(cx).await;
    Ok(())
}

/// `MPI_Win_sync`. Programs also use it as a memory fence outside passive target epochs.
pub async fn sync(cx: &mut CallContext<'_>, args: MPI_Win_sync) -> Result<()> {
    cx.rank().rma.window(args.win)?;
    spin::on_poll(cx).await;
    atomic::fence(Ordering::SeqCst);
    Ok(())
}

/// Returns a request for the operations on one target, unless that is on this node. If `needs_lock`
/// is set, it also covers a lock that has been deferred.
fn start_flush(
    window: &mut RankWindow,
    target: u32,
    needs_lock: bool,
    completion: Completion,
) -> Result<Option<Arc<RankRequest>>> {
    atomic::fence(Ordering::SeqCst);
    let Link::Remote(channel) = window.core.link(target)? else { return Ok(None) };
    if needs_lock && let Some(kind) = window.epochs.on_operation(target)? {
        channel.lock(kind)?;
    }
    Ok(Some(channel.flush(completion)))
}

async fn finish_synchronisation(
    cx: &mut CallContext<'_>,
    request: Option<Arc<RankRequest>>,
) -> Result<()> {
    if request.as_ref().is_none_or(|request| request.is_done()) {
        spin::on_poll(cx).await;
    }
    cx.wait(wait_for_all(request.as_slice())).await
}
