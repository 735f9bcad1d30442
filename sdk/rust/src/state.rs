//! Shared state.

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

/// A named byte array that all functions of a user share.
///
/// One node owns the value, and each node that uses it caches it once for all of its instances.
/// Reads and writes use the cached value; [`push`](Self::push) and [`pull`](Self::pull) synchronise
/// it with the owner. Any method can fail with `NotFound`; `InvalidArgument` for an invalid key or
/// range; `Unavailable` when too few nodes are up; `Quota`; `Locked`; or `LockLost`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Value<'a> {
    key: &'a str,
}

impl<'a> Value<'a> {
    /// The value with this key of 1 to 512 bytes. It need not exist.
    pub const fn new(key: &'a str) -> Self {
        Self { key }
    }

    /// Creates a zero-filled value, durable on return. Fails with `AlreadyExists` if it exists.
    pub fn create(self, size: u64) -> Result<()> {
        with_key!(state_create(self.key, size)).map(drop)
    }

    /// Deletes the value.
    pub fn delete(self) -> Result<()> {
        with_key!(state_delete(self.key)).map(drop)
    }

    /// The size of the cached value if there is one, otherwise that of the stored value.
    pub fn size(self) -> Result<u64> {
        with_key!(state_size(self.key))
    }

    /// Returns the cached value, fetching it first if necessary.
    pub fn get(self) -> Result<Vec<u8>> {
        Ok(self.map()?.to_vec())
    }

    /// Replaces the cached value. The next push creates the value if it does not exist.
    pub fn set(self, bytes: impl AsRef<[u8]>) -> Result<()> {
        let bytes = bytes.as_ref();
        with_key!(state_set(self.key, bytes.as_ptr(), bytes.len())).map(drop)
    }

    /// Writes into the cached value.
    pub fn set_range(self, offset: u64, bytes: &[u8]) -> Result<()> {
        with_key!(state_set_offset(self.key, bytes.as_ptr(), bytes.len(), offset)).map(drop)
    }

    /// Maps the cached value into memory. If this fails with `TooBig`, map ranges instead.
    pub fn map(self) -> Result<Mapping> {
        self.map_with(0, 0)
    }

    /// Maps the value, first creating it with `size` zero bytes if it does not exist.
    pub fn map_or_create(self, size: u64) -> Result<Mapping> {
        self.map_with(size, host::STATE_CREATE)
    }

    fn map_with(self, mut size: u64, flags: u32) -> Result<Mapping> {
        Mapping::new(|| Ok((with_key!(state_get(self.key, &mut size, flags))?, size as usize)))
    }

    /// Maps a range, and fetches only that range.
    pub fn map_range(self, offset: u64, len: usize) -> Result<Mapping> {
        Mapping::new(|| Ok((with_key!(state_get_offset(self.key, offset, len, 0))?, len)))
    }

    /// Sends the chunks of 4 KiB that changed on this node to the owner, durable on return.
    pub fn push(self) -> Result<()> {
        with_key!(state_push(self.key)).map(drop)
    }

    /// Pushes only this range, so that other nodes can push other bytes of the same chunk.
    pub fn push_range(self, offset: u64, len: u64) -> Result<()> {
        with_key!(state_push_offset(self.key, offset, len)).map(drop)
    }

    /// Updates the cached value from the owner, discarding writes that were not pushed.
    pub fn pull(self) -> Result<()> {
        with_key!(state_pull(self.key)).map(drop)
    }

    /// Pulls only this range.
    pub fn pull_range(self, offset: u64, len: u64) -> Result<()> {
        with_key!(state_pull_offset(self.key, offset, len)).map(drop)
    }

    /// Appends an element of at most 1 MiB at the owner, durable on return. Creates the value if
    /// it does not exist. The cached value does not change.
    pub fn append(self, element: impl AsRef<[u8]>) -> Result<()> {
        let element = element.as_ref();
        with_key!(state_append(self.key, element.as_ptr(), element.len())).map(drop)
    }

    /// Reads the first `count` elements from the owner, as far as they fit. Returns the byte count.
    pub fn read_appended(self, count: u64, into: &mut [u8]) -> Result<usize> {
        let read = with_key!(state_read_appended(self.key, count, into.as_mut_ptr(), into.len()))?;
        Ok(read as usize)
    }

    /// Removes all appended elements.
    pub fn clear_appended(self) -> Result<()> {
        with_key!(state_clear_appended(self.key)).map(drop)
    }

    /// The value's node-local lock.
    pub fn local_lock(self) -> Lock<'a> {
        Lock::new(self.key, 0)
    }

    /// The value's cluster-wide lock. Pull after locking, and push before unlocking.
    pub fn global_lock(self) -> Lock<'a> {
        Lock::new(self.key, host::LOCK_CLUSTER)
    }
}
