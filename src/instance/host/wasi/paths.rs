//! WASI operations on paths.

use std::sync::Arc;

use wasmtime::{Caller, Linker};

use super::descriptors::{OpenDescriptor, OpenFile, flags, rights};
use super::errors::{WasiFailure, WasiResult, answer, errno};
use super::files::{NewTimes, space, stat_of, times, wait};
use super::{MODULE, of, process};
use crate::files::MAX_PATH;
use crate::files::change::NewEntry;
use crate::instance::InstanceState;
use crate::instance::files::made::{MadeEntry, MadeKind, TextFacts};
use crate::instance::files::{FileSpace, OpenManner, OpenedPath, PathStart, Place};
use crate::instance::host::{guest, imports};

/// Limits the log lines about denied paths, because a program may retry forever.
const MOST_TOLD: usize = 10;
/// WASI's `lookupflags`: follow a symbolic link in the last component.
const FOLLOW: u32 = 1;
/// WASI's `oflags` bits.
const CREATE: u32 = 1;
const FOLDER: u32 = 2;
const EXCLUSIVE: u32 = 4;
const TRUNCATE: u32 = 8;

/// The address and length of a path in guest memory.
type GuestPath = (u32, u32);

fn name(caller: &mut Caller<'_, InstanceState>, (at, len): GuestPath) -> WasiResult<String> {
    if len as usize > MAX_PATH {
        return Err(errno::NAMETOOLONG.into());
    }
    String::from_utf8(guest::read(caller, at, len)?).map_err(|_| errno::ILSEQ.into())
}

/// Returns the directory to which paths are relative for `fd`, after checking that it has `right`.
fn start(caller: &mut Caller<'_, InstanceState>, fd: u32, right: u64) -> WasiResult<PathStart> {
    let open = of(caller).table.get(fd)?;
    let start = match open.what {
        OpenDescriptor::Root => None,
        OpenDescriptor::Folder(place) => Some(place),
        _ => return Err(errno::NOTDIR.into()),
    };
    open.may(right)?;
    Ok(start)
}

/// Returns the namespace and the start directory for a lookup. The namespace is refreshed first, so
/// that the lookup sees all acknowledged changes (close-to-open consistency).
async fn folder(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    right: u64,
) -> WasiResult<(Arc<FileSpace>, PathStart)> {
    let start = start(caller, fd, right)?;
    let space = space(caller).await?;
    wait(caller, space.refresh()).await?;
    Ok((space, start))
}

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, MODULE, |caller| {
        async "path_open"(
            fd: u32, follow: u32, path: u32, len: u32, how: u32, rights: u64, inherited: u64,
            flags: u32, into: u32,
        ) -> i32 => {
            let args = AskedOpen { fd, follow, how, rights, inherited, flags };
            let opened = match name(&mut caller, (path, len)) {
                Ok(path) => open(&mut caller, &path, args).await,
                Err(error) => Err(error),
            };
            answer(opened.and_then(|fd| Ok(guest::write_u32(&mut caller, into, fd)?)))
        };
        async "path_filestat_get"(fd: u32, how: u32, path: u32, len: u32, into: u32) -> i32 =>
            answer(filestat(&mut caller, fd, how, (path, len), into).await);
        async "path_filestat_set_times"(
            fd: u32, how: u32, path: u32, len: u32, accessed: u64, modified: u64, which: u32,
        ) -> i32 => {
            let times = times(accessed, modified, which);
            answer(set_times(&mut caller, fd, how, (path, len), times).await)
        };
        async "path_create_directory"(fd: u32, path: u32, len: u32) -> i32 =>
            answer(make(&mut caller, fd, (path, len), NewEntry::Folder).await);
        async "path_remove_directory"(fd: u32, path: u32, len: u32) -> i32 =>
            answer(remove(&mut caller, fd, (path, len), true).await);
        async "path_unlink_file"(fd: u32, path: u32, len: u32) -> i32 =>
            answer(remove(&mut caller, fd, (path, len), false).await);
        async "path_rename"(fd: u32, from: u32, n: u32, to_fd: u32, to: u32, m: u32) -> i32 =>
            answer(rename(&mut caller, (fd, (from, n)), (to_fd, (to, m))).await);
        async "path_link"(
            fd: u32, how: u32, from: u32, n: u32, to_fd: u32, to: u32, m: u32,
        ) -> i32 => answer(link(&mut caller, (fd, (from, n)), how, (to_fd, (to, m))).await);
        async "path_symlink"(target: u32, n: u32, fd: u32, path: u32, len: u32) -> i32 =>
            answer(match name(&mut caller, (target, n)) {
                Ok(target) if target.is_empty() => Err(errno::NOENT.into()),
                Ok(target) => make(&mut caller, fd, (path, len), NewEntry::Link(target)).await,
                Err(error) => Err(error),
            });
        async "path_readlink"(
            fd: u32, path: u32, len: u32, into: u32, capacity: u32, used: u32,
        ) -> i32 => answer(read_link(&mut caller, fd, (path, len), (into, capacity), used).await);
    });
    Ok(())
}

