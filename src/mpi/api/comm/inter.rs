//! Creates and merges intercommunicators.

use bytes::Bytes;

use super::construct::{CommPlan, ParentComm, clear_handle, exchange_plans, intracomm, write_comm};
use super::create::hash_string_tag;
use crate::abi::HandleKind;
use crate::api::context::CallContext;
use crate::api::env::{handlers, info};
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};
use crate::exchange::{
    ExchangeGroup, ExchangePayload, LeaderPair, class_of, decode_list, encode_list,
    mismatched_calls,
};
use crate::group::ProcessGroup;

/// `MPI_Intercomm_create`. The leaders of the two groups communicate over a peer communicator.
pub async fn create(cx: &mut CallContext<'_>, args: MPI_Intercomm_create) -> Result<()> {
    let comm = intracomm(cx, args.local_comm)?;
    let leader = checked_leader(&comm.group, args.local_leader.into())?;
    clear_handle(cx, args.newintercomm)?;
    let pair = match leader == comm.rank {
        false => Ok(None),
        true => leader_pair(cx, args).map(Some),
    };
    let exchange_group = ExchangeGroup::for_comm(&cx.rank().endpoint, &comm).with_leader(leader);
    let (context, remote) = exchange_groups(cx, exchange_group, pair, &comm.group).await?;
    let group = comm.group.clone();
    let new_comm = ParentComm(comm).create_child(cx, context, group, Some(remote));
    write_comm(cx, args.newintercomm, new_comm)
}

/// Parses the peer communicator, the remote leader and the tag, which are significant only at the
/// leader.
fn leader_pair(cx: &mut CallContext<'_>, args: MPI_Intercomm_create) -> Result<LeaderPair> {
    let (peers, tag) = (cx.rank().comm(args.peer_comm)?, args.tag);
    let other =
        u32::try_from(args.remote_leader).ok().and_then(|rank| peers.peers().world_rank(rank));
    let Some(other) = other else {
        let reason =
            format!("invalid remote leader {} in the peer communicator", args.remote_leader);
        return error(c::MPI_ERR_RANK, reason);
    };
    if tag < 0 {
        return error(c::MPI_ERR_TAG, format!("invalid tag {tag}"));
    }
    Ok(LeaderPair::with_tag(&cx.rank().endpoint, (peers.context, tag), other))
}

/// `MPI_Intercomm_create_from_groups`. The leaders find each other by a string tag.
pub async fn create_from_groups(
    cx: &mut CallContext<'_>,
    args: MPI_Intercomm_create_from_groups,
) -> Result<()> {
    let group = cx.rank().group(args.local_group)?;
    let channel = hash_string_tag(cx, args.stringtag)?;
    let info = info::hints(cx, args.info)?;
    let errhandler = handlers::resolve(cx.rank(), args.errhandler, HandleKind::Comm)?;
    clear_handle(cx, args.newintercomm)?;
    let Some(rank) = group.rank_of(cx.rank().endpoint.rank()) else {
        return error(c::MPI_ERR_GROUP, "the calling rank is not in the local group");
    };
    let leader = checked_leader(&group, args.local_leader.into())?;
    let pair = match leader == rank {
        false => Ok(None),
        true => remote_leader(cx, args)
            .map(|other| Some(LeaderPair::with_tag(&cx.rank().endpoint, channel, other))),
    };
    let exchange_group = ExchangeGroup::with_tag(&cx.rank().endpoint, group.clone(), rank, channel)
        .with_leader(leader);
    let (context, remote) = exchange_groups(cx, exchange_group, pair, &group).await?;
    let parent = ParentComm(cx.rank().comm_self.clone());
    let session = group.session();
    let mut new_comm = parent.create_child(cx, context, group, Some(remote));
    if let Some(new_comm) = &mut new_comm {
        new_comm.session = session;
        let mut state = new_comm.state.lock();
        (state.info, state.errhandler) = (info, errhandler);
    }
    write_comm(cx, args.newintercomm, new_comm)
}

fn remote_leader(cx: &mut CallContext<'_>, args: MPI_Intercomm_create_from_groups) -> Result<u32> {
    let remote = cx.rank().group(args.remote_group)?;
    let other = checked_leader(&remote, args.remote_leader.into())?;
    Ok(remote.world_rank(other).expect("the leader was checked to be in the group"))
}

