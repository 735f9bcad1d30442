//! Applies the call of a durable turn once, even if the turn runs again after the loss of its node.
//!
//! The call travels in its node's stream like any other, and so keeps its order. It also has a key,
//! which is derived from the turn's mail, the call's position in the turn and its input. The
//! recipient stores its reply under that key, and gives it to any later message with the same one.
//! Once the turn is committed, the caller's node *settles* the call, and the reply is dropped.

use faasm_types::errno::Errno;
use faasm_types::id::CallId;
use faasm_wire::actors::{ActorId, CallKey, JournalEntry, MessageEnvelope, MessageId, SenderId};

use super::Activation;
use crate::message::ActorReply;
use crate::step::{KeyedCall, LocalEvent, Step};

/// Further calls of a turn have no key. A recipient would not remember more.
const MAX_KEYED_CALLS: u32 = 1 << 16;
/// Settlements join the next commit, and cause one of their own only after this long.
const SETTLEMENT_DELAY_MS: u64 = 1_000;

/// What a turn handles. It is the same if the turn runs again.
#[derive(Clone, Copy)]
pub(super) enum MailIdentity {
    Message(MessageId),
    Keyed(CallKey),
    Alarm {
        at_ms: u64,
        id: u64,
    },
    /// Each attempt repeats its calls, because their replies may be why the last one failed.
    Retry {
        number: u64,
        attempts: u32,
    },
}

impl MailIdentity {
    pub fn of_message(envelope: &MessageEnvelope) -> Self {
        envelope.key.map_or(Self::Message(envelope.id), Self::Keyed)
    }

    /// `creation` is that of the calling actor.
    fn call_key(self, creation: u128, position: u32, input_hash: &[u8; 32]) -> CallKey {
        let (tag, first, second): (u8, u128, u64) = match self {
            Self::Message(MessageId { sender: SenderId::Node(id), number }) => (0, id, number),
            Self::Message(MessageId { sender: SenderId::Client(id), number }) => (1, id, number),
            Self::Message(MessageId { sender: SenderId::Outbox(id), number }) => (2, id, number),
            Self::Keyed(key) => (3, key.0, 0),
            Self::Alarm { at_ms, id } => (4, at_ms.into(), id),
            Self::Retry { number, attempts } => (5, number.into(), attempts.into()),
        };
        let mut hasher = blake3::Hasher::new();
        hasher.update(&creation.to_le_bytes()).update(&[tag]).update(&first.to_le_bytes());
        hasher.update(&second.to_le_bytes()).update(&position.to_le_bytes()).update(input_hash);
        let hash = hasher.finalize();
        CallKey(u128::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
    }
}

/// The calls of the actor's own turns that are not committed yet.
#[derive(Default)]
pub(super) struct UncommittedCalls {
    /// The number of turns that have received mail.
    pub turns: u64,
    /// The mail of the running turn, and the number of its calls.
    running: Option<(MailIdentity, u32)>,
    /// Each with the number of its turn.
    calls: Vec<(u64, KeyedCall)>,
}

impl UncommittedCalls {
    pub fn begin_turn(&mut self, mail: MailIdentity) {
        self.turns += 1;
        self.running = Some((mail, 0));
    }

    pub fn end_turn(&mut self) {
        self.running = None;
    }

    /// The turns up to this number will not run again.
    pub fn on_committed(&mut self, turn: u64, step: &mut Step) {
        let count = self.calls.partition_point(|(made_in, _)| *made_in <= turn);
        step.local.extend(self.calls.drain(..count).map(|(_, call)| LocalEvent::SettleCall(call)));
    }

    /// The turns may run again elsewhere, whose calls these must not follow.
    pub fn withdraw(&mut self, step: &mut Step) {
        let calls = self.calls.drain(..);
        step.local.extend(calls.map(|(_, keyed)| LocalEvent::WithdrawCall(keyed.call)));
    }
}

/// The calls that other actors have settled, and that the stored journal still has.
#[derive(Default)]
pub(super) struct UnwrittenSettlements {
    keys: Vec<CallKey>,
    since_ms: u64,
}

impl Activation {
    /// Returns the key of the next call of the running turn, if that is durable.
    pub fn identify_call(
        &mut self,
        call: CallId,
        to: ActorId,
        input_hash: &[u8; 32],
    ) -> Option<CallKey> {
        let UncommittedCalls { turns, running, calls } = &mut self.uncommitted_calls;
        let (mail, position) = running.as_mut().filter(|(_, count)| *count < MAX_KEYED_CALLS)?;
        let key = mail.call_key(self.header.creation, *position, input_hash);
        *position += 1;
        calls.push((*turns, KeyedCall { call, to, key }));
        Some(key)
    }

    /// The reply to a call that this actor has handled before.
    pub(super) fn repeated_reply(&self, key: CallKey) -> Option<ActorReply> {
        let is_late = self.journal.calls.is_settled(key);
        let late = || ActorReply::error(Errno::Cancelled, "another node has completed this call");
        self.journal.calls.reply(key).or_else(|| is_late.then(late))
    }

    /// Lets the next message share the reply of the same call, if a concurrent handler is still
    /// running for that. Returns whether there is one.
    pub(super) fn join_running_call(&mut self) -> bool {
        let key = self.mailbox.peek().and_then(|next| next.key);
        let Some(joined) = key.and_then(|key| self.running_calls.get_mut(&key)) else {
            return false;
        };
        joined.extend(self.mailbox.pop().map(|(envelope, _)| envelope.id));
        true
    }

    /// Stores a reply under its key. Returns `false` for a call that was cancelled, which must run
    /// if it is repeated.
    pub(super) fn retain_keyed(&mut self, key: CallKey, reply: &ActorReply, step: &Step) -> bool {
        if reply.result.as_ref().is_err_and(|error| error.code == Errno::Cancelled) {
            return false;
        }
        if !self.journal.calls.contains(key) {
            self.journal.calls.insert(key, reply.clone(), step.view.wall_ms());
            if self.is_durable() {
                self.batch.add_entry(self.journal.calls.entry(key));
            }
        }
        true
    }

    pub(super) fn on_settled(&mut self, mut keys: Vec<CallKey>, step: &Step) {
        keys.retain(|key| self.journal.calls.settle(*key, step.now_ms));
        if self.settlements.keys.is_empty() {
            self.settlements.since_ms = step.now_ms;
        }
        if self.is_durable() {
            self.settlements.keys.extend(keys);
        }
    }

    pub(super) fn write_settlements_if_due(&mut self, has_commit: bool, step: &Step) {
        let UnwrittenSettlements { keys, since_ms } = &mut self.settlements;
        if !keys.is_empty() && (has_commit || *since_ms + SETTLEMENT_DELAY_MS <= step.now_ms) {
            self.batch.add_entry(JournalEntry::Settled(std::mem::take(keys)));
        }
    }
}
