//! `MPI_Sendrecv` and its variants.

use bytes::Bytes;

use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::engine::{RankRequest, RequestStatus, SendCompletion, SendPayload};
use crate::error::{Result, error};

use super::RequestEntry;
use super::check::{
    ArgumentPositions, CheckedReceive, CheckedSend, check_non_null, check_receive, check_send,
    status_result,
};
use super::entry::combine_statuses;
use super::status::write_status;

/// The largest message, in bytes, that may be copied to host memory for an in-place exchange or a
/// buffered send.
const MAX_HOST_COPY: u64 = 1 << 30;

/// The send arguments of `MPI_Sendrecv`.
const SEND_ARGS: ArgumentPositions =
    ArgumentPositions { buffer: 0, count: 1, datatype: 2, peer: 3, tag: 4, comm: 10 };
/// The receive arguments of `MPI_Sendrecv`.
const RECEIVE_ARGS: ArgumentPositions =
    ArgumentPositions { buffer: 5, count: 6, datatype: 7, peer: 8, tag: 9, comm: 10 };
/// The send arguments of `MPI_Sendrecv_replace`.
const REPLACE_SEND_ARGS: ArgumentPositions =
    ArgumentPositions { buffer: 0, count: 1, datatype: 2, peer: 3, tag: 4, comm: 7 };
/// The receive arguments of `MPI_Sendrecv_replace`.
const REPLACE_RECEIVE_ARGS: ArgumentPositions =
    ArgumentPositions { peer: 5, tag: 6, ..REPLACE_SEND_ARGS };

fn check_arguments(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    in_place: bool,
) -> Result<(CheckedSend, CheckedReceive)> {
    let (send_args, receive_args) = match in_place {
        true => (REPLACE_SEND_ARGS, REPLACE_RECEIVE_ARGS),
        false => (SEND_ARGS, RECEIVE_ARGS),
    };
    Ok((check_send(cx, args, send_args)?, check_receive(cx, args, receive_args)?))
}

type RequestPair = (std::sync::Arc<RankRequest>, std::sync::Arc<RankRequest>);

fn start(
    cx: &mut CallContext<'_>,
    (message, incoming): (CheckedSend, CheckedReceive),
    in_place: bool,
) -> Result<RequestPair> {
    if !in_place {
        let receive = incoming.start(cx);
        return Ok((message.start(cx, SendCompletion::Standard), receive));
    }
    let Some(destination) = message.destination else {
        return Ok((RankRequest::completed(RequestStatus::EMPTY), incoming.start(cx)));
    };
    let payload = SendPayload::Host(copy_to_host(&message)?);
    let receive = incoming.start(cx);
    let send =
        cx.rank().endpoint.send(destination, message.envelope, payload, SendCompletion::Standard);
    Ok((send, receive))
}

/// Packs a message into host memory, because its buffer may be overwritten before it is sent.
pub fn copy_to_host(message: &CheckedSend) -> Result<Bytes> {
    let span = &message.span;
    let len = span.bytes();
    let len = match usize::try_from(len) {
        Ok(bytes) if len <= MAX_HOST_COPY => bytes,
        _ => return error(c::MPI_ERR_COUNT, format!("{len} bytes are too many to buffer")),
    };
    // The host must not allocate more than the size of the guest's memory.
    span.memory.read_vec(len as u64, 0)?;
    let mut bytes = vec![0; len];
    span.datatype.pack(&span.memory, span.address, span.count, 0, &mut bytes)?;
    Ok(bytes.into())
}

/// `MPI_Sendrecv`, `MPI_Sendrecv_replace`
pub async fn blocking(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    in_place: bool,
) -> Result<()> {
    let messages = check_arguments(cx, args, in_place)?;
    let (send, receive) = start(cx, messages, in_place)?;
    let endpoint = cx.rank().endpoint.clone();
    let completion =
        async { combine_statuses(&send.done().await, endpoint.wait_for_receive(&receive).await) };
    let status = cx.wait(completion).await;
    write_status(cx.memory(), args.ptr(if in_place { 8 } else { 11 }), &status, false)?;
    status_result(&status)
}

/// `MPI_Isendrecv`, `MPI_Isendrecv_replace`
pub fn nonblocking(cx: &mut CallContext<'_>, args: &CallArguments, in_place: bool) -> Result<()> {
    let messages = check_arguments(cx, args, in_place)?;
    let request_address = args.ptr(if in_place { 8 } else { 11 });
    check_non_null(request_address, "request")?;
    cx.rank().p2p.check_capacity()?;
    let comm = messages.0.comm.clone();
    let (send, receive) = start(cx, messages, in_place)?;
    let handle = cx.rank().p2p.insert_on(&comm, RequestEntry::Pair { send, receive })?;
    cx.memory().write_i32(request_address, handle)
}
