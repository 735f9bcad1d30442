//! WASI's `poll_oneoff`, which also implements sleeping.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, select_all};
use wasmtime::{Linker, Result};

use super::descriptors::{OpenFile, OpenFileKind, rights};
use super::errors::{WasiFailure, WasiResult, errno, return_errno};
use super::pipes::{PipeEnd, can_block};
use super::process::clock;
use super::{MODULE, streams, wasi_state};
use crate::activity::SLICES_PER_SLEEP;
use crate::files::synthetic::DeviceFile;
use crate::host::waits::{self, Interrupted};
use crate::host::{guest, imports};
use crate::network::socket::{GuestSocket, SocketEvent};
use crate::{Guest, InstanceState, checkpoint};

const MAX_SUBSCRIPTIONS: u32 = 1024;
/// Sizes of the structures, in bytes.
const SUBSCRIPTION_SIZE: usize = 48;
const EVENT_SIZE: usize = 32;
/// How often stdin is checked while also waiting for sockets or pipes.
const STDIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// WASI's `eventtype` values.
const CLOCK: u8 = 0;
const FD_READ: u8 = 1;
const FD_WRITE: u8 = 2;
/// Caps unbounded waits. Even the deadline of a job expires before this.
pub const MAX_SLEEP: Duration = Duration::from_secs(400 * 24 * 3600);

/// A WASI `subscription`, parsed from guest memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PollSubscription {
    userdata: u64,
    kind: PollKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PollKind {
    Clock { id: u32, timeout: u64, absolute: bool },
    Stream { fd: u32, write: bool },
    Invalid(u8),
}

pub fn add(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, MODULE, |caller| {
        async "poll_oneoff"(subscriptions: u32, events: u32, n: u32, stored: u32) -> i32 => {
            if !(1..=MAX_SUBSCRIPTIONS).contains(&n) {
                return Ok(errno::INVAL);
            }
            let found = match poll(&mut caller, subscriptions, n).await {
                Ok(found) => found,
                Err(failure) => return return_errno(Err(failure)),
            };
            guest::write(&mut caller, events, &found.concat())?;
            guest::write_u32(&mut caller, stored, u32::try_from(found.len()).unwrap_or(u32::MAX))?;
            Ok(errno::SUCCESS)
        };
    });
    Ok(())
}

async fn poll(
    caller: &mut Guest<'_>,
    subscriptions: u32,
    n: u32,
) -> WasiResult<Vec<[u8; EVENT_SIZE]>> {
    let resumed = checkpoint::take_sleep_deadline(caller.data_mut());
    let bytes = guest::read(caller, subscriptions, n * SUBSCRIPTION_SIZE as u32)?;
    let requested: Vec<_> =
        bytes.chunks_exact(SUBSCRIPTION_SIZE).map(PollSubscription::parse).collect();
    let (events, wait_set) = ready_events(caller, &requested);
    let timeout = requested.iter().filter_map(|item| item.remaining(caller.data())).min();
    if events.is_empty() && !(wait_set.sockets.is_empty() && wait_set.pipes.is_empty()) {
        if wait_for_streams(caller, &wait_set, timeout).await? {
            return Ok(ready_events(caller, &requested).0);
        }
    } else if wait_set.stdin {
        let is_ready = match events.is_empty() {
            true => streams::wait_for_stdin_interruptibly(caller, timeout).await?,
            false => streams::wait_for_stdin(caller, Some(Duration::ZERO)).await,
        };
        if is_ready {
            return Ok(ready_events(caller, &requested).0);
        }
    } else if events.is_empty() {
        sleep(caller, timeout.unwrap_or_default(), resumed).await?;
    }
    if !events.is_empty() {
        return Ok(events);
    }
    let (timeout, state) = (timeout.unwrap_or_default(), caller.data());
    let expired = requested
        .iter()
        .filter(|item| item.remaining(state).is_some_and(|remaining| remaining <= timeout));
    Ok(expired.map(|item| item.event(errno::SUCCESS)).collect())
}

/// Waits until a socket, a pipe or stdin in the set is ready. Returns `false` on timeout.
async fn wait_for_streams(
    caller: &mut Guest<'_>,
    wait_set: &PollWaitSet,
    timeout: Option<Duration>,
) -> Result<bool, Interrupted> {
    let deadline = tokio::time::Instant::now() + timeout.unwrap_or(MAX_SLEEP).min(MAX_SLEEP);
    loop {
        let remaining = deadline.saturating_duration_since(tokio::time::Instant::now());
        if remaining.is_zero() {
            caller.data().note_poll();
            return Ok(false);
        }
        let interval = if wait_set.stdin { remaining.min(STDIN_POLL_INTERVAL) } else { remaining };
        let wait = tokio::time::timeout(interval, wait_set.wait_any());
        let woken = waits::interruptible(caller, wait).await?;
        if woken.is_ok() && wait_set.is_any_ready() {
            return Ok(true);
        }
        if wait_set.stdin && streams::wait_for_stdin(caller, Some(Duration::ZERO)).await {
            return Ok(true);
        }
    }
}

