//! Certificates and keys on disk.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use faasm_config::{pem, text};

use crate::certificates::error::IdentityError;

pub(crate) const CA_CERT: &str = "ca.pem";
pub(crate) const CA_KEY: &str = "ca-key.pem";
pub(crate) const NODE_CERT: &str = "node.pem";
pub(crate) const NODE_KEY: &str = "node-key.pem";

/// The journal that holds the new contents of a node's three files while they are replaced.
const JOURNAL: &str = "node-next.pem";
/// The maximum size of the journal. Certificates and keys are far smaller.
const MAX_JOURNAL_BYTES: u64 = 64 << 10;
/// Separates the files in the journal. It cannot occur in PEM.
const JOURNAL_SEPARATOR: &str = "\n=== next file ===\n";

/// Reads a certificate or a key.
pub(crate) fn read(path: &Path) -> Result<String, IdentityError> {
    pem::read(path).map_err(|error| IdentityError::File { path: path.display().to_string(), error })
}

/// Writes the node's new key, its certificate and the CA certificate to the journal.
pub(crate) fn write_journal(dir: &Path, texts: [&str; 3]) -> Result<(), IdentityError> {
    write_secret(&dir.join(JOURNAL), &texts.join(JOURNAL_SEPARATOR))
}

/// Writes the three files from the journal, if there is one, and removes it. This also recovers
/// from a crash.
pub(crate) fn apply_journal(dir: &Path) -> Result<(), IdentityError> {
    let journal = dir.join(JOURNAL);
    if !journal.exists() {
        return Ok(());
    }
    let failed = |error| IdentityError::File { path: journal.display().to_string(), error };
    let text = text::read(&journal, MAX_JOURNAL_BYTES).map_err(failed)?;
    let parts: Vec<&str> = text.split(JOURNAL_SEPARATOR).collect();
    let [key, cert, ca] = parts.as_slice() else {
        let reason = "the journal is corrupt (expected three parts); remove it";
        return Err(failed(std::io::Error::other(reason)));
    };
    write_secret(&dir.join(NODE_KEY), key)?;
    write(&dir.join(NODE_CERT), cert)?;
    write(&dir.join(CA_CERT), ca)?;
    fs::remove_file(&journal).map_err(failed)
}

/// Writes a world-readable file.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), IdentityError> {
    write_mode(path, text, 0o644)
}

/// Writes a file that only its owner can read.
pub(crate) fn write_secret(path: &Path, text: &str) -> Result<(), IdentityError> {
    write_mode(path, text, 0o600)
}

/// Writes a temporary file with the final mode and renames it, so that a crash leaves either the
/// old or the new file and a key is never readable by others.
fn write_mode(path: &Path, text: &str, mode: u32) -> Result<(), IdentityError> {
    let failed = |error| IdentityError::File { path: path.display().to_string(), error };
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).map_err(failed)?;
    }
    let temp_path = path.with_extension("new");
    match fs::remove_file(&temp_path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temp_path);
    let mut file = file.map_err(failed)?;
    file.write_all(text.as_bytes()).map_err(failed)?;
    file.sync_all().map_err(failed)?;
    fs::rename(&temp_path, path).map_err(failed)
}
