//! The framing of messages on a service's stream, without I/O.
//!
//! A frame consists of a fixed-size header, the head (an rkyv archive) and the body (a raw
//! payload). All integers are little-endian:
//!
//! | bytes | field |
//! |---|---|
//! | 0 | kind |
//! | 1–3 | reserved, zero |
//! | 4–7 | length of the head, at most [`MAX_ARCHIVE_BYTES`] |
//! | 8–11 | length of the body, at most [`MAX_BODY`] |
//! | 12–19 | request id; zero if and only if the frame is a one-way message |

use bytes::{Buf, Bytes, BytesMut};
use faasm_wire::calls::INLINE_MAX;
use faasm_wire::{MAX_ARCHIVE_BYTES, MalformedMessage};
use rkyv::util::AlignedVec;

pub(crate) const HEADER_LEN: usize = 20;
/// The maximum body size: a call's inline payload, plus one chunk of a larger output.
pub(crate) const MAX_BODY: usize = INLINE_MAX + (1 << 20);
/// The maximum size of the reason in a [`FrameKind::Failure`].
pub(crate) const MAX_FAILURE_BYTES: usize = 512;
/// A reply with a body of at least this size is delivered before its body, which is streamed.
const MIN_STREAMED_REPLY_BYTES: usize = 128 << 10;
/// A head buffer that grew beyond this size is freed instead of reused.
const MAX_RETAINED_HEAD_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    /// A one-way message.
    Message = 1,
    Request = 2,
    Reply = 3,
    /// A request failed; the head is the reason, as text.
    Failure = 4,
    /// Stands for the next frame on another connection, whose index replaces the request id. Since
    /// protocol version 13.
    Redirect = 5,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    pub kind: FrameKind,
    /// The request id, or 0 for a one-way message.
    pub id: u64,
    /// The archive, aligned for zero-copy access.
    pub head: &'a [u8],
    /// The payload, in its own allocation. Empty if it is streamed.
    pub body: Bytes,
    /// The size of a streamed body, to be read with [`FrameDecoder::take_body_chunk`]; otherwise 0.
    pub streamed_len: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FrameHeader {
    kind: FrameKind,
    head: usize,
    body: usize,
    streamed_len: usize,
    id: u64,
}

/// Encodes a frame header. Fails with the combined length if the head or the body is too large.
pub(crate) fn encode_header(
    kind: FrameKind,
    id: u64,
    head: usize,
    body: usize,
) -> Result<[u8; HEADER_LEN], usize> {
    if head > MAX_ARCHIVE_BYTES || body > MAX_BODY {
        return Err(head.saturating_add(body));
    }
    let mut out = [0; HEADER_LEN];
    out[0] = kind as u8;
    out[4..8].copy_from_slice(&(head as u32).to_le_bytes());
    out[8..12].copy_from_slice(&(body as u32).to_le_bytes());
    out[12..20].copy_from_slice(&id.to_le_bytes());
    Ok(out)
}

pub(crate) fn encode_redirect(connection: usize) -> [u8; HEADER_LEN] {
    encode_header(FrameKind::Redirect, connection as u64, 0, 0).expect("an empty frame is valid")
}

fn parse_header(bytes: &[u8; HEADER_LEN]) -> Result<FrameHeader, MalformedMessage> {
    let field = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|i| bytes[at + i])) as usize;
    let kind = match bytes[0] {
        1 => FrameKind::Message,
        2 => FrameKind::Request,
        3 => FrameKind::Reply,
        4 => FrameKind::Failure,
        5 => FrameKind::Redirect,
        other => return Err(malformed(format!("invalid frame kind {other}"))),
    };
    if bytes[1..4] != [0, 0, 0] {
        return Err(malformed("reserved header bytes must be zero".to_owned()));
    }
    let (head, body) = (field(4), field(8));
    let id = u64::from_le_bytes([0, 1, 2, 3, 4, 5, 6, 7].map(|i| bytes[12 + i]));
    let max_head = if kind == FrameKind::Failure { MAX_FAILURE_BYTES } else { MAX_ARCHIVE_BYTES };
    let max_body = if kind == FrameKind::Failure { 0 } else { MAX_BODY };
    if head > max_head || body > max_body {
        return Err(malformed(format!("the frame is too large (head {head} B, body {body} B)")));
    }
    if (id == 0) != (kind == FrameKind::Message) {
        return Err(malformed(format!("invalid request id {id} for frame kind {kind:?}")));
    }
    let streamed_len =
        if kind == FrameKind::Reply && body >= MIN_STREAMED_REPLY_BYTES { body } else { 0 };
    Ok(FrameHeader { kind, head, body: body - streamed_len, streamed_len, id })
}

