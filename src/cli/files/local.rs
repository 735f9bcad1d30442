//! Collects the local files and directories of an upload, and groups them into requests.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::api::files::UsageView;
use crate::cli::exit::CliError;
use crate::cli::out;
use crate::wire::tar::{TarKind, TarMember};

/// Larger files are uploaded individually.
const SHORT: u64 = 1 << 20;
/// A batch is closed once it reaches either of these limits.
const TOGETHER: u64 = 4 << 20;
const MOST: usize = 2_000;

/// A file, link or directory to upload.
#[derive(Debug, Clone)]
pub struct LocalFile {
    pub from: PathBuf,
    /// The destination path and the metadata.
    pub member: TarMember,
}

/// The contents of one upload request.
#[derive(Debug)]
pub enum Portion {
    /// Small files or directories, sent as an archive.
    Many(Vec<LocalFile>),
    /// One large file.
    One(LocalFile),
}

/// All files and directories of an upload.
#[derive(Debug, Default)]
pub struct LocalFiles {
    files: Vec<LocalFile>,
    folders: Vec<LocalFile>,
}

fn failed(path: &Path) -> impl Fn(std::io::Error) -> CliError {
    let path = path.to_owned();
    move |error| CliError::file(&path, &error)
}

fn about(path: String, kind: TarKind, of: &Metadata) -> TarMember {
    let seconds = u64::try_from(of.mtime()).unwrap_or(0);
    let modified = seconds * 1_000_000_000 + u64::try_from(of.mtime_nsec()).unwrap_or(0);
    let size = if kind == TarKind::File { of.len() } else { 0 };
    TarMember { path, kind, mode: of.mode() & 0o7777, size, modified }
}

impl LocalFiles {
    /// Adds a file or a directory tree with the destination `path`. A symbolic link is followed
    /// only if it is `from` itself.
    pub fn add(&mut self, from: &Path, path: &str) -> Result<(), CliError> {
        let of = from.metadata().map_err(failed(from))?;
        self.add_with(from.to_owned(), path.to_owned(), &of)
    }

    fn add_with(&mut self, from: PathBuf, path: String, of: &Metadata) -> Result<(), CliError> {
        if of.is_dir() {
            let entries = from.read_dir().map_err(failed(&from))?;
            let entries: Result<Vec<_>, _> = entries.collect();
            let mut entries = entries.map_err(failed(&from))?;
            entries.sort_by_key(std::fs::DirEntry::file_name);
            for entry in entries {
                let below = entry.path();
                let name = entry.file_name();
                let name = name.to_str().ok_or_else(|| {
                    let message = format!(
                        "{}: the file name is not valid UTF-8; rename the file",
                        below.display()
                    );
                    CliError::local(message)
                })?;
                let slash = if path.is_empty() { "" } else { "/" };
                let of = below.symlink_metadata().map_err(failed(&below))?;
                self.add_with(below, format!("{path}{slash}{name}"), &of)?;
            }
            let member = about(path, TarKind::Folder, of);
            self.folders.push(LocalFile { from, member });
            return Ok(());
        }
        let kind = if of.is_symlink() {
            let target = from.read_link().map_err(failed(&from))?;
            let target = target.into_os_string().into_string().map_err(|_| {
                CliError::local(format!("{}: the link target is not valid UTF-8", from.display()))
            })?;
            TarKind::Link(target)
        } else if of.is_file() {
            TarKind::File
        } else {
            out::note(format_args!(
                "faasm: skipping {}: not a regular file, directory or symbolic link",
                from.display()
            ));
            return Ok(());
        };
        self.files.push(LocalFile { from, member: about(path, kind, of) });
        Ok(())
    }

    pub fn usage(&self) -> UsageView {
        let is_link = |file: &&LocalFile| matches!(file.member.kind, TarKind::Link(_));
        let links = self.files.iter().filter(is_link).count() as u64;
        UsageView {
            files: self.files.len() as u64 - links,
            folders: self.folders.len() as u64,
            links,
            bytes: self.files.iter().map(|file| file.member.size).sum(),
        }
    }

    /// Returns the batches of files, which can be sent in any order, and the batches of
    /// directories, which must be sent afterwards because adding files changes a directory's
    /// modification time.
    pub fn portions(self) -> (Vec<Portion>, Vec<Portion>) {
        let (mut portions, mut many, mut size) = (Vec::new(), Vec::new(), 0);
        for file in self.files {
            if file.member.size > SHORT {
                portions.push(Portion::One(file));
                continue;
            }
            size += file.member.size;
            many.push(file);
            if size >= TOGETHER || many.len() >= MOST {
                portions.push(Portion::Many(std::mem::take(&mut many)));
                size = 0;
            }
        }
        if !many.is_empty() {
            portions.push(Portion::Many(many));
        }
        let mut folders = self.folders;
        let mut last = Vec::new();
        while !folders.is_empty() {
            let rest = folders.split_off(folders.len().min(MOST));
            last.push(Portion::Many(std::mem::replace(&mut folders, rest)));
        }
        (portions, last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_files_go_together_and_folders_last() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, len: u64| {
            std::fs::File::create(dir.path().join(name)).unwrap().set_len(len).unwrap();
        };
        std::fs::create_dir_all(dir.path().join("sub/empty")).unwrap();
        std::os::unix::fs::symlink("../nowhere", dir.path().join("sub/link")).unwrap();
        (0..5).for_each(|n| write(&format!("sub/f{n}"), SHORT));
        write("long", SHORT + 1);
        let mut files = LocalFiles::default();
        files.add(dir.path(), "").unwrap();
        let usage = UsageView { files: 6, folders: 3, links: 1, bytes: 6 * SHORT + 1 };
        assert_eq!(files.usage(), usage);
        let (first, last) = files.portions();
        let paths = |portion: &Portion| -> Vec<String> {
            match portion {
                Portion::Many(files) => files.iter().map(|f| f.member.path.clone()).collect(),
                Portion::One(file) => vec![file.member.path.clone()],
            }
        };
        let first: Vec<_> = first.iter().map(paths).collect();
        assert_eq!(
            first,
            [&["long"][..], &["sub/f0", "sub/f1", "sub/f2", "sub/f3"], &["sub/f4", "sub/link"]]
        );
        assert_eq!(last.iter().flat_map(paths).collect::<Vec<_>>(), ["sub/empty", "sub", ""]);
    }
}
