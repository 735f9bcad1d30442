//! Parses the arguments of barrier, broadcast, gather, scatter and all-to-all collectives.

use super::Prepared;
use super::args::{
    BlockReader, blocks_v, blocks_w, check_not_aliased, is_in_place, is_root, no_work, root_arg,
    span_arg, uniform_blocks,
};
use crate::coll::{CollectiveOperation, CollectiveRoot};
use crate::context::{CallArguments, CallContext};
use crate::engine::MemorySpan;

pub fn barrier(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    Ok((cx.rank().comm(args.i32(0))?, CollectiveOperation::Barrier))
}

pub fn bcast(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    let comm = cx.rank().comm(args.i32(4))?;
    let root = root_arg(&comm, args, 3)?;
    let operation = match root {
        CollectiveRoot::NonParticipant => no_work(cx),
        _ => CollectiveOperation::Bcast { root, buffer: span_arg(cx, args, 0)? },
    };
    Ok((comm, operation))
}

pub fn gather(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_gather(cx, args, uniform_blocks, 6, true)
}

pub fn gatherv(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_gather(cx, args, blocks_v, 7, false)
}

fn prepare_gather(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read_blocks: BlockReader,
    root_index: usize,
    equal: bool,
) -> Prepared {
    let comm = cx.rank().comm(args.i32(root_index + 1))?;
    let root = root_arg(&comm, args, root_index)?;
    if root == CollectiveRoot::NonParticipant {
        return Ok((comm, no_work(cx)));
    }
    let receive = match is_root(&comm, root) {
        true => read_blocks(cx, args, 3, comm.peers().size())?,
        false => Vec::new(),
    };
    let in_place = is_root(&comm, root) && is_in_place(&comm, args, 0)?;
    let sends = root != CollectiveRoot::ThisRank && !in_place;
    let send = sends.then(|| span_arg(cx, args, 0)).transpose()?;
    if let (Some(send), false) = (&send, receive.is_empty()) {
        check_not_aliased(args, 3, send.count)?;
    }
    let len = equal.then(|| send.as_ref().or(receive.first()).map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveOperation::Gather { root, send, receive, uniform_len: len }))
}

pub fn scatter(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_scatter(cx, args, uniform_blocks, [3, 6], true)
}

pub fn scatterv(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_scatter(cx, args, blocks_v, [4, 7], false)
}

fn prepare_scatter(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read_blocks: BlockReader,
    [receive_index, root_index]: [usize; 2],
    equal: bool,
) -> Prepared {
    let comm = cx.rank().comm(args.i32(root_index + 1))?;
    let root = root_arg(&comm, args, root_index)?;
    if root == CollectiveRoot::NonParticipant {
        return Ok((comm, no_work(cx)));
    }
    let send = match is_root(&comm, root) {
        true => read_blocks(cx, args, 0, comm.peers().size())?,
        false => Vec::new(),
    };
    let in_place = is_root(&comm, root) && is_in_place(&comm, args, receive_index)?;
    let receives = root != CollectiveRoot::ThisRank && !in_place;
    let receive = receives.then(|| span_arg(cx, args, receive_index)).transpose()?;
    if let (Some(receive), false) = (&receive, send.is_empty()) {
        check_not_aliased(args, receive_index, receive.count)?;
    }
    let len = equal.then(|| receive.as_ref().or(send.first()).map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveOperation::Scatter { root, send, receive, uniform_len: len }))
}

pub fn allgather(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_allgather(cx, args, uniform_blocks, 6, true)
}

pub fn allgatherv(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_allgather(cx, args, blocks_v, 7, false)
}

fn prepare_allgather(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read_blocks: BlockReader,
    comm_index: usize,
    equal: bool,
) -> Prepared {
    let comm = cx.rank().comm(args.i32(comm_index))?;
    let send = if is_in_place(&comm, args, 0)? { None } else { Some(span_arg(cx, args, 0)?) };
    if let Some(send) = &send {
        check_not_aliased(args, 3, send.count)?;
    }
    let receive = read_blocks(cx, args, 3, comm.peers().size())?;
    let len = equal.then(|| receive.first().map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveOperation::Allgather { send, receive, uniform_len: len }))
}

pub fn alltoall(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_alltoall(cx, args, uniform_blocks, [3, 6], true)
}

pub fn alltoallv(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_alltoall(cx, args, blocks_v, [4, 8], false)
}

pub fn alltoallw(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_alltoall(cx, args, blocks_w, [4, 8], false)
}

fn prepare_alltoall(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read_blocks: BlockReader,
    [receive_index, comm_index]: [usize; 2],
    equal: bool,
) -> Prepared {
    let comm = cx.rank().comm(args.i32(comm_index))?;
    let peer_count = comm.peers().size();
    let send = match is_in_place(&comm, args, 0)? {
        true => None,
        false => Some(read_blocks(cx, args, 0, peer_count)?),
    };
    if let Some(send) = &send {
        let max_count = send.iter().map(|span| span.count).max().unwrap_or(0);
        check_not_aliased(args, receive_index, max_count)?;
    }
    let receive = read_blocks(cx, args, receive_index, peer_count)?;
    let len = equal.then(|| receive.first().map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveOperation::Alltoall { send, receive, uniform_len: len }))
}
