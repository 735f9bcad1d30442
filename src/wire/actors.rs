//! Actors: their names, their stored header, and the messages between a sender's node and an
//! actor's owner. All of it requires protocol version 13, or 14 where that is stated.

pub mod failures;
pub mod requests;
pub mod transport;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use faasm_types::errno::CallError;
use faasm_types::id::{CallId, FunctionKey, IdError, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use self::failures::FailedMail;
use crate::calls::CallTimes;
use crate::consensus::SessionId;

/// Maximum length of an actor's key in bytes. It becomes part of a key in the state.
pub const MAX_ACTOR_KEY: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidActor {
    #[error("invalid actor key: expected 1 to {MAX_ACTOR_KEY} bytes of UTF-8 without NUL")]
    Key,
    #[error("invalid actor mode `{0}`: expected volatile or durable")]
    Mode(String),
    #[error(transparent)]
    Function(#[from] IdError),
}

/// What happens to the variables of a function's actors when their node is lost.
#[derive(
    serde::Serialize, serde::Deserialize, schemars::JsonSchema, Clone, Copy, PartialEq, Eq, Debug,
)]
#[serde(rename_all = "lowercase")]
pub enum ActorMode {
    /// The actor restarts empty.
    Volatile,
    /// The actor keeps the changes of every message that it has replied to.
    Durable,
}

impl FromStr for ActorMode {
    type Err = InvalidActor;

    fn from_str(text: &str) -> Result<Self, InvalidActor> {
        match text.trim().to_ascii_lowercase().as_str() {
            "volatile" => Ok(Self::Volatile),
            "durable" => Ok(Self::Durable),
            _ => Err(InvalidActor::Mode(text.to_owned())),
        }
    }
}

impl fmt::Display for ActorMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Volatile => "volatile",
            Self::Durable => "durable",
        })
    }
}

/// Distinguishes the actors of one function. Cheap to clone.
#[derive(
    serde::Serialize, serde::Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
#[serde(try_from = "String", into = "String")]
pub struct ActorKey(Arc<str>);

impl ActorKey {
    pub fn new(text: &str) -> Result<Self, InvalidActor> {
        match (1..=MAX_ACTOR_KEY).contains(&text.len()) && !text.contains('\0') {
            true => Ok(Self(text.into())),
            false => Err(InvalidActor::Key),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for ActorKey {
    type Err = InvalidActor;

    fn from_str(text: &str) -> Result<Self, InvalidActor> {
        Self::new(text)
    }
}

impl TryFrom<String> for ActorKey {
    type Error = InvalidActor;

    fn try_from(text: String) -> Result<Self, InvalidActor> {
        Self::new(&text)
    }
}

impl From<ActorKey> for String {
    fn from(key: ActorKey) -> Self {
        key.as_str().to_owned()
    }
}

/// Names an actor. It is displayed as `user/function["key"]`, with control characters escaped.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ActorId {
    pub function: FunctionKey,
    pub key: ActorKey,
}

impl fmt::Display for ActorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}[{:?}]", self.function, self.key.as_str())
    }
}

/// An [`ActorId`] in an archive.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ActorAddress {
    pub user: String,
    pub function: String,
    pub key: String,
}

impl ActorAddress {
    pub fn parse(&self) -> Result<ActorId, InvalidActor> {
        let function = FunctionKey::new(&self.user, &self.function)?;
        Ok(ActorId { function, key: ActorKey::new(&self.key)? })
    }
}

impl From<&ActorId> for ActorAddress {
    fn from(id: &ActorId) -> Self {
        Self {
            user: id.function.user.as_str().to_owned(),
            function: id.function.name.as_str().to_owned(),
            key: id.key.as_str().to_owned(),
        }
    }
}

/// What each activation of an actor reserves. `None` stands for the function's setting.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ActorReservation {
    /// In thousandths of a core.
    pub cpus: Option<u32>,
    /// In bytes.
    pub memory: Option<u64>,
}

