//! The state imports of module `env`, with the names and signatures that existing Faasm functions
//! use. A missing value starts as zeros of the length that the caller passes, and its first push
//! creates it.

use std::sync::Arc;

use faasm_files::FileError;
use faasm_state::access::{
    CachedValueHandle, LockMode, MissingValue, PullScope, PushContent, StateLockScope, ValuePart,
    ValueWriteScope,
};
use faasm_types::errno::{CallError, Errno};
use wasmtime::{Linker, Result};

use super::reading::{WholeFileReader, abort_on_file, current_namespace};
use crate::files::InodeRef;
use crate::host::state::{self, ImportOutcome};
use crate::host::state_key::GuestKey;
use crate::host::{guest, imports, state_windows};
use crate::termination::abort_call;
use crate::{Guest, InstanceState};

const MODULE: &str = "env";

pub fn add(linker: &mut Linker<InstanceState>) -> Result<()> {
    add_reads(linker)?;
    add_writes(linker)?;
    add_push_and_pull(linker)?;
    add_locks(linker)
}

fn add_reads(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, MODULE, |caller| {
        async "__faasm_read_state"(key: u32, into: u32, len: i32) -> i32 => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let read = read_state(&mut caller, key.as_ref(), into, len).await?;
            or_abort("read_state", key.as_ref(), read)
        };
        async "__faasm_read_state_offset"(
            key: u32, total: i32, off: i32, into: u32, len: i32,
        ) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let read = match (value_range(off, len), length(total)) {
                (Ok(part), Ok(total)) => {
                    read_part(&mut caller, key.as_ref(), part, total, into).await?
                }
                (Err(error), _) | (_, Err(error)) => Err(error),
            };
            or_abort("read_state_offset", key.as_ref(), read)
        };
        async "__faasm_read_state_ptr"(key: u32, total: i32) -> u32 => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let got = map_value(&mut caller, key.as_ref(), total, None).await?;
            or_abort("read_state_ptr", key.as_ref(), got)
        };
        async "__faasm_read_state_offset_ptr"(key: u32, total: i32, off: i32, len: i32) -> u32 => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let got = match value_range(off, len) {
                Ok(part) => map_value(&mut caller, key.as_ref(), total, Some(part)).await?,
                Err(error) => Err(error),
            };
            or_abort("read_state_offset_ptr", key.as_ref(), got)
        };
        async "__faasm_read_appended_state"(key: u32, at: u32, len: u32, elements: i32) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let read = match (&key, u64::try_from(elements)) {
                (Some(key), Ok(elements)) => {
                    state::read_appended(&mut caller, key.as_str(), elements, at, len).await?
                }
                _ => Err(Errno::Inval),
            };
            or_abort("read_appended_state", key.as_ref(), read).map(drop)
        };
    });
    Ok(())
}

fn add_writes(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, MODULE, |caller| {
        async "__faasm_write_state"(key: u32, at: u32, len: u32) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let set = match &key {
                Some(key) => {
                    let what = ValueWriteScope::All(u64::from(len));
                    state::set(&mut caller, key.as_str(), what, 0, at, len).await?
                }
                None => Err(Errno::Inval),
            };
            or_abort("write_state", key.as_ref(), set)
        };
        async "__faasm_write_state_offset"(
            key: u32, total: i32, off: i32, at: u32, len: i32,
        ) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let set = match (&key, value_range(off, len), create_on_push(total)) {
                (Some(key), Ok(part), Ok(missing)) => {
                    let what = ValueWriteScope::Part(part, missing);
                    let len = len.cast_unsigned();
                    state::set(&mut caller, key.as_str(), what, part.off, at, len).await?
                }
                _ => Err(Errno::Inval),
            };
            or_abort("write_state_offset", key.as_ref(), set)
        };
        async "__faasm_write_state_from_file"(key: u32, path: u32) -> u32 => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let written = write_from_file(&mut caller, key.as_ref(), path).await?;
            or_abort("write_state_from_file", key.as_ref(), written)
        };
        async "__faasm_append_state"(key: u32, at: u32, len: u32) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let appended = match &key {
                Some(key) => state::append(&mut caller, key.as_str(), at, len).await?,
                None => Err(Errno::Inval),
            };
            or_abort("append_state", key.as_ref(), appended)
        };
        async "__faasm_clear_appended_state"(key: u32) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let cleared = match &key {
                Some(key) => match state::clear_appended(&mut caller, key.as_str()).await {
                    // Programs clear a key in case an earlier run left elements in it.
                    Err(Errno::NoEnt) => Ok(()),
                    cleared => cleared,
                },
                None => Err(Errno::Inval),
            };
            or_abort("clear_appended_state", key.as_ref(), cleared)
        };
    });
    Ok(())
}

