//! Saves a response body of any size to a file or to stdout, without buffering it in memory.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use faasm_terminal::progress::Progress;
use faasm_types::errno::Errno;

use super::IncomingReply;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::local::replace::{TempSiblingFile, replaceable_target};
use crate::out;

/// A range of this size is read before its response begins, so the node can report its failure.
const PROBE_BYTES: u64 = 512 << 10;
/// Covers what a node may have sent, but not delivered, before it closed the connection.
const MAX_PROBES: u64 = 16;

/// Like [`save`], but explains an interruption by damage. A node cannot report an error once the
/// body has begun, so `read_range` requests the ranges that follow what has arrived, as an offset
/// into the body and a length.
pub fn save_or_explain(
    response: IncomingReply,
    to: Option<&Path>,
    read_range: impl Fn(u64, u64) -> CliResult<IncomingReply>,
) -> CliResult<()> {
    let length = response.body().content_length().unwrap_or(0);
    let mut body = response.into_body().into_reader().take(u64::MAX);
    let interruption = match save_body(&mut body, length, to) {
        Err(error) if error.exit == ExitCodes::Unreachable => error,
        result => return result,
    };
    let received = u64::MAX - body.limit();
    let offsets = (0..MAX_PROBES).map(|index| received + index * PROBE_BYTES);
    let failure = offsets
        .take_while(|offset| *offset < length)
        .find_map(|offset| read_range(offset, PROBE_BYTES.min(length - offset)).err());
    let is_damage =
        |error: &CliError| error.response.as_ref().is_some_and(|it| it.code == Errno::Io.name());
    Err(failure.filter(is_damage).unwrap_or(interruption))
}

/// Writes a response body to a file, or to stdout. An existing file is replaced only once the whole
/// body has arrived.
pub fn save(response: IncomingReply, to: Option<&Path>) -> CliResult<()> {
    let length = response.body().content_length().unwrap_or(0);
    save_body(response.into_body().into_reader(), length, to)
}

fn save_body(mut body: impl Read, length: u64, to: Option<&Path>) -> CliResult<()> {
    let Some(path) = to.filter(|path| path.as_os_str() != "-") else {
        return match copy(&mut body, &mut out::FilteredStdout)? {
            // A broken pipe means that the reader has seen enough.
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(CliError::local(format!("failed to write to stdout: {error}")))
            }
            _ => Ok(()),
        };
    };
    let mut body = Progress::bytes(format!("receiving {}", path.display()), length).reader(body);
    let failed = |error| CliError::file(path, &error);
    let Some(target) = replaceable_target(path).map_err(failed)? else {
        return copy(&mut body, &mut File::create(path).map_err(failed)?)?.map_err(failed);
    };
    let partial = TempSiblingFile::next_to(&target);
    let mut file = File::create_new(&partial.0).map_err(failed)?;
    if let Ok(existing) = target.metadata() {
        file.set_permissions(existing.permissions()).map_err(failed)?;
    }
    copy(&mut body, &mut file)?.map_err(failed)?;
    partial.commit(&file, &target).map_err(failed)
}

/// The outer error is a failure to read; the inner one is a failure to write.
fn copy(from: &mut dyn Read, to: &mut dyn Write) -> CliResult<io::Result<()>> {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let count = match from.read(&mut buffer) {
            Ok(0) => return Ok(to.flush()),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => {
                let message = format!("the download was interrupted: {error}; try again");
                return Err(CliError::new(ExitCodes::Unreachable, message));
            }
        };
        if let Err(error) = to.write_all(&buffer[..count]) {
            return Ok(Err(error));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(body: impl Read + Send + Sync + 'static) -> IncomingReply {
        http::Response::new(ureq::Body::builder().reader(body))
    }

    #[test]
    fn a_file_is_replaced_atomically() {
        struct FailingReader;
        impl Read for FailingReader {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::ErrorKind::ConnectionReset.into())
            }
        }
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("value"), dir.path().join("link"));
        std::fs::write(&path, "my only copy").unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let half = io::Cursor::new("half").chain(FailingReader);
        assert!(save(response(half), Some(&link)).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"my only copy");
        save(response(io::Cursor::new("new")), Some(&link)).unwrap();
        assert_eq!((std::fs::read(&path).unwrap(), link.is_symlink()), (b"new".to_vec(), true));
        assert_eq!(
            std::fs::read_dir(dir.path()).unwrap().count(),
            2,
            "no temporary file should remain"
        );
        save(response(io::Cursor::new("nowhere")), Some(Path::new("/dev/null"))).unwrap();
        assert!(!Path::new("/dev/null").is_file());
    }
}
