//! The descriptor table of an instance.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::copies::PipeEnd;
use super::errors::{WasiResult, errno};
use crate::instance::files::made::DeviceFile;
use crate::instance::files::{Place, SpaceFile};
use crate::instance::network::socket::GuestSocket;

/// The descriptor of the only preopened directory, the root.
pub const FIRST: u32 = 3;
const MAX_OPEN: usize = 1024;

/// WASI's `rights` bits.
pub mod rights {
    pub const READ: u64 = 1 << 1;
    pub const SEEK: u64 = 1 << 2;
    pub const TELL: u64 = 1 << 5;
    pub const SET_FLAGS: u64 = 1 << 3;
    pub const WRITE: u64 = 1 << 6;
    pub const ALLOCATE: u64 = 1 << 8;
    pub const MAKE_FOLDER: u64 = 1 << 9;
    pub const MAKE_FILE: u64 = 1 << 10;
    pub const LINK_FROM: u64 = 1 << 11;
    pub const LINK_TO: u64 = 1 << 12;
    pub const OPEN: u64 = 1 << 13;
    pub const LIST: u64 = 1 << 14;
    pub const READ_LINK: u64 = 1 << 15;
    pub const RENAME_FROM: u64 = 1 << 16;
    pub const RENAME_TO: u64 = 1 << 17;
    pub const PATH_ABOUT: u64 = 1 << 18;
    pub const PATH_SIZE: u64 = 1 << 19;
    pub const PATH_TIMES: u64 = 1 << 20;
    pub const ABOUT: u64 = 1 << 21;
    pub const SIZE: u64 = 1 << 22;
    pub const TIMES: u64 = 1 << 23;
    pub const SYMLINK: u64 = 1 << 24;
    pub const REMOVE_FOLDER: u64 = 1 << 25;
    pub const REMOVE_FILE: u64 = 1 << 26;
    pub const POLL: u64 = 1 << 27;
    pub const ALL: u64 = (1 << 30) - 1;
    pub const OF_FILES: u64 = 0b1_1111_1111 | ABOUT | SIZE | TIMES | POLL;
    pub const OF_FOLDERS: u64 = (((1 << 28) - (1 << 9)) & !SIZE) | SET_FLAGS | 1 << 4;
    /// With any more rights, libc would treat a stream as a regular file.
    pub const OF_STREAMS: u64 = SET_FLAGS | ABOUT | POLL;
}

/// WASI's `fdflags` bits.
pub mod flags {
    pub const APPEND: u16 = 1;
    /// `DSYNC`, `RSYNC` and `SYNC`. With any of them, a write is durable before it returns.
    pub const KEPT: u16 = 1 << 1 | 1 << 3 | 1 << 4;
    pub const NONBLOCK: u16 = 1 << 2;
    pub const ALL: u16 = (1 << 5) - 1;
}

/// What an open file refers to. For each kind, `streams` implements reading and writing, `files`
/// implements `stat`, and `poll` decides readiness.
pub enum OpenDescriptor {
    /// A device or a standard stream.
    Device(DeviceFile),
    /// The preopened directory.
    Root,
    Folder(Place),
    File(SpaceFile),
    /// A synthetic file, with the contents generated when it was opened.
    Text(Place, Bytes),
    Pipe(PipeEnd),
    Socket(Arc<GuestSocket>),
}

/// The mutable state of an open file.
#[derive(Debug, Clone, Copy)]
pub struct OpenState {
    pub at: u64,
    pub flags: u16,
    pub rights: u64,
    /// The rights available to files that are opened through this directory.
    pub inherited: u64,
    /// The bits that were explicitly removed from `rights` and from `inherited`.
    pub given_up: (u64, u64),
}

/// An open file description, as in POSIX. Duplicated descriptors share one.
pub struct OpenFile {
    pub what: OpenDescriptor,
    pub state: Mutex<OpenState>,
}

impl OpenFile {
    /// Grants the rights that apply to `kind`. Only files, pipes and non-stream devices use the
    /// requested `rights`.
    pub fn new(what: OpenDescriptor, rights: u64, flags: u16) -> Arc<Self> {
        let (rights, inherited) = match &what {
            OpenDescriptor::Root | OpenDescriptor::Folder(_) => (rights::OF_FOLDERS, rights::ALL),
            OpenDescriptor::Device(DeviceFile::Input) => (rights::OF_STREAMS | rights::READ, 0),
            OpenDescriptor::Device(DeviceFile::Stdout | DeviceFile::Log) => {
                (rights::OF_STREAMS | rights::WRITE, 0)
            }
            OpenDescriptor::Pipe(_) => (rights::OF_STREAMS | rights, 0),
            OpenDescriptor::Socket(_) => (rights::OF_STREAMS | rights::READ | rights::WRITE, 0),
            _ => (rights & rights::OF_FILES, 0),
        };
        let state = OpenState { at: 0, flags, rights, inherited, given_up: (0, 0) };
        Arc::new(Self { what, state: Mutex::new(state) })
    }

