//! Copies the payload of a message from the sender's memory to the receiver's.

use bytes::Bytes;

use super::inbox::MessageBody;
use super::message_ring::ShortMessage;
use super::{MemorySpan, ReceiveTarget, RequestStatus, SendPayload};
use crate::constants as c;
use crate::error::{MpiError, Result};

/// The number of bytes that are packed at a time, for a non-contiguous datatype.
pub const FRAGMENT_BYTES: u64 = 256 << 10;
/// The largest payload that may be copied into host memory.
const MAX_HOST_PAYLOAD: u64 = 1 << 30;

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
    pub(super) fn pack_into(&self, into: &mut [u8]) -> bool {
        match self {
            Self::Guest(span) => {
                span.datatype.pack(&span.memory, span.address, span.count, 0, into).is_ok()
            }
            Self::Host(bytes) => {
                into.copy_from_slice(bytes);
                true
            }
        }
    }

    /// Packs bytes `offset..offset + len` of the payload.
    pub(super) fn pack(&self, offset: u64, len: u64) -> Result<Bytes> {
        match self {
            Self::Guest(span) => Ok(span.pack(offset, len)?.into()),
            Self::Host(bytes) => {
                let at = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
                Ok(bytes.slice(at(offset)..at(offset.saturating_add(len))))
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
    pub(super) fn contiguous_address(&self) -> Option<u64> {
        let (from, _) = self.datatype.contiguous_range(self.count)?;
        self.address.checked_add_signed(from)
    }

    fn pack(&self, offset: u64, len: u64) -> Result<Vec<u8>> {
        let is_in_bounds = len > 0 && offset.saturating_add(len) <= self.bytes();
        if is_in_bounds && let Some(at) = self.contiguous_address() {
            let mut bytes = allocate_empty(len)?;
            self.memory.append_to(at.saturating_add(offset), len, &mut bytes)?;
            return Ok(bytes);
        }
        let mut bytes = allocate_zeroed(len)?;
        self.datatype.pack(&self.memory, self.address, self.count, offset, &mut bytes)?;
        Ok(bytes)
    }

    /// Unpacks as much of a short message as fits, and returns the status of the receive.
    pub(super) fn unpack_short(&self, message: &ShortMessage) -> RequestStatus {
        let all = message.bytes();
        let fits = all.get(..usize::try_from(self.bytes()).unwrap_or(usize::MAX)).unwrap_or(all);
        let (bytes, error) = match self.unpack(0, fits) {
            Ok(()) if fits.len() < all.len() => (fits.len(), c::MPI_ERR_TRUNCATE),
            Ok(()) => (fits.len(), c::MPI_SUCCESS),
            Err(error) => (0, error_class(&error)),
        };
        RequestStatus::received(&message.envelope, bytes as u64, error)
    }

    /// Unpacks bytes into the buffer, starting at this offset of its packed form.
    pub(super) fn unpack(&self, offset: u64, bytes: &[u8]) -> Result<()> {
        self.datatype.unpack(&self.memory, self.address, self.count, offset, bytes)
    }
}

impl ReceiveTarget {
    /// Returns the size of the largest message that fits.
    pub(super) fn capacity(&self) -> u64 {
        match self {
            Self::Guest(span) => span.bytes(),
            Self::Host(max_len) => *max_len,
        }
    }
}

/// Allocates a zeroed buffer, or fails with `MPI_ERR_NO_MEM`.
pub fn allocate_zeroed(len: u64) -> Result<Vec<u8>> {
    let mut bytes = allocate_empty(len)?;
    bytes.resize(usize::try_from(len).expect("the allocation has checked the length"), 0);
    Ok(bytes)
}

/// Allocates an empty vector with this capacity, or fails with `MPI_ERR_NO_MEM`.
pub fn allocate_empty(len: u64) -> Result<Vec<u8>> {
    let too_large = || MpiError::new(c::MPI_ERR_NO_MEM, "the message is too large to buffer");
    let len =
        usize::try_from(len).ok().filter(|_| len <= MAX_HOST_PAYLOAD).ok_or_else(too_large)?;
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(len).map_err(|_| too_large())?;
    Ok(bytes)
}

/// Copies as much of a payload as fits into the target. The payload must be on this node.
pub fn copy(
    target: &ReceiveTarget,
    body: &MessageBody,
) -> std::result::Result<CopyResult, CopyFault> {
    let source_fault = |error: MpiError| CopyFault::Source(error_class(&error));
    let target_fault = |error: MpiError| CopyFault::Target(error_class(&error));
    match (target, body) {
        (_, MessageBody::Remote(..)) => Err(CopyFault::Source(c::MPI_ERR_INTERN)),
        (ReceiveTarget::Host(max_len), MessageBody::Host(bytes)) => {
            let len = usize::try_from(*max_len).unwrap_or(usize::MAX).min(bytes.len());
            Ok((len as u64, Some(bytes.slice(..len))))
        }
        (ReceiveTarget::Host(max_len), MessageBody::Guest(span)) => {
            let len = span.bytes().min(*max_len);
            let bytes = span.pack(0, len).map_err(source_fault)?;
            Ok((len, Some(bytes.into())))
        }
        (ReceiveTarget::Guest(span), MessageBody::Host(bytes)) => {
            let capacity = usize::try_from(span.bytes()).unwrap_or(usize::MAX);
            let bytes = bytes.get(..capacity).unwrap_or(bytes);
            span.unpack(0, bytes).map_err(target_fault)?;
            Ok((bytes.len() as u64, None))
        }
        (ReceiveTarget::Guest(to), MessageBody::Guest(from)) => {
            let len = from.bytes().min(to.bytes());
            if let (Some(to_at), Some(from_at)) =
                (to.contiguous_address(), from.contiguous_address())
            {
                to.memory.copy(to_at, &from.memory, from_at, len).map_err(target_fault)?;
                return Ok((len, None));
            }
            let mut buffer = allocate_zeroed(len.min(FRAGMENT_BYTES)).map_err(target_fault)?;
            let mut copied = 0;
            while copied < len {
                let fragment_len =
                    usize::try_from(len - copied).unwrap_or(usize::MAX).min(buffer.len());
                let bytes = &mut buffer[..fragment_len];
                from.datatype
                    .pack(&from.memory, from.address, from.count, copied, bytes)
                    .map_err(source_fault)?;
                to.unpack(copied, bytes).map_err(target_fault)?;
                copied += fragment_len as u64;
            }
            Ok((len, None))
        }
    }
}

fn error_class(error: &MpiError) -> i32 {
    error.class().unwrap_or(c::MPI_ERR_OTHER)
}
