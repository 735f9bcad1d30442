//! Creates communicators from groups.

use super::hooks;
use super::make::{CommPlan, ParentComm, begin, give, round};
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::contexts::NAMED;
use crate::mpi::error::{MpiError, Result, error};
use crate::mpi::exchange::{ExchangeCircle, strange};
use crate::mpi::group::ProcessGroup;

/// `MPI_Comm_create`. The groups that the ranks pass must be identical or disjoint.
pub async fn create(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let group = cx.rank().group(args.i32(1))?;
    begin(cx, args.ptr(2))?;
    if !group.within(&comm.group) {
        return error(c::MPI_ERR_GROUP, "the group is not a subset of the communicator's group");
    }
    let plan = CommPlan { group: group.members().to_vec(), ..CommPlan::draw(cx) };
    let plans = round(cx, &comm, Ok(plan)).await?;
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
            let there = first.and_then(|first| plans.remote.get(first as usize));
            let there = there.ok_or_else(strange)?;
            (plan.context.min(there.context), Some(group))
        }
    };
    let made = ParentComm(comm).child(cx, context, group, remote);
    give(cx, args.ptr(2), made)
}

/// `MPI_Comm_create_group`, which only the members of the group call.
pub async fn create_group(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = super::make::intra(cx, args.i32(0))?;
    let group = cx.rank().group(args.i32(1))?;
    let tag = args.i32(2);
    begin(cx, args.ptr(3))?;
    if tag < 0 {
        return error(c::MPI_ERR_TAG, format!("invalid tag {tag}"));
    }
    if !group.within(&comm.group) {
        return error(c::MPI_ERR_GROUP, "the group is not a subset of the communicator's group");
    }
    let Some(context) = agree(cx, &group, (comm.context, tag)).await? else { return Ok(()) };
    let made = ParentComm(comm).child(cx, context, group, None);
    give(cx, args.ptr(3), made)
}

/// `MPI_Comm_create_from_group`. There is no parent communicator; the members find each other by a
/// string tag.
pub async fn create_from_group(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let group = cx.rank().group(args.i32(0))?;
    let within = named(cx, args.ptr(1))?;
    let info = hooks::hints(cx, args.i32(2))?;
    let errhandler = hooks::errhandler(cx, args.i32(3))?;
    begin(cx, args.ptr(4))?;
    let Some(context) = agree(cx, &group, within).await? else {
        return match group.size() {
            0 => Ok(()),
            _ => error(c::MPI_ERR_GROUP, "the calling rank is not in the group"),
        };
    };
    let parent = ParentComm(cx.rank().itself.clone());
    let session = group.session();
    let mut made = parent.child(cx, context, group, None);
    if let Some(made) = &mut made {
        made.session = session;
        let mut state = made.state.lock();
        (state.info, state.errhandler) = (info, errhandler);
    }
    give(cx, args.ptr(4), made)
}

/// Agrees on a context among the members of a group. Returns `None` on a rank that is not a member.
async fn agree(
    cx: &mut CallContext<'_>,
    group: &ProcessGroup,
    within: (u64, i32),
) -> Result<Option<u64>> {
    let world_rank = cx.rank().endpoint.rank();
    let Some(rank) = group.rank_of(world_rank) else { return Ok(None) };
    let circle = ExchangeCircle::chosen(&cx.rank().endpoint, group.clone(), rank, within);
    let plan = CommPlan::draw(cx);
    let plans = cx.wait(circle.all(Ok(plan.encode()))).await?;
    let leader = plans.first().ok_or_else(strange)?;
    Ok(Some(CommPlan::decode(leader)?.context))
}

/// Hashes a string tag to the context and tag on which its users communicate.
pub fn named(cx: &mut CallContext<'_>, at: u32) -> Result<(u64, i32)> {
    let most = c::MPI_MAX_STRINGTAG_LEN.cast_unsigned() as usize;
    let Some(name) = cx.memory().read_string(super::out(at)?, most)? else {
        return Err(MpiError::arg(format!("the string tag is longer than {most} bytes")));
    };
    // FNV-1a. The context and the tag are different bits of the hash.
    let start = 0xcbf2_9ce4_8422_2325_u64;
    let hash = name
        .iter()
        .fold(start, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    let tag = i32::try_from(hash >> 33).unwrap_or(0);
    Ok(((hash & 0xffff_ffff) | NAMED, tag))
}
