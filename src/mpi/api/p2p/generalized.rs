//! Generalized requests. The program performs the operation and marks it as complete. Its query,
//! free and cancel callbacks run inside the MPI call that needs them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use faasm_instance::CallbackArgument;

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::{Result, callback_result, error};
use crate::image::persist;

use super::RequestEntry;
use super::check::check_non_null;
use super::status::{STATUS_SIZE, read_status, write_status};

/// The callbacks are indices into the guest's function table.
#[derive(Debug)]
pub struct GeneralizedRequest {
    query: u32,
    free: u32,
    cancel: u32,
    /// The `extra_state` argument of the callbacks.
    extra_state: u64,
    /// Completed by `MPI_Grequest_complete`.
    pub done: Arc<RankRequest>,
    /// Whether `MPI_Request_free` has been called.
    pub freed: AtomicBool,
}

pub fn start(cx: &mut CallContext<'_>, args: MPI_Grequest_start) -> Result<()> {
    for (at, name) in [
        (args.query_fn, "query_fn"),
        (args.free_fn, "free_fn"),
        (args.cancel_fn, "cancel_fn"),
        (args.request, "request"),
    ] {
        check_non_null(at, name)?;
    }
    let request = GeneralizedRequest {
        query: args.query_fn,
        free: args.free_fn,
        cancel: args.cancel_fn,
        extra_state: cx.opaque_pointer(args.extra_state),
        done: RankRequest::pending(),
        freed: AtomicBool::new(false),
    };
    let handle = cx.rank().p2p.insert(RequestEntry::Generalized(Arc::new(request)))?;
    cx.memory().write_i32(args.request, handle)
}

pub async fn complete(cx: &mut CallContext<'_>, args: MPI_Grequest_complete) -> Result<()> {
    let handle = args.request;
    let RequestEntry::Generalized(request) = &cx.rank().p2p.request(handle)?.entry else {
        return error(c::MPI_ERR_REQUEST, "the request is not a generalized request");
    };
    let request = request.clone();
    if request.done.is_done() {
        return error(c::MPI_ERR_REQUEST, "the request is already complete");
    }
    request.done.complete(RequestStatus::EMPTY, None);
    match request.freed.load(Ordering::Relaxed) {
        true => release(cx, handle, &request).await,
        false => Ok(()),
    }
}

/// Calls the query callback for the request's status.
pub async fn query(
    cx: &mut CallContext<'_>,
    request: &GeneralizedRequest,
) -> Result<RequestStatus> {
    let Some(address) = cx.malloc(STATUS_SIZE).await? else {
        return error(c::MPI_ERR_NO_MEM, "failed to allocate program memory for a status");
    };
    write_status(cx.memory(), address, &RequestStatus::EMPTY, true)?;
    let code = call(cx, request.query, &[request.extra_state, address.into()]).await?;
    let status = read_status(cx.memory(), address)?;
    cx.free(address).await?;
    Ok(RequestStatus { error: code, ..status })
}

/// Calls the query and free callbacks of a request that has been removed from the table.
pub async fn finish(
    cx: &mut CallContext<'_>,
    request: &GeneralizedRequest,
) -> Result<RequestStatus> {
    let mut status = query(cx, request).await?;
    let code = call(cx, request.free, &[request.extra_state]).await?;
    if status.error == c::MPI_SUCCESS {
        status.error = code;
    }
    Ok(status)
}

/// Removes a request that is both complete and freed, and calls its free callback.
pub async fn release(
    cx: &mut CallContext<'_>,
    handle: i32,
    request: &GeneralizedRequest,
) -> Result<()> {
    cx.rank().p2p.requests.remove(handle);
    callback_result(call(cx, request.free, &[request.extra_state]).await?)
}

/// Calls the cancel callback.
pub async fn cancel(cx: &mut CallContext<'_>, request: &GeneralizedRequest) -> Result<()> {
    let complete = u64::from(request.done.is_done());
    callback_result(call(cx, request.cancel, &[request.extra_state, complete]).await?)
}

async fn call(cx: &mut CallContext<'_>, function: u32, args: &[u64]) -> Result<i32> {
    let args: Vec<_> = args.iter().copied().map(CallbackArgument::Pointer).collect();
    Ok(cx.call_guest(function, &args, true).await?.unwrap_or(c::MPI_SUCCESS))
}

persist! { struct GeneralizedRequest { query, free, cancel, extra_state, done, freed } }
