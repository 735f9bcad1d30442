//! `MPI_Sendrecv` and its variants.

use bytes::Bytes;

use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::{RankRequest, RequestStatus, SendCompletion, SendPayload};
use crate::mpi::error::{Result, error};

use super::RequestEntry;
use super::check::{
    ArgumentPositions, CheckedReceive, CheckedSend, incoming, out, outgoing, went_well,
};
use super::entry::both;
use super::status::write_status;

/// The largest message, in bytes, that may be copied to host memory for an in-place exchange or a
/// buffered send.
const MAX_ASIDE: u64 = 1 << 30;

/// The send arguments of `MPI_Sendrecv`.
const TO: ArgumentPositions =
    ArgumentPositions { buffer: 0, count: 1, datatype: 2, peer: 3, tag: 4, comm: 10 };
/// The receive arguments of `MPI_Sendrecv`.
const FROM: ArgumentPositions =
    ArgumentPositions { buffer: 5, count: 6, datatype: 7, peer: 8, tag: 9, comm: 10 };
/// The send arguments of `MPI_Sendrecv_replace`.
const OLD: ArgumentPositions =
    ArgumentPositions { buffer: 0, count: 1, datatype: 2, peer: 3, tag: 4, comm: 7 };
/// The receive arguments of `MPI_Sendrecv_replace`.
const NEW: ArgumentPositions = ArgumentPositions { peer: 5, tag: 6, ..OLD };

fn messages(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    in_place: bool,
) -> Result<(CheckedSend, CheckedReceive)> {
    let (to, from) = if in_place { (OLD, NEW) } else { (TO, FROM) };
    Ok((outgoing(cx, args, to)?, incoming(cx, args, from)?))
}

type RequestPair = (std::sync::Arc<RankRequest>, std::sync::Arc<RankRequest>);

fn begin(
    cx: &mut CallContext<'_>,
    messages: (CheckedSend, CheckedReceive),
    in_place: bool,
) -> Result<RequestPair> {
    let (message, incoming) = messages;
    if !in_place {
        let receive = incoming.begin(cx);
        return Ok((message.begin(cx, SendCompletion::Standard), receive));
    }
    let Some(to) = message.to else {
        return Ok((RankRequest::completed(RequestStatus::EMPTY), incoming.begin(cx)));
    };
    let bytes = aside(&message)?;
    let receive = incoming.begin(cx);
    let payload = SendPayload::Host(bytes);
    let send = cx.rank().endpoint.send(to, message.envelope, payload, SendCompletion::Standard);
    Ok((send, receive))
}

/// Packs a message into host memory, because its buffer may be overwritten before it is sent.
pub fn aside(message: &CheckedSend) -> Result<Bytes> {
    let span = &message.span;
    let len = span.bytes();
    let len = match usize::try_from(len) {
        Ok(bytes) if len <= MAX_ASIDE => bytes,
        _ => {
            return error(c::MPI_ERR_COUNT, format!("{len} bytes are too many to buffer"));
        }
    };
    // The host must not allocate more than the size of the guest's memory.
    span.memory.read_vec(len as u64, 0)?;
    let mut bytes = vec![0; len];
    span.datatype.pack(&span.memory, span.at, span.count, 0, &mut bytes)?;
    Ok(bytes.into())
}

/// `MPI_Sendrecv`, `MPI_Sendrecv_replace`
pub async fn blocking(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    in_place: bool,
) -> Result<()> {
    let messages = messages(cx, args, in_place)?;
    let (send, receive) = begin(cx, messages, in_place)?;
    let endpoint = cx.rank().endpoint.clone();
    let ends = async { both(&send.done().await, endpoint.received(&receive).await) };
    let status = cx.wait(ends).await;
    write_status(cx.memory(), args.ptr(if in_place { 8 } else { 11 }), &status, false)?;
    went_well(&status)
}

/// `MPI_Isendrecv`, `MPI_Isendrecv_replace`
pub fn started(cx: &mut CallContext<'_>, args: &CallArguments, in_place: bool) -> Result<()> {
    let messages = messages(cx, args, in_place)?;
    let at = args.ptr(if in_place { 8 } else { 11 });
    out(at, "request")?;
    cx.rank().p2p.has_room()?;
    let comm = messages.0.comm.clone();
    let (send, receive) = begin(cx, messages, in_place)?;
    let handle = cx.rank().p2p.insert_on(&comm, RequestEntry::Pair { send, receive })?;
    cx.memory().write_i32(at, handle)
}
