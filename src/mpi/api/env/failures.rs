//! User-level failure mitigation (ULFM), the MPI extension that lets a program continue after ranks
//! have failed. The program can query and acknowledge failures, revoke a communicator, run a
//! fault-tolerant agreement, and shrink a communicator to its surviving ranks.

use crate::instance::RankNews;
use crate::mpi::agree::{AgreedValue, agree};
use crate::mpi::api::comm::make;
use crate::mpi::api::p2p::RequestEntry;
use crate::mpi::comm::Communicator;
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::dispatch::{HandlerTable, MpiHandler, waits};
use crate::mpi::engine::{RankRequest, RequestStatus};
use crate::mpi::error::{Result, error};
use crate::mpi::group::ProcessGroup;

pub const TABLE: HandlerTable = &[
    ("MPIX_Comm_revoke", MpiHandler::Now(revoke)),
    ("MPIX_Comm_is_revoked", MpiHandler::Now(is_revoked)),
    ("MPIX_Comm_get_failed", MpiHandler::Now(get_failed)),
    ("MPIX_Comm_ack_failed", MpiHandler::Now(ack_failed)),
    ("MPIX_Comm_agree", waits!(agree_flags)),
    ("MPIX_Comm_iagree", MpiHandler::Now(iagree)),
    ("MPIX_Comm_shrink", waits!(shrink)),
];

/// Reports that the program recovers from rank failures, so that they do not count as failures of
/// the job.
fn deals(cx: &mut CallContext<'_>) {
    cx.state().host.rank_news(RankNews::Deals);
}

/// Makes all further operations on the communicator fail on all ranks, except for those in this
/// file.
fn revoke(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    deals(cx);
    let comm = cx.rank().comm(args.i32(0))?;
    match cx.rank().endpoint.revoke(comm.context) {
        true => Ok(()),
        false => error(c::MPI_ERR_NO_MEM, "too many communicators have been revoked"),
    }
}

fn is_revoked(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let revoked = cx.rank().endpoint.is_revoked(comm.context);
    cx.memory().write_i32(args.ptr(1), i32::from(revoked))
}

/// Returns the failed members of a communicator as world ranks, in the order in which this rank
/// learned of them.
fn failed_of(cx: &mut CallContext<'_>, comm: &Communicator) -> Vec<u32> {
    let failed = cx.rank().endpoint.failed();
    let remote = comm.remote.as_ref();
    let member = |rank: &u32| {
        comm.group.rank_of(*rank).is_some() || remote.is_some_and(|g| g.rank_of(*rank).is_some())
    };
    failed.into_iter().filter(member).collect()
}

fn get_failed(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    deals(cx);
    let comm = cx.rank().comm(args.i32(0))?;
    let failed = failed_of(cx, &comm);
    let handle = match failed.is_empty() {
        true => c::MPI_GROUP_EMPTY,
        false => match cx.rank().groups.insert(ProcessGroup::new(failed)) {
            Some(handle) => handle,
            None => return error(c::MPI_ERR_NO_MEM, "too many groups"),
        },
    };
    cx.memory().write_i32(args.ptr(1), handle)
}

/// Acknowledged failures no longer interrupt a receive from `MPI_ANY_SOURCE`.
fn ack_failed(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    deals(cx);
    let comm = cx.rank().comm(args.i32(0))?;
    let Ok(count) = usize::try_from(args.int(1)) else {
        return error(c::MPI_ERR_ARG, "the number of failures to acknowledge is negative");
    };
    let failed = failed_of(cx, &comm);
    if count >= failed.len() {
        cx.rank().endpoint.acknowledge(comm.context);
    }
    let known = cx.rank().env.acknowledged.entry(comm.context).or_default();
    if count > known.len() {
        *known = failed.into_iter().take(count).collect();
    }
    let known = known.clone();
    let count = i32::try_from(known.len()).unwrap_or(i32::MAX);
    cx.memory().write_i32(args.ptr(2), count)
}

fn mine(cx: &mut CallContext<'_>, comm: &Communicator, flag: i32) -> AgreedValue {
    deals(cx);
    let failed = failed_of(cx, comm);
    let rank = cx.rank();
    let context = rank.comm.draw(rank.endpoint.rank());
    AgreedValue { flag, context, failed }
}

fn is_news(cx: &mut CallContext<'_>, comm: &Communicator, failed: &[u32]) -> bool {
    let known = cx.rank().env.acknowledged.get(&comm.context);
    failed.iter().any(|rank| !known.is_some_and(|known| known.contains(rank)))
}

/// Writes the agreed flag even if the call then reports an unacknowledged failure.
async fn agree_flags(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let flag = cx.memory().read_i32(args.ptr(1))?;
    let (endpoint, mine) = (cx.rank().endpoint.clone(), mine(cx, &comm, flag));
    let value = cx.wait(agree(endpoint, comm.clone(), mine)).await?;
    cx.memory().write_i32(args.ptr(1), value.flag)?;
    match is_news(cx, &comm, &value.failed) {
        true => {
            error(c::MPIX_ERR_PROC_FAILED, "a rank has failed, and its failure is not acknowledged")
        }
        false => Ok(()),
    }
}

fn iagree(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let at = args.ptr(1);
    let flag = cx.memory().read_i32(at)?;
    let (endpoint, mine) = (cx.rank().endpoint.clone(), mine(cx, &comm, flag));
    let memory = cx.memory().clone();
    let known = cx.rank().env.acknowledged.get(&comm.context).cloned().unwrap_or_default();
    let request = RankRequest::pending();
    let (done, about) = (request.clone(), comm.clone());
    cx.rank().endpoint.spawn(async move {
        let error = match agree(endpoint, comm, mine).await {
            Ok(value) => match memory.write_i32(at, value.flag) {
                Err(error) => error.class().unwrap_or(c::MPI_ERR_BUFFER),
                Ok(()) if value.failed.iter().all(|rank| known.contains(rank)) => c::MPI_SUCCESS,
                Ok(()) => c::MPIX_ERR_PROC_FAILED,
            },
            Err(error) => error.class().unwrap_or(c::MPI_ERR_OTHER),
        };
        done.complete(RequestStatus { error, ..RequestStatus::EMPTY }, None);
    });
    let handle = cx.rank().p2p.insert_on(&about, RequestEntry::Once(request))?;
    cx.memory().write_i32(args.ptr(2), handle)
}

/// Creates a communicator of the surviving ranks, in the same order.
async fn shrink(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let (endpoint, mine) = (cx.rank().endpoint.clone(), mine(cx, &comm, 0));
    let value = cx.wait(agree(endpoint, comm.clone(), mine)).await?;
    let left = comm.group.members().iter().filter(|rank| !value.failed.contains(rank));
    let group = ProcessGroup::new(left.copied().collect());
    let me = cx.rank().endpoint.rank();
    let Some(rank) = group.rank_of(me) else {
        return error(c::MPIX_ERR_PROC_FAILED, "the other ranks consider this rank to have failed");
    };
    let mut shrunk = Communicator::new(value.context, group, rank, None);
    shrunk.session = comm.session;
    shrunk.state.lock().errhandler = comm.state.lock().errhandler;
    make::give(cx, args.ptr(1), Some(shrunk))
}
