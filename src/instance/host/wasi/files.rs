//! WASI operations on descriptors, other than reading, writing and seeking.

use std::sync::Arc;

use futures_util::poll;
use wasmtime::{Caller, Linker};

use super::descriptors::{FIRST, OpenDescriptor, OpenFile, flags, rights};
use super::errors::{WasiResult, answer, errno};
use super::{MODULE, locks, of};
use crate::clock::now_ns;
use crate::files::change::EntryFacts;
use crate::files::{FileAbout, FileKind};
use crate::instance::InstanceState;
use crate::instance::files::made::MadeKind;
use crate::instance::files::{FileSpace, InstanceFiles, Place};
use crate::instance::host::{guest, imports, waits};
use crate::instance::network::rules::NetworkProtocol;
use crate::instance::network::socket::GuestSocket;

/// The bytes of directory entries collected at a time, which bounds host memory and the time
/// between yields.
const LISTING_PIECE: usize = 64 << 10;
/// The size of a `dirent`, excluding the name.
const DIRENT: usize = 24;
/// WASI's `filetype` values.
const DEVICE: u8 = 2;
const FOLDER: u8 = 3;
const FILE: u8 = 4;
const DATAGRAMS: u8 = 5;
const STREAM: u8 = 6;
const LINK: u8 = 7;
/// WASI's `fstflags` bits.
const ACCESSED: u32 = 1;
const ACCESSED_NOW: u32 = 2;
const MODIFIED: u32 = 4;
const MODIFIED_NOW: u32 = 8;

/// Awaits a file operation, releasing the run permit if it blocks. A guest thread keeps the call's
/// resources, so that the operation and its update of the file offset are atomic for other threads.
pub async fn wait<T>(caller: &mut Caller<'_, InstanceState>, wait: impl Future<Output = T>) -> T {
    let mut wait = std::pin::pin!(wait);
    match poll!(wait.as_mut()) {
        std::task::Poll::Ready(done) => done,
        std::task::Poll::Pending if caller.data().thread.is_some() => wait.await,
        std::task::Poll::Pending => waits::away(caller, wait).await,
    }
}

/// Returns the caller's file namespace, mounting it on first use.
pub async fn space(caller: &mut Caller<'_, InstanceState>) -> WasiResult<Arc<FileSpace>> {
    let source = match &of(caller).files {
        InstanceFiles::Ready(space) => return Ok(space.clone()),
        InstanceFiles::Unused(source) => source.clone(),
    };
    let space = wait(caller, source.mount()).await?;
    of(caller).files = InstanceFiles::Ready(space.clone());
    Ok(space)
}

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, MODULE, |caller| {
        sync "fd_prestat_get"(fd: u32, at: u32) -> i32 => answer(prestat(&mut caller, fd, at));
        sync "fd_prestat_dir_name"(fd: u32, at: u32, len: u32) -> i32 =>
            answer(prestat_name(&mut caller, fd, at, len));
        sync "fd_fdstat_get"(fd: u32, into: u32) -> i32 => answer(fdstat(&mut caller, fd, into));
        sync "fd_fdstat_set_flags"(fd: u32, new: u32) -> i32 =>
            answer(set_flags(&mut caller, fd, new));
        sync "fd_fdstat_set_rights"(fd: u32, rights: u64, inherited: u64) -> i32 =>
            answer(of(&mut caller).table.get(fd).and_then(|open| open.restrict(rights, inherited)));
        sync "fd_advise"(fd: u32, _at: u64, _len: u64, advice: u32) -> i32 =>
            answer(advise(&mut caller, fd, advice));
        async "fd_filestat_get"(fd: u32, into: u32) -> i32 =>
            answer(filestat(&mut caller, fd, into).await);
        async "fd_filestat_set_times"(fd: u32, accessed: u64, modified: u64, which: u32) -> i32 =>
            answer(set_times(&mut caller, fd, times(accessed, modified, which)).await);
        async "fd_filestat_set_size"(fd: u32, len: u64) -> i32 =>
            answer(resize(&mut caller, fd, rights::SIZE, len).await);
        async "fd_allocate"(fd: u32, at: u64, len: u64) -> i32 => {
            let end = at.checked_add(len).filter(|_| len > 0);
            let Some(end) = end else { return Ok(errno::INVAL) };
            answer(resize(&mut caller, fd, rights::ALLOCATE, end).await)
        };
        async "fd_readdir"(fd: u32, into: u32, len: u32, cookie: u64, used: u32) -> i32 =>
            answer(list(&mut caller, fd, (into, len), cookie, used).await);
        async "fd_close"(fd: u32) -> i32 => answer(close(&mut caller, fd).await);
        async "fd_renumber"(from: u32, to: u32) -> i32 => {
            let replaced = of(&mut caller).table.renumber(from, to);
            answer(match replaced {
                Ok(Some(replaced)) => closed(&mut caller, replaced).await,
                Ok(None) => Ok(()),
                Err(error) => Err(error),
            })
        };
    });
    for name in ["fd_sync", "fd_datasync"] {
        imports!(linker, MODULE, |caller| {
            async name(fd: u32) -> i32 => {
                let open = match of(&mut caller).table.get(fd) {
                    Ok(open) => open,
                    Err(error) => return answer(Err(error)),
                };
                let Some(file) = open.file() else { return Ok(errno::SUCCESS) };
                let sent = wait(&mut caller, file.sync()).await;
                answer(sent.map_err(Into::into))
            };
        });
    }
    imports!(linker, "faasm", |caller| {
        async "close_keeping_locks"(fd: u32) -> i32 => {
            let file = of(&mut caller).table.take(fd).map(|open| open.file().cloned());
            // The library only truncates through it, so it has no data of its own to flush.
            answer(file.map(|file| file.into_iter().for_each(|file| file.mount.let_go(file.copy))))
        };
    });
    Ok(())
}

