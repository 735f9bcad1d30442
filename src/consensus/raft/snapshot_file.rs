//! Snapshot files. A snapshot is written to a temporary file, synced and renamed into place, and
//! its checksum is verified on every read.
//!
//! Layout: magic (8 bytes), format version (4), index (8), term (8), length (8), BLAKE3 hash of all
//! other bytes (32), data. Integers are big-endian.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use super::log::{DiskError, LogPosition};

const MAGIC: &[u8; 8] = b"faasmSNP";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 68;
const PREFIX: &str = "snapshot-";

/// Writes a snapshot; durable on return.
pub fn write(dir: &Path, at: LogPosition, data: &[u8]) -> Result<(), DiskError> {
    let path = path(dir, at);
    let temporary = path.with_extension("new");
    let write_atomically = || -> std::io::Result<()> {
        let mut file = File::create(&temporary)?;
        file.write_all(&header(at, data))?;
        file.write_all(data)?;
        file.sync_all()?;
        fs::rename(&temporary, &path)?;
        File::open(dir)?.sync_all()
    };
    write_atomically()
        .map_err(|error| DiskError::from_io(format!("writing {}", path.display()), &error))
}

/// Reads and verifies a snapshot.
pub fn read(dir: &Path, at: LogPosition) -> Result<Vec<u8>, DiskError> {
    let path = path(dir, at);
    let what = path.display().to_string();
    let corrupt = |reason: &str| DiskError::Corrupt { what: what.clone(), reason: reason.into() };
    let mut data = fs::read(&path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => corrupt(&error.to_string()),
        // The file may be intact, so an I/O error must not be reported as corruption.
        _ => DiskError::from_io(format!("reading {what}"), &error),
    })?;
    if data.len() < HEADER_BYTES {
        return Err(corrupt("the header is truncated"));
    }
    let stored: Vec<u8> = data.drain(..HEADER_BYTES).collect();
    if stored[..8] != MAGIC[..] {
        return Err(corrupt("not a snapshot file"));
    }
    if stored[8..12] != VERSION.to_be_bytes() {
        return Err(corrupt("unsupported format version"));
    }
    if stored != header(at, &data) {
        return Err(corrupt("the checksum does not match"));
    }
    Ok(data)
}

/// Whether `dir`, which need not exist, has a snapshot file.
pub fn any_exists(dir: &Path) -> std::io::Result<bool> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        if entry?.file_name().to_string_lossy().starts_with(PREFIX) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Deletes all snapshot files except `keep`, including partially written ones. Errors are ignored,
/// because the next snapshot retries.
pub fn remove_others(dir: &Path, keep: Option<LogPosition>) {
    let keep = keep.map(|at| path(dir, at));
    let Ok(entries) = fs::read_dir(dir) else { return };
    for path in entries.flatten().map(|entry| entry.path()) {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.starts_with(PREFIX) && Some(&path) != keep.as_ref() {
            let _ = fs::remove_file(&path);
        }
    }
}

fn path(dir: &Path, at: LogPosition) -> PathBuf {
    dir.join(format!("{PREFIX}{:020}-{}", at.index, at.term))
}

fn header(at: LogPosition, data: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&VERSION.to_be_bytes());
    for number in [at.index, at.term, data.len() as u64] {
        bytes.extend_from_slice(&number.to_be_bytes());
    }
    let hash = blake3::Hasher::new().update(&bytes).update(data).finalize();
    bytes.extend_from_slice(hash.as_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: LogPosition = LogPosition { index: 7, term: 2 };

    #[test]
    fn a_snapshot_reads_back_and_replaces_older_ones() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), LogPosition { index: 3, term: 1 }, b"old").unwrap();
        write(dir.path(), AT, b"state").unwrap();
        fs::write(dir.path().join("snapshot-half.new"), b"x").unwrap();
        remove_others(dir.path(), Some(AT));
        assert_eq!(read(dir.path(), AT).unwrap(), b"state");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn corruption_and_truncation_are_detected_at_every_byte() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), AT, b"state").unwrap();
        let file = path(dir.path(), AT);
        let good = fs::read(&file).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(&file, &bad).unwrap();
            let error = read(dir.path(), AT).unwrap_err();
            assert!(matches!(error, DiskError::Corrupt { .. }), "byte {at}: {error}");
            fs::write(&file, &good[..at]).unwrap();
            assert!(read(dir.path(), AT).is_err(), "cut at {at}");
        }
        fs::remove_file(&file).unwrap();
        assert!(read(dir.path(), AT).unwrap_err().to_string().contains("snapshot-"));
    }
}
