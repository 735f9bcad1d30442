//! `MPI_Comm_split` and `MPI_Comm_split_type`.

use std::sync::Arc;

use super::hooks::{self, InfoHints};
use super::make::{CommPlan, CommPlans, ParentComm, begin, give, round};
use crate::mpi::comm::Communicator;
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::error::{Result, error};
use crate::mpi::group::ProcessGroup;

pub async fn split(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let (color, key) = (args.i32(1), args.i32(2));
    begin(cx, args.ptr(3))?;
    if color < 0 && color != c::MPI_UNDEFINED {
        return error(c::MPI_ERR_ARG, format!("invalid color {color}"));
    }
    let made = parted(cx, comm, color, key).await?;
    give(cx, args.ptr(3), made)
}

/// Creates the communicator of all ranks with this color, ordered by key and then by rank.
pub async fn parted(
    cx: &mut CallContext<'_>,
    comm: Arc<Communicator>,
    color: i32,
    key: i32,
) -> Result<Option<Communicator>> {
    let plan = CommPlan { numbers: (color, key), ..CommPlan::draw(cx) };
    let plans = round(cx, &comm, Ok(plan)).await?;
    if color == c::MPI_UNDEFINED {
        return Ok(None);
    }
    let CommPlans { local, remote } = &plans;
    let Some((context, group)) = of_color(local, &comm.group, color) else { return Ok(None) };
    let (context, there) = match &comm.remote {
        None => (context, None),
        Some(group) => match of_color(remote, group, color) {
            Some((other, group)) => (context.min(other), Some(group)),
            None => return Ok(None),
        },
    };
    Ok(ParentComm(comm).child(cx, context, group, there))
}

/// Returns the context that the first rank of a color allocated, and the ordered group of that
/// color.
fn of_color(plans: &[CommPlan], group: &ProcessGroup, color: i32) -> Option<(u64, ProcessGroup)> {
    let all = plans.iter().zip(group.members());
    let mut chosen: Vec<_> = all.filter(|(plan, _)| plan.numbers.0 == color).collect();
    // The sort is stable, so equal keys stay in rank order.
    chosen.sort_by_key(|(plan, _)| plan.numbers.1);
    let context = chosen.first()?.0.context;
    Some((context, ProcessGroup::new(chosen.into_iter().map(|(_, member)| *member).collect())))
}

/// The info key that names a shared hardware resource.
const KIND: &[u8] = b"mpi_hw_resource_type";
/// The resource that the ranks of a node share.
const RESOURCE: &[u8] = b"mpi_shared_memory";

/// How `MPI_Comm_split_type` groups the ranks.
enum SplitKey {
    /// This rank joins no new communicator.
    None,
    /// One communicator per node.
    Node,
    /// One communicator per node, but none if all ranks are on the same node.
    SmallerThanAll,
    /// One communicator for all ranks.
    Whole,
    /// One communicator per rank.
    Own,
}

/// Interprets the hints of a guided split, which name a resource or a process set. A node is the
/// only hardware resource that ranks are known to share.
fn guided(kind: i32, info: &InfoHints) -> SplitKey {
    let hint = |key: &[u8]| info.get(key).map(Vec::as_slice);
    if hint(KIND) == Some(RESOURCE) {
        return SplitKey::Node;
    }
    match hint(b"mpi_pset_name").filter(|_| kind == c::MPI_COMM_TYPE_RESOURCE_GUIDED) {
        Some(b"mpi://WORLD") => SplitKey::Whole,
        Some(b"mpi://SELF") => SplitKey::Own,
        _ => SplitKey::None,
    }
}

pub async fn split_type(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let (kind, key) = (args.i32(1), args.i32(2));
    let info = hooks::hints(cx, args.i32(3))?;
    begin(cx, args.ptr(4))?;
    let part = match kind {
        c::MPI_UNDEFINED => SplitKey::None,
        c::MPI_COMM_TYPE_SHARED => SplitKey::Node,
        c::MPI_COMM_TYPE_HW_UNGUIDED => SplitKey::SmallerThanAll,
        c::MPI_COMM_TYPE_HW_GUIDED | c::MPI_COMM_TYPE_RESOURCE_GUIDED => guided(kind, &info),
        _ => return error(c::MPI_ERR_ARG, format!("invalid split type {kind}")),
    };
    // Both groups of an intercommunicator must compute the same color for a node.
    let remote = comm.remote.as_ref().map_or(&[][..], ProcessGroup::members);
    let (first, whole) = hooks::node(cx, &[comm.group.members(), remote].concat());
    let color = match part {
        SplitKey::None => c::MPI_UNDEFINED,
        SplitKey::SmallerThanAll if whole => c::MPI_UNDEFINED,
        SplitKey::Node | SplitKey::SmallerThanAll => first.cast_signed(),
        SplitKey::Whole => 0,
        SplitKey::Own => cx.rank().endpoint.rank().cast_signed(),
    };
    let made = parted(cx, comm, color, key).await?;
    if let (Some(made), SplitKey::Node | SplitKey::SmallerThanAll) = (&made, part) {
        made.state.lock().info.insert(KIND.to_vec(), RESOURCE.to_vec());
        // An unguided split reports the resource that it chose in the program's info object.
        if kind == c::MPI_COMM_TYPE_HW_UNGUIDED {
            hooks::tell(cx.rank(), args.i32(3), KIND, RESOURCE);
        }
    }
    give(cx, args.ptr(4), made)
}
