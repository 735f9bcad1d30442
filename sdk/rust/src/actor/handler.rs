//! What an actor implements, and what it can ask of its host. Outside an actor, the functions fail
//! with `NotPermitted`.

use std::time::Duration;

use crate::error::{check, Result};
use crate::host;

/// The length of the longest key, in bytes.
const MAX_KEY: usize = 256;

/// The result of a handler or a hook.
pub type Outcome<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The state and behaviour of an actor, for [`actor!`](crate::actor!). A new actor starts with the
/// default value.
pub trait Actor: Default {
    /// Handles a message, and returns the reply.
    ///
    /// An error becomes a reply with the result 1 and the error's text, and the changes stay. After
    /// a panic, a durable actor loses the changes of this message, and a volatile one its state.
    fn handle(&mut self, message: &Message) -> Outcome<Vec<u8>>;

    /// Runs whenever the memory has been restored: after a hibernation, a move, a panic or most
    /// upgrades. Files, sockets and calls from before are invalid.
    fn wake(&mut self) {}
}

/// Passes an actor's state to another version of its code. An actor can be upgraded only if the code
/// that it already runs implements this. If either method fails, the upgrade changes nothing.
pub trait Upgradable: Actor {
    /// Runs in the old code.
    fn save(&self) -> Outcome<Vec<u8>>;

    /// Runs in the new code.
    fn load(saved: &[u8]) -> Outcome<Self>;
}

/// The message that is being handled.
#[derive(Debug)]
pub struct Message {
    pub(super) handle: i32,
    pub(super) data: Vec<u8>,
}

impl Message {
    /// The bytes that were sent.
    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// The bytes as text.
    pub fn text(&self) -> std::result::Result<&str, std::str::Utf8Error> {
        std::str::from_utf8(&self.data)
    }

    /// Whether it comes from [`set_alarm`].
    pub fn is_alarm(&self) -> bool {
        self.has(host::MESSAGE_ALARM)
    }

    /// Whether the sender has cancelled it or its deadline has passed. The handler may then stop.
    pub fn is_cancelled(&self) -> bool {
        self.has(host::MESSAGE_CANCELLED)
    }

    fn has(&self, flag: i32) -> bool {
        // SAFETY: no memory is named. The handle is valid while the handler borrows the message.
        unsafe { host::actor_message_flags(self.handle) & flag != 0 }
    }
}

/// This actor's key.
pub fn key() -> Result<String> {
    let mut key = [0; MAX_KEY];
    // SAFETY: the host fills the array, and no more.
    let len = check(unsafe { host::actor_key(key.as_mut_ptr(), key.len()) })?;
    Ok(String::from_utf8_lossy(&key[..len as usize]).into_owned())
}

/// Sends this actor a message of at most 64 KiB after a delay, even if it hibernates. An actor has
/// one alarm, which this replaces.
pub fn set_alarm(delay: Duration, data: impl AsRef<[u8]>) -> Result<()> {
    alarm(Some(delay), data.as_ref())
}

/// Removes the alarm, if there is one.
pub fn clear_alarm() -> Result<()> {
    alarm(None, &[])
}

fn alarm(delay: Option<Duration>, data: &[u8]) -> Result<()> {
    // SAFETY: the host reads the slice.
    check(unsafe { host::actor_alarm(host::millis(delay), data.as_ptr(), data.len()) }).map(drop)
}

/// Deletes this actor when the handler has returned. The message still gets its reply.
pub fn delete_self() -> Result<()> {
    // SAFETY: no memory is named.
    check(unsafe { host::actor_delete(None) }).map(drop)
}
