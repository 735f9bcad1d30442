//! The files under the logs of Raft and of the state. They hold the same bytes as those that raft-engine writes by
//! itself, and are cheaper to sync:
//!
//! - Short writes go into blocks that were filled with zeros before. In blocks that are only allocated, each sync
//!   would have to write that they are in use as well.
//! - The whole blocks of a long write bypass the page cache, where each would take a fresh page and is seldom read.
//!
//! The engine must not recycle files: one is opened by its name a second time.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};
use raft_engine::{Config, Engine};

/// What direct writes are aligned to, in the file and in memory.
const BLOCK: usize = 4 << 10;
/// Longest short write. For longer ones the zeros would cost more than they save.
const SHORT: usize = 32 << 10;
/// Zeros that are written at once.
static ZEROS: [u8; 256 << 10] = [0; 256 << 10];
/// Shortest long write, and the most bytes of one system call for it.
const LONG: usize = 256 << 10;
const MOST_DIRECT: usize = 2 << 20;

type PlainHandle = <DefaultFileSystem as FileSystem>::Handle;
type PlainWriter = <DefaultFileSystem as FileSystem>::Writer;

/// An engine over such files.
pub type LogEngine = Engine<LogFiles>;

/// Opens a log, or makes it. Blocks.
pub fn open(config: Config) -> raft_engine::Result<LogEngine> {
    let config = Config { enable_log_recycle: false, ..config };
    Engine::open_with_file_system(config, Arc::new(LogFiles))
}

/// The files.
pub struct LogFiles;

/// One that is open.
pub struct LogHandle {
    plain: Arc<PlainHandle>,
    path: PathBuf,
}

/// Appends to one.
pub struct LogWriter {
    plain: PlainWriter,
    /// The same file with `O_DIRECT`, as long as that works.
    direct: Option<File>,
    /// Room for the bytes of a direct write, somewhere in which they are aligned.
    buffer: Vec<u8>,
    /// Up to where blocks are allocated, and up to where they were written.
    allocated: u64,
    filled: u64,
}

impl FileSystem for LogFiles {
    type Handle = LogHandle;
    type Reader = <DefaultFileSystem as FileSystem>::Reader;
    type Writer = LogWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<LogHandle> {
        let path = path.as_ref().to_owned();
        Ok(LogHandle { plain: Arc::new(DefaultFileSystem.create(&path)?), path })
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<LogHandle> {
        let path = path.as_ref().to_owned();
        Ok(LogHandle { plain: Arc::new(DefaultFileSystem.open(&path, permission)?), path })
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        DefaultFileSystem.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<LogHandle>) -> io::Result<Self::Reader> {
        DefaultFileSystem.new_reader(handle.plain.clone())
    }

    fn new_writer(&self, handle: Arc<LogHandle>) -> io::Result<LogWriter> {
        let plain = DefaultFileSystem.new_writer(handle.plain.clone())?;
        let direct = OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(&handle.path);
        Ok(LogWriter { plain, direct: direct.ok(), buffer: Vec::new(), allocated: 0, filled: 0 })
    }
}

impl Handle for LogHandle {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.plain.truncate(offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        self.plain.file_size()
    }

    fn sync(&self) -> io::Result<()> {
        self.plain.sync()
    }
}

impl LogWriter {
    fn write_long(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let (before, rest) = bytes.split_at((at.next_multiple_of(BLOCK as u64) - at) as usize);
        let (blocks, behind) = rest.split_at(rest.len() / BLOCK * BLOCK);
        let first = at + before.len() as u64;
        if self.write_direct(first, blocks).is_err() {
            // If the disk is to blame, it says so again, in the words that the engine knows.
            self.direct = None;
            return self.plain.write_all(bytes);
        }
        self.plain.write_all(before)?;
        self.plain.seek(SeekFrom::Start(first + blocks.len() as u64))?;
        self.plain.write_all(behind)
    }

