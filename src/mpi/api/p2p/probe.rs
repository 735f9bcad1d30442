//! Probes, matching probes and matched receives.

use std::sync::Arc;

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::{
    MatchPattern, MemorySpan, ProbeResult, ProbedMessage, RankRequest, ReceiveTarget, RequestStatus,
};
use crate::error::{Result, error};
use crate::image::persist;

use super::check::{
    check_buffer, check_non_null, describe_error, match_pattern, span_arg, status_result,
};
use super::status::{PROC_NULL_STATUS, write_status};
use super::test::report_pending;
use super::{MAX_REQUESTS, RequestEntry, RequestKind};

/// A message that a matching probe has removed from the queue.
#[derive(Debug)]
pub struct MatchedMessage {
    message: ProbedMessage,
    comm: Arc<Communicator>,
}

fn status_of(found: &ProbeResult) -> RequestStatus {
    RequestStatus {
        source: i32::try_from(found.envelope.source).unwrap_or(c::MPI_ANY_SOURCE),
        tag: found.envelope.tag,
        bytes: found.bytes,
        ..RequestStatus::EMPTY
    }
}

/// Parses the source, tag and communicator arguments.
fn probe_args(
    cx: &mut CallContext<'_>,
    source: i32,
    tag: i32,
    comm: i32,
) -> Result<(Arc<Communicator>, Option<MatchPattern>)> {
    let comm = cx.rank().comm(comm)?;
    let pattern = match_pattern(&comm, source, tag)?;
    Ok((comm, pattern))
}

fn try_probe(cx: &mut CallContext<'_>, pattern: &MatchPattern) -> Result<Option<ProbeResult>> {
    cx.rank().endpoint.checked_probe(pattern).or_else(|class| error(class, describe_error(class)))
}

async fn wait_for_message(cx: &mut CallContext<'_>, pattern: &MatchPattern) -> Result<ProbeResult> {
    let endpoint = cx.rank().endpoint.clone();
    cx.set_awaited([&RankRequest::pending_receive(pattern)]);
    let found = cx.wait_or_stop(&[], endpoint.wait_probe(pattern)).await?;
    found.or_else(|class| error(class, describe_error(class)))
}

pub async fn probe(cx: &mut CallContext<'_>, args: MPI_Probe) -> Result<()> {
    let (_, pattern) = probe_args(cx, args.source, args.tag, args.comm)?;
    let status = match pattern {
        Some(pattern) => status_of(&wait_for_message(cx, &pattern).await?),
        None => PROC_NULL_STATUS,
    };
    write_status(cx.memory(), args.status, &status, false)
}

pub async fn iprobe(cx: &mut CallContext<'_>, args: MPI_Iprobe) -> Result<()> {
    let (_, pattern) = probe_args(cx, args.source, args.tag, args.comm)?;
    check_non_null(args.flag, "flag")?;
    let status = match pattern {
        Some(pattern) => try_probe(cx, &pattern)?.map(|found| status_of(&found)),
        None => Some(PROC_NULL_STATUS),
    };
    match status {
        None => report_pending(cx, args.flag).await,
        Some(status) => {
            cx.memory().write_i32(args.flag, 1)?;
            write_status(cx.memory(), args.status, &status, false)
        }
    }
}

pub async fn mprobe(cx: &mut CallContext<'_>, args: MPI_Mprobe) -> Result<()> {
    let (comm, pattern) = probe_args(cx, args.source, args.tag, args.comm)?;
    check_non_null(args.message, "message")?;
    check_capacity(cx)?;
    let Some(pattern) = pattern else {
        return write_no_proc(cx, args.message, args.status);
    };
    loop {
        // Another thread or a failure may remove the message after the wait.
        wait_for_message(cx, &pattern).await?;
        if let Some((found, message)) = cx.rank().endpoint.matched_probe(&pattern) {
            let matched = MatchedMessage { message, comm };
            return write_message(cx, &found, matched, args.message, args.status);
        }
    }
}