/// Sleeps without holding the run permit. `resumed` is the deadline of a sleep that a checkpoint has
/// interrupted.
async fn sleep(
    caller: &mut Guest<'_>,
    time: Duration,
    resumed: Option<tokio::time::Instant>,
) -> WasiResult<()> {
    caller.data().check_spinning(SLICES_PER_SLEEP);
    let time = time.min(MAX_SLEEP);
    if caller.data().stops_anywhere() {
        let deadline = tokio::time::Instant::now() + time;
        let deadline = resumed.map_or(deadline, |resumed| resumed.min(deadline));
        return Ok(Box::pin(checkpoint::sleep_or_stop(caller, deadline)).await??);
    }
    // This uses the control runtime's timer, because the guest runtime has none.
    Ok(waits::interruptible(caller, tokio::time::sleep(time)).await?)
}

/// The streams that are not ready yet.
#[derive(Default)]
struct PollWaitSet {
    stdin: bool,
    sockets: Vec<(Arc<GuestSocket>, SocketEvent)>,
    pipes: Vec<Arc<OpenFile>>,
}

impl PollWaitSet {
    fn pipes(&self) -> impl Iterator<Item = &PipeEnd> {
        self.pipes.iter().filter_map(|open| match &open.kind {
            OpenFileKind::Pipe(pipe) => Some(pipe),
            _ => None,
        })
    }

    /// Waits until a socket or pipe is ready. Panics if the set has neither.
    async fn wait_any(&self) {
        let mut all: Vec<BoxFuture<'_, ()>> = Vec::new();
        for (socket, event) in &self.sockets {
            all.push(Box::pin(socket.wait_ready(*event)));
        }
        for pipe in self.pipes() {
            all.push(Box::pin(pipe.wait_ready(1)));
        }
        select_all(all).await;
    }

    fn is_any_ready(&self) -> bool {
        self.sockets.iter().any(|(socket, event)| socket.is_ready(*event))
            || self.pipes().any(|pipe| pipe.is_ready(1))
    }
}

/// Returns the events that have already occurred (ready streams, expired clocks and errors), and
/// the streams to wait for.
fn ready_events(
    caller: &mut Guest<'_>,
    requested: &[PollSubscription],
) -> (Vec<[u8; EVENT_SIZE]>, PollWaitSet) {
    let (mut events, mut wait_set) = (Vec::new(), PollWaitSet::default());
    for subscription in requested {
        match subscription.kind {
            PollKind::Clock { id, .. } if clock(caller.data(), id).is_none() => {
                events.push(subscription.event(errno::INVAL))
            }
            PollKind::Clock { .. }
                if subscription.remaining(caller.data()) == Some(Duration::ZERO) =>
            {
                events.push(subscription.event(errno::SUCCESS));
            }
            PollKind::Clock { .. } => {}
            PollKind::Stream { fd, write } => match readiness(caller, fd, write) {
                Ok(Readiness::Now(bytes)) => events.push(subscription.ready_event(bytes)),
                Ok(Readiness::Stdin) => wait_set.stdin = true,
                Ok(Readiness::Socket(socket, event)) => wait_set.sockets.push((socket, event)),
                Ok(Readiness::Pipe(open)) if can_block(caller.data(), &open) => {
                    wait_set.pipes.push(open);
                }
                // Without other threads or a timer, the pipe can never become ready.
                Ok(Readiness::Pipe(_)) => {}
                Err(WasiFailure::Errno(error)) => events.push(subscription.event(error)),
                Err(WasiFailure::Trap(_)) => events.push(subscription.event(errno::INVAL)),
            },
            PollKind::Invalid(_) => events.push(subscription.event(errno::INVAL)),
        }
    }
    (events, wait_set)
}

/// Whether a descriptor is ready, or else what it waits for.
enum Readiness {
    /// Ready, with the number of available bytes if that is known.
    Now(u64),
    Stdin,
    Socket(Arc<GuestSocket>, SocketEvent),
    Pipe(Arc<OpenFile>),
}

