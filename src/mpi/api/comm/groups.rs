//! Group accessors, constructors and destructors.

use super::{checked_count, non_null, too_many_handles};
use crate::api::env::session;
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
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

pub fn size(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let size = cx.rank().group(args.i32(0))?.size();
    cx.memory().write_i32(non_null(args.ptr(1))?, size.cast_signed())
}

pub fn rank(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let world_rank = cx.rank().endpoint.rank();
    let rank = cx.rank().group(args.i32(0))?.rank_of(world_rank);
    let rank = rank.map_or(c::MPI_UNDEFINED, u32::cast_signed);
    cx.memory().write_i32(non_null(args.ptr(1))?, rank)
}

pub fn translate_ranks(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (from, to) = (cx.rank().group(args.i32(0))?, cx.rank().group(args.i32(3))?);
    let count = checked_count(args.int(1), usize::MAX, c::MPI_ERR_ARG, "ranks")?;
    if count == 0 {
        return Ok(());
    }
    let (ranks, results) = (non_null(args.ptr(2))?, non_null(args.ptr(4))?);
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

pub fn compare(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (one, other) = (cx.rank().group(args.i32(0))?, cx.rank().group(args.i32(1))?);
    let result = match one.compare(&other) {
        GroupComparison::Identical => c::MPI_IDENT,
        GroupComparison::Similar => c::MPI_SIMILAR,
        GroupComparison::Unequal => c::MPI_UNEQUAL,
    };
    cx.memory().write_i32(non_null(args.ptr(2))?, result)
}

fn combine(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    set_operation: fn(&ProcessGroup, &ProcessGroup) -> ProcessGroup,
) -> Result<()> {
    let (one, other) = (cx.rank().group(args.i32(0))?, cx.rank().group(args.i32(1))?);
    write_group(cx, args.ptr(2), set_operation(&one, &other))
}

pub fn union(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    combine(cx, args, ProcessGroup::union)
}

pub fn intersection(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    combine(cx, args, ProcessGroup::intersection)
}

pub fn difference(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    combine(cx, args, ProcessGroup::difference)
}

/// Parses a group and an array of ranks or ranges, of `width` integers each. The ranks must be
/// distinct, so the group's size bounds the length of the array.
fn parse_array(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    what: &str,
    width: usize,
) -> Result<(ProcessGroup, Vec<i64>)> {
    let group = cx.rank().group(args.i32(0))?;
    let class = if args.int(1) < 0 { c::MPI_ERR_ARG } else { c::MPI_ERR_RANK };
    let numbers = match checked_count(args.int(1), group.members().len(), class, what)? {
        0 => Vec::new(),
        count => cx.memory().read_array(non_null(args.ptr(2))?, count * width, false)?,
    };
    Ok((group, numbers))
}

pub fn incl(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (group, ranks) = parse_array(cx, args, "ranks", 1)?;
    write_group(cx, args.ptr(3), group.incl(&ranks)?)
}

pub fn excl(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (group, ranks) = parse_array(cx, args, "ranks", 1)?;
    write_group(cx, args.ptr(3), group.excl(&ranks)?)
}

pub fn range_incl(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (group, ranges) = parse_array(cx, args, "ranges", 3)?;
    let ranks = group.expand_ranges(ranges.as_chunks::<3>().0)?;
    write_group(cx, args.ptr(3), group.incl(&ranks)?)
}

pub fn range_excl(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (group, ranges) = parse_array(cx, args, "ranges", 3)?;
    let ranks = group.expand_ranges(ranges.as_chunks::<3>().0)?;
    write_group(cx, args.ptr(3), group.excl(&ranks)?)
}

/// Freeing `MPI_GROUP_EMPTY` is allowed, and only resets the program's handle.
pub fn free(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let address = non_null(args.ptr(0))?;
    let handle = cx.memory().read_i32(address)?;
    cx.rank().group(handle)?;
    cx.rank().groups.remove(handle);
    cx.memory().write_i32(address, c::MPI_GROUP_NULL)
}

pub fn of_comm(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let group = match comm.session == comm.group.session() {
        true => comm.group.clone(),
        false => ProcessGroup::in_session(comm.group.members().to_vec(), comm.session),
    };
    write_group(cx, args.ptr(1), group)
}

pub fn remote_of_comm(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    match &cx.rank().comm(args.i32(0))?.remote {
        Some(remote) => write_group(cx, args.ptr(1), remote.clone()),
        None => error(c::MPI_ERR_COMM, "the communicator is not an intercommunicator"),
    }
}

pub fn from_session_pset(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let max = c::MPI_MAX_PSET_NAME_LEN.cast_unsigned() as usize;
    let Some(name) = cx.memory().read_string(non_null(args.ptr(1))?, max)? else {
        return error(c::MPI_ERR_ARG, "the process set name is too long");
    };
    let group = session::process_set_group(cx, args.i32(0), &name)?;
    write_group(cx, args.ptr(2), group)
}