/// Fails unless `fd` is the root, which is the only preopened directory.
fn check_preopened(caller: &mut Caller<'_, InstanceState>, fd: u32) -> WasiResult<()> {
    let is_root = fd == FIRST
        && of(caller).table.get(fd).is_ok_and(|open| matches!(open.what, OpenDescriptor::Root));
    if is_root { Ok(()) } else { Err(errno::BADF.into()) }
}

fn prestat(caller: &mut Caller<'_, InstanceState>, fd: u32, at: u32) -> WasiResult<()> {
    check_preopened(caller, fd)?;
    // The tag of a directory, and the length of its name, `/`.
    Ok(guest::write(caller, at, &[0, 0, 0, 0, 1, 0, 0, 0])?)
}

fn prestat_name(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    at: u32,
    len: u32,
) -> WasiResult<()> {
    check_preopened(caller, fd)?;
    if len == 0 {
        return Err(errno::NAMETOOLONG.into());
    }
    Ok(guest::write(caller, at, b"/")?)
}

fn set_flags(caller: &mut Caller<'_, InstanceState>, fd: u32, new: u32) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    open.may(rights::SET_FLAGS)?;
    let new = u16::try_from(new).ok().filter(|new| new & !flags::ALL == 0).ok_or(errno::INVAL)?;
    open.state.lock().flags = new;
    if let Some(socket) = open.socket() {
        socket.set(|settings| settings.nonblocking = new & flags::NONBLOCK != 0);
    }
    Ok(())
}

/// Validates the advice, and then ignores it.
fn advise(caller: &mut Caller<'_, InstanceState>, fd: u32, advice: u32) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    match &open.what {
        OpenDescriptor::Root | OpenDescriptor::Folder(_) => Err(errno::BADF.into()),
        OpenDescriptor::Device(_) | OpenDescriptor::Pipe(_) | OpenDescriptor::Socket(_) => {
            Err(errno::SPIPE.into())
        }
        _ if advice > 5 => Err(errno::INVAL.into()),
        _ => Ok(()),
    }
}

async fn close(caller: &mut Caller<'_, InstanceState>, fd: u32) -> WasiResult<()> {
    let open = of(caller).table.take(fd)?;
    closed(caller, open).await
}

/// Flushes the file of a closed descriptor, and releases the locks that the close affects. If the
/// flush fails or the call is aborted meanwhile, it is retried when the instance terminates.
pub async fn closed(caller: &mut Caller<'_, InstanceState>, open: Arc<OpenFile>) -> WasiResult<()> {
    let file = open.file().cloned();
    let mut flushed = Ok(());
    if let Some(file) = file.as_ref().filter(|file| !file.is_clean()) {
        of(caller).unsent.push(file.clone());
        flushed = wait(caller, file.sync()).await.or_else(|error| match file.is_linked() {
            true => Err(error),
            false => Ok(()),
        });
        // An entry from an earlier close already reports whatever is discarded later.
        let unsent = &mut of(caller).unsent;
        let entries = unsent.iter().filter(|other| Arc::ptr_eq(&other.copy, &file.copy)).count();
        if flushed.is_ok() || entries > 1 {
            unsent.pop();
        }
    }
    let released = locks::closed(caller, &open).await;
    drop(open);
    if let Some(file) = file {
        file.mount.let_go(file.copy);
    }
    flushed?;
    released
}

