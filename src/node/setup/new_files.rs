//! Creates the keys, certificates and tokens of a new node or cluster without replacing the
//! operator's files.
//!
//! An interrupted setup must be repeatable, so the next one has to delete what it left. Before a
//! setup writes a file, it therefore records the hash of the contents. Only a file with a recorded
//! hash is deleted.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::atomic_file::{remove_if_present, write_secret};
use super::error::{SetupError, file_error};

const RECORD_FILE: &str = "unfinished-setup";

/// The record of the files that a setup has written. It exists until the setup is complete.
pub struct SetupRecord {
    dir: PathBuf,
}

impl SetupRecord {
    /// The record that is kept in `dir`.
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    fn path(&self) -> PathBuf {
        self.dir.join(RECORD_FILE)
    }

    pub fn exists(&self) -> Result<bool, SetupError> {
        Ok(read_if_present(&self.path())?.is_some())
    }

    /// Makes way for a new file, by deleting what an interrupted setup left at `path`. Any other
    /// file is an error, unless `is_usable` accepts its contents.
    pub fn clear(&self, path: &Path, is_usable: impl Fn(&str) -> bool) -> Result<(), SetupError> {
        let Some(found) = read_if_present(path)? else { return Ok(()) };
        if is_usable(&found) {
            return Ok(());
        }
        let recorded = read_if_present(&self.path())?.unwrap_or_default();
        let found = hash(&found);
        if !recorded.lines().any(|line| line == found) {
            return Err(SetupError::WouldReplace(path.to_owned()));
        }
        remove_if_present(path).map_err(file_error(path))
    }

    /// Durably records the contents of files that are about to be written.
    pub fn add(&self, contents: &[&str]) -> Result<(), SetupError> {
        let recorded = read_if_present(&self.path())?.unwrap_or_default();
        let mut hashes: Vec<String> = recorded.lines().map(str::to_owned).collect();
        hashes.extend(contents.iter().map(|text| hash(text)));
        hashes.sort();
        hashes.dedup();
        fs::create_dir_all(&self.dir).map_err(file_error(&self.dir))?;
        write_secret(&self.path(), &hashes.join("\n"))
    }

    /// Writes a secret to `path`, unless the file already has it.
    pub fn create_secret(&self, path: &Path, secret: &str) -> Result<(), SetupError> {
        self.clear(path, |found| found.trim() == secret)?;
        if read_if_present(path)?.is_some() {
            return Ok(());
        }
        self.add(&[secret])?;
        write_secret(path, secret)
    }

    /// Ends the setup. Its files are never deleted after this.
    pub fn finish(&self) -> Result<(), SetupError> {
        let path = self.path();
        // This avoids an error on a read-only file system.
        if !self.exists()? {
            return Ok(());
        }
        remove_if_present(&path).map_err(file_error(&path))
    }
}

fn hash(text: &str) -> String {
    blake3::hash(text.trim().as_bytes()).to_string()
}

/// A symbolic link whose target is missing is an error, because writing would replace the link.
pub(super) fn read_if_present(path: &Path) -> Result<Option<String>, SetupError> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => Ok(None),
        bytes => Ok(Some(String::from_utf8_lossy(&bytes.map_err(file_error(path))?).into_owned())),
    }
}
