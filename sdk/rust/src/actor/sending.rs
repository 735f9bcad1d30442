//! Messages to actors.

use std::ops::Deref;

use crate::call::Call;
use crate::error::{check, Result};
use crate::host::{self, Buffer};

/// The name of an actor, which its first message creates.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ActorRef {
    function: String,
    key: String,
    must_exist: bool,
    generation: u64,
}

impl ActorRef {
    /// Names an actor by a function of the same user, and a key of 1 to 256 bytes.
    pub fn new(function: impl Into<String>, key: impl Into<String>) -> Self {
        Self { function: function.into(), key: key.into(), must_exist: false, generation: 0 }
    }

    /// Names an actor of the calling function.
    pub fn sibling(key: impl Into<String>) -> Self {
        Self::new("", key)
    }

    /// Makes messages fail with `NotFound` instead of creating the actor.
    #[must_use]
    pub fn must_exist(self) -> Self {
        Self { must_exist: true, ..self }
    }

    /// Makes messages fail with `Stale` unless the actor has this [generation](Self::generation).
    #[must_use]
    pub fn at_generation(self, generation: u64) -> Self {
        Self { generation, ..self }
    }

    /// Sends a message. The actor handles those of one sender in the order of sending.
    /// Errors: those of [`chain`](crate::chain); `InvalidArgument` for an invalid key, or a function
    /// that is not an actor; `Unsupported` until an upgrade from 0.3 is finalized. Waiting fails with
    /// `Deadlock` if the actor is itself waiting for this caller.
    pub fn call(&self, data: impl AsRef<[u8]>) -> Result<Reply> {
        self.call_once("", data)
    }

    /// Like [`call`](Self::call), but the actor handles only one message with this key, and repeats
    /// its reply for the others. The message is not ordered with the sender's other messages.
    pub fn call_once(&self, idempotency_key: &str, data: impl AsRef<[u8]>) -> Result<Reply> {
        let (target, data) = (self.target(idempotency_key), data.as_ref());
        // SAFETY: the host reads the slice, the target and its buffers.
        Call::new(unsafe { host::actor_call(&target, data.as_ptr(), data.len()) }).map(Reply)
    }

    /// Sends a one-way message. That of a durable actor is committed with the handler's changes, and
    /// leaves afterwards. Fails like [`call`](Self::call), or with `Full` if too many are undelivered.
    pub fn post(&self, data: impl AsRef<[u8]>) -> Result<()> {
        let data = data.as_ref();
        // SAFETY: the host reads the slice, the target and its buffers.
        check(unsafe { host::actor_post(&self.target(""), data.as_ptr(), data.len()) }).map(drop)
    }

    /// Deletes the actor with its state, and aborts its handler. Returns whether it existed.
    pub fn delete(&self) -> Result<bool> {
        // SAFETY: the host reads the target and its buffers.
        check(unsafe { host::actor_delete(Some(&self.target(""))) }).map(|existed| existed != 0)
    }

    /// Starts at 1, and increases whenever a volatile actor restarts empty. This neither creates nor
    /// wakes the actor. Errors: `NotFound`.
    pub fn generation(&self) -> Result<u64> {
        // SAFETY: the host reads the target and its buffers.
        check(unsafe { host::actor_generation(&self.target("")) })
    }

    fn target(&self, idempotency_key: &str) -> host::ActorTarget {
        host::ActorTarget {
            size: std::mem::size_of::<host::ActorTarget>() as u32,
            options: std::ptr::null(),
            function: Buffer::of(self.function.as_bytes()),
            key: Buffer::of(self.key.as_bytes()),
            generation: self.generation,
            idempotency_key: Buffer::of(idempotency_key.as_bytes()),
            flags: if self.must_exist { host::MUST_EXIST } else { 0 },
            reserved: 0,
        }
    }
}

/// The pending reply to a message, with the methods of a [`Call`]. Dropping it releases the call,
/// and does not cancel the message.
#[derive(Debug)]
#[must_use = "use `post` for a message that needs no reply"]
pub struct Reply(Call);

impl Deref for Reply {
    type Target = Call;

    fn deref(&self) -> &Call {
        &self.0
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        let _already_released = self.0.release();
    }
}
