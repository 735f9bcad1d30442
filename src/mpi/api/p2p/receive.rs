//! `MPI_Recv` and `MPI_Irecv`.

use std::sync::Arc;

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::Result;

use super::check::{check_non_null, check_receive, status_result};
use super::status::write_status;
use super::{RequestEntry, RequestKind};

/// Starts `MPI_Recv`. The dispatcher waits for the returned request.
pub fn start_blocking(cx: &mut CallContext<'_>, args: MPI_Recv) -> Result<Arc<RankRequest>> {
    Ok(check_receive(cx, args.typed_buf(), args.source, args.tag, args.comm)?.start_blocking(cx))
}

/// Finishes `MPI_Recv` once its request is complete.
pub fn finish_blocking(
    cx: &mut CallContext<'_>,
    args: MPI_Recv,
    status: &RequestStatus,
) -> Result<()> {
    write_status(cx.memory(), args.status, status, false)?;
    status_result(status)
}

pub fn nonblocking(cx: &mut CallContext<'_>, args: MPI_Irecv) -> Result<()> {
    let message = check_receive(cx, args.typed_buf(), args.source, args.tag, args.comm)?;
    check_non_null(args.request, "request")?;
    cx.rank().p2p.check_capacity()?;
    let comm = message.comm.clone();
    let entry = RequestEntry::Once(message.start(cx));
    let handle = cx.rank().p2p.insert_message(&comm, entry, RequestKind::Receive)?;
    cx.memory().write_i32(args.request, handle)
}
