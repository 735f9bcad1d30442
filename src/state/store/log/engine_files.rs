//! The file system layer under raft-engine. It produces the same file format as the default layer,
//! but makes writes cheaper:
//!
//! - Small writes go into blocks that were zero-filled in advance. With blocks that are only
//!   allocated, every fsync would also have to update the file's extent metadata.
//! - Written data is dropped from the page cache, so that the next write reuses those pages. The
//!   log is rarely read, and a virtual machine may have to fault in each page that it has not used
//!   recently from its host.

use std::collections::BTreeMap;
use std::io::{self, Seek, SeekFrom, Write};
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use faasm_consensus::{UnalignedLogReader, unless_panicking};
use parking_lot::Mutex;
use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};
use raft_engine::{Config, Engine, Error};

use super::batches::LogFileName;
use crate::store::disk::{DiskFile, DiskPath, FileCursor, OpenMode, is_zeros};

/// The file system's block size.
const BLOCK: u64 = 4 << 10;
/// Larger writes do not trigger zero-filling, which would cost more than it saves.
const MAX_SMALL_WRITE: usize = 32 << 10;
/// One zero-fill.
static ZEROS: [u8; 256 << 10] = [0; 256 << 10];

/// An engine that can be dropped on a failed disk.
pub struct LogEngine(Option<Engine<LogFiles>>);

impl Deref for LogEngine {
    type Target = Engine<LogFiles>;

    fn deref(&self) -> &Self::Target {
        self.0.as_ref().expect("only `drop` takes the engine")
    }
}

impl Drop for LogEngine {
    /// The engine syncs its files when it closes them, and panics if that fails. No commit depends
    /// on that sync.
    fn drop(&mut self) {
        let engine = self.0.take();
        if catch_unwind(AssertUnwindSafe(|| drop(engine))).is_err() {
            tracing::warn!("failed to close the state log");
        }
    }
}

/// Receives a file and an offset before recovery cuts off a tail that is not all zeros. If it
/// fails, the file stays unchanged and the log is not opened.
pub type TailHandler = Arc<dyn Fn(&DiskPath, u64) -> io::Result<()> + Send + Sync>;

/// Opens or creates a log, with file recycling disabled.
pub fn open(
    dir: &DiskPath,
    config: Config,
    on_tail: Option<TailHandler>,
) -> raft_engine::Result<LogEngine> {
    let config = Config { enable_log_recycle: false, ..config };
    let files = Arc::new(LogFiles::new(dir.clone(), on_tail));
    let open = || Engine::open_with_file_system(config.clone(), files.clone());
    let open = || open().map(|engine| LogEngine(Some(engine)));
    dir.ensure_dir()?;
    dir.sync_parent()?;
    // A process may have been killed just after it had created the file that receives the commits.
    dir.open(OpenMode::Read)?.sync_all()?;
    // This comes first, because recovery also empties a last file whose header is corrupt.
    let abandoned = abandoned_files(dir)?;
    match open() {
        Err(error) if corruption_of(&error).is_some() && !abandoned.is_empty() => {
            tracing::warn!(files = ?abandoned, "removing empty files, and opening the log again");
            abandoned.iter().try_for_each(|name| dir.join(name).remove_durably())?;
            open()
        }
        opened => opened,
    }
}

/// Describes an error of [`open`] if it means that the log is corrupt.
pub fn corruption_of(error: &Error) -> Option<String> {
    match error {
        Error::Corruption(reason) | Error::InvalidArgument(reason) => Some(reason.clone()),
        // The engine tries to truncate a corrupt file that is not the last, and that it has opened
        // read-only.
        Error::Io(error) if error.kind() == io::ErrorKind::InvalidInput => Some(error.to_string()),
        _ => None,
    }
}

/// The last file of each queue, if it has a predecessor and no data.
///
/// On a full disk, the engine can create the next file but fail to write its header. It then
/// continues in the previous file, although its recovery accepts a torn end only in the last one.
fn abandoned_files(dir: &DiskPath) -> io::Result<Vec<String>> {
    // The names are sequence numbers of a fixed width.
    let names = dir.list()?;
    let mut abandoned = Vec::new();
    for queue in [".raftlog", ".rewrite"] {
        let files: Vec<_> = names.iter().filter(|name| name.ends_with(queue)).collect();
        if let [.., _, last] = files[..]
            && has_only_zeros(&dir.join(last), 0)?
        {
            abandoned.push(last.clone());
        }
    }
    Ok(abandoned)
}

