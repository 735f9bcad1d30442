//! Checks that this process may use the files in a data directory, before any of them is opened.
//!
//! Many files are opened only when a request needs them. Without this check, a node that once ran as
//! root would start and fail much later. The check costs one system call for each file and opens
//! only directories. It skips whatever the operator keeps beside the node's own files.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fd::AsFd;
use rustix::fs::{Access, AtFlags, CWD, Dir, FileType, Mode, OFlags, accessat};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::{BLOBS_DIR, COMPILED_DIR, KEYS_DIR, RAFT_DIR, SPILL_DIR, STATE_DIR};

const READ: Access = Access::READ_OK;
const READ_WRITE: Access = Access::READ_OK.union(Access::WRITE_OK);
const DIRECTORY: Access = READ_WRITE.union(Access::EXEC_OK);

/// The directories of a node, each with the access that its files need.
const TREES: [(&str, Access); 6] = [
    (RAFT_DIR, READ_WRITE),
    (STATE_DIR, READ_WRITE),
    (KEYS_DIR, READ),
    (BLOBS_DIR, READ),
    (COMPILED_DIR, READ),
    (SPILL_DIR, Access::EXISTS),
];
/// Files that are replaced by a rename, if at all. The certificates may be on a read-only mount.
const READ_FILES: [&str; 13] = [
    "faasm-store.json",
    "identity.json",
    "cluster-version",
    "node.toml",
    "cluster.toml",
    "listen.toml",
    "members.json",
    "blob-bucket",
    "certs/ca.pem",
    "certs/ca-key.pem",
    "certs/node.pem",
    "certs/node-key.pem",
    "certs/node-next.pem",
];
/// Temporary files that a crash may have left, and that are opened again.
const WRITTEN_FILES: [&str; 5] =
    ["identity.new", "cluster-version.new", "members.new", "blob-bucket.new", "faasm-store.new"];
/// Deeper than any directory that a node creates. It ends a cycle of symbolic links.
const MAX_DEPTH: usize = 6;

#[derive(Debug, thiserror::Error)]
pub enum DataAccessError {
    #[error(
        "{} belongs to {owner}, and {user} may not {action} it. Nothing was changed. If the node \
         once ran as another user, return its files with `sudo chown -R {user} {}`; otherwise run \
         it as {owner}",
        path.display(),
        dir.display()
    )]
    Owner { path: PathBuf, action: &'static str, owner: String, user: String, dir: PathBuf },
    #[error(
        "{} has mode {mode:04o}, so its owner {user} may not {action} it. Nothing was changed. \
         Restore the permissions with `chmod -R u+rwX {}`",
        path.display(),
        dir.display()
    )]
    Mode { path: PathBuf, action: &'static str, mode: u32, user: String, dir: PathBuf },
    #[error(
        "{} belongs to {owner} and has mode {mode:04o}, so {user} cannot reach the data directory \
         {}. Nothing was changed. Give {user} permission to search it, or move the data directory",
        path.display(),
        dir.display()
    )]
    Parent { path: PathBuf, mode: u32, owner: String, user: String, dir: PathBuf },
    #[error(
        "{} is on a read-only file system. Nothing was changed. Check the kernel's log for disk \
         errors, mount the file system read-write, and start the node again",
        .0.display()
    )]
    ReadOnly(PathBuf),
    #[error("failed to access {}: {}. Nothing was changed", .0.display(), .1)]
    Io(PathBuf, io::Error),
}

/// A file that cannot be used.
struct DeniedAccess {
    path: PathBuf,
    errno: Errno,
}

/// Checks everything that a node uses in `dir`, which need not exist. An error suggests a remedy
/// for all of `root`, which is `dir` or contains it. Blocks on disk I/O.
pub fn check_access(dir: &Path, root: &Path) -> Result<(), DataAccessError> {
    let check = || {
        probe(dir, DIRECTORY)?;
        READ_FILES.into_iter().try_for_each(|name| probe(&dir.join(name), READ))?;
        WRITTEN_FILES.into_iter().try_for_each(|name| probe(&dir.join(name), READ_WRITE))?;
        TREES.into_iter().try_for_each(|(name, files)| walk(&dir.join(name), files, MAX_DEPTH))
    };
    check().map_err(|denied| explain(denied, root))
}

