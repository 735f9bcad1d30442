//! `dup` and in-instance pipes, which WASI lacks. The SDK's libc calls these imports.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use wasmtime::{Caller, Linker};

use super::descriptors::{OpenDescriptor, OpenFile, rights};
use super::errors::{WasiFailure, WasiResult, errno};
use super::{files, of};
use crate::instance::InstanceState;
use crate::instance::host::{guest, imports};

/// The capacity of a pipe, in bytes, as on Linux.
const MAX_PIPE: usize = 64 << 10;

/// The unread bytes of a pipe, and whether its read end and its write end are open.
struct PipeBytes {
    bytes: VecDeque<u8>,
    open: [bool; 2],
}

pub struct PipeEnd {
    pipe: Arc<Mutex<PipeBytes>>,
    /// Wakes the threads that are waiting on either end.
    changed: Arc<Notify>,
    writes: bool,
}

impl Drop for PipeEnd {
    fn drop(&mut self) {
        if let Some(open) = self.pipe.lock().open.get_mut(usize::from(self.writes)) {
            *open = false;
        }
        self.changed.notify_waiters();
    }
}

impl PipeEnd {
    /// Creates a pipe, and returns its read end and its write end.
    fn both() -> [Self; 2] {
        let pipe = Arc::new(Mutex::new(PipeBytes { bytes: VecDeque::new(), open: [true; 2] }));
        let changed = Arc::new(Notify::new());
        [false, true].map(|writes| Self { pipe: pipe.clone(), changed: changed.clone(), writes })
    }

    /// Reads without blocking. Fails with `EAGAIN` if the pipe is empty and the write end is open.
    pub fn read(&self, into: &mut [u8]) -> WasiResult<usize> {
        let mut pipe = self.pipe.lock();
        if pipe.bytes.is_empty() && pipe.open[1] {
            return Err(errno::AGAIN.into());
        }
        let count = pipe.bytes.len().min(into.len());
        into.iter_mut().zip(pipe.bytes.drain(..count)).for_each(|(into, byte)| *into = byte);
        drop(pipe);
        self.changed.notify_waiters();
        Ok(count)
    }

    /// Writes as many bytes as fit, without blocking.
    pub fn write(&self, bytes: &[u8]) -> WasiResult<usize> {
        let mut pipe = self.pipe.lock();
        let room = MAX_PIPE - pipe.bytes.len();
        match (pipe.open[0], room) {
            (false, _) => Err(errno::PIPE.into()),
            (true, 0) => Err(errno::AGAIN.into()),
            _ => {
                let count = bytes.len().min(room);
                pipe.bytes.extend(bytes.iter().take(count));
                drop(pipe);
                self.changed.notify_waiters();
                Ok(count)
            }
        }
    }

    /// Returns how many bytes can be transferred now, or `None` if the operation would block.
    pub fn ready(&self) -> Option<u64> {
        let (bytes, is_over) = self.room();
        (bytes > 0 || is_over).then_some(bytes as u64)
    }

    /// Whether `min_bytes` can be transferred now, or the other end is closed.
    pub fn passes(&self, wanted: usize) -> bool {
        let (bytes, is_over) = self.room();
        bytes >= wanted || is_over
    }

    /// Waits until [`is_ready`](Self::is_ready) holds.
    pub async fn comes(&self, wanted: usize) {
        loop {
            let changed = self.changed.notified();
            if self.passes(wanted) {
                return;
            }
            changed.await;
        }
    }

    /// Returns how many bytes can be transferred now, and whether the other end is closed.
    fn room(&self) -> (usize, bool) {
        let pipe = self.pipe.lock();
        match self.writes {
            true => (MAX_PIPE - pipe.bytes.len(), !pipe.open[0]),
            false => (pipe.bytes.len(), !pipe.open[1]),
        }
    }
}

/// Registers the imports. They return errors as negated WASI error numbers.
pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        async "descriptor_copy"(fd: u32, min_fd: u32, exact: i32) -> i32 =>
            told(copy(&mut caller, fd, (min_fd, exact)).await);
        sync "pipe_make"(into: u32) -> i32 => told(pipe(&mut caller, into));
    });
    Ok(())
}

fn told(result: WasiResult<u32>) -> wasmtime::Result<i32> {
    match result {
        Ok(fd) => Ok(i32::try_from(fd).unwrap_or(i32::MAX)),
        Err(WasiFailure::Errno(errno)) => Ok(-errno),
        Err(WasiFailure::Trap(error)) => Err(error),
    }
}

/// Duplicates a descriptor: onto `exact` like `dup2` if that is not negative, and otherwise onto
/// the lowest free descriptor from `min_fd` like `F_DUPFD`.
async fn copy(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    (least, exact): (u32, i32),
) -> WasiResult<u32> {
    let table = &mut of(caller).table;
    let open = table.get(fd)?;
    let Ok(exact) = u32::try_from(exact) else { return table.add(open, least as usize) };
    if exact != fd
        && let Some(replaced) = table.replace(open, exact)?
    {
        files::closed(caller, replaced).await?;
    }
    Ok(exact)
}

/// Creates a pipe, and writes the descriptors of its read end and its write end to the guest.
fn pipe(caller: &mut Caller<'_, InstanceState>, into: u32) -> WasiResult<u32> {
    guest::check(caller, into, 8)?;
    let table = &mut of(caller).table;
    let [reads, writes] = PipeEnd::both();
    let open = |end, right| OpenFile::new(OpenDescriptor::Pipe(end), right, 0);
    let first = table.add(open(reads, rights::READ), 0)?;
    let second = match table.add(open(writes, rights::WRITE), 0) {
        Ok(second) => second,
        Err(error) => {
            table.take(first)?;
            return Err(error);
        }
    };
    guest::write_u32(caller, into, first)?;
    guest::write_u32(caller, into + 4, second)?;
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_ends_with_its_writer_and_breaks_without_its_reader() {
        let [reads, writes] = PipeEnd::both();
        let mut into = [0; 8];
        assert!(reads.read(&mut into).is_err() && reads.ready().is_none());
        assert_eq!(writes.write(b"abc").unwrap(), 3);
        assert_eq!((reads.ready(), reads.read(&mut into[..2]).unwrap()), (Some(3), 2));
        assert_eq!(writes.write(&[1; MAX_PIPE]).unwrap(), MAX_PIPE - 1);
        assert!(writes.write(b"x").is_err() && writes.ready().is_none());
        drop(writes);
        let mut all = vec![0; 2 * MAX_PIPE];
        assert_eq!(reads.read(&mut all).unwrap(), MAX_PIPE);
        assert_eq!((all[0], reads.read(&mut into).unwrap()), (b'c', 0));
        let [reads, writes] = PipeEnd::both();
        drop(reads);
        assert!(matches!(writes.write(b"x"), Err(WasiFailure::Errno(errno::PIPE))));
    }
}
