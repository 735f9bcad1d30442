//! The log's [durability marker](faasm_consensus::durability_marker), which has the number of its
//! last durable commit.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use faasm_consensus::durability_marker::{DurabilityMarker, DurabilityMarkerFile};

use crate::store::disk::{DiskFile, DiskPath, OpenMode, if_found, is_medium_error};

/// The file beside the log directory.
pub const CONFIRMED_FILE: &str = "confirmed";
/// A marker counts as lost only if the disk fails to read it this many times.
const READ_ATTEMPTS: usize = 3;

pub struct CommitMarker {
    file: DurabilityMarkerFile,
    is_allocated: bool,
}

impl CommitMarker {
    /// Opens or creates the marker of the store in `dir`, and returns its commit.
    pub fn open(dir: &DiskPath) -> io::Result<(Self, u64)> {
        Self::new(&dir.join(CONFIRMED_FILE).open(OpenMode::Create)?)
    }

    /// Empties a marker that is lost, so that it can be written again.
    fn new(file: &DiskFile) -> io::Result<(Self, u64)> {
        let (file, marker) = match read(file.clone()) {
            Err(error) if is_medium_error(&error) => {
                file.set_len(0)?;
                read(file.clone())?
            }
            result => result?,
        };
        let commit = marker.map_or(0, |marker| marker.writes);
        Ok((Self { file, is_allocated: marker.is_some() }, commit))
    }

    /// Whether the file has a marker, so that overwriting it needs no more space.
    pub fn is_allocated(&self) -> bool {
        self.is_allocated
    }

    pub fn write(&mut self, commit: u64) -> io::Result<()> {
        self.file.write(&DurabilityMarker { writes: commit, ..DurabilityMarker::default() })?;
        self.is_allocated = true;
        Ok(())
    }
}

fn read(
    file: Arc<dyn FileExt + Send + Sync>,
) -> io::Result<(DurabilityMarkerFile, Option<DurabilityMarker>)> {
    for _ in 1..READ_ATTEMPTS {
        match DurabilityMarkerFile::new(file.clone()) {
            Err(error) if is_medium_error(&error) => {}
            result => return result,
        }
    }
    DurabilityMarkerFile::new(file)
}

/// The commit in the marker of the store in `dir`, or 0 if it is lost. Changes nothing.
pub fn confirmed_commit(dir: &DiskPath) -> io::Result<u64> {
    let Some(file) = if_found(dir.join(CONFIRMED_FILE).open(OpenMode::Read))? else { return Ok(0) };
    match read(file) {
        Err(error) if is_medium_error(&error) => Ok(0),
        result => Ok(result?.1.map_or(0, |marker| marker.writes)),
    }
}

