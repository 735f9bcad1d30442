//! The fast paths of small operations, flushes and locks whose target is on this node. They create
//! no [context](crate::context::CallContext), which would take longer than the call itself.
//!
//! A fast path either performs the whole call, or leaves the target unchanged and returns `None`.
//! The regular handler then runs, and reports any error.

use std::sync::atomic::{self, Ordering};

use faasm_instance::{InstanceState, has_waiting_guests};
use wasmtime::Caller;

use super::arguments::{self, OperationKind as Kind};
use super::passive::lock_kind;
use super::spin::count_poll;
use crate::api::borrowed_rank::with_rank;
use crate::api::p2p::FastPath;
use crate::constants as c;
use crate::context::CallArguments;
use crate::rank::MpiRank;
use crate::rma::{Link, LocalOperation, LockState, SLICE_BYTES};

/// Returns the fast path of a one-sided function, if it has one.
pub fn find_fast_path(function: &str) -> Option<FastPath> {
    let fast_path: FastPath = match function {
        "MPI_Put" => |caller, args| issue(caller, args, Kind::Put),
        "MPI_Get" => |caller, args| issue(caller, args, Kind::Get),
        "MPI_Accumulate" => |caller, args| issue(caller, args, Kind::Accumulate),
        "MPI_Get_accumulate" => |caller, args| issue(caller, args, Kind::GetAccumulate),
        "MPI_Fetch_and_op" => |caller, args| issue(caller, args, Kind::FetchAndOp),
        "MPI_Compare_and_swap" => |caller, args| issue(caller, args, Kind::CompareAndSwap),
        "MPI_Win_lock" => |caller, args| with_rank(caller, |rank, _| lock(rank, args)).is_some(),
        "MPI_Win_unlock" => |caller, args| poll(caller, args, unlock),
        "MPI_Win_flush" | "MPI_Win_flush_local" => |caller, args| poll(caller, args, flush),
        "MPI_Win_flush_all" | "MPI_Win_flush_local_all" => {
            |caller, args| poll(caller, args, flush_all)
        }
        "MPI_Win_sync" => |caller, args| poll(caller, args, sync),
        _ => return None,
    };
    Some(fast_path)
}

fn issue(caller: &mut Caller<'_, InstanceState>, args: &[i32], kind: Kind) -> bool {
    let issued = with_rank(caller, |rank, _| {
        let window = rank.rma.window(args[kind.window_position()]).ok()?;
        let target = window.target(args[kind.rank_position()]).ok()??;
        let Ok(Link::Local(exposure)) = window.core.link(target) else { return None };
        let args = CallArguments::new("", false, args.iter().map(|value| i64::from(*value)));
        let (_, operation) = arguments::parse(kind, &args, &rank.types, window).ok()??;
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
    });
    issued.is_some()
}

fn lock(rank: &mut MpiRank, args: &[i32]) -> Option<()> {
    let (&[lock_type, target, assertion, handle], None) = (args, rank.rma.pending_lock) else {
        return None;
    };
    let window = rank.rma.window(handle).ok()?;
    let (kind, target) = (lock_kind(lock_type).ok()?, window.target(target).ok()??);
    window.epochs.check_can_lock(target).ok()?;
    let Ok(Link::Local(exposure)) = window.core.link(target) else { return None };
    let state = match assertion {
        c::MPI_MODE_NOCHECK => LockState::Unchecked,
        0 if exposure.try_lock(rank.endpoint.rank(), kind) => LockState::Requested,
        _ => return None,
    };
    window.epochs.lock(target, state).ok()
}

/// Runs a call that a program may repeat while it polls a window, unless it is time to yield.
fn poll(
    caller: &mut Caller<'_, InstanceState>,
    args: &[i32],
    call: impl FnOnce(&mut MpiRank, &[i32]) -> Option<()>,
) -> bool {
    let completed = with_rank(caller, |rank, _| {
        if rank.rma.spin.is_yield_due() && has_waiting_guests() {
            return None;
        }
        atomic::fence(Ordering::SeqCst);
        call(rank, args)?;
        count_poll(rank);
        Some(())
    });
    completed.is_some()
}

fn unlock(rank: &mut MpiRank, args: &[i32]) -> Option<()> {
    let &[target, handle] = args else { return None };
    let window = rank.rma.window(handle).ok()?;
    let target = window.target(target).ok()??;
    let Ok(Link::Local(exposure)) = window.core.link(target) else { return None };
    if window.epochs.unlock(target).ok()? == LockState::Requested {
        exposure.unlock(rank.endpoint.rank());
    }
    Some(())
}

fn flush(rank: &mut MpiRank, args: &[i32]) -> Option<()> {
    let &[target, handle] = args else { return None };
    let window = rank.rma.window(handle).ok()?;
    let target = window.target(target).ok()??;
    window.epochs.lock_state(target).ok()?;
    matches!(window.core.link(target), Ok(Link::Local(_))).then_some(())
}

fn flush_all(rank: &mut MpiRank, args: &[i32]) -> Option<()> {
    let (&[handle], None) = (args, rank.rma.pending_lock) else { return None };
    let window = rank.rma.window(handle).ok()?;
    window.epochs.check_passive().ok()?;
    window.active_targets.is_empty().then_some(())
}

fn sync(rank: &mut MpiRank, args: &[i32]) -> Option<()> {
    rank.rma.window(*args.first()?).ok().map(drop)
}
