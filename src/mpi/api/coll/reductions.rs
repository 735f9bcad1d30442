//! Parses the arguments of reductions and scans.

use std::sync::Arc;

use super::Prepared;
use super::args::{
    check_not_aliased, checked_count, checked_span, intracomm, is_in_place, is_lenient, is_root,
    no_work, read_array, root_arg,
};
use super::ops::resolve_op;
use crate::coll::combine::Combiner;
use crate::coll::{CollectiveOperation, CollectiveRoot};
use crate::comm::Communicator;
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::engine::MemorySpan;
use crate::error::Result;

pub fn reduce(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    let comm = cx.rank().comm(args.i32(6))?;
    let root = root_arg(&comm, args, 5)?;
    if root == CollectiveRoot::NonParticipant {
        return Ok((comm, no_work(cx)));
    }
    let (combine, datatype) = resolve_op(cx, args.i32(4), args.i32(3))?;
    let count = args.int(2);
    let receive = match is_root(&comm, root) {
        true => Some(checked_span(cx, args.ptr(1), count, datatype.clone())?),
        false => None,
    };
    let in_place =
        receive.is_some() && root != CollectiveRoot::ThisRank && is_in_place(&comm, args, 0)?;
    let send = match &receive {
        Some(receive) if in_place || root == CollectiveRoot::ThisRank => receive.clone(),
        Some(receive) => {
            check_not_aliased(args, 1, receive.count)?;
            checked_span(cx, args.ptr(0), count, datatype)?
        }
        None => {
            // Some programs pass `MPI_IN_PLACE` on all ranks. A non-root rank then sends from its
            // receive buffer.
            let in_place = args.i32(0) == c::MPI_IN_PLACE && comm.remote.is_none();
            let index = usize::from(in_place && is_lenient(&comm));
            checked_span(cx, args.ptr(index), count, datatype)?
        }
    };
    Ok((comm, CollectiveOperation::Reduce { root, send, receive, combine }))
}

/// Parses the send buffer, receive buffer and operation of a reduction in which every rank receives
/// a result.
fn reduction_buffers(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    comm: &Communicator,
    allow_aliasing: bool,
) -> Result<(MemorySpan, MemorySpan, Combiner)> {
    let (combine, datatype) = resolve_op(cx, args.i32(4), args.i32(3))?;
    let receive = checked_span(cx, args.ptr(1), args.int(2), datatype.clone())?;
    if is_in_place(comm, args, 0)? {
        return Ok((receive.clone(), receive, combine));
    }
    if !allow_aliasing {
        check_not_aliased(args, 1, receive.count)?;
    }
    let send = checked_span(cx, args.ptr(0), args.int(2), datatype)?;
    Ok((send, receive, combine))
}

pub fn allreduce(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    let comm = cx.rank().comm(args.i32(5))?;
    let (send, receive, combine) = reduction_buffers(cx, args, &comm, false)?;
    Ok((comm, CollectiveOperation::Allreduce { send, receive, combine }))
}

pub fn scan(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_scan(cx, args, false)
}

pub fn exscan(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    prepare_scan(cx, args, true)
}

fn prepare_scan(cx: &mut CallContext<'_>, args: &CallArguments, exclusive: bool) -> Prepared {
    let comm = intracomm(cx, args.i32(5))?;
    let has_no_result = exclusive && comm.rank == 0 && !is_in_place(&comm, args, 0)?;
    let (send, receive, combine) = match has_no_result {
        // Rank 0 receives no result, so its receive buffer may be any address.
        true => {
            let (combine, datatype) = resolve_op(cx, args.i32(4), args.i32(3))?;
            let send = checked_span(cx, args.ptr(0), args.int(2), datatype)?;
            if !is_lenient(&comm) {
                check_not_aliased(args, 1, send.count)?;
            }
            (send.clone(), send, combine)
        }
        false => reduction_buffers(cx, args, &comm, is_lenient(&comm))?,
    };
    Ok((comm, CollectiveOperation::Scan { send, receive, combine, exclusive }))
}

pub fn reduce_scatter(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    let comm = cx.rank().comm(args.i32(5))?;
    let counts = read_array(cx, args.ptr(2), comm.group.size(), args.large)?;
    let counts: Result<Vec<u64>> = counts.into_iter().map(checked_count).collect();
    prepare_reduce_scatter(cx, args, comm, counts?)
}

pub fn reduce_scatter_block(cx: &mut CallContext<'_>, args: &CallArguments) -> Prepared {
    let comm = cx.rank().comm(args.i32(5))?;
    let counts = vec![checked_count(args.int(2))?; comm.group.size() as usize];
    prepare_reduce_scatter(cx, args, comm, counts)
}

fn prepare_reduce_scatter(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    comm: Arc<Communicator>,
    counts: Vec<u64>,
) -> Prepared {
    let (combine, datatype) = resolve_op(cx, args.i32(4), args.i32(3))?;
    let own_count = counts.get(comm.rank as usize).copied().unwrap_or(0);
    let total = counts.iter().copied().fold(0, u64::saturating_add);
    let total = i64::try_from(total).unwrap_or(i64::MAX);
    let (send, receive) = match is_in_place(&comm, args, 0)? {
        true => {
            let all = checked_span(cx, args.ptr(1), total, datatype)?;
            (all.clone(), MemorySpan { count: own_count, ..all })
        }
        false => {
            if !is_lenient(&comm) {
                check_not_aliased(args, 1, own_count)?;
            }
            let send = checked_span(cx, args.ptr(0), total, datatype.clone())?;
            (send, checked_span(cx, args.ptr(1), own_count.cast_signed(), datatype)?)
        }
    };
    Ok((comm, CollectiveOperation::ReduceScatter { send, receive, counts, combine }))
}