struct AskedOpen {
    fd: u32,
    follow: u32,
    how: u32,
    rights: u64,
    inherited: u64,
    flags: u32,
}

/// Implements `path_open`, and returns the new descriptor.
async fn open(
    caller: &mut Caller<'_, InstanceState>,
    name: &str,
    asked: AskedOpen,
) -> WasiResult<u32> {
    let parent = of(caller).table.get(asked.fd)?;
    let given_up = parent.state.lock().given_up.1;
    let flags = u16::try_from(asked.flags).ok().filter(|flags| flags & !flags::ALL == 0);
    let flags = flags.ok_or(errno::INVAL)?;
    let has = |flag| asked.how & flag != 0;
    let mut needed = rights::OPEN;
    needed |= if has(CREATE) { rights::MAKE_FILE } else { 0 };
    needed |= if has(TRUNCATE) { rights::PATH_SIZE } else { 0 };
    let (space, start) = folder(caller, asked.fd, needed).await?;
    if (asked.rights | asked.inherited) & given_up != 0 {
        return Err(errno::NOTCAPABLE.into());
    }
    if has(TRUNCATE) {
        of(caller).locks.check()?;
    }
    let manner = OpenManner {
        follow: asked.follow & FOLLOW != 0,
        create: has(CREATE),
        exclusive: has(EXCLUSIVE),
        folder: has(FOLDER),
        truncate: has(TRUNCATE),
        write: asked.rights & rights::WRITE != 0,
    };
    let opened = wait(caller, space.open(start, name, manner)).await.map_err(WasiFailure::from);
    if let Err(WasiFailure::Errno(errno::ACCES)) = &opened {
        refused(caller, &space, name);
    }
    let what = match opened? {
        OpenedPath::File(file) => OpenDescriptor::File(file),
        OpenedPath::Folder(place) => OpenDescriptor::Folder(place),
        OpenedPath::Made(entry) => made(caller, entry)?,
    };
    let file = OpenFile::new(what, asked.rights, flags);
    if given_up != 0 {
        file.state.lock().inherited &= !given_up;
    }
    of(caller).table.add(file, 0)
}

/// Opens a synthetic entry. The contents of a file are generated now.
fn made(caller: &mut Caller<'_, InstanceState>, entry: MadeEntry) -> WasiResult<OpenDescriptor> {
    let place = Place::Made(entry);
    let text = match entry.kind() {
        MadeKind::Folder => return Ok(OpenDescriptor::Folder(place)),
        MadeKind::Device(device) => return Ok(OpenDescriptor::Device(device)),
        MadeKind::Text(text) => text,
    };
    let memory = guest::memory(caller)?.size as u64;
    let state = caller.data();
    let facts = TextFacts {
        memory,
        threads: state.thread.as_ref().map_or(1, |thread| thread.group.count),
        user: state.call.key.user.as_str(),
        arguments: &process::args(state),
        clock: process::clock(state, 1).expect("clock 1 is the monotonic clock"),
    };
    Ok(OpenDescriptor::Text(place, text.text(&facts).into()))
}

/// Logs that a path outside a job's working directory was not uploaded, because many programs do
/// not report which file they failed to open.
fn refused(caller: &mut Caller<'_, InstanceState>, space: &FileSpace, name: &str) {
    if space.folder.home.is_none() {
        return;
    }
    // Remove the working directory, which libc prepended.
    let directory = format!("{}/", space.directory());
    let name = match name.strip_prefix(directory.trim_start_matches('/')) {
        Some(within) => within.to_owned(),
        None if name.starts_with("..") => name.to_owned(),
        None => format!("/{}", name.trim_start_matches('/')),
    };
    let line = format!(
        "faasm: cannot open {name}: it is outside the working directory and was not uploaded \
         with the job; pass it as an argument or with --file\n"
    );
    let state = caller.data_mut();
    state.wasi.told += 1;
    if state.wasi.told <= MOST_TOLD {
        state.note(&line);
    }
}

