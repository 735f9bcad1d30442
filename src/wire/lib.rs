//! The messages between nodes and their encoding, with one module per subject. `wire` contains
//! only data, and knows nothing about connections or actors.
//!
//! Messages are rkyv archives, which are validated when they are read: invalid bytes cause a
//! [`MalformedMessage`] error, never a panic. Bulk data such as inputs, outputs and blobs is not
//! part of the archive, but travels with it as the message's *body*.
//!
//! The layout of an archive depends on the order of its type's fields and variants, and some types
//! are also stored on disk. Names are not encoded.

pub mod actors;
pub mod blobs;
pub mod calls;
pub mod consensus;
pub mod function;
pub mod gc;
pub mod inspection;
pub mod jobs;
pub mod monitor;
pub mod mpi;
pub mod net;
pub mod objects;
pub mod optional_call_id;
pub mod protocol;
mod settings_error;
pub mod state;
pub mod users;

use rkyv::api::high::{HighDeserializer, HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Error;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Deserialize, Serialize};

pub use self::protocol::{PROTOCOL_MAX, PROTOCOL_MIN};
pub use self::settings_error::InvalidSettings;

/// Maximum size of a message's archive, excluding its body, in bytes. It is checked before
/// allocation.
pub const MAX_ARCHIVE_BYTES: usize = 1 << 20;

/// Bytes that do not decode as the expected message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed {what}: {reason}")]
pub struct MalformedMessage {
    /// The message that was expected.
    pub what: &'static str,
    pub reason: String,
}

/// A type that can be sent.
pub trait WireEncode:
    for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, Error>>
{
}
impl<T> WireEncode for T where
    T: for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, Error>>
{
}

/// Appends the archive of `message` to `into`, which must be empty for the archive to be aligned.
///
/// # Panics
/// Never on the types of this module: their serializers cannot fail.
pub fn encode_into<T: WireEncode>(message: &T, into: AlignedVec) -> AlignedVec {
    rkyv::api::high::to_bytes_in::<_, Error>(message, into)
        .unwrap_or_else(|error| unreachable!("a wire type failed to serialize: {error}"))
}

/// The archive of `message` in a buffer of its own.
pub fn encode<T: WireEncode>(message: &T) -> AlignedVec {
    encode_into(message, AlignedVec::new())
}

/// Redacts memory addresses from an error text, because the text is sent to the peer.
fn redact_addresses(text: &str) -> String {
    let mut parts = text.split("0x");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        out.push_str("0x?");
        out.push_str(part.trim_start_matches(|c: char| c.is_ascii_hexdigit()));
    }
    out
}

/// Decodes a message from bytes of any alignment. `what` names the message in the error.
pub fn decode<T>(what: &'static str, bytes: &[u8]) -> Result<T, MalformedMessage>
where
    T: Archive,
    T::Archived:
        for<'a> CheckBytes<HighValidator<'a, Error>> + Deserialize<T, HighDeserializer<Error>>,
{
    let read = |bytes: &[u8]| {
        rkyv::from_bytes::<T, Error>(bytes).map_err(|error| MalformedMessage {
            what,
            reason: redact_addresses(&error.to_string()),
        })
    };
    if bytes.as_ptr().align_offset(AlignedVec::<16>::ALIGNMENT) == 0 {
        return read(bytes);
    }
    let mut aligned = AlignedVec::<16>::with_capacity(bytes.len());
    aligned.extend_from_slice(bytes);
    read(&aligned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_do_not_leak_addresses() {
        let text = "ptr 0x7ffd01ab size 5 in range 0x7ffd0000..0x7ffd00ff (at 0x1)";
        assert_eq!(redact_addresses(text), "ptr 0x? size 5 in range 0x?..0x? (at 0x?)");
        assert_eq!(redact_addresses("invalid discriminant"), "invalid discriminant");
    }
}
