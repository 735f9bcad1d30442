//! WASI reading, writing and seeking, for every kind of descriptor. stdin is the call's input,
//! followed by any input that is streamed to an MPI rank's job, or by the rest of an HTTP request's
//! body. stderr goes to the call's log.

use std::time::Duration;

use bytes::Bytes;
use faasm_util::coop::yield_now;
use rand::RngCore;
use wasmtime::Linker;

use super::descriptors::{OpenFile, OpenFileKind, flags, rights};
use super::errors::{WasiFailure, WasiResult, errno, return_errno};
use super::files::{wait_for_data, wait_io};
use super::pipes::{PipeEnd, can_block};
use super::poll::MAX_SLEEP;
use super::{MODULE, StdinPrefetch, endpoint, stdout, wasi_state};
use crate::files::RegularFile;
use crate::files::synthetic::DeviceFile;
use crate::host::waits::{self, Interrupted};
use crate::host::{guest, imports, sockets};
use crate::{Guest, InstanceState};

/// The maximum number of bytes in one read or write.
const MAX_TRANSFER: u32 = i32::MAX as u32;
/// The bytes copied between yields to the worker's other tasks, about 50 µs of work.
const COPY_CHUNK: u32 = 128 << 10;
/// The largest write that `O_APPEND` appends atomically.
const MAX_ATOMIC_APPEND: usize = 16 << 20;
const SEEK_END: u32 = 2;
/// The largest atomic write to a pipe, as on Linux.
const PIPE_BUF: usize = 4096;
/// How long a new request for stdin may take, even if the program polls without a timeout.
const MIN_STDIN_WAIT: Duration = Duration::from_millis(10);

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, MODULE, |caller| {
        async "fd_read"(fd: u32, buffers: u32, n: u32, done: u32) -> i32 =>
            return_errno(read(&mut caller, fd, (buffers, n), None, done).await);
        async "fd_pread"(fd: u32, buffers: u32, n: u32, at: u64, done: u32) -> i32 =>
            return_errno(read(&mut caller, fd, (buffers, n), Some(at), done).await);
        async "fd_write"(fd: u32, buffers: u32, n: u32, done: u32) -> i32 =>
            return_errno(write(&mut caller, fd, (buffers, n), None, done).await);
        async "fd_pwrite"(fd: u32, buffers: u32, n: u32, at: u64, done: u32) -> i32 =>
            return_errno(write(&mut caller, fd, (buffers, n), Some(at), done).await);
        async "fd_seek"(fd: u32, offset: i64, whence: u32, into: u32) -> i32 => {
            // Another node may have changed the length.
            let open = wasi_state(&mut caller).table.get(fd).ok().filter(|_| whence == SEEK_END);
            if let Some(file) = open.as_deref().and_then(OpenFile::file)
                && let Err(error) = wait_io(&mut caller, file.mount.refresh()).await
            {
                return return_errno(Err(error.into()));
            }
            return_errno(seek(&mut caller, fd, (offset, whence), into))
        };
        sync "fd_tell"(fd: u32, into: u32) -> i32 => return_errno(seek(&mut caller, fd, (0, 1), into));
    });
    Ok(())
}

/// Iterates in chunks over the buffers of a guest's `iovec` array.
struct IovecCursor {
    /// The address of the next `iovec`.
    next_iovec: u32,
    iovecs_left: u32,
    /// The unconsumed part of the current buffer.
    ptr: u32,
    len: u32,
    /// How many more bytes may be transferred in total.
    budget: u32,
}

impl IovecCursor {
    fn new(caller: &mut Guest<'_>, (table, count): (u32, u32)) -> WasiResult<Self> {
        if count > guest::IOV_MAX {
            return Err(errno::INVAL.into());
        }
        guest::check(caller, table, count * 8)?;
        Ok(Self { next_iovec: table, iovecs_left: count, ptr: 0, len: 0, budget: MAX_TRANSFER })
    }

