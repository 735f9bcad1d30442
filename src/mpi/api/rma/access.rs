//! Issues puts, gets, accumulates and atomic operations.

use std::sync::Arc;

use super::arguments::{self, OperationCall};
use crate::api::context::CallContext;
use crate::api::handler::RemainingWork;
use crate::api::p2p::RequestEntry;
use crate::api::rank::MpiRank;
use crate::constants as c;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::Result;
use crate::rma::{Link, LocalOperation, wait_for_all};

/// A larger operation within a node yields to other guests while it copies.
const MAX_UNINTERRUPTED_BYTES: u64 = 8 << 20;

/// `MPI_Put`, `MPI_Get` and the other operations without a request.
pub fn issue(cx: &mut CallContext<'_>, call: &OperationCall) -> Result<Option<RemainingWork>> {
    start(cx.rank(), call, &mut None)
}

/// `MPI_Rput`, `MPI_Rget`, `MPI_Raccumulate` and `MPI_Rget_accumulate`
pub fn issue_with_request(
    cx: &mut CallContext<'_>,
    call: &OperationCall,
    address: u32,
) -> Result<Option<RemainingWork>> {
    let comm = cx.rank().rma.comm(call.target().win)?;
    cx.rank().p2p.check_capacity()?;
    cx.memory().write_i32(address, c::MPI_REQUEST_NULL)?;
    let request = RankRequest::pending();
    let mut unclaimed = Some(request.clone());
    let work = start(cx.rank(), call, &mut unclaimed)?;
    if unclaimed.is_some() {
        // The operation is complete by the time that this call returns.
        request.complete(RequestStatus::EMPTY, None);
    }
    let request = cx.rank().p2p.insert_on(&comm, RequestEntry::Once(request))?;
    cx.memory().write_i32(address, request)?;
    Ok(work)
}

/// Starts an operation. If it continues in the background, it takes `request` and completes it.
fn start(
    rank: &mut MpiRank,
    call: &OperationCall,
    request: &mut Option<Arc<RankRequest>>,
) -> Result<Option<RemainingWork>> {
    if matches!(call, OperationCall::Put(_) | OperationCall::Accumulate(_)) {
        rank.rma.spin.reset();
    }
    let window = rank.rma.window(call.target().win)?;
    let Some((target, operation)) = arguments::parse(call, &rank.types, window)? else {
        return Ok(None);
    };
    if request.is_some() {
        window.epochs.check_passive()?;
    }
    let link = window.core.link(target)?;
    let lock = window.epochs.on_operation(target)?;
    match link {
        Link::Local(_) if operation.bytes == 0 => Ok(None),
        Link::Local(target) if operation.bytes <= MAX_UNINTERRUPTED_BYTES => {
            let origin = &window.core.exposure;
            LocalOperation { operation: &operation, origin, target }.run().map(|()| None)
        }
        Link::Local(target) => {
            let (origin, target) = (window.core.exposure.clone(), target.clone());
            Ok(Some(Box::pin(async move {
                let (operation, origin, target) = (&operation, &*origin, &*target);
                LocalOperation { operation, origin, target }.run_yielding().await
            })))
        }
        Link::Remote(channel) => {
            window.active_targets.insert(target);
            if let Some(kind) = lock {
                channel.lock(kind)?;
            }
            if operation.bytes == 0 {
                return Ok(None);
            }
            let Some(capacity) = channel.issue(operation, request.take())? else { return Ok(None) };
            Ok(Some(Box::pin(async move { wait_for_all(&[capacity]).await })))
        }
    }
}
