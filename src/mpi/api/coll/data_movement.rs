//! Parses the arguments of barrier, broadcast, gather, scatter and all-to-all collectives.

use std::sync::Arc;

use super::args::{
    blocks_v, blocks_w, check_not_aliased, comm_arg, is_in_place, is_root, no_work, root_arg,
    span_arg, uniform_blocks,
};
use crate::mpi::coll::{CollectiveOperation, CollectiveRoot};
use crate::mpi::comm::Communicator;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::Result;

type PreparedMove = Result<(Arc<Communicator>, CollectiveOperation)>;

/// Parses one block per rank from the arguments that start at the given index.
type BlockReader = fn(&mut CallContext<'_>, &CallArguments, usize, u32) -> Result<Vec<MemorySpan>>;

pub fn barrier(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    Ok((comm_arg(cx, args, 0)?, CollectiveOperation::Barrier))
}

pub fn bcast(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    let comm = comm_arg(cx, args, 4)?;
    let root = root_arg(&comm, args, 3)?;
    let work = match root {
        CollectiveRoot::NonParticipant => no_work(cx),
        _ => CollectiveOperation::Bcast { root, buffer: span_arg(cx, args, 0)? },
    };
    Ok((comm, work))
}

pub fn gather(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    prepare_gather(cx, args, uniform_blocks, 6, true)
}

pub fn gatherv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    prepare_gather(cx, args, blocks_v, 7, false)
}

fn prepare_gather(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read_blocks: BlockReader,
    root_index: usize,
    equal: bool,
) -> PreparedMove {
    let comm = comm_arg(cx, args, root_index + 1)?;
    let root = root_arg(&comm, args, root_index)?;
    if root == CollectiveRoot::NonParticipant {
        return Ok((comm, no_work(cx)));
    }
    let receive = match is_root(&comm, root) {
        true => read_blocks(cx, args, 3, comm.peers().size())?,
        false => Vec::new(),
    };
    let in_place = is_root(&comm, root) && is_in_place(&comm, args, 0)?;
    let send = match root == CollectiveRoot::ThisRank || in_place {
        true => None,
        false => Some(span_arg(cx, args, 0)?),
    };
    if let (Some(send), false) = (&send, receive.is_empty()) {
        check_not_aliased(args, 0, 3, send.count)?;
    }
    let len = equal.then(|| send.as_ref().or(receive.first()).map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveOperation::Gather { root, send, receive, uniform_len: len }))
}

pub fn scatter(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    prepare_scatter(cx, args, uniform_blocks, [3, 6], true)
}

pub fn scatterv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    prepare_scatter(cx, args, blocks_v, [4, 7], false)
}

fn prepare_scatter(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read_blocks: BlockReader,
    [receive_index, root_index]: [usize; 2],
    equal: bool,
) -> PreparedMove {
    let comm = comm_arg(cx, args, root_index + 1)?;
    let root = root_arg(&comm, args, root_index)?;
    if root == CollectiveRoot::NonParticipant {
        return Ok((comm, no_work(cx)));
    }
    let send = match is_root(&comm, root) {
        true => read_blocks(cx, args, 0, comm.peers().size())?,
        false => Vec::new(),
    };
    let in_place = is_root(&comm, root) && is_in_place(&comm, args, receive_index)?;
    let receive = match root == CollectiveRoot::ThisRank || in_place {
        true => None,
        false => Some(span_arg(cx, args, receive_index)?),
    };
    if let (Some(receive), false) = (&receive, send.is_empty()) {
        check_not_aliased(args, 0, receive_index, receive.count)?;
    }
    let len = equal.then(|| receive.as_ref().or(send.first()).map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveOperation::Scatter { root, send, receive, uniform_len: len }))
}

pub fn allgather(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    prepare_allgather(cx, args, uniform_blocks, 6, true)
}

pub fn allgatherv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    prepare_allgather(cx, args, blocks_v, 7, false)
}

fn prepare_allgather(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read_blocks: BlockReader,
    comm_index: usize,
    equal: bool,
) -> PreparedMove {
    let comm = comm_arg(cx, args, comm_index)?;
    let send = match is_in_place(&comm, args, 0)? {
        true => None,
        false => Some(span_arg(cx, args, 0)?),
    };
    if let Some(send) = &send {
        check_not_aliased(args, 0, 3, send.count)?;
    }
    let receive = read_blocks(cx, args, 3, comm.peers().size())?;
    let len = equal.then(|| receive.first().map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveOperation::Allgather { send, receive, uniform_len: len }))
}

pub fn alltoall(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    prepare_alltoall(cx, args, uniform_blocks, [3, 6], true)
}

pub fn alltoallv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    prepare_alltoall(cx, args, blocks_v, [4, 8], false)
}

pub fn alltoallw(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    prepare_alltoall(cx, args, blocks_w, [4, 8], false)
}

fn prepare_alltoall(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read_blocks: BlockReader,
    [receive_index, comm_index]: [usize; 2],
    equal: bool,
) -> PreparedMove {
    let comm = comm_arg(cx, args, comm_index)?;
    let peer_count = comm.peers().size();
    let send = match is_in_place(&comm, args, 0)? {
        true => None,
        false => Some(read_blocks(cx, args, 0, peer_count)?),
    };
    if let Some(send) = &send {
        check_not_aliased(
            args,
            0,
            receive_index,
            send.iter().map(|span| span.count).max().unwrap_or(0),
        )?;
    }
    let receive = read_blocks(cx, args, receive_index, peer_count)?;
    let len = equal.then(|| receive.first().map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveOperation::Alltoall { send, receive, uniform_len: len }))
}