async fn filestat(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    how: u32,
    path: GuestPath,
    into: u32,
) -> WasiResult<()> {
    let name = name(caller, path)?;
    let (space, start) = folder(caller, fd, rights::PATH_ABOUT).await?;
    let there = space.find(start, &name, how & FOLLOW != 0)?.there()?;
    let stat = stat_of(&space, there)?;
    guest::write(caller, into, &stat.bytes())?;
    Ok(())
}

async fn set_times(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    how: u32,
    path: GuestPath,
    times: WasiResult<NewTimes>,
) -> WasiResult<()> {
    let (name, (accessed, modified)) = (name(caller, path)?, times?);
    let (space, start) = folder(caller, fd, rights::PATH_TIMES).await?;
    let there = space.find(start, &name, how & FOLLOW != 0)?.there()?;
    Ok(wait(caller, space.set_times(there, accessed, modified)).await?)
}

async fn make(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    path: GuestPath,
    what: NewEntry,
) -> WasiResult<()> {
    let name = name(caller, path)?;
    let right = if what == NewEntry::Folder { rights::MAKE_FOLDER } else { rights::SYMLINK };
    let (space, start) = folder(caller, fd, right).await?;
    let found = space.find_name(start, &name)?;
    Ok(wait(caller, space.make_new(&found, what)).await?)
}

async fn remove(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    path: GuestPath,
    is_folder: bool,
) -> WasiResult<()> {
    let name = name(caller, path)?;
    let right = if is_folder { rights::REMOVE_FOLDER } else { rights::REMOVE_FILE };
    let (space, start) = folder(caller, fd, right).await?;
    let found = space.find_name(start, &name)?;
    wait(caller, space.remove(&found, is_folder)).await?;
    of(caller).forget_unlinked();
    Ok(())
}

async fn rename(
    caller: &mut Caller<'_, InstanceState>,
    (fd, from): (u32, GuestPath),
    (to_fd, to): (u32, GuestPath),
) -> WasiResult<()> {
    let (from, to) = (name(caller, from)?, name(caller, to)?);
    let into = start(caller, to_fd, rights::RENAME_TO)?;
    let (space, start) = folder(caller, fd, rights::RENAME_FROM).await?;
    let (from, to) = (space.find_name(start, &from)?, space.find_name(into, &to)?);
    of(caller).locks.check()?;
    wait(caller, space.rename(&from, &to)).await.ok_or(errno::XDEV)??;
    of(caller).forget_unlinked();
    Ok(())
}

async fn link(
    caller: &mut Caller<'_, InstanceState>,
    (fd, from): (u32, GuestPath),
    how: u32,
    (to_fd, to): (u32, GuestPath),
) -> WasiResult<()> {
    let (from, to) = (name(caller, from)?, name(caller, to)?);
    let into = start(caller, to_fd, rights::LINK_TO)?;
    let (space, start) = folder(caller, fd, rights::LINK_FROM).await?;
    let file = space.find(start, &from, how & FOLLOW != 0)?.there()?;
    let to = space.find_name(into, &to)?;
    let linked = wait(caller, space.link(file, &to)).await;
    Ok(linked.ok_or(errno::XDEV)??)
}

/// Implements `path_readlink`. The target is truncated to the buffer's capacity.
async fn read_link(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    path: GuestPath,
    (into, room): (u32, u32),
    used: u32,
) -> WasiResult<()> {
    let name = name(caller, path)?;
    let (space, start) = folder(caller, fd, rights::READ_LINK).await?;
    let there = space.find(start, &name, false)?.there()?;
    let target = space.target(there)?.ok_or(errno::INVAL)?;
    let bytes = &target.as_bytes()[..target.len().min(room as usize)];
    guest::write(caller, into, bytes)?;
    guest::write_u32(caller, used, u32::try_from(bytes.len()).unwrap_or(u32::MAX))?;
    Ok(())
}
