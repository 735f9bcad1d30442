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

use super::signals::TerminationSignal;
use super::workdir::{FileStamp, JobWorkdir, stamp};
use crate::client::ClusterClient;
use crate::exit::CliResult;

/// Minimum pause between two rounds.
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(400);
/// The pause is at least this multiple of the duration of the last round.
const PAUSE_FACTOR: u32 = 3;
/// Larger files are downloaded when the job completes, and are not uploaded while it runs.
const MAX_SYNCED_FILE_BYTES: u64 = 4 << 20;
/// Limits on the number and the depth of local files, which keep a scan fast.
const MAX_SCANNED_FILES: usize = 200_000;
const MAX_DEPTH: usize = 16;
/// Synchronisation stops after this many consecutive failures.
const MAX_FAILURES: u32 = 20;

/// A handle for the background thread that synchronises the directory.
pub struct WorkdirSync {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl WorkdirSync {
    pub fn start(
        client: Arc<ClusterClient>,
        call: String,
        workdir: Arc<Mutex<JobWorkdir>>,
        signal: TerminationSignal,
    ) -> Self {
        let (stop, stopped) = mpsc::channel::<()>();
        let root = workdir.lock().root().to_owned();
        let mut live =
            WorkdirSyncState { client, call, workdir, signal, since: 0, seen: scan(&root), root };
        let thread = std::thread::spawn(move || {
            let (mut failures, mut pause) = (0, MIN_SYNC_INTERVAL);
            while failures < MAX_FAILURES
                && stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
            {
                let started = Instant::now();
                // The final download makes up for a failed round.
                failures = if live.step().is_ok() { 0 } else { failures + 1 };
                pause = MIN_SYNC_INTERVAL.max(started.elapsed() * PAUSE_FACTOR);
            }
        });
        Self { stop, thread }
    }

    /// Stops synchronising after the current round.
    pub fn finish(self) {
        drop(self.stop);
        // The thread can only fail by panicking, which has already been reported.
        let _ = self.thread.join();
    }
}

struct WorkdirSyncState {
    client: Arc<ClusterClient>,
    call: String,
    workdir: Arc<Mutex<JobWorkdir>>,
    /// After a signal nothing is exchanged. The job's files may have been gathered already, and
    /// their older contents would replace what counts as sent.
    signal: TerminationSignal,
    root: PathBuf,
    /// The cursor from the job's last listing.
    since: u64,
    /// The local files at the last scan.
    seen: HashMap<PathBuf, FileStamp>,
}

impl WorkdirSyncState {
    fn step(&mut self) -> CliResult<()> {
        let written = self.client.job_files(&self.call, Some(self.since))?;
        let mut conflicts = HashSet::new();
        for file in written.files.iter().filter(|file| file.size <= MAX_SYNCED_FILE_BYTES) {
            let path = Path::new(&file.path);
            if !self.workdir.lock().accepts(path) {
                continue;
            }
            let content = self.client.read_job_file(&self.call, path)?;
            if self.signal.exit_code().is_some() {
                return Ok(());
            }
            let mode = u32::from_str_radix(&file.mode, 8).ok();
            if !self.workdir.lock().receive(path, &content, mode) {
                conflicts.insert(path.to_owned());
            } else if let Ok(metadata) = path.metadata() {
                self.seen.insert(path.to_owned(), stamp(&metadata));
            }
        }
        self.since = written.at;
        self.upload_changes(&conflicts)
    }

    /// Uploads the local changes since the last scan, except for `conflicts`, which the ranks
    /// changed too. The ranks' version of those is saved under another name when the job completes.
    fn upload_changes(&mut self, conflicts: &HashSet<PathBuf>) -> CliResult<()> {
        let now = scan(&self.root);
        if self.signal.exit_code().is_some() {
            return Ok(());
        }
        let changed = now.iter().filter(|(path, stamp)| self.seen.get(*path) != Some(*stamp));
        for (path, _) in changed.filter(|(path, _)| !conflicts.contains(*path)) {
            let Ok(content) = fs::read(path) else { continue };
            self.client.put_job_file(&self.call, path, &content)?;
            self.workdir.lock().record_upload(path, &content);
        }
        for path in self.seen.keys().filter(|path| !now.contains_key(*path) && !path.exists()) {
            // The ranks may not have it, or have removed it too.
            let _gone = self.client.delete_job_file(&self.call, path);
        }
        self.seen = now;
        Ok(())
    }
}

/// Returns the stamps of the local files that may be uploaded to a running job.
fn scan(root: &Path) -> HashMap<PathBuf, FileStamp> {
    let (mut found, mut pending) = (HashMap::new(), vec![(root.to_owned(), 0)]);
    // Skip the files to which this process's stdout and stderr are redirected.
    let redirected = [1, 2].map(|fd| {
        fs::metadata(format!("/proc/self/fd/{fd}")).ok().map(|metadata| stamp(&metadata))
    });
    while let Some((directory, depth)) = pending.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
            let stamp = stamp(&metadata);
            let is_redirected = redirected.iter().flatten().any(|file| file.is_same_file(&stamp));
            let is_small_file = metadata.is_file() && metadata.len() <= MAX_SYNCED_FILE_BYTES;
            if is_hidden || found.len() >= MAX_SCANNED_FILES {
                continue;
            }
            if metadata.is_dir() && depth < MAX_DEPTH {
                pending.push((entry.path(), depth + 1));
            } else if is_small_file && !is_redirected {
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
    fn hidden_and_large_files_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("sub/.git")).unwrap();
        for name in ["STOP", "sub/in", ".hidden", "sub/.git/x"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        fs::File::create(dir.path().join("long"))
            .unwrap()
            .set_len(MAX_SYNCED_FILE_BYTES + 1)
            .unwrap();
        let mut found: Vec<_> = scan(dir.path()).into_keys().collect();
        found.sort();
        assert_eq!(found, ["STOP", "sub/in"].map(|name| dir.path().join(name)));
    }
}
