//! WASI operations on descriptors, other than reading, writing and seeking.

use std::sync::Arc;

use faasm_files::change::{InodeAttributes, ROOT};
use faasm_files::{FileKind, FileMetadata};
use faasm_util::clock::now_ns;
use futures_util::poll;
use wasmtime::Linker;

use super::descriptors::{OpenFile, OpenFileKind, PREOPEN_FD, flags, rights};
use super::errors::{WasiResult, errno, return_errno};
use super::{MODULE, locks, wasi_state};
use crate::files::synthetic::{DeviceFile, SyntheticEntry, SyntheticKind};
use crate::files::{FileNamespace, FileSource, InodeRef, InstanceFiles};
use crate::host::{guest, imports, waits};
use crate::network::rules::NetworkProtocol;
use crate::network::socket::GuestSocket;
use crate::platform_waits::PlatformWaitGuard;
use crate::{Guest, InstanceState, WaitKind};

/// The bytes of directory entries collected at a time, which bounds host memory and the time
/// between yields.
const READDIR_CHUNK: usize = 64 << 10;
/// The size of a `dirent`, excluding the name.
const DIRENT_SIZE: usize = 24;
/// WASI's `filetype` values.
const TYPE_DEVICE: u8 = 2;
const TYPE_DIRECTORY: u8 = 3;
const TYPE_FILE: u8 = 4;
const TYPE_DATAGRAM_SOCKET: u8 = 5;
const TYPE_STREAM_SOCKET: u8 = 6;
const TYPE_SYMLINK: u8 = 7;
/// The user and group id of the program, as in `/etc/passwd`.
const USER_ID: u32 = 1000;
/// The times of synthetic files whose contents do not change: 2026-01-01, in nanoseconds.
const BUILT_IN_TIME: u64 = 1_767_225_600_000_000_000;
/// The device number of a function's first layer. Lower ones belong to the other file systems.
const FIRST_LAYER_DEVICE: u64 = 4;
/// WASI's `fstflags` bits.
const ACCESSED: u32 = 1;
const ACCESSED_NOW: u32 = 2;
const MODIFIED: u32 = 4;
const MODIFIED_NOW: u32 = 8;

/// Awaits a file operation, releasing the run permit if it blocks. A guest thread keeps the call's
/// resources, so that the operation and its update of the file offset are atomic for other threads.
pub async fn wait_io<T>(caller: &mut Guest<'_>, future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    if let std::task::Poll::Ready(result) = poll!(future.as_mut()) {
        return result;
    }
    let _exempt = PlatformWaitGuard::storage(caller.data());
    if caller.data().thread.is_some() { future.await } else { waits::block(caller, future).await }
}

/// Like [`wait_io`], for data that the call needs before it can compute. It keeps its core.
pub async fn wait_for_data<T>(caller: &mut Guest<'_>, future: impl Future<Output = T>) -> T {
    let _scope = waits::WaitScope::begin(caller.data(), WaitKind::Data);
    wait_io(caller, std::pin::pin!(future)).await
}

/// Returns the caller's file namespace, mounting it on first use.
pub async fn mounted_namespace(caller: &mut Guest<'_>) -> WasiResult<Arc<FileNamespace>> {
    let source = match &wasi_state(caller).files {
        InstanceFiles::Mounted(namespace) => return Ok(namespace.clone()),
        InstanceFiles::Unmounted(source) => source.clone(),
    };
    let namespace = wait_for_data(caller, source.mount()).await?;
    wasi_state(caller).files = InstanceFiles::Mounted(namespace.clone());
    Ok(namespace)
}