    fn write_direct(&mut self, at: u64, blocks: &[u8]) -> io::Result<()> {
        let file = self.direct.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        for (at, piece) in (at..).step_by(MOST_DIRECT).zip(blocks.chunks(MOST_DIRECT)) {
            self.buffer.clear();
            self.buffer.reserve(piece.len() + BLOCK);
            let start = self.buffer.as_ptr().addr();
            let skip = start.next_multiple_of(BLOCK) - start;
            self.buffer.resize(skip, 0);
            self.buffer.extend_from_slice(piece);
            file.write_all_at(&self.buffer[skip..], at)?;
        }
        Ok(())
    }

    /// Fills the blocks behind `end`, where the next write goes.
    fn fill_behind(&mut self, end: u64) -> io::Result<()> {
        let until = ((end + ZEROS.len() as u64) / BLOCK as u64 * BLOCK as u64).min(self.allocated);
        self.filled = until;
        // The log is as good without them.
        let _ = self.plain.write_all(&ZEROS[..until.saturating_sub(end) as usize]);
        self.plain.seek(SeekFrom::Start(end)).map(drop)
    }
}

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let at = self.plain.stream_position()?;
        match bytes.len() >= LONG {
            true => self.write_long(at, bytes)?,
            false => self.plain.write_all(bytes)?,
        }
        let end = at + bytes.len() as u64;
        // Not behind the header of a file: most files of a log with long writes would begin with zeros in vain.
        if at > 0 && bytes.len() <= SHORT && end > self.filled {
            self.fill_behind(end)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.plain.flush()
    }
}

impl Seek for LogWriter {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.plain.seek(to)
    }
}

impl WriteExt for LogWriter {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        (self.allocated, self.filled) = (0, 0);
        self.plain.truncate(offset)
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        self.plain.allocate(offset, size)?;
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

    fn bytes(random: &mut StdRng) -> Vec<u8> {
        let around = [40, SHORT, LONG, MOST_DIRECT + BLOCK][random.random_range(0..4)];
        let mut bytes = vec![0; random.random_range(around / 2..around * 3 / 2)];
        random.fill_bytes(&mut bytes);
        bytes
    }

    #[test]
    fn a_file_holds_what_was_written_and_zeros_behind_it_with_direct_writes_or_without() {
        let dir = tempfile::tempdir().unwrap();
        for (seed, is_direct) in [(1, true), (2, false)] {
            let mut random = StdRng::seed_from_u64(seed);
            let path = dir.path().join(seed.to_string());
            let handle = Arc::new(LogFiles.create(&path).unwrap());
            let mut writer = LogFiles.new_writer(handle).unwrap();
            let had_direct =
                writer.direct.take_if(|_| !is_direct).is_none() && writer.direct.is_some();
            let mut expected = Vec::new();
            for _ in 0..16 {
                let bytes = bytes(&mut random);
                let allocated = expected.len() + bytes.len() + LONG;
                writer.allocate(expected.len(), allocated - expected.len()).unwrap();
                writer.write_all(&bytes).unwrap();
                expected.extend(bytes);
                let found = std::fs::read(&path).unwrap();
                let (written, behind) = found.split_at(expected.len());
                assert!(written == expected && *behind == ZEROS[..behind.len()]);
            }
            assert_eq!(writer.direct.is_some(), had_direct, "a direct write was refused");
        }
    }

    #[test]
    fn the_engine_by_itself_reads_such_a_log_and_the_other_way_round() {
        fn add<F: FileSystem>(engine: &Engine<F>, kept: &mut Vec<Vec<u8>>, random: &mut StdRng) {
            for (key, value) in (0..).zip(kept.iter()) {
                assert!(engine.get(1, &[key]).as_ref() == Some(value), "entry {key}");
            }
            for _ in 0..5 {
                let (mut batch, value) = (LogBatch::default(), bytes(random));
                batch.put(1, vec![kept.len() as u8], value.clone()).unwrap();
                engine.write(&mut batch, true).unwrap();
                kept.push(value);
            }
        }
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            dir: dir.path().to_str().unwrap().into(),
            target_file_size: ReadableSize::mb(2),
            enable_log_recycle: false,
            ..Config::default()
        };
        let (mut kept, mut random) = (Vec::new(), StdRng::seed_from_u64(3));
        for _ in 0..2 {
            add(&open(config.clone()).unwrap(), &mut kept, &mut random);
            add(&Engine::open(config.clone()).unwrap(), &mut kept, &mut random);
        }
    }
}
