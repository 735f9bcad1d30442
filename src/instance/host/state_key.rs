//! Reading state keys from guest memory.

use wasmtime::Caller;

use super::guest;
use crate::instance::InstanceState;

/// The maximum length of a key, in bytes.
const MAX_KEY: usize = 512;

/// A validated key. It is stored on the heap, to keep the futures of host calls cheap to move.
pub struct GuestKey(String);

impl GuestKey {
    /// Returns `None` if the bytes are not a valid key.
    pub fn read(
        caller: &mut Caller<'_, InstanceState>,
        at: u32,
        len: u32,
    ) -> wasmtime::Result<Option<Self>> {
        if len as usize > MAX_KEY {
            guest::check(caller, at, len)?;
            return Ok(None);
        }
        Ok(Self::new(guest::read(caller, at, len)?))
    }

    /// Reads a NUL-terminated key. Returns `None` if it is not valid.
    pub fn read_c(
        caller: &mut Caller<'_, InstanceState>,
        at: u32,
    ) -> wasmtime::Result<Option<Self>> {
        let size = guest::memory(caller)?.size;
        let room = size.saturating_sub(at as usize).min(MAX_KEY);
        let mut bytes = [0; MAX_KEY];
        guest::read_into(caller, at, &mut bytes[..room.max(1)])?;
        let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(MAX_KEY);
        // For a key of the maximum length, the NUL is the byte after the buffer.
        if end == room && guest::read(caller, at.saturating_add(room as u32), 1)? != [0] {
            return Ok(None);
        }
        Ok(Self::new(bytes[..end].to_vec()))
    }

    fn new(bytes: Vec<u8>) -> Option<Self> {
        let fine = !bytes.is_empty() && !bytes.contains(&0);
        fine.then(|| String::from_utf8(bytes).ok()).flatten().map(Self)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}
