//! Keeps other users of the machine out of a data directory. Its files hold functions' secrets and
//! users' data unencrypted, and libraries create some of them with the process's umask, so the
//! directory's mode is what protects them.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

const PRIVATE: u32 = 0o700;
const STICKY: u32 = 0o1000;

/// Why a directory was left accessible to other users.
#[derive(Debug, thiserror::Error)]
pub enum ExposedDirectory {
    /// Changing its mode would lock others out of their own files, as in `/tmp`.
    #[error("{} is shared with other users, so its mode was not set to 0700; use a dedicated data directory", .0.display())]
    Shared(PathBuf),
    /// It belongs to another user, or its file system has no modes.
    #[error("failed to set the mode of {} to 0700, so other users may be able to read it: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
}

/// Sets the mode of an existing directory to 0700, unless other users keep files in it.
pub fn make_private(dir: &Path) -> Result<(), ExposedDirectory> {
    let failed = |error| ExposedDirectory::Io(dir.to_owned(), error);
    let metadata = fs::metadata(dir).map_err(failed)?;
    if metadata.mode() & 0o777 == PRIVATE {
        return Ok(());
    }
    // Root owns `lost+found`, and what an admin has copied there.
    let owners = [metadata.uid(), rustix::process::geteuid().as_raw(), 0];
    let entries = fs::read_dir(dir).map_err(failed)?.flatten();
    let mut entries = entries.filter_map(|entry| entry.metadata().ok());
    if metadata.mode() & STICKY != 0 || entries.any(|entry| !owners.contains(&entry.uid())) {
        return Err(ExposedDirectory::Shared(dir.to_owned()));
    }
    fs::set_permissions(dir, Permissions::from_mode(PRIVATE)).map_err(failed)
}

/// Like [`make_private`], but only logs a failure, because an existing node must still start.
pub(super) fn make_private_or_warn(dir: &Path) {
    if let Err(error) = make_private(dir) {
        tracing::warn!("{error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode_after(before: u32) -> (u32, bool) {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "").unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(before)).unwrap();
        let is_private = make_private(dir.path()).is_ok();
        (fs::metadata(dir.path()).unwrap().mode() & 0o7777, is_private)
    }

    #[test]
    fn a_directory_becomes_private_unless_it_is_shared() {
        for before in [0o700, 0o750, 0o755, 0o777] {
            assert_eq!(mode_after(before), (0o700, true), "{before:o}");
        }
        assert_eq!(mode_after(0o1777), (0o1777, false));
    }
}
