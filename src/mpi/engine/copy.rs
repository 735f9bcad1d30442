//! Copies the bytes of a message from the sender's memory to the receiver's.

use bytes::Bytes;

use super::inbox::MessageBody;
use super::message_ring::ShortMessage;
use super::{MemorySpan, RequestStatus, SendPayload, SendTarget};
use crate::mpi::constants as c;
use crate::mpi::error::Result;

/// What is copied at once where the elements do not lie in one piece.
pub const PIECE: u64 = 256 << 10;
/// Most bytes of one message that the host takes into memory of its own.
const MOST_HOST: u64 = 1 << 30;

/// What was copied: how many bytes, and those that went to the host.
pub type CopyResult = (u64, Option<Bytes>);

/// Whose fault it is that it cannot be copied, by the error's class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyFault {
    /// The sender's.
    Source(i32),
    /// The receiver's.
    Target(i32),
}

impl SendPayload {
    /// How many bytes it has.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Guest(span) => span.bytes(),
            Self::Host(bytes) => bytes.len() as u64,
        }
    }

    /// Copies all of it out; returns whether it could be read.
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

    /// Bytes `skip..skip + len` of it.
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
    /// Where its data begins, if it is one run of bytes.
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

    /// Copies a message in, as much as fits; returns the status of its receive.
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

    /// Copies bytes in, to the data from `skip` on.
    pub(super) fn unpack(&self, skip: u64, bytes: &[u8]) -> Result<()> {
        self.datatype.unpack(&self.memory, self.at, self.count, skip, bytes)
    }
}

impl SendTarget {
    /// How many bytes it takes.
    pub(super) fn room(&self) -> u64 {
        match self {
            Self::Guest(span) => span.bytes(),
            Self::Host(most) => *most,
        }
    }
}

/// So many bytes of the host, unless that is too much.
pub fn host_memory(len: u64) -> Result<Vec<u8>> {
    let mut bytes = host_room(len)?;
    bytes.resize(usize::try_from(len).unwrap_or_default(), 0);
    Ok(bytes)
}

/// An empty vector with room for as many.
pub fn host_room(len: u64) -> Result<Vec<u8>> {
    let none = || crate::mpi::error::MpiError::new(c::MPI_ERR_NO_MEM, "the message is too long");
    let len = usize::try_from(len).ok().filter(|len| *len as u64 <= MOST_HOST).ok_or_else(none)?;
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(len).map_err(|_| none())?;
    Ok(bytes)
}

/// Copies as much as fits. What is with another node is not copied here.
pub fn copy(target: &SendTarget, body: &MessageBody) -> std::result::Result<CopyResult, CopyFault> {
    let source = |error: crate::mpi::error::MpiError| CopyFault::Source(class(&error));
    let into = |error: crate::mpi::error::MpiError| CopyFault::Target(class(&error));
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
                let Some(bytes) = buffer.get_mut(..piece) else { break };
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

fn class(error: &crate::mpi::error::MpiError) -> i32 {
    error.class().unwrap_or(c::MPI_ERR_OTHER)
}