/// Returns a namespace with the caller's layers, without mounting the user's tree.
pub async fn layer_namespace(caller: &mut Guest<'_>) -> WasiResult<Arc<FileNamespace>> {
    let source = match &wasi_state(caller).files {
        InstanceFiles::Mounted(namespace)
        | InstanceFiles::Unmounted(FileSource { layers_only: Some(namespace), .. }) => {
            return Ok(namespace.clone());
        }
        InstanceFiles::Unmounted(source) => source.clone(),
    };
    let namespace = wait_for_data(caller, Box::pin(source.mount_layers())).await?;
    if let InstanceFiles::Unmounted(source) = &mut wasi_state(caller).files {
        source.layers_only = Some(namespace.clone());
    }
    Ok(namespace)
}

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, MODULE, |caller| {
        sync "fd_prestat_get"(fd: u32, at: u32) -> i32 => return_errno(prestat(&mut caller, fd, at));
        sync "fd_prestat_dir_name"(fd: u32, at: u32, len: u32) -> i32 =>
            return_errno(prestat_name(&mut caller, fd, at, len));
        sync "fd_fdstat_get"(fd: u32, into: u32) -> i32 => return_errno(fdstat(&mut caller, fd, into));
        sync "fd_fdstat_set_flags"(fd: u32, new: u32) -> i32 =>
            return_errno(set_flags(&mut caller, fd, new));
        sync "fd_fdstat_set_rights"(fd: u32, rights: u64, inherited: u64) -> i32 =>
            return_errno(wasi_state(&mut caller).table.get(fd).and_then(|open| open.restrict(rights, inherited)));
        sync "fd_advise"(fd: u32, _at: u64, _len: u64, advice: u32) -> i32 =>
            return_errno(advise(&mut caller, fd, advice));
        async "fd_filestat_get"(fd: u32, into: u32) -> i32 =>
            return_errno(filestat(&mut caller, fd, into).await);
        effect "fd_filestat_set_times"(fd: u32, accessed: u64, modified: u64, which: u32) -> i32 =>
            return_errno(set_times(&mut caller, fd, parse_times(accessed, modified, which)).await);
        effect "fd_filestat_set_size"(fd: u32, len: u64) -> i32 =>
            return_errno(resize(&mut caller, fd, rights::SET_SIZE, len).await);
        effect "fd_allocate"(fd: u32, at: u64, len: u64) -> i32 => {
            let end = at.checked_add(len).filter(|_| len > 0);
            let Some(end) = end else { return Ok(errno::INVAL) };
            return_errno(resize(&mut caller, fd, rights::ALLOCATE, end).await)
        };
        async "fd_readdir"(fd: u32, into: u32, len: u32, cookie: u64, used: u32) -> i32 =>
            return_errno(read_directory(&mut caller, fd, (into, len), cookie, used).await);
        async "fd_close"(fd: u32) -> i32 => return_errno(close(&mut caller, fd).await);
        async "fd_renumber"(from: u32, to: u32) -> i32 => {
            let replaced = wasi_state(&mut caller).table.renumber(from, to);
            return_errno(match replaced {
                Ok(Some(replaced)) => finish_close(&mut caller, replaced).await,
                Ok(None) => Ok(()),
                Err(error) => Err(error),
            })
        };
    });
    for name in ["fd_sync", "fd_datasync"] {
        imports!(linker, MODULE, |caller| {
            async name(fd: u32) -> i32 => {
                let open = match wasi_state(&mut caller).table.get(fd) {
                    Ok(open) => open,
                    Err(error) => return return_errno(Err(error)),
                };
                let Some(file) = open.file() else { return Ok(errno::SUCCESS) };
                let mut sent = file.report(wait_io(&mut caller, file.sync()).await);
                if file.writer.is_none() {
                    // A read-only descriptor is synced only for the sake of the file's writers.
                    sent = sent.and_then(|()| file.cached.check_writers());
                }
                return_errno(sent.map_err(Into::into))
            };
        });
    }
    imports!(linker, "faasm", |caller| {
        sync "descriptor_limit"(limit: u32) -> i32 => {
            wasi_state(&mut caller).table.set_limit(limit);
            Ok(errno::SUCCESS)
        };
        async "close_keeping_locks"(fd: u32) -> i32 => {
            let file = wasi_state(&mut caller).table.take(fd).map(|open| open.file().cloned());
            // The library only truncates through it, so it has no data of its own to flush.
            return_errno(file.map(|file| file.into_iter().for_each(|file| file.mount.close_file(file.cached))))
        };
    });
    Ok(())
}

/// Fails unless `fd` is the root, which is the only preopened directory.
fn check_preopened(caller: &mut Guest<'_>, fd: u32) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    let is_root = fd == PREOPEN_FD && matches!(open.kind, OpenFileKind::Root);
    if is_root { Ok(()) } else { Err(errno::BADF.into()) }
}

