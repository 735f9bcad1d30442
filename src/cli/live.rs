//! The folder of a job that runs: what its ranks write appears here within a second, and what its user changes
//! here reaches them.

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

/// Between two looks; and how many times as long as a look takes.
const STEP: Duration = Duration::from_millis(400);
const TIMES: u32 = 3;
/// Longer files come when the job has ended, and are not sent to one that runs.
const MOST: u64 = 4 << 20;
/// Files that are looked at here, and how deep in the folder: a look must be quick.
const MAX_SEEN: usize = 200_000;
const MAX_DEPTH: usize = 16;
/// After so many failures in a row nothing more is tried.
const FAILURES: u32 = 20;

/// Keeps a folder in step with a job, on a thread of its own.
pub struct LiveFolder {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl LiveFolder {
    /// From now on.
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
                // What goes wrong here is made good when the job has ended.
                failures = if live.step().is_ok() { 0 } else { failures + 1 };
                pause = STEP.max(begun.elapsed() * TIMES);
            }
        });
        Self { stop, thread }
    }

    /// The job has ended. What is under way is finished.
    pub fn end(self) {
        drop(self.stop);
        // It says nothing, and cannot fail but by a panic, which has been told.
        let _ = self.thread.join();
    }
}

struct LiveState {
    client: Arc<ClusterClient>,
    call: String,
    folder: Arc<Mutex<Folder>>,
    /// After a signal nothing is exchanged. The job's files may have been gathered already, and their
    /// older contents would replace what counts as sent.
    signal: Stopped,
    home: PathBuf,
    /// What the last answer said.
    since: u64,
    /// Files of this folder as they were at the last look.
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

    /// Sends what changed here since the last look, but for what the ranks changed, too: both stay where they are, and
    /// what the ranks have gets a name of its own when the job has ended.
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

/// The files of a folder that may go to a job which runs, as they are now.
fn scan(home: &Path) -> HashMap<PathBuf, FileStamp> {
    let (mut found, mut left) = (HashMap::new(), vec![(home.to_owned(), 0)]);
    // What this process prints into is no file for the ranks.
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
