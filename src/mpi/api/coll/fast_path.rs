//! The fast path of the most common collectives, for a few elements of a predefined datatype on one
//! node. It checks the arguments more strictly than the regular path, which must accept them too,
//! because it continues a [`DirectCollective`] that cannot complete at once.

use faasm_instance::InstanceState;
use faasm_instance::host::guest;
use wasmtime::Caller;

use crate::api::fast_path::{FastPathTable, fast_paths, small_message_len, with_rank};
use crate::arguments::*;
use crate::coll::direct::DirectCollective;
use crate::constants as c;
use crate::engine::MAX_SHORT_MESSAGE;
use crate::engine::cells::MAX_CELL_BYTES;
use crate::handoff;
use crate::ops::ReductionOp;
use crate::types::BasicType;

pub const FAST_PATHS: FastPathTable = fast_paths! {
    MPI_Barrier => |caller, args| run(caller, DirectCollective::Barrier, args.comm, Buffers::NONE),
    MPI_Bcast => |caller, args| bcast(caller, args),
    MPI_Allreduce => |caller, args| allreduce(caller, args),
    MPI_Allgather => |caller, args| allgather(caller, args),
};

/// The addresses of a rank's buffers, and the size of one rank's data in bytes.
#[derive(Clone, Copy)]
struct Buffers {
    send: u32,
    receive: u32,
    block_len: usize,
}

impl Buffers {
    const NONE: Self = Self { send: 0, receive: 0, block_len: 0 };
}

fn bcast(caller: &mut Caller<'_, InstanceState>, args: MPI_Bcast) -> Option<()> {
    let (buffer, root) = (args.typed_buffer(), u32::try_from(args.root).ok()?);
    let block_len = block_len(buffer)?;
    let buffers = Buffers { send: buffer.address, receive: buffer.address, block_len };
    run(caller, DirectCollective::Bcast { root }, args.comm, buffers)
}

fn allreduce(caller: &mut Caller<'_, InstanceState>, args: MPI_Allreduce) -> Option<()> {
    let MPI_Allreduce { sendbuf, recvbuf: receive, count, datatype, op, comm, .. } = args;
    let (op, basic) = (ReductionOp::from_handle(op)?, BasicType::from_handle(datatype)?);
    let is_one_sided = matches!(op, ReductionOp::Replace | ReductionOp::NoOp);
    if is_one_sided || !op.supports(basic) || sendbuf == receive {
        return None;
    }
    let send = if sendbuf == c::MPI_IN_PLACE.cast_unsigned() { receive } else { sendbuf };
    block_len(BufferArguments { address: send, count, datatype })?;
    let block_len = block_len(BufferArguments { address: receive, count, datatype })?;
    run(caller, DirectCollective::Allreduce(op, basic), comm, Buffers { send, receive, block_len })
}

fn allgather(caller: &mut Caller<'_, InstanceState>, args: MPI_Allgather) -> Option<()> {
    let (send, receive) = (args.typed_sendbuf(), args.typed_recvbuf());
    let len = block_len(send)?;
    if block_len(receive)? != len || send.address == receive.address {
        return None;
    }
    let buffers = Buffers { send: send.address, receive: receive.address, block_len: len };
    run(caller, DirectCollective::Allgather, args.comm, buffers)
}

/// Excludes empty buffers, and the pairs of `MPI_MINLOC` whose elements are followed by padding.
fn block_len(buffer: BufferArguments) -> Option<usize> {
    let two_elements = BufferArguments { count: 2, ..buffer };
    small_message_len(two_elements).and(small_message_len(buffer)).filter(|len| *len > 0)
}

fn run(
    caller: &mut Caller<'_, InstanceState>,
    collective: DirectCollective,
    comm: i32,
    Buffers { send, receive, block_len }: Buffers,
) -> Option<()> {
    // Its barriers are messages, and its ranks may stop between two calls.
    if caller.data().has_checkpoints() {
        return None;
    }
    let (mut block, mut result) = ([0; MAX_SHORT_MESSAGE], [0; MAX_CELL_BYTES]);
    let block = &mut block[..block_len];
    let mut space = 0;
    if block_len > 0 {
        guest::read_into(caller, send, block).ok()?;
        space = guest::memory(caller).ok()?.size.saturating_sub(receive as usize);
    }
    let received = with_rank(caller, |rank, workers| {
        let comm = rank.borrow_comm(comm)?;
        let blocks = match collective {
            DirectCollective::Allgather => comm.group.size() as usize,
            _ => 1,
        };
        // Nothing may fail once the collective is complete.
        if blocks * block_len > space {
            return None;
        }
        let before_polling = || handoff::offer_woken_rank(workers);
        collective.run((&rank.endpoint, comm), block, &mut result, before_polling)
    })?;
    if received.is_empty() { Some(()) } else { guest::write(caller, receive, received).ok() }
}
