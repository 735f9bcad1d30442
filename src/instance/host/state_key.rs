//! Keys of values, as guests give them.

use wasmtime::Caller;

use super::guest;
use crate::instance::InstanceState;

/// Longest key, in bytes.
const MAX_KEY: usize = 512;

/// A key, copied out of the guest. It is small: the futures of host calls are moved with it.
pub struct GuestKey(String);

impl GuestKey {
    /// Reads one; `None` when it cannot be a key.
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

    /// Reads one that ends with a NUL; `None` when it cannot be a key.
    pub fn read_c(
        caller: &mut Caller<'_, InstanceState>,
        at: u32,
    ) -> wasmtime::Result<Option<Self>> {
        let size = guest::memory(caller)?.size;
        let room = size.saturating_sub(at as usize).min(MAX_KEY);
        let mut bytes = [0; MAX_KEY];
        if let Some(bytes) = bytes.get_mut(..room.max(1)) {
            guest::read_into(caller, at, bytes)?;
        }
        let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(MAX_KEY);
        // Of one that is as long as can be the NUL is the next byte.
        if end == room && guest::read(caller, at.saturating_add(room as u32), 1)? != [0] {
            return Ok(None);
        }
        Ok(Self::new(bytes.get(..end).unwrap_or_default().to_vec()))
    }

    fn new(bytes: Vec<u8>) -> Option<Self> {
        let fine = !bytes.is_empty() && !bytes.contains(&0);
        fine.then(|| String::from_utf8(bytes).ok()).flatten().map(Self)
    }

    /// The key.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
