//! A file that gets its name only when it is complete and durable.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags};

use crate::local::replace::TempSiblingFile;

/// Backups contain all data of all users.
const MODE: u32 = 0o600;
/// The limit of Linux on a file name.
const MAX_NAME_BYTES: usize = 255;

pub struct OutputFile {
    pub file: File,
    path: PathBuf,
    /// `None` for a device or a pipe, which is written directly.
    temporary: Option<TempSiblingFile>,
    /// The file has no name yet, so that nothing remains if the process is killed.
    is_unnamed: bool,
}

impl OutputFile {
    pub fn create(path: &Path) -> io::Result<Self> {
        if path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        if path.metadata().is_ok_and(|existing| !existing.is_file()) {
            let file = File::options().write(true).open(path)?;
            return Ok(Self { file, path: path.to_owned(), temporary: None, is_unnamed: false });
        }
        // Replace the target of a link, not the link itself.
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let temporary = TempSiblingFile::next_to(&path);
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let unnamed = rustix::fs::open(directory(&path), flags, Mode::from_raw_mode(MODE));
        let (file, is_unnamed) = match unnamed.map(File::from) {
            Ok(file) if descriptor_path(&file).exists() => (file, true),
            // Not every file system has unnamed files.
            _ => {
                (File::options().write(true).create_new(true).mode(MODE).open(&temporary.0)?, false)
            }
        };
        Ok(Self { file, path, temporary: Some(temporary), is_unnamed })
    }

    /// Whether the bytes go to a new file, rather than to a device or a pipe.
    pub fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// Atomically replaces any earlier file.
    pub fn commit(self) -> io::Result<()> {
        let Some(temporary) = self.sync()? else { return Ok(()) };
        rename_durably(temporary, &self.path)
    }

    /// Keeps an earlier file that is not empty. In that case, appends `suffix` to the name of the
    /// new file, and returns its path.
    pub fn commit_without_replacing(self, suffix: &str) -> io::Result<Option<PathBuf>> {
        let Some(temporary) = self.sync()? else { return Ok(None) };
        // A link cannot replace a concurrent backup, but not every file system has links.
        if std::fs::hard_link(temporary, &self.path).is_ok() {
            return File::open(directory(&self.path))?.sync_all().map(|()| None);
        }
        let is_taken = match self.path.metadata() {
            Ok(existing) => existing.len() > 0,
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        let name = &name[..name.floor_char_boundary(MAX_NAME_BYTES - suffix.len())];
        let sibling = is_taken.then(|| self.path.with_file_name(format!("{name}{suffix}")));
        rename_durably(temporary, sibling.as_ref().unwrap_or(&self.path))?;
        Ok(sibling)
    }

    /// Writes the data to disk, and returns its temporary name, unless it was written directly.
    fn sync(&self) -> io::Result<Option<&Path>> {
        let Some(temporary) = &self.temporary else { return Ok(None) };
        self.file.sync_all()?;
        if self.is_unnamed {
            let source = descriptor_path(&self.file);
            rustix::fs::linkat(CWD, &source, CWD, &temporary.0, AtFlags::SYMLINK_FOLLOW)?;
        }
        Ok(Some(temporary.0.as_path()))
    }
}

fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)?;
    File::open(directory(to))?.sync_all()
}

fn directory(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn an_earlier_file_is_replaced_only_by_a_commit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        std::fs::write(&path, "good").unwrap();
        let mut abandoned = OutputFile::create(&path).unwrap();
        abandoned.file.write_all(b"half").unwrap();
        drop(abandoned);
        assert_eq!(std::fs::read(&path).unwrap(), b"good");
        let mut output = OutputFile::create(&path).unwrap();
        output.file.write_all(b"new").unwrap();
        output.commit().unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, MODE);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
