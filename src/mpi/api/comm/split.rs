//! `MPI_Comm_split` and `MPI_Comm_split_type`.

use std::sync::Arc;

use super::construct::{CommPlan, CommPlans, ParentComm, clear_handle, exchange_plans, write_comm};
use crate::api::context::CallContext;
use crate::api::env::info::{self, InfoHints};
use crate::arguments::*;
use crate::comm::Communicator;
use crate::constants as c;
use crate::error::{Result, error};
use crate::group::ProcessGroup;

pub async fn split(cx: &mut CallContext<'_>, args: MPI_Comm_split) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let (color, key) = (args.color, args.key);
    clear_handle(cx, args.newcomm)?;
    if color < 0 && color != c::MPI_UNDEFINED {
        return error(c::MPI_ERR_ARG, format!("invalid color {color}"));
    }
    let new_comm = split_by_color(cx, comm, color, key).await?;
    write_comm(cx, args.newcomm, new_comm)
}

/// Creates the communicator of all ranks with this color, ordered by key and then by rank.
pub async fn split_by_color(
    cx: &mut CallContext<'_>,
    comm: Arc<Communicator>,
    color: i32,
    key: i32,
) -> Result<Option<Communicator>> {
    let plan = CommPlan { numbers: (color, key), ..CommPlan::with_new_context(cx) };
    let plans = exchange_plans(cx, &comm, Ok(plan)).await?;
    if color == c::MPI_UNDEFINED {
        return Ok(None);
    }
    let CommPlans { local, remote } = &plans;
    let Some((context, group)) = group_of_color(local, &comm.group, color) else { return Ok(None) };
    let (context, remote_group) = match &comm.remote {
        None => (context, None),
        Some(group) => match group_of_color(remote, group, color) {
            Some((other, group)) => (context.min(other), Some(group)),
            None => return Ok(None),
        },
    };
    Ok(ParentComm(comm).create_child(cx, context, group, remote_group))
}

/// Returns the context that the first rank of a color allocated, and the ordered group of that
/// color.
fn group_of_color(
    plans: &[CommPlan],
    group: &ProcessGroup,
    color: i32,
) -> Option<(u64, ProcessGroup)> {
    let all = plans.iter().zip(group.members());
    let mut chosen: Vec<_> = all.filter(|(plan, _)| plan.numbers.0 == color).collect();
    // The sort is stable, so equal keys stay in rank order.
    chosen.sort_by_key(|(plan, _)| plan.numbers.1);
    let context = chosen.first()?.0.context;
    Some((context, ProcessGroup::new(chosen.into_iter().map(|(_, member)| *member).collect())))
}

/// The info key that names a shared hardware resource.
const RESOURCE_TYPE_KEY: &[u8] = b"mpi_hw_resource_type";
/// The resource that the ranks of a node share.
const SHARED_MEMORY: &[u8] = b"mpi_shared_memory";

/// How `MPI_Comm_split_type` groups the ranks.
enum SplitScope {
    /// This rank joins no new communicator.
    None,
    /// One communicator per node.
    Node,
    /// One communicator per node, but none if all ranks are on the same node.
    NodeIfStrictSubset,
    /// One communicator for all ranks.
    AllRanks,
    /// One communicator per rank.
    SingleRank,
}

/// Interprets the hints of a guided split, which name a resource or a process set. A node is the
/// only hardware resource that ranks are known to share.
fn guided_scope(kind: i32, info: &InfoHints) -> SplitScope {
    let hint = |key: &[u8]| info.get(key).map(Vec::as_slice);
    if hint(RESOURCE_TYPE_KEY) == Some(SHARED_MEMORY) {
        return SplitScope::Node;
    }
    match hint(b"mpi_pset_name").filter(|_| kind == c::MPI_COMM_TYPE_RESOURCE_GUIDED) {
        Some(b"mpi://WORLD") => SplitScope::AllRanks,
        Some(b"mpi://SELF") => SplitScope::SingleRank,
        _ => SplitScope::None,
    }
}

pub async fn split_type(cx: &mut CallContext<'_>, args: MPI_Comm_split_type) -> Result<()> {
    let comm = cx.rank().comm(args.comm)?;
    let (kind, key) = (args.split_type, args.key);
    let info = info::hints(cx, args.info)?;
    clear_handle(cx, args.newcomm)?;
    let scope = match kind {
        c::MPI_UNDEFINED => SplitScope::None,
        c::MPI_COMM_TYPE_SHARED => SplitScope::Node,
        c::MPI_COMM_TYPE_HW_UNGUIDED => SplitScope::NodeIfStrictSubset,
        c::MPI_COMM_TYPE_HW_GUIDED | c::MPI_COMM_TYPE_RESOURCE_GUIDED => guided_scope(kind, &info),
        _ => return error(c::MPI_ERR_ARG, format!("invalid split type {kind}")),
    };
    // Both groups of an intercommunicator must compute the same color for a node.
    let remote = comm.remote.as_ref().map_or(&[][..], ProcessGroup::members);
    let (first, is_single_node) = lowest_local_rank(cx, &[comm.group.members(), remote].concat());
    let color = match scope {
        SplitScope::None => c::MPI_UNDEFINED,
        SplitScope::NodeIfStrictSubset if is_single_node => c::MPI_UNDEFINED,
        SplitScope::Node | SplitScope::NodeIfStrictSubset => first.cast_signed(),
        SplitScope::AllRanks => 0,
        SplitScope::SingleRank => cx.rank().endpoint.rank().cast_signed(),
    };
    let new_comm = split_by_color(cx, comm, color, key).await?;
    if let (Some(new_comm), SplitScope::Node | SplitScope::NodeIfStrictSubset) = (&new_comm, scope)
    {
        new_comm.state.lock().info.insert(RESOURCE_TYPE_KEY.to_vec(), SHARED_MEMORY.to_vec());
        // An unguided split reports the resource that it chose in the program's info object.
        if kind == c::MPI_COMM_TYPE_HW_UNGUIDED {
            info::set_hint(cx.rank(), args.info, RESOURCE_TYPE_KEY, SHARED_MEMORY);
        }
    }
    write_comm(cx, args.newcomm, new_comm)
}

/// Returns the lowest of these world ranks that is on this node, and whether all of them are on
/// this node.
fn lowest_local_rank(cx: &mut CallContext<'_>, ranks: &[u32]) -> (u32, bool) {
    let endpoint = &cx.rank().endpoint;
    let this_node = endpoint.home_of(endpoint.rank(), ranks);
    let local_ranks: Vec<_> =
        ranks.iter().filter(|rank| endpoint.home_of(**rank, ranks) == this_node).collect();
    (local_ranks.iter().copied().min().copied().unwrap_or(0), local_ranks.len() == ranks.len())
}
