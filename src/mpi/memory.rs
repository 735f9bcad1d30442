//! Access to a rank's memory, by its own calls and by the ranks that communicate with it.
//!
//! Every access pins at most [`MAX_PIN`] bytes at a time, so it is safe from any thread, even while
//! the rank exits. An out-of-bounds range is an error, never a trap.

use std::sync::Arc;

use faasm_instance::memory::handle::{MAX_PIN, MemoryHandle, PinError};

use super::constants::MPI_ERR_BUFFER;
use super::error::{MpiError, Result};

/// The memory of one rank. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RankMemory(Arc<MemoryHandle>);

impl RankMemory {
    pub fn new(handle: Arc<MemoryHandle>) -> Self {
        Self(handle)
    }

    /// Returns the underlying handle, for many small copies under one pin.
    pub fn handle(&self) -> &MemoryHandle {
        &self.0
    }

    /// Fills `into` from address `at`.
    pub fn read(&self, at: u64, into: &mut [u8]) -> Result<()> {
        let mut at = at;
        for chunk in into.chunks_mut(MAX_PIN) {
            self.0.pin(at, chunk.len()).map_err(buffer_error)?.read(chunk);
            at += chunk.len() as u64;
        }
        Ok(())
    }

    /// Appends `len` bytes from address `at` to a vector, which avoids zeroing them first.
    pub fn append_to(&self, at: u64, len: u64, into: &mut Vec<u8>) -> Result<()> {
        for done in (0..len).step_by(MAX_PIN) {
            let chunk = usize::try_from(len - done).unwrap_or(MAX_PIN).min(MAX_PIN);
            self.0.pin(at.saturating_add(done), chunk).map_err(buffer_error)?.append_to(into);
        }
        Ok(())
    }

    /// Writes `bytes` to address `at`.
    pub fn write(&self, at: u64, bytes: &[u8]) -> Result<()> {
        let mut at = at;
        for chunk in bytes.chunks(MAX_PIN) {
            self.0.pin(at, chunk.len()).map_err(buffer_error)?.write(chunk);
            at += chunk.len() as u64;
        }
        Ok(())
    }

    /// Copies `len` bytes to address `at`, directly from another rank's memory or from this one.
    pub fn copy(&self, at: u64, from: &RankMemory, from_at: u64, len: u64) -> Result<()> {
        let mut done = 0;
        while done < len {
            let chunk = usize::try_from(len - done).unwrap_or(MAX_PIN).min(MAX_PIN);
            let target = self.0.pin(at.wrapping_add(done), chunk).map_err(buffer_error)?;
            let source = from.0.pin(from_at.wrapping_add(done), chunk).map_err(buffer_error)?;
            target.copy(&source);
            done += chunk as u64;
        }
        Ok(())
    }

    pub fn read_vec(&self, at: u64, len: usize) -> Result<Vec<u8>> {
        // Check the bounds before allocating.
        let end = at.checked_add(len as u64).ok_or_else(|| buffer_error(PinError::OutOfBounds))?;
        self.0.pin(end, 0).map_err(buffer_error)?;
        let mut bytes = vec![0; len];
        self.read(at, &mut bytes)?;
        Ok(bytes)
    }

    /// Reads an `int`.
    pub fn read_i32(&self, at: u32) -> Result<i32> {
        let mut bytes = [0; 4];
        self.read(u64::from(at), &mut bytes)?;
        Ok(i32::from_le_bytes(bytes))
    }

    /// Writes an `int` or a handle.
    pub fn write_i32(&self, at: u32, value: i32) -> Result<()> {
        self.write(non_null(at)?, &value.to_le_bytes())
    }

    /// Reads an `MPI_Count`.
    pub fn read_i64(&self, at: u32) -> Result<i64> {
        let mut bytes = [0; 8];
        self.read(u64::from(at), &mut bytes)?;
        Ok(i64::from_le_bytes(bytes))
    }

    /// Writes an `MPI_Count`.
    pub fn write_i64(&self, at: u32, value: i64) -> Result<()> {
        self.write(non_null(at)?, &value.to_le_bytes())
    }

    /// Reads an array of integers, which have 64 bits if `wide` is set and 32 bits otherwise.
    pub fn read_array(&self, at: u32, count: usize, wide: bool) -> Result<Vec<i64>> {
        let size = if wide { 8 } else { 4 };
        let len = count.checked_mul(size).ok_or_else(|| buffer_error(PinError::OutOfBounds))?;
        let at = if count > 0 { non_null(at)? } else { 0 };
        let bytes = self.read_vec(at, len)?;
        let value = |bytes: &[u8]| match *bytes {
            [a, b, c, d] => i64::from(i32::from_le_bytes([a, b, c, d])),
            [a, b, c, d, e, f, g, h] => i64::from_le_bytes([a, b, c, d, e, f, g, h]),
            _ => 0,
        };
        Ok(bytes.chunks_exact(size).map(value).collect())
    }

    /// Writes such an array.
    pub fn write_array(&self, at: u32, values: &[i64], wide: bool) -> Result<()> {
        let mut bytes = Vec::with_capacity(values.len() * 8);
        for value in values {
            let all = value.to_le_bytes();
            bytes.extend_from_slice(if wide { &all } else { &all[..4] });
        }
        self.write(u64::from(at), &bytes)
    }

    /// Reads a C string without its NUL. Returns `None` if it exceeds `max_len` bytes.
    pub fn read_string(&self, at: u32, max_len: usize) -> Result<Option<Vec<u8>>> {
        let mut bytes = Vec::new();
        let mut byte = [0];
        while bytes.len() <= max_len {
            self.read(u64::from(at) + bytes.len() as u64, &mut byte)?;
            if byte[0] == 0 {
                return Ok(Some(bytes));
            }
            bytes.push(byte[0]);
        }
        Ok(None)
    }

    /// Writes a NUL-terminated string, truncated to fit `capacity` bytes.
    pub fn write_string(&self, at: u32, text: &[u8], capacity: usize) -> Result<()> {
        let mut bytes = text[..text.len().min(capacity.saturating_sub(1))].to_vec();
        bytes.push(0);
        self.write(non_null(at)?, &bytes)
    }
}

/// Rejects a null pointer. Address 0 is within a Wasm memory, so the bounds check would accept it.
fn non_null(at: u32) -> Result<u64> {
    match at {
        0 => Err(MpiError::arg("a required pointer argument is NULL")),
        at => Ok(at.into()),
    }
}

/// Converts a failure to access a range into `MPI_ERR_BUFFER`.
pub fn buffer_error(error: PinError) -> MpiError {
    MpiError::new(MPI_ERR_BUFFER, error.to_string())
}