    /// Returns the address and length of the next chunk of at most `max_len` bytes, or `None` at
    /// the end.
    fn next(&mut self, caller: &mut Guest<'_>, max_len: u32) -> WasiResult<Option<(u32, u32)>> {
        while self.len == 0 {
            if self.iovecs_left == 0 {
                return Ok(None);
            }
            let mut buffer = [0; 8];
            guest::read_into(caller, self.next_iovec, &mut buffer)?;
            let [a, b, c, d, e, f, g, h] = buffer;
            (self.ptr, self.len) =
                (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
            (self.next_iovec, self.iovecs_left) =
                (self.next_iovec.wrapping_add(8), self.iovecs_left - 1);
            // An empty buffer may have any address.
            if self.len > 0 {
                guest::check(caller, self.ptr, self.len)?;
            }
        }
        let part = (self.ptr, self.len.min(max_len).min(self.budget));
        // This wraps only after a buffer that ends at the top of a 4 GiB memory.
        self.ptr = self.ptr.wrapping_add(part.1);
        (self.len, self.budget) = (self.len - part.1, self.budget - part.1);
        Ok(Some(part).filter(|(_, len)| *len > 0))
    }
}

/// Implements `fd_read`, and `fd_pread` if `offset` is given. Writes the byte count to `count_ptr`.
async fn read(
    caller: &mut Guest<'_>,
    fd: u32,
    buffers: (u32, u32),
    offset: Option<u64>,
    count_ptr: u32,
) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    if let OpenFileKind::Root | OpenFileKind::Directory(_) = open.kind {
        return Err(errno::ISDIR.into());
    }
    let from = start_offset(offset, open.check_right(rights::READ)?.offset)?;
    if let Some(socket) = open.socket() {
        return match offset {
            Some(_) => Err(errno::SPIPE.into()),
            None => sockets::read(caller, socket, buffers, count_ptr).await,
        };
    }
    let mut buffers = IovecCursor::new(caller, buffers)?;
    match &open.kind {
        OpenFileKind::Device(DeviceFile::Stdin) | OpenFileKind::Pipe(_) if offset.is_some() => {
            return Err(errno::SPIPE.into());
        }
        OpenFileKind::Device(DeviceFile::Stdin) => refill_stdin(caller).await?,
        OpenFileKind::Pipe(pipe) => {
            wait_for_pipe(caller, &open, pipe, 1).await?;
        }
        _ => {}
    }
    let mut bytes = std::mem::take(&mut wasi_state(caller).buffer);
    let (mut done, mut last_yield) = (0_u32, 0);
    while let Some((into, len)) = buffers.next(caller, COPY_CHUNK)? {
        if done - last_yield >= COPY_CHUNK {
            yield_now().await;
            last_yield = done;
        }
        if bytes.len() < len as usize {
            bytes.resize(len as usize, 0);
        }
        let chunk = &mut bytes[..len as usize];
        let count = match read_chunk(caller, &open, from + u64::from(done), chunk).await {
            // Report the partial read instead of the error.
            Err(_) if done > 0 => break,
            count => count?,
        };
        guest::write(caller, into, &chunk[..count])?;
        done += u32::try_from(count).expect("a read returns at most one chunk");
        if count < len as usize {
            break;
        }
    }
    wasi_state(caller).buffer = bytes;
    if offset.is_none() {
        open.state.lock().offset = from + u64::from(done);
    }
    guest::write_u32(caller, count_ptr, done)?;
    Ok(())
}

/// Returns the explicit offset of `pread` or `pwrite`, or else the descriptor's current offset.
fn start_offset(explicit: Option<u64>, current: u64) -> WasiResult<u64> {
    match explicit {
        Some(offset) if offset > i64::MAX as u64 => Err(errno::INVAL.into()),
        explicit => Ok(explicit.unwrap_or(current)),
    }
}

