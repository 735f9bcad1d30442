//! Collective communication and reduction operations. The arguments of a collective are parsed once
//! into a [`CollectivePlan`], which then runs in blocking, nonblocking or persistent form.

mod args;
mod data_movement;
mod fast_path;
mod neighbours;
mod ops;
mod reductions;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Waker};

use futures_util::FutureExt;

use super::p2p::{PersistentKind, PersistentOperation, RankTasks, RequestEntry};
use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, RemainingWork, handlers};
use crate::api::user_ops::UserOpWaiters;
use crate::coll::combine::UserOp;
use crate::coll::queue::UserOpQueue;
use crate::coll::{CollectiveOperation, CollectivePlan};
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::{MpiError, Result};
use crate::handles::HandleTable;
use crate::image::{ImageWriter, persist};
use data_movement as m;
pub use fast_path::FAST_PATHS;
use neighbours as n;
use reductions as r;

/// Builds the handler table. Each row gives the function that parses the arguments, and the
/// blocking, nonblocking and persistent forms.
macro_rules! collectives {
    ($($prepare:path, $blocking:ident, $nonblocking:ident, $persistent:ident;)*) => {
        handlers! { $(
            $blocking => Start(|cx, args| start_blocking(cx, &|cx| $prepare(cx, args))),
            $nonblocking => Now(|cx, args| {
                start_nonblocking(cx, &|cx| $prepare(cx, args.into()), args.request)
            }),
            $persistent => Now(|cx, args| {
                init_persistent(cx, &|cx| $prepare(cx, args.into()), args.request)
            }),
        )* }
    };
}

#[rustfmt::skip]
pub const TABLE: HandlerTable = collectives! {
    m::barrier, MPI_Barrier, MPI_Ibarrier, MPI_Barrier_init;
    m::bcast, MPI_Bcast, MPI_Ibcast, MPI_Bcast_init;
    m::gather, MPI_Gather, MPI_Igather, MPI_Gather_init;
    m::gatherv, MPI_Gatherv, MPI_Igatherv, MPI_Gatherv_init;
    m::scatter, MPI_Scatter, MPI_Iscatter, MPI_Scatter_init;
    m::scatterv, MPI_Scatterv, MPI_Iscatterv, MPI_Scatterv_init;
    m::allgather, MPI_Allgather, MPI_Iallgather, MPI_Allgather_init;
    m::allgatherv, MPI_Allgatherv, MPI_Iallgatherv, MPI_Allgatherv_init;
    m::alltoall, MPI_Alltoall, MPI_Ialltoall, MPI_Alltoall_init;
    m::alltoallv, MPI_Alltoallv, MPI_Ialltoallv, MPI_Alltoallv_init;
    m::alltoallw, MPI_Alltoallw, MPI_Ialltoallw, MPI_Alltoallw_init;
    r::reduce, MPI_Reduce, MPI_Ireduce, MPI_Reduce_init;
    r::allreduce, MPI_Allreduce, MPI_Iallreduce, MPI_Allreduce_init;
    r::reduce_scatter, MPI_Reduce_scatter, MPI_Ireduce_scatter, MPI_Reduce_scatter_init;
    r::reduce_scatter_block, MPI_Reduce_scatter_block, MPI_Ireduce_scatter_block, MPI_Reduce_scatter_block_init;
    r::scan, MPI_Scan, MPI_Iscan, MPI_Scan_init;
    r::exscan, MPI_Exscan, MPI_Iexscan, MPI_Exscan_init;
    n::allgather, MPI_Neighbor_allgather, MPI_Ineighbor_allgather, MPI_Neighbor_allgather_init;
    n::allgatherv, MPI_Neighbor_allgatherv, MPI_Ineighbor_allgatherv, MPI_Neighbor_allgatherv_init;
    n::alltoall, MPI_Neighbor_alltoall, MPI_Ineighbor_alltoall, MPI_Neighbor_alltoall_init;
    n::alltoallv, MPI_Neighbor_alltoallv, MPI_Ineighbor_alltoallv, MPI_Neighbor_alltoallv_init;
    n::alltoallw, MPI_Neighbor_alltoallw, MPI_Ineighbor_alltoallw, MPI_Neighbor_alltoallw_init;
};

/// Handlers for the functions that manage reduction operations.
pub const OP_TABLE: HandlerTable = handlers! {
    MPI_Op_create => Now(ops::create),
    MPI_Op_free => Now(ops::free),
    MPI_Op_commutative => Now(ops::commutative),
    MPI_Reduce_local => Wait(ops::reduce_local),
};