fn prestat(caller: &mut Guest<'_>, fd: u32, ptr: u32) -> WasiResult<()> {
    check_preopened(caller, fd)?;
    // The tag of a directory, and the length of its name, `/`.
    Ok(guest::write(caller, ptr, &[0, 0, 0, 0, 1, 0, 0, 0])?)
}

fn prestat_name(caller: &mut Guest<'_>, fd: u32, ptr: u32, len: u32) -> WasiResult<()> {
    check_preopened(caller, fd)?;
    if len == 0 {
        return Err(errno::NAMETOOLONG.into());
    }
    Ok(guest::write(caller, ptr, b"/")?)
}

fn set_flags(caller: &mut Guest<'_>, fd: u32, new: u32) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    open.check_right(rights::SET_FLAGS)?;
    let new = u16::try_from(new).ok().filter(|new| new & !flags::ALL == 0).ok_or(errno::INVAL)?;
    open.state.lock().flags = new;
    if let Some(socket) = open.socket() {
        socket.update_settings(|settings| settings.nonblocking = new & flags::NONBLOCK != 0);
    }
    Ok(())
}

/// Validates the advice, and then ignores it.
fn advise(caller: &mut Guest<'_>, fd: u32, advice: u32) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    match &open.kind {
        OpenFileKind::Root | OpenFileKind::Directory(_) => Err(errno::BADF.into()),
        OpenFileKind::Device(_) | OpenFileKind::Pipe(_) | OpenFileKind::Socket(_) => {
            Err(errno::SPIPE.into())
        }
        _ if advice > 5 => Err(errno::INVAL.into()),
        _ => Ok(()),
    }
}

async fn close(caller: &mut Guest<'_>, fd: u32) -> WasiResult<()> {
    let open = wasi_state(caller).table.take(fd)?;
    finish_close(caller, open).await
}

/// Flushes the file of a closed descriptor, and releases the locks that the close affects. If the
/// flush fails or the call is aborted meanwhile, it is retried when the instance terminates.
pub async fn finish_close(caller: &mut Guest<'_>, open: Arc<OpenFile>) -> WasiResult<()> {
    if matches!(open.kind, OpenFileKind::Device(DeviceFile::Stdout))
        && !wasi_state(caller).table.has_stdout()
        && let Some(endpoint) = caller.data().host.endpoint()
    {
        endpoint.close();
    }
    let file = open.file().cloned();
    let mut flushed = Ok(());
    if let Some(file) = file.as_ref().filter(|file| !file.is_clean()) {
        file.clear_report();
        wasi_state(caller).unflushed.push(file.clone());
        flushed = wait_io(caller, file.sync()).await.or_else(|error| match file.is_linked() {
            true => Err(error),
            false => Ok(()),
        });
        // An entry from an earlier close already reports whatever is discarded later.
        let unflushed = &mut wasi_state(caller).unflushed;
        let entries =
            unflushed.iter().filter(|other| Arc::ptr_eq(&other.cached, &file.cached)).count();
        if flushed.is_ok() || entries > 1 {
            unflushed.pop();
        }
    }
    let released = locks::release_on_close(caller, &open).await;
    drop(open);
    if let Some(file) = file {
        file.mount.close_file(file.cached);
    }
    flushed?;
    released
}

/// Sets the size of a file. With `rights::ALLOCATE`, the file only grows.
async fn resize(caller: &mut Guest<'_>, fd: u32, right: u64, len: u64) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    let Some(file) = open.file() else {
        let is_directory = matches!(open.kind, OpenFileKind::Root | OpenFileKind::Directory(_));
        // Linux and WASI differ in the error for truncating a directory.
        let is_bad = is_directory
            && (right == rights::ALLOCATE || !mounted_namespace(caller).await?.uses_linux_errors());
        return Err(if is_bad { errno::BADF } else { errno::INVAL }.into());
    };
    if open.check_right(right)?.rights & (rights::WRITE | right) == 0 {
        return Err(if right == rights::ALLOCATE { errno::BADF } else { errno::INVAL }.into());
    }
    if len > i64::MAX as u64 {
        return Err(errno::INVAL.into());
    }
    wasi_state(caller).locks.check()?;
    match right {
        rights::ALLOCATE => wait_io(caller, file.mount.grow_file(&file.cached, len)).await?,
        _ => wait_io(caller, file.mount.resize_file(&file.cached, len)).await?,
    }
    Ok(())
}

