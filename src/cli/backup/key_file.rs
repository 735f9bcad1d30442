//! The file with the backup key.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::api::backup::BackupKey;
use crate::cli::exit::{CliError, CliResult, file_error};
use crate::cli::{named, out};
use crate::config::text;

const MAX_FILE_BYTES: u64 = 4 << 10;

/// The file that `--key-file` names, or else the one in the configuration directory.
pub fn path(option: Option<&Path>) -> PathBuf {
    option.map_or_else(|| named::config_directory().join("backup.key"), Path::to_owned)
}

/// Returns `None` if the file does not exist.
pub fn read(path: &Path) -> CliResult<Option<BackupKey>> {
    match text::read(path, MAX_FILE_BYTES) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => {
            let key = text.map_err(file_error(path))?.parse();
            key.map(Some).map_err(|error| CliError::local(format!("{}: {error}", path.display())))
        }
    }
}

pub fn read_or_create(path: &Path) -> CliResult<BackupKey> {
    if let Some(key) = read(path)? {
        return Ok(key);
    }
    match create(path) {
        Ok(()) => out::note(format_args!(
            "Created the backup key {}. Keep a copy away from this machine and from the backups: \
             secrets cannot be restored without it.",
            path.display()
        )),
        // Another backup has created it in the meantime.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(CliError::file(path, &error)),
    }
    read(path)?.ok_or_else(|| CliError::file(path, &ErrorKind::NotFound.into()))
}

/// The key is durable before a backup depends on it, and never replaces another.
fn create(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let directory = path.parent().ok_or(ErrorKind::IsADirectory)?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    writeln!(file, "{}", BackupKey::generate().to_text())?;
    file.as_file().sync_all()?;
    file.persist_noclobber(&path)?;
    File::open(directory)?.sync_all()
}