fn has_only_zeros(path: &DiskPath, from: u64) -> io::Result<bool> {
    let mut file = FileCursor { file: path.open(OpenMode::Read)?, offset: from };
    let mut block = vec![0; ZEROS.len()];
    loop {
        match io::Read::read(&mut file, &mut block)? {
            0 => return Ok(true),
            read if !is_zeros(&block[..read]) => return Ok(false),
            _ => {}
        }
    }
}

pub struct LogFiles {
    dir: DiskPath,
    on_tail: Option<TailHandler>,
    /// The number of the next file to delete, by [`LogFileName::is_append`].
    next_deletions: Mutex<BTreeMap<bool, u64>>,
}

impl LogFiles {
    fn new(dir: DiskPath, on_tail: Option<TailHandler>) -> Self {
        Self { dir, on_tail, next_deletions: Mutex::default() }
    }
}

pub struct LogFile {
    file: DiskFile,
    path: DiskPath,
    on_tail: Option<TailHandler>,
}

pub struct LogWriter {
    inner: FileCursor,
    /// The end of the allocated blocks.
    allocated: u64,
    /// The end of the zero-filled blocks.
    filled: u64,
}

impl Handle for LogFile {
    /// Only recovery truncates through a handle.
    fn truncate(&self, offset: usize) -> io::Result<()> {
        if let Some(on_tail) = &self.on_tail
            && !has_only_zeros(&self.path, offset as u64)?
        {
            on_tail(&self.path, offset as u64)?;
        }
        self.file.set_len(offset as u64)
    }

    fn file_size(&self) -> io::Result<usize> {
        usize::try_from(self.file.size()?).map_err(io::Error::other)
    }

    fn sync(&self) -> io::Result<()> {
        unless_panicking(self.file.sync_data())
    }
}

impl FileSystem for LogFiles {
    type Handle = LogFile;
    type Reader = UnalignedLogReader<FileCursor>;
    type Writer = LogWriter;

    /// The engine does not sync the directory after it has created its first file.
    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<LogFile> {
        let path = self.dir.with_path(path.as_ref());
        let file = path.open(OpenMode::Create)?;
        path.sync_parent()?;
        Ok(LogFile { file, path, on_tail: None })
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<LogFile> {
        let path = self.dir.with_path(path.as_ref());
        Ok(match permission {
            Permission::ReadOnly => {
                LogFile { file: path.open(OpenMode::Read)?, path, on_tail: None }
            }
            Permission::ReadWrite => {
                let file = path.open(OpenMode::ReadWrite)?;
                LogFile { file, path, on_tail: self.on_tail.clone() }
            }
        })
    }

    /// The engine deletes the files of a queue in order, but after an error it forgets the rest of
    /// that purge. Those files are deleted here, because a gap would look like a lost file.
    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        let path = self.dir.with_path(path.as_ref());
        let Some(last) = LogFileName::parse(&path.name()) else { return path.remove_durably() };
        let mut next_deletions = self.next_deletions.lock();
        let next = next_deletions.entry(last.is_append).or_insert(last.number);
        while *next <= last.number {
            // If a crash undid only an earlier deletion, that would leave a gap too.
            self.dir.join(last.with_number(*next)).remove_durably()?;
            *next += 1;
        }
        Ok(())
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.dir.with_path(from.as_ref()).rename(&self.dir.with_path(to.as_ref()))
    }

    fn new_reader(&self, handle: Arc<LogFile>) -> io::Result<Self::Reader> {
        Ok(UnalignedLogReader::new(FileCursor { file: handle.file.clone(), offset: 0 }))
    }

    fn new_writer(&self, handle: Arc<LogFile>) -> io::Result<LogWriter> {
        let inner = FileCursor { file: handle.file.clone(), offset: 0 };
        Ok(LogWriter { inner, allocated: 0, filled: 0 })
    }
}

impl LogWriter {
    /// Drops the clean cached pages before the current position.
    fn uncache(&self) {
        if self.inner.offset >= BLOCK {
            self.inner.file.evict(0, self.inner.offset / BLOCK * BLOCK);
        }
    }

    /// Zero-fills the blocks after the current position.
    fn zero_fill(&mut self) {
        let end = self.inner.offset;
        self.filled = ((end + ZEROS.len() as u64) / BLOCK * BLOCK).min(self.allocated);
        // This is only an optimisation, so errors are ignored.
        let _ =
            self.inner.file.write_all_at(&ZEROS[..self.filled.saturating_sub(end) as usize], end);
    }
}

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let at = self.inner.offset;
        let needs_pages = at + bytes.len() as u64 > self.filled;
        if needs_pages {
            self.uncache();
        }
        self.inner.write_all(bytes)?;
        // Do not fill after the file header, or a log of large writes would waste a fill on most
        // files.
        if at > 0 && bytes.len() <= MAX_SMALL_WRITE && needs_pages {
            self.zero_fill();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.uncache();
    }
}