/// Checks that a file in `dir` can be written, if it exists.
pub fn check_writable(file: &Path, dir: &Path) -> Result<(), DataAccessError> {
    probe(file, READ_WRITE).map_err(|denied| explain(denied, dir))
}

/// Returns a warning if root is about to create files in the directory of another user.
pub fn root_warning(dir: &Path) -> Option<String> {
    let uid = fs::metadata(dir).ok()?.uid();
    (geteuid().is_root() && uid != 0).then(|| {
        let owner = user_name(uid);
        let dir = dir.display();
        format!(
            "running as root in {dir}, which belongs to {owner}; before {owner} can start a node \
             there again, run `chown -R {owner} {dir}`"
        )
    })
}

fn probe(path: &Path, access: Access) -> Result<(), DeniedAccess> {
    probe_at(CWD, path, access).map_err(|errno| DeniedAccess { path: path.to_owned(), errno })
}

fn probe_at(dir: impl AsFd, name: &Path, access: Access) -> Result<(), Errno> {
    match accessat(&dir, name, access, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        // Only this form counts capabilities, but some sandboxes block its system call.
        Err(Errno::ACCESS) if accessat(&dir, name, access, AtFlags::EACCESS).is_ok() => Ok(()),
        Err(errno) => Err(errno),
    }
}

/// Follows symbolic links, with which operators move a part to another disk.
fn walk(path: &Path, files: Access, depth: usize) -> Result<(), DeniedAccess> {
    let denied = |errno| DeniedAccess { path: path.to_owned(), errno };
    probe(path, DIRECTORY)?;
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = match rustix::fs::open(path, flags, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(()),
        opened => opened.map_err(denied)?,
    };
    for entry in Dir::read_from(&dir).map_err(denied)? {
        let entry = entry.map_err(denied)?;
        let name = entry.file_name().to_bytes();
        if matches!(name, b"." | b".." | b"lost+found") {
            continue;
        }
        let name = Path::new(OsStr::from_bytes(name));
        let is_directory = match entry.file_type() {
            // If this fails, so does the probe below.
            FileType::Symlink | FileType::Unknown => path.join(name).is_dir(),
            known => known == FileType::Directory,
        };
        if !is_directory {
            probe_at(&dir, name, files)
                .map_err(|errno| DeniedAccess { path: path.join(name), errno })?;
        } else if depth > 0 {
            walk(&path.join(name), files, depth - 1)?;
        }
    }
    Ok(())
}

fn explain(DeniedAccess { path, errno }: DeniedAccess, dir: &Path) -> DataAccessError {
    match errno {
        Errno::ACCESS => {}
        Errno::ROFS => return DataAccessError::ReadOnly(path),
        _ => return DataAccessError::Io(path, errno.into()),
    }
    // The cause is the innermost part of the path that can be examined.
    let examined = path.ancestors().find_map(|part| Some((part, fs::metadata(part).ok()?)));
    let Some((cause, metadata)) = examined else { return DataAccessError::Io(path, errno.into()) };
    let action = if probe(cause, READ).is_err() {
        "read"
    } else if metadata.is_dir() && probe(cause, Access::EXEC_OK).is_err() {
        "search"
    } else {
        "write"
    };
    let path = cause.to_owned();
    let remedy_dir = tree_containing(&path, dir);
    let dir = dir.to_owned();
    let mode = metadata.mode() & 0o7777;
    let owner = user_name(metadata.uid());
    let user = user_name(geteuid().as_raw());
    if !path.starts_with(&dir) {
        DataAccessError::Parent { path, mode, owner, user, dir }
    } else if metadata.uid() == geteuid().as_raw() {
        DataAccessError::Mode { path, action, mode, user, dir: remedy_dir }
    } else {
        DataAccessError::Owner { path, action, owner, user, dir: remedy_dir }
    }
}

/// The directory in which a recursive command reaches `path`, given that it follows no links.
fn tree_containing(path: &Path, dir: &Path) -> PathBuf {
    let link = path.ancestors().take_while(|it| it.starts_with(dir)).find(|it| it.is_symlink());
    link.and_then(|link| link.canonicalize().ok()).unwrap_or_else(|| dir.to_owned())
}

/// The name of a local user, or else the number, which `chown` accepts too.
fn user_name(uid: u32) -> String {
    let uid = uid.to_string();
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let line = users.lines().find(|line| line.split(':').nth(2) == Some(uid.as_str()));
    line.and_then(|line| line.split(':').next()).map_or(uid, str::to_owned)
}
