//! The file with the backup key.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use faasm_backup::format::BackupKey;
use faasm_config::text;
use faasm_node::has_started;

use crate::connection::clusters_file::config_directory;
use crate::exit::{CliError, CliResult, file_error};
use crate::{GlobalArgs, out};

const MAX_FILE_BYTES: u64 = 4 << 10;

/// The file that `--key-file` or the environment names, or else the one in the configuration
/// directory.
pub fn path(option: Option<&Path>) -> PathBuf {
    let given = option.map(Path::to_owned).or_else(|| path_variable("FAASM_BACKUP_KEY_FILE"));
    given.unwrap_or_else(|| config_directory().join("backup.key"))
}

fn path_variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// In a container, the home directory is the volume that also has the node's data directory.
pub fn warn_if_stored_with_node(key: &Path, globals: &GlobalArgs) {
    let data_dir = globals.data_dir.clone().or_else(|| path_variable("FAASM_DATA_DIR"));
    let Some(data_dir) = data_dir.filter(|dir| has_started(dir)) else { return };
    let device = |path: &Path| path.metadata().map(|metadata| metadata.dev()).ok();
    if data_dir.parent().is_some_and(|it| key.starts_with(it)) && device(key) == device(&data_dir) {
        out::note(format_args!(
            "faasm: warning: the backup key {} is on the same volume as the node's data, and would \
             be lost with it; keep the key elsewhere, and name it with --key-file",
            key.display()
        ));
    }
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
        Err(error) => {
            return Err(CliError::local(format!(
                "the backup key {} does not exist and cannot be created: {error}; create one with \
                 `echo faasm-backup-key-$(openssl rand -hex 32)`, and provide it at that path (in \
                 Kubernetes, as the secret faasm-backup) or with --key-file",
                path.display()
            )));
        }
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
