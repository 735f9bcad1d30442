//! Eager and rendezvous sends to a rank on the same node.

use std::sync::Arc;

use super::inbox::{MessageBody, UnexpectedMessage};
use super::mailbox::LockedInbox;
use super::world::{LocalRank, RankWorld};
use super::{RequestStatus, SendOperation, SendPayload};
use crate::constants as c;

/// The largest payload, in bytes, that is copied out of the sender's memory before its receive is
/// posted. A larger one waits for the receive, so that it is copied only once.
pub const MAX_LOCAL_EAGER: u64 = 64 << 10;
/// The largest payload, in bytes, that is copied while the inbox is locked. Up to this size, the
/// copy is faster than locking twice.
const MAX_COPY_UNDER_LOCK: u64 = 1 << 10;

impl RankWorld {
    /// Starts a send to a rank on this node. If no matching receive is posted, chooses between the
    /// eager and the rendezvous protocol.
    pub(super) fn send_local(
        self: &Arc<Self>,
        receiver: &LocalRank,
        send: SendOperation<'_>,
        payload: SendPayload,
    ) {
        let to = send.route.to;
        let mut inbox = receiver.mailbox.lock();
        if let Some(class) = self.send_error(to, send.envelope.context) {
            return send.request.fail(class);
        }
        if self.is_abandoned_by(to, &send.envelope) {
            return send.request.complete(RequestStatus::EMPTY, None);
        }
        if let Some(posted) = inbox.match_posted(&send.envelope) {
            drop(inbox);
            return self.deliver(to, posted, send.rendezvous_message(payload));
        }
        let bytes = payload.bytes();
        // A payload in host memory needs no copy, so the threshold does not apply to it.
        let is_small = bytes <= MAX_LOCAL_EAGER || matches!(payload, SendPayload::Host(_));
        if is_small && !send.is_synchronous && inbox.can_buffer(bytes) {
            self.send_local_eager(receiver, inbox, send, &payload);
        } else {
            self.send_local_rendezvous(receiver, inbox, send, payload);
        }
    }

    /// Copies the payload into the receiver's inbox and completes the send.
    fn send_local_eager<'a>(
        self: &Arc<Self>,
        receiver: &'a LocalRank,
        mut inbox: LockedInbox<'a>,
        send: SendOperation<'_>,
        payload: &SendPayload,
    ) {
        let (to, from, bytes) = (send.route.to, send.route.from, payload.bytes());
        let packed = if bytes <= MAX_COPY_UNDER_LOCK {
            payload.pack(0, bytes)
        } else {
            drop(inbox);
            let packed = payload.pack(0, bytes);
            inbox = receiver.mailbox.lock();
            // The receiver may have exited while its inbox was unlocked.
            if let Some(class) = self.send_error(to, send.envelope.context) {
                return send.request.fail(class);
            }
            packed
        };
        let message = match packed {
            Ok(packed) => UnexpectedMessage::local(send.envelope, from, MessageBody::Host(packed)),
            Err(error) => return send.request.fail(error.class().unwrap_or(c::MPI_ERR_BUFFER)),
        };
        match self.match_or_enqueue(to, receiver, inbox, message) {
            Ok(()) => send.request.complete(RequestStatus::EMPTY, None),
            Err(_) => send.request.fail(c::MPI_ERR_NO_MEM),
        }
    }

    /// Enqueues the envelope with a reference to the payload. The receive that matches it copies
    /// the payload and completes the send.
    fn send_local_rendezvous(
        self: &Arc<Self>,
        receiver: &LocalRank,
        inbox: LockedInbox<'_>,
        send: SendOperation<'_>,
        payload: SendPayload,
    ) {
        let message = send.rendezvous_message(payload);
        if self.match_or_enqueue(send.route.to, receiver, inbox, message).is_err() {
            send.request.fail(c::MPI_ERR_NO_MEM);
        }
    }
}

impl SendOperation<'_> {
    /// Returns a message whose delivery completes the send.
    fn rendezvous_message(self, payload: SendPayload) -> UnexpectedMessage {
        let mut message = UnexpectedMessage::local(self.envelope, self.route.from, payload.into());
        message.request = Some(Arc::clone(self.request));
        message
    }
}
