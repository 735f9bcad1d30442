//! Active target synchronisation. A fence is a flush and a barrier. Post, start, complete and wait
//! exchange empty messages on the window's private communicator.

use std::sync::Arc;

use bytes::Bytes;

use super::state::{RankWindow, check_assertion, flush_window};
use super::storage::Flavor;
use crate::api::context::CallContext;
use crate::api::rank::MpiRank;
use crate::arguments::*;
use crate::coll::{CollectiveOperation, CollectivePlan};
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::{
    Envelope, MatchPattern, RankEndpoint, RankRequest, ReceiveTarget, SendCompletion, SendPayload,
};
use crate::error::{MpiError, Result};
use crate::rma::{Completion, rma_error};

/// The tag of a target's notification that its exposure epoch has started.
const POSTED: i32 = 0;
/// The tag of an origin's notification that its access epoch has ended.
const COMPLETED: i32 = 1;

const FENCE_ASSERTIONS: i32 =
    c::MPI_MODE_NOSTORE | c::MPI_MODE_NOPUT | c::MPI_MODE_NOPRECEDE | c::MPI_MODE_NOSUCCEED;
const POST_ASSERTIONS: i32 = c::MPI_MODE_NOCHECK | c::MPI_MODE_NOSTORE | c::MPI_MODE_NOPUT;

/// `MPI_Win_fence`. A rank whose operations have failed still enters the barrier.
pub async fn fence(cx: &mut CallContext<'_>, args: MPI_Win_fence) -> Result<()> {
    let (assertion, handle) = (args.assert, args.win);
    let window = cx.rank().rma.window(handle)?;
    check_assertion(assertion, FENCE_ASSERTIONS)?;
    window.epochs.fence(assertion & c::MPI_MODE_NOSUCCEED == 0)?;
    let flushed = flush_window(cx, handle, Completion::Remote).await;
    flushed.and(barrier(cx, handle).await)
}

pub async fn barrier(cx: &mut CallContext<'_>, handle: i32) -> Result<()> {
    let comm = cx.rank().rma.comm(handle)?;
    let endpoint = cx.rank().endpoint.clone();
    let tag = comm.next_collective_tag(&endpoint);
    let plan = CollectivePlan { endpoint, comm, tag, operation: CollectiveOperation::Barrier };
    let remaining = plan.start_blocking(|done| cx.busy_poll_until(done))?;
    match remaining {
        Some(work) => cx.wait(work).await,
        None => Ok(()),
    }
}

/// `MPI_Win_post`. An origin that has failed is reported by the call that ends the epoch.
pub fn post(cx: &mut CallContext<'_>, args: MPI_Win_post) -> Result<()> {
    let rank = cx.rank();
    let origins = ranks_in_window(rank, args)?;
    check_assertion(args.assert, POST_ASSERTIONS)?;
    let window = rank.rma.window(args.win)?;
    window.epochs.post()?;
    if args.assert & c::MPI_MODE_NOCHECK == 0 {
        for origin in &origins {
            notify(&rank.endpoint, &window.comm, *origin, POSTED);
        }
    }
    window.exposure_epoch.origins = origins;
    Ok(())
}

/// `MPI_Win_start`. Waits until all targets have posted, so that operations never have to.
pub async fn start(cx: &mut CallContext<'_>, args: MPI_Win_start) -> Result<()> {
    let handle = args.win;
    let targets = ranks_in_window(cx.rank(), args)?;
    check_assertion(args.assert, c::MPI_MODE_NOCHECK)?;
    cx.rank().rma.window(handle)?.epochs.check_can_open()?;
    if args.assert & c::MPI_MODE_NOCHECK == 0 {
        let (comm, endpoint) = (cx.rank().rma.comm(handle)?, cx.rank().endpoint.clone());
        let mut receives = cx.take_resumed();
        if receives.is_empty() {
            receives.extend(targets.iter().map(|target| expect(&endpoint, &comm, *target, POSTED)));
        }
        cx.wait_or_stop(&receives, wait_for_notifications(&endpoint, &receives)).await??;
    }
    cx.rank().rma.window(handle)?.epochs.start(targets)
}

