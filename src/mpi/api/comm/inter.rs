//! Creates and merges intercommunicators.

use bytes::Bytes;

use super::create::named;
use super::hooks;
use super::make::{CommPlan, ParentComm, begin, give, intra, round};
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::error::{Result, error};
use crate::mpi::exchange::{
    ExchangeCircle, LeaderPair, ToldBytes, apart, class_of, joined, strange,
};
use crate::mpi::group::ProcessGroup;

/// `MPI_Intercomm_create`. The leaders of the two groups communicate over a peer communicator.
pub async fn create(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = intra(cx, args.i32(0))?;
    let leader = leader(&comm.group, args.int(1))?;
    begin(cx, args.ptr(5))?;
    let pair = match leader == comm.rank {
        false => Ok(None),
        true => leaders(cx, args).map(Some),
    };
    let circle = ExchangeCircle::of(&cx.rank().endpoint, &comm).led_by(leader);
    let (context, remote) = join(cx, circle, pair, &comm.group).await?;
    let group = comm.group.clone();
    let made = ParentComm(comm).child(cx, context, group, Some(remote));
    give(cx, args.ptr(5), made)
}

/// Parses the peer communicator, the remote leader and the tag, which are significant only at the
/// leader.
fn leaders(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<LeaderPair> {
    let (peers, tag) = (cx.rank().comm(args.i32(2))?, args.i32(4));
    let other = u32::try_from(args.i32(3)).ok().and_then(|rank| peers.peers().world_rank(rank));
    let Some(other) = other else {
        let why = format!("invalid remote leader {} in the peer communicator", args.i32(3));
        return error(c::MPI_ERR_RANK, why);
    };
    if tag < 0 {
        return error(c::MPI_ERR_TAG, format!("invalid tag {tag}"));
    }
    Ok(LeaderPair::chosen(&cx.rank().endpoint, (peers.context, tag), other))
}

/// `MPI_Intercomm_create_from_groups`. The leaders find each other by a string tag.
pub async fn create_from_groups(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let group = cx.rank().group(args.i32(0))?;
    let within = named(cx, args.ptr(4))?;
    let info = hooks::hints(cx, args.i32(5))?;
    let errhandler = hooks::errhandler(cx, args.i32(6))?;
    begin(cx, args.ptr(7))?;
    let Some(rank) = group.rank_of(cx.rank().endpoint.rank()) else {
        return error(c::MPI_ERR_GROUP, "the calling rank is not in the local group");
    };
    let leader = leader(&group, args.int(1))?;
    let pair = match leader == rank {
        false => Ok(None),
        true => remote_leader(cx, args)
            .map(|other| Some(LeaderPair::chosen(&cx.rank().endpoint, within, other))),
    };
    let circle =
        ExchangeCircle::chosen(&cx.rank().endpoint, group.clone(), rank, within).led_by(leader);
    let (context, remote) = join(cx, circle, pair, &group).await?;
    let parent = ParentComm(cx.rank().itself.clone());
    let session = group.session();
    let mut made = parent.child(cx, context, group, Some(remote));
    if let Some(made) = &mut made {
        made.session = session;
        let mut state = made.state.lock();
        (state.info, state.errhandler) = (info, errhandler);
    }
    give(cx, args.ptr(7), made)
}

fn remote_leader(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<u32> {
    let remote = cx.rank().group(args.i32(2))?;
    let other = leader(&remote, args.int(3))?;
    Ok(remote.world_rank(other).expect("the leader was checked to be in the group"))
}

fn leader(group: &ProcessGroup, rank: i64) -> Result<u32> {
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
async fn join(
    cx: &mut CallContext<'_>,
    circle: ExchangeCircle,
    pair: Result<Option<LeaderPair>>,
    local: &ProcessGroup,
) -> Result<(u64, ProcessGroup)> {
    let plan = CommPlan { group: local.members().to_vec(), ..CommPlan::draw(cx) };
    let told = match pair {
        Err(error) => {
            let told = Some(Err(class_of(&error)));
            let _ = cx.wait(circle.hear(told)).await;
            return Err(error);
        }
        Ok(None) => cx.wait(circle.hear(None)).await?,
        Ok(Some(pair)) => {
            let mine = plan.encode();
            let there = match pair.other == cx.rank().endpoint.rank() {
                // One rank cannot lead both groups.
                true => Err(c::MPI_ERR_COMM),
                false => cx.wait(pair.swap(&Ok(mine.clone()))).await,
            };
            let both = there.and_then(|there| checked(&mine, &there, local));
            cx.wait(circle.hear(Some(both))).await?
        }
    };
    let plans = apart(&told)?.iter().map(CommPlan::decode).collect::<Result<Vec<_>>>()?;
    match &plans[..] {
        [mine, there] => {
            Ok((mine.context.min(there.context), ProcessGroup::new(there.group.clone())))
        }
        _ => Err(strange()),
    }
}

/// Concatenates both plans, after checking that the groups are disjoint.
fn checked(mine: &Bytes, there: &Bytes, local: &ProcessGroup) -> ToldBytes {
    let plan = CommPlan::decode(there).map_err(|error| class_of(&error))?;
    match ProcessGroup::new(plan.group).apart(local) {
        true => Ok(joined(&[mine.clone(), there.clone()])),
        false => Err(c::MPI_ERR_COMM),
    }
}

/// `MPI_Intercomm_merge`. The group that sets `high` is ordered after the one that does not.
pub async fn merge(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    begin(cx, args.ptr(2))?;
    let Some(remote) = comm.remote.clone() else {
        return error(c::MPI_ERR_COMM, "only an intercommunicator can be merged");
    };
    let plan = CommPlan { numbers: (i32::from(args.i32(1) != 0), 0), ..CommPlan::draw(cx) };
    let plans = round(cx, &comm, Ok(plan)).await?;
    let (Some(here), Some(there)) = (plans.local.first(), plans.remote.first()) else {
        return Err(strange());
    };
    // If both groups pass the same `high`, the one whose first member has the lower world rank is
    // first.
    let order =
        |plan: &super::CommPlan, group: &ProcessGroup| (plan.numbers.0, group.world_rank(0));
    let group = match order(here, &comm.group) < order(there, &remote) {
        true => comm.group.union(&remote),
        false => remote.union(&comm.group),
    };
    let context = here.context.min(there.context);
    let made = ParentComm(comm).child(cx, context, group, None);
    give(cx, args.ptr(2), made)
}
