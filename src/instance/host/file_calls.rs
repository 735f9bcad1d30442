//! Imports of module `faasm` for file operations that WASI lacks: versions and atomic
//! conditional writes.

use bytes::Bytes;
use faasm_files::{FileError, MAX_PATCH_RANGES};
use faasm_types::errno::Errno;
use wasmtime::Linker;

use super::wasi::files::wait_io;
use super::wasi::{self, WasiFailure, WasiResult, errno};
use super::{guest, imports};
use crate::files::RegularFile;
use crate::{Guest, InstanceState};

/// The size of a `struct faasm_part`: a file offset, a length and a guest address.
const PART_SIZE: u32 = 16;
/// The maximum size of one conditional write, all of which is buffered in host memory.
const MAX_WRITE_BYTES: u64 = 256 << 20;

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        async "file_version"(fd: u32) -> i64 => {
            let Ok(file) = regular_file(&mut caller, fd) else { return Ok(Errno::Inval.code().into()) };
            caller.data().note_poll();
            Ok(version_or_error(wait_io(&mut caller, file.mount.version(file.cached.inode)).await))
        };
        effect "file_write_if"(fd: u32, version: u64, parts: u32, count: u32, len: u64) -> i64 => {
            let Ok(file) = regular_file(&mut caller, fd) else { return Ok(Errno::Inval.code().into()) };
            let Some(parts) = read_parts(&mut caller, parts, count).await? else {
                return Ok(i64::from(Errno::TooBig.code()));
            };
            let write = file.mount.patch_file(&file.cached, version, (parts, len));
            Ok(version_or_error(wait_io(&mut caller, write).await))
        };
    });
    Ok(())
}

fn regular_file(caller: &mut Guest<'_>, fd: u32) -> WasiResult<RegularFile> {
    let open = wasi::wasi_state(caller).table.get(fd)?;
    open.file().cloned().ok_or(WasiFailure::Errno(errno::INVAL))
}

/// Converts a result to the guest's representation: the version, or a negative error code.
fn version_or_error(version: Result<u64, FileError>) -> i64 {
    let error = match version {
        Ok(version) => return i64::try_from(version).unwrap_or(i64::MAX),
        Err(FileError::Locked) => Errno::Again,
        Err(FileError::NotFound) => Errno::NoEnt,
        Err(FileError::Quota) => Errno::Quota,
        Err(FileError::NoSpace) => Errno::NoMem,
        Err(FileError::TooLarge) => Errno::TooBig,
        Err(FileError::Unavailable | FileError::LockLost) => Errno::Unavailable,
        Err(FileError::Damaged | FileError::Irreparable) => Errno::Io,
        Err(_) => Errno::Inval,
    };
    i64::from(error.code())
}

/// Reads the parts of a conditional write. Returns `None` if they are too many or too large.
async fn read_parts(
    caller: &mut Guest<'_>,
    ptr: u32,
    count: u32,
) -> wasmtime::Result<Option<Vec<(u64, Bytes)>>> {
    if count as usize > MAX_PATCH_RANGES {
        return Ok(None);
    }
    let list = guest::read(caller, ptr, count * PART_SIZE)?;
    let (mut parts, mut total) = (Vec::with_capacity(count as usize), 0);
    for part in list.as_chunks::<{ PART_SIZE as usize }>().0 {
        let [off @ .., _, _, _, _, _, _, _, _] = part;
        let [_, _, _, _, _, _, _, _, len @ .., _, _, _, _] = part;
        let [_, _, _, _, _, _, _, _, _, _, _, _, source @ ..] = part;
        let (len, source) = (u32::from_le_bytes(*len), u32::from_le_bytes(*source));
        total += u64::from(len);
        if total > MAX_WRITE_BYTES {
            return Ok(None);
        }
        let bytes = guest::read_large(caller, source, len).await?;
        parts.push((u64::from_le_bytes(*off), bytes.into()));
    }
    Ok(Some(parts))
}
