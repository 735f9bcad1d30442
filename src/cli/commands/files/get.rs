//! Downloads files and directories as a tar archive, which is extracted while it streams in.

use std::collections::HashSet;
use std::fs::{self, File, FileTimes, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use faasm_tar::{TarEvent, TarKind, TarMember, TarReader, relative};
use faasm_terminal::progress::FilesProgress;

use super::{is_a_directory_error, print_file};
use crate::client::transfer::save;
use crate::client::{ClusterClient, FileName};
use crate::exit::{CliError, CliResult, ExitCodes, file_error};
use crate::local::replace::{TempSiblingFile, replace_with_link};

const READ_BUFFER_BYTES: usize = 256 << 10;

/// Downloads a file, or a directory if `recursive` is set.
pub fn get(
    client: &ClusterClient,
    path: &FileName,
    to: Option<&Path>,
    recursive: bool,
) -> CliResult<()> {
    if to.is_some_and(|to| to.as_os_str() == "-") {
        return print_file(client, path);
    }
    let base_name = PathBuf::from(path.name());
    let to = to.map_or(base_name.clone(), Path::to_owned);
    // Whether `to` names the directory to download into, rather than the result itself.
    let into = to.as_os_str().as_encoded_bytes().ends_with(b"/") || to.file_name().is_none();
    if to.metadata().is_ok_and(|existing| !existing.is_file() && !existing.is_dir()) {
        // A device or a pipe is written in place.
        return save(client.download_file(path)?, Some(&to));
    }
    let total = client.file_usage(path)?;
    let mut body = client.download_archive(path)?.into_body().into_reader();
    let mut extractor =
        DirectoryExtractor::new(if into { to.join(&base_name) } else { to.clone() });
    let progress = FilesProgress::new(total.files, total.bytes);
    let (mut reader, mut buffer) = (TarReader::default(), vec![0; READ_BUFFER_BYTES]);
    let mut current: Option<PartialDownload> = None;
    let interrupted = |reason: &dyn std::fmt::Display| {
        let message = format!("download interrupted and incomplete: {reason}; try again");
        CliError::new(ExitCodes::Unreachable, message)
    };
    loop {
        match reader.next_event().map_err(|reason| interrupted(&reason))? {
            Some(TarEvent::Bytes(bytes)) => {
                if let Some(file) = &mut current {
                    file.write(&bytes)?;
                }
                progress.advance(0, bytes.len() as u64);
            }
            Some(TarEvent::Hole(_)) => return Err(unexpected_member("a sparse file")),
            None => match body.read(&mut buffer) {
                Ok(0) => reader.close(),
                Ok(count) => reader.feed(Bytes::copy_from_slice(&buffer[..count])),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(interrupted(&error)),
            },
            next => {
                if let Some(file) = current.take() {
                    file.finish()?;
                    progress.advance(1, 0);
                }
                match next {
                    Some(TarEvent::Member(mut member)) => {
                        member.path = relative(&member.path)
                            .ok_or_else(|| unexpected_member("a path with `..`"))?;
                        if member.kind == TarKind::Directory && !recursive {
                            return Err(is_a_directory_error(path));
                        }
                        if extractor.is_empty && member.kind == TarKind::File {
                            // The archive holds a single file.
                            let root = extractor.root.clone();
                            let target = if to.is_dir() { to.join(&base_name) } else { root };
                            current = Some(PartialDownload::new(target, &member)?);
                            continue;
                        }
                        current = extractor.extract(member)?;
                    }
                    _ => return extractor.finish(),
                }
            }
        }
    }
}

/// The archive contains something that no node sends.
fn unexpected_member(what: &str) -> CliError {
    CliError::new(ExitCodes::Unreachable, format!("the node sent an archive that contains {what}"))
}

/// Extracts archive members into a local directory.
struct DirectoryExtractor {
    root: PathBuf,
    /// Whether no member has been extracted yet.
    is_empty: bool,
    /// Paths that are known to be real directories rather than symbolic links.
    verified: HashSet<String>,
    /// Links and directory modes are applied last, so that nothing is written through a downloaded
    /// link, and no directory becomes read-only before it is complete.
    links: Vec<(PathBuf, String)>,
    directories: Vec<(PathBuf, TarMember)>,
}

impl DirectoryExtractor {
    fn new(root: PathBuf) -> Self {
        let (links, directories) = (Vec::new(), Vec::new());
        Self { root, is_empty: true, verified: HashSet::new(), links, directories }
    }

    /// Extracts a member. For a regular file, returns the file to write its contents to.
    fn extract(&mut self, member: TarMember) -> CliResult<Option<PartialDownload>> {
        self.is_empty = false;
        if member.kind == TarKind::Directory {
            self.create_directory(&member.path)?;
            self.directories.push((self.root.join(&member.path), member));
            return Ok(None);
        }
        self.create_directory(member.path.rsplit_once('/').map_or("", |(parent, _)| parent))?;
        let destination = self.root.join(&member.path);
        match member.kind {
            TarKind::Link(target) => self.links.push((destination, target)),
            TarKind::File => return PartialDownload::new(destination, &member).map(Some),
            _ => return Err(unexpected_member("a hard link or a special file")),
        }
        Ok(None)
    }

    /// Creates a directory and its parents. Symbolic links are not followed, so that an archive
    /// cannot write outside of the root.
    fn create_directory(&mut self, path: &str) -> CliResult<()> {
        if self.verified.contains(path) {
            return Ok(());
        }
        if path.is_empty() {
            fs::create_dir_all(&self.root).map_err(file_error(&self.root))?;
        } else {
            self.create_directory(path.rsplit_once('/').map_or("", |(parent, _)| parent))?;
            let destination = self.root.join(path);
            match destination.symlink_metadata() {
                Ok(existing) if existing.is_dir() => {}
                Ok(_) => {
                    let path = destination.display();
                    return Err(CliError::local(format!(
                        "{path} exists and is not a directory; move or remove it"
                    )));
                }
                Err(_) => fs::create_dir(&destination).map_err(file_error(&destination))?,
            }
        }
        self.verified.insert(path.to_owned());
        Ok(())
    }

    /// Creates the links, and sets the modes and times of the directories.
    fn finish(self) -> CliResult<()> {
        for (destination, target) in &self.links {
            // Like files, links replace existing entries.
            replace_with_link(destination, target).map_err(file_error(destination))?;
        }
        for (destination, member) in self.directories.iter().rev() {
            let failed = file_error(destination);
            File::open(destination).map_err(failed)?.set_times(times(member)).map_err(failed)?;
            fs::set_permissions(destination, Permissions::from_mode(member.mode))
                .map_err(failed)?;
        }
        Ok(())
    }
}

fn times(member: &TarMember) -> FileTimes {
    let modified = SystemTime::UNIX_EPOCH + Duration::from_nanos(member.modified);
    FileTimes::new().set_modified(modified)
}

/// A file being downloaded. An existing file is replaced only once the download is complete.
struct PartialDownload {
    destination: PathBuf,
    temporary: TempSiblingFile,
    file: File,
    times: FileTimes,
    mode: u32,
}

impl PartialDownload {
    fn new(destination: PathBuf, member: &TarMember) -> CliResult<Self> {
        let temporary = TempSiblingFile::next_to(&destination);
        let file = File::create_new(&temporary.0).map_err(file_error(&destination))?;
        Ok(Self { destination, temporary, file, times: times(member), mode: member.mode })
    }

    fn write(&mut self, bytes: &[u8]) -> CliResult<()> {
        self.file.write_all(bytes).map_err(file_error(&self.destination))
    }

    fn finish(self) -> CliResult<()> {
        let Self { destination, temporary, file, times, mode } = self;
        let failed = file_error(&destination);
        file.set_permissions(Permissions::from_mode(mode)).map_err(failed)?;
        file.set_times(times).map_err(failed)?;
        temporary.commit(&file, &destination).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(path: &str, kind: TarKind) -> TarMember {
        TarMember { path: path.into(), kind, mode: 0o750, size: 0, modified: 5_000_000_007 }
    }

    #[test]
    fn extraction_does_not_follow_links() {
        let dir = tempfile::tempdir().unwrap();
        let (root, outside) = (dir.path().join("here"), dir.path().join("outside"));
        fs::create_dir(&outside).unwrap();
        let mut directory = DirectoryExtractor::new(root.clone());
        directory.extract(member("", TarKind::Directory)).unwrap();
        directory.extract(member("sub", TarKind::Directory)).unwrap();
        let mut file = directory.extract(member("sub/f", TarKind::File)).unwrap().unwrap();
        file.write(b"text").unwrap();
        file.finish().unwrap();
        let link = TarKind::Link(outside.to_str().unwrap().into());
        directory.extract(member("out", link)).unwrap();
        directory.finish().unwrap();
        assert_eq!(fs::read(root.join("sub/f")).unwrap(), b"text");
        let modified = fs::metadata(root.join("sub")).unwrap().modified().unwrap();
        assert_eq!(modified, SystemTime::UNIX_EPOCH + Duration::from_nanos(5_000_000_007));
        assert_eq!(root.join("out").read_link().unwrap(), outside);
        let mut again = DirectoryExtractor::new(root);
        let error = again.extract(member("out/f", TarKind::File)).err().unwrap();
        assert!(error.message.contains("not a directory"), "{error}");
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    }
}
