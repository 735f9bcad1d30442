//! What programs for a workstation do with descriptors and WASI has not: copies of them, and pipes within the
//! instance. The SDK's libc calls these.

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

/// Bytes in a pipe that nobody has read yet.
const MAX_PIPE: usize = 64 << 10;

/// What is in a pipe, and which of its ends are open: the one to read, the one to write.
struct PipeBytes {
    bytes: VecDeque<u8>,
    open: [bool; 2],
}

/// One end of a pipe.
pub struct PipeEnd {
    pipe: Arc<Mutex<PipeBytes>>,
    /// Told of each change, for threads that wait.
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
    /// Both ends of a new pipe.
    fn both() -> [Self; 2] {
        let pipe = Arc::new(Mutex::new(PipeBytes { bytes: VecDeque::new(), open: [true; 2] }));
        let changed = Arc::new(Notify::new());
        [false, true].map(|writes| Self { pipe: pipe.clone(), changed: changed.clone(), writes })
    }

    /// Takes bytes out, as many as there are.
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

    /// Puts bytes in, as many as there is room for.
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

    /// Bytes that can be read, or written, at once; `None` if there are none.
    pub fn ready(&self) -> Option<u64> {
        let (bytes, is_over) = self.room();
        (bytes > 0 || is_over).then_some(bytes as u64)
    }

    /// Whether so many bytes can, or the other end is closed.
    pub fn passes(&self, wanted: usize) -> bool {
        let (bytes, is_over) = self.room();
        bytes >= wanted || is_over
    }

    /// Waits until that is so.
    pub async fn comes(&self, wanted: usize) {
        loop {
            let changed = self.changed.notified();
            if self.passes(wanted) {
                return;
            }
            changed.await;
        }
    }

    fn room(&self) -> (usize, bool) {
        let pipe = self.pipe.lock();
        match self.writes {
            true => (MAX_PIPE - pipe.bytes.len(), !pipe.open[0]),
            false => (pipe.bytes.len(), !pipe.open[1]),
        }
    }
}

/// Adds them. They give a descriptor, or an error of WASI below 0.
pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        async "descriptor_copy"(fd: u32, least: u32, exact: i32) -> i32 =>
            told(copy(&mut caller, fd, (least, exact)).await);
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

/// Gives what is open one more descriptor: the lowest from `least` on, or `exact` if that is not below 0, in place
/// of what has it.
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

/// Makes a pipe, and tells the descriptors of its ends: the one to read, the one to write.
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
