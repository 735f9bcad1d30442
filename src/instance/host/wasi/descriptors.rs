//! The descriptor table of an instance.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rkyv::{Archive, Deserialize, Serialize};

use super::errors::{WasiResult, errno};
use super::pipes::PipeEnd;
use crate::files::synthetic::DeviceFile;
use crate::files::{InodeRef, RegularFile};
use crate::network::socket::GuestSocket;

/// The descriptor of the only preopened directory, the root.
pub const PREOPEN_FD: u32 = 3;
const MAX_DESCRIPTORS: usize = 1024;

/// WASI's `rights` bits.
pub mod rights {
    pub const READ: u64 = 1 << 1;
    pub const SEEK: u64 = 1 << 2;
    pub const TELL: u64 = 1 << 5;
    pub const SET_FLAGS: u64 = 1 << 3;
    pub const WRITE: u64 = 1 << 6;
    pub const ALLOCATE: u64 = 1 << 8;
    pub const CREATE_DIRECTORY: u64 = 1 << 9;
    pub const CREATE_FILE: u64 = 1 << 10;
    pub const LINK_SOURCE: u64 = 1 << 11;
    pub const LINK_TARGET: u64 = 1 << 12;
    pub const OPEN: u64 = 1 << 13;
    pub const READDIR: u64 = 1 << 14;
    pub const READ_LINK: u64 = 1 << 15;
    pub const RENAME_SOURCE: u64 = 1 << 16;
    pub const RENAME_TARGET: u64 = 1 << 17;
    pub const PATH_FILESTAT_GET: u64 = 1 << 18;
    pub const PATH_SET_SIZE: u64 = 1 << 19;
    pub const PATH_SET_TIMES: u64 = 1 << 20;
    pub const FILESTAT_GET: u64 = 1 << 21;
    pub const SET_SIZE: u64 = 1 << 22;
    pub const SET_TIMES: u64 = 1 << 23;
    pub const SYMLINK: u64 = 1 << 24;
    pub const REMOVE_DIRECTORY: u64 = 1 << 25;
    pub const UNLINK_FILE: u64 = 1 << 26;
    pub const POLL: u64 = 1 << 27;
    pub const ALL: u64 = (1 << 30) - 1;
    pub const FOR_FILES: u64 = 0b1_1111_1111 | FILESTAT_GET | SET_SIZE | SET_TIMES | POLL;
    pub const FOR_DIRECTORIES: u64 = (((1 << 28) - (1 << 9)) & !SET_SIZE) | SET_FLAGS | 1 << 4;
    /// With any more rights, libc would treat a stream as a regular file.
    pub const FOR_STREAMS: u64 = SET_FLAGS | FILESTAT_GET | POLL;
}

/// WASI's `fdflags` bits.
pub mod flags {
    pub const APPEND: u16 = 1;
    /// `DSYNC`, `RSYNC` and `SYNC`. With any of them, a write is durable before it returns.
    pub const ANY_SYNC: u16 = 1 << 1 | 1 << 3 | 1 << 4;
    pub const NONBLOCK: u16 = 1 << 2;
    pub const ALL: u16 = (1 << 5) - 1;
}

/// What an open file refers to. For each kind, `streams` implements reading and writing, `files`
/// implements `stat`, and `poll` decides readiness.
pub enum OpenFileKind {
    /// A device or a standard stream.
    Device(DeviceFile),
    /// The preopened directory.
    Root,
    Directory(InodeRef),
    File(RegularFile),
    /// A synthetic file, with the contents generated when it was opened.
    Synthetic(InodeRef, Bytes),
    Pipe(PipeEnd),
    Socket(Arc<GuestSocket>),
}

/// The mutable state of an open file.
#[derive(Archive, Serialize, Deserialize, Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpenState {
    pub offset: u64,
    pub flags: u16,
    pub rights: u64,
    /// The rights available to files that are opened through this directory.
    pub inherited: u64,
    /// The bits that were explicitly removed from `rights` and from `inherited`.
    pub dropped_rights: (u64, u64),
}

/// An open file description, as in POSIX. Duplicated descriptors share one.
pub struct OpenFile {
    pub kind: OpenFileKind,
    pub state: Mutex<OpenState>,
    /// See [`Self::stale`].
    pub is_stale: bool,
}