/// An actor's entry in the directory. It is stored with the actor's records.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ActorHeader {
    /// The session that may run it, or `None` while it hibernates.
    pub owner: Option<SessionId>,
    /// Identifies the last claim. It does not change while an instance exists.
    pub claim: u128,
    /// A random number, which distinguishes it from deleted actors of the same name.
    pub creation: u128,
    /// Starts at 1, and increases whenever a volatile actor loses its variables.
    pub generation: u64,
    /// When a [`MessageKind::Wake`] is scheduled, in milliseconds since 1970.
    pub wake_ms: Option<u64>,
    pub reservation: ActorReservation,
    /// The store archives this separately, and only if it differs from the default.
    #[rkyv(with = rkyv::with::Skip)]
    pub extension: HeaderExtension,
}

/// The fields of a header that require protocol version 14.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HeaderExtension {
    pub failed_messages: u32,
    /// Set from the release that moves the actor until the next claim.
    pub moved: Option<ActorMove>,
    /// When it was restored from a backup, in milliseconds since 1970.
    pub restored_ms: Option<u64>,
}

/// The senders of a restored actor may repeat messages of any age, so it forgets none for this long.
pub const RESTORE_GRACE_MS: u64 = 24 * 3600 * 1000;

/// Tells senders where to activate an actor.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActorMove {
    pub to: NodeId,
    /// In milliseconds since 1970.
    pub at_ms: u64,
}

/// The recipient of a call that is a message, within the call's function.
#[derive(serde::Serialize, serde::Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ActorTarget {
    pub key: ActorKey,
    pub kind: MessageKind,
    /// Whether the message fails with `FAASM_ENOENT` instead of creating the actor.
    pub must_exist: bool,
    /// The message fails with `FAASM_ESTALE` unless the actor has this generation.
    pub generation: Option<u64>,
    /// Set if a client numbers its messages, so that it can resend them through any node.
    pub sequence: Option<ClientSequence>,
}

impl ActorTarget {
    /// The target of an ordinary message, which creates the actor if necessary.
    pub fn new(key: ActorKey) -> Self {
        Self { key, kind: MessageKind::Call, must_exist: false, generation: None, sequence: None }
    }
}

/// The position of a message among those of one client to one actor.
#[derive(serde::Serialize, serde::Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientSequence {
    #[serde(with = "hexadecimal")]
    pub sender: u128,
    /// Consecutive, from 1.
    pub number: u64,
    /// The client needs no outcome of any message up to this number.
    pub ack: u64,
}

/// A number in a `serde_json::Value` has at most 64 bits.
mod hexadecimal {
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(number: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{number:032x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        let text = String::deserialize(deserializer)?;
        u128::from_str_radix(&text, 16).map_err(serde::de::Error::custom)
    }
}

#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
)]
#[serde(rename_all = "lowercase")]
pub enum MessageKind {
    /// Runs the handler.
    Call,
    /// Cancels the message with the same number, or takes its position if that never arrived.
    Tombstone,
    /// Moves the actor to its function's current version.
    Upgrade,
    /// Activates an actor that has an alarm or an outbox. The field is [`ActorHeader::wake_ms`].
    Wake(u64),
    /// Like `Call`, but nobody awaits it, so a durable actor keeps it if it fails. This and the
    /// following kinds require protocol version 14.
    OneWay,
    /// Retries failed mail. The input has its numbers, as little-endian `u64`, or is empty for all
    /// dead letters. The output is the count, in the same form.
    RetryFailed,
    /// Deletes failed mail, with the same input and output.
    DiscardFailed,
    /// Like `Upgrade`, even if a failure would cost the actor what hibernation does not keep.
    ForcedUpgrade,
    /// The output is that of the save hook.
    Export,
    /// An upgrade whose load hook gets the input. It can create the actor.
    Import,
}

