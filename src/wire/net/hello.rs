//! The handshake message that both sides of a connection send first. It has the sender's identity
//! and the protocol versions that it supports.
//!
//! Any two builds must be able to read it before they know whether they are compatible. It is
//! therefore the only message that is not an archive, and its layout never changes. A later version
//! may only append bytes, which older versions skip.

use faasm_types::id::{ClusterId, Incarnation, NodeId};

use crate::MalformedMessage;
use crate::protocol::ProtocolRange;

pub const MAGIC: [u8; 8] = *b"faasmnet";
/// The size of the magic and of the length field that follows it.
pub const PREFIX_LEN: usize = MAGIC.len() + 2;
/// Bytes after the prefix, in this version.
const REST_LEN: usize = 2 + 2 + 16 + 8 + 8;
/// Maximum number of bytes after the prefix, in any version.
pub const MAX_REST: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HelloMessage {
    /// The range of protocol versions that the sender supports.
    pub protocol_min: u16,
    pub protocol_max: u16,
    pub cluster: ClusterId,
    pub node: NodeId,
    pub incarnation: Incarnation,
}

impl HelloMessage {
    /// The hello of this build.
    pub fn new(cluster: ClusterId, node: NodeId, incarnation: Incarnation) -> Self {
        let ProtocolRange { min, max } = ProtocolRange::supported();
        Self { protocol_min: min, protocol_max: max, cluster, node, incarnation }
    }

    /// The newest protocol version that both senders support.
    pub fn negotiate(&self, other: &Self) -> Option<u16> {
        let range =
            |hello: &Self| ProtocolRange { min: hello.protocol_min, max: hello.protocol_max };
        range(self).negotiate(range(other))
    }

    /// Encodes the message, including its prefix.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(PREFIX_LEN + REST_LEN);
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&(REST_LEN as u16).to_le_bytes());
        out.extend_from_slice(&self.protocol_min.to_le_bytes());
        out.extend_from_slice(&self.protocol_max.to_le_bytes());
        out.extend_from_slice(&self.cluster.0.to_le_bytes());
        out.extend_from_slice(&self.node.0.to_le_bytes());
        out.extend_from_slice(&self.incarnation.0.to_le_bytes());
        out
    }

    /// How many bytes follow the prefix, at most [`MAX_REST`].
    pub fn rest_len(prefix: &[u8; PREFIX_LEN]) -> Result<usize, MalformedMessage> {
        let (magic, len) = prefix.split_at(MAGIC.len());
        if magic != MAGIC {
            return Err(malformed("the peer is not a faasm node (wrong magic bytes)".to_owned()));
        }
        match usize::from(u16::from_le_bytes([len[0], len[1]])) {
            len @ REST_LEN..=MAX_REST => Ok(len),
            len => Err(malformed(format!("invalid length {len}"))),
        }
    }

    /// Reads what follows the prefix.
    pub fn decode_rest(rest: &[u8]) -> Result<Self, MalformedMessage> {
        let mut fields = HelloFields(rest);
        let hello = Self {
            protocol_min: u16::from_le_bytes(fields.take()?),
            protocol_max: u16::from_le_bytes(fields.take()?),
            cluster: ClusterId(u128::from_le_bytes(fields.take()?)),
            node: NodeId(u64::from_le_bytes(fields.take()?)),
            incarnation: Incarnation(u64::from_le_bytes(fields.take()?)),
        };
        if hello.node.0 == 0 || hello.protocol_min > hello.protocol_max {
            return Err(malformed("invalid node id or protocol version range".to_owned()));
        }
        Ok(hello)
    }
}

struct HelloFields<'a>(&'a [u8]);

impl HelloFields<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], MalformedMessage> {
        let (field, rest) = self
            .0
            .split_first_chunk()
            .ok_or_else(|| malformed("the message is truncated".to_owned()))?;
        self.0 = rest;
        Ok(*field)
    }
}

fn malformed(reason: String) -> MalformedMessage {
    MalformedMessage { what: "hello", reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello() -> HelloMessage {
        let current = HelloMessage::new(ClusterId(0x0102), NodeId(3), Incarnation(7));
        HelloMessage { protocol_min: 10, protocol_max: 10, ..current }
    }

    fn decode(bytes: &[u8]) -> Result<HelloMessage, MalformedMessage> {
        let (prefix, rest) =
            bytes.split_first_chunk().ok_or_else(|| malformed("cut".to_owned()))?;
        let len = HelloMessage::rest_len(prefix)?;
        HelloMessage::decode_rest(rest.get(..len).ok_or_else(|| malformed("cut".to_owned()))?)
    }

    /// The layout must never change.
    #[test]
    fn the_layout_stays_as_it_is() {
        let mut bytes = b"faasmnet\x24\0\x0a\0\x0a\0".to_vec();
        bytes.extend_from_slice(&[2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        bytes.extend_from_slice(&[3, 0, 0, 0, 0, 0, 0, 0]);
        bytes.extend_from_slice(&[7, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(hello().encode(), bytes);
        assert_eq!(decode(&bytes), Ok(hello()));
    }

    #[test]
    fn bytes_that_a_later_version_adds_are_skipped() {
        let mut bytes = hello().encode();
        bytes[8] += 3;
        bytes.extend_from_slice(b"new");
        assert_eq!(decode(&bytes), Ok(hello()));
    }

    #[test]
    fn truncation_is_rejected_and_corruption_does_not_panic() {
        let bytes = hello().encode();
        for len in 0..bytes.len() {
            assert!(decode(&bytes[..len]).is_err(), "{len} bytes were taken");
        }
        for at in 0..bytes.len() {
            for value in [0, 1, 0x7f, 0x80, 0xff] {
                let mut changed = bytes.clone();
                changed[at] = value;
                if let Err(error) = decode(&changed) {
                    assert_eq!(error.what, "hello");
                }
            }
        }
    }
}