impl OpenFile {
    /// Grants the rights that apply to `kind`. Only files, pipes and non-stream devices use the
    /// requested `rights`.
    pub fn new(kind: OpenFileKind, rights: u64, flags: u16) -> Arc<Self> {
        let (rights, inherited) = match &kind {
            OpenFileKind::Root | OpenFileKind::Directory(_) => {
                (rights::FOR_DIRECTORIES, rights::ALL)
            }
            OpenFileKind::Device(DeviceFile::Stdin) => (rights::FOR_STREAMS | rights::READ, 0),
            OpenFileKind::Device(DeviceFile::Stdout | DeviceFile::Stderr) => {
                (rights::FOR_STREAMS | rights::WRITE, 0)
            }
            OpenFileKind::Pipe(_) => (rights::FOR_STREAMS | rights, 0),
            OpenFileKind::Socket(_) => (rights::FOR_STREAMS | rights::READ | rights::WRITE, 0),
            _ => (rights & rights::FOR_FILES, 0),
        };
        let state = OpenState { offset: 0, flags, rights, inherited, dropped_rights: (0, 0) };
        Arc::new(Self { kind, state: Mutex::new(state), is_stale: false })
    }

    /// Continues an open file of an earlier activation of an actor.
    pub fn restored(kind: OpenFileKind, state: OpenState) -> Arc<Self> {
        Arc::new(Self { kind, state: Mutex::new(state), is_stale: false })
    }

    /// Stands for such a file that cannot be opened again. It keeps the descriptor
    /// from being reused, and can only be closed or replaced.
    pub fn stale() -> Arc<Self> {
        let kind = OpenFileKind::Device(DeviceFile::Null);
        Arc::new(Self { kind, state: Mutex::default(), is_stale: true })
    }

    /// Whether every instance starts with such a file at `fd`.
    pub fn is_initial(&self, fd: u32) -> bool {
        matches!(
            (fd, &self.kind),
            (0, OpenFileKind::Device(DeviceFile::Stdin))
                | (1, OpenFileKind::Device(DeviceFile::Stdout))
                | (2, OpenFileKind::Device(DeviceFile::Stderr))
                | (PREOPEN_FD, OpenFileKind::Root)
        )
    }

    /// Returns the current state. Fails with `ENOTCAPABLE` if the right was dropped, and with
    /// `EBADF` if the file was not opened for the reading or writing that is requested.
    pub fn check_right(&self, right: u64) -> WasiResult<OpenState> {
        let state = *self.state.lock();
        if state.dropped_rights.0 & right != 0 {
            return Err(errno::NOTCAPABLE.into());
        }
        let access_mode = right & (rights::READ | rights::WRITE);
        if state.rights & access_mode != access_mode {
            return Err(errno::BADF.into());
        }
        Ok(state)
    }

    /// Reduces the rights to the given ones. Fails if that would add any.
    pub fn restrict(&self, rights: u64, inherited: u64) -> WasiResult<()> {
        let mut state = self.state.lock();
        if rights & !state.rights != 0 || inherited & !state.inherited != 0 {
            return Err(errno::NOTCAPABLE.into());
        }
        state.dropped_rights.0 |= state.rights & !rights;
        state.dropped_rights.1 |= state.inherited & !inherited;
        (state.rights, state.inherited) = (rights, inherited);
        Ok(())
    }

    pub fn file(&self) -> Option<&RegularFile> {
        match &self.kind {
            OpenFileKind::File(file) => Some(file),
            _ => None,
        }
    }

    pub fn socket(&self) -> Option<&Arc<GuestSocket>> {
        match &self.kind {
            OpenFileKind::Socket(socket) => Some(socket),
            _ => None,
        }
    }
}

#[derive(Default)]
pub struct DescriptorTable {
    /// Empty until first use, which opens the standard streams and the preopened directory.
    pub(super) open: Vec<Option<Arc<OpenFile>>>,
    /// The program's `RLIMIT_NOFILE`, if it has set one.
    pub(super) limit: Option<u32>,
}

impl DescriptorTable {
    /// Limits the numbers of new descriptors. Those that are already open stay open.
    pub fn set_limit(&mut self, limit: u32) {
        self.limit = Some(limit);
    }

    fn limit(&self) -> usize {
        self.limit.map_or(MAX_DESCRIPTORS, |limit| MAX_DESCRIPTORS.min(limit as usize))
    }

    fn entries(&mut self) -> &mut Vec<Option<Arc<OpenFile>>> {
        if self.open.is_empty() {
            let devices = [DeviceFile::Stdin, DeviceFile::Stdout, DeviceFile::Stderr];
            let first = devices.map(OpenFileKind::Device).into_iter().chain([OpenFileKind::Root]);
            self.open.extend(first.map(|kind| Some(OpenFile::new(kind, 0, 0))));
        }
        &mut self.open
    }

    pub fn get(&mut self, fd: u32) -> WasiResult<Arc<OpenFile>> {
        let open = self.entries().get(fd as usize).cloned().flatten();
        open.filter(|open| !open.is_stale).ok_or_else(|| errno::BADF.into())
    }

