//! Messages and replies, as senders and handlers see them.

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey};
use faasm_wire::actors::{
    ActorId, ActorReservation, ActorTarget, MessageContext, MessageId, ReplyHead,
};
use faasm_wire::calls::CallTimes;

/// Who awaits a message, which matters when its actor cannot be stored.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum MessageWaiter {
    /// A call or an activation, whose earlier one-way messages it must not overtake.
    Guest,
    /// A client or the runtime. The message is ordered only if it has a sequence.
    Client,
    /// Its sender was told that it was accepted: it is a one-way message or a durable call.
    Nobody,
}

#[derive(Debug, Clone)]
pub struct OutgoingMessage {
    pub function: FunctionKey,
    pub target: ActorTarget,
    pub context: MessageContext,
    pub waiter: MessageWaiter,
    /// Applies if the message creates the actor.
    pub reservation: ActorReservation,
    pub input: Bytes,
    /// Set if a durable activation on this node sends the message.
    pub caller: Option<DurableCaller>,
}

#[derive(Debug, Clone, Copy)]
pub struct DurableCaller {
    pub activation: CallId,
    /// Computed by the shell, because an input can be large.
    pub input_hash: [u8; 32],
}

/// What a turn handles.
#[derive(Debug, Clone, PartialEq)]
pub enum Mail {
    Message {
        id: MessageId,
        context: MessageContext,
        input: Bytes,
    },
    /// The alarm is due, and is now cleared. It needs no reply.
    Alarm,
    /// A one-way message that has failed before. It needs no reply.
    Retry {
        context: MessageContext,
        input: Bytes,
    },
}

/// The input or the output of a message about failed mail.
pub(crate) fn encode_numbers(numbers: &[u64]) -> Bytes {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

pub(crate) fn decode_numbers(bytes: &[u8]) -> Vec<u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
}

/// The outcome of a message. The reply to a duplicate has neither log nor times.
#[derive(Debug, Clone, PartialEq)]
pub struct ActorReply {
    pub result: Result<u8, CallError>,
    pub output: Bytes,
    pub log: Bytes,
    pub times: CallTimes,
}

impl ActorReply {
    pub fn new(result: Result<u8, CallError>, output: Bytes) -> Self {
        Self { result, output, log: Bytes::new(), times: CallTimes::default() }
    }

    pub(crate) fn error(code: Errno, detail: impl Into<String>) -> Self {
        CallError::new(code, detail).into()
    }

    pub(crate) fn into_wire(self) -> (ReplyHead, Bytes) {
        let Self { result, output, log, times } = self;
        let head = ReplyHead { result, times, output_len: output.len() as u64 };
        (head, if log.is_empty() { output } else { [output, log].concat().into() })
    }

    pub(crate) fn from_wire(head: ReplyHead, mut body: Bytes) -> Self {
        if head.output_len > body.len() as u64 {
            return Self::error(Errno::Io, "the actor's node sent a truncated reply");
        }
        let output = body.split_to(head.output_len as usize);
        Self { result: head.result, output, log: body, times: head.times }
    }
}

impl From<CallError> for ActorReply {
    fn from(error: CallError) -> Self {
        Self::new(Err(error), Bytes::new())
    }
}

/// The approximate memory of an undelivered [`ActorPost`] without its input, including its route.
pub(crate) const POST_OVERHEAD: usize = 512;

/// What the current turn of a durable actor may post.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct OutboxCapacity {
    pub messages: usize,
    /// The total size of the inputs.
    pub bytes: usize,
    /// The same for the node's memory, of which each message takes some beyond its input.
    pub memory: usize,
    /// Whether it could keep no further message that fails.
    pub has_too_many_failures: bool,
}

/// A one-way message of a durable actor.
#[derive(Debug, Clone, PartialEq)]
pub struct ActorPost {
    pub to: ActorId,
    /// W3C trace id.
    pub trace: u128,
    pub input: Bytes,
}

/// What a turn did besides replying. Only a durable actor has `image` and `posts`.
#[derive(Debug, Default)]
pub struct TurnChanges {
    /// The records that bring the stored image up to date.
    pub image: Vec<Bytes>,
    pub posts: Vec<ActorPost>,
    /// Whether the actor has deleted itself. That takes effect once its outbox is empty.
    pub delete: bool,
}

/// Whether messages keep waiting after this failure to locate, read or start their actor.
pub fn is_transient(error: &CallError) -> bool {
    matches!(error.code, Errno::Again | Errno::Unavailable)
}
