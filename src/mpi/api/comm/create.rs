//! Creates communicators from groups.

use super::construct::{CommPlan, ParentComm, clear_handle, exchange_plans, write_comm};
use crate::abi::HandleKind;
use crate::api::context::CallContext;
use crate::api::env::{handlers, info};
use crate::arguments::*;
use crate::constants as c;
use crate::context_ids::STRING_TAGGED;
use crate::error::{MpiError, Result, error};
use crate::exchange::{ExchangeGroup, mismatched_calls};
use crate::group::ProcessGroup;

/// `MPI_Comm_create`. The groups that the ranks pass must be identical or disjoint.
pub async fn create(cx: &mut CallContext<'_>, args: MPI_Comm_create) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let group = cx.rank().group(args.group)?;
    clear_handle(cx, args.newcomm)?;
    if !group.is_subset_of(&comm.group) {
        return error(c::MPI_ERR_GROUP, "the group is not a subset of the communicator's group");
    }
    let plan = CommPlan { group: group.members().to_vec(), ..CommPlan::with_new_context(cx) };
    let plans = exchange_plans(cx, &comm, Ok(plan)).await?;
    let leader = group.world_rank(0).and_then(|leader| comm.group.rank_of(leader));
    let Some(plan) = leader.and_then(|leader| plans.local.get(leader as usize)) else {
        return Ok(());
    };
    let (context, remote) = match &comm.remote {
        None => (plan.context, None),
        Some(remote) => {
            // All members of the remote group pass the same group, but other remote ranks may pass
            // an empty one.
            let group = plans.remote.iter().map(|plan| &plan.group).find(|group| !group.is_empty());
            let Some(group) = group.cloned().map(ProcessGroup::new) else { return Ok(()) };
            let first = group.world_rank(0).and_then(|first| remote.rank_of(first));
            let remote_plan = first.and_then(|first| plans.remote.get(first as usize));
            let remote_plan = remote_plan.ok_or_else(mismatched_calls)?;
            (plan.context.min(remote_plan.context), Some(group))
        }
    };
    let new_comm = ParentComm(comm).create_child(cx, context, group, remote);
    write_comm(cx, args.newcomm, new_comm)
}

/// `MPI_Comm_create_group`, which only the members of the group call.
pub async fn create_group(cx: &mut CallContext<'_>, args: MPI_Comm_create_group) -> Result<()> {
    let comm = super::construct::intracomm(cx, args.comm)?;
    let group = cx.rank().group(args.group)?;
    let tag = args.tag;
    clear_handle(cx, args.newcomm)?;
    if tag < 0 {
        return error(c::MPI_ERR_TAG, format!("invalid tag {tag}"));
    }
    if !group.is_subset_of(&comm.group) {
        return error(c::MPI_ERR_GROUP, "the group is not a subset of the communicator's group");
    }
    let Some(context) = agree_on_context(cx, &group, (comm.context, tag)).await? else {
        return Ok(());
    };
    let new_comm = ParentComm(comm).create_child(cx, context, group, None);
    write_comm(cx, args.newcomm, new_comm)
}

/// `MPI_Comm_create_from_group`. There is no parent communicator; the members find each other by a
/// string tag.
pub async fn create_from_group(
    cx: &mut CallContext<'_>,
    args: MPI_Comm_create_from_group,
) -> Result<()> {
    let group = cx.rank().group(args.group)?;
    let channel = hash_string_tag(cx, args.stringtag)?;
    let info = info::hints(cx, args.info)?;
    let errhandler = handlers::resolve(cx.rank(), args.errhandler, HandleKind::Comm)?;
    clear_handle(cx, args.newcomm)?;
    let Some(context) = agree_on_context(cx, &group, channel).await? else {
        return match group.size() {
            0 => Ok(()),
            _ => error(c::MPI_ERR_GROUP, "the calling rank is not in the group"),
        };
    };
    let parent = ParentComm(cx.rank().comm_self.clone());
    let session = group.session();
    let mut new_comm = parent.create_child(cx, context, group, None);
    if let Some(new_comm) = &mut new_comm {
        new_comm.session = session;
        let mut state = new_comm.state.lock();
        (state.info, state.errhandler) = (info, errhandler);
    }
    write_comm(cx, args.newcomm, new_comm)
}

/// Agrees on a context among the members of a group. Returns `None` on a rank that is not a member.
async fn agree_on_context(
    cx: &mut CallContext<'_>,
    group: &ProcessGroup,
    channel: (u64, i32),
) -> Result<Option<u64>> {
    let world_rank = cx.rank().endpoint.rank();
    let Some(rank) = group.rank_of(world_rank) else { return Ok(None) };
    let exchange_group = ExchangeGroup::with_tag(&cx.rank().endpoint, group.clone(), rank, channel);
    let plan = CommPlan::with_new_context(cx);
    let plans = cx.wait(exchange_group.allgather(Ok(plan.encode()))).await?;
    let leader = plans.first().ok_or_else(mismatched_calls)?;
    Ok(Some(CommPlan::decode(leader)?.context))
}

/// Hashes a string tag to the context and tag on which its users communicate.
pub fn hash_string_tag(cx: &mut CallContext<'_>, address: u32) -> Result<(u64, i32)> {
    let max = c::MPI_MAX_STRINGTAG_LEN.cast_unsigned() as usize;
    let Some(name) = cx.memory().read_string(non_null(address)?, max)? else {
        return Err(MpiError::arg(format!("the string tag is longer than {max} bytes")));
    };
    // FNV-1a. The context and the tag are different bits of the hash.
    let offset_basis = 0xcbf2_9ce4_8422_2325_u64;
    let hash = name
        .iter()
        .fold(offset_basis, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    let tag = i32::try_from(hash >> 33).unwrap_or(0);
    Ok(((hash & 0xffff_ffff) | STRING_TAGGED, tag))
}
