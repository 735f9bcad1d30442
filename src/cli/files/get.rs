//! Downloads files and directories as a tar archive, which is extracted while it streams in.

use std::collections::HashSet;
use std::fs::{self, File, FileTimes, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;

use super::{folder, print};
use crate::cli::client::{ClusterClient, FileName};
use crate::cli::exit::{CliError, ExitCodes};
use crate::cli::progress::FilesProgress;
use crate::cli::transfer::{SiblingFile, save};
use crate::wire::tar::{TarKind, TarMember, TarPiece, TarReader, relative};

const READ: usize = 256 << 10;

/// Downloads a file, or a directory if `recursive` is set.
pub fn get(
    client: &ClusterClient,
    path: &FileName,
    (to, recursive): (Option<&Path>, bool),
) -> Result<(), CliError> {
    if to.is_some_and(|to| to.as_os_str() == "-") {
        return print(client, path);
    }
    let own = PathBuf::from(path.name());
    let to = to.map_or(own.clone(), Path::to_owned);
    // Whether `to` names the directory to download into, rather than the result itself.
    let into = to.as_os_str().as_encoded_bytes().ends_with(b"/") || to.file_name().is_none();
    if to.metadata().is_ok_and(|there| !there.is_file() && !there.is_dir()) {
        // A device or a pipe is written in place.
        return save(client.download_file(path)?, Some(&to));
    }
    let total = client.file_usage(path)?;
    let mut body = client.download_archive(path)?.into_body().into_reader();
    let mut here = LocalFolder::new(if into { to.join(&own) } else { to.clone() });
    let progress = FilesProgress::of(total.files, total.bytes);
    let (mut reader, mut buffer) = (TarReader::default(), vec![0; READ]);
    let mut coming: Option<ComingFile> = None;
    let broken = |why: &dyn std::fmt::Display| {
        let message = format!("download interrupted and incomplete: {why}; try again");
        CliError::new(ExitCodes::Unreachable, message)
    };
    loop {
        match reader.next_piece().map_err(|why| broken(&why))? {
            Some(TarPiece::Bytes(bytes)) => {
                if let Some(file) = &mut coming {
                    file.write(&bytes)?;
                }
                progress.more(0, bytes.len() as u64);
            }
            Some(TarPiece::Hole(_)) => return Err(unexpected("a sparse file")),
            None => match body.read(&mut buffer) {
                Ok(0) => reader.close(),
                Ok(count) => reader.take(Bytes::copy_from_slice(&buffer[..count])),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(broken(&error)),
            },
            next => {
                if let Some(file) = coming.take() {
                    file.finish()?;
                    progress.more(1, 0);
                }
                match next {
                    Some(TarPiece::Member(mut member)) => {
                        member.path =
                            relative(&member.path).ok_or_else(|| unexpected("a path with `..`"))?;
                        if member.kind == TarKind::Folder && !recursive {
                            return Err(folder(path));
                        }
                        if here.is_new && member.kind == TarKind::File {
                            // The archive holds a single file.
                            let at = if to.is_dir() { to.join(&own) } else { here.root.clone() };
                            coming = Some(ComingFile::new(at, &member)?);
                            continue;
                        }
                        coming = here.put(member)?;
                    }
                    _ => return here.finish(),
                }
            }
        }
    }
}

/// The archive contains something that no node sends.
fn unexpected(what: &str) -> CliError {
    CliError::new(ExitCodes::Unreachable, format!("the node sent an archive that contains {what}"))
}

/// Extracts archive members into a local directory.
struct LocalFolder {
    root: PathBuf,
    /// Whether no member has been extracted yet.
    is_new: bool,
    /// Paths that are known to be real directories rather than symbolic links.
    known: HashSet<String>,
    /// Links and directory modes are applied last, so that nothing is written through a downloaded
    /// link, and no directory becomes read-only before it is complete.
    links: Vec<(PathBuf, String)>,
    folders: Vec<(PathBuf, TarMember)>,
}

fn failed(path: &Path) -> impl Fn(io::Error) -> CliError {
    let path = path.to_owned();
    move |error| CliError::file(&path, &error)
}

impl LocalFolder {
    fn new(root: PathBuf) -> Self {
        let (links, folders) = (Vec::new(), Vec::new());
        Self { root, is_new: true, known: HashSet::new(), links, folders }
    }

    /// Extracts a member. For a regular file, returns the file to write its contents to.
    fn put(&mut self, member: TarMember) -> Result<Option<ComingFile>, CliError> {
        self.is_new = false;
        if member.kind == TarKind::Folder {
            self.make(&member.path)?;
            self.folders.push((self.root.join(&member.path), member));
            return Ok(None);
        }
        self.make(member.path.rsplit_once('/').map_or("", |(above, _)| above))?;
        let at = self.root.join(&member.path);
        match member.kind {
            TarKind::Link(target) => self.links.push((at, target)),
            TarKind::File => return ComingFile::new(at, &member).map(Some),
            _ => return Err(unexpected("a hard link or a special file")),
        }
        Ok(None)
    }

    /// Creates a directory and its parents. Symbolic links are not followed, so that an archive
    /// cannot write outside of the root.
    fn make(&mut self, path: &str) -> Result<(), CliError> {
        if self.known.contains(path) {
            return Ok(());
        }
        if path.is_empty() {
            fs::create_dir_all(&self.root).map_err(failed(&self.root))?;
        } else {
            self.make(path.rsplit_once('/').map_or("", |(above, _)| above))?;
            let at = self.root.join(path);
            match at.symlink_metadata() {
                Ok(there) if there.is_dir() => {}
                Ok(_) => {
                    let message = format!(
                        "{} exists and is not a directory; move or remove it",
                        at.display()
                    );
                    return Err(CliError::local(message));
                }
                Err(_) => fs::create_dir(&at).map_err(failed(&at))?,
            }
        }
        self.known.insert(path.to_owned());
        Ok(())
    }

    /// Creates the links, and sets the modes and times of the directories.
    fn finish(self) -> Result<(), CliError> {
        for (at, target) in &self.links {
            // Like files, links replace existing entries.
            let _mostly_missing = fs::remove_file(at);
            symlink(target, at).map_err(failed(at))?;
        }
        for (at, member) in self.folders.iter().rev() {
            let file = File::open(at).map_err(failed(at))?;
            file.set_times(times(member)).map_err(failed(at))?;
            fs::set_permissions(at, Permissions::from_mode(member.mode)).map_err(failed(at))?;
        }
        Ok(())
    }
}

fn times(member: &TarMember) -> FileTimes {
    let modified = SystemTime::UNIX_EPOCH + Duration::from_nanos(member.modified);
    FileTimes::new().set_modified(modified)
}

/// A file being downloaded. An existing file is replaced only once the download is complete.
struct ComingFile {
    at: PathBuf,
    beside: SiblingFile,
    file: File,
    times: FileTimes,
    mode: u32,
}

impl ComingFile {
    fn new(at: PathBuf, member: &TarMember) -> Result<Self, CliError> {
        let beside = SiblingFile::of(&at);
        let file = File::create_new(&beside.0).map_err(failed(&at))?;
        Ok(Self { at, beside, file, times: times(member), mode: member.mode })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        self.file.write_all(bytes).map_err(failed(&self.at))
    }

    fn finish(self) -> Result<(), CliError> {
        let Self { at, beside, file, times, mode } = self;
        let done = file
            .set_permissions(Permissions::from_mode(mode))
            .and_then(|()| file.set_times(times))
            .and_then(|()| fs::rename(&beside.0, &at));
        done.map_err(failed(&at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(path: &str, kind: TarKind) -> TarMember {
        TarMember { path: path.into(), kind, mode: 0o750, size: 0, modified: 5_000_000_007 }
    }

    #[test]
    fn nothing_goes_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let (root, outside) = (dir.path().join("here"), dir.path().join("outside"));
        fs::create_dir(&outside).unwrap();
        let mut folder = LocalFolder::new(root.clone());
        folder.put(member("", TarKind::Folder)).unwrap();
        folder.put(member("sub", TarKind::Folder)).unwrap();
        let mut file = folder.put(member("sub/f", TarKind::File)).unwrap().unwrap();
        file.write(b"text").unwrap();
        file.finish().unwrap();
        let link = TarKind::Link(outside.to_str().unwrap().into());
        folder.put(member("out", link)).unwrap();
        folder.finish().unwrap();
        assert_eq!(fs::read(root.join("sub/f")).unwrap(), b"text");
        let modified = fs::metadata(root.join("sub")).unwrap().modified().unwrap();
        assert_eq!(modified, SystemTime::UNIX_EPOCH + Duration::from_nanos(5_000_000_007));
        assert_eq!(root.join("out").read_link().unwrap(), outside);
        let mut again = LocalFolder::new(root);
        let error = again.put(member("out/f", TarKind::File)).err().unwrap();
        assert!(error.message.contains("not a directory"), "{error}");
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    }
}