fn add_push_and_pull(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, MODULE, |caller| {
        async "__faasm_flag_state_dirty"(key: u32, total: i32) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let flagged = flag_dirty(&mut caller, key.as_ref(), total, value_range(0, total)).await;
            or_abort("flag_state_dirty", key.as_ref(), flagged)
        };
        async "__faasm_flag_state_offset_dirty"(key: u32, total: i32, off: i32, len: i32) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let flagged = flag_dirty(&mut caller, key.as_ref(), total, value_range(off, len)).await;
            or_abort("flag_state_offset_dirty", key.as_ref(), flagged)
        };
        async "__faasm_push_state_partial_mask"(key: u32, mask: u32) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let mask = GuestKey::read_c_string(&mut caller, mask)?;
            let pushed = match (&key, mask) {
                (Some(key), Some(mask)) => {
                    let what = PushContent::Masked(mask.as_str().to_owned());
                    state::push(&mut caller, key.as_str(), what).await
                }
                _ => Err(Errno::Inval),
            };
            or_abort("push_state_partial_mask", key.as_ref(), pushed)
        };
        async "__faasm_pull_state"(key: u32, total: i32) -> () => {
            let key = GuestKey::read_c_string(&mut caller, key)?;
            let pulled = pull(&mut caller, key.as_ref(), total).await;
            or_abort("pull_state", key.as_ref(), pulled)
        };
    });
    for (name, flagged) in [("push_state", false), ("push_state_partial", true)] {
        let import = &format!("__faasm_{name}");
        imports!(linker, MODULE, |caller| {
            async import(key: u32) -> () => {
                let what = if flagged { PushContent::Flagged } else { PushContent::ChangedChunks };
                let key = GuestKey::read_c_string(&mut caller, key)?;
                let pushed = match &key {
                    Some(key) => match state::push(&mut caller, key.as_str(), what).await {
                        // Nothing was written, so there is nothing to push.
                        Err(Errno::NoEnt) => Ok(()),
                        pushed => pushed,
                    },
                    None => Err(Errno::Inval),
                };
                or_abort(name, key.as_ref(), pushed)
            };
        });
    }
    Ok(())
}

fn add_locks(linker: &mut Linker<InstanceState>) -> Result<()> {
    let locks = [
        ("lock_state_read", true, LockMode::Read),
        ("unlock_state_read", false, LockMode::Read),
        ("lock_state_write", true, LockMode::Write),
        ("unlock_state_write", false, LockMode::Write),
    ];
    for (name, take, mode) in locks {
        let import = &format!("__faasm_{name}");
        imports!(linker, MODULE, |caller| {
            async import(key: u32) -> () => {
                let key = GuestKey::read_c_string(&mut caller, key)?;
                let done = match &key {
                    None => Err(Errno::Inval),
                    Some(key) if take => {
                        state::lock(&mut caller, key.as_str(), StateLockScope::Node, mode, None).await
                    }
                    Some(key) => {
                        state::unlock(&mut caller, key.as_str(), StateLockScope::Node, mode).await
                    }
                };
                or_abort(name, key.as_ref(), done)
            };
        });
    }
    Ok(())
}

