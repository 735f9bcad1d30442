//! WASI reading, writing and seeking, for every kind of descriptor. stdin is the call's input,
//! followed for an MPI rank by any input that is streamed to its job. stderr goes to the call's
//! log.

use std::time::Duration;

use bytes::Bytes;
use rand::RngCore;
use wasmtime::{Caller, Linker};

use super::copies::PipeEnd;
use super::descriptors::{OpenDescriptor, OpenFile, flags, rights};
use super::errors::{WasiFailure, WasiResult, answer, errno};
use super::files::wait;
use super::poll::MAX_SLEEP;
use super::{Ahead, MODULE, of, stdout};
use crate::coop::yield_now;
use crate::instance::InstanceState;
use crate::instance::files::SpaceFile;
use crate::instance::files::made::DeviceFile;
use crate::instance::host::{guest, imports, sockets, waits};

/// The maximum number of buffers in one read or write.
pub const MAX_BUFFERS: u32 = 1024;
/// The maximum number of bytes in one read or write.
const MAX_BYTES: u32 = i32::MAX as u32;
/// The bytes copied between yields to the worker's other tasks, about 50 µs of work.
const PIECE: u32 = 128 << 10;
/// The largest write that `O_APPEND` appends atomically.
const ATOMIC_APPEND: usize = 16 << 20;
const FROM_END: u32 = 2;
/// The largest atomic write to a pipe, as on Linux.
const PIPE_BUF: usize = 4096;
/// How long a new request for stdin may take, even if the program polls without a timeout.
const ANSWER: Duration = Duration::from_millis(10);

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, MODULE, |caller| {
        async "fd_read"(fd: u32, buffers: u32, n: u32, done: u32) -> i32 =>
            answer(read(&mut caller, fd, (buffers, n), None, done).await);
        async "fd_pread"(fd: u32, buffers: u32, n: u32, at: u64, done: u32) -> i32 =>
            answer(read(&mut caller, fd, (buffers, n), Some(at), done).await);
        async "fd_write"(fd: u32, buffers: u32, n: u32, done: u32) -> i32 =>
            answer(write(&mut caller, fd, (buffers, n), None, done).await);
        async "fd_pwrite"(fd: u32, buffers: u32, n: u32, at: u64, done: u32) -> i32 =>
            answer(write(&mut caller, fd, (buffers, n), Some(at), done).await);
        async "fd_seek"(fd: u32, offset: i64, whence: u32, into: u32) -> i32 => {
            // Another node may have changed the length.
            let open = of(&mut caller).table.get(fd).ok().filter(|_| whence == FROM_END);
            if let Some(file) = open.as_deref().and_then(OpenFile::file)
                && let Err(error) = wait(&mut caller, file.mount.refresh()).await
            {
                return answer(Err(error.into()));
            }
            answer(seek(&mut caller, fd, (offset, whence), into))
        };
        sync "fd_tell"(fd: u32, into: u32) -> i32 => answer(seek(&mut caller, fd, (0, 1), into));
    });
    Ok(())
}

/// Iterates in chunks over the buffers of a guest's `iovec` array.
struct GuestBuffers {
    /// The address of the next `iovec`.
    table: u32,
    left: u32,
    /// The unconsumed part of the current buffer.
    at: u32,
    len: u32,
    /// How many more bytes may be transferred in total.
    room: u32,
}

impl GuestBuffers {
    fn new(caller: &mut Caller<'_, InstanceState>, (table, count): (u32, u32)) -> WasiResult<Self> {
        if count > MAX_BUFFERS {
            return Err(errno::INVAL.into());
        }
        guest::check(caller, table, count * 8)?;
        Ok(Self { table, left: count, at: 0, len: 0, room: MAX_BYTES })
    }

