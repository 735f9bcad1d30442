//! POSIX `poll` for every kind of descriptor. WASI's `poll_oneoff` cannot express errors, half-closed
//! connections, or a wait for a hang-up alone.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use rustix::event::PollFlags;
use rustix::io::Errno;
use wasmtime::Linker;

use crate::files::synthetic::DeviceFile;
use crate::host::wasi::descriptors::{OpenFile, OpenFileKind};
use crate::host::wasi::poll::MAX_SLEEP;
use crate::host::wasi::streams;
use crate::host::{guest, imports, waits, wasi};
use crate::network::errors::wasi_errno;
use crate::{Guest, InstanceState};

/// As on Linux, the limit is the number of descriptors that a program may open.
const MAX_ENTRIES: u32 = 1024;
/// The size of a `pollfd`: the descriptor (4 bytes), `events` (2) and `revents` (2).
const ENTRY_SIZE: usize = 8;
/// How often stdin is checked while also waiting for sockets or pipes.
const STDIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A pipe is writable if it has capacity for an atomic write of `PIPE_BUF` bytes.
const MIN_PIPE_CAPACITY: usize = 4096;
/// The `POLL*` bits of the guest's libc. Urgent data is never reported.
const GUEST_FLAGS: [(u16, PollFlags); 6] = [
    (0x0001, PollFlags::IN),
    (0x0002, PollFlags::OUT),
    (0x0800, PollFlags::RDHUP),
    (0x1000, PollFlags::ERR),
    (0x2000, PollFlags::HUP),
    (0x4000, PollFlags::NVAL),
];

struct PollEntry {
    /// A negative descriptor is ignored.
    fd: i32,
    requested: PollFlags,
    occurred: PollFlags,
}

/// The descriptors that have no event yet, but may get one.
#[derive(Default)]
struct PendingDescriptors {
    has_stdin: bool,
    /// Sockets and pipes, with the events that were requested.
    streams: Vec<(Arc<OpenFile>, PollFlags)>,
}

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        async "descriptor_poll"(table: u32, n: u32, timeout_ns: i64) -> i32 => {
            // A negative timeout means none.
            let timeout = u64::try_from(timeout_ns).ok().map(Duration::from_nanos);
            poll(&mut caller, table, n, timeout).await
        };
    });
    Ok(())
}

/// Returns the number of entries that have events, or a negated error number.
async fn poll(
    caller: &mut Guest<'_>,
    table: u32,
    n: u32,
    timeout: Option<Duration>,
) -> wasmtime::Result<i32> {
    if n > MAX_ENTRIES {
        return Ok(-wasi_errno(Errno::INVAL));
    }
    let bytes = guest::read(caller, table, n * ENTRY_SIZE as u32)?;
    let mut entries: Vec<_> =
        bytes.as_chunks::<ENTRY_SIZE>().0.iter().map(PollEntry::parse).collect();
    drop(bytes);
    let result = wait_for_events(caller, &mut entries, timeout).await;
    // Write only `revents`, because other threads may change the other fields meanwhile.
    for (index, entry) in entries.iter().enumerate() {
        let revents = table + (index * ENTRY_SIZE + 6) as u32;
        guest::write(caller, revents, &entry.guest_revents().to_le_bytes())?;
    }
    Ok(super::count_or_error(result))
}

async fn wait_for_events(
    caller: &mut Guest<'_>,
    entries: &mut [PollEntry],
    timeout: Option<Duration>,
) -> Result<u32, Errno> {
    let started = Instant::now();
    loop {
        let pending = scan(caller, entries)?;
        if pending.has_stdin && streams::wait_for_stdin(caller, Some(Duration::ZERO)).await {
            continue;
        }
        let count = entries.iter().filter(|entry| !entry.occurred.is_empty()).count();
        let remaining = timeout.map_or(MAX_SLEEP, |limit| limit.saturating_sub(started.elapsed()));
        if count == 0 && remaining.is_zero() {
            caller.data().note_poll();
        }
        if count > 0 || remaining.is_zero() {
            return Ok(count as u32);
        }
        if pending.has_stdin && pending.streams.is_empty() {
            let wait = streams::wait_for_stdin_interruptibly(caller, Some(remaining));
            wait.await.map_err(|_| Errno::INTR)?;
            continue;
        }
        let limit = if pending.has_stdin { STDIN_POLL_INTERVAL } else { MAX_SLEEP };
        let wait = tokio::time::timeout(remaining.min(limit), wait_for_any(&pending.streams));
        if let Ok(result) = waits::interruptible(caller, wait).await.map_err(|_| Errno::INTR)? {
            result?;
        }
    }
}