/// Sets the size of a file. With `rights::ALLOCATE`, the file only grows.
async fn resize(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    right: u64,
    len: u64,
) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    let Some(file) = open.file() else {
        let is_folder = matches!(open.what, OpenDescriptor::Root | OpenDescriptor::Folder(_));
        // Linux and WASI differ in the error for truncating a directory.
        let is_bad = is_folder && (right == rights::ALLOCATE || !space(caller).await?.is_linux());
        return Err(if is_bad { errno::BADF } else { errno::INVAL }.into());
    };
    if open.may(right)?.rights & (rights::WRITE | right) == 0 {
        return Err(if right == rights::ALLOCATE { errno::BADF } else { errno::INVAL }.into());
    }
    if len > i64::MAX as u64 {
        return Err(errno::INVAL.into());
    }
    of(caller).locks.check()?;
    match right {
        rights::ALLOCATE => wait(caller, file.mount.grow_file(&file.copy, len)).await?,
        _ => wait(caller, file.mount.resize_file(&file.copy, len)).await?,
    }
    Ok(())
}

fn fdstat(caller: &mut Caller<'_, InstanceState>, fd: u32, into: u32) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    let kind = match &open.what {
        OpenDescriptor::Device(_) => DEVICE,
        OpenDescriptor::Root | OpenDescriptor::Folder(_) => FOLDER,
        OpenDescriptor::File(_) | OpenDescriptor::Text(..) => FILE,
        OpenDescriptor::Pipe(_) => 0,
        OpenDescriptor::Socket(socket) => kind_of_socket(socket),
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

async fn filestat(caller: &mut Caller<'_, InstanceState>, fd: u32, into: u32) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    open.may(rights::ABOUT)?;
    let stat = match &open.what {
        OpenDescriptor::Device(_) => Stat { kind: DEVICE, ..Stat::default() },
        OpenDescriptor::Pipe(_) => Stat::default(),
        OpenDescriptor::Socket(socket) => Stat { kind: kind_of_socket(socket), ..Stat::default() },
        OpenDescriptor::File(file) => {
            wait(caller, file.mount.refresh()).await?;
            Stat::of(file.place, &file.mount.about(file.copy.number)?)
        }
        OpenDescriptor::Text(place, text) => Stat { size: text.len() as u64, ..Stat::made(*place) },
        OpenDescriptor::Root => {
            let space = space(caller).await?;
            stat_of(&space, space.find(None, ".", true)?.there()?)?
        }
        OpenDescriptor::Folder(place) => {
            let space = space(caller).await?;
            wait(caller, space.refresh()).await?;
            stat_of(&space, *place).or_else(|_| Stat::removed_directory(&space, *place))?
        }
    };
    guest::write(caller, into, &stat.bytes())?;
    Ok(())
}

/// WASI's `filestat`.
#[derive(Default)]
pub struct Stat {
    device: u64,
    number: u64,
    kind: u8,
    links: u64,
    size: u64,
    times: [u64; 3],
}

pub fn stat_of(space: &FileSpace, place: Place) -> WasiResult<Stat> {
    match place {
        Place::Made(_) => Ok(Stat::made(place)),
        _ => Ok(Stat::of(place, &space.about(place)?)),
    }
}

impl Stat {
    fn of(place: Place, about: &FileAbout) -> Self {
        Self {
            device: if let Place::Scratch(_) = place { 2 } else { 1 },
            number: about.number,
            kind: kind_of(Some(about.kind)),
            links: u64::from(about.facts.links),
            size: about.size,
            times: [about.facts.accessed, about.facts.modified, about.facts.changed],
        }
    }

    /// Describes a directory that was removed while it was open.
    fn removed_directory(space: &FileSpace, place: Place) -> WasiResult<Self> {
        let (number, facts) = (space.tree(place)?.1, EntryFacts::default());
        Ok(Self::of(place, &FileAbout { number, kind: FileKind::Folder, size: 0, facts }))
    }

    fn made(place: Place) -> Self {
        let Place::Made(entry) = place else { unreachable!("callers pass only synthetic inodes") };
        let kind = match entry.kind() {
            MadeKind::Folder => FOLDER,
            MadeKind::Device(_) => DEVICE,
            MadeKind::Text(_) => FILE,
        };
        let times = [now_ns(); 3];
        Self { device: 3, number: entry.number(), kind, links: 1, size: 0, times }
    }

    /// Encodes it in WASI's memory layout.
    pub fn bytes(&self) -> [u8; 64] {
        let mut stat = [0; 64];
        let [accessed, modified, changed] = self.times;
        let words = [
            self.device,
            self.number,
            u64::from(self.kind),
            self.links,
            self.size,
            accessed,
            modified,
            changed,
        ];
        for (into, word) in stat.chunks_exact_mut(8).zip(words) {
            into.copy_from_slice(&word.to_le_bytes());
        }
        stat
    }
}

fn kind_of_socket(socket: &GuestSocket) -> u8 {
    match socket.protocol {
        NetworkProtocol::Udp => DATAGRAMS,
        NetworkProtocol::Tcp => STREAM,
    }
}

fn kind_of(kind: Option<FileKind>) -> u8 {
    match kind {
        Some(FileKind::Folder) => FOLDER,
        Some(FileKind::File) => FILE,
        Some(FileKind::Link) => LINK,
        None => 0,
    }
}

/// The access and modification times to set. `None` leaves a time unchanged.
pub type NewTimes = (Option<u64>, Option<u64>);

/// Fails if the flags request both an explicit time and the current time for the same field.
pub fn times(accessed: u64, modified: u64, which: u32) -> WasiResult<NewTimes> {
    let time = |time, to, to_now| match (which & to != 0, which & to_now != 0) {
        (true, true) => Err(errno::INVAL),
        (true, false) => Ok(Some(time)),
        (false, true) => Ok(Some(now_ns())),
        (false, false) => Ok(None),
    };
    if which > 15 {
        return Err(errno::INVAL.into());
    }
    Ok((time(accessed, ACCESSED, ACCESSED_NOW)?, time(modified, MODIFIED, MODIFIED_NOW)?))
}

async fn set_times(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    times: WasiResult<NewTimes>,
) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    open.may(rights::TIMES)?;
    let (accessed, modified) = times?;
    if let Some(file) = open.file() {
        let set = file.mount.set_times(file.copy.number, (accessed, modified));
        return Ok(wait(caller, set).await?);
    }
    let space = space(caller).await?;
    let place = match &open.what {
        OpenDescriptor::Root => space.find(None, ".", true)?.there()?,
        OpenDescriptor::Folder(place) => *place,
        _ => return Ok(()),
    };
    Ok(wait(caller, space.set_times(place, accessed, modified)).await?)
}