/// Reads one chunk at `offset`. A short read means that no more data is available.
async fn read_chunk(
    caller: &mut Guest<'_>,
    open: &OpenFile,
    offset: u64,
    into: &mut [u8],
) -> WasiResult<usize> {
    Ok(match &open.kind {
        OpenFileKind::File(RegularFile { mount, cached, .. }) => {
            // A call that polls a file reads its start again, or waits at its end.
            let count = match cached.try_read_cached(offset, into) {
                Some(count) => count,
                None => wait_for_data(caller, mount.read_file(cached, offset, into)).await?,
            };
            if offset == 0 || count == 0 {
                caller.data().note_poll();
            }
            count
        }
        OpenFileKind::Synthetic(_, text) => {
            let rest = usize::try_from(offset).ok().and_then(|offset| text.get(offset..));
            let rest = rest.unwrap_or_default();
            let count = rest.len().min(into.len());
            into[..count].copy_from_slice(&rest[..count]);
            count
        }
        OpenFileKind::Device(DeviceFile::Stdin) => {
            let stdin = &mut caller.data_mut().stdin;
            let part = stdin.split_to(stdin.len().min(into.len()));
            into.iter_mut().zip(&part).for_each(|(into, byte)| *into = *byte);
            part.len()
        }
        OpenFileKind::Pipe(pipe) => pipe.read(into)?,
        OpenFileKind::Device(DeviceFile::Null) => 0,
        OpenFileKind::Device(DeviceFile::Zero | DeviceFile::Full) => {
            into.fill(0);
            into.len()
        }
        OpenFileKind::Device(DeviceFile::Random) => {
            rand::rng().fill_bytes(into);
            into.len()
        }
        OpenFileKind::Device(DeviceFile::Stdout | DeviceFile::Stderr) | OpenFileKind::Socket(_) => {
            return Err(errno::BADF.into());
        }
        OpenFileKind::Root | OpenFileKind::Directory(_) => return Err(errno::ISDIR.into()),
    })
}

/// Implements `fd_write`, and `fd_pwrite` if `offset` is given. Writes the byte count to
/// `count_ptr`.
async fn write(
    caller: &mut Guest<'_>,
    fd: u32,
    buffers: (u32, u32),
    offset: Option<u64>,
    count_ptr: u32,
) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    if matches!(open.kind, OpenFileKind::File(_) | OpenFileKind::Socket(_)) {
        caller.data_mut().wait_for_commits().await;
    }
    let state = open.check_right(rights::WRITE)?;
    if let Some(socket) = open.socket() {
        return match offset {
            Some(_) => Err(errno::SPIPE.into()),
            None => sockets::write(caller, socket, buffers, count_ptr).await,
        };
    }
    let is_stream = matches!(
        open.kind,
        OpenFileKind::Device(DeviceFile::Stdout | DeviceFile::Stderr) | OpenFileKind::Pipe(_)
    );
    if offset.is_some() && is_stream {
        return Err(errno::SPIPE.into());
    }
    // As on Linux, `O_APPEND` also applies to `pwrite`.
    let appends = state.flags & flags::APPEND != 0 && open.file().is_some();
    let max_len = if appends { MAX_ATOMIC_APPEND } else { COPY_CHUNK as usize };
    let mut buffers = IovecCursor::new(caller, buffers)?;
    let mut bytes = std::mem::take(&mut wasi_state(caller).buffer);
    let (mut position, mut done) = (start_offset(offset, state.offset)?, 0_u32);
    loop {
        // Gather the buffers into one write, so that concurrent appends cannot interleave with it.
        bytes.clear();
        while let Some((from, len)) =
            buffers.next(caller, (max_len - bytes.len()).min(COPY_CHUNK as usize) as u32)?
        {
            if bytes.len() >= COPY_CHUNK as usize {
                yield_now().await;
            }
            guest::read_append(caller, from, len, &mut bytes)?;
        }
        if bytes.is_empty() {
            break;
        }
        if done > 0 {
            yield_now().await;
        }
        let (end, count) =
            match write_chunk(caller, &open, (!appends).then_some(position), &bytes).await {
                Err(WasiFailure::Errno(_)) if done > 0 => {
                    // The program sees a short write instead of the error.
                    if let Some(file) = open.file() {
                        file.clear_report();
                    }
                    break;
                }
                written => written?,
            };
        position = end;
        done += u32::try_from(count).expect("a write accepts at most one chunk");
        if count < bytes.len() {
            break;
        }
    }
    if bytes.capacity() <= 2 * COPY_CHUNK as usize {
        wasi_state(caller).buffer = bytes;
    }
    if let Some(file) = open.file().filter(|_| state.flags & flags::ANY_SYNC != 0 && done > 0) {
        file.report(wait_io(caller, file.sync()).await)?;
    }
    if offset.is_none() && done > 0 {
        open.state.lock().offset = position;
    }
    guest::write_u32(caller, count_ptr, done)?;
    Ok(())
}

