//! Certificates and keys on disk.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::config::{pem, text};
use crate::net::identity_error::IdentityError;

/// The authority's certificate.
pub(super) const CA_CERT: &str = "ca.pem";
/// The authority's private key.
pub(super) const CA_KEY: &str = "ca-key.pem";
/// A node's certificate.
pub(super) const NODE_CERT: &str = "node.pem";
/// A node's private key.
pub(super) const NODE_KEY: &str = "node-key.pem";

/// Holds the new texts of a node's three files while those are written.
const JOURNAL: &str = "node-next.pem";
/// Its largest size, in bytes; certificates and keys are far smaller.
const MAX_JOURNAL: u64 = 64 << 10;
/// Separates the texts in it; no PEM contains this.
const BETWEEN: &str = "\n=== next file ===\n";

/// Reads a certificate or a key.
pub(super) fn read(path: &Path) -> Result<String, IdentityError> {
    pem::read(path)
        .map_err(|source| IdentityError::File { path: path.display().to_string(), source })
}

/// Records the new texts of the node's key, its certificate and the authority's.
pub(super) fn begin(dir: &Path, texts: [&str; 3]) -> Result<(), IdentityError> {
    write_secret(&dir.join(JOURNAL), &texts.join(BETWEEN))
}

/// Writes the three files from the record, if there is one, also after a crash.
pub(super) fn finish(dir: &Path) -> Result<(), IdentityError> {
    let journal = dir.join(JOURNAL);
    if !journal.exists() {
        return Ok(());
    }
    let failed = |source| IdentityError::File { path: journal.display().to_string(), source };
    let text = text::read(&journal, MAX_JOURNAL).map_err(failed)?;
    let parts: Vec<&str> = text.split(BETWEEN).collect();
    let [key, cert, ca] = parts.as_slice() else {
        return Err(failed(std::io::Error::other("it should have three parts: remove it")));
    };
    write_secret(&dir.join(NODE_KEY), key)?;
    write(&dir.join(NODE_CERT), cert)?;
    write(&dir.join(CA_CERT), ca)?;
    fs::remove_file(&journal).map_err(failed)
}

/// Writes a file that anyone may read.
pub(super) fn write(path: &Path, text: &str) -> Result<(), IdentityError> {
    write_mode(path, text, 0o644)
}

/// Writes a file for its owner only.
pub(super) fn write_secret(path: &Path, text: &str) -> Result<(), IdentityError> {
    write_mode(path, text, 0o600)
}

/// Writes a new file and renames it: a crash leaves the old file or the new one, and others cannot
/// read a key even for a moment.
fn write_mode(path: &Path, text: &str, mode: u32) -> Result<(), IdentityError> {
    let failed = |source| IdentityError::File { path: path.display().to_string(), source };
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).map_err(failed)?;
    }
    let fresh = path.with_extension("new");
    match fs::remove_file(&fresh) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(mode).open(&fresh).map_err(failed)?;
    file.write_all(text.as_bytes()).map_err(failed)?;
    file.sync_all().map_err(failed)?;
    fs::rename(&fresh, path).map_err(failed)
}
