//! The file behind an `MPI_File`. It shares this node's cache with the POSIX descriptors of the
//! same file, and its errors are MPI's error classes.

use bytes::Bytes;
use faasm_files::FileError;
use faasm_instance::files::synthetic::{DeviceFile, SyntheticKind};
use faasm_instance::files::{FileNamespace, OpenFlags, OpenedPath, RegularFile, SavedFile};

use super::mode::AccessMode;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::image::{ImageReader, ImageWriter, InvalidImage, Persist, Restored, persist};

pub enum FileStorage {
    Regular(RegularFile),
    /// A file in a layer, which can only be opened for reading, or `/dev/null`, which discards
    /// writes.
    Constant(Bytes),
}

impl FileStorage {
    /// Opens an absolute path. Only a rank that passes `permissions` may create the file.
    pub async fn open(
        namespace: &FileNamespace,
        path: &str,
        mode: AccessMode,
        permissions: Option<u32>,
    ) -> Result<Self> {
        let create = permissions.is_some() && mode.has(c::MPI_MODE_CREATE);
        let flags = OpenFlags {
            follow: true,
            create,
            exclusive: create && mode.has(c::MPI_MODE_EXCL),
            write: !mode.has(c::MPI_MODE_RDONLY),
            read: !mode.has(c::MPI_MODE_WRONLY),
            mode: permissions,
            ..OpenFlags::default()
        };
        let failed = |reason| path_error("open", path, reason);
        namespace.refresh().await.map_err(failed)?;
        match namespace.open(None, below_root(path), flags).await.map_err(failed)? {
            OpenedPath::File(file) => Ok(Self::Regular(file)),
            OpenedPath::LayerFile(_, content) => Ok(Self::Constant(content)),
            OpenedPath::Synthetic(entry)
                if entry.kind() == SyntheticKind::Device(DeviceFile::Null) =>
            {
                Ok(Self::Constant(Bytes::new()))
            }
            OpenedPath::Directory(_) | OpenedPath::Synthetic(_) => {
                error(c::MPI_ERR_BAD_FILE, format!("failed to open {path}: not a regular file"))
            }
        }
    }

    /// Removes the file at an absolute path.
    pub async fn delete(namespace: &FileNamespace, path: &str) -> Result<()> {
        let failed = |reason| path_error("delete", path, reason);
        namespace.refresh().await.map_err(failed)?;
        let resolved = namespace.resolve_nofollow(None, below_root(path)).map_err(failed)?;
        namespace.remove(&resolved, false).await.map_err(failed)
    }

    pub fn regular(&self) -> Option<&RegularFile> {
        match self {
            Self::Regular(file) => Some(file),
            Self::Constant(_) => None,
        }
    }

    /// The size as this node sees it.
    pub fn size(&self) -> u64 {
        match self {
            Self::Regular(file) => file.cached.len(),
            Self::Constant(content) => content.len() as u64,
        }
    }

    /// Whether this node has writes to the file that are not stored yet, or have been discarded.
    pub fn is_dirty(&self) -> bool {
        self.regular().is_some_and(|file| file.cached.is_dirty() || file.check_writeback().is_err())
    }

    /// Returns the number of bytes read, which is smaller than the buffer only at the end of the
    /// file.
    pub async fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        match self {
            Self::Regular(file) => match file.cached.try_read_cached(offset, buffer) {
                Some(count) => Ok(count),
                None => {
                    let read = Box::pin(file.mount.read_file(&file.cached, offset, buffer));
                    read.await.map_err(data_error)
                }
            },
            Self::Constant(content) => {
                let rest = content.get(offset as usize..).unwrap_or_default();
                let count = rest.len().min(buffer.len());
                buffer[..count].copy_from_slice(&rest[..count]);
                Ok(count)
            }
        }
    }

    pub async fn write(&self, offset: u64, bytes: &[u8]) -> Result<()> {
        let Self::Regular(file) = self else { return Ok(()) };
        file.mount.write_file(&file.cached, offset, bytes).await.map_err(data_error)
    }

    /// Fails if data that was written since the file was opened has been discarded.
    pub fn check_writeback(&self) -> Result<()> {
        self.regular().map_or(Ok(()), RegularFile::check_writeback).map_err(data_error)
    }

    /// Stores this node's writes, unless the file is open only for reading.
    pub async fn flush(&self) -> Result<()> {
        match self.regular().filter(|file| !file.is_clean()) {
            Some(file) => file.sync().await.map_err(data_error),
            None => Ok(()),
        }
    }

    /// Makes visible everything that any node has stored.
    pub async fn refresh(&self) -> Result<()> {
        let Self::Regular(file) = self else { return Ok(()) };
        file.mount.refresh().await.map_err(data_error)
    }

    pub async fn resize(&self, size: u64) -> Result<()> {
        let Self::Regular(file) = self else { return Ok(()) };
        file.mount.resize_file(&file.cached, size).await.map_err(data_error)
    }

    /// Extends the file to at least `size`.
    pub async fn grow(&self, size: u64) -> Result<()> {
        let Self::Regular(file) = self else { return Ok(()) };
        file.mount.grow_file(&file.cached, size).await.map_err(data_error)
    }
}

/// Makes an absolute path relative to the preopened directory, as the guest's libc does.
fn below_root(path: &str) -> &str {
    Some(path.trim_start_matches('/')).filter(|rest| !rest.is_empty()).unwrap_or(".")
}

fn class_of(reason: FileError) -> i32 {
    match reason {
        FileError::NotFound => c::MPI_ERR_NO_SUCH_FILE,
        FileError::Exists => c::MPI_ERR_FILE_EXISTS,
        FileError::IsDirectory
        | FileError::NotDirectory
        | FileError::NotEmpty
        | FileError::Invalid
        | FileError::NameTooLong
        | FileError::Loop => c::MPI_ERR_BAD_FILE,
        FileError::NoSpace => c::MPI_ERR_NO_SPACE,
        FileError::Quota => c::MPI_ERR_QUOTA,
        FileError::Outside | FileError::Denied => c::MPI_ERR_ACCESS,
        FileError::Locked => c::MPI_ERR_FILE_IN_USE,
        FileError::ReadOnly => c::MPI_ERR_READ_ONLY,
        FileError::TooLarge
        | FileError::Unavailable
        | FileError::LockLost
        | FileError::Damaged
        | FileError::Irreparable => c::MPI_ERR_IO,
    }
}

pub fn data_error(reason: FileError) -> MpiError {
    MpiError::new(class_of(reason), reason.to_string())
}

fn path_error(action: &str, path: &str, reason: FileError) -> MpiError {
    // The namespace reports a missing permission with the same error.
    let cause = if reason == FileError::Outside { "permission denied, or " } else { "" };
    MpiError::new(class_of(reason), format!("failed to {action} {path}: {cause}{reason}"))
}

persist! { enum FileStorage { 0 => Regular(file), 1 => Constant(content) } }

impl Persist for RegularFile {
    fn save(&self, image: &mut ImageWriter) {
        image.write(&Bytes::from_owner(faasm_wire::encode(&RegularFile::save(self))));
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        let saved = faasm_wire::decode::<SavedFile>("file", &image.read::<Bytes>()?).ok();
        let file = saved.and_then(|saved| image.files.as_ref()?.reopen(&saved).ok());
        file.ok_or(InvalidImage("open file"))
    }
}
