//! The keys, files and settings with which raft-engine stores the Raft log, and the meaning of its
//! errors.

use std::path::Path;
use std::sync::Arc;

use raft::eraftpb::Entry;
use raft_engine::env::FileSystem;
use raft_engine::{Config, Engine, MessageExt, ReadableSize};

use super::engine_panic::catch_open_panic;
use super::log::DiskError;

/// The only group in the engine.
pub const GROUP: u64 = 1;
/// The version of the key layout.
pub const FORMAT: u64 = 2;
/// The size at which the engine starts a new log file.
const FILE_SIZE: ReadableSize = ReadableSize::mb(8);
/// The total size above which the engine rewrites and deletes old files.
const PURGE_SIZE: ReadableSize = ReadableSize::mb(32);

pub const KEY_FORMAT: &[u8] = b"format";
pub const KEY_HARD_STATE: &[u8] = b"hard-state";
pub const KEY_BASE: &[u8] = b"base";
pub const KEY_LOG_ID: &[u8] = b"birth";
pub const KEY_WITNESSED: &[u8] = b"witnessed";
pub const KEY_SNAPSHOT: &[u8] = b"snapshot";
pub const KEY_WRITES: &[u8] = b"writes";
pub const KEY_ERASED: &[u8] = b"erased";

pub const LOG: &str = "log";
pub const MARKER_FILE: &str = "confirmed";
/// While the log is rewritten, the directories of its copy and of its original.
pub const NEW_LOG: &str = "log.new";
pub const OLD_LOG: &str = "log.old";

pub struct LogEntries;

impl MessageExt for LogEntries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

pub fn open_engine<F: FileSystem>(path: &Path, files: F) -> raft_engine::Result<Engine<F>> {
    let not_utf8 = || std::io::Error::other("the path is not valid UTF-8");
    let config = Config {
        dir: path.to_str().ok_or_else(not_utf8)?.to_owned(),
        target_file_size: FILE_SIZE,
        purge_threshold: PURGE_SIZE,
        recovery_threads: 1,
        enable_log_recycle: false,
        ..Config::default()
    };
    catch_open_panic(path, || Engine::open_with_file_system(config, Arc::new(files)))
}

pub fn engine_error(what: &str, error: raft_engine::Error) -> DiskError {
    match error {
        raft_engine::Error::Io(error) => DiskError::from_io(what, &error),
        // The engine returns this only if the disk is full, after it has tried a new file.
        raft_engine::Error::TryAgain(reason) => DiskError::Full { what: what.into(), reason },
        other => DiskError::io(what, other),
    }
}

pub fn open_error(path: &Path, error: raft_engine::Error) -> DiskError {
    let what = path.display().to_string();
    match error {
        raft_engine::Error::Corruption(reason) => DiskError::Corrupt { what, reason },
        // The engine tried to truncate a corrupt file other than the last one, which it has opened
        // read-only.
        raft_engine::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidInput => {
            DiskError::Corrupt { what, reason: error.to_string() }
        }
        other => engine_error(&format!("opening {what}"), other),
    }
}
