//! Splits large bodies into frames, and joins them again. Pure.

use bytes::Bytes;
use faasm_wire::actors::ActorMessage;
use faasm_wire::actors::transport::ActorFrame;

/// Well below the network's limit for a body.
const FRAGMENT_BYTES: usize = 512 << 10;
/// Exceeds the largest input, and the largest output with its log.
const MAX_BODY_BYTES: usize = 2 << 30;

/// The frames have no timestamp yet.
pub(super) fn split(
    message: ActorMessage,
    mut body: Bytes,
) -> impl Iterator<Item = (ActorFrame, Bytes)> {
    let (mut message, len) = (Some(message), body.len());
    std::iter::from_fn(move || {
        message.as_ref()?;
        let offset = (len - body.len()) as u64;
        let fragment = body.split_to(body.len().min(FRAGMENT_BYTES));
        let message = message.take_if(|_| body.is_empty());
        Some((ActorFrame { message, offset, clock: 0 }, fragment))
    })
}

/// The fragments that one peer has sent of its current message.
#[derive(Default)]
pub(super) struct PartialBody {
    link: u64,
    bytes: Vec<u8>,
}

impl PartialBody {
    /// Returns the message that `frame` completes. Frames are lost only with their connection, so
    /// a message that began on another `link` is dropped.
    pub fn push(
        &mut self,
        link: u64,
        frame: ActorFrame,
        fragment: Bytes,
    ) -> Option<(ActorMessage, Bytes)> {
        if frame.offset == 0 || link != self.link || self.bytes.len() > MAX_BODY_BYTES {
            *self = Self { link, bytes: Vec::new() };
        }
        match frame.message {
            _ if frame.offset != self.bytes.len() as u64 => None,
            Some(message) if frame.offset == 0 => Some((message, fragment)),
            message => {
                self.bytes.extend_from_slice(&fragment);
                message.map(|message| (message, std::mem::take(&mut self.bytes).into()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::CallId;
    use faasm_wire::actors::MailboxResponse;

    use super::*;

    const MESSAGE: ActorMessage = ActorMessage::FromActivation(CallId(1), MailboxResponse::Gone);

    fn body(len: usize) -> Bytes {
        (0..len).map(|at| (at % 251) as u8).collect()
    }

    #[test]
    fn bodies_of_any_size_arrive_whole() {
        let mut partial = PartialBody::default();
        for len in [0, FRAGMENT_BYTES, FRAGMENT_BYTES + 1, 2 * FRAGMENT_BYTES, 1] {
            let frames = split(MESSAGE, body(len));
            let arrived: Vec<_> =
                frames.filter_map(|(frame, bytes)| partial.push(1, frame, bytes)).collect();
            assert!(arrived == [(MESSAGE, body(len))], "{len} bytes");
        }
    }

    #[test]
    fn fragments_of_different_connections_are_not_joined() {
        let mut partial = PartialBody::default();
        for (link, (frame, bytes)) in (1..).zip(split(MESSAGE, body(FRAGMENT_BYTES + 1))) {
            assert!(partial.push(link, frame, bytes).is_none());
        }
    }
}
