//! Fast paths, which complete a call without a [context](crate::api::context::CallContext).
//!
//! A fast path either performs the whole call, or returns `None`. The regular handler then runs,
//! and reports any error. By then, only a collective may have had an effect, and the handler
//! continues from there.

use faasm_instance::InstanceState;
use faasm_instance::host::signals;
use wasmtime::Caller;

use crate::api::rank::{InitPhase, MpiRank};
use crate::arguments::BufferArguments;
use crate::constants as c;
use crate::engine::MAX_SHORT_MESSAGE;
use crate::types::Datatype;

/// Returns whether it has completed the call.
pub type FastPath = fn(&mut Caller<'_, InstanceState>, &[i32]) -> bool;

/// Fast paths by function name. The large-count variants have none.
pub type FastPathTable = &'static [(&'static str, FastPath)];

/// Builds a [`FastPathTable`] from closures that receive [named arguments](crate::arguments).
macro_rules! fast_paths {
    ($($($function:ident)|+ => |$caller:ident, $args:ident| $body:expr,)*) => {
        &[$($((stringify!($function), |$caller, values| {
            let $args = $function::decode(values, false);
            $body.is_some()
        }),)+)*]
    };
}
pub(crate) use fast_paths;

/// Runs `call` on the rank, provided that MPI is initialised and the program has neither threads
/// nor user-defined operations. File writes that must precede a signal also need the regular path,
/// as do calls during a stop for a checkpoint, the call that is repeated after it, and one that has to
/// run a handler of the program.
pub fn with_rank<T>(
    caller: &mut Caller<'_, InstanceState>,
    call: impl FnOnce(&mut MpiRank, &tokio::runtime::Handle) -> Option<T>,
) -> Option<T> {
    if signals::is_due(caller.data()) {
        return None;
    }
    let (rank, workers) = caller.data_mut().single_threaded_rank()?;
    let rank = rank.downcast_mut::<MpiRank>()?;
    if rank.phase != InitPhase::Active || rank.coll.queue.is_used() || rank.io.must_release() {
        return None;
    }
    if rank.endpoint.gate().is_mandatory() || !rank.interrupted.is_empty() {
        return None;
    }
    rank.handoff.on_call_start();
    let result = call(rank, workers)?;
    rank.handoff.on_call_end(workers);
    Some(result)
}

/// Returns the size in bytes of a message, if it is contiguous and small enough for the fast path.
pub fn small_message_len(
    BufferArguments { address, count, datatype }: BufferArguments,
) -> Option<usize> {
    let (0, len) = Datatype::predefined(datatype)?.contiguous_range(u64::try_from(count).ok()?)?
    else {
        return None;
    };
    let is_address = len == 0 || address > c::MPI_BUFFER_AUTOMATIC.cast_unsigned();
    usize::try_from(len).ok().filter(|len| is_address && *len <= MAX_SHORT_MESSAGE)
}
