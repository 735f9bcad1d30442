//! Access to guest memory, by a bounds check followed by a raw copy. No Rust reference into guest
//! memory is ever created, because threads, pins and shared regions may write to it concurrently.

use faasm_util::coop::yield_now;
use wasmtime::{AsContext, AsContextMut, Extern, Memory, Result, Trap};

use crate::{Guest, InstanceState};

/// The maximum number of buffers in one read or write.
pub(crate) const IOV_MAX: u32 = 1024;
/// The bytes copied between yields to the worker's other tasks, about 50 µs of work.
const COPY_CHUNK: usize = 512 << 10;
/// The maximum length of a C string, in bytes, excluding its NUL.
pub const MAX_STRING: usize = 4096;

/// A bounds-checked range of guest memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct GuestSpan {
    start: usize,
    len: usize,
}

impl GuestSpan {
    /// Fails unless the range lies within the first `size` bytes.
    fn check(ptr: u32, len: u32, size: usize) -> Result<Self, Trap> {
        let (start, len) = (ptr as usize, len as usize);
        match start.checked_add(len) {
            Some(end) if end <= size => Ok(Self { start, len }),
            _ => Err(Trap::MemoryOutOfBounds),
        }
    }
}

/// The address and current size of an instance's memory, which never moves or shrinks.
#[derive(Debug, Clone, Copy)]
pub struct GuestMemory {
    base: usize,
    /// In bytes.
    pub size: usize,
}

impl GuestMemory {
    pub fn base(self) -> *mut u8 {
        self.base as *mut u8
    }

    /// Copies a small range, if it is within the memory.
    pub(crate) fn read(self, ptr: u32, len: u32) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        append(self, GuestSpan::check(ptr, len, self.size).ok()?, &mut bytes);
        Some(bytes)
    }
}

/// Returns the instance's memory. An error fails the call.
pub fn memory(caller: &mut Guest<'_>) -> Result<GuestMemory> {
    if let Some(thread) = &caller.data().thread {
        let shared = thread.group.memory.data();
        return Ok(GuestMemory { base: shared.as_ptr() as usize, size: shared.len() });
    }
    let own = unshared_memory(caller)?;
    Ok(GuestMemory { base: own.data_ptr(&*caller) as usize, size: own.data_size(&*caller) })
}

/// The same outside a host call.
pub(crate) fn memory_of(store: impl AsContext<Data = InstanceState>) -> Result<GuestMemory> {
    let store = &store.as_context();
    let (base, size) = match (&store.data().thread, store.data().memory) {
        (Some(thread), _) => {
            (thread.group.memory.data().as_ptr() as usize, thread.group.memory.data_size())
        }
        (None, Some(own)) => (own.data_ptr(store) as usize, own.data_size(store)),
        (None, None) => wasmtime::bail!("the module does not export its memory"),
    };
    Ok(GuestMemory { base, size })
}

/// Returns the memory of an instance without threads.
pub fn unshared_memory(caller: &mut Guest<'_>) -> Result<Memory> {
    if let Some(memory) = caller.data().memory {
        return Ok(memory);
    }
    // A start function calls the host before instantiation has completed.
    match caller.get_export("memory") {
        Some(Extern::Memory(memory)) => Ok(memory),
        _ => Err(wasmtime::Error::msg("the module does not export its memory")),
    }
}

/// Looks up an export of the calling instance. For a library, falls back to the main program.
pub fn export(caller: &mut Guest<'_>, name: &str) -> Option<Extern> {
    if let Some(export) = caller.get_export(name) {
        return Some(export);
    }
    let program = caller.data().libraries.program?;
    program.get_export(caller.as_context_mut(), name)
}

/// Traps if the range is out of bounds.
pub fn check(caller: &mut Guest<'_>, ptr: u32, len: u32) -> Result<()> {
    let size = memory(caller)?.size;
    GuestSpan::check(ptr, len, size)?;
    Ok(())
}

/// Copies a small range out of the guest. Use [`read_large`] if it may be large.
pub fn read(caller: &mut Guest<'_>, ptr: u32, len: u32) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    read_append(caller, ptr, len, &mut bytes)?;
    Ok(bytes)
}

/// Appends a small range of guest memory to `buffer`.
pub fn read_append(caller: &mut Guest<'_>, ptr: u32, len: u32, buffer: &mut Vec<u8>) -> Result<()> {
    let memory = memory(caller)?;
    let span = GuestSpan::check(ptr, len, memory.size)?;
    append(memory, span, buffer);
    Ok(())
}

/// Fills a small `buffer` from guest memory.
pub fn read_into(caller: &mut Guest<'_>, ptr: u32, buffer: &mut [u8]) -> Result<()> {
    let memory = memory(caller)?;
    let len = u32::try_from(buffer.len()).map_err(|_| Trap::MemoryOutOfBounds)?;
    let span = GuestSpan::check(ptr, len, memory.size)?;
    let base = memory.base();
    // SAFETY: the source is valid as in `write`. The target is host memory of the same length.
    unsafe { std::ptr::copy_nonoverlapping(base.add(span.start), buffer.as_mut_ptr(), span.len) };
    Ok(())
}

