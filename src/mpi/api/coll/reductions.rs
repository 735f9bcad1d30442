//! Parses the arguments of reductions and scans.

use std::sync::Arc;

use super::Prepared;
use super::args::{
    check_not_aliased, checked_span, intracomm, is_in_place, is_lenient, is_root, no_work,
    read_array, root_arg,
};
use super::ops::resolve_op;
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::coll::combine::Combiner;
use crate::coll::{CollectiveOperation, CollectiveRoot};
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::error::Result;

pub fn reduce(cx: &mut CallContext<'_>, args: MPI_Reduce) -> Prepared {
    let comm = cx.rank().comm(args.comm)?;
    let root = root_arg(&comm, args.root)?;
    if root == CollectiveRoot::NonParticipant {
        return Ok((comm, no_work(cx)));
    }
    let (combine, datatype) = resolve_op(cx, args.op, args.datatype)?;
    let count = args.count;
    let receive = match is_root(&comm, root) {
        true => Some(checked_span(cx, args.recvbuf, count, datatype.clone())?),
        false => None,
    };
    let in_place =
        receive.is_some() && root != CollectiveRoot::ThisRank && is_in_place(&comm, args.sendbuf)?;
    let send = match &receive {
        Some(receive) if in_place || root == CollectiveRoot::ThisRank => receive.clone(),
        Some(receive) => {
            check_not_aliased(args.sendbuf, args.recvbuf, receive.count)?;
            checked_span(cx, args.sendbuf, count, datatype)?
        }
        None => {
            // Some programs pass `MPI_IN_PLACE` on all ranks. A non-root rank then sends from its
            // receive buffer.
            let in_place = args.sendbuf.cast_signed() == c::MPI_IN_PLACE && comm.remote.is_none();
            let address = if in_place && is_lenient(&comm) { args.recvbuf } else { args.sendbuf };
            checked_span(cx, address, count, datatype)?
        }
    };
    Ok((comm, CollectiveOperation::Reduce { root, send, receive, combine }))
}

/// Parses the send buffer, receive buffer and operation of a reduction in which every rank receives
/// a result.
fn reduction_buffers(
    cx: &mut CallContext<'_>,
    args: MPI_Scan,
    comm: &Communicator,
    allow_aliasing: bool,
) -> Result<(MemorySpan, MemorySpan, Combiner)> {
    let (combine, datatype) = resolve_op(cx, args.op, args.datatype)?;
    let receive = checked_span(cx, args.recvbuf, args.count, datatype.clone())?;
    if is_in_place(comm, args.sendbuf)? {
        return Ok((receive.clone(), receive, combine));
    }
    if !allow_aliasing {
        check_not_aliased(args.sendbuf, args.recvbuf, receive.count)?;
    }
    let send = checked_span(cx, args.sendbuf, args.count, datatype)?;
    Ok((send, receive, combine))
}

pub fn allreduce(cx: &mut CallContext<'_>, args: MPI_Allreduce) -> Prepared {
    let comm = cx.rank().comm(args.comm)?;
    let (send, receive, combine) = reduction_buffers(cx, args, &comm, false)?;
    Ok((comm, CollectiveOperation::Allreduce { send, receive, combine }))
}

pub fn scan(cx: &mut CallContext<'_>, args: MPI_Scan) -> Prepared {
    prepare_scan(cx, args, false)
}

pub fn exscan(cx: &mut CallContext<'_>, args: MPI_Exscan) -> Prepared {
    prepare_scan(cx, args, true)
}

fn prepare_scan(cx: &mut CallContext<'_>, args: MPI_Scan, exclusive: bool) -> Prepared {
    let comm = intracomm(cx, args.comm)?;
    let has_no_result = exclusive && comm.rank == 0 && !is_in_place(&comm, args.sendbuf)?;
    let (send, receive, combine) = match has_no_result {
        // Rank 0 receives no result, so its receive buffer may be any address.
        true => {
            let (combine, datatype) = resolve_op(cx, args.op, args.datatype)?;
            let send = checked_span(cx, args.sendbuf, args.count, datatype)?;
            if !is_lenient(&comm) {
                check_not_aliased(args.sendbuf, args.recvbuf, send.count)?;
            }
            (send.clone(), send, combine)
        }
        false => reduction_buffers(cx, args, &comm, is_lenient(&comm))?,
    };
    Ok((comm, CollectiveOperation::Scan { send, receive, combine, exclusive }))
}

pub fn reduce_scatter(cx: &mut CallContext<'_>, args: MPI_Reduce_scatter) -> Prepared {
    let comm = cx.rank().comm(args.comm)?;
    let counts = read_array(cx, args.recvcounts, comm.group.size(), args.large)?;
    let counts = counts.into_iter().map(element_count).collect::<Result<_>>()?;
    prepare_reduce_scatter(cx, (args.sendbuf, args.recvbuf), (args.op, args.datatype), comm, counts)
}

pub fn reduce_scatter_block(cx: &mut CallContext<'_>, args: MPI_Reduce_scatter_block) -> Prepared {
    let comm = cx.rank().comm(args.comm)?;
    let counts = vec![element_count(args.recvcount)?; comm.group.size() as usize];
    prepare_reduce_scatter(cx, (args.sendbuf, args.recvbuf), (args.op, args.datatype), comm, counts)
}

fn prepare_reduce_scatter(
    cx: &mut CallContext<'_>,
    (sendbuf, recvbuf): (u32, u32),
    (op, datatype): (i32, i32),
    comm: Arc<Communicator>,
    counts: Vec<u64>,
) -> Prepared {
    let (combine, datatype) = resolve_op(cx, op, datatype)?;
    let own_count = counts.get(comm.rank as usize).copied().unwrap_or(0);
    let total = counts.iter().copied().fold(0, u64::saturating_add);
    let total = i64::try_from(total).unwrap_or(i64::MAX);
    let (send, receive) = match is_in_place(&comm, sendbuf)? {
        true => {
            let all = checked_span(cx, recvbuf, total, datatype)?;
            (all.clone(), MemorySpan { count: own_count, ..all })
        }
        false => {
            if !is_lenient(&comm) {
                check_not_aliased(sendbuf, recvbuf, own_count)?;
            }
            let send = checked_span(cx, sendbuf, total, datatype.clone())?;
            (send, checked_span(cx, recvbuf, own_count.cast_signed(), datatype)?)
        }
    };
    Ok((comm, CollectiveOperation::ReduceScatter { send, receive, counts, combine }))
}