fn fdstat(caller: &mut Guest<'_>, fd: u32, into: u32) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    let kind = match &open.kind {
        OpenFileKind::Device(_) => TYPE_DEVICE,
        OpenFileKind::Root | OpenFileKind::Directory(_) => TYPE_DIRECTORY,
        OpenFileKind::File(_) | OpenFileKind::Synthetic(..) => TYPE_FILE,
        OpenFileKind::Pipe(_) => 0,
        OpenFileKind::Socket(socket) => kind_of_socket(socket),
    };
    let mut state = *open.state.lock();
    if open.socket().is_some_and(|socket| socket.settings().nonblocking) {
        state.flags |= flags::NONBLOCK;
    }
    let mut stat = [0; 24];
    stat[0] = kind;
    stat[2..4].copy_from_slice(&state.flags.to_le_bytes());
    stat[8..16].copy_from_slice(&state.rights.to_le_bytes());
    stat[16..24].copy_from_slice(&state.inherited.to_le_bytes());
    guest::write(caller, into, &stat)?;
    Ok(())
}

async fn filestat(caller: &mut Guest<'_>, fd: u32, into: u32) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    open.check_right(rights::FILESTAT_GET)?;
    let stat = match &open.kind {
        OpenFileKind::Device(device) => {
            Stat::synthetic(InodeRef::Synthetic(SyntheticEntry::of_device(*device)))
        }
        OpenFileKind::Pipe(_) => Stat { mode: 0o600, owner: USER_ID, ..Stat::default() },
        OpenFileKind::Socket(socket) => {
            Stat { kind: kind_of_socket(socket), mode: 0o777, owner: USER_ID, ..Stat::default() }
        }
        OpenFileKind::File(file) => {
            caller.data().note_poll();
            wait_io(caller, file.mount.refresh()).await?;
            Stat::of(file.inode, &file.mount.metadata(file.cached.inode)?)
        }
        OpenFileKind::Synthetic(inode @ InodeRef::Layer(_), _)
        | OpenFileKind::Directory(inode @ InodeRef::Layer(_)) => {
            stat_of(&*layer_namespace(caller).await?, *inode)?
        }
        OpenFileKind::Synthetic(inode, text) => {
            Stat { size: text.len() as u64, ..Stat::synthetic(*inode) }
        }
        OpenFileKind::Root => {
            let namespace = mounted_namespace(caller).await?;
            stat_of(&namespace, namespace.resolve(None, ".", true)?.existing()?)?
        }
        OpenFileKind::Directory(inode) => {
            let namespace = mounted_namespace(caller).await?;
            caller.data().note_poll();
            wait_io(caller, namespace.refresh()).await?;
            stat_of(&namespace, *inode).or_else(|_| Stat::removed_directory(&namespace, *inode))?
        }
    };
    guest::write(caller, into, &stat.to_bytes())?;
    Ok(())
}

/// WASI's `filestat`, extended with the permissions and the owner.
#[derive(Default)]
pub struct Stat {
    device: u64,
    inode: u64,
    kind: u8,
    mode: u16,
    owner: u32,
    links: u64,
    pub size: u64,
    times: [u64; 3],
}

pub fn stat_of(namespace: &FileNamespace, inode: InodeRef) -> WasiResult<Stat> {
    match inode {
        InodeRef::Synthetic(_) => Ok(Stat::synthetic(inode)),
        _ => Ok(Stat::of(inode, &namespace.metadata(inode)?)),
    }
}

