//! Imports of module `faasm` for shared state. They operate on this node's cached values through
//! the call's [`StateHost`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use wasmtime::{Caller, Linker};

use super::state_key::GuestKey;
use super::state_windows::{get, get_all, release};
use super::waits::AwayGuard;
use super::{calls, guest, imports};
use crate::coop::yield_now;
use crate::errno::Errno;
use crate::instance::InstanceState;
use crate::state::access::{
    FetchRequest, LockMode, LockReach, MissingValue, PushContent, StateHost, UpcomingWrite,
    ValueCopy, ValuePart,
};

/// Flag of `state_get`: fetch changes even if the value is already cached.
pub const PULL: u32 = 1;
/// Flag of `state_get`: create the value if it does not exist.
pub const CREATE: u32 = 2;
/// Flags of `state_lock`: an exclusive lock, and a cluster-wide lock.
const WRITE: u32 = 1;
const CLUSTER: u32 = 2;
/// The bytes copied between yields to the worker's other tasks.
const PIECE: u32 = 256 << 10;
/// The maximum size of an appended element, in bytes.
const MAX_ELEMENT: u32 = 1 << 20;

type StateCode = wasmtime::Result<i32>;
/// The result of an import. The inner error is returned to the guest; the outer error fails the
/// call.
pub type ImportOutcome<T> = wasmtime::Result<Result<T, Errno>>;

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    add_transfers(linker)?;
    imports!(linker, "faasm", |caller| {
        async "state_get"(key: u32, key_len: u32, size: u32, flags: u32) -> i64 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(INVALID) };
            Ok(long(get_all(&mut caller, key.as_str(), size, flags).await?))
        };
        async "state_get_offset"(key: u32, key_len: u32, off: u64, len: u32, flags: u32) -> i64 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(INVALID) };
            let part = ValuePart { off, len: u64::from(len) };
            if flags & !PULL != 0 {
                return Ok(INVALID);
            }
            let got = get(&mut caller, key.as_str(), Some(part), MissingValue::Fail, flags).await?;
            Ok(long(got.map(|(pointer, _)| pointer)))
        };
        sync "state_release"(pointer: u32) -> i32 => Ok(release(&mut caller, pointer));
        async "state_set"(key: u32, key_len: u32, at: u32, len: u32) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            let what = UpcomingWrite::All(u64::from(len));
            code(set(&mut caller, key.as_str(), what, 0, at, len).await?)
        };
        async "state_set_offset"(key: u32, key_len: u32, at: u32, len: u32, off: u64) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            let part = ValuePart { off, len: u64::from(len) };
            let what = UpcomingWrite::Part(part, MissingValue::Fail);
            code(set(&mut caller, key.as_str(), what, off, at, len).await?)
        };
        async "state_create"(key: u32, key_len: u32, size: u64) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            let Ok(host) = host(&mut caller) else { return Ok(ENOSYS) };
            code(resting(&mut caller, host.create(key.as_str(), size)).await)
        };
        async "state_size"(key: u32, key_len: u32) -> i64 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(INVALID) };
            Ok(match size(&mut caller, key.as_str()).await {
                Ok(size) => i64::try_from(size).unwrap_or(i64::MAX),
                Err(error) => i64::from(error.code()),
            })
        };
        async "state_delete"(key: u32, key_len: u32) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            let Ok(host) = host(&mut caller) else { return Ok(ENOSYS) };
            code(resting(&mut caller, host.delete(key.as_str())).await)
        };
        async "state_append"(key: u32, key_len: u32, at: u32, len: u32) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            code(append(&mut caller, key.as_str(), at, len).await?)
        };
        async "state_read_appended"(
            key: u32, key_len: u32, elements: u64, at: u32, len: u32,
        ) -> i64 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(INVALID) };
            Ok(long(read_appended(&mut caller, key.as_str(), elements, at, len).await?))
        };
        async "state_clear_appended"(key: u32, key_len: u32) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            code(clear_appended(&mut caller, key.as_str()).await)
        };
        async "state_lock"(key: u32, key_len: u32, what: u32, ms: i64) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            let Some((reach, mode)) = lock_of(what) else { return Ok(EINVAL) };
            let limit = u64::try_from(ms).ok().map(Duration::from_millis);
            code(lock(&mut caller, key.as_str(), reach, mode, limit).await)
        };
        async "state_unlock"(key: u32, key_len: u32, what: u32) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            let Some((reach, mode)) = lock_of(what) else { return Ok(EINVAL) };
            code(unlock(&mut caller, key.as_str(), reach, mode).await)
        };
    });
    Ok(())
}