    /// Returns the address and length of the next chunk of at most `max_len` bytes, or `None` at
    /// the end.
    fn next(
        &mut self,
        caller: &mut Caller<'_, InstanceState>,
        most: u32,
    ) -> WasiResult<Option<(u32, u32)>> {
        while self.len == 0 {
            if self.left == 0 {
                return Ok(None);
            }
            let mut buffer = [0; 8];
            guest::read_into(caller, self.table, &mut buffer)?;
            let [a, b, c, d, e, f, g, h] = buffer;
            (self.at, self.len) =
                (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
            (self.table, self.left) = (self.table.wrapping_add(8), self.left - 1);
            // An empty buffer may have any address.
            if self.len > 0 {
                guest::check(caller, self.at, self.len)?;
            }
        }
        let part = (self.at, self.len.min(most).min(self.room));
        // This wraps only after a buffer that ends at the top of a 4 GiB memory.
        self.at = self.at.wrapping_add(part.1);
        (self.len, self.room) = (self.len - part.1, self.room - part.1);
        Ok(Some(part).filter(|(_, len)| *len > 0))
    }
}

/// Implements `fd_read`, and `fd_pread` if `offset` is given. Writes the byte count to `count_ptr`.
async fn read(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    buffers: (u32, u32),
    at: Option<u64>,
    told: u32,
) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    if let OpenDescriptor::Root | OpenDescriptor::Folder(_) = open.what {
        return Err(errno::ISDIR.into());
    }
    let from = place(at, open.may(rights::READ)?.at)?;
    if let Some(socket) = open.socket() {
        return match at {
            Some(_) => Err(errno::SPIPE.into()),
            None => sockets::read(caller, socket, buffers, told).await,
        };
    }
    let mut buffers = GuestBuffers::new(caller, buffers)?;
    match &open.what {
        OpenDescriptor::Device(DeviceFile::Input) | OpenDescriptor::Pipe(_) if at.is_some() => {
            return Err(errno::SPIPE.into());
        }
        OpenDescriptor::Device(DeviceFile::Input) => more_stdin(caller).await,
        OpenDescriptor::Pipe(pipe) => drop(pipe_comes(caller, &open, pipe, 1).await),
        _ => {}
    }
    let mut bytes = std::mem::take(&mut of(caller).buffer);
    let (mut done, mut rested) = (0_u32, 0);
    while let Some((into, len)) = buffers.next(caller, PIECE)? {
        if done - rested >= PIECE {
            yield_now().await;
            rested = done;
        }
        if bytes.len() < len as usize {
            bytes.resize(len as usize, 0);
        }
        let piece = &mut bytes[..len as usize];
        let count = match read_piece(caller, &open, from + u64::from(done), piece).await {
            // Report the partial read instead of the error.
            Err(_) if done > 0 => break,
            count => count?,
        };
        guest::write(caller, into, &piece[..count])?;
        done += u32::try_from(count).expect("a read returns at most one chunk");
        if count < len as usize {
            break;
        }
    }
    of(caller).buffer = bytes;
    if at.is_none() {
        open.state.lock().at = from + u64::from(done);
    }
    guest::write_u32(caller, told, done)?;
    Ok(())
}

/// Returns the explicit offset of `pread` or `pwrite`, or else the descriptor's current offset.
fn place(named: Option<u64>, own: u64) -> WasiResult<u64> {
    match named {
        Some(at) if at > i64::MAX as u64 => Err(errno::INVAL.into()),
        named => Ok(named.unwrap_or(own)),
    }
}

/// Reads one chunk at `offset`. A short read means that no more data is available.
async fn read_piece(
    caller: &mut Caller<'_, InstanceState>,
    open: &OpenFile,
    at: u64,
    into: &mut [u8],
) -> WasiResult<usize> {
    Ok(match &open.what {
        OpenDescriptor::File(SpaceFile { mount, copy, .. }) => match copy.read_here(at, into) {
            Some(count) => count,
            None => wait(caller, mount.read_file(copy, at, into)).await?,
        },
        OpenDescriptor::Text(_, text) => {
            let rest = usize::try_from(at).ok().and_then(|at| text.get(at..)).unwrap_or_default();
            let count = rest.len().min(into.len());
            into.iter_mut().zip(rest).for_each(|(into, byte)| *into = *byte);
            count
        }
        OpenDescriptor::Device(DeviceFile::Input) => {
            let stdin = &mut caller.data_mut().stdin;
            let part = stdin.split_to(stdin.len().min(into.len()));
            into.iter_mut().zip(&part).for_each(|(into, byte)| *into = *byte);
            part.len()
        }
        OpenDescriptor::Pipe(pipe) => pipe.read(into)?,
        OpenDescriptor::Device(DeviceFile::Null) => 0,
        OpenDescriptor::Device(DeviceFile::Zero | DeviceFile::Full) => {
            into.fill(0);
            into.len()
        }
        OpenDescriptor::Device(DeviceFile::Random) => {
            rand::rng().fill_bytes(into);
            into.len()
        }
        OpenDescriptor::Device(DeviceFile::Stdout | DeviceFile::Log) => {
            return Err(errno::BADF.into());
        }
        OpenDescriptor::Root | OpenDescriptor::Folder(_) => return Err(errno::ISDIR.into()),
        OpenDescriptor::Socket(_) => return Err(errno::BADF.into()),
    })
}

