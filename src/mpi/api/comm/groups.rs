//! Group accessors, constructors and destructors.

use super::too_many_handles;
use crate::api::context::CallContext;
use crate::api::env::session;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};
use crate::group::{GroupComparison, ProcessGroup};

/// The number of ranks translated at a time, which bounds the host memory used.
const TRANSLATE_BATCH: usize = 1 << 16;

/// Registers a group and returns its handle. All empty groups have the handle `MPI_GROUP_EMPTY`.
pub fn insert(cx: &mut CallContext<'_>, group: ProcessGroup) -> Result<i32> {
    if group.size() == 0 {
        return Ok(c::MPI_GROUP_EMPTY);
    }
    cx.rank().groups.insert(group).ok_or_else(too_many_handles)
}

fn write_group(cx: &mut CallContext<'_>, address: u32, group: ProcessGroup) -> Result<()> {
    let address = non_null(address)?;
    let handle = insert(cx, group)?;
    cx.memory().write_i32(address, handle)
}

pub fn size(cx: &mut CallContext<'_>, args: MPI_Group_size) -> Result<()> {
    let size = cx.rank().group(args.group)?.size();
    cx.memory().write_i32(non_null(args.size)?, size.cast_signed())
}

pub fn rank(cx: &mut CallContext<'_>, args: MPI_Group_rank) -> Result<()> {
    let world_rank = cx.rank().endpoint.rank();
    let rank = cx.rank().group(args.group)?.rank_of(world_rank);
    let rank = rank.map_or(c::MPI_UNDEFINED, u32::cast_signed);
    cx.memory().write_i32(non_null(args.rank)?, rank)
}

pub fn translate_ranks(cx: &mut CallContext<'_>, args: MPI_Group_translate_ranks) -> Result<()> {
    let (from, to) = (cx.rank().group(args.group1)?, cx.rank().group(args.group2)?);
    let count = checked_count(args.n.into(), usize::MAX, c::MPI_ERR_ARG, "ranks")?;
    if count == 0 {
        return Ok(());
    }
    let (ranks, results) = (non_null(args.ranks1)?, non_null(args.ranks2)?);
    let translated = |rank: i64| {
        if rank == i64::from(c::MPI_PROC_NULL) {
            return Ok(rank);
        }
        match u32::try_from(rank).ok().and_then(|rank| from.world_rank(rank)) {
            Some(member) => Ok(to.rank_of(member).map_or(c::MPI_UNDEFINED.into(), i64::from)),
            None => error(c::MPI_ERR_RANK, format!("invalid rank {rank} in the first group")),
        }
    };
    for start in (0..count).step_by(TRANSLATE_BATCH) {
        let offset = u32::try_from(start * 4).unwrap_or(u32::MAX);
        let at = |base: u32| base.saturating_add(offset);
        let batch = cx.memory().read_array(at(ranks), TRANSLATE_BATCH.min(count - start), false)?;
        let batch = batch.into_iter().map(translated).collect::<Result<Vec<_>>>()?;
        cx.memory().write_array(at(results), &batch, false)?;
    }
    Ok(())
}

pub fn compare(cx: &mut CallContext<'_>, args: MPI_Group_compare) -> Result<()> {
    let (one, other) = (cx.rank().group(args.group1)?, cx.rank().group(args.group2)?);
    let result = match one.compare(&other) {
        GroupComparison::Identical => c::MPI_IDENT,
        GroupComparison::Similar => c::MPI_SIMILAR,
        GroupComparison::Unequal => c::MPI_UNEQUAL,
    };
    cx.memory().write_i32(non_null(args.result)?, result)
}

pub fn combine(
    cx: &mut CallContext<'_>,
    args: MPI_Group_union,
    set_operation: fn(&ProcessGroup, &ProcessGroup) -> ProcessGroup,
) -> Result<()> {
    let (one, other) = (cx.rank().group(args.group1)?, cx.rank().group(args.group2)?);
    write_group(cx, args.newgroup, set_operation(&one, &other))
}

