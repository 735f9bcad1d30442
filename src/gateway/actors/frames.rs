//! The bodies of a batch of messages and of its response. Both are sequences of frames: a kind
//! byte, a 32-bit big-endian length and a payload.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use faasm_wire::actors::MessageKind;

use crate::error::ApiError;

/// Bounds the time for which one request occupies its thread.
const MAX_BATCH_MESSAGES: usize = 1024;
/// Smaller payloads are copied, so that many replies share one chunk of the response.
const MAX_COPIED_BYTES: usize = 4 << 10;

const MESSAGE: u8 = b'M';
const CANCEL: u8 = b'C';
const UPGRADE: u8 = b'U';

const ACCEPTED: u8 = b'A';
const LOG: u8 = b'L';
const OUTPUT: u8 = b'O';
const ERROR: u8 = b'E';

#[derive(Debug, PartialEq, Eq)]
pub struct MessageFrame {
    pub kind: MessageKind,
    pub input: Bytes,
}

/// Splits a request body into at least one message.
pub fn parse(mut body: Bytes) -> Result<Vec<MessageFrame>, ApiError> {
    let (mut frames, body_len) = (Vec::new(), body.len());
    while frames.len() < MAX_BATCH_MESSAGES {
        let position = frames.len() + 1;
        let invalid = |reason| ApiError::invalid(format!("frame {position} of the batch {reason}"));
        let (kind, input) = split_frame(&mut body).ok_or_else(|| invalid("is incomplete"))?;
        let kind = match kind {
            MESSAGE => MessageKind::Call,
            CANCEL if input.is_empty() => MessageKind::Tombstone,
            UPGRADE if input.is_empty() => MessageKind::Upgrade,
            _ => return Err(invalid("must have the kind M, or C or U without a payload")),
        };
        // A message is charged for its own length, so it must not keep a far larger body in memory.
        let input = if input.len() < body_len / 2 { Bytes::copy_from_slice(&input) } else { input };
        frames.push(MessageFrame { kind, input });
        if body.is_empty() {
            return Ok(frames);
        }
    }
    Err(ApiError::invalid(format!("a batch may have at most {MAX_BATCH_MESSAGES} messages")))
}

fn split_frame(body: &mut Bytes) -> Option<(u8, Bytes)> {
    let (kind, len) = (body.try_get_u8().ok()?, body.try_get_u32().ok()? as usize);
    (len <= body.len()).then(|| (kind, body.split_to(len)))
}

/// Encodes frames of a response. Each payload starts with the number of a message.
#[derive(Default)]
pub struct ReplyFrames {
    chunks: Vec<Bytes>,
    tail: BytesMut,
}

impl ReplyFrames {
    pub fn accepted(&mut self, last: u64) {
        self.push(ACCEPTED, last, &[], Bytes::new());
    }

    pub fn log(&mut self, number: u64, log: Bytes) {
        if !log.is_empty() {
            self.push(LOG, number, &[], log);
        }
    }

    pub fn output(&mut self, number: u64, result: u8, generation: u64, output: Bytes) {
        self.push(OUTPUT, number, &[&[result][..], &generation.to_be_bytes()].concat(), output);
    }

    pub fn error(&mut self, number: u64, error: &ApiError) {
        self.push(ERROR, number, &[], error.body().into());
    }

    /// Takes all frames, unless one of them has a large payload.
    pub fn take_single_chunk(&mut self) -> Option<Bytes> {
        self.chunks.is_empty().then(|| self.tail.split().freeze())
    }

    pub fn into_chunks(self) -> impl Iterator<Item = Bytes> {
        self.chunks.into_iter().chain([self.tail.freeze()]).filter(|chunk| !chunk.is_empty())
    }

    fn push(&mut self, kind: u8, number: u64, fields: &[u8], data: Bytes) {
        let len = size_of_val(&number) + fields.len() + data.len();
        self.tail.put_u8(kind);
        self.tail.put_u32(u32::try_from(len).expect("outputs and logs are at most 1 GiB"));
        self.tail.put_u64(number);
        self.tail.put_slice(fields);
        match data.len() <= MAX_COPIED_BYTES {
            true => self.tail.put_slice(&data),
            false => self.chunks.extend([self.tail.split().freeze(), data]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_split_into_its_messages() {
        let expected = [
            MessageFrame { kind: MessageKind::Call, input: "hi".into() },
            MessageFrame { kind: MessageKind::Tombstone, input: Bytes::new() },
            MessageFrame { kind: MessageKind::Upgrade, input: Bytes::new() },
        ];
        assert_eq!(parse("M\0\0\0\x02hiC\0\0\0\0U\0\0\0\0".into()).unwrap(), expected);
    }

    #[test]
    fn one_invalid_frame_rejects_the_whole_batch() {
        for body in ["", "M\0\0\0\0M", "M\0\0\0\x02h", "X\0\0\0\0", "C\0\0\0\x01x"] {
            assert_eq!(parse(body.into()).unwrap_err().status(), 400, "{body:?}");
        }
        let batch_of = |count| parse("M\0\0\0\0".repeat(count).into());
        assert!(batch_of(MAX_BATCH_MESSAGES).is_ok() && batch_of(MAX_BATCH_MESSAGES + 1).is_err());
    }

    #[test]
    fn small_frames_share_a_chunk_and_a_large_payload_is_not_copied() {
        let large = Bytes::from(vec![0; MAX_COPIED_BYTES + 1]);
        let mut frames = ReplyFrames::default();
        frames.log(1, "a".into());
        frames.log(2, large.clone());
        assert_eq!(frames.take_single_chunk(), None);
        let chunks: Vec<_> = frames.into_chunks().collect();
        let small = "L\0\0\0\x09\0\0\0\0\0\0\0\x01aL\0\0\x10\x09\0\0\0\0\0\0\0\x02";
        assert_eq!(chunks, [small.into(), large.clone()]);
        assert_eq!(chunks[1].as_ptr(), large.as_ptr());
    }
}