fn readiness(caller: &mut Guest<'_>, fd: u32, write: bool) -> WasiResult<Readiness> {
    let open = wasi_state(caller).table.get(fd)?;
    open.check_right(rights::POLL)?;
    Ok(match &open.kind {
        OpenFileKind::Device(DeviceFile::Stdin) if write => return Err(errno::BADF.into()),
        OpenFileKind::Device(DeviceFile::Stdout | DeviceFile::Stderr) if !write => {
            return Err(errno::BADF.into());
        }
        // libc reports this as POLLHUP.
        OpenFileKind::Device(DeviceFile::Stdout)
            if caller.data().host.endpoint().is_some_and(|it| it.is_disconnected()) =>
        {
            return Err(errno::PIPE.into());
        }
        OpenFileKind::Device(DeviceFile::Stdin) => {
            let state = caller.data();
            match streams::would_stdin_block(state) {
                true => Readiness::Stdin,
                false => Readiness::Now(state.stdin.len() as u64),
            }
        }
        // A file is always ready.
        OpenFileKind::File(file) if !write => {
            Readiness::Now(file.cached.len().saturating_sub(open.state.lock().offset))
        }
        OpenFileKind::Pipe(pipe) => {
            pipe.ready_bytes().map_or_else(|| Readiness::Pipe(open.clone()), Readiness::Now)
        }
        OpenFileKind::Socket(socket) => {
            let event = if write { SocketEvent::Writable } else { SocketEvent::Readable };
            match socket.is_ready(event) {
                true => Readiness::Now(0),
                false => Readiness::Socket(socket.clone(), event),
            }
        }
        _ => Readiness::Now(0),
    })
}

impl PollSubscription {
    fn parse(bytes: &[u8]) -> Self {
        let u16_at = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        let u32_at = |at: usize| u32::from(u16_at(at)) | u32::from(u16_at(at + 2)) << 16;
        let u64_at = |at: usize| u64::from(u32_at(at)) | u64::from(u32_at(at + 4)) << 32;
        let kind = match bytes[8] {
            CLOCK => PollKind::Clock {
                id: u32_at(16),
                timeout: u64_at(24),
                absolute: u16_at(40) & 1 == 1,
            },
            tag @ (FD_READ | FD_WRITE) => {
                PollKind::Stream { fd: u32_at(16), write: tag == FD_WRITE }
            }
            tag => PollKind::Invalid(tag),
        };
        Self { userdata: u64_at(0), kind }
    }

    /// Returns the time until a clock subscription expires, or `None` for other kinds. A relative
    /// timeout is measured from now.
    fn remaining(&self, state: &InstanceState) -> Option<Duration> {
        self.remaining_with(|id| clock(state, id))
    }

    fn remaining_with(&self, clock: impl Fn(u32) -> Option<u64>) -> Option<Duration> {
        let PollKind::Clock { id, timeout, absolute } = self.kind else { return None };
        let now = if absolute { clock(id)? } else { 0 };
        Some(Duration::from_nanos(timeout.saturating_sub(now)))
    }

    /// Returns a successful event that reports `bytes` available bytes.
    fn ready_event(&self, bytes: u64) -> [u8; EVENT_SIZE] {
        let mut event = self.event(errno::SUCCESS);
        event[16..24].copy_from_slice(&bytes.to_le_bytes());
        event
    }

    fn event(&self, error: i32) -> [u8; EVENT_SIZE] {
        let tag = match self.kind {
            PollKind::Clock { .. } => CLOCK,
            PollKind::Stream { write: false, .. } => FD_READ,
            PollKind::Stream { write: true, .. } => FD_WRITE,
            PollKind::Invalid(tag) => tag,
        };
        let mut event = [0; EVENT_SIZE];
        event[..8].copy_from_slice(&self.userdata.to_le_bytes());
        event[8..10].copy_from_slice(&u16::try_from(error).unwrap_or(u16::MAX).to_le_bytes());
        event[10] = tag;
        event
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_are_parsed_in_the_wasi_layout() {
        let mut bytes = [0; SUBSCRIPTION_SIZE];
        bytes[..8].copy_from_slice(&7u64.to_le_bytes());
        bytes[16] = 1;
        bytes[24..32].copy_from_slice(&5_000u64.to_le_bytes());
        let relative = PollSubscription::parse(&bytes);
        let kind = PollKind::Clock { id: 1, timeout: 5_000, absolute: false };
        assert_eq!(relative, PollSubscription { userdata: 7, kind });
        assert_eq!(relative.remaining_with(|_| None), Some(Duration::from_nanos(5_000)));
        bytes[8] = FD_WRITE;
        let stream = PollSubscription::parse(&bytes);
        assert_eq!(stream.kind, PollKind::Stream { fd: 1, write: true });
        assert_eq!(stream.remaining_with(|_| None), None);
        let event = stream.event(errno::BADF);
        assert_eq!((event[0], event[8], event[10]), (7, 8, FD_WRITE));
    }

    #[test]
    fn an_absolute_time_that_passed_needs_no_wait() {
        let kind = PollKind::Clock { id: 0, timeout: 1, absolute: true };
        assert_eq!(
            PollSubscription { userdata: 0, kind }.remaining_with(|_| Some(2)),
            Some(Duration::ZERO)
        );
    }
}
