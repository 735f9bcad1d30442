//! Gives a fast path access to its rank without a [context](crate::context::CallContext).

use faasm_instance::InstanceState;
use wasmtime::Caller;

use crate::api::io::ConsistencyPoint;
use crate::rank::{InitPhase, MpiRank};

/// Runs `call` on the rank, provided that MPI is initialised and the program has neither threads
/// nor user-defined operations. File writes that must precede a signal also need the regular path.
pub fn with_rank<T>(
    caller: &mut Caller<'_, InstanceState>,
    call: impl FnOnce(&mut MpiRank, &tokio::runtime::Handle) -> Option<T>,
) -> Option<T> {
    let (rank, workers) = caller.data_mut().single_threaded_rank()?;
    let rank = rank.downcast_mut::<MpiRank>()?;
    if rank.phase != InitPhase::Active
        || rank.coll.queue.is_used()
        || rank.io.must_publish(ConsistencyPoint::Release)
    {
        return None;
    }
    rank.handoff.on_call_start();
    let result = call(rank, workers)?;
    rank.handoff.on_call_end(workers);
    Some(result)
}
