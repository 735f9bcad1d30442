//! Frees and cancels requests.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::error::{Result, error};

use super::entry::RequestProgress;
use super::finish::RequestSlot;
use super::generalized::{self, GeneralizedRequest};
use super::{RequestEntry, RequestKind};

/// `MPI_Request_free`
pub async fn free(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let place = RequestSlot::read(cx, args.ptr(0))?;
    let p2p = &mut cx.rank().p2p;
    if let RequestEntry::Generalized(own) = &p2p.request(place.handle)?.entry {
        let own = own.clone();
        return free_generalized(cx, place, &own).await;
    }
    let sends = p2p.remove(place.handle).and_then(|held| match held.progress() {
        RequestProgress::One(request) if held.kind == RequestKind::Send => Some(request),
        RequestProgress::Two(send, _) => Some(send),
        _ => None,
    });
    if let Some(request) = sends.filter(|request| !request.is_done()) {
        p2p.orphan(request);
    }
    cx.memory().write_i32(place.at, c::MPI_REQUEST_NULL)
}

/// An incomplete generalized request stays in the table until `MPI_Grequest_complete`.
async fn free_generalized(
    cx: &mut CallContext<'_>,
    place: RequestSlot,
    own: &Arc<GeneralizedRequest>,
) -> Result<()> {
    cx.memory().write_i32(place.at, c::MPI_REQUEST_NULL)?;
    own.freed.store(true, Ordering::Relaxed);
    match own.done.is_done() {
        true => generalized::end(cx, place.handle, own).await,
        false => Ok(()),
    }
}

/// `MPI_Cancel`
pub async fn cancel(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let place = RequestSlot::read(cx, args.ptr(0))?;
    let held = cx.rank().p2p.request(place.handle)?;
    if let RequestEntry::Generalized(own) = &held.entry {
        let own = own.clone();
        return generalized::cancel(cx, &own).await;
    }
    match held.progress() {
        RequestProgress::One(request) if held.kind != RequestKind::Other => {
            cx.rank().endpoint.cancel(&request);
            Ok(())
        }
        RequestProgress::Idle => error(c::MPI_ERR_REQUEST, "the request is not active"),
        _ => error(c::MPI_ERR_REQUEST, "only sends and receives can be cancelled"),
    }
}