/// `MPI_Win_complete`. A notification follows the operations on the same ordered stream, so they
/// only need to have left. On a dynamic window, their replies may carry errors.
pub async fn complete(cx: &mut CallContext<'_>, args: MPI_Win_complete) -> Result<()> {
    let window = cx.rank().rma.window(args.win)?;
    let (targets, comm) = (window.epochs.complete()?, window.comm.clone());
    let completion =
        if window.flavor == Flavor::Dynamic { Completion::Remote } else { Completion::Local };
    let mut result = flush_window(cx, args.win, completion).await;
    for target in targets {
        let sent = notify(&cx.rank().endpoint, &comm, target, COMPLETED).status();
        if let Some(status) = sent.filter(|status| status.error != c::MPI_SUCCESS) {
            result = result.and(Err(rma_error(status.error)));
        }
    }
    result
}

pub async fn wait(cx: &mut CallContext<'_>, args: MPI_Win_wait) -> Result<()> {
    let endpoint = cx.rank().endpoint.clone();
    let mut receives = cx.take_resumed();
    receives.append(expect_origins(cx.rank(), args.win)?);
    let result = cx.wait_or_stop(&receives, wait_for_notifications(&endpoint, &receives)).await?;
    cx.rank().rma.window(args.win)?.epochs.end_exposure();
    result
}

pub async fn test(cx: &mut CallContext<'_>, args: MPI_Win_test) -> Result<()> {
    let is_done = expect_origins(cx.rank(), args.win)?.iter().all(|receive| {
        receive.fail_if_source_finalized();
        receive.is_done()
    });
    cx.memory().write_i32(non_null(args.flag)?, is_done.into())?;
    if is_done {
        return wait(cx, MPI_Win_wait { win: args.win }).await;
    }
    cx.yield_after_miss().await;
    Ok(())
}

/// Returns the receives for the end of the exposure epoch. They are posted only now, because a rank
/// with posted receives gets its other messages more slowly.
fn expect_origins(rank: &mut MpiRank, handle: i32) -> Result<&mut Vec<Arc<RankRequest>>> {
    let RankWindow { comm, epochs, exposure_epoch, .. } = rank.rma.window(handle)?;
    epochs.check_exposed()?;
    for origin in exposure_epoch.origins.drain(..) {
        exposure_epoch.receives.push(expect(&rank.endpoint, comm, origin, COMPLETED));
    }
    Ok(&mut exposure_epoch.receives)
}

/// Translates the group argument of a post or start to ranks of its window.
fn ranks_in_window(rank: &mut MpiRank, args: MPI_Win_post) -> Result<Vec<u32>> {
    let comm = rank.rma.comm(args.win)?;
    let group = rank.group(args.group)?;
    let ranks: Option<_> =
        group.members().iter().map(|member| comm.group.rank_of(*member)).collect();
    ranks.ok_or_else(|| {
        MpiError::new(c::MPI_ERR_GROUP, "the group has a process that is not in the window")
    })
}

fn notify(endpoint: &RankEndpoint, comm: &Communicator, to: u32, tag: i32) -> Arc<RankRequest> {
    let envelope = Envelope { context: comm.context, source: comm.rank, tag };
    let to = comm.group.members()[to as usize];
    endpoint.send(to, envelope, SendPayload::Host(Bytes::new()), SendCompletion::Standard)
}

fn expect(endpoint: &RankEndpoint, comm: &Communicator, from: u32, tag: i32) -> Arc<RankRequest> {
    let (context, world_source) = (comm.context, comm.group.world_rank(from));
    let pattern = MatchPattern { context, source: Some(from), world_source, tag: Some(tag) };
    endpoint.receive(pattern, ReceiveTarget::Host(0))
}

async fn wait_for_notifications(
    endpoint: &RankEndpoint,
    receives: &[Arc<RankRequest>],
) -> Result<()> {
    let mut result = Ok(());
    for receive in receives {
        let class = endpoint.wait_for_receive(receive).await.error;
        if class != c::MPI_SUCCESS {
            result = result.and(Err(rma_error(class)));
        }
    }
    result
}
