//! Validates the arguments of sends and receives in this order: communicator, count, datatype,
//! rank, tag, buffer. The first invalid argument determines the error class.

use std::sync::Arc;

use crate::api::context::CallContext;
use crate::api::types;
use crate::arguments::{BufferArguments, element_count};
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::{
    Envelope, MatchPattern, MemorySpan, RankRequest, ReceiveTarget, RequestStatus, SendCompletion,
    SendPayload,
};
use crate::error::{Result, error};
use crate::image::persist;

use super::{TAG_UB, status};

/// The handles of predefined objects are below this value.
const FIRST_USER_HANDLE: i32 = 0x1000;
/// The maximum size of a message in bytes, which is that of a 32-bit memory.
const MAX_MESSAGE_BYTES: u64 = 1 << 32;

/// A validated send. The destination is a world rank, or `None` for `MPI_PROC_NULL`.
#[derive(Debug, Clone)]
pub struct CheckedSend {
    pub comm: Arc<Communicator>,
    pub destination: Option<u32>,
    pub envelope: Envelope,
    pub span: MemorySpan,
}

/// A validated receive. `pattern` is `None` if the source is `MPI_PROC_NULL`.
#[derive(Debug, Clone)]
pub struct CheckedReceive {
    pub comm: Arc<Communicator>,
    pub pattern: Option<MatchPattern>,
    pub span: MemorySpan,
}

pub fn check_non_null(address: u32, name: &str) -> Result<()> {
    match address {
        0 => error(c::MPI_ERR_ARG, format!("`{name}` is a null pointer")),
        _ => Ok(()),
    }
}

pub fn check_send(
    cx: &mut CallContext<'_>,
    buffer: BufferArguments,
    dest: i32,
    tag: i32,
    comm: i32,
) -> Result<CheckedSend> {
    let comm = cx.rank().comm(comm)?;
    let span = span_arg(cx, buffer)?;
    let destination = world_rank_of(&comm, dest)?;
    if !(0..=TAG_UB).contains(&tag) {
        return error(c::MPI_ERR_TAG, format!("invalid tag {tag}"));
    }
    check_buffer(&span, buffer.datatype, true)?;
    let envelope = Envelope { context: comm.context, source: comm.rank, tag };
    Ok(CheckedSend { comm, destination, envelope, span })
}

pub fn check_receive(
    cx: &mut CallContext<'_>,
    buffer: BufferArguments,
    source: i32,
    tag: i32,
    comm: i32,
) -> Result<CheckedReceive> {
    let comm = cx.rank().comm(comm)?;
    let span = span_arg(cx, buffer)?;
    let pattern = match_pattern(&comm, source, tag)?;
    check_buffer(&span, buffer.datatype, false)?;
    Ok(CheckedReceive { comm, pattern, span })
}

/// Builds the match pattern of a receive or probe. Returns `None` if the source is `MPI_PROC_NULL`.
pub fn match_pattern(comm: &Communicator, source: i32, tag: i32) -> Result<Option<MatchPattern>> {
    let world_source = match source {
        c::MPI_ANY_SOURCE => Some(None),
        _ => world_rank_of(comm, source)?.map(Some),
    };
    if tag != c::MPI_ANY_TAG && !(0..=TAG_UB).contains(&tag) {
        return error(c::MPI_ERR_TAG, format!("invalid tag {tag}"));
    }
    let tag = Some(tag).filter(|tag| *tag != c::MPI_ANY_TAG);
    let (context, source) = (comm.context, u32::try_from(source).ok());
    Ok(world_source.map(|world_source| MatchPattern { context, source, world_source, tag }))
}

/// Translates a rank of a communicator to a world rank. Returns `None` for `MPI_PROC_NULL`.
pub fn world_rank_of(comm: &Communicator, rank: i32) -> Result<Option<u32>> {
    if rank == c::MPI_PROC_NULL {
        return Ok(None);
    }
    match u32::try_from(rank).ok().and_then(|rank| comm.peers().world_rank(rank)) {
        Some(world) => Ok(Some(world)),
        None => {
            let last = comm.peers().size().saturating_sub(1);
            error(c::MPI_ERR_RANK, format!("invalid rank {rank} (valid ranks are 0 to {last})"))
        }
    }
}

