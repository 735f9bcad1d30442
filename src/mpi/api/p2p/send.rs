//! Blocking and nonblocking sends, in all four send modes.

use std::sync::Arc;

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::engine::{RankRequest, RequestStatus, SendCompletion};
use crate::error::Result;
use crate::image::persist;

use super::check::{CheckedSend, check_non_null, check_send, status_result};
use super::{RequestEntry, RequestKind, buffer};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendMode {
    /// A standard, synchronous or ready send, which the engine implements.
    Direct(SendCompletion),
    Buffered,
}

/// Starts a send. The request of a buffered send is already complete.
pub fn start_send(
    cx: &mut CallContext<'_>,
    message: CheckedSend,
    mode: SendMode,
) -> Result<Arc<RankRequest>> {
    match mode {
        SendMode::Direct(completion) => Ok(message.start(cx, completion)),
        SendMode::Buffered => buffer::start_send(cx, message),
    }
}

/// Starts `MPI_Send` or a variant. The dispatcher waits for the returned request.
pub fn start_blocking(
    cx: &mut CallContext<'_>,
    args: MPI_Send,
    mode: SendMode,
) -> Result<Arc<RankRequest>> {
    let message = check_send(cx, args.typed_buf(), args.dest, args.tag, args.comm)?;
    start_send(cx, message, mode)
}

/// Finishes a blocking send once its request is complete.
pub fn finish_blocking(
    _cx: &mut CallContext<'_>,
    _args: MPI_Send,
    status: &RequestStatus,
) -> Result<()> {
    status_result(status)
}

/// `MPI_Isend` and its variants.
pub fn nonblocking(cx: &mut CallContext<'_>, args: MPI_Isend, mode: SendMode) -> Result<()> {
    let message = check_send(cx, args.typed_buf(), args.dest, args.tag, args.comm)?;
    check_non_null(args.request, "request")?;
    cx.rank().p2p.check_capacity()?;
    let comm = message.comm.clone();
    let entry = RequestEntry::Once(start_send(cx, message, mode)?);
    let handle = cx.rank().p2p.insert_message(&comm, entry, RequestKind::Send)?;
    cx.memory().write_i32(args.request, handle)
}

persist! { enum SendMode { 0 => Direct(completion), 1 => Buffered } }
persist! { enum SendCompletion { 0 => Standard, 1 => Synchronous, 2 => Ready } }
