//! The files under the log. They hold the same bytes as those that raft-engine writes by
//! itself, and are cheaper to sync: short writes go into blocks that were filled with zeros before. In blocks that are
//! only allocated, each sync would have to write that they are in use as well.

use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

use raft_engine::env::{DefaultFileSystem, FileSystem, Permission, WriteExt};
use raft_engine::{Config, Engine};

/// A block of the file system, in bytes.
const BLOCK: u64 = 4 << 10;
/// Longest short write. For longer ones the zeros would cost more than they save.
const SHORT: usize = 32 << 10;
/// Zeros that are written at once.
static ZEROS: [u8; 256 << 10] = [0; 256 << 10];

type PlainHandle = <DefaultFileSystem as FileSystem>::Handle;
type PlainWriter = <DefaultFileSystem as FileSystem>::Writer;

/// An engine over such files.
pub type LogEngine = Engine<LogFiles>;

/// Opens a log, or makes it. Its files are not recycled. Blocks.
pub fn open(config: Config) -> raft_engine::Result<LogEngine> {
    let config = Config { enable_log_recycle: false, ..config };
    Engine::open_with_file_system(config, Arc::new(LogFiles))
}

/// The files.
pub struct LogFiles;

/// Appends to one.
pub struct LogWriter {
    plain: PlainWriter,
    /// Up to where blocks are allocated, and up to where they were written.
    allocated: u64,
    filled: u64,
}

impl FileSystem for LogFiles {
    type Handle = PlainHandle;
    type Reader = <DefaultFileSystem as FileSystem>::Reader;
    type Writer = LogWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<PlainHandle> {
        DefaultFileSystem.create(path)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<PlainHandle> {
        DefaultFileSystem.open(path, permission)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        DefaultFileSystem.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<PlainHandle>) -> io::Result<Self::Reader> {
        DefaultFileSystem.new_reader(handle)
    }

    fn new_writer(&self, handle: Arc<PlainHandle>) -> io::Result<LogWriter> {
        Ok(LogWriter { plain: DefaultFileSystem.new_writer(handle)?, allocated: 0, filled: 0 })
    }
}

impl LogWriter {
    /// Fills the blocks behind `end`, where the next write goes.
    fn fill_behind(&mut self, end: u64) -> io::Result<()> {
        self.filled = ((end + ZEROS.len() as u64) / BLOCK * BLOCK).min(self.allocated);
        // The log is as good without them.
        let _ = self.plain.write_all(&ZEROS[..self.filled.saturating_sub(end) as usize]);
        self.plain.seek(SeekFrom::Start(end)).map(drop)
    }
}

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let at = self.plain.stream_position()?;
        self.plain.write_all(bytes)?;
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
        let around = [40, 4_000, SHORT, ZEROS.len()][random.random_range(0..4)];
        let mut bytes = vec![0; random.random_range(around / 2..around * 3 / 2)];
        random.fill_bytes(&mut bytes);
        bytes
    }

    #[test]
    fn a_file_holds_what_was_written_and_zeros_behind_it_within_what_is_allocated() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut random) = (dir.path().join("log"), StdRng::seed_from_u64(1));
        let mut writer = LogFiles.new_writer(Arc::new(LogFiles.create(&path).unwrap())).unwrap();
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
        assert!(fills > 30, "blocks were ready for {fills} writes only");
    }

    #[test]
    fn the_engine_by_itself_reads_such_a_log_and_the_other_way_round() {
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
            add(&open(config.clone()).unwrap(), &mut kept, &mut random);
            add(&Engine::open(config.clone()).unwrap(), &mut kept, &mut random);
        }
    }
}