impl MessageKind {
    pub fn runs_handler(self) -> bool {
        matches!(self, Self::Call | Self::OneWay)
    }

    /// Whether it runs the save or the load hook, between two turns.
    pub fn runs_hooks(self) -> bool {
        matches!(self, Self::Upgrade | Self::ForcedUpgrade | Self::Export | Self::Import)
    }

    /// Whether its input or its reply is the whole state of an actor.
    pub fn carries_state(self) -> bool {
        matches!(self, Self::Export | Self::Import)
    }

    /// Whether an actor takes it even if its instance fails to start.
    pub fn is_maintenance(self) -> bool {
        self.runs_hooks() || matches!(self, Self::RetryFailed | Self::DiscardFailed)
    }
}

/// A source of messages that are ordered among themselves. The ids are random.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub enum SenderId {
    /// All calls of one incarnation of a node.
    Node(u128),
    Client(u128),
    /// The one-way messages of the durable actor with this [`ActorHeader::creation`].
    Outbox(u128),
}

/// Identifies a message to one actor. A sender's numbers increase, but need not be consecutive.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct MessageId {
    pub sender: SenderId,
    pub number: u64,
}

/// The call that a message is on its sender's node.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct MessageContext {
    pub call: CallId,
    /// W3C trace id.
    pub trace: u128,
}

/// A message without its input.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct MessageEnvelope {
    pub id: MessageId,
    /// The number of the message that must be admitted first, or 0.
    pub after: u64,
    /// The sender needs no outcome of any message up to this number.
    pub ack: u64,
    pub kind: MessageKind,
    /// See [`ActorTarget::generation`].
    pub generation: Option<u64>,
    pub context: MessageContext,
    /// Set for the call of a durable turn. It travels in a [`KeyedEnvelope`].
    #[rkyv(with = rkyv::with::Skip)]
    pub key: Option<CallKey>,
}

/// Identifies a call that a durable turn makes, also if the turn runs again on another node.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct CallKey(pub u128);

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyedEnvelope {
    pub envelope: MessageEnvelope,
    pub key: CallKey,
}

/// The reply to a call whose turn may still run again.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct KeyedReply {
    pub key: CallKey,
    pub result: Result<u8, CallError>,
    pub output: Vec<u8>,
    /// In milliseconds since 1970.
    pub handled_ms: u64,
}

/// The outcome of a message, without its output and log.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ReplyHead {
    pub result: Result<u8, CallError>,
    pub times: CallTimes,
    pub output_len: u64,
}

/// Something that can wait, in the search for a deadlock.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitVertex {
    Call(CallId),
    /// A message in the mailbox of this activation.
    Mail(CallId, MessageId),
}

/// A depth-first search of the wait-for graph, which travels from node to node.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct DeadlockProbe {
    /// The node of `victim`.
    pub origin: NodeId,
    /// The message that fails if the search finds a deadlock.
    pub victim: CallId,
    /// When the search began, by the origin's monotonic clock.
    pub started_ms: u64,
    pub unvisited: Vec<(NodeId, WaitVertex)>,
    pub visited: Vec<WaitVertex>,
    /// Whether some visited call waits for `victim`.
    pub has_cycle: bool,
}

/// A one-way message of the actor service. It may be lost or reordered, but never duplicated.
/// An activation is identified by the id of its root call.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ActorMessage {
    /// Asks the receiver to activate the actor. It is created only if `create` is set.
    Open {
        actor: ActorAddress,
        request: u64,
        create: Option<ActorReservation>,
    },
    Opened {
        actor: ActorAddress,
        request: u64,
        outcome: OpenOutcome,
    },
    /// Asks the owner to delete the actor with this [`ActorHeader::creation`].
    Delete {
        actor: ActorAddress,
        creation: u128,
    },
    ToActivation(CallId, MailboxRequest),
    FromActivation(CallId, MailboxResponse),
    Probe(Box<DeadlockProbe>),
    /// Like `Open`, for a message that [needs no instance](MessageKind::is_maintenance). Requires
    /// protocol version 14.
    OpenForMaintenance {
        actor: ActorAddress,
        request: u64,
        create: Option<ActorReservation>,
    },
    /// The sender has queued calls, each of which needs this many thousandths of a core. Requires
    /// protocol version 14.
    CoresWanted(u32),
}