/// Implements `fd_write`, and `fd_pwrite` if `offset` is given. Writes the byte count to
/// `count_ptr`.
async fn write(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    buffers: (u32, u32),
    at: Option<u64>,
    told: u32,
) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    let state = open.may(rights::WRITE)?;
    if let Some(socket) = open.socket() {
        return match at {
            Some(_) => Err(errno::SPIPE.into()),
            None => sockets::write(caller, socket, buffers, told).await,
        };
    }
    let is_stream = matches!(
        open.what,
        OpenDescriptor::Device(DeviceFile::Stdout | DeviceFile::Log) | OpenDescriptor::Pipe(_)
    );
    if at.is_some() && is_stream {
        return Err(errno::SPIPE.into());
    }
    // As on Linux, `O_APPEND` also applies to `pwrite`.
    let appends = state.flags & flags::APPEND != 0 && open.file().is_some();
    let most = if appends { ATOMIC_APPEND } else { PIECE as usize };
    let mut buffers = GuestBuffers::new(caller, buffers)?;
    let mut bytes = std::mem::take(&mut of(caller).buffer);
    let (mut position, mut done) = (place(at, state.at)?, 0_u32);
    loop {
        // Gather the buffers into one write, so that concurrent appends cannot interleave with it.
        bytes.clear();
        while let Some((from, len)) =
            buffers.next(caller, (most - bytes.len()).min(PIECE as usize) as u32)?
        {
            if bytes.len() >= PIECE as usize {
                yield_now().await;
            }
            guest::read_onto(caller, from, len, &mut bytes)?;
        }
        if bytes.is_empty() {
            break;
        }
        if done > 0 {
            yield_now().await;
        }
        let (end, count) =
            match write_piece(caller, &open, (!appends).then_some(position), &bytes).await {
                Err(WasiFailure::Errno(_)) if done > 0 => break,
                written => written?,
            };
        position = end;
        done += u32::try_from(count).expect("a write accepts at most one chunk");
        if count < bytes.len() {
            break;
        }
    }
    if bytes.capacity() <= 2 * PIECE as usize {
        of(caller).buffer = bytes;
    }
    if let Some(file) = open.file().filter(|_| state.flags & flags::KEPT != 0 && done > 0) {
        wait(caller, file.sync()).await?;
    }
    if at.is_none() && done > 0 {
        open.state.lock().at = position;
    }
    guest::write_u32(caller, told, done)?;
    Ok(())
}

/// Writes one chunk at `offset`, or appends it if that is `None`. Returns the offset after the
/// write and the number of bytes written.
async fn write_piece(
    caller: &mut Caller<'_, InstanceState>,
    open: &OpenFile,
    at: Option<u64>,
    bytes: &[u8],
) -> WasiResult<(u64, usize)> {
    let end = at.unwrap_or_default().saturating_add(bytes.len() as u64);
    match (&open.what, at) {
        (OpenDescriptor::File(file), at) => {
            file.check()?;
            let fence = of(caller).locks.fence(&file.mount);
            wait(caller, file.mount.write(&file.copy, at, bytes, fence)).await?;
            if at.is_none() {
                return Ok((file.copy.len(), bytes.len()));
            }
        }
        (OpenDescriptor::Pipe(pipe), _) => {
            return Ok((0, write_pipe(caller, open, pipe, bytes).await?));
        }
        (OpenDescriptor::Device(DeviceFile::Stdout), _) => {
            stdout::write(caller.data_mut(), bytes).map_err(wasmtime::Error::new)?;
        }
        (OpenDescriptor::Device(DeviceFile::Log), _) => {
            caller.data_mut().write_log(bytes).map_err(wasmtime::Error::new)?;
        }
        (OpenDescriptor::Device(DeviceFile::Full), _) => return Err(errno::NOSPC.into()),
        (OpenDescriptor::Device(DeviceFile::Input), _) => return Err(errno::BADF.into()),
        (OpenDescriptor::Device(_), _) => {}
        _ => return Err(errno::BADF.into()),
    }
    Ok((end, bytes.len()))
}

/// Waits until `bytes` bytes can be transferred, or the pipe's other end is closed. Returns `false`
/// without waiting if the descriptor is non-blocking, or if the module has no threads that could
/// make the pipe ready.
async fn pipe_comes(
    caller: &mut Caller<'_, InstanceState>,
    open: &OpenFile,
    pipe: &PipeEnd,
    bytes: usize,
) -> bool {
    if caller.data().thread.is_none() || open.state.lock().flags & flags::NONBLOCK != 0 {
        return false;
    }
    // Another thread may use the pipe before this one reacquires the call's resources.
    while !pipe.passes(bytes) {
        waits::away(caller, pipe.comes(bytes)).await;
    }
    true
}