fn malformed(reason: String) -> MalformedMessage {
    MalformedMessage { what: "frame", reason }
}

/// An incremental decoder for one stream. It buffers at most one frame, and allocates only after it
/// has validated the lengths.
#[derive(Default)]
pub(crate) struct FrameDecoder {
    header: [u8; HEADER_LEN],
    filled: usize,
    parsed: Option<FrameHeader>,
    head: AlignedVec<16>,
    body: BytesMut,
    /// Whether the last frame was returned, so that the buffers must be reset before the next.
    done: bool,
    /// The bytes of the last frame's streamed body that have not arrived yet.
    streamed_len: usize,
}

impl FrameDecoder {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Takes the next chunk of the last frame's streamed body from the front of `input`.
    pub(crate) fn take_body_chunk(&mut self, input: &mut Bytes) -> Option<Bytes> {
        let len = self.streamed_len.min(input.len());
        self.streamed_len -= len;
        (len > 0).then(|| input.split_to(len))
    }

    /// Consumes bytes from the front of `input` until a frame is complete. Returns `None` if
    /// `input` runs out first. Chunks of a streamed body that the caller did not take are skipped.
    /// The decoder must not be used after an error.
    pub(crate) fn next(
        &mut self,
        input: &mut Bytes,
    ) -> Result<Option<Frame<'_>>, MalformedMessage> {
        self.take_body_chunk(input);
        if self.streamed_len > 0 {
            return Ok(None);
        }
        if self.done {
            self.reset();
        }
        if self.parsed.is_none() {
            self.take_header(input)?;
        }
        let Some(header) = self.parsed else { return Ok(None) };
        let len = (header.head - self.head.len()).min(input.len());
        self.head.extend_from_slice(&input[..len]);
        input.advance(len);
        // Copy the body, because a slice would keep the whole packet buffer allocated.
        let len = (header.body - self.body.len()).min(input.len());
        self.body.extend_from_slice(&input[..len]);
        input.advance(len);
        if self.head.len() < header.head || self.body.len() < header.body {
            return Ok(None);
        }
        self.done = true;
        let body = std::mem::take(&mut self.body).freeze();
        let FrameHeader { kind, id, streamed_len, .. } = header;
        self.streamed_len = streamed_len;
        Ok(Some(Frame { kind, id, head: &self.head, body, streamed_len }))
    }

    /// Whether the stream may end here.
    pub(crate) fn is_between_frames(&self) -> bool {
        self.streamed_len == 0 && (self.done || self.filled == 0)
    }

    fn take_header(&mut self, input: &mut Bytes) -> Result<(), MalformedMessage> {
        let len = (HEADER_LEN - self.filled).min(input.len());
        self.header[self.filled..self.filled + len].copy_from_slice(&input[..len]);
        input.advance(len);
        self.filled += len;
        if self.filled == HEADER_LEN {
            let header = parse_header(&self.header)?;
            self.head.reserve(header.head);
            self.body.reserve(header.body);
            self.parsed = Some(header);
        }
        Ok(())
    }

    fn reset(&mut self) {
        self.done = false;
        self.filled = 0;
        self.parsed = None;
        if self.head.capacity() > MAX_RETAINED_HEAD_BYTES {
            self.head = AlignedVec::new();
        } else {
            self.head.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(kind: FrameKind, id: u64, head: &[u8], body: &[u8]) -> Vec<u8> {
        let mut out = encode_header(kind, id, head.len(), body.len()).unwrap().to_vec();
        out.extend_from_slice(head);
        out.extend_from_slice(body);
        out
    }

    /// Kind, id, head and body.
    type Owned = (FrameKind, u64, Vec<u8>, Vec<u8>);

    /// All frames of `bytes`, handed over in pieces of `step`.
    fn decode(bytes: &[u8], step: usize) -> Result<Vec<Owned>, MalformedMessage> {
        let mut decoder = FrameDecoder::new();
        let mut out = Vec::new();
        for chunk in bytes.chunks(step.max(1)) {
            let mut chunk = Bytes::copy_from_slice(chunk);
            while let Some(frame) = decoder.next(&mut chunk)? {
                assert_eq!(frame.head.as_ptr().align_offset(16), 0, "a head is not aligned");
                out.push((frame.kind, frame.id, frame.head.to_vec(), frame.body.to_vec()));
            }
            assert!(chunk.is_empty(), "bytes were left behind");
        }
        if decoder.is_between_frames() { Ok(out) } else { Err(malformed("cut".to_owned())) }
    }

    fn some_frames() -> Vec<u8> {
        [
            encode(FrameKind::Message, 0, b"head", b""),
            encode(FrameKind::Request, 1, b"", b"body"),
            encode(FrameKind::Reply, u64::MAX, &[7; 100], &[8; 1000]),
            encode(FrameKind::Message, 0, b"", b""),
            encode(FrameKind::Failure, 2, b"why", b""),
        ]
        .concat()
    }

    #[test]
    fn frames_round_trip_with_any_chunk_size() {
        let bytes = some_frames();
        let whole = decode(&bytes, bytes.len()).unwrap();
        assert_eq!(whole.len(), 5);
        assert_eq!(whole[2], (FrameKind::Reply, u64::MAX, vec![7; 100], vec![8; 1000]));
        for step in 1..60 {
            assert_eq!(decode(&bytes, step).unwrap(), whole, "pieces of {step}");
        }
    }

    #[test]
    fn a_large_reply_is_delivered_before_its_body() {
        let long = encode(FrameKind::Reply, 1, b"head", &vec![9; MIN_STREAMED_REPLY_BYTES]);
        let mut input = Bytes::from([long, some_frames()].concat());
        let mut decoder = FrameDecoder::new();
        let mut first = input.split_to(100);
        let frame = decoder.next(&mut first).unwrap().unwrap();
        assert_eq!((frame.head, frame.streamed_len), (&b"head"[..], MIN_STREAMED_REPLY_BYTES));
        assert_eq!(decoder.take_body_chunk(&mut first).unwrap(), [9; 76][..]);
        assert!(!decoder.is_between_frames());
        assert_eq!(
            decoder.take_body_chunk(&mut input).unwrap().len(),
            MIN_STREAMED_REPLY_BYTES - 76
        );
        assert_eq!(decoder.next(&mut input).unwrap().unwrap().kind, FrameKind::Message);
    }

    #[test]
    fn every_truncated_stream_is_detected() {
        let bytes = some_frames();
        let ends: Vec<usize> =
            (0..=bytes.len()).filter(|n| decode(&bytes[..*n], 64).is_ok()).collect();
        assert_eq!(ends, [0, 24, 48, 1168, 1188, 1211]);
    }

    #[test]
    fn no_header_whatever_panics_or_allocates_beyond_the_limits() {
        let frame = encode(FrameKind::Request, 5, b"head", b"body");
        for at in 0..HEADER_LEN {
            for value in 0..=255 {
                let mut changed = frame.clone();
                changed[at] = value;
                let mut decoder = FrameDecoder::new();
                let mut input = Bytes::from(changed);
                while let Ok(Some(_)) = decoder.next(&mut input) {}
                assert!(decoder.head.capacity() <= MAX_ARCHIVE_BYTES * 2);
                assert!(decoder.body.capacity() <= MAX_BODY * 2);
            }
        }
    }

    #[test]
    fn lengths_are_checked_before_anything_is_allocated() {
        for (head, body) in
            [(MAX_ARCHIVE_BYTES + 1, 0), (0, MAX_BODY + 1), (usize::MAX, usize::MAX)]
        {
            assert!(encode_header(FrameKind::Message, 0, head, body).is_err());
        }
        let mut too_long = encode_header(FrameKind::Message, 0, 0, 0).unwrap();
        too_long[4..8].copy_from_slice(&u32::MAX.to_le_bytes());
        let mut decoder = FrameDecoder::new();
        let error = decoder.next(&mut Bytes::copy_from_slice(&too_long)).unwrap_err();
        assert!(error.reason.contains("too large"), "{error}");
        assert_eq!((decoder.head.capacity(), decoder.body.capacity()), (0, 0));
    }

    #[test]
    fn mismatched_ids_and_kinds_are_rejected() {
        for (kind, id) in [(FrameKind::Message, 1), (FrameKind::Request, 0), (FrameKind::Reply, 0)]
        {
            assert!(decode(&encode(kind, id, b"", b""), 99).is_err(), "{kind:?} with id {id}");
        }
        assert!(
            decode(&encode(FrameKind::Failure, 1, &[b'x'; MAX_FAILURE_BYTES + 1], b""), 99)
                .is_err()
        );
        assert!(decode(&encode(FrameKind::Failure, 1, b"", b"body"), 99).is_err());
    }
}