/// Parses a group and an array of ranks or ranges, of `width` integers each. The ranks must be
/// distinct, so the group's size bounds the length of the array.
fn parse_array(
    cx: &mut CallContext<'_>,
    group: i32,
    n: i32,
    array: u32,
    (what, width): (&str, usize),
) -> Result<(ProcessGroup, Vec<i64>)> {
    let group = cx.rank().group(group)?;
    let class = if n < 0 { c::MPI_ERR_ARG } else { c::MPI_ERR_RANK };
    let numbers = match checked_count(n.into(), group.members().len(), class, what)? {
        0 => Vec::new(),
        count => cx.memory().read_array(non_null(array)?, count * width, false)?,
    };
    Ok((group, numbers))
}

pub fn incl(cx: &mut CallContext<'_>, args: MPI_Group_incl) -> Result<()> {
    let (group, ranks) = parse_array(cx, args.group, args.n, args.ranks, ("ranks", 1))?;
    write_group(cx, args.newgroup, group.incl(&ranks)?)
}

pub fn excl(cx: &mut CallContext<'_>, args: MPI_Group_excl) -> Result<()> {
    let (group, ranks) = parse_array(cx, args.group, args.n, args.ranks, ("ranks", 1))?;
    write_group(cx, args.newgroup, group.excl(&ranks)?)
}

pub fn range_incl(cx: &mut CallContext<'_>, args: MPI_Group_range_incl) -> Result<()> {
    let (group, ranges) = parse_array(cx, args.group, args.n, args.ranges, ("ranges", 3))?;
    let ranks = group.expand_ranges(ranges.as_chunks::<3>().0)?;
    write_group(cx, args.newgroup, group.incl(&ranks)?)
}

pub fn range_excl(cx: &mut CallContext<'_>, args: MPI_Group_range_excl) -> Result<()> {
    let (group, ranges) = parse_array(cx, args.group, args.n, args.ranges, ("ranges", 3))?;
    let ranks = group.expand_ranges(ranges.as_chunks::<3>().0)?;
    write_group(cx, args.newgroup, group.excl(&ranks)?)
}

/// Freeing `MPI_GROUP_EMPTY` is allowed, and only resets the program's handle.
pub fn free(cx: &mut CallContext<'_>, args: MPI_Group_free) -> Result<()> {
    let address = non_null(args.group)?;
    let handle = cx.memory().read_i32(address)?;
    cx.rank().group(handle)?;
    cx.rank().groups.remove(handle);
    cx.memory().write_i32(address, c::MPI_GROUP_NULL)
}

pub fn of_comm(cx: &mut CallContext<'_>, args: MPI_Comm_group) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let group = match comm.session == comm.group.session() {
        true => comm.group.clone(),
        false => ProcessGroup::in_session(comm.group.members().to_vec(), comm.session),
    };
    write_group(cx, args.group, group)
}

pub fn remote_of_comm(cx: &mut CallContext<'_>, args: MPI_Comm_remote_group) -> Result<()> {
    match &cx.rank().comm(args.comm)?.remote {
        Some(remote) => write_group(cx, args.group, remote.clone()),
        None => error(c::MPI_ERR_COMM, "the communicator is not an intercommunicator"),
    }
}

pub fn from_session_pset(
    cx: &mut CallContext<'_>,
    args: MPI_Group_from_session_pset,
) -> Result<()> {
    let max = c::MPI_MAX_PSET_NAME_LEN.cast_unsigned() as usize;
    let Some(name) = cx.memory().read_string(non_null(args.pset_name)?, max)? else {
        return error(c::MPI_ERR_ARG, "the process set name is too long");
    };
    let group = session::process_set_group(cx, args.session, &name)?;
    write_group(cx, args.newgroup, group)
}