/// Registers the imports that synchronise a cached value with its primary.
fn add_transfers(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        async "state_flag"(key: u32, key_len: u32, off: u64, len: u64) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            let part = ValuePart { off, len };
            code(host(&mut caller).and_then(|host| host.flag(key.as_str(), Some(part))))
        };
        async "state_push"(key: u32, key_len: u32) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            code(push(&mut caller, key.as_str(), PushContent::Chunks).await)
        };
        async "state_push_offset"(key: u32, key_len: u32, off: u64, len: u64) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            code(push(&mut caller, key.as_str(), PushContent::Part(ValuePart { off, len })).await)
        };
        async "state_push_flagged"(key: u32, key_len: u32) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            code(push(&mut caller, key.as_str(), PushContent::Flagged).await)
        };
        async "state_pull"(key: u32, key_len: u32) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            code(pull(&mut caller, key.as_str(), FetchRequest::All).await)
        };
        async "state_pull_unflagged"(key: u32, key_len: u32) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            code(pull(&mut caller, key.as_str(), FetchRequest::Unflagged).await)
        };
        async "state_pull_offset"(key: u32, key_len: u32, off: u64, len: u64) -> i32 => {
            let Some(key) = GuestKey::read(&mut caller, key, key_len)? else { return Ok(EINVAL) };
            code(pull(&mut caller, key.as_str(), FetchRequest::Part(ValuePart { off, len })).await)
        };
    });
    Ok(())
}

const EINVAL: i32 = -(Errno::Inval as i32);
const INVALID: i64 = EINVAL as i64;
const ENOSYS: i32 = -(Errno::NoSys as i32);

/// Returns the call's handle to the state.
pub fn host(caller: &mut Caller<'_, InstanceState>) -> Result<Arc<dyn StateHost>, Errno> {
    caller.data_mut().views.host().cloned()
}

/// Awaits a future, releasing the call's run permit only if the future is not ready at once.
pub async fn resting<T>(
    caller: &mut Caller<'_, InstanceState>,
    wait: impl Future<Output = T>,
) -> T {
    let mut wait = std::pin::pin!(wait);
    if let std::task::Poll::Ready(done) = futures_util::poll!(wait.as_mut()) {
        return done;
    }
    let _away = AwayGuard::of(caller.data());
    calls::waiting(caller, wait).await
}

/// Copies guest memory into the cached value, without pushing it.
pub async fn set(
    caller: &mut Caller<'_, InstanceState>,
    key: &str,
    what: UpcomingWrite,
    off: u64,
    at: u32,
    len: u32,
) -> ImportOutcome<()> {
    guest::check(caller, at, len)?;
    let host = match host(caller) {
        Ok(host) => host,
        Err(error) => return Ok(Err(error)),
    };
    let mut writer = match resting(caller, host.begin_write(key, what)).await {
        Ok(writer) => writer,
        Err(error) => return Ok(Err(error)),
    };
    let mut done = 0;
    while done < len {
        if done > 0 {
            yield_now().await;
        }
        let piece = PIECE.min(len - done);
        let bytes = guest::read(caller, at + done, piece)?;
        if let Err(error) = writer.write(off + u64::from(done), &bytes) {
            return Ok(Err(error));
        }
        done += piece;
    }
    writer.finish();
    Ok(Ok(()))
}

/// Copies a range of a value into guest memory, fetching any part that is not cached.
pub async fn read(
    caller: &mut Caller<'_, InstanceState>,
    value: &Arc<dyn ValueCopy>,
    off: u64,
    at: u32,
    len: u32,
) -> ImportOutcome<()> {
    guest::check(caller, at, len)?;
    let part = ValuePart { off, len: u64::from(len) };
    let mut epoch = None;
    let mut buffer = vec![0; PIECE.min(len) as usize];
    let mut done = 0;
    while done < len {
        if done > 0 {
            yield_now().await;
        }
        if epoch != Some(value.epoch()) {
            epoch = Some(value.epoch());
            if let Err(error) = resting(caller, value.fill(part, false)).await {
                return Ok(Err(error));
            }
        }
        let piece = PIECE.min(len - done);
        let bytes = &mut buffer[..piece as usize];
        if let Err(error) = value.read(off + u64::from(done), bytes) {
            return Ok(Err(error));
        }
        if epoch != Some(value.epoch()) {
            // The bytes may have been evicted during the read, so fetch them again.
            continue;
        }
        guest::write(caller, at + done, bytes)?;
        done += piece;
    }
    Ok(Ok(()))
}

