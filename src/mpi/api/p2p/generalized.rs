//! Generalized requests. The program performs the operation and marks it as complete. Its query,
//! free and cancel callbacks run inside the MPI call that needs them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use wasmtime::Val;

use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::{RankRequest, RequestStatus};
use crate::mpi::error::{MpiError, Result, error};

use super::RequestEntry;
use super::check::out;
use super::status::{SIZE, read_status, write_status};

/// The callbacks are indices into the guest's function table.
#[derive(Debug)]
pub struct GeneralizedRequest {
    query: u32,
    free: u32,
    cancel: u32,
    /// The `extra_state` argument of the callbacks.
    extra: u32,
    /// Completed by `MPI_Grequest_complete`.
    pub done: Arc<RankRequest>,
    /// Whether `MPI_Request_free` has been called.
    pub freed: AtomicBool,
}

/// `MPI_Grequest_start`
pub fn start(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    for (at, name) in [(0, "query_fn"), (1, "free_fn"), (2, "cancel_fn"), (4, "request")] {
        out(args.ptr(at), name)?;
    }
    let own = GeneralizedRequest {
        query: args.ptr(0),
        free: args.ptr(1),
        cancel: args.ptr(2),
        extra: args.ptr(3),
        done: RankRequest::pending(),
        freed: AtomicBool::new(false),
    };
    let handle = cx.rank().p2p.insert(RequestEntry::Generalized(Arc::new(own)))?;
    cx.memory().write_i32(args.ptr(4), handle)
}

/// `MPI_Grequest_complete`
pub async fn complete(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handle = args.i32(0);
    let RequestEntry::Generalized(own) = &cx.rank().p2p.request(handle)?.entry else {
        return error(c::MPI_ERR_REQUEST, "the request is not a generalized request");
    };
    let own = own.clone();
    if own.done.is_done() {
        return error(c::MPI_ERR_REQUEST, "the request is already complete");
    }
    own.done.complete(RequestStatus::EMPTY, None);
    match own.freed.load(Ordering::Relaxed) {
        true => end(cx, handle, &own).await,
        false => Ok(()),
    }
}

/// Calls the query callback for the request's status.
pub async fn query(cx: &mut CallContext<'_>, own: &GeneralizedRequest) -> Result<RequestStatus> {
    let Some(at) = cx.malloc(SIZE).await? else {
        return error(c::MPI_ERR_NO_MEM, "failed to allocate program memory for a status");
    };
    write_status(cx.memory(), at, &RequestStatus::EMPTY, true)?;
    let code = call(cx, own.query, &[own.extra, at]).await?;
    let status = read_status(cx.memory(), at)?;
    cx.free(at).await?;
    Ok(RequestStatus { error: code, ..status })
}

/// Calls the query and free callbacks of a request that has been removed from the table.
pub async fn finish(cx: &mut CallContext<'_>, own: &GeneralizedRequest) -> Result<RequestStatus> {
    let mut status = query(cx, own).await?;
    let code = call(cx, own.free, &[own.extra]).await?;
    if status.error == c::MPI_SUCCESS {
        status.error = code;
    }
    Ok(status)
}

/// Removes a request that is both complete and freed, and calls its free callback.
pub async fn end(cx: &mut CallContext<'_>, handle: i32, own: &GeneralizedRequest) -> Result<()> {
    cx.rank().p2p.remove(handle);
    outcome(call(cx, own.free, &[own.extra]).await?)
}

/// Calls the cancel callback.
pub async fn cancel(cx: &mut CallContext<'_>, own: &GeneralizedRequest) -> Result<()> {
    let complete = u32::from(own.done.is_done());
    outcome(call(cx, own.cancel, &[own.extra, complete]).await?)
}

async fn call(cx: &mut CallContext<'_>, function: u32, args: &[u32]) -> Result<i32> {
    let args: Vec<Val> = args.iter().map(|arg| Val::I32(arg.cast_signed())).collect();
    Ok(cx.call(function, &args, true).await?.unwrap_or(c::MPI_SUCCESS))
}

fn outcome(code: i32) -> Result<()> {
    match code {
        c::MPI_SUCCESS => Ok(()),
        code => Err(MpiError::Code(code)),
    }
}