/// Replaces the cached value with the contents of a file, and returns their size.
async fn write_from_file(
    caller: &mut Guest<'_>,
    key: Option<&GuestKey>,
    path: u32,
) -> ImportOutcome<u32> {
    let path = guest::read_string(caller, path)?;
    let Some(key) = key else { return Ok(Err(Errno::Inval)) };
    let failed = |path: &str, error| abort_on_file("write_state_from_file", path, error);
    let path = path.and_then(|bytes| String::from_utf8(bytes).ok());
    let path = path.ok_or_else(|| failed("its path", FileError::Invalid))?;
    let reader = current_namespace(caller).await?.and_then(|namespace| {
        // As from libc, an absolute path is relative to the preopened directory.
        let start = (!path.starts_with('/')).then(|| InodeRef::Tree(namespace.workdir.working_dir));
        let inode = namespace.resolve(start, path.trim_start_matches('/'), true)?.existing()?;
        WholeFileReader::open_in(&namespace, inode)
    });
    let mut reader = reader.map_err(|error| failed(&path, error))?;
    let host = match state::state_host(caller) {
        Ok(host) => host,
        Err(error) => return Ok(Err(error)),
    };
    let begin = host.begin_write(key.as_str(), ValueWriteScope::All(reader.len.into()));
    let mut writer = match state::block_if_pending(caller, begin).await {
        Ok(writer) => writer,
        Err(error) => return Ok(Err(error)),
    };
    while let Some((offset, chunk)) =
        reader.next_chunk(caller).await.map_err(|error| failed(&path, error))?
    {
        if let Err(error) = writer.write(offset.into(), &chunk) {
            return Ok(Err(error));
        }
    }
    writer.finish();
    Ok(Ok(reader.len))
}

/// Updates the cached value. A value that has not been pushed yet is left unchanged.
async fn pull(caller: &mut Guest<'_>, key: Option<&GuestKey>, total: i32) -> Result<(), Errno> {
    let key = key.ok_or(Errno::Inval)?;
    create_on_push(total)?;
    match state::pull(caller, key.as_str(), PullScope::All).await {
        Err(Errno::NoEnt) => Ok(()),
        pulled => pulled,
    }
}

/// Copies up to `len` bytes of a value and returns the number copied, or returns the value's size
/// if `len` is 0. A missing value has size 0 and reads as zeros.
async fn read_state(
    caller: &mut Guest<'_>,
    key: Option<&GuestKey>,
    ptr: u32,
    len: i32,
) -> ImportOutcome<i32> {
    let (Some(key), Ok(len)) = (key, u32::try_from(len)) else { return Ok(Err(Errno::Inval)) };
    let to_i32 = |bytes: u64| i32::try_from(bytes).map_err(|_| Errno::TooBig);
    if len == 0 {
        return Ok(match state::size(caller, key.as_str()).await {
            Err(Errno::NoEnt) => Ok(0),
            size => size.and_then(to_i32),
        });
    }
    let value = match open(caller, key, MissingValue::Fail).await {
        Err(Errno::NoEnt) => {
            guest::fill_zeros(caller, ptr, len).await?;
            return Ok(to_i32(u64::from(len)));
        }
        Ok(value) => value,
        Err(error) => return Ok(Err(error)),
    };
    let count = u32::try_from(value.size()).unwrap_or(u32::MAX).min(len);
    let read = match count {
        0 => Ok(()),
        count => state::read(caller, &value, 0, ptr, count).await?,
    };
    Ok(read.and_then(|()| to_i32(u64::from(count))))
}

/// Copies a range of a value. A missing value reads as `total` zeros.
async fn read_part(
    caller: &mut Guest<'_>,
    key: Option<&GuestKey>,
    part: ValuePart,
    total: u64,
    ptr: u32,
) -> ImportOutcome<()> {
    let (Some(key), Ok(end)) = (key, part.end()) else { return Ok(Err(Errno::Inval)) };
    let len = u32::try_from(part.len).unwrap_or(u32::MAX);
    let value = match open(caller, key, MissingValue::Fail).await {
        Err(Errno::NoEnt) if end <= total => {
            return guest::fill_zeros(caller, ptr, len).await.map(Ok);
        }
        Err(Errno::NoEnt) => return Ok(Err(Errno::Inval)),
        Ok(value) => value,
        Err(error) => return Ok(Err(error)),
    };
    if let Err(error) = state_windows::ensure_range(caller, &value, part).await {
        return Ok(Err(error));
    }
    state::read(caller, &value, part.off, ptr, len).await
}

