//! Blocking and nonblocking sends, in all four send modes.

use std::sync::Arc;

use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::{RankRequest, RequestStatus, SendCompletion};
use crate::mpi::error::Result;

use super::check::{CheckedSend, USUAL, out, outgoing, went_well};
use super::{RequestEntry, RequestKind, buffer};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendMode {
    /// A standard, synchronous or ready send, which the engine implements.
    As(SendCompletion),
    Buffered,
}

/// Starts a send. The request of a buffered send is already complete.
pub fn begin(
    cx: &mut CallContext<'_>,
    message: CheckedSend,
    how: SendMode,
) -> Result<Arc<RankRequest>> {
    match how {
        SendMode::As(mode) => Ok(message.begin(cx, mode)),
        SendMode::Buffered => buffer::begin(cx, message),
    }
}

/// Starts `MPI_Send` or a variant. The dispatcher waits for the returned request.
pub fn blocking(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    how: SendMode,
) -> Result<Arc<RankRequest>> {
    let message = outgoing(cx, args, USUAL)?;
    begin(cx, message, how)
}

/// Finishes a blocking send once its request is complete.
pub fn sent(
    _cx: &mut CallContext<'_>,
    _args: &CallArguments,
    status: &RequestStatus,
) -> Result<()> {
    went_well(status)
}

/// `MPI_Isend` and its variants.
pub fn started(cx: &mut CallContext<'_>, args: &CallArguments, how: SendMode) -> Result<()> {
    let message = outgoing(cx, args, USUAL)?;
    out(args.ptr(6), "request")?;
    cx.rank().p2p.has_room()?;
    let comm = message.comm.clone();
    let request = begin(cx, message, how)?;
    let handle =
        cx.rank().p2p.insert_message(&comm, RequestEntry::Once(request), RequestKind::Send)?;
    cx.memory().write_i32(args.ptr(6), handle)
}
