//! The destination to which a backup is written, and from which a failed attempt is discarded.

use std::fs::File;
use std::io::{self, IsTerminal, Seek, Write};
use std::path::PathBuf;

use super::location::BackupLocation;
use super::output_file::OutputFile;
use super::s3::S3Upload;
use crate::exit::{CliError, CliResult, file_error};
use crate::out;

/// How much of a backup is held back from a pipe, which cannot return what it has received.
const MAX_HELD_BYTES: usize = 16 << 20;

pub enum BackupSink {
    File(OutputFile, PathBuf),
    /// Has the file to which stdout is redirected, if that was empty.
    Stdout(Option<File>),
    S3(Box<S3Upload>),
}

impl BackupSink {
    pub fn create(location: &BackupLocation, part_size: impl FnOnce() -> u64) -> CliResult<Self> {
        Ok(match location {
            BackupLocation::File(path) => {
                Self::File(OutputFile::create(path).map_err(file_error(path))?, path.clone())
            }
            BackupLocation::Pipe if io::stdout().is_terminal() => {
                return Err(CliError::usage("a backup is binary; redirect stdout, or name a file"));
            }
            BackupLocation::Pipe => {
                let is_empty = |file: &File| file.metadata().is_ok_and(|it| it.len() == 0);
                Self::Stdout(out::stdout_file().filter(is_empty))
            }
            BackupLocation::S3 { bucket, key } => {
                Self::S3(Box::new(S3Upload::begin(bucket, key, part_size())?))
            }
        })
    }

    fn write(&mut self, bytes: &[u8]) -> CliResult<()> {
        match self {
            Self::File(output, path) => output.file.write_all(bytes).map_err(file_error(path)),
            // Unlike for other commands, a closed pipe is an error.
            Self::Stdout(_) if out::try_write(bytes)? => Ok(()),
            Self::Stdout(_) => {
                Err(CliError::local("stdout was closed before the backup was complete"))
            }
            Self::S3(upload) => upload.write(bytes),
        }
    }

    pub fn commit(self) -> CliResult<()> {
        match self {
            Self::File(output, path) => output.commit().map_err(file_error(&path)),
            Self::Stdout(_) => Ok(()),
            Self::S3(upload) => upload.commit(),
        }
    }

    fn can_rewind(&self) -> bool {
        match self {
            Self::File(output, _) => output.is_temporary(),
            Self::Stdout(file) => file.is_some(),
            Self::S3(_) => true,
        }
    }

    fn rewind(&mut self) -> CliResult<()> {
        let empty = |file: &mut File| file.set_len(0).and_then(|()| file.rewind());
        match self {
            Self::File(output, path) => empty(&mut output.file).map_err(file_error(path)),
            Self::Stdout(file) => {
                let file = file.as_mut().expect("only a file should be rewound");
                empty(file)
                    .map_err(|error| CliError::local(format!("failed to empty stdout: {error}")))
            }
            Self::S3(upload) => upload.rewind(),
        }
    }
}

/// Writes the attempts of one backup to a sink.
pub struct BackupOutput<'a> {
    sink: &'a mut BackupSink,
    /// The start of the attempt, while it is held back from a sink that cannot be rewound.
    held: Option<Vec<u8>>,
    has_written: bool,
}

impl<'a> BackupOutput<'a> {
    /// Bytes are held back only if another node could take over.
    pub fn new(sink: &'a mut BackupSink, can_fail_over: bool) -> Self {
        let held = (can_fail_over && !sink.can_rewind()).then(Vec::new);
        Self { sink, held, has_written: false }
    }

    pub fn write(&mut self, bytes: &[u8]) -> CliResult<()> {
        match &mut self.held {
            Some(held) if held.len() + bytes.len() <= MAX_HELD_BYTES => {
                held.extend_from_slice(bytes);
                Ok(())
            }
            _ => {
                self.flush()?;
                self.has_written = true;
                self.sink.write(bytes)
            }
        }
    }

    /// Writes what was held back.
    pub fn flush(&mut self) -> CliResult<()> {
        self.held.take().map_or(Ok(()), |held| self.sink.write(&held))
    }

    pub fn can_restart(&self) -> bool {
        !self.has_written || self.sink.can_rewind()
    }

    /// Discards the current attempt.
    pub fn restart(&mut self) -> CliResult<()> {
        assert!(self.can_restart(), "a second backup must not follow a part of the first");
        if let Some(held) = &mut self.held {
            held.clear();
        }
        if std::mem::take(&mut self.has_written) { self.sink.rewind() } else { Ok(()) }
    }
}