/// A rank's user-defined operations.
#[derive(Debug, Default)]
pub struct CollectiveApiState {
    /// User-defined operations, from `MPI_Op_create`.
    pub ops: HandleTable<UserOp, 6>,
    /// Requests from collectives to apply a user-defined operation.
    pub queue: Arc<UserOpQueue>,
    /// The threads that wait on `queue`.
    pub waiters: Arc<UserOpWaiters>,
    /// Set when a user-defined operation traps or exits. The rank then terminates with this error.
    pub fatal_error: Option<MpiError>,
}

impl Drop for CollectiveApiState {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// A collective's communicator and operation, or the first error in its arguments.
type Prepared = Result<(Arc<Communicator>, CollectiveOperation)>;

/// Parses the arguments of a collective. It detects all argument errors, before anything is sent.
type PrepareCollective<'a> = &'a dyn Fn(&mut CallContext<'_>) -> Prepared;

fn build_plan(cx: &mut CallContext<'_>, prepare: PrepareCollective<'_>) -> Result<CollectivePlan> {
    let (comm, operation) = prepare(cx)?;
    let endpoint = cx.rank().endpoint.clone();
    let tag = comm.next_collective_tag(&endpoint);
    Ok(CollectivePlan { endpoint, comm, tag, operation })
}

fn start_blocking(
    cx: &mut CallContext<'_>,
    prepare: PrepareCollective<'_>,
) -> Result<Option<RemainingWork>> {
    let plan = build_plan(cx, prepare)?;
    plan.start_blocking(|done| cx.busy_poll_until(done))
}

fn start_nonblocking(
    cx: &mut CallContext<'_>,
    prepare: PrepareCollective<'_>,
    output: u32,
) -> Result<()> {
    check_request_arg(cx, output)?;
    let plan = build_plan(cx, prepare)?;
    let request = RankRequest::pending();
    write_request(cx, output, &plan.comm, RequestEntry::Once(request.clone()))?;
    launch(cx, Arc::new(plan), 0, request);
    Ok(())
}

fn init_persistent(
    cx: &mut CallContext<'_>,
    prepare: PrepareCollective<'_>,
    output: u32,
) -> Result<()> {
    check_request_arg(cx, output)?;
    let plan = Arc::new(build_plan(cx, prepare)?);
    let comm = plan.comm.clone();
    let operation = Arc::new(PersistentCollective { plan, starts: AtomicU32::new(0) });
    let entry = RequestEntry::Persistent { operation, active: None };
    write_request(cx, output, &comm, entry)
}

/// Checks that the rank may create another request, and that the request pointer is valid.
fn check_request_arg(cx: &mut CallContext<'_>, address: u32) -> Result<()> {
    cx.rank().p2p.check_capacity()?;
    match address {
        0 => Err(MpiError::arg("`request` is a null pointer")),
        at => cx.memory().read_i32(at).map(drop),
    }
}

/// Registers a request and writes its handle to guest memory.
fn write_request(
    cx: &mut CallContext<'_>,
    address: u32,
    comm: &Arc<Communicator>,
    entry: RequestEntry,
) -> Result<()> {
    let handle = cx.rank().p2p.insert_on(comm, entry)?;
    cx.memory().write_i32(address, handle)
}

/// Polls a collective once on the calling thread, and continues it in a task if it is still
/// pending.
fn launch(
    cx: &mut CallContext<'_>,
    plan: Arc<CollectivePlan>,
    start: u32,
    request: Arc<RankRequest>,
) {
    let mut task = Box::pin(async move {
        let status = match plan.run(start).await {
            Ok(()) => RequestStatus::EMPTY,
            Err(error) => RequestStatus::failed(error.class().unwrap_or(c::MPI_ERR_OTHER)),
        };
        request.complete(status, None);
    });
    if task.poll_unpin(&mut Context::from_waker(Waker::noop())).is_pending() {
        RankTasks::spawn(cx, task);
    }
}

/// A persistent collective. Each start has its own number, which keeps its shared-memory phase
/// separate from those of other starts. The messages of successive starts match in order.
#[derive(Debug)]
pub(super) struct PersistentCollective {
    plan: Arc<CollectivePlan>,
    starts: AtomicU32,
}

impl PersistentOperation for PersistentCollective {
    fn save_with_kind(&self, image: &mut ImageWriter) {
        image.write(&PersistentKind::Collective).write(self);
    }

    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        let request = RankRequest::pending();
        let start = self.starts.fetch_add(1, Ordering::Relaxed);
        self.plan.endpoint.gate().on_collective(self.plan.comm.context);
        launch(cx, self.plan.clone(), start, request.clone());
        Ok(request)
    }
}

persist! { struct CollectiveApiState { ops, queue } rebuilt { waiters, fatal_error } }
persist! { struct PersistentCollective { plan, starts } }
