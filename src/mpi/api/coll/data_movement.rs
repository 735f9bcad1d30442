//! Parses the arguments of barrier, broadcast, gather, scatter and all-to-all collectives.

use super::Prepared;
use super::args::BlockArguments::{self, Mixed, Uniform, Varying};
use super::args::{check_not_aliased, is_in_place, is_root, no_work, root_arg, span_arg};
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::coll::{CollectiveOperation, CollectiveRoot};

pub fn barrier(cx: &mut CallContext<'_>, args: MPI_Barrier) -> Prepared {
    Ok((cx.rank().comm(args.comm)?, CollectiveOperation::Barrier))
}

pub fn bcast(cx: &mut CallContext<'_>, args: MPI_Bcast) -> Prepared {
    let comm = cx.rank().comm(args.comm)?;
    let root = root_arg(&comm, args.root)?;
    let operation = match root {
        CollectiveRoot::NonParticipant => no_work(cx),
        _ => CollectiveOperation::Bcast { root, buffer: span_arg(cx, args.typed_buffer())? },
    };
    Ok((comm, operation))
}

pub fn gather(cx: &mut CallContext<'_>, args: MPI_Gather) -> Prepared {
    prepare_gather(cx, args.typed_sendbuf(), Uniform(args.typed_recvbuf()), args.root, args.comm)
}

pub fn gatherv(cx: &mut CallContext<'_>, args: MPI_Gatherv) -> Prepared {
    prepare_gather(cx, args.typed_sendbuf(), Varying(args.typed_recvbuf()), args.root, args.comm)
}

fn prepare_gather(
    cx: &mut CallContext<'_>,
    sendbuf: BufferArguments,
    recvbuf: BlockArguments,
    root: i32,
    comm: i32,
) -> Prepared {
    let comm = cx.rank().comm(comm)?;
    let root = root_arg(&comm, root)?;
    if root == CollectiveRoot::NonParticipant {
        return Ok((comm, no_work(cx)));
    }
    let receive = match is_root(&comm, root) {
        true => recvbuf.parse(cx, comm.peers().size())?,
        false => Vec::new(),
    };
    let in_place = is_root(&comm, root) && is_in_place(&comm, sendbuf.address)?;
    let sends = root != CollectiveRoot::ThisRank && !in_place;
    let send = sends.then(|| span_arg(cx, sendbuf)).transpose()?;
    if let (Some(send), false) = (&send, receive.is_empty()) {
        check_not_aliased(sendbuf.address, recvbuf.address(), send.count)?;
    }
    let uniform_len = recvbuf.uniform_len(send.as_ref().or(receive.first()));
    Ok((comm, CollectiveOperation::Gather { root, send, receive, uniform_len }))
}

pub fn scatter(cx: &mut CallContext<'_>, args: MPI_Scatter) -> Prepared {
    prepare_scatter(cx, Uniform(args.typed_sendbuf()), args.typed_recvbuf(), args.root, args.comm)
}

pub fn scatterv(cx: &mut CallContext<'_>, args: MPI_Scatterv) -> Prepared {
    prepare_scatter(cx, Varying(args.typed_sendbuf()), args.typed_recvbuf(), args.root, args.comm)
}

fn prepare_scatter(
    cx: &mut CallContext<'_>,
    sendbuf: BlockArguments,
    recvbuf: BufferArguments,
    root: i32,
    comm: i32,
) -> Prepared {
    let comm = cx.rank().comm(comm)?;
    let root = root_arg(&comm, root)?;
    if root == CollectiveRoot::NonParticipant {
        return Ok((comm, no_work(cx)));
    }
    let send = match is_root(&comm, root) {
        true => sendbuf.parse(cx, comm.peers().size())?,
        false => Vec::new(),
    };
    let in_place = is_root(&comm, root) && is_in_place(&comm, recvbuf.address)?;
    let receives = root != CollectiveRoot::ThisRank && !in_place;
    let receive = receives.then(|| span_arg(cx, recvbuf)).transpose()?;
    if let (Some(receive), false) = (&receive, send.is_empty()) {
        check_not_aliased(sendbuf.address(), recvbuf.address, receive.count)?;
    }
    let uniform_len = sendbuf.uniform_len(receive.as_ref().or(send.first()));
    Ok((comm, CollectiveOperation::Scatter { root, send, receive, uniform_len }))
}

pub fn allgather(cx: &mut CallContext<'_>, args: MPI_Allgather) -> Prepared {
    prepare_allgather(cx, args.typed_sendbuf(), Uniform(args.typed_recvbuf()), args.comm)
}

pub fn allgatherv(cx: &mut CallContext<'_>, args: MPI_Allgatherv) -> Prepared {
    prepare_allgather(cx, args.typed_sendbuf(), Varying(args.typed_recvbuf()), args.comm)
}

fn prepare_allgather(
    cx: &mut CallContext<'_>,
    sendbuf: BufferArguments,
    recvbuf: BlockArguments,
    comm: i32,
) -> Prepared {
    let comm = cx.rank().comm(comm)?;
    let send =
        if is_in_place(&comm, sendbuf.address)? { None } else { Some(span_arg(cx, sendbuf)?) };
    if let Some(send) = &send {
        check_not_aliased(sendbuf.address, recvbuf.address(), send.count)?;
    }
    let receive = recvbuf.parse(cx, comm.peers().size())?;
    let uniform_len = recvbuf.uniform_len(receive.first());
    Ok((comm, CollectiveOperation::Allgather { send, receive, uniform_len }))
}

pub fn alltoall(cx: &mut CallContext<'_>, args: MPI_Alltoall) -> Prepared {
    prepare_alltoall(cx, Uniform(args.typed_sendbuf()), Uniform(args.typed_recvbuf()), args.comm)
}

pub fn alltoallv(cx: &mut CallContext<'_>, args: MPI_Alltoallv) -> Prepared {
    prepare_alltoall(cx, Varying(args.typed_sendbuf()), Varying(args.typed_recvbuf()), args.comm)
}

pub fn alltoallw(cx: &mut CallContext<'_>, args: MPI_Alltoallw) -> Prepared {
    prepare_alltoall(cx, Mixed(args.typed_sendbuf()), Mixed(args.typed_recvbuf()), args.comm)
}

fn prepare_alltoall(
    cx: &mut CallContext<'_>,
    sendbuf: BlockArguments,
    recvbuf: BlockArguments,
    comm: i32,
) -> Prepared {
    let comm = cx.rank().comm(comm)?;
    let peer_count = comm.peers().size();
    let send = match is_in_place(&comm, sendbuf.address())? {
        true => None,
        false => Some(sendbuf.parse(cx, peer_count)?),
    };
    if let Some(send) = &send {
        let max_count = send.iter().map(|span| span.count).max().unwrap_or(0);
        check_not_aliased(sendbuf.address(), recvbuf.address(), max_count)?;
    }
    let receive = recvbuf.parse(cx, peer_count)?;
    let uniform_len = recvbuf.uniform_len(receive.first());
    Ok((comm, CollectiveOperation::Alltoall { send, receive, uniform_len }))
}
