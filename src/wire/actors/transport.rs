//! The frames on the stream of the actor service, since protocol version 13.

use rkyv::{Archive, Deserialize, Serialize};

use crate::actors::ActorMessage;

/// A message with a large body is a run of fragments. The last of them has the message.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ActorFrame {
    pub message: Option<ActorMessage>,
    /// The number of bytes of the message's body that earlier frames have carried.
    pub offset: u64,
    /// The sender's guest clock, in nanoseconds since 1970.
    pub clock: u64,
}
