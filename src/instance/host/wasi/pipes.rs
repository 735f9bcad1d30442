//! `dup` and in-instance pipes, which WASI lacks. The SDK's libc calls these imports.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use wasmtime::Linker;

use super::descriptors::{OpenFile, OpenFileKind, rights};
use super::errors::{WasiFailure, WasiResult, errno};
use super::{files, wasi_state};
use crate::host::{guest, imports};
use crate::{Guest, InstanceState};

/// The capacity of a pipe, in bytes, as on Linux.
const PIPE_CAPACITY: usize = 64 << 10;

/// The unread bytes of a pipe, and whether its read end and its write end are open.
struct PipeBuffer {
    bytes: VecDeque<u8>,
    open: [bool; 2],
}

pub struct PipeEnd {
    pipe: Arc<Mutex<PipeBuffer>>,
    /// Wakes the threads that are waiting on either end.
    changed: Arc<Notify>,
    is_writer: bool,
}

impl Drop for PipeEnd {
    fn drop(&mut self) {
        self.pipe.lock().open[usize::from(self.is_writer)] = false;
        self.changed.notify_waiters();
    }
}

impl PipeEnd {
    /// Creates a pipe, and returns its read end and its write end.
    pub fn pair() -> [Self; 2] {
        let pipe = Arc::new(Mutex::new(PipeBuffer { bytes: VecDeque::new(), open: [true; 2] }));
        let changed = Arc::new(Notify::new());
        let end = |is_writer| Self { pipe: pipe.clone(), changed: changed.clone(), is_writer };
        [end(false), end(true)]
    }

    pub fn is_writer(&self) -> bool {
        self.is_writer
    }

    pub fn is_same_pipe(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.pipe, &other.pipe)
    }

    /// Copies the buffered bytes without consuming them.
    pub fn unread(&self) -> Vec<u8> {
        self.pipe.lock().bytes.iter().copied().collect()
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
        let free = PIPE_CAPACITY - pipe.bytes.len();
        match (pipe.open[0], free) {
            (false, _) => Err(errno::PIPE.into()),
            (true, 0) => Err(errno::AGAIN.into()),
            _ => {
                let count = bytes.len().min(free);
                pipe.bytes.extend(bytes.iter().take(count));
                drop(pipe);
                self.changed.notify_waiters();
                Ok(count)
            }
        }
    }

    /// Writes one byte, unless the pipe has unread ones.
    pub fn make_readable(&self) {
        let mut pipe = self.pipe.lock();
        if pipe.bytes.is_empty() {
            pipe.bytes.push_back(0);
            drop(pipe);
            self.changed.notify_waiters();
        }
    }

    /// Returns how many bytes can be transferred now, or `None` if the operation would block.
    pub fn ready_bytes(&self) -> Option<u64> {
        let (bytes, peer_closed) = self.availability();
        (bytes > 0 || peer_closed).then_some(bytes as u64)
    }

    /// Whether `min_bytes` can be transferred now, or the other end is closed.
    pub fn is_ready(&self, min_bytes: usize) -> bool {
        let (bytes, peer_closed) = self.availability();
        bytes >= min_bytes || peer_closed
    }

    /// Waits until [`is_ready`](Self::is_ready) holds.
    pub async fn wait_ready(&self, min_bytes: usize) {
        loop {
            let changed = self.changed.notified();
            if self.is_ready(min_bytes) {
                return;
            }
            changed.await;
        }
    }

    /// Returns how many bytes can be transferred now, and whether the other end is closed.
    pub fn availability(&self) -> (usize, bool) {
        let pipe = self.pipe.lock();
        match self.is_writer {
            true => (PIPE_CAPACITY - pipe.bytes.len(), !pipe.open[0]),
            false => (pipe.bytes.len(), !pipe.open[1]),
        }
    }
}

/// Whether a wait for a pipe can ever end. That takes another thread or a timer, unless the host
/// writes to it.
pub fn can_block(state: &InstanceState, pipe: &OpenFile) -> bool {
    state.thread.is_some() || state.interrupt_deadline.is_some() || state.is_actor_signal(pipe)
}

/// Registers the imports. They return errors as negated WASI error numbers.
pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        async "descriptor_copy"(fd: u32, min_fd: u32, exact: i32) -> i32 =>
            fd_or_error(duplicate(&mut caller, fd, (min_fd, exact)).await);
        sync "pipe_make"(into: u32) -> i32 => fd_or_error(create_pipe(&mut caller, into));
    });
    Ok(())
}

fn fd_or_error(result: WasiResult<u32>) -> wasmtime::Result<i32> {
    match result {
        Ok(fd) => Ok(i32::try_from(fd).unwrap_or(i32::MAX)),
        Err(WasiFailure::Errno(errno)) => Ok(-errno),
        Err(WasiFailure::Trap(error)) => Err(error),
    }
}

/// Duplicates a descriptor: onto `exact` like `dup2` if that is not negative, and otherwise onto
/// the lowest free descriptor from `min_fd` like `F_DUPFD`.
async fn duplicate(
    caller: &mut Guest<'_>,
    fd: u32,
    (min_fd, exact): (u32, i32),
) -> WasiResult<u32> {
    let table = &mut wasi_state(caller).table;
    let open = table.get(fd)?;
    let Ok(exact) = u32::try_from(exact) else { return table.add(open, min_fd as usize) };
    if exact != fd
        && let Some(replaced) = table.replace(open, exact)?
    {
        files::finish_close(caller, replaced).await?;
    }
    Ok(exact)
}

/// Creates a pipe, and writes the descriptors of its read end and its write end to the guest.
fn create_pipe(caller: &mut Guest<'_>, into: u32) -> WasiResult<u32> {
    guest::check(caller, into, 8)?;
    let table = &mut wasi_state(caller).table;
    let [reader, writer] = PipeEnd::pair();
    let open = |end, right| OpenFile::new(OpenFileKind::Pipe(end), right, 0);
    let first = table.add(open(reader, rights::READ), 0)?;
    let second = match table.add(open(writer, rights::WRITE), 0) {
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
    fn closing_the_writer_gives_eof_and_closing_the_reader_gives_epipe() {
        let [reader, writer] = PipeEnd::pair();
        let mut into = [0; 8];
        assert!(reader.read(&mut into).is_err() && reader.ready_bytes().is_none());
        assert_eq!(writer.write(b"abc").unwrap(), 3);
        assert_eq!((reader.ready_bytes(), reader.read(&mut into[..2]).unwrap()), (Some(3), 2));
        assert_eq!(writer.write(&[1; PIPE_CAPACITY]).unwrap(), PIPE_CAPACITY - 1);
        assert!(writer.write(b"x").is_err() && writer.ready_bytes().is_none());
        drop(writer);
        let mut all = vec![0; 2 * PIPE_CAPACITY];
        assert_eq!(reader.read(&mut all).unwrap(), PIPE_CAPACITY);
        assert_eq!((all[0], reader.read(&mut into).unwrap()), (b'c', 0));
        let [reader, writer] = PipeEnd::pair();
        drop(reader);
        assert!(matches!(writer.write(b"x"), Err(WasiFailure::Errno(errno::PIPE))));
    }
}