    /// Returns the current state. Fails with `ENOTCAPABLE` if the right was dropped, and with
    /// `EBADF` if the file was not opened for the reading or writing that is requested.
    pub fn may(&self, right: u64) -> WasiResult<OpenState> {
        let state = *self.state.lock();
        if state.given_up.0 & right != 0 {
            return Err(errno::NOTCAPABLE.into());
        }
        let is_open_for = right & (rights::READ | rights::WRITE);
        if state.rights & is_open_for != is_open_for {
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
        state.given_up.0 |= state.rights & !rights;
        state.given_up.1 |= state.inherited & !inherited;
        (state.rights, state.inherited) = (rights, inherited);
        Ok(())
    }

    pub fn file(&self) -> Option<&SpaceFile> {
        match &self.what {
            OpenDescriptor::File(file) => Some(file),
            _ => None,
        }
    }

    pub fn socket(&self) -> Option<&Arc<GuestSocket>> {
        match &self.what {
            OpenDescriptor::Socket(socket) => Some(socket),
            _ => None,
        }
    }
}

#[derive(Default)]
pub struct DescriptorTable {
    /// Empty until first use, which opens the standard streams and the preopened directory.
    open: Vec<Option<Arc<OpenFile>>>,
}

impl DescriptorTable {
    fn all(&mut self) -> &mut Vec<Option<Arc<OpenFile>>> {
        if self.open.is_empty() {
            let devices = [DeviceFile::Input, DeviceFile::Stdout, DeviceFile::Log];
            let first =
                devices.map(OpenDescriptor::Device).into_iter().chain([OpenDescriptor::Root]);
            self.open.extend(first.map(|what| Some(OpenFile::new(what, 0, 0))));
        }
        &mut self.open
    }

    pub fn get(&mut self, fd: u32) -> WasiResult<Arc<OpenFile>> {
        self.all().get(fd as usize).cloned().flatten().ok_or_else(|| errno::BADF.into())
    }

    /// Assigns the lowest free descriptor that is at least `min_fd`.
    pub fn add(&mut self, file: Arc<OpenFile>, least: usize) -> WasiResult<u32> {
        let free = self.all().iter().skip(least).position(Option::is_none);
        let index = free.map_or(self.open.len().max(least), |free| least + free);
        if index >= MAX_OPEN {
            return Err(errno::MFILE.into());
        }
        self.put(file, index);
        u32::try_from(index).map_err(|_| errno::MFILE.into())
    }

    fn put(&mut self, file: Arc<OpenFile>, index: usize) -> Option<Arc<OpenFile>> {
        let open = self.all();
        if index >= open.len() {
            open.resize_with(index + 1, || None);
        }
        open.get_mut(index).and_then(|place| place.replace(file))
    }

    /// Frees a descriptor and returns its open file.
    pub fn take(&mut self, fd: u32) -> WasiResult<Arc<OpenFile>> {
        self.all().get_mut(fd as usize).and_then(Option::take).ok_or_else(|| errno::BADF.into())
    }

    /// Assigns a specific descriptor, and returns the open file that it referred to before.
    pub fn replace(&mut self, file: Arc<OpenFile>, fd: u32) -> WasiResult<Option<Arc<OpenFile>>> {
        if fd as usize >= MAX_OPEN {
            return Err(errno::BADF.into());
        }
        Ok(self.put(file, fd as usize))
    }

    /// Moves an open file to descriptor `to`, and returns the one that it replaces. `to` must be
    /// open, unless it is the descriptor of a standard stream.
    pub fn renumber(&mut self, from: u32, to: u32) -> WasiResult<Option<Arc<OpenFile>>> {
        self.get(from)?;
        if to >= FIRST {
            self.get(to)?;
        }
        if from == to {
            return Ok(None);
        }
        let file = self.take(from)?;
        Ok(self.put(file, to as usize))
    }

    /// Whether any descriptor refers to this open file.
    pub fn has(&self, open: *const OpenFile) -> bool {
        self.open.iter().flatten().any(|other| Arc::as_ptr(other) == open)
    }

    /// Returns the regular file of each descriptor that has one.
    pub fn files(&self) -> impl Iterator<Item = SpaceFile> + '_ {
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
        OpenFile::new(OpenDescriptor::Device(DeviceFile::Null), rights::READ | rights::SEEK, 0)
    }

    #[test]
    fn the_lowest_free_descriptor_is_taken_also_that_of_a_stream() {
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
    fn rights_can_only_be_given_up() {
        let file = null();
        assert_eq!(
            errno_of(file.may(rights::WRITE)),
            errno::BADF,
            "the file was not opened for writing"
        );
        assert_eq!(errno_of(file.restrict(rights::WRITE, 0)), errno::NOTCAPABLE);
        file.restrict(rights::SEEK, 0).unwrap();
        assert_eq!(errno_of(file.may(rights::READ)), errno::NOTCAPABLE);
        assert_eq!(errno_of(file.restrict(rights::READ | rights::SEEK, 0)), errno::NOTCAPABLE);
        file.may(rights::SEEK).unwrap();
    }
}