/// Writes to a pipe. A blocking write transfers everything, atomically up to [`PIPE_BUF`] bytes.
async fn write_pipe(
    caller: &mut Caller<'_, InstanceState>,
    open: &OpenFile,
    pipe: &PipeEnd,
    bytes: &[u8],
) -> WasiResult<usize> {
    let mut done = 0;
    while let Some(rest) = bytes.get(done..).filter(|rest| !rest.is_empty()) {
        let waits = pipe_comes(caller, open, pipe, rest.len().min(PIPE_BUF)).await;
        match pipe.write(rest) {
            Err(_) if done > 0 => break,
            written => done += written?,
        }
        if !waits {
            break;
        }
    }
    Ok(done)
}

/// Implements `fd_seek` and `fd_tell`.
fn seek(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    (offset, whence): (i64, u32),
    into: u32,
) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    let size = match &open.what {
        OpenDescriptor::File(file) => file.copy.len(),
        OpenDescriptor::Text(_, text) => text.len() as u64,
        OpenDescriptor::Device(DeviceFile::Input | DeviceFile::Stdout | DeviceFile::Log)
        | OpenDescriptor::Pipe(_)
        | OpenDescriptor::Socket(_) => return Err(errno::SPIPE.into()),
        OpenDescriptor::Device(_) => 0,
        OpenDescriptor::Root | OpenDescriptor::Folder(_) => return Err(errno::BADF.into()),
    };
    let is_question = offset == 0 && whence == 1;
    let state = open.may(if is_question { rights::TELL } else { rights::SEEK })?;
    let from = match whence {
        0 => 0,
        1 => state.at,
        FROM_END => size,
        _ => return Err(errno::INVAL.into()),
    };
    let at = from.checked_add_signed(offset).filter(|at| *at <= i64::MAX as u64);
    let at = at.ok_or(errno::INVAL)?;
    open.state.lock().at = at;
    guest::write(caller, into, &at.to_le_bytes())?;
    Ok(())
}

/// Waits for more stdin if the buffered input has been consumed.
async fn more_stdin(caller: &mut Caller<'_, InstanceState>) {
    // Loop, because another thread may consume the new input first.
    while let Some((at, mut ahead)) = ask_ahead(caller) {
        let more = waits::away(caller, &mut ahead.0).await.unwrap_or_else(unanswered);
        came(caller, at, more);
    }
}

/// Starts a request for more stdin, or takes the one in flight, and returns it with its offset in
/// the stream. Returns `None` if a read would not block.
fn ask_ahead(caller: &mut Caller<'_, InstanceState>) -> Option<(u64, Ahead)> {
    let state = caller.data_mut();
    let at = state.typed.filter(|_| state.stdin.is_empty())?;
    let (host, runtime) = (state.host.clone(), state.control_runtime.clone());
    let ask = || Ahead(runtime.spawn(async move { host.typed(at).await }));
    Some((at, state.wasi.ahead.take().unwrap_or_else(ask)))
}

/// Fails the call if the stdin task panicked, which would otherwise look like the end of the input.
/// The task is cancelled only when the job has finished.
fn unanswered(error: tokio::task::JoinError) -> Bytes {
    error.try_into_panic().map_or_else(|_| Bytes::new(), |panic| std::panic::resume_unwind(panic))
}

/// Buffers the input that was received for `offset`. Empty input marks the end of the stream.
fn came(caller: &mut Caller<'_, InstanceState>, at: u64, more: Bytes) {
    let state = caller.data_mut();
    // Another thread has already received this input.
    if state.typed != Some(at) {
        return;
    }
    state.wasi.ahead = None;
    state.typed = state.typed.filter(|_| !more.is_empty()).map(|at| at + more.len() as u64);
    state.stdin = more;
}

/// Whether stdin is empty but has not reached its end.
pub fn stdin_waits(state: &InstanceState) -> bool {
    state.stdin.is_empty() && state.typed.is_some()
}

/// Waits up to `timeout` for stdin to become readable, and returns whether it is.
pub async fn stdin_comes(caller: &mut Caller<'_, InstanceState>, within: Option<Duration>) -> bool {
    let is_new = caller.data().wasi.ahead.is_none();
    let Some((at, mut ahead)) = ask_ahead(caller) else { return true };
    // A program that polls with a zero timeout must still see input that has already arrived.
    let least = if is_new { ANSWER } else { Duration::ZERO };
    let within = within.map_or(MAX_SLEEP, |within| within.clamp(least, MAX_SLEEP));
    match waits::away(caller, tokio::time::timeout(within, &mut ahead.0)).await {
        Ok(more) => {
            came(caller, at, more.unwrap_or_else(unanswered));
            true
        }
        Err(_) => {
            let state = caller.data_mut();
            state.wasi.ahead = Some(ahead).filter(|_| state.typed == Some(at));
            false
        }
    }
}
