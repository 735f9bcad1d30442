//! Immutable bytes that stay in the cluster and pass between calls by reference.

use crate::error::{check, Error, Result};
use crate::host;

/// The reference to an object, which all calls of the same user can read.
///
/// The object exists until it is released or its owner ends, and survives the loss of one node.
/// Dropping a reference has no effect. Pass it as an input or output, and read it back with
/// [`Object::from_bytes`]:
///
/// ```
/// # fn main() -> faasm::Result<()> {
/// let object = faasm::Object::put(vec![0; 32 << 20])?;
/// let result = faasm::Object::from_bytes(faasm::chain("filter", object)?.output()?)?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Object([u8; Object::BYTES]);

impl Object {
    /// The size of a reference.
    pub const BYTES: usize = 40;

    /// Copies bytes into a new object, which this tree of calls owns.
    /// Errors: `Quota`; `OutOfMemory` if it fits neither in memory nor on disk; `Unavailable`.
    pub fn put(data: impl AsRef<[u8]>) -> Result<Self> {
        Self::put_parts(&[data.as_ref()], None)
    }

    /// Like [`Object::put`], for the concatenation of up to 65,536 buffers. With the id of a client's
    /// session, that session owns the object, which can then outlive this tree of calls.
    pub fn put_parts(parts: &[&[u8]], session: Option<&[u8; 16]>) -> Result<Self> {
        let parts: Vec<_> = parts.iter().map(|part| host::Buffer::of(part)).collect();
        let mut object = [0; Self::BYTES];
        // SAFETY: the host reads the list, its buffers and the session, and fills the reference.
        check(unsafe { host::object_put(parts.as_ptr(), parts.len(), session, &mut object) })?;
        Ok(Self(object))
    }

    /// Returns the size in bytes, without fetching the object.
    /// Errors: `NotFound` if it was released, its owner has ended, or it is another user's;
    /// `HostLost` if all its replicas were lost; `Unavailable` if no holder can be reached now.
    pub fn size(self) -> Result<u64> {
        // SAFETY: the host reads the reference.
        check(unsafe { host::object_size(&self.0) })
    }

    /// Reads the whole object. Fails like [`Object::size`], or with `OutOfMemory`.
    pub fn get(self) -> Result<Vec<u8>> {
        let len = usize::try_from(self.size()?).map_err(|_| Error::OutOfMemory)?;
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(len).map_err(|_| Error::OutOfMemory)?;
        // SAFETY: the host initializes as many bytes as it returns, and at most `len`.
        unsafe {
            let copied = check(host::object_get(&self.0, 0, bytes.as_mut_ptr(), len))?;
            bytes.set_len(copied as usize);
        }
        Ok(bytes)
    }

    /// Fills a buffer from `offset`, unless the object ends first, and returns the number of bytes.
    /// Fails like [`Object::size`], or with `InvalidArgument` if `offset` is beyond the end.
    pub fn read_at(self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        // SAFETY: the host reads the reference, and fills the slice and no more.
        check(unsafe { host::object_get(&self.0, offset, buffer.as_mut_ptr(), buffer.len()) })
            .map(|copied| copied as usize)
    }

    /// Frees the object, whoever else has its reference. Succeeds if it no longer exists.
    pub fn release(self) -> Result<()> {
        // SAFETY: the host reads one reference.
        check(unsafe { host::object_release(&self.0, 1) }).map(drop)
    }

    /// The bytes of the reference, which are the same in all languages.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        self.0
    }

    /// Reads a reference. Fails with `InvalidArgument` unless it has [`Object::BYTES`] bytes.
    pub fn from_bytes(bytes: impl AsRef<[u8]>) -> Result<Self> {
        bytes.as_ref().try_into().map(Self).map_err(|_| Error::InvalidArgument)
    }
}

/// The bytes of the reference, not those of the object.
impl AsRef<[u8]> for Object {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
