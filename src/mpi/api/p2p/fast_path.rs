//! The fast path of `MPI_Send` and `MPI_Recv`, for small messages of predefined datatypes between
//! ranks on one node. It creates no request and no [context](crate::api::context::CallContext),
//! which would dominate the latency.

use faasm_instance::InstanceState;
use faasm_instance::host::guest;
use wasmtime::Caller;

use super::check::{match_pattern, world_rank_of};
use super::status::{self, WITHOUT_ERROR, encode_status};
use crate::api::fast_path::{FastPathTable, fast_paths, small_message_len, with_rank};
use crate::arguments::*;
use crate::constants as c;
use crate::engine::{Envelope, MAX_SHORT_MESSAGE};
use crate::handoff;

pub const FAST_PATHS: FastPathTable = fast_paths! {
    MPI_Send => |caller, args| send(caller, args),
    MPI_Recv => |caller, args| receive(caller, args),
};

fn send(caller: &mut Caller<'_, InstanceState>, args: MPI_Send) -> Option<()> {
    let MPI_Send { buf: address, dest, tag: tag @ 0.., comm, .. } = args else { return None };
    let mut storage = [0; MAX_SHORT_MESSAGE];
    let bytes = &mut storage[..small_message_len(args.typed_buf())?];
    guest::read_into(caller, address, bytes).ok()?;
    with_rank(caller, |rank, _| {
        let comm = rank.borrow_comm(comm)?;
        let envelope = Envelope { context: comm.context, source: comm.rank, tag };
        rank.endpoint.send_short(world_rank_of(comm, dest).ok()??, envelope, bytes).then_some(())
    })
}

fn receive(caller: &mut Caller<'_, InstanceState>, args: MPI_Recv) -> Option<()> {
    let MPI_Recv { buf: address, source, tag, comm, status: status_address, .. } = args;
    let capacity = small_message_len(args.typed_buf())?;
    // Check the bounds first, because nothing may fail after the message has been dequeued.
    let size = guest::memory(caller).ok()?.size;
    if address as usize + capacity > size
        || status_address as usize + status::STATUS_SIZE as usize > size
    {
        return None;
    }
    let message = with_rank(caller, |rank, workers| {
        let pattern = match_pattern(rank.borrow_comm(comm)?, source, tag).ok()??;
        rank.endpoint.receive_short(&pattern, capacity, || handoff::offer_woken_rank(workers))
    })?;
    guest::write(caller, address, message.bytes()).ok()?;
    if status_address.cast_signed() != c::MPI_STATUS_IGNORE {
        let status = encode_status(&message.status());
        for range in WITHOUT_ERROR {
            guest::write(caller, status_address + range.start as u32, &status[range]).ok()?;
        }
    }
    Some(())
}
