//! The requests of the actor service, which require protocol version 14. An empty request asks
//! whether the node is stopping, in every version.

use rkyv::{Archive, Deserialize, Serialize};

use super::ActorAddress;

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ActorRequest {
    Backlog(ActorAddress),
    Load,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ActorResponse {
    /// `None` unless the actor has started on the node.
    Backlog(Option<ActorBacklog>),
    /// `None` if the node takes no further actors.
    Load(Option<ActorLoad>),
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActorLoad {
    pub cores: u32,
    /// The average of the last seconds, in thousandths of a core.
    pub demand: u32,
    /// The actors that have recently had mail.
    pub actors: u32,
}

/// What an actor has yet to do, in numbers of messages.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ActorBacklog {
    /// In milliseconds since 1970.
    pub alarm_ms: Option<u64>,
    pub mailbox: u64,
    pub outbox: u64,
    pub retrying: u64,
    pub dead_letters: u64,
    /// The dead letters that it has dropped at its limit.
    pub dropped: u64,
}
