//! Imports of module `faasm` for what WASI lacks about files and file systems: `chmod`, `statvfs`
//! and `chdir`. `sdk/c/src/posix/file_imports.h` describes their arguments.

use std::sync::Arc;

use faasm_files::FileKind;
use wasmtime::Linker;

use super::descriptors::{OpenFileKind, rights};
use super::errors::{WasiResult, errno, return_errno};
use super::files::{mounted_namespace, wait_io};
use super::paths::{FOLLOW, GuestPath, prepare_lookup, prepare_path, read_path};
use super::wasi_state;
use crate::files::{FileNamespace, InodeRef};
use crate::host::{guest, imports};
use crate::{Guest, InstanceState};

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        async "file_mode"(fd: u32, mode: u32) -> i32 =>
            return_errno(set_file_mode(&mut caller, fd, mode).await);
        effect "path_set_mode"(fd: u32, how: u32, path: u32, len: u32, mode: u32) -> i32 =>
            return_errno(set_path_mode(&mut caller, fd, how, (path, len), mode).await);
        async "file_system_usage"(fd: u32, path: u32, len: u32, into: u32) -> i32 =>
            return_errno(usage(&mut caller, fd, (path, len), into).await);
        async "directory_path"(fd: u32, path: u32, len: u32, into: u32, capacity: u32) -> i32 =>
            return_errno(directory_path(&mut caller, fd, (path, len), into, capacity).await);
    });
    Ok(())
}

/// Returns the namespace, and the entry of a descriptor unless it is a device, a pipe or a socket.
async fn open_entry(
    caller: &mut Guest<'_>,
    fd: u32,
) -> WasiResult<(Arc<FileNamespace>, Option<InodeRef>)> {
    let open = wasi_state(caller).table.get(fd)?;
    let namespace = mounted_namespace(caller).await?;
    let inode = match &open.kind {
        OpenFileKind::File(file) => Some(file.inode),
        OpenFileKind::Directory(inode) | OpenFileKind::Synthetic(inode, _) => Some(*inode),
        OpenFileKind::Root => Some(namespace.resolve(None, ".", true)?.existing()?),
        _ => None,
    };
    Ok((namespace, inode))
}

/// Like [`open_entry`], for a path relative to `fd`. An empty path refers to `fd` itself.
async fn entry_at(
    caller: &mut Guest<'_>,
    fd: u32,
    path: GuestPath,
) -> WasiResult<(Arc<FileNamespace>, Option<InodeRef>)> {
    let name = read_path(caller, path)?;
    if name.is_empty() {
        return open_entry(caller, fd).await;
    }
    let (namespace, start) = prepare_path(caller, fd, rights::PATH_FILESTAT_GET, &name).await?;
    let inode = namespace.resolve(start, &name, true)?.existing()?;
    Ok((namespace, Some(inode)))
}

/// Implements `fchmod`. It does nothing for what is not in a tree, as earlier SDKs expect.
async fn set_file_mode(caller: &mut Guest<'_>, fd: u32, mode: u32) -> WasiResult<()> {
    match open_entry(caller, fd).await? {
        (_, None | Some(InodeRef::Synthetic(_))) => Ok(()),
        (namespace, Some(inode)) => Ok(wait_io(caller, namespace.set_mode(inode, mode)).await?),
    }
}

/// Implements `fchmodat`. As on Linux, the permissions of a symbolic link cannot be changed.
async fn set_path_mode(
    caller: &mut Guest<'_>,
    fd: u32,
    lookup_flags: u32,
    path: GuestPath,
    mode: u32,
) -> WasiResult<()> {
    let name = read_path(caller, path)?;
    let (namespace, start) = prepare_lookup(caller, fd, rights::PATH_SET_TIMES).await?;
    let inode = namespace.resolve(start, &name, lookup_flags & FOLLOW != 0)?.existing()?;
    if namespace.metadata(inode)?.kind == FileKind::Link {
        return Err(errno::NOTSUP.into());
    }
    Ok(wait_io(caller, namespace.set_mode(inode, mode)).await?)
}

/// Writes the capacity and the usage of the file system that contains `path`, in bytes and then in
/// entries. Everything is zero for what is not in a tree.
async fn usage(caller: &mut Guest<'_>, fd: u32, path: GuestPath, into: u32) -> WasiResult<()> {
    let (namespace, inode) = entry_at(caller, fd, path).await?;
    let words: [u64; 4] = match inode {
        None | Some(InodeRef::Synthetic(_)) => [0; 4],
        Some(inode) if inode.mounted_layer().is_some() => [0; 4],
        Some(inode) => {
            let mount = match inode {
                // New files in the directory go to the tree that overlays the layer.
                InodeRef::Layer(_) => &namespace.workdir.mount,
                _ => namespace.locate(inode)?.0,
            };
            let (capacity, used) = mount.capacity_and_usage();
            let entries = mount.with_tree(|tree| tree.len());
            [capacity, used, FileNamespace::max_entries(mount) as u64, entries as u64]
        }
    };
    Ok(guest::write(caller, into, words.map(u64::to_le_bytes).as_flattened())?)
}

/// Writes the canonical path of the directory to which the program changes, followed by a NUL.
async fn directory_path(
    caller: &mut Guest<'_>,
    fd: u32,
    path: GuestPath,
    into: u32,
    capacity: u32,
) -> WasiResult<()> {
    let (namespace, inode) = entry_at(caller, fd, path).await?;
    let directory = namespace.check_directory(inode.ok_or(errno::NOTDIR)?)?;
    let path = format!("{}\0", namespace.path_of(directory)?);
    if path.len() > capacity as usize {
        return Err(errno::NAMETOOLONG.into());
    }
    namespace.set_current_directory(path.trim_end_matches('\0').to_owned());
    Ok(guest::write(caller, into, path.as_bytes())?)
}
