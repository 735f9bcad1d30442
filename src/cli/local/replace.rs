//! Replaces the user's local files, so that a failed write or a crash leaves the old content.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt, fchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use rustix::io::Errno;

/// The maximum number of symbolic links in one path, as on Linux.
pub const MAX_LINKS: usize = 40;

/// The path of a temporary file next to a destination. The file is removed on drop, unless it has
/// been renamed.
pub struct TempSiblingFile(pub PathBuf);

impl TempSiblingFile {
    pub fn next_to(path: &Path) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // The name may already be as long as the file system allows.
        let name = &name[..name.floor_char_boundary(200)];
        // Process ids are not unique among the containers that share a directory.
        Self(path.with_file_name(format!(".{name}.{:016x}.part", rand::random::<u64>())))
    }

    /// Renames the temporary file, which is open as `file`. If that may replace another file, the
    /// new content is written to disk first.
    pub fn commit(&self, file: &File, path: &Path) -> io::Result<()> {
        if entry_exists(path)? {
            sync(file)?;
        }
        fs::rename(&self.0, path)
    }
}

impl Drop for TempSiblingFile {
    fn drop(&mut self) {
        // After a successful rename, the file no longer exists.
        let _ = fs::remove_file(&self.0);
    }
}

/// Whether `path` exists, even as a dangling link. An error leaves that open.
pub fn entry_exists(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Follows links to the regular file that a write to `path` would change or create. Returns `None`
/// for what cannot be replaced: a device, a pipe, or a descriptor such as `/dev/stdout`.
pub fn replaceable_target(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..MAX_LINKS {
        match path.symlink_metadata() {
            Ok(metadata) if metadata.is_symlink() => {}
            Ok(metadata) => return Ok(metadata.is_file().then_some(path)),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(path)),
            Err(error) => return Err(error),
        }
        let directory = path.parent().unwrap_or(&path).canonicalize()?;
        if directory.starts_with("/proc") {
            return Ok(None);
        }
        path = directory.join(fs::read_link(&path)?);
    }
    Err(Errno::LOOP.into())
}

/// Like [`fs::write`], which follows links and respects a read-only file, but never truncates.
pub fn write_through_links(path: &Path, content: &[u8]) -> io::Result<()> {
    let Some(target) = replaceable_target(path)? else { return fs::write(path, content) };
    match rustix::fs::access(&target, Access::WRITE_OK) {
        Ok(()) | Err(Errno::NOENT) => replace_entry(&target, content),
        Err(error) => Err(error.into()),
    }
}

/// Replaces a file or a link with a regular file. A file keeps its owner and permissions.
pub fn replace_entry(path: &Path, content: &[u8]) -> io::Result<()> {
    let before = path.symlink_metadata().ok().filter(fs::Metadata::is_file);
    let temporary = TempSiblingFile::next_to(path);
    let replaced = File::create_new(&temporary.0).and_then(|mut file| {
        if let Some(before) = &before {
            file.set_permissions(before.permissions())?;
            // Only root may change the owner, and only root needs to.
            let _is_same = fchown(&file, Some(before.uid()), Some(before.gid()));
        }
        file.write_all(content)?;
        temporary.commit(&file, path)
    });
    drop(temporary);
    match replaced.as_ref().map_err(io::Error::kind) {
        // A writable file may be in a read-only directory, or be mounted into a container.
        Err(
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::ResourceBusy,
        ) if before.is_some() => overwrite(path, content),
        _ => replaced,
    }
}

/// Overwrites a file that cannot be renamed over. A first pass that changes none of the old bytes
/// allocates the space, so that a full disk or a limit on the size leaves them intact.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let old_len = file.metadata()?.len();
    let mut old = Vec::new();
    (&file).take(content.len() as u64).read_to_end(&mut old)?;
    let (head, tail) = content.split_at(old.len());
    let written = file
        .write_all_at(&old, 0)
        .and_then(|()| file.write_all_at(tail, old.len() as u64))
        .and_then(|()| sync(&file))
        .and_then(|()| file.write_all_at(head, 0));
    if written.is_err() {
        // The first error is reported. These are a last attempt to restore the file.
        let _restored = (file.set_len(old_len), file.write_all_at(&old, 0));
        return written;
    }
    file.set_len(content.len() as u64)
}

/// Creates a symbolic link, atomically replacing a file or another link.
pub fn replace_with_link(path: &Path, target: &str) -> io::Result<()> {
    let temporary = TempSiblingFile::next_to(path);
    symlink(target, &temporary.0)?;
    fs::rename(&temporary.0, path)
}

/// Writes regular files and their names to disk, before another copy of their content is deleted.
pub fn make_durable(paths: impl IntoIterator<Item = PathBuf>) -> io::Result<()> {
    let mut directories = BTreeSet::new();
    for path in paths.into_iter().filter(|path| path.is_file()) {
        sync(&File::open(&path)?)?;
        directories.extend(path.parent().map(Path::to_owned));
    }
    directories.iter().try_for_each(|directory| sync(&File::open(directory)?))
}

/// Some file systems have no `fsync`, which is no reason to fail.
fn sync(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_through_links_replaces_their_target() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir(at("sub")).unwrap();
        symlink("sub/second", at("first")).unwrap();
        symlink("../target", at("sub/second")).unwrap();
        write_through_links(&at("first"), b"old").unwrap();
        let old = File::open(at("target")).unwrap();
        write_through_links(&at("first"), b"new").unwrap();
        assert_eq!(io::read_to_string(old).unwrap(), "old");
        assert_eq!(fs::read(at("target")).unwrap(), b"new");
        assert!(at("first").is_symlink() && at("sub/second").is_symlink());
    }

    #[test]
    fn devices_and_descriptors_are_not_replaced() {
        for path in ["/dev/null", "/dev/stdout", "/dev/fd/1"] {
            assert_eq!(replaceable_target(Path::new(path)).unwrap(), None, "{path}");
        }
    }

    #[test]
    fn an_overwritten_file_grows_and_shrinks() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for content in ["medium", "much longer", "short", ""] {
            overwrite(file.path(), content.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(file.path()).unwrap(), content);
        }
    }
}
