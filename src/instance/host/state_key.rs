//! Reading state keys from guest memory.

use super::guest;
use crate::Guest;

/// The maximum length of a key, in bytes.
const MAX_KEY: usize = 512;

/// A validated key. It is stored on the heap, to keep the futures of host calls cheap to move.
pub struct GuestKey(String);

impl GuestKey {
    /// Returns `None` if the bytes are not a valid key.
    pub fn read(caller: &mut Guest<'_>, ptr: u32, len: u32) -> wasmtime::Result<Option<Self>> {
        if len as usize > MAX_KEY {
            guest::check(caller, ptr, len)?;
            return Ok(None);
        }
        Ok(Self::new(guest::read(caller, ptr, len)?))
    }

    /// Reads a NUL-terminated key. Returns `None` if it is not valid.
    pub fn read_c_string(caller: &mut Guest<'_>, ptr: u32) -> wasmtime::Result<Option<Self>> {
        let size = guest::memory(caller)?.size;
        let available = size.saturating_sub(ptr as usize).min(MAX_KEY);
        let mut bytes = [0; MAX_KEY];
        guest::read_into(caller, ptr, &mut bytes[..available.max(1)])?;
        let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(MAX_KEY);
        // For a key of the maximum length, the NUL is the byte after the buffer.
        if end == available && guest::read(caller, ptr.saturating_add(available as u32), 1)? != [0]
        {
            return Ok(None);
        }
        Ok(Self::new(bytes[..end].to_vec()))
    }

    fn new(bytes: Vec<u8>) -> Option<Self> {
        let is_valid = !bytes.is_empty() && !bytes.contains(&0);
        is_valid.then(|| String::from_utf8(bytes).ok()).flatten().map(Self)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}
