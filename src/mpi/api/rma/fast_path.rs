//! The fast paths of small operations, flushes and locks whose target is on this node. They create
//! no [context](crate::api::context::CallContext), which would take longer than the call itself.

use std::sync::atomic::{self, Ordering};

use faasm_instance::{InstanceState, has_waiting_guests};
use wasmtime::Caller;

use super::arguments::{self, OperationCall as Call};
use super::passive::lock_kind;
use super::spin::count_poll;
use crate::api::fast_path::{FastPathTable, fast_paths, with_rank};
use crate::api::rank::MpiRank;
use crate::arguments::*;
use crate::constants as c;
use crate::rma::{Link, LocalOperation, LockState, SLICE_BYTES};

pub const FAST_PATHS: FastPathTable = fast_paths! {
    MPI_Put => |caller, args| issue(caller, &Call::Put(args)),
    MPI_Get => |caller, args| issue(caller, &Call::Get(args)),
    MPI_Accumulate => |caller, args| issue(caller, &Call::Accumulate(args)),
    MPI_Get_accumulate => |caller, args| issue(caller, &Call::GetAccumulate(args)),
    MPI_Fetch_and_op => |caller, args| issue(caller, &Call::FetchAndOp(args)),
    MPI_Compare_and_swap => |caller, args| issue(caller, &Call::CompareAndSwap(args)),
    MPI_Win_lock => |caller, args| with_rank(caller, |rank, _| lock(rank, args)),
    MPI_Win_unlock => |caller, args| poll(caller, args, unlock),
    MPI_Win_flush | MPI_Win_flush_local => |caller, args| poll(caller, args, flush),
    MPI_Win_flush_all | MPI_Win_flush_local_all => |caller, args| poll(caller, args, flush_all),
    MPI_Win_sync => |caller, args| poll(caller, args, sync),
};

fn issue(caller: &mut Caller<'_, InstanceState>, call: &Call) -> Option<()> {
    with_rank(caller, |rank, _| {
        let window = rank.rma.window(call.target().win).ok()?;
        let target = window.target(call.target().rank).ok()??;
        let Ok(Link::Local(exposure)) = window.core.link(target) else { return None };
        let (_, operation) = arguments::parse(call, &rank.types, window).ok()??;
        if !(1..=SLICE_BYTES).contains(&operation.bytes) {
            return None;
        }
        window.epochs.on_operation(target).ok()?;
        let origin = &window.core.exposure;
        LocalOperation { operation: &operation, origin, target: exposure }.run().ok()?;
        if !operation.action.fetches() {
            rank.rma.spin.reset();
        }
        Some(())
    })
}

fn lock(rank: &mut MpiRank, args: MPI_Win_lock) -> Option<()> {
    if rank.rma.pending_lock.is_some() {
        return None;
    }
    let window = rank.rma.window(args.win).ok()?;
    let (kind, target) = (lock_kind(args.lock_type).ok()?, window.target(args.rank).ok()??);
    window.epochs.check_can_lock(target).ok()?;
    let Ok(Link::Local(exposure)) = window.core.link(target) else { return None };
    let state = match args.assert {
        c::MPI_MODE_NOCHECK => LockState::Unchecked,
        0 if exposure.try_lock(rank.endpoint.rank(), kind) => LockState::Requested,
        _ => return None,
    };
    window.epochs.lock(target, state).ok()
}

/// Runs a call that a program may repeat while it polls a window, unless it is time to yield.
fn poll<A>(
    caller: &mut Caller<'_, InstanceState>,
    args: A,
    call: impl FnOnce(&mut MpiRank, A) -> Option<()>,
) -> Option<()> {
    with_rank(caller, |rank, _| {
        if rank.rma.spin.is_yield_due() && has_waiting_guests() {
            return None;
        }
        atomic::fence(Ordering::SeqCst);
        call(rank, args)?;
        count_poll(rank);
        Some(())
    })
}

fn unlock(rank: &mut MpiRank, args: MPI_Win_unlock) -> Option<()> {
    let window = rank.rma.window(args.win).ok()?;
    let target = window.target(args.rank).ok()??;
    let Ok(Link::Local(exposure)) = window.core.link(target) else { return None };
    if window.epochs.unlock(target).ok()? == LockState::Requested {
        exposure.unlock(rank.endpoint.rank());
    }
    Some(())
}

fn flush(rank: &mut MpiRank, args: MPI_Win_flush) -> Option<()> {
    let window = rank.rma.window(args.win).ok()?;
    let target = window.target(args.rank).ok()??;
    window.epochs.lock_state(target).ok()?;
    matches!(window.core.link(target), Ok(Link::Local(_))).then_some(())
}

fn flush_all(rank: &mut MpiRank, args: MPI_Win_flush_all) -> Option<()> {
    if rank.rma.pending_lock.is_some() {
        return None;
    }
    let window = rank.rma.window(args.win).ok()?;
    window.epochs.check_passive().ok()?;
    window.active_targets.is_empty().then_some(())
}

fn sync(rank: &mut MpiRank, args: MPI_Win_sync) -> Option<()> {
    rank.rma.window(args.win).ok().map(drop)
}
