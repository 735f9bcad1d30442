//! Reads a log without changing it. The engine truncates and creates files when it opens a log, so
//! it is given a temporary copy.

use std::io;
use std::path::Path;

use tempfile::TempDir;

use super::engine_files::corruption_of;
use super::inspection::{LogCondition, inspect};
use super::salvage::SalvagedLog;
use super::{CONFIRMED_FILE, LogOptions, SUMMARY_FILE, ShardLog};
use crate::store::disk::{DiskPath, if_found};
use crate::store::{LOG_DIR, StoreError};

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
    pub fn open(dir: &DiskPath) -> Result<Self, StoreError> {
        let path = dir.join(LOG_DIR);
        let failed = |error: &dyn std::fmt::Display| {
            StoreError::Io(format!("failed to read a temporary copy of {path}: {error}"))
        };
        if let LogCondition::Damaged(damaged) = inspect(dir).map_err(|error| failed(&error))? {
            // A start would do the same. The replicas that lack records report that themselves.
            let salvaged = SalvagedLog::read(&path, damaged).map_err(|error| failed(&error))?;
            let copy = temporary_directory(&std::env::temp_dir())
                .or_else(|_| temporary_directory(dir.as_path()))
                .map_err(|error| failed(&error))?;
            let (log, options) = (DiskPath::os(copy.path().join(LOG_DIR)), LogOptions::default());
            let log = salvaged.write(&log, &options).and_then(|()| ShardLog::open(&log, &options));
            let log = log.map_err(|error| failed(&error))?;
            return Ok(Self { log: Some(log), damage: None, _dir: Some(copy) });
        }
        let mut damage = None;
        if path.has_entries().map_err(|error| failed(&error))? {
            for skips_damage in [false, true] {
                // A container may have no temporary directory, or a small one.
                let copy = copy_log(dir, &std::env::temp_dir())
                    .or_else(|_| copy_log(dir, dir.as_path()))
                    .map_err(|error| failed(&error))?;
                let options = LogOptions { skips_damage, ..LogOptions::default() };
                match ShardLog::open(&DiskPath::os(copy.path().join(LOG_DIR)), &options) {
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

fn temporary_directory(parent: &Path) -> io::Result<TempDir> {
    tempfile::Builder::new().prefix("faasm-log-").tempdir_in(parent)
}

fn copy_log(dir: &DiskPath, into: &Path) -> io::Result<TempDir> {
    let copy = temporary_directory(into)?;
    let log = copy.path().join(LOG_DIR);
    std::fs::create_dir(&log)?;
    for name in dir.join(LOG_DIR).list()? {
        let file = dir.join(LOG_DIR).join(&name);
        if !file.is_dir() {
            std::fs::write(log.join(name), file.read()?)?;
        }
    }
    for name in [CONFIRMED_FILE, SUMMARY_FILE] {
        if let Some(bytes) = if_found(dir.join(name).read())? {
            std::fs::write(copy.path().join(name), bytes)?;
        }
    }
    Ok(copy)
}