async fn map_value(
    caller: &mut Guest<'_>,
    key: Option<&GuestKey>,
    total: i32,
    part: Option<ValuePart>,
) -> ImportOutcome<u32> {
    let (Some(key), Ok(missing)) = (key, create_on_push(total)) else {
        return Ok(Err(Errno::Inval));
    };
    let (pointer, size) = match state_windows::get(caller, key.as_str(), part, missing, 0).await? {
        Ok(result) => result,
        Err(error) => return Ok(Err(error)),
    };
    // The guest will access `total` bytes, so the value must be at least that large.
    if part.is_some() || size >= u64::from(total.cast_unsigned()) {
        return Ok(Ok(pointer));
    }
    if let Err(error) = refresh_size(caller, key, total).await {
        return Ok(Err(error));
    }
    let result = state_windows::get(caller, key.as_str(), part, missing, 0).await?;
    Ok(result.map(|(pointer, _)| pointer))
}

/// Fails unless the value has at least `total` bytes, in case another node has extended it.
async fn refresh_size(caller: &mut Guest<'_>, key: &GuestKey, total: i32) -> Result<(), Errno> {
    let value = open(caller, key, MissingValue::Fail).await?;
    state_windows::ensure_range(caller, &value, value_range(0, total)?).await
}

async fn flag_dirty(
    caller: &mut Guest<'_>,
    key: Option<&GuestKey>,
    total: i32,
    part: Result<ValuePart, Errno>,
) -> Result<(), Errno> {
    let (key, part) = (key.ok_or(Errno::Inval)?, part?);
    let flagged = caller.data_mut().views.host()?.flag_dirty(key.as_str(), Some(part));
    if !matches!(flagged, Err(Errno::NoEnt | Errno::Inval)) {
        return flagged;
    }
    let value = open(caller, key, create_on_push(total)?).await?;
    state_windows::ensure_range(caller, &value, part).await?;
    caller.data_mut().views.host()?.flag_dirty(key.as_str(), Some(part))
}

async fn open(
    caller: &mut Guest<'_>,
    key: &GuestKey,
    missing: MissingValue,
) -> Result<Arc<dyn CachedValueHandle>, Errno> {
    let host = state::state_host(caller)?;
    state::block_if_pending(caller, host.open_value(key.as_str(), missing, None)).await
}

/// Fails the call on an error, for imports that cannot return one. The message names the key and
/// the cause.
fn or_abort<T>(import: &str, key: Option<&GuestKey>, result: Result<T, Errno>) -> Result<T> {
    result.map_err(|error| {
        let cause = match key {
            Some(key) => format!("failed for key {}: {}", key.as_str(), describe_error(error)),
            None => "failed: a key must be 1 to 512 bytes of NUL-terminated UTF-8".to_owned(),
        };
        let detail = format!("__faasm_{import} {cause}; this import cannot return an error");
        abort_call(CallError::new(error, detail))
    })
}

fn describe_error(error: Errno) -> &'static str {
    match error {
        Errno::Inval => "a length or offset is negative or outside the value",
        Errno::NoEnt => "no such value",
        Errno::Exist => "the value already exists",
        Errno::NoMem => "the node's state cache is full of mapped or unpushed values",
        Errno::Limit => "the function uses too many values, or is out of memory",
        Errno::Quota => "the user's quota is exhausted, or the value would be too large",
        Errno::Perm => "the call does not hold the lock, or holds only a read lock",
        Errno::Locked => "another call holds the global write lock",
        Errno::LockLost => "the call lost its global lock",
        Errno::DeadLk => "the call already holds the lock, or waiting for it would deadlock",
        Errno::Stale => "the value was deleted, and possibly recreated, after it was mapped",
        Errno::Again => "too many concurrent changes to the value",
        Errno::TooBig => "the value is too large for the function's memory or integer types",
        Errno::Unavailable => "timed out waiting for the value's primary",
        Errno::TimedOut => "timed out waiting for the lock",
        Errno::Io => "the nodes' disks are full, or the primary sent an invalid response",
        _ => "the operation failed",
    }
}

fn value_range(off: i32, len: i32) -> Result<ValuePart, Errno> {
    Ok(ValuePart { off: length(off)?, len: length(len)? })
}

fn length(value: i32) -> Result<u64, Errno> {
    u64::try_from(value).map_err(|_| Errno::Inval)
}

fn create_on_push(total: i32) -> Result<MissingValue, Errno> {
    length(total).map(MissingValue::CreateLocally)
}
