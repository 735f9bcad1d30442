//! The file that records the cluster version in a node's data directory. It holds one decimal
//! number, and its format never changes, because every build must be able to read it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use faasm_wire::protocol::{BASELINE, ProtocolRange, UnsupportedVersion};

use crate::membership::identity::{IDENTITY_FILE, replace_atomically};

const FILE: &str = "cluster-version";

#[derive(Debug, thiserror::Error)]
pub enum VersionMarkerError {
    #[error(transparent)]
    Unsupported(#[from] UnsupportedVersion),
    #[error("{} does not contain a version number; copy it from another node", .0.display())]
    Corrupt(PathBuf),
    #[error("failed to read or write {}: {}", .0.display(), .1)]
    Io(PathBuf, std::io::Error),
}

/// Checks that a build with this range may use the data directory, and returns the recorded
/// version. It must precede any other access to the directory.
pub fn check(dir: &Path, build: ProtocolRange) -> Result<u16, VersionMarkerError> {
    let path = dir.join(FILE);
    let version = match std::fs::read(&path) {
        Ok(bytes) => {
            let parsed = String::from_utf8_lossy(&bytes).trim().parse();
            parsed.map_err(|_| VersionMarkerError::Corrupt(path))?
        }
        Err(error) if error.kind() != ErrorKind::NotFound => {
            return Err(VersionMarkerError::Io(path, error));
        }
        // Builds before the baseline did not write the file.
        Err(_) if exists(&dir.join(IDENTITY_FILE))? => BASELINE,
        Err(_) => build.min,
    };
    build.check(version)?;
    Ok(version)
}

/// Like [`check`], but also creates the file if it is missing.
pub fn open(dir: &Path, build: ProtocolRange) -> Result<u16, VersionMarkerError> {
    let version = check(dir, build)?;
    if !exists(&dir.join(FILE))? {
        write(dir, version)?;
    }
    Ok(version)
}

fn exists(path: &Path) -> Result<bool, VersionMarkerError> {
    path.try_exists().map_err(|error| VersionMarkerError::Io(path.to_owned(), error))
}

/// Records a version. It is durable on return.
pub(super) fn write(dir: &Path, version: u16) -> Result<(), VersionMarkerError> {
    let path = dir.join(FILE);
    replace_atomically(dir, &path, format!("{version}\n").as_bytes())
        .map_err(|error| VersionMarkerError::Io(path, error))
}

#[cfg(test)]
mod tests {
    use faasm_types::id::{ClusterId, NodeId};

    use super::*;
    use crate::membership::identity::next_incarnation;

    const OLD: ProtocolRange = ProtocolRange { min: 12, max: 12 };
    const NEW: ProtocolRange = ProtocolRange { min: 12, max: 13 };
    const NEXT: ProtocolRange = ProtocolRange { min: 13, max: 14 };

    #[test]
    fn the_old_build_opens_the_directory_until_the_version_is_raised() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(open(dir.path(), NEW).unwrap(), 12);
        assert_eq!(open(dir.path(), OLD).unwrap(), 12);
        assert!(open(dir.path(), NEXT).is_err(), "a version cannot be skipped");
        write(dir.path(), 13).unwrap();
        assert!(open(dir.path(), OLD).unwrap_err().to_string().contains("use a newer build"));
        assert_eq!(open(dir.path(), NEXT).unwrap(), 13);
    }

    #[test]
    fn a_directory_from_before_the_baseline_has_the_baseline_version() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(check(dir.path(), NEXT).unwrap(), 13, "an unused directory suits any build");
        next_incarnation(dir.path(), NodeId(1), ClusterId(1)).unwrap();
        assert!(check(dir.path(), NEXT).is_err());
        assert_eq!(check(dir.path(), NEW).unwrap(), BASELINE);
    }
}