/// Writes one chunk at `offset`, or appends it if that is `None`. Returns the offset after the
/// write and the number of bytes written.
async fn write_chunk(
    caller: &mut Guest<'_>,
    open: &OpenFile,
    offset: Option<u64>,
    bytes: &[u8],
) -> WasiResult<(u64, usize)> {
    let end = offset.unwrap_or_default().saturating_add(bytes.len() as u64);
    match (&open.kind, offset) {
        (OpenFileKind::File(file), offset) => {
            file.check_writeback()?;
            let fence = wasi_state(caller).locks.fence(&file.mount);
            let write = file.mount.write(&file.cached, offset, bytes, fence);
            file.report(wait_io(caller, write).await)?;
            if offset.is_none() {
                return Ok((file.cached.len(), bytes.len()));
            }
        }
        (OpenFileKind::Pipe(pipe), _) => {
            return Ok((0, write_pipe(caller, open, pipe, bytes).await?));
        }
        (OpenFileKind::Device(DeviceFile::Stdout), _) => {
            if caller.data().host.endpoint().is_some() {
                return Ok((0, endpoint::write(caller, bytes).await?));
            }
            stdout::write(caller.data_mut(), bytes).await.map_err(wasmtime::Error::new)?;
        }
        (OpenFileKind::Device(DeviceFile::Stderr), _) => {
            caller.data_mut().write_log(bytes).map_err(wasmtime::Error::new)?;
        }
        (OpenFileKind::Device(DeviceFile::Full), _) => return Err(errno::NOSPC.into()),
        (OpenFileKind::Device(DeviceFile::Stdin), _) => return Err(errno::BADF.into()),
        (OpenFileKind::Device(_), _) => {}
        _ => return Err(errno::BADF.into()),
    }
    Ok((end, bytes.len()))
}

/// Waits until `bytes` bytes can be transferred, or the pipe's other end is closed. Returns `false`
/// without waiting if the descriptor is non-blocking, or if nothing could end the wait.
async fn wait_for_pipe(
    caller: &mut Guest<'_>,
    open: &OpenFile,
    pipe: &PipeEnd,
    bytes: usize,
) -> Result<bool, Interrupted> {
    if !can_block(caller.data(), open) || open.state.lock().flags & flags::NONBLOCK != 0 {
        return Ok(false);
    }
    // Another thread may use the pipe before this one reacquires the call's resources.
    while !pipe.is_ready(bytes) {
        waits::interruptible(caller, pipe.wait_ready(bytes)).await?;
    }
    Ok(true)
}

/// Writes to a pipe. A blocking write transfers everything, atomically up to [`PIPE_BUF`] bytes.
async fn write_pipe(
    caller: &mut Guest<'_>,
    open: &OpenFile,
    pipe: &PipeEnd,
    bytes: &[u8],
) -> WasiResult<usize> {
    let mut done = 0;
    while let Some(rest) = bytes.get(done..).filter(|rest| !rest.is_empty()) {
        let blocking = match wait_for_pipe(caller, open, pipe, rest.len().min(PIPE_BUF)).await {
            Err(Interrupted) if done > 0 => break,
            blocking => blocking?,
        };
        match pipe.write(rest) {
            Err(_) if done > 0 => break,
            written => done += written?,
        }
        if !blocking {
            break;
        }
    }
    Ok(done)
}