impl Stat {
    fn of(inode: InodeRef, metadata: &FileMetadata) -> Self {
        let attributes = &metadata.attributes;
        Self {
            device: match inode {
                InodeRef::Layer(entry) => FIRST_LAYER_DEVICE + u64::from(entry.layer),
                InodeRef::Tmp(_) => 2,
                _ => 1,
            },
            inode: metadata.inode,
            kind: kind_of(Some(metadata.kind)),
            mode: match metadata.kind {
                FileKind::Link => 0o777,
                FileKind::Directory if inode == InodeRef::Tmp(ROOT) => 0o1777,
                FileKind::Directory | FileKind::File => (attributes.mode & 0o7777) as u16,
            },
            // The SDK's `access` denies writes to what root owns.
            owner: if inode.mounted_layer().is_some() { 0 } else { USER_ID },
            links: u64::from(attributes.links),
            size: metadata.size,
            times: [attributes.accessed, attributes.modified, attributes.changed],
        }
    }

    /// Describes a directory that was removed while it was open.
    fn removed_directory(namespace: &FileNamespace, inode: InodeRef) -> WasiResult<Self> {
        let (number, attributes) = (namespace.locate(inode)?.1, InodeAttributes::default());
        let metadata =
            FileMetadata { inode: number, kind: FileKind::Directory, size: 0, attributes };
        Ok(Self::of(inode, &metadata))
    }

    fn synthetic(inode: InodeRef) -> Self {
        let InodeRef::Synthetic(entry) = inode else {
            unreachable!("callers pass only synthetic inodes")
        };
        let (kind, mode) = match entry.kind() {
            SyntheticKind::Directory => (TYPE_DIRECTORY, 0o755),
            SyntheticKind::Device(_) => (TYPE_DEVICE, 0o666),
            SyntheticKind::File(_) => (TYPE_FILE, 0o644),
        };
        let time = if entry.is_within(SyntheticEntry::PROC) { now_ns() } else { BUILT_IN_TIME };
        let (inode, times) = (entry.inode(), [time; 3]);
        Self { device: 3, inode, kind, mode, owner: 0, links: 1, size: 0, times }
    }

    /// Encodes it in WASI's memory layout. The permissions and the owner occupy the padding after
    /// the file type, where only the SDK reads them.
    pub fn to_bytes(&self) -> [u8; 64] {
        let kind = u64::from(self.kind) | u64::from(self.mode) << 16 | u64::from(self.owner) << 32;
        let mut stat = [0; 64];
        let fields = [self.device, self.inode, kind, self.links, self.size];
        for (into, word) in stat.chunks_exact_mut(8).zip(fields.into_iter().chain(self.times)) {
            into.copy_from_slice(&word.to_le_bytes());
        }
        stat
    }
}

fn kind_of_socket(socket: &GuestSocket) -> u8 {
    match socket.protocol {
        NetworkProtocol::Udp => TYPE_DATAGRAM_SOCKET,
        NetworkProtocol::Tcp => TYPE_STREAM_SOCKET,
    }
}

fn kind_of(kind: Option<FileKind>) -> u8 {
    match kind {
        Some(FileKind::Directory) => TYPE_DIRECTORY,
        Some(FileKind::File) => TYPE_FILE,
        Some(FileKind::Link) => TYPE_SYMLINK,
        None => 0,
    }
}

/// The access and modification times to set. `None` leaves a time unchanged.
pub type NewTimes = (Option<u64>, Option<u64>);

/// Fails if the flags request both an explicit time and the current time for the same field.
pub fn parse_times(accessed: u64, modified: u64, fst_flags: u32) -> WasiResult<NewTimes> {
    let time = |time, to, to_now| match (fst_flags & to != 0, fst_flags & to_now != 0) {
        (true, true) => Err(errno::INVAL),
        (true, false) => Ok(Some(time)),
        (false, true) => Ok(Some(now_ns())),
        (false, false) => Ok(None),
    };
    if fst_flags > 15 {
        return Err(errno::INVAL.into());
    }
    Ok((time(accessed, ACCESSED, ACCESSED_NOW)?, time(modified, MODIFIED, MODIFIED_NOW)?))
}

