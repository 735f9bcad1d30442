//! Synchronises the working directory with a running job (`--in-place`). Files that ranks write
//! appear locally within about a second, and local changes are uploaded to the job.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::client::ClusterClient;
use super::exit::CliError;
use super::folder::{FileStamp, Folder, stamp};
use super::stopped::Stopped;

/// Minimum pause between two rounds.
const STEP: Duration = Duration::from_millis(400);
/// The pause is at least this multiple of the duration of the last round.
const TIMES: u32 = 3;
/// Larger files are downloaded when the job completes, and are not uploaded while it runs.
const MOST: u64 = 4 << 20;
/// Limits on the number and the depth of local files, which keep a scan fast.
const MAX_SEEN: usize = 200_000;
const MAX_DEPTH: usize = 16;
/// Synchronisation stops after this many consecutive failures.
const FAILURES: u32 = 20;

/// A handle for the background thread that synchronises the directory.
pub struct LiveFolder {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl LiveFolder {
    pub fn follow(
        client: Arc<ClusterClient>,
        call: String,
        folder: Arc<Mutex<Folder>>,
        signal: Stopped,
    ) -> Self {
        let (stop, stopped) = mpsc::channel::<()>();
        let home = folder.lock().home().to_owned();
        let mut live =
            LiveState { client, call, folder, signal, since: 0, seen: scan(&home), home };
        let thread = std::thread::spawn(move || {
            let (mut failures, mut pause) = (0, STEP);
            while failures < FAILURES
                && stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
            {
                let begun = Instant::now();
                // The final download makes up for a failed round.
                failures = if live.step().is_ok() { 0 } else { failures + 1 };
                pause = STEP.max(begun.elapsed() * TIMES);
            }
        });
        Self { stop, thread }
    }

    /// Stops synchronising after the current round.
    pub fn end(self) {
        drop(self.stop);
        // The thread can only fail by panicking, which has already been reported.
        let _ = self.thread.join();
    }
}

struct LiveState {
    client: Arc<ClusterClient>,
    call: String,
    folder: Arc<Mutex<Folder>>,
    /// After a signal nothing is exchanged. The job's files may have been gathered already, and
    /// their older contents would replace what counts as sent.
    signal: Stopped,
    home: PathBuf,
    /// The cursor from the job's last listing.
    since: u64,
    /// The local files at the last scan.
    seen: HashMap<PathBuf, FileStamp>,
}

impl LiveState {
    fn step(&mut self) -> Result<(), CliError> {
        let written = self.client.job_files(&self.call, Some(self.since))?;
        let mut both = HashSet::new();
        for file in written.files.iter().filter(|file| file.size <= MOST) {
            let path = Path::new(&file.path);
            if !self.folder.lock().takes(path) {
                continue;
            }
            let content = self.client.read_job_file(&self.call, path)?;
            if self.signal.code().is_some() {
                return Ok(());
            }
            let mode = u32::from_str_radix(&file.mode, 8).ok();
            if !self.folder.lock().receive(path, &content, mode) {
                both.insert(path.to_owned());
            } else if let Ok(about) = path.metadata() {
                self.seen.insert(path.to_owned(), stamp(&about));
            }
        }
        self.since = written.at;
        self.send(&both)
    }

    /// Uploads the local changes since the last scan, except for `conflicts`, which the ranks
    /// changed too. The ranks' version of those is saved under another name when the job completes.
    fn send(&mut self, both: &HashSet<PathBuf>) -> Result<(), CliError> {
        let now = scan(&self.home);
        if self.signal.code().is_some() {
            return Ok(());
        }
        let changed = now.iter().filter(|(path, stamp)| self.seen.get(*path) != Some(*stamp));
        let changed: Vec<PathBuf> =
            changed.map(|(path, _)| path.clone()).filter(|path| !both.contains(path)).collect();
        for path in changed {
            let Ok(content) = fs::read(&path) else { continue };
            self.client.put_job_file(&self.call, &path, &content)?;
            self.folder.lock().gave(&path, &content);
        }
        let gone: Vec<PathBuf> = self
            .seen
            .keys()
            .filter(|path| !now.contains_key(*path) && !path.exists())
            .cloned()
            .collect();
        for path in gone {
            // The ranks may not have it, or have removed it too.
            let _gone = self.client.delete_job_file(&self.call, &path);
        }
        self.seen = now;
        Ok(())
    }
}

/// Returns the stamps of the local files that may be uploaded to a running job.
fn scan(home: &Path) -> HashMap<PathBuf, FileStamp> {
    let (mut found, mut left) = (HashMap::new(), vec![(home.to_owned(), 0)]);
    // Skip the files to which this process's stdout and stderr are redirected.
    let printed = [1, 2]
        .map(|fd| fs::metadata(format!("/proc/self/fd/{fd}")).ok().map(|about| stamp(&about)));
    while let Some((folder, depth)) = left.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let Ok(about) = entry.metadata() else { continue };
            let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
            let stamp = stamp(&about);
            let is_printed = printed.iter().flatten().any(|printed| printed.is_of(&stamp));
            if is_hidden || found.len() >= MAX_SEEN {
                continue;
            }
            if about.is_dir() && depth < MAX_DEPTH {
                left.push((entry.path(), depth + 1));
            } else if about.is_file() && about.len() <= MOST && !is_printed {
                found.insert(entry.path(), stamp);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_hidden_or_long_is_not_looked_at() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("sub/.git")).unwrap();
        for name in ["STOP", "sub/in", ".hidden", "sub/.git/x"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        fs::File::create(dir.path().join("long")).unwrap().set_len(MOST + 1).unwrap();
        let mut found: Vec<_> = scan(dir.path()).into_keys().collect();
        found.sort();
        assert_eq!(found, ["STOP", "sub/in"].map(|name| dir.path().join(name)));
    }
}
