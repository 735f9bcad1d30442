//! Reads the input of a call from the command line or a file. An oversized file is rejected without
//! being read.

pub mod env_file;
pub mod values;

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::mpsc::{self, Receiver};

use faasm_blobs::MAX_BLOB;
use faasm_config::units::format_size;

use crate::exit::{CliError, CliResult, file_error};
use crate::out::table::size;

/// Returns `text`, or else the contents of `file`, where `-` means stdin. Without either, the input
/// is empty.
pub fn from_args(text: Option<&str>, file: Option<&Path>) -> CliResult<Vec<u8>> {
    match (text, file) {
        (Some(text), _) => Ok(text.into()),
        (None, None) => Ok(Vec::new()),
        (None, Some(path)) if path.as_os_str() == "-" => {
            stdin().and_then(|stdin| read(&stdin)).map_err(stdin_error)
        }
        (None, Some(path)) => {
            File::open(path).and_then(|file| read(&file)).map_err(file_error(path))
        }
    }
}

/// Returns an unbuffered handle for stdin.
pub fn stdin() -> io::Result<File> {
    io::stdin().as_fd().try_clone_to_owned().map(File::from)
}

pub fn stdin_error(error: io::Error) -> CliError {
    CliError::local(format!("failed to read stdin: {error}"))
}

/// Reads a file from its position to its end.
pub fn read(mut file: &File) -> io::Result<Vec<u8>> {
    // A pipe has neither a length nor a position.
    let length = file.metadata()?.len().saturating_sub(file.stream_position().unwrap_or(0));
    match length > MAX_BLOB {
        true => Err(too_large(&format!("the input ({})", size(length)))),
        false => read_stream(file),
    }
}

/// Reads a stream whose length is not known in advance.
pub fn read_stream(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(MAX_BLOB + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BLOB { Err(too_large("the input")) } else { Ok(bytes) }
}

/// Reads chunks of up to `size` bytes on a detached thread, which stays at most `ahead` chunks
/// ahead of the receiver. The last chunk is empty or an error.
pub fn read_ahead(
    mut from: impl Read + Send + 'static,
    size: usize,
    ahead: usize,
) -> Receiver<io::Result<Vec<u8>>> {
    let (sender, receiver) = mpsc::sync_channel(ahead);
    std::thread::spawn(move || {
        loop {
            let mut chunk = vec![0; size];
            let read = from.read(&mut chunk);
            let is_last = !matches!(read, Ok(1..));
            chunk.truncate(*read.as_ref().unwrap_or(&0));
            if sender.send(read.map(|_| chunk)).is_err() || is_last {
                return;
            }
        }
    });
    receiver
}

fn too_large(what: &str) -> io::Error {
    io::Error::other(format!(
        "{what} exceeds the limit of {}; upload larger data as a file with `faasm files put \
         FILE USER/PATH`",
        format_size(MAX_BLOB)
    ))
}
