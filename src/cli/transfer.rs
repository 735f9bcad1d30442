//! Saves a response body of any size to a file or to stdout, without buffering it in memory.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use super::client::IncomingReply;
use super::exit::{CliError, ExitCodes};
use super::progress::Progress;

/// Writes a response body to a file, or to stdout. An existing file is replaced only once the whole
/// body has arrived.
pub fn save(coming: IncomingReply, to: Option<&Path>) -> Result<(), CliError> {
    let told = |error: io::Error| {
        let message = format!("the download was interrupted: {error}; try again");
        CliError::new(ExitCodes::Unreachable, message)
    };
    let length = coming.body().content_length().unwrap_or(0);
    let mut body = coming.into_body().into_reader();
    let Some(path) = to.filter(|path| path.as_os_str() != "-") else {
        return match copy(&mut body, &mut super::out::FilteredStdout) {
            CopiedBytes::Done => Ok(()),
            CopiedBytes::Reading(error) => Err(told(error)),
            // The reader closed the pipe.
            CopiedBytes::Writing(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            CopiedBytes::Writing(error) => {
                Err(CliError::local(format!("failed to write to stdout: {error}")))
            }
        };
    };
    let mut body = Progress::bytes(format!("receiving {}", path.display()), length).reader(body);
    // Replace the target of a link, not the link itself.
    let path = &path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let failed = |error| CliError::file(path, &error);
    let there = path.metadata().ok();
    if there.as_ref().is_some_and(|there| !there.is_file()) {
        // Write directly to a device or a pipe.
        let mut file = File::options().write(true).open(path).map_err(failed)?;
        return match copy(&mut body, &mut file) {
            CopiedBytes::Done => Ok(()),
            CopiedBytes::Reading(error) => Err(told(error)),
            CopiedBytes::Writing(error) => Err(failed(error)),
        };
    }
    let beside = SiblingFile::of(path);
    let mut file = File::create_new(&beside.0).map_err(failed)?;
    match copy(&mut body, &mut file) {
        CopiedBytes::Done => {}
        CopiedBytes::Reading(error) => return Err(told(error)),
        CopiedBytes::Writing(error) => return Err(failed(error)),
    }
    if let Some(there) = there {
        file.set_permissions(there.permissions()).map_err(failed)?;
    }
    std::fs::rename(&beside.0, path).map_err(failed)
}

/// The path of a temporary file next to a destination. The file is removed on drop, unless it has
/// been renamed.
pub struct SiblingFile(pub PathBuf);

impl SiblingFile {
    pub fn of(path: &Path) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // The name may already be as long as the file system allows.
        let name = &name[..name.floor_char_boundary(200)];
        Self(path.with_file_name(format!(".{name}.{}.part", std::process::id())))
    }
}

impl Drop for SiblingFile {
    fn drop(&mut self) {
        // After a successful rename, the file no longer exists.
        let _ = std::fs::remove_file(&self.0);
    }
}

enum CopiedBytes {
    Done,
    Reading(io::Error),
    Writing(io::Error),
}

fn copy(from: &mut dyn Read, to: &mut dyn Write) -> CopiedBytes {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let got = match from.read(&mut buffer) {
            Ok(0) => break,
            Ok(got) => got,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return CopiedBytes::Reading(error),
        };
        if let Err(error) = to.write_all(&buffer[..got]) {
            return CopiedBytes::Writing(error);
        }
    }
    to.flush().map_or_else(CopiedBytes::Writing, |()| CopiedBytes::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn coming(body: impl Read + Send + Sync + 'static) -> IncomingReply {
        http::Response::new(ureq::Body::builder().reader(body))
    }

    #[test]
    fn a_file_is_replaced_by_all_of_an_answer_or_not_at_all() {
        struct BrokenTransfers;
        impl Read for BrokenTransfers {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::ErrorKind::ConnectionReset.into())
            }
        }
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("value"), dir.path().join("link"));
        std::fs::write(&path, "my only copy").unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let half = io::Cursor::new("half").chain(BrokenTransfers);
        assert!(save(coming(half), Some(&link)).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"my only copy");
        save(coming(io::Cursor::new("new")), Some(&link)).unwrap();
        assert_eq!((std::fs::read(&path).unwrap(), link.is_symlink()), (b"new".to_vec(), true));
        assert_eq!(
            std::fs::read_dir(dir.path()).unwrap().count(),
            2,
            "no temporary file should remain"
        );
        save(coming(io::Cursor::new("nowhere")), Some(Path::new("/dev/null"))).unwrap();
        assert!(!Path::new("/dev/null").is_file());
    }
}