/// Records the current events of each entry.
fn scan(caller: &mut Guest<'_>, entries: &mut [PollEntry]) -> Result<PendingDescriptors, Errno> {
    let mut pending = PendingDescriptors::default();
    for entry in entries {
        let Ok(fd) = u32::try_from(entry.fd) else { continue };
        let Ok(open) = wasi::wasi_state(caller).table.get(fd) else {
            entry.occurred = PollFlags::NVAL;
            continue;
        };
        let events = current_events(caller.data(), &open, entry.requested)?;
        entry.occurred = events & (entry.requested | PollFlags::ERR | PollFlags::HUP);
        if !entry.occurred.is_empty() {
            continue;
        }
        match open.kind {
            OpenFileKind::Device(DeviceFile::Stdin) => {
                pending.has_stdin |= entry.requested.contains(PollFlags::IN);
            }
            OpenFileKind::Socket(_) | OpenFileKind::Pipe(_) => {
                pending.streams.push((open, entry.requested));
            }
            _ => {}
        }
    }
    Ok(pending)
}

fn current_events(
    state: &InstanceState,
    open: &OpenFile,
    requested: PollFlags,
) -> Result<PollFlags, Errno> {
    let when = |condition, flags| if condition { flags } else { PollFlags::empty() };
    Ok(match &open.kind {
        OpenFileKind::Socket(socket) => socket.events(requested)?,
        OpenFileKind::Pipe(pipe) => {
            let (bytes, is_peer_closed) = pipe.availability();
            if pipe.is_writer() {
                when(bytes >= MIN_PIPE_CAPACITY, PollFlags::OUT)
                    | when(is_peer_closed, PollFlags::ERR)
            } else {
                when(bytes > 0, PollFlags::IN) | when(is_peer_closed, PollFlags::HUP)
            }
        }
        OpenFileKind::Device(DeviceFile::Stdin) => {
            when(!streams::would_stdin_block(state), PollFlags::IN)
        }
        OpenFileKind::Device(DeviceFile::Stdout) => {
            let has_left = state.host.endpoint().is_some_and(|it| it.is_disconnected());
            PollFlags::OUT | when(has_left, PollFlags::HUP)
        }
        OpenFileKind::Device(DeviceFile::Stderr) => PollFlags::OUT,
        _ => PollFlags::IN | PollFlags::OUT,
    })
}

/// Never completes if there are no streams.
async fn wait_for_any(streams: &[(Arc<OpenFile>, PollFlags)]) -> Result<(), Errno> {
    if streams.is_empty() {
        return std::future::pending().await;
    }
    let mut waits = Vec::with_capacity(streams.len());
    for (open, requested) in streams {
        waits.push(Box::pin(wait_for_stream(open, *requested)));
    }
    select_all(waits).await.0
}

async fn wait_for_stream(open: &OpenFile, requested: PollFlags) -> Result<(), Errno> {
    match &open.kind {
        OpenFileKind::Socket(socket) => socket.wait_events(requested).await,
        OpenFileKind::Pipe(pipe) => {
            let min_bytes = match pipe.is_writer() {
                true if requested.contains(PollFlags::OUT) => MIN_PIPE_CAPACITY,
                false if requested.contains(PollFlags::IN) => 1,
                // Only closing the other end completes this wait.
                _ => usize::MAX,
            };
            pipe.wait_ready(min_bytes).await;
            Ok(())
        }
        _ => unreachable!("only sockets and pipes are pending streams"),
    }
}

impl PollEntry {
    fn parse(bytes: &[u8; ENTRY_SIZE]) -> Self {
        let [a, b, c, d, low, high, ..] = *bytes;
        let events = u16::from_le_bytes([low, high]);
        let requested = GUEST_FLAGS.iter().filter(|(bit, _)| events & bit != 0);
        Self {
            fd: i32::from_le_bytes([a, b, c, d]),
            requested: requested.map(|(_, flag)| *flag).collect(),
            occurred: PollFlags::empty(),
        }
    }

    fn guest_revents(&self) -> u16 {
        let occurred = GUEST_FLAGS.iter().filter(|(_, flag)| self.occurred.contains(*flag));
        occurred.map(|(bit, _)| bit).sum()
    }
}