/// An activation, with the fields of the header that it has claimed.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActorLocation {
    pub activation: CallId,
    pub owner: SessionId,
    pub creation: u128,
    pub generation: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum OpenOutcome {
    Active(ActorLocation),
    /// The actor has another owner, or this node cannot run it now.
    Retry,
    Missing,
    Failed(CallError),
    /// Like `Retry`, with what the node lacks. Requires protocol version 14.
    Busy(CallError),
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum MailboxRequest {
    /// The body is the input.
    Deliver(MessageEnvelope),
    /// Acknowledges replies, and asks for a [`MailboxResponse::Status`] if there are `numbers`.
    Poll { sender: SenderId, ack: u64, numbers: Vec<u64> },
    /// Like `Deliver`. This and the following request require protocol version 14.
    DeliverKeyed(Box<KeyedEnvelope>),
    /// The turns that made these calls are committed, and have their replies.
    Settle(Vec<CallKey>),
}

impl MailboxRequest {
    pub fn deliver(envelope: MessageEnvelope) -> Self {
        match envelope.key {
            Some(key) => Self::DeliverKeyed(Box::new(KeyedEnvelope { envelope, key })),
            None => Self::Deliver(envelope),
        }
    }

    /// The inverse of [`Self::deliver`].
    pub fn envelope(&self) -> Option<MessageEnvelope> {
        match self {
            Self::Deliver(envelope) => Some(*envelope),
            Self::DeliverKeyed(keyed) => {
                Some(MessageEnvelope { key: Some(keyed.key), ..keyed.envelope })
            }
            Self::Poll { .. } | Self::Settle(_) => None,
        }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum MailboxResponse {
    /// The body has the output, then the log.
    Reply(MessageId, ReplyHead),
    /// One delivery of this message had no effect.
    Rejected(MessageId, MailRejection),
    /// The sender will get replies to the `admitted` messages, and must resend the `missing` ones.
    Status { sender: SenderId, admitted: Vec<u64>, missing: Vec<u64> },
    /// The activation has ended.
    Gone,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum MailRejection {
    /// Its predecessor has not been admitted.
    Gap,
    /// The mailbox is at capacity.
    Full,
    /// The activation has ended.
    Gone,
}

/// A stored change to what an actor has received and has yet to do. The entries of a turn are
/// committed together with its changes to memory.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum JournalEntry {
    /// A sender's messages up to `handled` must not run again.
    Sender {
        sender: SenderId,
        handled: u64,
        ack: u64,
        seen_ms: u64,
    },
    Reply {
        id: MessageId,
        result: Result<u8, CallError>,
        output: Vec<u8>,
    },
    /// Sets or clears the alarm, in milliseconds since 1970.
    Alarm(Option<u64>),
    /// Adds a message to the outbox.
    Post {
        number: u64,
        to: ActorAddress,
        trace: u128,
        input: Vec<u8>,
    },
    /// The outbox's message with this number was delivered.
    Posted(u64),
    /// The actor is deleted as soon as its outbox is empty.
    Deleting,
    /// Adds or replaces failed mail. This and the following entries require protocol version 14.
    Failed(Box<FailedMail>),
    /// The failed mail with this number was applied or discarded.
    Resolved(u64),
    /// The number of dead letters that have been dropped so far.
    Dropped(u64),
    KeyedReply(Box<KeyedReply>),
    /// The replies to these calls are no longer needed.
    Settled(Vec<CallKey>),
    /// A random number that distinguishes the alarm from others with the same time.
    AlarmId(u64),
}
