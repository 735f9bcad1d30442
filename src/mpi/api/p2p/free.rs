//! Frees and cancels requests.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::RankRequest;
use crate::error::{Result, error};

use super::completion::RequestRef;
use super::entry::RequestProgress;
use super::generalized::{self, GeneralizedRequest};
use super::{PointToPointApiState, RegisteredRequest, RequestEntry, RequestKind};

impl PointToPointApiState {
    /// Returns the engine's requests behind all handles, with their contexts.
    pub fn in_flight(&self) -> impl Iterator<Item = (u64, Arc<RankRequest>)> {
        self.requests.iter().flat_map(|(_, registered)| registered.in_flight())
    }
}

pub async fn free(cx: &mut CallContext<'_>, args: MPI_Request_free) -> Result<()> {
    let reference = RequestRef::read(cx, args.request)?;
    let p2p = &mut cx.rank().p2p;
    if let RequestEntry::Generalized(request) = &p2p.request(reference.handle)?.entry {
        let request = request.clone();
        return free_generalized(cx, reference, &request).await;
    }
    let freed = p2p.requests.remove(reference.handle);
    cx.rank().dynamic.track_freed(freed.iter().flat_map(RegisteredRequest::in_flight));
    let pending_send = freed.and_then(|freed| match freed.progress() {
        RequestProgress::Single(request) if freed.kind == RequestKind::Send => Some(request),
        RequestProgress::Pair(send, _) => Some(send),
        _ => None,
    });
    if let Some(request) = pending_send.filter(|request| !request.is_done()) {
        cx.rank().p2p.track_orphan(request);
    }
    cx.memory().write_i32(reference.address, c::MPI_REQUEST_NULL)
}

/// An incomplete generalized request stays in the table until `MPI_Grequest_complete`.
async fn free_generalized(
    cx: &mut CallContext<'_>,
    reference: RequestRef,
    request: &Arc<GeneralizedRequest>,
) -> Result<()> {
    cx.memory().write_i32(reference.address, c::MPI_REQUEST_NULL)?;
    request.freed.store(true, Ordering::Relaxed);
    match request.done.is_done() {
        true => generalized::release(cx, reference.handle, request).await,
        false => Ok(()),
    }
}

pub async fn cancel(cx: &mut CallContext<'_>, args: MPI_Cancel) -> Result<()> {
    let reference = RequestRef::read(cx, args.request)?;
    let registered = cx.rank().p2p.request(reference.handle)?;
    if let RequestEntry::Generalized(request) = &registered.entry {
        let request = request.clone();
        return generalized::cancel(cx, &request).await;
    }
    match registered.progress() {
        RequestProgress::Single(request) if registered.kind != RequestKind::Other => {
            // A receiver that has finalized cannot confirm the cancellation, but it has
            // acknowledged all that it received. One that has failed may not have.
            if registered.kind == RequestKind::Send && cx.rank().endpoint.failed_ranks().is_empty()
            {
                request.cancel_if_receiver_exits();
            }
            cx.rank().endpoint.cancel(&request);
            Ok(())
        }
        RequestProgress::Inactive => error(c::MPI_ERR_REQUEST, "the request is not active"),
        _ => error(c::MPI_ERR_REQUEST, "only sends and receives can be cancelled"),
    }
}
