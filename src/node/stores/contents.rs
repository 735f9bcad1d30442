//! Which stores a data directory has, and which of them it should have.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use faasm_consensus::recovery::has_log;

use super::error::{StoreCheckError, io_error};
use crate::{BLOBS_DIR, RAFT_DIR, STATE_DIR};

pub const STATE_LOG: &str = "log";
pub const STATE_VALUES: &str = "values";
/// The first of the subdirectories that the blob store creates, named by a hexadecimal digit.
pub const FIRST_BLOB_DIRECTORY: &str = "0";
/// Every release writes this file once the node has a session, and so after it has created all
/// stores.
const MEMBERS_FILE: &str = "members.json";

/// The parts that exist and are not empty, in the order in which a first start creates them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DirectoryContents {
    pub raft: bool,
    pub blobs: bool,
    pub state_log: bool,
    pub state_values: bool,
    /// Whether a label or the member list shows that a start has completed.
    pub has_completed_start: bool,
}

impl DirectoryContents {
    /// An error is never taken for an absence.
    pub fn read(dir: &Path, has_label: bool) -> Result<Self, StoreCheckError> {
        let raft = dir.join(RAFT_DIR);
        let state = dir.join(STATE_DIR);
        let is_digit = |name: &str| name.len() == 1 && name.bytes().all(|b| b.is_ascii_hexdigit());
        Ok(Self {
            raft: has_log(&raft).map_err(io_error(&raft))?,
            blobs: has_entry(&dir.join(BLOBS_DIR), is_digit)?,
            state_log: has_content(&state.join(STATE_LOG))?,
            state_values: has_content(&state.join(STATE_VALUES))?,
            has_completed_start: has_label || exists(&dir.join(MEMBERS_FILE))?,
        })
    }

    /// The parts that must have existed, because a later one does. An interrupted first start
    /// leaves no gap in their order.
    pub fn lost(self) -> LostParts {
        let Self { raft, blobs, state_log, state_values, has_completed_start } = self;
        let had_state_log = state_values || has_completed_start;
        let had_blobs = state_log || had_state_log;
        let had_raft = blobs || had_blobs;
        LostParts {
            raft: had_raft && !raft,
            blobs: had_blobs && !blobs,
            state_log: had_state_log && !state_log,
            state_values: has_completed_start && !state_values,
        }
    }

    pub fn is_unused(self) -> bool {
        self == Self::default()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LostParts {
    pub raft: bool,
    pub blobs: bool,
    pub state_log: bool,
    pub state_values: bool,
}

impl LostParts {
    /// The state's directory, or the one part of it that is lost.
    pub fn state_path(self, dir: &Path) -> Option<PathBuf> {
        let state = dir.join(STATE_DIR);
        match (self.state_log, self.state_values) {
            (true, true) => Some(state),
            (true, false) => Some(state.join(STATE_LOG)),
            (false, true) => Some(state.join(STATE_VALUES)),
            (false, false) => None,
        }
    }
}

pub fn exists(path: &Path) -> Result<bool, StoreCheckError> {
    path.try_exists().map_err(io_error(path))
}

/// A new file system that is mounted on the directory counts as empty.
pub fn has_content(dir: &Path) -> Result<bool, StoreCheckError> {
    has_entry(dir, |name| name != "lost+found")
}

fn has_entry(dir: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<bool, StoreCheckError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        entries => entries.map_err(io_error(dir))?,
    };
    for entry in entries {
        if is_wanted(&entry.map_err(io_error(dir))?.file_name().to_string_lossy()) {
            return Ok(true);
        }
    }
    Ok(false)
}
