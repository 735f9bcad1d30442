//! Takes output back from the regular file to which stdout is redirected, so that a job which rolls
//! back leaves the file of an undisturbed run.
//!
//! The file is truncated only if its size shows that nothing but this process has extended it.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use crate::out::{self, StdoutError};

/// Stdout as a regular file that receives a log. All of the log must be written through this.
pub struct RewindableStdout {
    file: File,
    /// Whether stderr is the same file, so that this process's messages interrupt the log.
    has_stderr: bool,
    /// The value of [`out::stderr_bytes`] that `layout` accounts for.
    stderr_bytes: u64,
    layout: LogLayout,
}

/// Where the bytes of a log are in a file.
#[derive(Debug)]
struct LogLayout {
    /// The starts of the contiguous runs, in order. It is never empty.
    runs: Vec<RunStart>,
    /// The length of the log, and that of the file.
    end: RunStart,
}

#[derive(Debug, Clone, Copy)]
struct RunStart {
    in_log: u64,
    in_file: u64,
}

impl LogLayout {
    fn new(start: RunStart) -> Self {
        Self { runs: vec![start], end: start }
    }

    fn add_log(&mut self, len: u64) {
        self.end.in_log += len;
        self.end.in_file += len;
    }

    fn add_message(&mut self, len: u64) {
        if len > 0 {
            self.end.in_file += len;
            self.runs.push(self.end);
        }
    }

    /// Cuts the log at `in_log`, but keeps the messages at that point. Returns the file's new size, or
    /// `None` if the file does not reach back so far.
    fn cut(&mut self, in_log: u64) -> Option<u64> {
        self.runs.retain(|run| run.in_log <= in_log);
        let run = self.runs.last()?;
        self.end = RunStart { in_log, in_file: run.in_file + (in_log - run.in_log) };
        Some(self.end.in_file)
    }
}

impl RewindableStdout {
    /// Returns `None` unless stdout is a regular file. The log is written from `offset` on.
    pub fn open(offset: u64) -> Option<Self> {
        let file = out::stdout_file()?;
        let stderr = io::stderr().lock();
        let metadata = file.metadata().ok()?;
        let of_stderr =
            stderr.as_fd().try_clone_to_owned().and_then(|fd| File::from(fd).metadata());
        let has_stderr =
            of_stderr.is_ok_and(|it| (it.dev(), it.ino()) == (metadata.dev(), metadata.ino()));
        let layout = LogLayout::new(RunStart { in_log: offset, in_file: metadata.len() });
        Some(Self { file, has_stderr, stderr_bytes: out::stderr_bytes(), layout })
    }

    /// Appends to the log.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), StdoutError> {
        let _no_messages = io::stderr().lock();
        self.count_messages();
        out::bytes(bytes)?;
        self.layout.add_log(bytes.len() as u64);
        Ok(())
    }

    /// Continues the log at the earlier `offset`. Returns whether the rest was removed from the file.
    /// It stays if `may_remove` is false, or if the file cannot be truncated safely.
    pub fn rewind(&mut self, offset: u64, may_remove: bool) -> io::Result<bool> {
        let _no_messages = io::stderr().lock();
        self.count_messages();
        if offset >= self.layout.end.in_log {
            return Ok(true);
        }
        let size = self.file.metadata()?.len();
        let is_only_ours = size == self.layout.end.in_file;
        let cut = self.layout.cut(offset).filter(|_| may_remove && is_only_ours);
        // A file can be append-only.
        let Some(cut) = cut.filter(|cut| self.file.set_len(*cut).is_ok()) else {
            self.layout = LogLayout::new(RunStart { in_log: offset, in_file: size });
            return Ok(false);
        };
        self.file.seek(SeekFrom::Start(cut))?;
        Ok(true)
    }

    /// The caller holds the lock of stderr.
    fn count_messages(&mut self) {
        let counted = std::mem::replace(&mut self.stderr_bytes, out::stderr_bytes());
        if self.has_stderr {
            self.layout.add_message(self.stderr_bytes - counted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_skips_earlier_content_and_keeps_the_messages_up_to_it() {
        let layout = || {
            let mut layout = LogLayout::new(RunStart { in_log: 10, in_file: 100 });
            layout.add_log(5);
            layout.add_message(30);
            layout.add_log(5);
            layout
        };
        let sizes = [9, 10, 14, 15, 18].map(|offset| layout().cut(offset));
        assert_eq!(sizes, [None, Some(100), Some(104), Some(135), Some(138)]);
    }
}
