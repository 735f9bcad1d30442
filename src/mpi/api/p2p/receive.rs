//! `MPI_Recv` and `MPI_Irecv`.

use std::sync::Arc;

use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::{RankRequest, RequestStatus};
use crate::mpi::error::Result;

use super::check::{USUAL, incoming, out, went_well};
use super::status::write_status;
use super::{RequestEntry, RequestKind};

/// Starts `MPI_Recv`. The dispatcher waits for the returned request.
pub fn blocking(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<Arc<RankRequest>> {
    Ok(incoming(cx, args, USUAL)?.expect(cx))
}

/// Finishes `MPI_Recv` once its request is complete.
pub fn received(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    status: &RequestStatus,
) -> Result<()> {
    write_status(cx.memory(), args.ptr(6), status, false)?;
    went_well(status)
}

/// `MPI_Irecv`
pub fn started(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let message = incoming(cx, args, USUAL)?;
    out(args.ptr(6), "request")?;
    cx.rank().p2p.has_room()?;
    let comm = message.comm.clone();
    let request = message.begin(cx);
    let handle =
        cx.rank().p2p.insert_message(&comm, RequestEntry::Once(request), RequestKind::Receive)?;
    cx.memory().write_i32(args.ptr(6), handle)
}
