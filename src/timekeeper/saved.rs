//! The timekeeper's files in the data directory. The saved estimate lets a node recognize a step
//! that happened while it was down, unless the machine has rebooted.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::estimate::{ClockReading, TimeEstimate};
use crate::problem::ACCEPT_FILE;

const CLOCK_FILE: &str = "clock.json";
const TEMPORARY_FILE: &str = "clock.json.tmp";
const FORMAT: u32 = 1;
/// Linux generates a new id at every boot.
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Serialize, Deserialize)]
struct SavedClock {
    format: u32,
    boot_id: Option<String>,
    estimate: TimeEstimate,
}

#[derive(Clone)]
pub struct ClockFiles {
    dir: PathBuf,
    /// Without one, every start counts as a reboot.
    boot_id: Option<String>,
}

impl ClockFiles {
    pub fn new(dir: PathBuf) -> Self {
        let boot_id = fs::read_to_string(BOOT_ID_PATH).ok().map(|id| id.trim().to_owned());
        Self { dir, boot_id }
    }

    /// Resumes the saved estimate. Without one, the node last ran when it last wrote to `log_dir`.
    pub fn load(&self, log_dir: &Path, reading: ClockReading) -> TimeEstimate {
        let path = self.dir.join(CLOCK_FILE);
        match read(&path) {
            Ok(SavedClock { boot_id, estimate, .. }) => {
                return estimate.resume(reading, boot_id.is_some() && boot_id == self.boot_id);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                let path = path.display();
                tracing::warn!(%path, %error, "failed to read the saved time; using the system clock");
            }
        }
        TimeEstimate::new(reading, last_write_ms(log_dir))
    }

    /// The file is not synced, and a failure is only logged, because the node can do without it.
    pub fn save(&self, estimate: &TimeEstimate) {
        let boot_id = self.boot_id.clone();
        let saved = SavedClock { format: FORMAT, boot_id, estimate: estimate.clone() };
        let json = serde_json::to_vec(&saved).expect("an estimate consists of numbers");
        let path = self.dir.join(CLOCK_FILE);
        let temporary = self.dir.join(TEMPORARY_FILE);
        if let Err(error) = fs::write(&temporary, json).and_then(|()| fs::rename(&temporary, &path))
        {
            tracing::warn!(path = %path.display(), %error, "failed to save the time; will retry");
        }
    }

    /// Whether the operator has asked to accept the system clock. The request counts only once it
    /// is removed, because it must not apply to a later step.
    pub fn take_acceptance(&self) -> bool {
        let path = self.dir.join(ACCEPT_FILE);
        path.exists() && fs::remove_file(path).is_ok()
    }
}

fn read(path: &Path) -> io::Result<SavedClock> {
    let saved: SavedClock = serde_json::from_slice(&fs::read(path)?)?;
    if saved.format != FORMAT || !saved.estimate.is_valid() {
        let reason = "it has an unknown format or an invalid value";
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(saved)
}

/// The newest modification time of the files below a directory. Skipping a file that cannot be
/// examined only makes the result earlier, which is the safe direction.
fn last_write_ms(dir: &Path) -> Option<i64> {
    let modified_ms = |entry: fs::DirEntry| {
        let metadata = entry.metadata().ok()?;
        if metadata.is_dir() {
            return last_write_ms(&entry.path());
        }
        i64::try_from(metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
    };
    fs::read_dir(dir).ok()?.flatten().filter_map(modified_ms).max()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const FIRST: ClockReading = ClockReading { boot_ms: 1_000, system_ms: 20_000 * DAY_MS };
    const A_DAY_AHEAD: ClockReading = ClockReading { system_ms: 20_001 * DAY_MS, ..FIRST };

    fn files(dir: &Path, boot_id: Option<&str>) -> ClockFiles {
        ClockFiles { dir: dir.to_owned(), boot_id: boot_id.map(str::to_owned) }
    }

    #[test]
    fn a_later_time_is_a_step_only_within_one_boot() {
        let dir = tempfile::tempdir().unwrap();
        let error_ms = |saved_in, loaded_in| {
            files(dir.path(), saved_in).save(&TimeEstimate::new(FIRST, None));
            files(dir.path(), loaded_in).load(dir.path(), A_DAY_AHEAD).system_error_ms()
        };
        assert_eq!(error_ms(Some("a"), Some("a")), DAY_MS);
        assert_eq!(error_ms(Some("a"), Some("b")), 0);
        assert_eq!(error_ms(None, None), 0);
    }

    #[test]
    fn without_a_valid_file_the_log_shows_when_the_node_last_ran() {
        let dir = tempfile::tempdir().unwrap();
        let log_dir = dir.path().join("raft");
        fs::create_dir_all(log_dir.join("log")).unwrap();
        let written_at = UNIX_EPOCH + Duration::from_millis(FIRST.system_ms as u64);
        fs::File::create(log_dir.join("log/1")).unwrap().set_modified(written_at).unwrap();
        let files = files(dir.path(), Some("a"));
        files.save(&TimeEstimate::new(FIRST, None));
        let valid = fs::read_to_string(dir.path().join(CLOCK_FILE)).unwrap();
        let overflowing = valid.replace("\"boot_ms\":1000", &format!("\"boot_ms\":{}", i64::MAX));
        for text in ["", &valid[..20], &overflowing] {
            fs::write(dir.path().join(CLOCK_FILE), text).unwrap();
            let estimate = files.load(&log_dir, A_DAY_AHEAD);
            assert_eq!(estimate.problem(), None);
            assert_eq!(estimate.expiry_time().unverified_ms, DAY_MS as u64);
        }
    }
}