async fn set_times(caller: &mut Guest<'_>, fd: u32, times: WasiResult<NewTimes>) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    open.check_right(rights::SET_TIMES)?;
    let (accessed, modified) = times?;
    if let Some(file) = open.file() {
        let set = file.mount.set_times(file.cached.inode, (accessed, modified));
        return Ok(wait_io(caller, set).await?);
    }
    let namespace = mounted_namespace(caller).await?;
    let inode = match &open.kind {
        OpenFileKind::Root => namespace.resolve(None, ".", true)?.existing()?,
        OpenFileKind::Directory(inode) | OpenFileKind::Synthetic(inode @ InodeRef::Layer(_), _) => {
            *inode
        }
        _ => return Ok(()),
    };
    Ok(wait_io(caller, namespace.set_times(inode, accessed, modified)).await?)
}

/// Implements `fd_readdir`: writes the entries after `cookie`. The last one is truncated if the
/// buffer is full.
async fn read_directory(
    caller: &mut Guest<'_>,
    fd: u32,
    (into, len): (u32, u32),
    cookie: u64,
    used: u32,
) -> WasiResult<()> {
    let open = wasi_state(caller).table.get(fd)?;
    let is_layer = matches!(open.kind, OpenFileKind::Directory(it) if it.mounted_layer().is_some());
    let namespace = match open.kind {
        _ if is_layer => layer_namespace(caller).await?,
        OpenFileKind::Root | OpenFileKind::Directory(_) => mounted_namespace(caller).await?,
        _ => return Err(errno::NOTDIR.into()),
    };
    open.check_right(rights::READDIR)?;
    let directory = match open.kind {
        OpenFileKind::Directory(inode) => inode,
        _ => namespace.resolve(None, ".", true)?.existing()?,
    };
    if namespace.is_partial(directory) {
        return Err(errno::ACCES.into());
    }
    if cookie == 0 && !is_layer {
        caller.data().note_poll();
        wait_io(caller, namespace.refresh()).await?;
    }
    // Only the end of the directory may leave the buffer partly filled: that is how a guest detects it.
    let (mut filled, mut cookie) = (0, cookie);
    while filled < len {
        let remaining = (len - filled) as usize;
        let (mut bytes, next) =
            encode_entries(&namespace, directory, cookie, remaining.min(READDIR_CHUNK))?;
        bytes.truncate(remaining);
        guest::write(caller, into.saturating_add(filled), &bytes)?;
        // At most `remaining`, which fits in 32 bits.
        filled += bytes.len() as u32;
        if bytes.len() < READDIR_CHUNK {
            break;
        }
        cookie = next;
        faasm_util::coop::yield_now().await;
    }
    guest::write_u32(caller, used, filled)?;
    Ok(())
}

/// Encodes whole entries after `cookie`, until there are `min_bytes` or the directory ends. Also
/// returns the cookie of the last entry.
fn encode_entries(
    namespace: &FileNamespace,
    directory: InodeRef,
    cookie: u64,
    min_bytes: usize,
) -> WasiResult<(Vec<u8>, u64)> {
    let mut last = cookie;
    let mut bytes = Vec::new();
    let mut add = |next: u64, name: &str, number: u64, kind: Option<FileKind>| {
        let mut header = [0; DIRENT_SIZE];
        header[..8].copy_from_slice(&next.to_le_bytes());
        header[8..16].copy_from_slice(&number.to_le_bytes());
        let len = u32::try_from(name.len()).unwrap_or(u32::MAX);
        header[16..20].copy_from_slice(&len.to_le_bytes());
        header[20] = kind_of(kind);
        bytes.extend_from_slice(&header);
        bytes.extend_from_slice(name.as_bytes());
        last = next;
        bytes.len() < min_bytes
    };
    let dots = [(1, "."), (2, "..")].into_iter().filter(|(next, _)| *next > cookie);
    let mut wants_more = true;
    for (next, name) in dots {
        let number =
            namespace.resolve(Some(directory), name, true).and_then(|found| found.existing());
        let number = stat_of(namespace, number.unwrap_or(directory))?.inode;
        wants_more = wants_more && add(next, name, number, Some(FileKind::Directory));
    }
    if wants_more {
        // A cookie is a position in the directory, offset by the two dot entries. It stays valid
        // when other entries are added or removed.
        namespace.list(directory, cookie.saturating_sub(2), |position, name, number, kind| {
            add(position + 2, name, number, kind)
        })?;
    }
    Ok((bytes, last))
}