/// Implements `fd_readdir`: writes the entries after `cookie`. The last one is truncated if the
/// buffer is full.
async fn list(
    caller: &mut Caller<'_, InstanceState>,
    fd: u32,
    (into, len): (u32, u32),
    cookie: u64,
    used: u32,
) -> WasiResult<()> {
    let open = of(caller).table.get(fd)?;
    let space = match open.what {
        OpenDescriptor::Root | OpenDescriptor::Folder(_) => space(caller).await?,
        _ => return Err(errno::NOTDIR.into()),
    };
    open.may(rights::LIST)?;
    let folder = match open.what {
        OpenDescriptor::Folder(place) => place,
        _ => space.find(None, ".", true)?.there()?,
    };
    if space.is_partial(folder) {
        return Err(errno::ACCES.into());
    }
    if cookie == 0 {
        wait(caller, space.refresh()).await?;
    }
    // Only the end of the directory may leave the buffer partly filled: that is how a guest detects it.
    let (mut filled, mut cookie) = (0, cookie);
    while filled < len {
        let room = (len - filled) as usize;
        let (mut bytes, next) = entries(&space, folder, cookie, room.min(LISTING_PIECE))?;
        bytes.truncate(room);
        guest::write(caller, into.saturating_add(filled), &bytes)?;
        // At most `remaining`, which fits in 32 bits.
        filled += bytes.len() as u32;
        if bytes.len() < LISTING_PIECE {
            break;
        }
        cookie = next;
        crate::coop::yield_now().await;
    }
    guest::write_u32(caller, used, filled)?;
    Ok(())
}

/// Encodes whole entries after `cookie`, until there are `min_bytes` or the directory ends. Also
/// returns the cookie of the last entry.
fn entries(
    space: &FileSpace,
    folder: Place,
    cookie: u64,
    wanted: usize,
) -> WasiResult<(Vec<u8>, u64)> {
    let mut last = cookie;
    let mut bytes = Vec::new();
    let mut add = |next: u64, name: &str, number: u64, kind: Option<FileKind>| {
        let mut head = [0; DIRENT];
        head[..8].copy_from_slice(&next.to_le_bytes());
        head[8..16].copy_from_slice(&number.to_le_bytes());
        let len = u32::try_from(name.len()).unwrap_or(u32::MAX);
        head[16..20].copy_from_slice(&len.to_le_bytes());
        head[20] = kind_of(kind);
        bytes.extend_from_slice(&head);
        bytes.extend_from_slice(name.as_bytes());
        last = next;
        bytes.len() < wanted
    };
    let dots = [(1, "."), (2, "..")].into_iter().filter(|(next, _)| *next > cookie);
    let mut goes_on = true;
    for (next, name) in dots {
        let number = space.find(Some(folder), name, true).and_then(|found| found.there());
        let number = stat_of(space, number.unwrap_or(folder))?.number;
        goes_on = goes_on && add(next, name, number, Some(FileKind::Folder));
    }
    if goes_on {
        // A cookie is a position in the directory, offset by the two dot entries. It stays valid
        // when other entries are added or removed.
        space.list(folder, cookie.saturating_sub(2), |place, name, number, kind| {
            add(place + 2, name, number, kind)
        })?;
    }
    Ok((bytes, last))
}