impl Seek for LogWriter {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.inner.seek(to)
    }
}

impl WriteExt for LogWriter {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        (self.allocated, self.filled) = (0, 0);
        self.inner.file.set_len(offset as u64)?;
        self.inner.offset = offset as u64;
        Ok(())
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        self.inner.file.allocate(offset as u64, size as u64)?;
        self.allocated = (offset + size) as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raft_engine::{LogBatch, ReadableSize};
    use rand::rngs::StdRng;
    use rand::{Rng, RngCore, SeedableRng};

    use super::*;
    use crate::sim::disk::{CrashKind, SimDisk};

    fn open(config: Config, on_tail: Option<TailHandler>) -> raft_engine::Result<LogEngine> {
        super::open(&DiskPath::os(&config.dir), config, on_tail)
    }

    fn files() -> LogFiles {
        LogFiles::new(DiskPath::os(""), None)
    }

    fn bytes(random: &mut StdRng) -> Vec<u8> {
        let around = [40, 4_000, MAX_SMALL_WRITE, ZEROS.len()][random.random_range(0..4)];
        let mut bytes = vec![0; random.random_range(around / 2..around * 3 / 2)];
        random.fill_bytes(&mut bytes);
        bytes
    }

    #[test]
    fn zero_filling_preserves_data_and_stays_within_the_allocation() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut random) = (dir.path().join("log"), StdRng::seed_from_u64(1));
        let mut writer = files().new_writer(Arc::new(files().create(&path).unwrap())).unwrap();
        let (mut expected, mut allocated, mut fills) = (Vec::new(), 0, 0);
        for _ in 0..60 {
            let bytes = bytes(&mut random);
            if allocated < expected.len() + bytes.len() {
                writer.allocate(allocated, bytes.len() + 400_000).unwrap();
                allocated += bytes.len() + 400_000;
            }
            writer.write_all(&bytes).unwrap();
            expected.extend(bytes);
            fills += usize::from(writer.filled > expected.len() as u64);
            let found = std::fs::read(&path).unwrap();
            let (written, behind) = found.split_at(expected.len());
            assert!(written == expected && behind.iter().all(|byte| *byte == 0));
            assert!(found.len() <= allocated);
        }
        assert!(fills > 30, "only {fills} writes left zero-filled blocks");
    }

    #[test]
    fn a_log_can_be_closed_on_a_failed_disk() {
        let root = tempfile::tempdir().unwrap();
        let disk = SimDisk::new(root.path().to_owned(), StdRng::seed_from_u64(1));
        let dir = DiskPath::new(disk.clone(), root.path().join("log"));
        let config = Config { dir: dir.as_path().to_str().unwrap().into(), ..Config::default() };
        let engine = super::open(&dir, config, None).unwrap();
        let syncs_before = disk.lock().syncs;
        disk.lock().faults.fails_all_syncs = true;
        drop(engine);
        assert_eq!(disk.lock().syncs - syncs_before, 2, "both queues should be closed");
    }

    #[test]
    fn commits_to_a_file_that_a_killed_process_has_created_survive_a_power_failure() {
        for seed in 0..10 {
            let root = tempfile::tempdir().unwrap();
            let disk = SimDisk::new(root.path().to_owned(), StdRng::seed_from_u64(seed));
            let dir = DiskPath::new(disk.clone(), root.path().join("log"));
            let path = dir.as_path().to_str().unwrap();
            let config = Config { dir: path.into(), ..Config::default() };
            let open = || super::open(&dir, config.clone(), None).unwrap();
            drop(open());
            dir.join("0000000000000002.raftlog").open(OpenMode::Create).unwrap();
            let mut batch = LogBatch::default();
            batch.put(1, b"key".to_vec(), b"value".to_vec()).unwrap();
            open().write(&mut batch, true).unwrap();
            disk.lock().crash(CrashKind::PowerFailure);
            assert_eq!(open().get(1, b"key").as_deref(), Some(&b"value"[..]), "seed {seed}");
        }
    }

    #[test]
    fn a_purge_also_deletes_the_files_that_a_failed_one_has_left() {
        let dir = tempfile::tempdir().unwrap();
        let file = |number: u64| dir.path().join(format!("{number:016}.raftlog"));
        let rewritten = dir.path().join("0000000000000004.rewrite");
        for path in [file(1), file(4), file(5), file(6), rewritten.clone()] {
            std::fs::write(path, b"data").unwrap();
        }
        let files = LogFiles::new(DiskPath::os(dir.path()), None);
        std::fs::create_dir(file(3)).unwrap();
        files.delete(file(3)).unwrap_err();
        std::fs::remove_dir(file(3)).unwrap();
        std::fs::write(file(3), b"data").unwrap();
        files.delete(file(5)).unwrap();
        // The engine has not asked to delete the first file, which may precede a lost one.
        let left: Vec<u64> = (1..=6).filter(|number| file(*number).exists()).collect();
        assert_eq!(left, [1, 6]);
        assert!(rewritten.exists());
    }

    /// The bytes fetched from disk when the file is read.
    fn uncached(path: &Path) -> Option<usize> {
        let so_far = || {
            let all = std::fs::read_to_string("/proc/thread-self/io").ok()?;
            all.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse::<usize>().ok())
        };
        let before = so_far()?;
        std::fs::read(path).unwrap();
        Some(so_far()? - before)
    }

    #[test]
    fn a_large_write_evicts_synced_pages() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let file = Arc::new(files().create(&path).unwrap());
        let mut writer = files().new_writer(file.clone()).unwrap();
        for _ in 0..16 {
            writer.write_all(&ZEROS).unwrap();
            file.sync().unwrap();
        }
        let left = uncached(&path);
        // Compare with dropping everything, which has no effect on an in-memory file system.
        file.file.evict(0, 0);
        assert!(left >= uncached(&path).map(|all| all / 2), "only {left:?} bytes were evicted");
    }

    #[test]
    fn a_torn_end_is_accepted_only_if_the_next_file_has_no_data() {
        assert!(opens_after_crash(|_| Vec::new()));
        assert!(opens_after_crash(|_| ZEROS.to_vec()));
        assert!(!opens_after_crash(<[u8]>::to_vec), "a file with records must not be removed");
    }

    /// Opens a log whose first file ends in preallocated zeros. `second` derives the content of the
    /// second file from the first.
    fn opens_after_crash(second: impl Fn(&[u8]) -> Vec<u8>) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { dir: dir.path().to_str().unwrap().into(), ..Config::default() };
        let file = |number: u64| dir.path().join(format!("{number:016}.raftlog"));
        let mut batch = LogBatch::default();
        batch.put(1, b"key".to_vec(), b"value".to_vec()).unwrap();
        open(config.clone(), None).unwrap().write(&mut batch, true).unwrap();
        let first = std::fs::read(file(1)).unwrap();
        std::fs::write(file(1), [&first[..], &ZEROS].concat()).unwrap();
        std::fs::write(file(2), second(&first)).unwrap();
        let check = |engine: LogEngine| assert_eq!(engine.get(1, b"key").unwrap(), b"value");
        open(config, None).map(check).is_ok()
    }

    #[test]
    fn a_damaged_alignment_in_the_header_of_a_file_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { dir: dir.path().to_str().unwrap().into(), ..Config::default() };
        let mut batch = LogBatch::default();
        batch.put(1, b"key".to_vec(), b"value".to_vec()).unwrap();
        open(config.clone(), None).unwrap().write(&mut batch, true).unwrap();
        let file = dir.path().join("0000000000000001.raftlog");
        let mut bytes = std::fs::read(&file).unwrap();
        // The alignment becomes 2^56, and the file ends in preallocated zeros, as after a crash.
        bytes[61] ^= 1;
        bytes.extend(ZEROS);
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(open(config, None).unwrap().get(1, b"key").unwrap(), b"value");
    }

    #[test]
    fn logs_are_compatible_with_the_default_file_system() {
        fn add<F: FileSystem>(engine: &Engine<F>, kept: &mut Vec<Vec<u8>>, random: &mut StdRng) {
            for (key, value) in (0..).zip(kept.iter()) {
                assert!(engine.get(1, &[key]).as_ref() == Some(value), "entry {key}");
            }
            for _ in 0..12 {
                let (mut batch, value) = (LogBatch::default(), bytes(random));
                batch.put(1, vec![kept.len() as u8], value.clone()).unwrap();
                engine.write(&mut batch, true).unwrap();
                kept.push(value);
            }
        }
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            dir: dir.path().to_str().unwrap().into(),
            target_file_size: ReadableSize::kb(512),
            enable_log_recycle: false,
            ..Config::default()
        };
        let (mut kept, mut random) = (Vec::new(), StdRng::seed_from_u64(3));
        for _ in 0..2 {
            add(&open(config.clone(), None).unwrap(), &mut kept, &mut random);
            add(&Engine::open(config.clone()).unwrap(), &mut kept, &mut random);
        }
    }
}
