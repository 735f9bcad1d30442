//! Imports of module `faasm` for immutable objects.

use faasm_objects::{MAX_RELEASED_OBJECTS, ObjectClient, ObjectError};
use faasm_types::errno::{CallError, Errno};
use faasm_util::coop::yield_now;
use faasm_wire::objects::{ObjectOwner, ObjectRef, ObjectSession};
use futures_util::StreamExt;
use wasmtime::Linker;

use super::waits::block_for;
use super::{guest, imports, try_errno};
use crate::platform_waits::PlatformWaitGuard;
use crate::{Guest, InstanceState, WaitKind};

/// The maximum number of buffers in one put, whose list then has 512 KiB.
const MAX_PARTS: u32 = 65_536;
const REF_BYTES: u32 = ObjectRef::BYTES as u32;

/// The outer error traps the guest, and the inner one is returned to it.
type ImportResult<T> = wasmtime::Result<Result<T, CallError>>;

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        async "object_put"(parts: u32, count: u32, session: u32, out: u32) -> i32 => {
            let result = put(&mut caller, (parts, count), session, out).await?;
            Ok(result.map_or_else(|error| report(&mut caller, "object_put", &error), |()| 0))
        };
        async "object_size"(object: u32) -> i64 =>
            Ok(size(&mut caller, object).await?.unwrap_or_else(|error| error.code.code().into()));
        async "object_get"(object: u32, offset: u64, at: u32, len: u32) -> i64 => {
            let result = get(&mut caller, object, offset, (at, len)).await?;
            Ok(result.unwrap_or_else(|error| report(&mut caller, "object_get", &error).into()))
        };
        effect "object_release"(objects: u32, count: u32) -> i32 =>
            Ok(release(&mut caller, objects, count).await?.map_or_else(|it| it.code.code(), |()| 0));
    });
    Ok(())
}

async fn put(
    caller: &mut Guest<'_>,
    (list, count): (u32, u32),
    session_ptr: u32,
    out: u32,
) -> ImportResult<()> {
    let ObjectClient { user, mut owner } = try_errno!(client(caller));
    if count > MAX_PARTS {
        return Ok(Err(CallError::new(Errno::Inval, format!("more than {MAX_PARTS} parts"))));
    }
    guest::check(caller, out, REF_BYTES)?;
    if session_ptr != 0 {
        let mut session = ObjectSession([0; 16]);
        guest::read_into(caller, session_ptr, &mut session.0)?;
        owner = ObjectOwner::Session(session);
    }
    let parts = read_parts(caller, list, count)?;
    let len = parts.iter().map(|(_, len)| u64::from(*len)).sum();
    let mut writer = try_errno!(wait(caller, user.create(owner, len)).await);
    let mut chunk = Vec::with_capacity(writer.next_chunk_len());
    for (start, len) in parts {
        let mut copied = 0;
        while copied < len {
            let piece = (len - copied).min((writer.next_chunk_len() - chunk.len()) as u32);
            guest::read_append(caller, start + copied, piece, &mut chunk)?;
            copied += piece;
            if chunk.len() == writer.next_chunk_len() {
                try_errno!(wait(caller, writer.append(chunk.into())).await);
                chunk = Vec::with_capacity(writer.next_chunk_len());
                if writer.next_chunk_len() > 0 {
                    yield_now().await;
                }
            }
        }
    }
    let object = try_errno!(wait(caller, writer.finish()).await);
    guest::write(caller, out, &object.to_bytes()).map(Ok)
}

/// Reads the address and length of each buffer, and traps if one is out of bounds.
fn read_parts(caller: &mut Guest<'_>, list: u32, count: u32) -> wasmtime::Result<Vec<(u32, u32)>> {
    guest::check(caller, list, count * 8)?;
    let read = |index| {
        let start = guest::read_u32(caller, list + index * 8)?;
        let len = guest::read_u32(caller, list + index * 8 + 4)?;
        guest::check(caller, start, len).map(|()| (start, len))
    };
    (0..count).map(read).collect()
}

async fn size(caller: &mut Guest<'_>, ptr: u32) -> ImportResult<i64> {
    let (object, client) = (read_reference(caller, ptr)?, try_errno!(client(caller)));
    Ok(wait(caller, client.user.open(object)).await.map(|_| object.len as i64))
}

async fn get(
    caller: &mut Guest<'_>,
    ptr: u32,
    offset: u64,
    (buffer, len): (u32, u32),
) -> ImportResult<i64> {
    guest::check(caller, buffer, len)?;
    let (object, client) = (read_reference(caller, ptr)?, try_errno!(client(caller)));
    let reader = try_errno!(wait(caller, client.user.open(object)).await);
    let range = try_errno!(reader.clamp(offset, len.into()).map_err(CallError::from));
    let (mut pieces, mut copied) = (reader.read(range), 0);
    let _exempt = PlatformWaitGuard::storage(caller.data());
    while let Some(piece) = block_for(caller, WaitKind::Data, pieces.next()).await {
        let piece = try_errno!(piece.map_err(CallError::from));
        if copied > 0 {
            yield_now().await;
        }
        guest::write(caller, buffer + copied, &piece)?;
        copied += piece.len() as u32;
    }
    Ok(Ok(copied.into()))
}

async fn release(caller: &mut Guest<'_>, ptr: u32, count: u32) -> ImportResult<()> {
    let client = try_errno!(client(caller));
    if count as usize > MAX_RELEASED_OBJECTS {
        return Ok(Err(ObjectError::TooManyReleased.into()));
    }
    let bytes = guest::read(caller, ptr, count * REF_BYTES)?;
    let objects = bytes.as_chunks().0.iter().map(ObjectRef::from_bytes).collect();
    Ok(wait(caller, client.user.release(objects)).await)
}

fn client(caller: &Guest<'_>) -> Result<ObjectClient, CallError> {
    let detail = "objects cannot be used in the initialization before a snapshot";
    caller.data().host.objects().ok_or_else(|| CallError::new(Errno::Perm, detail))
}

fn read_reference(caller: &mut Guest<'_>, ptr: u32) -> wasmtime::Result<ObjectRef> {
    let mut bytes = [0; ObjectRef::BYTES];
    guest::read_into(caller, ptr, &mut bytes)?;
    Ok(ObjectRef::from_bytes(&bytes))
}

async fn wait<T>(
    caller: &mut Guest<'_>,
    operation: impl Future<Output = Result<T, ObjectError>>,
) -> Result<T, CallError> {
    let _exempt = PlatformWaitGuard::storage(caller.data());
    Ok(block_for(caller, WaitKind::Data, operation).await?)
}

/// Writes the reason for a failure to the call's log, because the guest receives only its code.
fn report(caller: &mut Guest<'_>, import: &str, error: &CallError) -> i32 {
    caller.data_mut().log_host_message(&format!("faasm: {import} failed: {error}\n"));
    error.code.code()
}
