//! `MPI_Sendrecv` and its variants.

use bytes::Bytes;

use crate::api::context::CallContext;
use crate::arguments::BufferArguments;
use crate::constants as c;
use crate::engine::{RankRequest, RequestStatus, SendCompletion, SendPayload};
use crate::error::{Result, error};

use super::RequestEntry;
use super::check::{
    CheckedReceive, CheckedSend, check_non_null, check_receive, check_send, status_result,
};
use super::entry::combine_statuses;
use super::status::write_status;

/// The largest message, in bytes, that may be copied to host memory for an in-place exchange or a
/// buffered send.
const MAX_HOST_COPY: u64 = 1 << 30;

#[derive(Clone, Copy)]
pub struct SendrecvArguments {
    pub send: BufferArguments,
    pub dest: i32,
    pub sendtag: i32,
    pub receive: BufferArguments,
    pub source: i32,
    pub recvtag: i32,
    pub comm: i32,
}

fn check_arguments(
    cx: &mut CallContext<'_>,
    args: SendrecvArguments,
) -> Result<(CheckedSend, CheckedReceive)> {
    let send = check_send(cx, args.send, args.dest, args.sendtag, args.comm)?;
    Ok((send, check_receive(cx, args.receive, args.source, args.recvtag, args.comm)?))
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
    args: SendrecvArguments,
    in_place: bool,
    output: u32,
) -> Result<()> {
    let requests: [_; 2] = match cx.take_resumed().try_into() {
        Ok(resumed) => resumed,
        Err(_) => {
            let messages = check_arguments(cx, args)?;
            start(cx, messages, in_place)?.into()
        }
    };
    let [send, receive] = &requests;
    let endpoint = cx.rank().endpoint.clone();
    let completion =
        async { combine_statuses(&send.done().await, endpoint.wait_for_receive(receive).await) };
    let status = cx.wait_or_stop(&requests, completion).await?;
    write_status(cx.memory(), output, &status, false)?;
    status_result(&status)
}

/// `MPI_Isendrecv`, `MPI_Isendrecv_replace`
pub fn nonblocking(
    cx: &mut CallContext<'_>,
    args: SendrecvArguments,
    in_place: bool,
    output: u32,
) -> Result<()> {
    let messages = check_arguments(cx, args)?;
    check_non_null(output, "request")?;
    cx.rank().p2p.check_capacity()?;
    let comm = messages.0.comm.clone();
    let (send, receive) = start(cx, messages, in_place)?;
    let handle = cx.rank().p2p.insert_on(&comm, RequestEntry::Pair { send, receive })?;
    cx.memory().write_i32(output, handle)
}
