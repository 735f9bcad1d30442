//! The one-way messages and alarms that a durable actor keeps because they have failed. All of it
//! requires protocol version 14.

use faasm_types::errno::CallError;
use rkyv::{Archive, Deserialize, Serialize};

use super::ActorAddress;

/// Mail that waits for a retry, or else is a *dead letter*.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FailedMail {
    /// Counts the actor's failures from 1. A retry keeps it.
    pub number: u64,
    pub origin: MailOrigin,
    /// W3C trace id.
    pub trace: u128,
    pub input: Vec<u8>,
    /// That of the last attempt.
    pub error: CallError,
    pub attempts: u32,
    /// When the last attempt failed, in milliseconds since 1970.
    pub failed_ms: u64,
    /// When the next attempt is due; `None` for a dead letter.
    pub retry_ms: Option<u64>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum MailOrigin {
    /// A one-way message of the durable actor with this creation.
    Outbox(u128),
    /// A one-way message of a function or a volatile actor.
    Function,
    /// An alarm is not retried once the actor has set or cleared another.
    Alarm { is_replaced: bool },
    /// A one-way message of the actor itself, which its recipient could not keep.
    Undelivered { to: ActorAddress, may_have_applied: bool },
}
