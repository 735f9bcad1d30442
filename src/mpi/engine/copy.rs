//! Copies the payload of a message from the sender's memory to the receiver's.

use bytes::Bytes;

use super::inbox::MessageBody;
use super::message_ring::ShortMessage;
use super::{MemorySpan, RequestStatus, SendPayload, SendTarget};
use crate::mpi::constants as c;
use crate::mpi::error::{MpiError, Result};

/// The number of bytes that are packed at a time, for a stream or a non-contiguous datatype.
pub const PIECE: u64 = 256 << 10;
/// The largest payload that may be copied into host memory.
const MOST_HOST: u64 = 1 << 30;

/// The number of bytes copied, and the bytes themselves if the target is in host memory.
pub type CopyResult = (u64, Option<Bytes>);

/// The side whose buffer made a copy fail, with the error class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyFault {
    Source(i32),
    Target(i32),
}

impl SendPayload {
    /// Returns the packed size in bytes.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Guest(span) => span.bytes(),
            Self::Host(bytes) => bytes.len() as u64,
        }
    }

    /// Packs the whole payload into a slice of the same size. Returns `false` if it is unreadable.
    pub(super) fn read(&self, into: &mut [u8]) -> bool {
        match self {
            Self::Guest(span) => {
                span.datatype.pack(&span.memory, span.at, span.count, 0, into).is_ok()
            }
            Self::Host(bytes) => {
                into.copy_from_slice(bytes);
                true
            }
        }
    }

    /// Packs bytes `offset..offset + len` of the payload.
    pub(super) fn pack(&self, skip: u64, len: u64) -> Result<Bytes> {
        match self {
            Self::Guest(span) => Ok(span.pack(skip, len)?.into()),
            Self::Host(bytes) => {
                let at = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
                Ok(bytes.slice(at(skip)..at(skip.saturating_add(len))))
            }
        }
    }
}

impl From<SendPayload> for MessageBody {
    fn from(payload: SendPayload) -> Self {
        match payload {
            SendPayload::Guest(span) => Self::Guest(span),
            SendPayload::Host(bytes) => Self::Host(bytes),
        }
    }
}

impl MemorySpan {
    /// Returns the address of the data, if it is contiguous.
    pub(super) fn run(&self) -> Option<u64> {
        let (from, _) = self.datatype.run(self.count)?;
        self.at.checked_add_signed(from)
    }

    fn pack(&self, skip: u64, len: u64) -> Result<Vec<u8>> {
        if let Some(at) = self.run().filter(|_| len > 0 && skip.saturating_add(len) <= self.bytes())
        {
            let mut bytes = host_room(len)?;
            self.memory.append_to(at.saturating_add(skip), len, &mut bytes)?;
            return Ok(bytes);
        }
        let mut bytes = host_memory(len)?;
        self.datatype.pack(&self.memory, self.at, self.count, skip, &mut bytes)?;
        Ok(bytes)
    }

    /// Unpacks as much of a short message as fits, and returns the status of the receive.
    pub(super) fn take_short(&self, message: &ShortMessage) -> RequestStatus {
        let all = message.bytes();
        let fits = all.get(..usize::try_from(self.bytes()).unwrap_or(usize::MAX)).unwrap_or(all);
        let (bytes, error) = match self.unpack(0, fits) {
            Ok(()) if fits.len() < all.len() => (fits.len(), c::MPI_ERR_TRUNCATE),
            Ok(()) => (fits.len(), c::MPI_SUCCESS),
            Err(error) => (0, class(&error)),
        };
        RequestStatus::received(&message.envelope, bytes as u64, error)
    }

    /// Unpacks bytes into the buffer, starting at this offset of its packed form.
    pub(super) fn unpack(&self, skip: u64, bytes: &[u8]) -> Result<()> {
        self.datatype.unpack(&self.memory, self.at, self.count, skip, bytes)
    }
}

impl SendTarget {
    /// Returns the size of the largest message that fits.
    pub(super) fn room(&self) -> u64 {
        match self {
            Self::Guest(span) => span.bytes(),
            Self::Host(most) => *most,
        }
    }
}

/// Allocates a zeroed buffer, or fails with `MPI_ERR_NO_MEM`.
pub fn host_memory(len: u64) -> Result<Vec<u8>> {
    let mut bytes = host_room(len)?;
    bytes.resize(usize::try_from(len).expect("the allocation has checked the length"), 0);
    Ok(bytes)
}

/// Allocates an empty vector with this capacity, or fails with `MPI_ERR_NO_MEM`.
pub fn host_room(len: u64) -> Result<Vec<u8>> {
    let none = || MpiError::new(c::MPI_ERR_NO_MEM, "the message is too large to buffer");
    let len = usize::try_from(len).ok().filter(|len| *len as u64 <= MOST_HOST).ok_or_else(none)?;
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(len).map_err(|_| none())?;
    Ok(bytes)
}

/// Copies as much of a payload as fits into the target. The payload must be on this node.
pub fn copy(target: &SendTarget, body: &MessageBody) -> std::result::Result<CopyResult, CopyFault> {
    let source = |error: MpiError| CopyFault::Source(class(&error));
    let into = |error: MpiError| CopyFault::Target(class(&error));
    match (target, body) {
        (_, MessageBody::Away(..)) => Err(CopyFault::Source(c::MPI_ERR_INTERN)),
        (SendTarget::Host(most), MessageBody::Host(bytes)) => {
            let len = usize::try_from(*most).unwrap_or(usize::MAX).min(bytes.len());
            Ok((len as u64, Some(bytes.slice(..len))))
        }
        (SendTarget::Host(most), MessageBody::Guest(span)) => {
            let len = span.bytes().min(*most);
            let bytes = span.pack(0, len).map_err(source)?;
            Ok((len, Some(bytes.into())))
        }
        (SendTarget::Guest(span), MessageBody::Host(bytes)) => {
            let room = usize::try_from(span.bytes()).unwrap_or(usize::MAX);
            let bytes = bytes.get(..room).unwrap_or(bytes);
            span.unpack(0, bytes).map_err(into)?;
            Ok((bytes.len() as u64, None))
        }
        (SendTarget::Guest(to), MessageBody::Guest(from)) => {
            let len = from.bytes().min(to.bytes());
            if let (Some(to_at), Some(from_at)) = (to.run(), from.run()) {
                to.memory.copy(to_at, &from.memory, from_at, len).map_err(into)?;
                return Ok((len, None));
            }
            let mut buffer = host_memory(len.min(PIECE)).map_err(into)?;
            let mut done = 0;
            while done < len {
                let piece = usize::try_from(len - done).unwrap_or(usize::MAX).min(buffer.len());
                let bytes = &mut buffer[..piece];
                from.datatype
                    .pack(&from.memory, from.at, from.count, done, bytes)
                    .map_err(source)?;
                to.unpack(done, bytes).map_err(into)?;
                done += piece as u64;
            }
            Ok((len, None))
        }
    }
}

fn class(error: &MpiError) -> i32 {
    error.class().unwrap_or(c::MPI_ERR_OTHER)
}