/// Copies a range of any size out of the guest, yielding between chunks.
pub async fn read_large(caller: &mut Guest<'_>, ptr: u32, len: u32) -> Result<Vec<u8>> {
    let memory = memory(caller)?;
    let span = GuestSpan::check(ptr, len, memory.size)?;
    let mut bytes = Vec::with_capacity(span.len);
    while bytes.len() < span.len {
        if !bytes.is_empty() {
            yield_now().await;
        }
        let start = span.start + bytes.len();
        let len = COPY_CHUNK.min(span.len - bytes.len());
        append(memory, GuestSpan { start, len }, &mut bytes);
    }
    Ok(bytes)
}

/// Copies a small buffer into the guest. Use [`write_large`] if it may be large.
pub fn write(caller: &mut Guest<'_>, ptr: u32, bytes: &[u8]) -> Result<()> {
    let memory = memory(caller)?;
    let len = u32::try_from(bytes.len()).map_err(|_| Trap::MemoryOutOfBounds)?;
    let span = GuestSpan::check(ptr, len, memory.size)?;
    let base = memory.base();
    // SAFETY: the range was checked above, and the memory never moves or shrinks and stays mapped
    // during this host call. `bytes` is host memory, so the two do not overlap. No reference into
    // guest memory is created. Test: `a_bad_pointer_traps_that_instance`.
    unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), base.add(span.start), span.len) };
    Ok(())
}

/// Zeroes a range of any size, yielding between chunks.
pub async fn fill_zeros(caller: &mut Guest<'_>, ptr: u32, len: u32) -> Result<()> {
    check(caller, ptr, len)?;
    let zeros = vec![0; COPY_CHUNK.min(len as usize)];
    let mut done = 0;
    while done < len as usize {
        if done > 0 {
            yield_now().await;
        }
        let chunk = zeros.get(..len as usize - done).unwrap_or(&zeros);
        // The range was checked, so the address fits in 32 bits.
        write(caller, ptr + done as u32, chunk)?;
        done += chunk.len();
    }
    Ok(())
}

/// Copies a buffer of any size into the guest, yielding between chunks.
pub async fn write_large(caller: &mut Guest<'_>, mut ptr: u32, bytes: &[u8]) -> Result<()> {
    // Check the whole range before writing any of it.
    let len = u32::try_from(bytes.len()).map_err(|_| Trap::MemoryOutOfBounds)?;
    check(caller, ptr, len)?;
    for (n, chunk) in bytes.chunks(COPY_CHUNK).enumerate() {
        if n > 0 {
            yield_now().await;
        }
        write(caller, ptr, chunk)?;
        // The range was checked, so this can wrap only after the last chunk.
        ptr = ptr.wrapping_add(COPY_CHUNK as u32);
    }
    Ok(())
}

/// Reads a little-endian 32-bit value.
pub fn read_u32(caller: &mut Guest<'_>, ptr: u32) -> Result<u32> {
    let mut bytes = [0; 4];
    read_into(caller, ptr, &mut bytes)?;
    Ok(u32::from_le_bytes(bytes))
}

/// Writes a little-endian 32-bit value.
pub fn write_u32(caller: &mut Guest<'_>, ptr: u32, value: u32) -> Result<()> {
    write(caller, ptr, &value.to_le_bytes())
}

/// Reads a C string without its NUL. Returns `None` if it is longer than [`MAX_STRING`].
pub fn read_string(caller: &mut Guest<'_>, ptr: u32) -> Result<Option<Vec<u8>>> {
    let size = memory(caller)?.size;
    let available = size.saturating_sub(ptr as usize);
    let len = available.min(MAX_STRING + 1);
    let mut bytes = read(caller, ptr, u32::try_from(len).unwrap_or(u32::MAX))?;
    match bytes.iter().position(|byte| *byte == 0) {
        Some(end) => {
            bytes.truncate(end);
            Ok(Some(bytes))
        }
        // The string is not terminated before the end of the memory.
        None if available <= MAX_STRING => Err(Trap::MemoryOutOfBounds.into()),
        None => Ok(None),
    }
}

fn append(memory: GuestMemory, span: GuestSpan, buffer: &mut Vec<u8>) {
    buffer.reserve(span.len);
    let base = memory.base();
    // SAFETY: the source is valid as in `write`. Capacity for `span.len` more bytes was reserved,
    // and all of them are written before `set_len`.
    unsafe {
        let target = buffer.as_mut_ptr().add(buffer.len());
        std::ptr::copy_nonoverlapping(base.add(span.start), target, span.len);
        buffer.set_len(buffer.len() + span.len);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_end_within_the_memory() {
        assert_eq!(GuestSpan::check(0, 10, 10), Ok(GuestSpan { start: 0, len: 10 }));
        assert_eq!(GuestSpan::check(10, 0, 10), Ok(GuestSpan { start: 10, len: 0 }));
        for (ptr, len) in [(0, 11), (11, 0), (u32::MAX, u32::MAX), (1, u32::MAX)] {
            assert_eq!(GuestSpan::check(ptr, len, 10), Err(Trap::MemoryOutOfBounds));
        }
    }
}
