//! Synchronises the working directory with a running job (`--in-place`). Files that ranks write
//! appear locally within about a second, and local changes are uploaded to the job.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use faasm_api::checkpoints::CheckpointsView;
use parking_lot::Mutex;

use super::signals::TerminationSignal;
use super::sync_journal::SyncJournal;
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
        has_checkpoints: bool,
    ) -> Self {
        let (stop, stopped) = mpsc::channel::<()>();
        let root = workdir.lock().root().to_owned();
        let mut live = WorkdirSyncState {
            client,
            call,
            workdir,
            signal,
            since: 0,
            seen: scan(&root),
            root,
            has_checkpoints,
            journal: SyncJournal::default(),
        };
        let thread = std::thread::spawn(move || {
            let (mut failures, mut pause) = (0, MIN_SYNC_INTERVAL);
            while failures < MAX_FAILURES
                && stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
            {
                let started = Instant::now();
                // The final download makes up for a failed round.
                failures = match live.step() {
                    Ok(()) => 0,
                    Err(error) if has_checkpoints && error.is_transient() => continue,
                    Err(_) => failures + 1,
                };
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
    has_checkpoints: bool,
    journal: SyncJournal,
}

impl WorkdirSyncState {
    fn step(&mut self) -> CliResult<()> {
        if self.has_checkpoints {
            let requested = Instant::now();
            let record = self.client.call(&self.call)?;
            match record.checkpoints {
                Some(history) if record.phase == "running" => {
                    self.follow_rollback(&history, requested)?
                }
                _ => return Ok(()),
            }
        }
        let written = self.client.job_files(&self.call, Some(self.since))?;
        let mut conflicts = HashSet::new();
        for file in &written.files {
            let path = Path::new(&file.path);
            if file.size > MAX_SYNCED_FILE_BYTES {
                self.journal.record_overwrite(path);
                continue;
            }
            if !self.workdir.lock().accepts(path) {
                continue;
            }
            if self.signal.exit_code().is_some() {
                return Ok(());
            }
            if !self.download(path, u32::from_str_radix(&file.mode, 8).ok())? {
                conflicts.insert(path.to_owned());
            }
        }
        self.since = written.at;
        self.upload_changes(&conflicts)
    }

    /// After a restart, repeats the local changes that the job has lost, and reverts the local
    /// copies of its files.
    fn follow_rollback(&mut self, history: &CheckpointsView, requested: Instant) -> CliResult<()> {
        if let Some(lost) = self.journal.lost_uploads(history, requested) {
            lost.iter().try_for_each(|path| self.upload(path))?;
            for path in self.journal.downloads.clone() {
                // A file that the ranks do not create again is removed when the job completes.
                unless_missing(self.download(&path, None).map(drop))?;
            }
            self.since = 0;
        }
        self.journal.acknowledge(history);
        Ok(())
    }

    /// Returns whether the local file was replaced.
    fn download(&mut self, path: &Path, mode: Option<u32>) -> CliResult<bool> {
        let content = self.client.read_job_file(&self.call, path)?;
        let mut workdir = self.workdir.lock();
        let is_echo = workdir.was_synced(path, &content);
        if self.signal.exit_code().is_some() || !workdir.receive(path, &content, mode) {
            return Ok(false);
        }
        if !is_echo {
            self.journal.record_download(path);
        }
        if let Ok(metadata) = path.metadata() {
            self.seen.insert(path.to_owned(), stamp(&metadata));
        }
        Ok(true)
    }

    /// Sends a local file to the job, or removes it there if it is gone.
    fn upload(&mut self, path: &Path) -> CliResult<()> {
        match fs::read(path) {
            Ok(content) => {
                self.client.put_job_file(&self.call, path, &content)?;
                self.workdir.lock().record_upload(path, &content);
            }
            Err(_) if path.exists() => return Ok(()),
            // The ranks may not have it, or have removed it too.
            Err(_) => unless_missing(self.client.delete_job_file(&self.call, path))?,
        }
        self.journal.record_upload(path, Instant::now());
        Ok(())
    }

    /// Uploads the local changes since the last scan, except for `conflicts`, which the ranks
    /// changed too. The ranks' version of those is saved under another name when the job completes.
    fn upload_changes(&mut self, conflicts: &HashSet<PathBuf>) -> CliResult<()> {
        let now = scan(&self.root);
        if self.signal.exit_code().is_some() {
            return Ok(());
        }
        let changed = now.iter().filter(|(path, stamp)| self.seen.get(*path) != Some(*stamp));
        let changed = changed.map(|(path, _)| path).filter(|path| !conflicts.contains(*path));
        let removed = self.seen.keys().filter(|path| !now.contains_key(*path) && !path.exists());
        let paths: Vec<PathBuf> = changed.chain(removed).cloned().collect();
        paths.iter().try_for_each(|path| self.upload(path))?;
        self.seen = now;
        Ok(())
    }
}

/// Ignores the rejection of a request for a path at which the job has no file.
fn unless_missing(result: CliResult<()>) -> CliResult<()> {
    result.or_else(|error| if error.is_transient() { Err(error) } else { Ok(()) })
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