/// Parses the buffer, count and datatype arguments, without validating the address.
pub fn span_arg(cx: &mut CallContext<'_>, buffer: BufferArguments) -> Result<MemorySpan> {
    let count = element_count(buffer.count)?;
    let datatype = types::committed_datatype(cx, buffer.datatype)?;
    let (memory, address) = (cx.memory().clone(), u64::from(buffer.address));
    Ok(MemorySpan { memory, address, count, datatype })
}

/// Validates the address of a buffer. With a predefined datatype, it must not be a sentinel value
/// such as `MPI_BOTTOM`, and a send buffer must lie in guest memory. All other buffers are checked
/// when they are copied.
pub fn check_buffer(span: &MemorySpan, datatype: i32, is_send: bool) -> Result<()> {
    let bytes = span.bytes();
    if bytes == 0 {
        return Ok(());
    }
    if is_send && bytes > MAX_MESSAGE_BYTES {
        return error(c::MPI_ERR_COUNT, format!("a message of {bytes} bytes is too large"));
    }
    let predefined = datatype < FIRST_USER_HANDLE;
    if predefined && span.address <= u64::from(c::MPI_BUFFER_AUTOMATIC.cast_unsigned()) {
        return error(c::MPI_ERR_BUFFER, format!("invalid buffer address {:#x}", span.address));
    }
    match predefined && is_send {
        true => span.memory.read_vec(span.address + bytes, 0).map(drop),
        false => Ok(()),
    }
}

impl CheckedSend {
    pub fn start(self, cx: &mut CallContext<'_>, mode: SendCompletion) -> Arc<RankRequest> {
        let payload = SendPayload::Guest(self.span);
        match self.destination {
            Some(to) => cx.rank().endpoint.send(to, self.envelope, payload, mode),
            None => RankRequest::completed(RequestStatus::EMPTY),
        }
    }
}

impl CheckedReceive {
    /// Posts the receive.
    pub fn start(self, cx: &mut CallContext<'_>) -> Arc<RankRequest> {
        match self.pattern {
            Some(pattern) => cx.rank().endpoint.receive(pattern, ReceiveTarget::Guest(self.span)),
            None => RankRequest::completed(status::PROC_NULL_STATUS),
        }
    }

    /// Posts the receive of a blocking call, which may busy-poll for the message from the start.
    pub fn start_blocking(self, cx: &mut CallContext<'_>) -> Arc<RankRequest> {
        match self.pattern {
            Some(pattern) => cx.receive_polling(pattern, ReceiveTarget::Guest(self.span)),
            None => RankRequest::completed(status::PROC_NULL_STATUS),
        }
    }
}

/// Converts the status of a blocking operation to the result of its call.
pub fn status_result(status: &RequestStatus) -> Result<()> {
    match status.error {
        c::MPI_SUCCESS => Ok(()),
        class => error(class, describe_error(class)),
    }
}

pub fn describe_error(class: i32) -> &'static str {
    match class {
        c::MPI_ERR_TRUNCATE => "the message is larger than the receive buffer",
        c::MPI_ERR_BUFFER => "the message buffer is outside the program's memory",
        c::MPIX_ERR_PROC_FAILED => "a process that the message depends on has failed",
        c::MPIX_ERR_PROC_FAILED_PENDING => "a potential sender of the message has failed",
        c::MPIX_ERR_REVOKED => "the communicator was revoked",
        c::MPI_ERR_QUOTA => "the user's storage quota is exhausted",
        c::MPI_ERR_NO_SPACE => "there is no space for the file's data",
        c::MPI_ERR_IO => "the file could not be read or written",
        _ => "the message could not be delivered",
    }
}

persist! { struct CheckedSend { comm, destination, envelope, span } }
persist! { struct CheckedReceive { comm, pattern, span } }