/// Implements `fd_seek` and `fd_tell`.
fn seek(
    caller: &mut Guest<'_>,
    fd: u32,
    (offset, whence): (i64, u32),
    into: u32,
) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    let size = match &open.kind {
        OpenFileKind::File(file) => file.cached.len(),
        OpenFileKind::Synthetic(_, text) => text.len() as u64,
        OpenFileKind::Device(DeviceFile::Stdin | DeviceFile::Stdout | DeviceFile::Stderr)
        | OpenFileKind::Pipe(_)
        | OpenFileKind::Socket(_) => return Err(errno::SPIPE.into()),
        OpenFileKind::Device(_) => 0,
        OpenFileKind::Root | OpenFileKind::Directory(_) => return Err(errno::BADF.into()),
    };
    let is_tell = offset == 0 && whence == 1;
    let state = open.check_right(if is_tell { rights::TELL } else { rights::SEEK })?;
    let from = match whence {
        0 => 0,
        1 => state.offset,
        SEEK_END => size,
        _ => return Err(errno::INVAL.into()),
    };
    let position = from.checked_add_signed(offset).filter(|position| *position <= i64::MAX as u64);
    let position = position.ok_or(errno::INVAL)?;
    open.state.lock().offset = position;
    guest::write(caller, into, &position.to_le_bytes())?;
    Ok(())
}

/// Waits for more stdin if the buffered input has been consumed.
async fn refill_stdin(caller: &mut Guest<'_>) -> Result<(), Interrupted> {
    // Loop, because another thread may consume the new input first.
    while would_stdin_block(caller.data()) {
        wait_for_stdin_interruptibly(caller, None).await?;
    }
    Ok(())
}

/// Starts a request for more stdin, or takes the one in flight, and returns it with its offset in
/// the stream. Returns `None` if a read would not block.
fn request_stdin(caller: &mut Guest<'_>) -> Option<(u64, StdinPrefetch)> {
    let state = caller.data_mut();
    let offset = state.stdin_received.filter(|_| state.stdin.is_empty())?;
    let (host, runtime) = (state.host.clone(), state.control_runtime.clone());
    let spawn = || StdinPrefetch(runtime.spawn(async move { host.read_stdin(offset).await }));
    Some((offset, state.wasi.stdin_prefetch.take().unwrap_or_else(spawn)))
}

/// Fails the call if the stdin task panicked, which would otherwise look like the end of the input.
/// The task is cancelled only when the job has finished.
fn propagate_panic(error: tokio::task::JoinError) -> Bytes {
    error.try_into_panic().map_or_else(|_| Bytes::new(), |panic| std::panic::resume_unwind(panic))
}

/// Buffers the input that was received for `offset`. Empty input marks the end of the stream.
fn accept_stdin(caller: &mut Guest<'_>, offset: u64, more: Bytes) {
    let state = caller.data_mut();
    // Another thread has already received this input.
    if state.stdin_received != Some(offset) {
        return;
    }
    state.wasi.stdin_prefetch = None;
    state.stdin_received = (!more.is_empty()).then_some(offset + more.len() as u64);
    state.stdin = more;
}

/// Whether stdin is empty but has not reached its end.
pub fn would_stdin_block(state: &InstanceState) -> bool {
    state.stdin.is_empty() && state.stdin_received.is_some()
}

/// Like [`wait_for_stdin_interruptibly`], but an interrupt counts as a timeout.
pub async fn wait_for_stdin(caller: &mut Guest<'_>, timeout: Option<Duration>) -> bool {
    wait_for_stdin_interruptibly(caller, timeout).await == Ok(true)
}

/// Waits up to `timeout` for stdin to become readable, and returns whether it is.
pub async fn wait_for_stdin_interruptibly(
    caller: &mut Guest<'_>,
    timeout: Option<Duration>,
) -> Result<bool, Interrupted> {
    let is_new = caller.data().wasi.stdin_prefetch.is_none();
    let Some((offset, mut prefetch)) = request_stdin(caller) else { return Ok(true) };
    // A program that polls with a zero timeout must still see input that has already arrived.
    let min_wait = if is_new { MIN_STDIN_WAIT } else { Duration::ZERO };
    let timeout = timeout.map_or(MAX_SLEEP, |timeout| timeout.clamp(min_wait, MAX_SLEEP));
    let waited = waits::interruptible(caller, tokio::time::timeout(timeout, &mut prefetch.0)).await;
    match waited {
        Ok(Ok(more)) => {
            accept_stdin(caller, offset, more.unwrap_or_else(propagate_panic));
            Ok(true)
        }
        unready => {
            let state = caller.data_mut();
            state.wasi.stdin_prefetch =
                Some(prefetch).filter(|_| state.stdin_received == Some(offset));
            unready.map(|_| false)
        }
    }
}
