//! Reads a log without changing it. The engine truncates and creates files when it opens a log, so
//! it is given a temporary copy.

use std::fs;
use std::io;
use std::path::Path;

use tempfile::TempDir;

use super::files::{has_entries, is_not_found};
use super::log::{CONFIRMED_FILE, LogOptions, ShardLog};
use super::log_files::corruption_of;
use super::{LOG_DIR, StoreError};

pub struct LogCopy {
    /// `None` if no part of the log can be read.
    pub log: Option<ShardLog>,
    /// Why the log may lack acknowledged records.
    pub damage: Option<String>,
    /// Dropped after the log.
    _dir: Option<TempDir>,
}

impl LogCopy {
    /// Opens the log of the store in `dir`.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        let path = dir.join(LOG_DIR);
        let failed = |error: &dyn std::fmt::Display| {
            StoreError::Io(format!(
                "failed to read a temporary copy of {}: {error}",
                path.display()
            ))
        };
        let mut damage = None;
        if has_entries(&path).map_err(|error| failed(&error))? {
            for skips_damage in [false, true] {
                // A container may have no temporary directory, or a small one.
                let copy = copy_log(dir, &std::env::temp_dir())
                    .or_else(|_| copy_log(dir, dir))
                    .map_err(|error| failed(&error))?;
                let options = LogOptions { skips_damage, ..LogOptions::default() };
                match ShardLog::open(&copy.path().join(LOG_DIR), &options) {
                    Ok(log) => {
                        let truncated = || "the log lacks acknowledged writes".to_owned();
                        let damage = damage.or(log.was_truncated().then(truncated));
                        return Ok(Self { log: Some(log), damage, _dir: Some(copy) });
                    }
                    Err(error) => {
                        let reason = corruption_of(&error).ok_or_else(|| failed(&error))?;
                        damage.get_or_insert(format!("the log is corrupt ({reason})"));
                    }
                }
            }
        }
        let damage = damage.unwrap_or_else(|| "the log is missing".to_owned());
        Ok(Self { log: None, damage: Some(damage), _dir: None })
    }
}

fn copy_log(dir: &Path, into: &Path) -> io::Result<TempDir> {
    let copy = tempfile::Builder::new().prefix("faasm-log-").tempdir_in(into)?;
    let log = copy.path().join(LOG_DIR);
    fs::create_dir(&log)?;
    // The copies get their own permissions, in case the originals are read-only.
    let copy_file = |from: &Path, to: &Path| {
        io::copy(&mut fs::File::open(from)?, &mut fs::File::create(to)?).map(drop)
    };
    for entry in fs::read_dir(dir.join(LOG_DIR))? {
        let entry = entry?;
        if entry.path().is_file() {
            copy_file(&entry.path(), &log.join(entry.file_name()))?;
        }
    }
    match copy_file(&dir.join(CONFIRMED_FILE), &copy.path().join(CONFIRMED_FILE)) {
        Err(error) if !is_not_found(&error) => Err(error),
        _ => Ok(copy),
    }
}