    /// Assigns the lowest free descriptor that is at least `min_fd`.
    pub fn add(&mut self, file: Arc<OpenFile>, min_fd: usize) -> WasiResult<u32> {
        let free = self.entries().iter().skip(min_fd).position(Option::is_none);
        let index = free.map_or(self.open.len().max(min_fd), |free| min_fd + free);
        if index >= self.limit() {
            return Err(errno::MFILE.into());
        }
        self.put(file, index);
        u32::try_from(index).map_err(|_| errno::MFILE.into())
    }

    fn put(&mut self, file: Arc<OpenFile>, index: usize) -> Option<Arc<OpenFile>> {
        let open = self.entries();
        if index >= open.len() {
            open.resize_with(index + 1, || None);
        }
        open.get_mut(index).and_then(|entry| entry.replace(file))
    }

    /// Frees a descriptor and returns its open file.
    pub fn take(&mut self, fd: u32) -> WasiResult<Arc<OpenFile>> {
        self.entries().get_mut(fd as usize).and_then(Option::take).ok_or_else(|| errno::BADF.into())
    }

    /// Assigns a specific descriptor, and returns the open file that it referred to before.
    pub fn replace(&mut self, file: Arc<OpenFile>, fd: u32) -> WasiResult<Option<Arc<OpenFile>>> {
        if fd as usize >= self.limit() {
            return Err(errno::BADF.into());
        }
        Ok(self.put(file, fd as usize))
    }

    /// Moves an open file to descriptor `to`, and returns the one that it replaces. `to` must be
    /// open or stale, unless it is the descriptor of a standard stream.
    pub fn renumber(&mut self, from: u32, to: u32) -> WasiResult<Option<Arc<OpenFile>>> {
        self.get(from)?;
        if to >= PREOPEN_FD && self.entries().get(to as usize).is_none_or(Option::is_none) {
            return Err(errno::BADF.into());
        }
        if from == to {
            return Ok(None);
        }
        let file = self.take(from)?;
        Ok(self.put(file, to as usize))
    }

    /// The open descriptors. A table that was never used has none.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &OpenFile)> {
        (0..).zip(&self.open).filter_map(|(fd, open)| Some((fd, open.as_deref()?)))
    }

    /// Whether any descriptor refers to this open file.
    pub fn contains(&self, open: *const OpenFile) -> bool {
        self.open.iter().flatten().any(|other| Arc::as_ptr(other) == open)
    }

    /// Whether any descriptor refers to stdout.
    pub fn has_stdout(&self) -> bool {
        let mut open = self.open.iter().flatten();
        open.any(|open| matches!(open.kind, OpenFileKind::Device(DeviceFile::Stdout)))
    }

    /// Returns the regular file of each descriptor that has one.
    pub fn files(&self) -> impl Iterator<Item = RegularFile> + '_ {
        self.open.iter().flatten().filter_map(|open| open.file().cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errno_of<T>(result: WasiResult<T>) -> i32 {
        match result {
            Err(super::super::WasiFailure::Errno(errno)) => errno,
            _ => 0,
        }
    }

    fn null() -> Arc<OpenFile> {
        OpenFile::new(OpenFileKind::Device(DeviceFile::Null), rights::READ | rights::SEEK, 0)
    }

    #[test]
    fn the_lowest_free_descriptor_is_used_even_if_it_is_a_standard_stream() {
        let mut table = DescriptorTable::default();
        assert_eq!(table.add(null(), 0).unwrap(), 4);
        table.take(1).unwrap();
        assert_eq!(errno_of(table.take(1)), errno::BADF);
        assert_eq!((table.add(null(), 0).unwrap(), table.add(null(), 0).unwrap()), (1, 5));
        assert_eq!((table.add(null(), 20).unwrap(), table.add(null(), 0).unwrap()), (20, 6));
        table.take(2).unwrap();
        table.renumber(6, 2).unwrap();
        assert!(table.get(2).is_ok() && table.get(6).is_err());
        assert_eq!(errno_of(table.renumber(2, 6)), errno::BADF);
        assert_eq!(errno_of(table.add(null(), 5_000)), errno::MFILE);
        table.renumber(2, 2).unwrap();
        table.get(2).unwrap();
    }

    #[test]
    fn rights_can_only_be_dropped() {
        let file = null();
        assert_eq!(
            errno_of(file.check_right(rights::WRITE)),
            errno::BADF,
            "the file was not opened for writing"
        );
        assert_eq!(errno_of(file.restrict(rights::WRITE, 0)), errno::NOTCAPABLE);
        file.restrict(rights::SEEK, 0).unwrap();
        assert_eq!(errno_of(file.check_right(rights::READ)), errno::NOTCAPABLE);
        assert_eq!(errno_of(file.restrict(rights::READ | rights::SEEK, 0)), errno::NOTCAPABLE);
        file.check_right(rights::SEEK).unwrap();
    }
}
