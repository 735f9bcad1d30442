//! Parses the arguments of barrier, broadcast, gather, scatter and all-to-all collectives.

use std::sync::Arc;

use super::args::{
    apart, blocks, blocks_v, blocks_w, comm, in_place, is_root, nothing, root, span,
};
use crate::mpi::coll::{CollectiveRoot, CollectiveWork};
use crate::mpi::comm::Communicator;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::Result;

type PreparedMove = Result<(Arc<Communicator>, CollectiveWork)>;

/// Parses one block per rank from the arguments that start at the given index.
type BlockReader = fn(&mut CallContext<'_>, &CallArguments, usize, u32) -> Result<Vec<MemorySpan>>;

pub fn barrier(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    Ok((comm(cx, args, 0)?, CollectiveWork::Barrier))
}

pub fn bcast(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    let comm = comm(cx, args, 4)?;
    let root = root(&comm, args, 3)?;
    let work = match root {
        CollectiveRoot::Aside => nothing(cx),
        _ => CollectiveWork::Bcast { root, buffer: span(cx, args, 0)? },
    };
    Ok((comm, work))
}

pub fn gather(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    gather_as(cx, args, blocks, 6, true)
}

pub fn gatherv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    gather_as(cx, args, blocks_v, 7, false)
}

fn gather_as(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read: BlockReader,
    at: usize,
    equal: bool,
) -> PreparedMove {
    let comm = comm(cx, args, at + 1)?;
    let root = root(&comm, args, at)?;
    if root == CollectiveRoot::Aside {
        return Ok((comm, nothing(cx)));
    }
    let receive = match is_root(&comm, root) {
        true => read(cx, args, 3, comm.peers().size())?,
        false => Vec::new(),
    };
    let in_place = is_root(&comm, root) && in_place(&comm, args, 0)?;
    let send = match root == CollectiveRoot::Me || in_place {
        true => None,
        false => Some(span(cx, args, 0)?),
    };
    if let (Some(send), false) = (&send, receive.is_empty()) {
        apart(args, 0, 3, send.count)?;
    }
    let len = equal.then(|| send.as_ref().or(receive.first()).map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveWork::Gather { root, send, receive, equal: len }))
}

pub fn scatter(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    scatter_as(cx, args, blocks, [3, 6], true)
}

pub fn scatterv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    scatter_as(cx, args, blocks_v, [4, 7], false)
}

fn scatter_as(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read: BlockReader,
    [to, at]: [usize; 2],
    equal: bool,
) -> PreparedMove {
    let comm = comm(cx, args, at + 1)?;
    let root = root(&comm, args, at)?;
    if root == CollectiveRoot::Aside {
        return Ok((comm, nothing(cx)));
    }
    let send = match is_root(&comm, root) {
        true => read(cx, args, 0, comm.peers().size())?,
        false => Vec::new(),
    };
    let in_place = is_root(&comm, root) && in_place(&comm, args, to)?;
    let receive = match root == CollectiveRoot::Me || in_place {
        true => None,
        false => Some(span(cx, args, to)?),
    };
    if let (Some(receive), false) = (&receive, send.is_empty()) {
        apart(args, 0, to, receive.count)?;
    }
    let len = equal.then(|| receive.as_ref().or(send.first()).map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveWork::Scatter { root, send, receive, equal: len }))
}

pub fn allgather(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    allgather_as(cx, args, blocks, 6, true)
}

pub fn allgatherv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    allgather_as(cx, args, blocks_v, 7, false)
}

fn allgather_as(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read: BlockReader,
    at: usize,
    equal: bool,
) -> PreparedMove {
    let comm = comm(cx, args, at)?;
    let send = match in_place(&comm, args, 0)? {
        true => None,
        false => Some(span(cx, args, 0)?),
    };
    if let Some(send) = &send {
        apart(args, 0, 3, send.count)?;
    }
    let receive = read(cx, args, 3, comm.peers().size())?;
    let len = equal.then(|| receive.first().map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveWork::Allgather { send, receive, equal: len }))
}

pub fn alltoall(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    alltoall_as(cx, args, blocks, [3, 6], true)
}

pub fn alltoallv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    alltoall_as(cx, args, blocks_v, [4, 8], false)
}

pub fn alltoallw(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedMove {
    alltoall_as(cx, args, blocks_w, [4, 8], false)
}

fn alltoall_as(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read: BlockReader,
    [to, at]: [usize; 2],
    equal: bool,
) -> PreparedMove {
    let comm = comm(cx, args, at)?;
    let number = comm.peers().size();
    let send = match in_place(&comm, args, 0)? {
        true => None,
        false => Some(read(cx, args, 0, number)?),
    };
    if let Some(send) = &send {
        apart(args, 0, to, send.iter().map(|span| span.count).max().unwrap_or(0))?;
    }
    let receive = read(cx, args, to, number)?;
    let len = equal.then(|| receive.first().map_or(0, MemorySpan::bytes));
    Ok((comm, CollectiveWork::Alltoall { send, receive, equal: len }))
}
