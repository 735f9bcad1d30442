//! Replaces files atomically, by renaming a synced temporary file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::error::{SetupError, file_error};

pub fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), SetupError> {
    replace(path, "part", 0o666, bytes).map_err(file_error(path))
}

/// Writes a secret and a newline to a file that only its owner can read.
pub fn write_secret(path: &Path, secret: &str) -> Result<(), SetupError> {
    replace(path, "new", 0o600, format!("{secret}\n").as_bytes()).map_err(file_error(path))
}

fn replace(path: &Path, temporary_extension: &str, mode: u32, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension(temporary_extension);
    // An existing file would keep its mode.
    remove_if_present(&temporary)?;
    let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_directory(parent.unwrap_or(Path::new(".")))
}

pub fn sync_directory(dir: &Path) -> io::Result<()> {
    match File::open(dir) {
        // A directory may permit writing without reading, and then cannot be synced.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        opened => opened?.sync_all(),
    }
}

pub fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