/// Raises the marker of the store in `dir`, so that the log is known to be truncated once it is.
pub fn confirm_commit(dir: &DiskPath, commit: u64) -> io::Result<()> {
    let file = dir.join(CONFIRMED_FILE).open(OpenMode::Create)?;
    let (mut marker, confirmed) = CommitMarker::new(&file)?;
    marker.write(commit.max(confirmed))?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::sync::Once;

    use faasm_wire::protocol::PROTOCOL_0_5;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;
    use crate::sim::disk::{CrashKind, SimDisk};
    use crate::store::StoreError;
    use crate::store::log::{LogOptions, ShardLog, summary};

    /// A file whose first read fails.
    struct BrieflyUnreadableFile(File, Once);

    impl FileExt for BrieflyUnreadableFile {
        fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
            if self.1.is_completed() {
                return self.0.read_at(into, offset);
            }
            self.1.call_once(|| {});
            Err(rustix::io::Errno::IO.into())
        }

        fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
            self.0.write_at(bytes, offset)
        }
    }

    #[test]
    fn one_failed_read_does_not_lose_the_marker() {
        let dir = tempfile::tempdir().unwrap();
        confirm_commit(&DiskPath::os(dir.path()), 5).unwrap();
        let file = File::open(dir.path().join(CONFIRMED_FILE)).unwrap();
        let (_, marker) = read(Arc::new(BrieflyUnreadableFile(file, Once::new()))).unwrap();
        assert_eq!(marker.unwrap().writes, 5);
    }

    #[test]
    fn a_commit_fails_unless_the_marker_or_the_summary_records_it() {
        for has_summary in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let options = LogOptions::default();
            if has_summary {
                options.version.raise(PROTOCOL_0_5);
            }
            let log = ShardLog::open(&DiskPath::os(dir.path().join("log")), &options).unwrap();
            log.commit(&[]).unwrap();
            let read_only = File::open(dir.path().join(CONFIRMED_FILE)).unwrap();
            log.commits.lock().marker.file = read(Arc::new(read_only)).unwrap().0;
            assert_eq!(log.commit(&[]).is_ok(), has_summary);
            assert_eq!(log.has_failed(), !has_summary);

            // The next process can acknowledge the commit, so it has to record it.
            drop(log);
            let dir = DiskPath::os(dir.path());
            ShardLog::open(&dir.join("log"), &options).unwrap();
            let summarized = summary::read(&dir).unwrap().commit;
            assert_eq!(confirmed_commit(&dir).unwrap().max(summarized), 2);
        }
    }

    #[test]
    fn a_start_syncs_the_commit_that_it_records() {
        for seed in 0..8 {
            let root = tempfile::tempdir().unwrap();
            let disk = SimDisk::new(root.path().to_owned(), StdRng::seed_from_u64(seed));
            let dir = DiskPath::new(disk.clone(), root.path().join("state"));
            dir.create_dirs().unwrap();
            let open = || ShardLog::open(&dir.join("log"), &LogOptions::default()).unwrap();
            let log = open();
            log.commit(&[]).unwrap();
            // The process ends between the write of a commit and its sync.
            disk.lock().faults.ignores_syncs = true;
            log.commit(&[]).unwrap();
            log.commits.lock().marker.write(1).unwrap();
            drop(log);
            disk.lock().faults.ignores_syncs = false;

            let log = open();
            dir.join(CONFIRMED_FILE).open(OpenMode::Read).unwrap().sync_all().unwrap();
            disk.lock().faults.ignores_syncs = true;
            drop(log);
            disk.lock().crash(CrashKind::PowerFailure);
            assert_eq!(confirmed_commit(&dir).unwrap(), 2);
            assert!(!open().was_truncated(), "seed {seed}");
        }
    }

    #[test]
    fn a_disk_without_space_for_the_marker_rejects_commits_until_it_has_some() {
        let root = tempfile::tempdir().unwrap();
        let disk = SimDisk::new(root.path().to_owned(), StdRng::seed_from_u64(1));
        let dir = DiskPath::new(disk.clone(), root.path().join("state"));
        dir.ensure_dir().unwrap();
        let log = ShardLog::open(&dir.join("log"), &LogOptions::default()).unwrap();
        disk.lock().faults.rejects_new_files = true;
        assert_eq!(log.commit(&[]), Err(StoreError::Full));
        disk.lock().faults.rejects_new_files = false;
        log.commit(&[]).unwrap();
        assert_eq!(confirmed_commit(&dir).unwrap(), 1);
    }

    #[test]
    fn a_marker_that_the_disk_cannot_read_can_be_raised() {
        let root = tempfile::tempdir().unwrap();
        let disk = SimDisk::new(root.path().to_owned(), StdRng::seed_from_u64(1));
        let dir = DiskPath::new(disk.clone(), root.path().join("state"));
        dir.ensure_dir().unwrap();
        confirm_commit(&dir, 5).unwrap();
        disk.lock().tree.files.values_mut().for_each(|file| file.make_unreadable(0));
        assert_eq!(confirmed_commit(&dir).unwrap(), 0);
        confirm_commit(&dir, 7).unwrap();
        assert_eq!(confirmed_commit(&dir).unwrap(), 7);
        confirm_commit(&dir, 6).unwrap();
        assert_eq!(confirmed_commit(&dir).unwrap(), 7);
    }
}
