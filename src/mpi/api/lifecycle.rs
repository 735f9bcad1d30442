//! Initialisation, finalisation, `MPI_Abort` and timers.

use std::sync::OnceLock;
use std::time::Instant;

use faasm_instance::{InstanceState, RankEvent};

use crate::abi::AbiFunction;
use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::api::rank::InitPhase;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};

pub const TABLE: HandlerTable = handlers! {
    MPI_Init => Now(init),
    MPI_Init_thread => Now(init_thread),
    MPI_Initialized => Now(initialized),
    MPI_Finalize => Wait(finalize),
    MPI_Finalized => Now(finalized),
    MPI_Query_thread => Now(query_thread),
    MPI_Is_thread_main => Now(is_thread_main),
    MPI_Abort => Now(abort),
    MPI_Wtime => Time(wtime),
    MPI_Wtick => Time(wtick),
    MPI_Pcontrol => Now(|_, _| Ok(())),
};

/// Name prefixes of the functions that may be called at any time (section 11.4.1 of the standard).
const ALWAYS_AVAILABLE: &[&str] = &[
    "MPI_Abi_",
    "MPI_Add_error_",
    "MPI_Error_",
    "MPI_Finalized",
    "MPI_Get_library_version",
    "MPI_Get_version",
    "MPI_Info_",
    "MPI_Init",
    "MPI_Initialized",
    "MPI_Remove_error_",
    "MPI_Session_",
    "MPI_T_",
    "MPI_Wtick",
    "MPI_Wtime",
];

/// Fails if the function requires MPI to be initialised and it is not.
pub fn check_callable(cx: &mut CallContext<'_>, function: &AbiFunction) -> Result<()> {
    let rank = cx.rank();
    let ready = rank.phase == InitPhase::Active || rank.env.sessions.has_any();
    if ready || is_always_available(function) {
        return Ok(());
    }
    let when = match rank.phase {
        InitPhase::Finalized => "after MPI_Finalize",
        _ => "before MPI_Init",
    };
    error(c::MPI_ERR_OTHER, format!("it was called {when}"))
}

fn is_always_available(function: &AbiFunction) -> bool {
    let errhandlers = function.name.ends_with("_create_errhandler")
        || function.name == "MPI_Errhandler_free"
        || function.name.ends_with("_fromint")
        || function.name.ends_with("_toint");
    errhandlers || ALWAYS_AVAILABLE.iter().any(|prefix| function.name.starts_with(prefix))
}

fn init(cx: &mut CallContext<'_>, _args: MPI_Init) -> Result<()> {
    initialize(cx, c::MPI_THREAD_SINGLE)
}

/// A program with threads gets the level that it requests. Any other gets at most
/// `MPI_THREAD_FUNNELED`.
fn init_thread(cx: &mut CallContext<'_>, args: MPI_Init_thread) -> Result<()> {
    let required = args.required;
    let levels = [
        c::MPI_THREAD_SINGLE,
        c::MPI_THREAD_FUNNELED,
        c::MPI_THREAD_SERIALIZED,
        c::MPI_THREAD_MULTIPLE,
    ];
    if !levels.contains(&required) {
        return error(c::MPI_ERR_ARG, format!("invalid thread support level {required}"));
    }
    let provided = required.min(max_thread_level(cx));
    cx.memory().write_i32(args.provided, provided)?;
    initialize(cx, provided)
}

fn max_thread_level(cx: &CallContext<'_>) -> i32 {
    if cx.thread().is_some() { c::MPI_THREAD_MULTIPLE } else { c::MPI_THREAD_FUNNELED }
}

fn initialize(cx: &mut CallContext<'_>, thread_level: i32) -> Result<()> {
    let main_thread = cx.thread();
    let rank = cx.rank();
    match rank.phase {
        InitPhase::Uninitialized => {
            rank.phase = InitPhase::Active;
            (rank.env.thread_level, rank.env.main_thread) = (thread_level, main_thread);
            cx.state().host.on_rank_event(RankEvent::Initialized);
            Ok(())
        }
        InitPhase::Active => error(c::MPI_ERR_OTHER, "MPI is already initialised"),
        InitPhase::Finalized => {
            error(c::MPI_ERR_OTHER, "MPI cannot be initialised again after MPI_Finalize")
        }
    }
}

fn initialized(cx: &mut CallContext<'_>, args: MPI_Initialized) -> Result<()> {
    let flag = cx.rank().phase != InitPhase::Uninitialized;
    cx.memory().write_i32(args.flag, i32::from(flag))
}

async fn finalize(cx: &mut CallContext<'_>, _args: MPI_Finalize) -> Result<()> {
    crate::api::attributes::finalize(cx).await?;
    if cx.state().has_checkpoints() {
        Box::pin(crate::api::p2p::wait_until_all_finalize(cx)).await?;
    }
    Box::pin(crate::api::rma::finalize(cx)).await?;
    // This follows the steps above, because they may send messages too.
    crate::api::p2p::drain(cx).await;
    if !cx.rank().env.sessions.has_any() {
        crate::api::p2p::wait_for_freed_receives(cx).await;
    }
    let rank = cx.rank();
    if rank.phase != InitPhase::Active {
        return error(c::MPI_ERR_OTHER, "MPI is not initialised");
    }
    rank.phase = InitPhase::Finalized;
    cx.state().host.on_rank_event(RankEvent::Finalized);
    Ok(())
}

fn finalized(cx: &mut CallContext<'_>, args: MPI_Finalized) -> Result<()> {
    let flag = cx.rank().phase == InitPhase::Finalized;
    cx.memory().write_i32(args.flag, i32::from(flag))
}

fn query_thread(cx: &mut CallContext<'_>, args: MPI_Query_thread) -> Result<()> {
    let provided = cx.rank().env.thread_level;
    cx.memory().write_i32(args.provided, provided)
}

fn is_thread_main(cx: &mut CallContext<'_>, args: MPI_Is_thread_main) -> Result<()> {
    let is_main = cx.rank().env.main_thread.is_none_or(|main| cx.thread() == Some(main));
    cx.memory().write_i32(args.flag, is_main.into())
}

/// Aborts the whole job, whatever the communicator. The standard allows aborting more than the
/// communicator's processes.
fn abort(cx: &mut CallContext<'_>, args: MPI_Abort) -> Result<()> {
    let code = args.errorcode;
    let rank = cx.rank().endpoint.rank();
    Err(cx.abort(code, &format!("rank {rank} called MPI_Abort with {code}")))
}

/// Seconds since a moment in the past that is the same for all ranks of a node.
fn wtime(state: &InstanceState) -> f64 {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    if state.has_checkpoints() {
        // This clock continues after a restore on another node.
        return state.monotonic_ns() as f64 * 1e-9;
    }
    ORIGIN.get_or_init(Instant::now).elapsed().as_secs_f64()
}

fn wtick(_: &InstanceState) -> f64 {
    1e-9
}
