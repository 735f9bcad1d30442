//! User-level failure mitigation (ULFM), the MPI extension that lets a program continue after ranks
//! have failed. The program can query and acknowledge failures, revoke a communicator, run a
//! fault-tolerant agreement, and shrink a communicator to its surviving ranks.

use faasm_instance::RankEvent;

use crate::agree::{AgreedValue, agree};
use crate::api::comm::construct;
use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::api::p2p::RequestEntry;
use crate::arguments::*;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::{Result, error};
use crate::group::ProcessGroup;

pub const TABLE: HandlerTable = handlers! {
    MPIX_Comm_revoke => Now(revoke),
    MPIX_Comm_is_revoked => Now(is_revoked),
    MPIX_Comm_get_failed => Now(get_failed),
    MPIX_Comm_ack_failed => Now(ack_failed),
    MPIX_Comm_agree => Wait(agree_flags),
    MPIX_Comm_iagree => Now(iagree),
    MPIX_Comm_shrink => Wait(shrink),
};

/// Reports that the program recovers from rank failures, so that they do not count as failures of
/// the job.
fn report_recovery(cx: &mut CallContext<'_>) {
    cx.state().host.on_rank_event(RankEvent::HandledFailure);
}

/// Makes all further operations on the communicator fail on all ranks, except for those in this
/// file.
fn revoke(cx: &mut CallContext<'_>, args: MPIX_Comm_revoke) -> Result<()> {
    report_recovery(cx);
    let comm = cx.rank().comm(args.comm)?;
    match cx.rank().endpoint.revoke(comm.context) {
        true => Ok(()),
        false => error(c::MPI_ERR_NO_MEM, "too many communicators have been revoked"),
    }
}

fn is_revoked(cx: &mut CallContext<'_>, args: MPIX_Comm_is_revoked) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let revoked = cx.rank().endpoint.is_revoked(comm.context);
    cx.memory().write_i32(args.flag, i32::from(revoked))
}

/// Returns the failed members of a communicator as world ranks, in ascending order.
fn failed_members(cx: &mut CallContext<'_>, comm: &Communicator) -> Vec<u32> {
    let failed = cx.rank().endpoint.failed_ranks();
    let remote = comm.remote.as_ref();
    let member = |rank: &u32| {
        comm.group.rank_of(*rank).is_some() || remote.is_some_and(|g| g.rank_of(*rank).is_some())
    };
    failed.into_iter().filter(member).collect()
}

fn get_failed(cx: &mut CallContext<'_>, args: MPIX_Comm_get_failed) -> Result<()> {
    report_recovery(cx);
    let comm = cx.rank().comm(args.comm)?;
    let failed = failed_members(cx, &comm);
    let handle = match failed.is_empty() {
        true => c::MPI_GROUP_EMPTY,
        false => match cx.rank().groups.insert(ProcessGroup::new(failed)) {
            Some(handle) => handle,
            None => return error(c::MPI_ERR_NO_MEM, "too many groups"),
        },
    };
    cx.memory().write_i32(args.failedgrp, handle)
}

/// Acknowledged failures no longer interrupt a receive from `MPI_ANY_SOURCE`.
fn ack_failed(cx: &mut CallContext<'_>, args: MPIX_Comm_ack_failed) -> Result<()> {
    report_recovery(cx);
    let comm = cx.rank().comm(args.comm)?;
    let Ok(count) = usize::try_from(args.num_to_ack) else {
        return error(c::MPI_ERR_ARG, "the number of failures to acknowledge is negative");
    };
    let failed = failed_members(cx, &comm);
    if count >= failed.len() {
        cx.rank().endpoint.acknowledge_failures(comm.context);
    }
    let acknowledged = cx.rank().env.acknowledged.entry(comm.context).or_default();
    if count > acknowledged.len() {
        *acknowledged = failed.into_iter().take(count).collect();
    }
    let count = i32::try_from(acknowledged.len()).unwrap_or(i32::MAX);
    cx.memory().write_i32(args.num_acked, count)
}

fn agreement_contribution(cx: &mut CallContext<'_>, comm: &Communicator, flag: i32) -> AgreedValue {
    report_recovery(cx);
    let failed = failed_members(cx, comm);
    let rank = cx.rank();
    let context = rank.comm.allocate_context(rank.endpoint.rank());
    AgreedValue { flag, context, failed }
}

fn has_unacknowledged(cx: &mut CallContext<'_>, comm: &Communicator, failed: &[u32]) -> bool {
    let acknowledged = cx.rank().env.acknowledged.get(&comm.context);
    failed.iter().any(|rank| !acknowledged.is_some_and(|acknowledged| acknowledged.contains(rank)))
}

/// Writes the agreed flag even if the call then reports an unacknowledged failure.
async fn agree_flags(cx: &mut CallContext<'_>, args: MPIX_Comm_agree) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let flag = cx.memory().read_i32(args.flag)?;
    let (endpoint, contribution) =
        (cx.rank().endpoint.clone(), agreement_contribution(cx, &comm, flag));
    let value = cx.wait(agree(endpoint, comm.clone(), contribution)).await?;
    cx.memory().write_i32(args.flag, value.flag)?;
    match has_unacknowledged(cx, &comm, &value.failed) {
        true => {
            error(c::MPIX_ERR_PROC_FAILED, "a rank has failed, and its failure is not acknowledged")
        }
        false => Ok(()),
    }
}

fn iagree(cx: &mut CallContext<'_>, args: MPIX_Comm_iagree) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let flag_address = args.flag;
    let flag = cx.memory().read_i32(flag_address)?;
    let (endpoint, contribution) =
        (cx.rank().endpoint.clone(), agreement_contribution(cx, &comm, flag));
    let memory = cx.memory().clone();
    let acknowledged = cx.rank().env.acknowledged.get(&comm.context).cloned().unwrap_or_default();
    let request = RankRequest::pending();
    let (done, parent) = (request.clone(), comm.clone());
    cx.rank().endpoint.spawn(async move {
        let error = match agree(endpoint, comm, contribution).await {
            Ok(value) => match memory.write_i32(flag_address, value.flag) {
                Err(error) => error.class().unwrap_or(c::MPI_ERR_BUFFER),
                Ok(()) if value.failed.iter().all(|rank| acknowledged.contains(rank)) => {
                    c::MPI_SUCCESS
                }
                Ok(()) => c::MPIX_ERR_PROC_FAILED,
            },
            Err(error) => error.class().unwrap_or(c::MPI_ERR_OTHER),
        };
        done.complete(RequestStatus { error, ..RequestStatus::EMPTY }, None);
    });
    let handle = cx.rank().p2p.insert_on(&parent, RequestEntry::Once(request))?;
    cx.memory().write_i32(args.request, handle)
}

/// Creates a communicator of the surviving ranks, in the same order.
async fn shrink(cx: &mut CallContext<'_>, args: MPIX_Comm_shrink) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let (endpoint, contribution) =
        (cx.rank().endpoint.clone(), agreement_contribution(cx, &comm, 0));
    let value = cx.wait(agree(endpoint, comm.clone(), contribution)).await?;
    let survivors = comm.group.members().iter().filter(|rank| !value.failed.contains(rank));
    let group = ProcessGroup::new(survivors.copied().collect());
    match construct::ParentComm(comm).create_child(cx, value.context, group, None) {
        Some(shrunk) => construct::write_comm(cx, args.newcomm, Some(shrunk)),
        None => error(c::MPIX_ERR_PROC_FAILED, "the other ranks consider this rank to have failed"),
    }
}
