//! Values of the state.

use crate::error::{check, Result};
use crate::{host, Lock, Mapping};

/// Calls an import whose first arguments are a key.
macro_rules! with_key {
    ($import:ident($key:expr $(, $argument:expr)*)) => {
        // SAFETY: the host reads the key. Every other pointer in this file is that of a slice with
        // its length, or of a local number, and is mutable where the host writes.
        check(unsafe { host::$import($key.as_ptr(), $key.len() $(, $argument)*) })
    };
}

/// Names an array of bytes that all functions of a user share.
///
/// A value has an owner among the nodes, and each node that uses it has one copy for all of its
/// instances. Reads and writes use that copy; [`push`](Self::push) and [`pull`](Self::pull) exchange
/// it with the owner. Errors of all methods: `NotFound`; `InvalidArgument` for a bad key or a range
/// past the end; `Unavailable` when too few nodes are up; `Quota`; `Locked` and `LockLost`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Value<'a> {
    key: &'a str,
}

impl<'a> Value<'a> {
    /// The value with this key of 1 to 512 bytes. It need not exist.
    pub const fn new(key: &'a str) -> Self {
        Self { key }
    }

    /// Makes it, of so many zeros, durable on return. `AlreadyExists` if there is one.
    pub fn create(self, size: u64) -> Result<()> {
        with_key!(state_create(self.key, size)).map(drop)
    }

    /// Removes it.
    pub fn delete(self) -> Result<()> {
        with_key!(state_delete(self.key)).map(drop)
    }

    /// The size of this node's copy if there is one, else of the value.
    pub fn size(self) -> Result<u64> {
        with_key!(state_size(self.key))
    }

    /// The bytes of this node's copy, which is fetched if there is none.
    pub fn get(self) -> Result<Vec<u8>> {
        Ok(self.map()?.to_vec())
    }

    /// Replaces this node's copy. The next push makes the value if there is none.
    pub fn set(self, bytes: impl AsRef<[u8]>) -> Result<()> {
        let bytes = bytes.as_ref();
        with_key!(state_set(self.key, bytes.as_ptr(), bytes.len())).map(drop)
    }

    /// Writes into this node's copy.
    pub fn set_range(self, offset: u64, bytes: &[u8]) -> Result<()> {
        with_key!(state_set_offset(self.key, bytes.as_ptr(), bytes.len(), offset)).map(drop)
    }

    /// Maps this node's copy into memory. `TooBig` if it does not fit: map ranges then.
    pub fn map(self) -> Result<Mapping> {
        self.map_with(0, 0)
    }

    /// The same, after making a value of `size` zeros if there is none.
    pub fn map_or_create(self, size: u64) -> Result<Mapping> {
        self.map_with(size, host::STATE_CREATE)
    }

    fn map_with(self, mut size: u64, flags: u32) -> Result<Mapping> {
        Mapping::new(|| Ok((with_key!(state_get(self.key, &mut size, flags))?, size as usize)))
    }

    /// Maps a range; only that is fetched.
    pub fn map_range(self, offset: u64, len: usize) -> Result<Mapping> {
        Mapping::new(|| Ok((with_key!(state_get_offset(self.key, offset, len, 0))?, len)))
    }

    /// Sends the chunks of 4 KiB that changed on this node to the owner, durable on return.
    pub fn push(self) -> Result<()> {
        with_key!(state_push(self.key)).map(drop)
    }

    /// Sends just these bytes, so that other nodes can push other bytes of the same chunk.
    pub fn push_range(self, offset: u64, len: u64) -> Result<()> {
        with_key!(state_push_offset(self.key, offset, len)).map(drop)
    }

    /// Makes this node's copy equal to the value. What was written and not pushed is lost.
    pub fn pull(self) -> Result<()> {
        with_key!(state_pull(self.key)).map(drop)
    }

    /// The same for a range.
    pub fn pull_range(self, offset: u64, len: u64) -> Result<()> {
        with_key!(state_pull_offset(self.key, offset, len)).map(drop)
    }

    /// Appends an element of at most 1 MiB at the owner, durable on return; makes the value if there
    /// is none. This node's copy does not change.
    pub fn append(self, element: impl AsRef<[u8]>) -> Result<()> {
        let element = element.as_ref();
        with_key!(state_append(self.key, element.as_ptr(), element.len())).map(drop)
    }

    /// Reads the first `count` elements from the owner, as far as they fit; returns how many bytes.
    pub fn read_appended(self, count: u64, into: &mut [u8]) -> Result<usize> {
        let read = with_key!(state_read_appended(self.key, count, into.as_mut_ptr(), into.len()))?;
        Ok(read as usize)
    }

    /// Forgets all elements.
    pub fn clear_appended(self) -> Result<()> {
        with_key!(state_clear_appended(self.key)).map(drop)
    }

    /// Its lock among the instances of this node.
    pub fn local_lock(self) -> Lock<'a> {
        Lock::new(self.key, 0)
    }

    /// Its lock among all instances of the cluster. Pull after locking, push before unlocking.
    pub fn global_lock(self) -> Lock<'a> {
        Lock::new(self.key, host::LOCK_CLUSTER)
    }
}
