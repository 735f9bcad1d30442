//! The tool information interface, `MPI_T`.
//!
//! It is initialised independently of MPI, and its functions return their own error codes without
//! invoking an error handler.
//!
//! | module | responsibility |
//! |---|---|
//! | [`catalog`] | the variables and their categories |
//! | [`query`] | the functions that describe them |
//! | [`control`] | handles of control variables |
//! | [`performance`] | sessions and handles of performance variables |

mod catalog;
mod control;
mod performance;
mod query;

use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::image::persist;

pub const TABLES: &[HandlerTable] = &[TABLE, query::TABLE, control::TABLE, performance::TABLE];

const TABLE: HandlerTable = handlers! {
    MPI_T_init_thread => Now(init),
    MPI_T_finalize => Now(finalize),
};

/// A rank's state while the interface is initialised.
#[derive(Debug, Default)]
pub struct ToolsApiState {
    /// The number of initialisations that have not been finalised.
    initializations: u64,
    control: control::ControlHandles,
    performance: performance::PerformanceSessions,
}

fn init(cx: &mut CallContext<'_>, args: MPI_T_init_thread) -> Result<()> {
    let supported = match cx.thread() {
        Some(_) => c::MPI_THREAD_MULTIPLE,
        None => c::MPI_THREAD_FUNNELED,
    };
    cx.memory().write_i32(args.provided, args.required.clamp(c::MPI_THREAD_SINGLE, supported))?;
    cx.rank().tools.get_or_insert_default().initializations += 1;
    Ok(())
}

/// The last finalisation frees all handles.
fn finalize(cx: &mut CallContext<'_>, _args: MPI_T_finalize) -> Result<()> {
    let tools = state(cx)?;
    tools.initializations -= 1;
    if tools.initializations == 0 {
        cx.rank().tools = None;
    }
    Ok(())
}

/// Fails unless the interface is initialised.
fn state<'a>(cx: &'a mut CallContext<'_>) -> Result<&'a mut ToolsApiState> {
    cx.rank().tools.as_deref_mut().ok_or(MpiError::Code(c::MPI_T_ERR_NOT_INITIALIZED))
}

persist! {
    struct ToolsApiState { initializations, control, performance }
    if |it| it.initializations > 0
        && it.control.iter().all(|(_, index)| *index < catalog::CONTROL_VARIABLES.len())
}
