//! Parses the arguments of reductions and scans.

use std::sync::Arc;

use super::args::{
    apart, array, comm, counted, elements, in_place, intra, is_lenient, is_root, nothing, root,
};
use super::ops::combine;
use crate::mpi::coll::combine::Combiner;
use crate::mpi::coll::{CollectiveRoot, CollectiveWork};
use crate::mpi::comm::Communicator;
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::Result;

type PreparedReduction = Result<(Arc<Communicator>, CollectiveWork)>;

pub fn reduce(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedReduction {
    let comm = comm(cx, args, 6)?;
    let root = root(&comm, args, 5)?;
    if root == CollectiveRoot::Aside {
        return Ok((comm, nothing(cx)));
    }
    let (combine, datatype) = combine(cx, args.i32(4), args.i32(3))?;
    let count = args.int(2);
    let receive = match is_root(&comm, root) {
        true => Some(elements(cx, args.ptr(1), count, datatype.clone())?),
        false => None,
    };
    let in_place = receive.is_some() && root != CollectiveRoot::Me && in_place(&comm, args, 0)?;
    let send = match &receive {
        Some(receive) if in_place || root == CollectiveRoot::Me => receive.clone(),
        Some(receive) => {
            apart(args, 0, 1, receive.count)?;
            elements(cx, args.ptr(0), count, datatype)?
        }
        None => {
            // Some programs pass `MPI_IN_PLACE` on all ranks. A non-root rank then sends from its
            // receive buffer.
            let in_place = args.i32(0) == c::MPI_IN_PLACE && comm.remote.is_none();
            let at = usize::from(in_place && is_lenient(&comm));
            elements(cx, args.ptr(at), count, datatype)?
        }
    };
    Ok((comm, CollectiveWork::Reduce { root, send, receive, combine }))
}

/// Parses the send buffer, receive buffer and operation of a reduction in which every rank receives
/// a result.
fn both(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    comm: &Communicator,
    same: bool,
) -> Result<(MemorySpan, MemorySpan, Combiner)> {
    let (combine, datatype) = combine(cx, args.i32(4), args.i32(3))?;
    let receive = elements(cx, args.ptr(1), args.int(2), datatype.clone())?;
    if in_place(comm, args, 0)? {
        return Ok((receive.clone(), receive, combine));
    }
    if !same {
        apart(args, 0, 1, receive.count)?;
    }
    let send = elements(cx, args.ptr(0), args.int(2), datatype)?;
    Ok((send, receive, combine))
}

pub fn allreduce(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedReduction {
    let comm = comm(cx, args, 5)?;
    let (send, receive, combine) = both(cx, args, &comm, false)?;
    Ok((comm, CollectiveWork::Allreduce { send, receive, combine }))
}

pub fn scan(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedReduction {
    scan_as(cx, args, false)
}

pub fn exscan(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedReduction {
    scan_as(cx, args, true)
}

fn scan_as(cx: &mut CallContext<'_>, args: &CallArguments, exclusive: bool) -> PreparedReduction {
    let comm = intra(cx, args, 5)?;
    let (send, receive, combine) = match exclusive && comm.rank == 0 && !in_place(&comm, args, 0)? {
        // Rank 0 receives no result, so its receive buffer may be any address.
        true => {
            let (combine, datatype) = combine(cx, args.i32(4), args.i32(3))?;
            let send = elements(cx, args.ptr(0), args.int(2), datatype)?;
            if !is_lenient(&comm) {
                apart(args, 0, 1, send.count)?;
            }
            (send.clone(), send, combine)
        }
        false => both(cx, args, &comm, is_lenient(&comm))?,
    };
    Ok((comm, CollectiveWork::Scan { send, receive, combine, exclusive }))
}

pub fn reduce_scatter(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedReduction {
    let comm = comm(cx, args, 5)?;
    let counts = array(cx, args.ptr(2), comm.group.size(), args.large)?;
    let counts: Result<Vec<u64>> = counts.into_iter().map(counted).collect();
    pieces(cx, args, comm, counts?)
}

pub fn reduce_scatter_block(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedReduction {
    let comm = comm(cx, args, 5)?;
    let counts = vec![counted(args.int(2))?; comm.group.size() as usize];
    pieces(cx, args, comm, counts)
}

fn pieces(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    comm: Arc<Communicator>,
    counts: Vec<u64>,
) -> PreparedReduction {
    let (combine, datatype) = combine(cx, args.i32(4), args.i32(3))?;
    let own = counts.get(comm.rank as usize).copied().unwrap_or(0);
    let total = counts.iter().copied().fold(0, u64::saturating_add);
    let total = i64::try_from(total).unwrap_or(i64::MAX);
    let (send, receive) = match in_place(&comm, args, 0)? {
        true => {
            let all = elements(cx, args.ptr(1), total, datatype)?;
            (all.clone(), MemorySpan { count: own, ..all })
        }
        false => {
            if !is_lenient(&comm) {
                apart(args, 0, 1, own)?;
            }
            let send = elements(cx, args.ptr(0), total, datatype.clone())?;
            (send, elements(cx, args.ptr(1), own.cast_signed(), datatype)?)
        }
    };
    Ok((comm, CollectiveWork::ReduceScatter { send, receive, counts, combine }))
}