fn checked_leader(group: &ProcessGroup, rank: i64) -> Result<u32> {
    match u32::try_from(rank).ok().filter(|rank| *rank < group.size()) {
        Some(rank) => Ok(rank),
        None => {
            error(c::MPI_ERR_RANK, format!("invalid leader {rank} (group size {})", group.size()))
        }
    }
}

/// Returns the new context and the remote group. The leaders exchange their plans, and each
/// broadcasts both to its own group. A leader that fails broadcasts the error instead, so that its
/// group does not hang.
async fn exchange_groups(
    cx: &mut CallContext<'_>,
    exchange_group: ExchangeGroup,
    pair: Result<Option<LeaderPair>>,
    local: &ProcessGroup,
) -> Result<(u64, ProcessGroup)> {
    let plan = CommPlan { group: local.members().to_vec(), ..CommPlan::with_new_context(cx) };
    let broadcast = match pair {
        Err(error) => {
            let broadcast = Some(Err(class_of(&error)));
            let _ = cx.wait(exchange_group.broadcast(broadcast)).await;
            return Err(error);
        }
        Ok(None) => cx.wait(exchange_group.broadcast(None)).await?,
        Ok(Some(pair)) => {
            let local_plan = plan.encode();
            let remote_plan = match pair.peer == cx.rank().endpoint.rank() {
                // One rank cannot lead both groups.
                true => Err(c::MPI_ERR_COMM),
                false => cx.wait(pair.sendrecv(&Ok(local_plan.clone()))).await,
            };
            let both = remote_plan
                .and_then(|remote_plan| join_if_disjoint(&local_plan, &remote_plan, local));
            cx.wait(exchange_group.broadcast(Some(both))).await?
        }
    };
    let plans =
        decode_list(&broadcast)?.iter().map(CommPlan::decode).collect::<Result<Vec<_>>>()?;
    match &plans[..] {
        [ours, theirs] => {
            Ok((ours.context.min(theirs.context), ProcessGroup::new(theirs.group.clone())))
        }
        _ => Err(mismatched_calls()),
    }
}

/// Concatenates both plans, after checking that the groups are disjoint.
fn join_if_disjoint(
    local_plan: &Bytes,
    remote_plan: &Bytes,
    local: &ProcessGroup,
) -> ExchangePayload {
    let plan = CommPlan::decode(remote_plan).map_err(|error| class_of(&error))?;
    match ProcessGroup::new(plan.group).is_disjoint_from(local) {
        true => Ok(encode_list(&[local_plan.clone(), remote_plan.clone()])),
        false => Err(c::MPI_ERR_COMM),
    }
}

/// `MPI_Intercomm_merge`. The group that sets `high` is ordered after the one that does not.
pub async fn merge(cx: &mut CallContext<'_>, args: MPI_Intercomm_merge) -> Result<()> {
    let comm = cx.rank().comm(args.intercomm)?;
    clear_handle(cx, args.newintracomm)?;
    let Some(remote) = comm.remote.clone() else {
        return error(c::MPI_ERR_COMM, "only an intercommunicator can be merged");
    };
    let plan =
        CommPlan { numbers: (i32::from(args.high != 0), 0), ..CommPlan::with_new_context(cx) };
    let plans = exchange_plans(cx, &comm, Ok(plan)).await?;
    let (Some(local_plan), Some(remote_plan)) = (plans.local.first(), plans.remote.first()) else {
        return Err(mismatched_calls());
    };
    // If both groups pass the same `high`, the one whose first member has the lower world rank is
    // first.
    let order = |plan: &CommPlan, group: &ProcessGroup| (plan.numbers.0, group.world_rank(0));
    let group = match order(local_plan, &comm.group) < order(remote_plan, &remote) {
        true => comm.group.union(&remote),
        false => remote.union(&comm.group),
    };
    let context = local_plan.context.min(remote_plan.context);
    let new_comm = ParentComm(comm).create_child(cx, context, group, None);
    write_comm(cx, args.newintracomm, new_comm)
}