pub async fn improbe(cx: &mut CallContext<'_>, args: MPI_Improbe) -> Result<()> {
    let (comm, pattern) = probe_args(cx, args.source, args.tag, args.comm)?;
    check_non_null(args.flag, "flag")?;
    check_non_null(args.message, "message")?;
    check_capacity(cx)?;
    let Some(pattern) = pattern else {
        cx.memory().write_i32(args.flag, 1)?;
        return write_no_proc(cx, args.message, args.status);
    };
    try_probe(cx, &pattern)?;
    match cx.rank().endpoint.matched_probe(&pattern) {
        None => report_pending(cx, args.flag).await,
        Some((found, message)) => {
            cx.memory().write_i32(args.flag, 1)?;
            write_message(cx, &found, MatchedMessage { message, comm }, args.message, args.status)
        }
    }
}

fn check_capacity(cx: &mut CallContext<'_>) -> Result<()> {
    match cx.rank().p2p.messages.count() < MAX_REQUESTS {
        true => Ok(()),
        false => error(c::MPI_ERR_OTHER, "too many matched messages have not been received"),
    }
}

fn write_no_proc(cx: &mut CallContext<'_>, message: u32, status: u32) -> Result<()> {
    cx.memory().write_i32(message, c::MPI_MESSAGE_NO_PROC)?;
    write_status(cx.memory(), status, &PROC_NULL_STATUS, false)
}

fn write_message(
    cx: &mut CallContext<'_>,
    found: &ProbeResult,
    matched: MatchedMessage,
    message: u32,
    status: u32,
) -> Result<()> {
    let Some(handle) = cx.rank().p2p.messages.insert(matched) else {
        return error(c::MPI_ERR_OTHER, "too many matched messages have not been received");
    };
    cx.memory().write_i32(message, handle)?;
    write_status(cx.memory(), status, &status_of(found), false)
}

/// Starts a matched receive, and sets the program's handle to `MPI_MESSAGE_NULL`.
fn start_receive(
    cx: &mut CallContext<'_>,
    buffer: BufferArguments,
    message: u32,
) -> Result<(Arc<RankRequest>, Option<Arc<Communicator>>)> {
    check_non_null(message, "message")?;
    let handle = cx.memory().read_i32(message)?;
    let is_no_proc = handle == c::MPI_MESSAGE_NO_PROC;
    let comm = match cx.rank().p2p.messages.get(handle) {
        Some(matched) => Some(matched.comm.clone()),
        None if is_no_proc => None,
        None => return error(c::MPI_ERR_REQUEST, format!("invalid message handle {handle:#x}")),
    };
    cx.rank().p2p.error_comm.clone_from(&comm);
    let span: MemorySpan = span_arg(cx, buffer)?;
    check_buffer(&span, buffer.datatype, false)?;
    cx.rank().p2p.check_capacity()?;
    cx.rank().p2p.error_comm = None;
    cx.memory().write_i32(message, c::MPI_MESSAGE_NULL)?;
    let request = match cx.rank().p2p.messages.remove(handle) {
        Some(matched) => {
            cx.rank().endpoint.receive_matched(matched.message, ReceiveTarget::Guest(span))
        }
        None => RankRequest::completed(PROC_NULL_STATUS),
    };
    Ok((request, comm))
}

pub async fn mrecv(cx: &mut CallContext<'_>, args: MPI_Mrecv) -> Result<()> {
    let (request, comm) = start_receive(cx, args.typed_buf(), args.message)?;
    let status = cx.wait(request.done()).await;
    write_status(cx.memory(), args.status, &status, false)?;
    if status.error != c::MPI_SUCCESS {
        cx.rank().p2p.error_comm = comm;
    }
    status_result(&status)
}

pub fn imrecv(cx: &mut CallContext<'_>, args: MPI_Imrecv) -> Result<()> {
    check_non_null(args.request, "request")?;
    let (request, comm) = start_receive(cx, args.typed_buf(), args.message)?;
    let (p2p, entry) = (&mut cx.rank().p2p, RequestEntry::Once(request));
    let handle = match comm {
        // The message is already matched, so cancelling the request has no effect.
        Some(comm) => p2p.insert_message(&comm, entry, RequestKind::Receive)?,
        None => p2p.insert(entry)?,
    };
    cx.memory().write_i32(args.request, handle)
}

persist! { opaque MatchedMessage, "has not received a message from MPI_Mprobe" }
