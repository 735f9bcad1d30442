//! The fast path of `MPI_Send` and `MPI_Recv`, for small messages of predefined datatypes between
//! ranks on one node. It creates no request and no [context](crate::mpi::context::CallContext),
//! which would dominate the latency.
//!
//! A fast path either performs the whole call and returns `true`, or has no effect and returns
//! `false`. The regular handler then runs, and reports any error.

use wasmtime::Caller;

use super::check::{destination, pattern};
use super::status::{self, WITHOUT_ERROR, encode_status};
use crate::instance::InstanceState;
use crate::instance::host::guest;
use crate::mpi::constants as c;
use crate::mpi::engine::{Envelope, MOST};
use crate::mpi::rank::{InitPhase, MpiRank};
use crate::mpi::turns;
use crate::mpi::types::Datatype;

pub type ShortPath = fn(&mut Caller<'_, InstanceState>, &[i32]) -> bool;

/// Returns the fast path of an MPI function, if it has one.
pub fn short_path(function: &str) -> Option<ShortPath> {
    match function {
        "MPI_Send" => Some(|caller, args| send(caller, args).is_some()),
        "MPI_Recv" => Some(|caller, args| receive(caller, args).is_some()),
        _ => None,
    }
}

fn send(caller: &mut Caller<'_, InstanceState>, args: &[i32]) -> Option<()> {
    let &[at, count, datatype, to, tag @ (0..), comm] = args else { return None };
    let mut room = [0; MOST];
    let bytes = &mut room[..length(at, count, datatype)?];
    guest::read_into(caller, at.cast_unsigned(), bytes).ok()?;
    with_rank(caller, |rank, _| {
        let comm = rank.complete_comm(comm)?;
        let envelope = Envelope { context: comm.context, source: comm.rank, tag };
        rank.endpoint.send_short(destination(comm, to).ok()??, envelope, bytes).then_some(())
    })
}

fn receive(caller: &mut Caller<'_, InstanceState>, args: &[i32]) -> Option<()> {
    let &[at, count, datatype, source, tag, comm, status_at] = args else { return None };
    let room = length(at, count, datatype)?;
    let (at, status_at) = (at.cast_unsigned(), status_at.cast_unsigned());
    // Check the bounds first, because nothing may fail after the message has been dequeued.
    let size = guest::memory(caller).ok()?.size;
    if at as usize + room > size || status_at as usize + status::SIZE as usize > size {
        return None;
    }
    let message = with_rank(caller, |rank, workers| {
        let pattern = pattern(rank.complete_comm(comm)?, source, tag).ok()??;
        rank.endpoint.receive_short(&pattern, room, || turns::offer(workers))
    })?;
    guest::write(caller, at, message.bytes()).ok()?;
    if status_at.cast_signed() != c::MPI_STATUS_IGNORE {
        let status = encode_status(&message.status());
        for part in WITHOUT_ERROR {
            guest::write(caller, status_at + part.start as u32, &status[part]).ok()?;
        }
    }
    Some(())
}

/// Returns the size in bytes of a message, if it is contiguous and small enough for the fast path.
fn length(at: i32, count: i32, datatype: i32) -> Option<usize> {
    let (0, len) = Datatype::predefined(datatype)?.run(u64::try_from(count).ok()?)? else {
        return None;
    };
    let is_address = len == 0 || at.cast_unsigned() > c::MPI_BUFFER_AUTOMATIC.cast_unsigned();
    usize::try_from(len).ok().filter(|len| is_address && *len <= MOST)
}

/// Runs `call` on the rank, provided that MPI is initialised and the program has neither threads
/// nor user-defined operations.
fn with_rank<T>(
    caller: &mut Caller<'_, InstanceState>,
    call: impl FnOnce(&MpiRank, &tokio::runtime::Handle) -> Option<T>,
) -> Option<T> {
    let (rank, workers) = caller.data_mut().lone_rank()?;
    let rank = rank.downcast_mut::<MpiRank>()?;
    if rank.phase != InitPhase::Active || rank.coll.queue.is_used() {
        return None;
    }
    rank.turn.begins();
    let done = call(rank, workers)?;
    rank.turn.ends(workers);
    Some(done)
}