/// Sends local changes to the value's primary.
pub async fn push(
    caller: &mut Caller<'_, InstanceState>,
    key: &str,
    what: PushContent,
) -> Result<(), Errno> {
    let host = host(caller)?;
    resting(caller, host.push(key, what)).await
}

/// Updates the cached value from its primary.
pub async fn pull(
    caller: &mut Caller<'_, InstanceState>,
    key: &str,
    what: FetchRequest,
) -> Result<(), Errno> {
    let host = host(caller)?;
    resting(caller, host.pull(key, what)).await
}

pub async fn size(caller: &mut Caller<'_, InstanceState>, key: &str) -> Result<u64, Errno> {
    let host = host(caller)?;
    resting(caller, host.size(key)).await
}

pub async fn append(
    caller: &mut Caller<'_, InstanceState>,
    key: &str,
    at: u32,
    len: u32,
) -> ImportOutcome<()> {
    guest::check(caller, at, len)?;
    if len > MAX_ELEMENT {
        return Ok(Err(Errno::TooBig));
    }
    let bytes = Bytes::from(guest::read_long(caller, at, len).await?);
    let host = match host(caller) {
        Ok(host) => host,
        Err(error) => return Ok(Err(error)),
    };
    Ok(resting(caller, host.append(key, bytes)).await)
}

/// Copies the first `elements` appended elements, up to `len` bytes. Returns the number of bytes
/// copied.
pub async fn read_appended(
    caller: &mut Caller<'_, InstanceState>,
    key: &str,
    elements: u64,
    at: u32,
    len: u32,
) -> ImportOutcome<u32> {
    guest::check(caller, at, len)?;
    let host = match host(caller) {
        Ok(host) => host,
        Err(error) => return Ok(Err(error)),
    };
    let pieces = match resting(caller, host.appended(key, elements, u64::from(len))).await {
        Ok(pieces) => pieces,
        Err(error) => return Ok(Err(error)),
    };
    let mut done = 0;
    for piece in pieces {
        guest::write_long(caller, at + done, &piece).await?;
        // The fragments total at most `len` bytes.
        done +=
            u32::try_from(piece.len()).expect("a fragment that was written fits in guest memory");
    }
    Ok(Ok(done))
}

pub async fn clear_appended(
    caller: &mut Caller<'_, InstanceState>,
    key: &str,
) -> Result<(), Errno> {
    let host = host(caller)?;
    resting(caller, host.clear_appended(key)).await
}

pub async fn lock(
    caller: &mut Caller<'_, InstanceState>,
    key: &str,
    reach: LockReach,
    mode: LockMode,
    limit: Option<Duration>,
) -> Result<(), Errno> {
    if let Some(thread) = &caller.data().thread {
        let (group, id, host) = (thread.group.clone(), thread.id, host(caller)?);
        let taken = group.state_locks.lock(&*host, (key, reach), (mode, id), limit);
        return resting(caller, Box::pin(taken)).await;
    }
    if reach == LockReach::Node
        && let Some(taken) = caller.data_mut().views.host()?.try_lock(key, mode)
    {
        return taken;
    }
    let host = host(caller)?;
    resting(caller, host.lock(key, reach, mode, limit)).await
}

pub async fn unlock(
    caller: &mut Caller<'_, InstanceState>,
    key: &str,
    reach: LockReach,
    mode: LockMode,
) -> Result<(), Errno> {
    if let Some(thread) = &caller.data().thread {
        let (group, id, host) = (thread.group.clone(), thread.id, host(caller)?);
        let released = group.state_locks.unlock(&*host, (key, reach), (mode, id));
        return resting(caller, Box::pin(released)).await;
    }
    if reach == LockReach::Node {
        return caller.data_mut().views.host()?.unlock_here(key, mode);
    }
    let host = host(caller)?;
    resting(caller, host.unlock(key, mode)).await
}

fn lock_of(what: u32) -> Option<(LockReach, LockMode)> {
    if what & !(WRITE | CLUSTER) != 0 {
        return None;
    }
    let reach = if what & CLUSTER != 0 { LockReach::Cluster } else { LockReach::Node };
    let mode = if what & WRITE != 0 { LockMode::Write } else { LockMode::Read };
    Some((reach, mode))
}

fn code(result: Result<(), Errno>) -> StateCode {
    Ok(result.map_or_else(Errno::code, |()| 0))
}

/// Returns a 32-bit address or size, or a negative error code.
fn long(result: Result<u32, Errno>) -> i64 {
    result.map_or_else(|error| i64::from(error.code()), i64::from)
}
