//! Collects the local files and directories of an upload, and groups them into requests.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use faasm_api::files::UsageView;
use faasm_tar::{TarKind, TarMember};

use crate::exit::{CliError, CliResult, file_error};
use crate::out;

/// Larger files are uploaded individually.
const MAX_BATCHED_FILE_BYTES: u64 = 1 << 20;
/// A batch is closed once it reaches either of these limits.
const BATCH_BYTES: u64 = 4 << 20;
const MAX_BATCH_FILES: usize = 2_000;

/// A file, link or directory to upload.
#[derive(Debug, Clone)]
pub struct LocalFile {
    pub from: PathBuf,
    /// The destination path and the metadata.
    pub member: TarMember,
}

/// The contents of one upload request.
#[derive(Debug)]
pub enum UploadBatch {
    /// Small files or directories, sent as an archive.
    Archive(Vec<LocalFile>),
    /// One large file.
    Single(LocalFile),
}

/// All files and directories of an upload.
#[derive(Debug, Default)]
pub struct LocalFiles {
    files: Vec<LocalFile>,
    directories: Vec<LocalFile>,
}

fn tar_member(path: String, kind: TarKind, metadata: &Metadata) -> TarMember {
    let seconds = u64::try_from(metadata.mtime()).unwrap_or(0);
    let modified = seconds * 1_000_000_000 + u64::try_from(metadata.mtime_nsec()).unwrap_or(0);
    let size = if kind == TarKind::File { metadata.len() } else { 0 };
    TarMember { path, kind, mode: metadata.mode() & 0o7777, size, modified }
}

impl LocalFiles {
    /// Adds a file or a directory tree with the destination `path`. A symbolic link is followed
    /// only if it is `from` itself.
    pub fn add(&mut self, from: &Path, path: &str) -> CliResult<()> {
        let metadata = from.metadata().map_err(file_error(from))?;
        self.add_entry(from.to_owned(), path.to_owned(), &metadata)
    }

    fn add_entry(&mut self, from: PathBuf, path: String, metadata: &Metadata) -> CliResult<()> {
        if metadata.is_dir() {
            let entries = from.read_dir().map_err(file_error(&from))?;
            let entries: Result<Vec<_>, _> = entries.collect();
            let mut entries = entries.map_err(file_error(&from))?;
            entries.sort_by_key(std::fs::DirEntry::file_name);
            for entry in entries {
                let child = entry.path();
                let name = entry.file_name();
                let name = name.to_str().ok_or_else(|| {
                    let path = child.display();
                    CliError::local(format!(
                        "{path}: the file name is not valid UTF-8; rename the file"
                    ))
                })?;
                let slash = if path.is_empty() { "" } else { "/" };
                let metadata = child.symlink_metadata().map_err(file_error(&child))?;
                self.add_entry(child, format!("{path}{slash}{name}"), &metadata)?;
            }
            let member = tar_member(path, TarKind::Directory, metadata);
            self.directories.push(LocalFile { from, member });
            return Ok(());
        }
        let kind = if metadata.is_symlink() {
            let target = from.read_link().map_err(file_error(&from))?;
            let target = target.into_os_string().into_string().map_err(|_| {
                CliError::local(format!("{}: the link target is not valid UTF-8", from.display()))
            })?;
            TarKind::Link(target)
        } else if metadata.is_file() {
            TarKind::File
        } else {
            out::note(format_args!(
                "faasm: skipping {}: not a regular file, directory or symbolic link",
                from.display()
            ));
            return Ok(());
        };
        self.files.push(LocalFile { from, member: tar_member(path, kind, metadata) });
        Ok(())
    }

    pub fn usage(&self) -> UsageView {
        let is_link = |file: &&LocalFile| matches!(file.member.kind, TarKind::Link(_));
        let links = self.files.iter().filter(is_link).count() as u64;
        UsageView {
            files: self.files.len() as u64 - links,
            directories: self.directories.len() as u64,
            links,
            bytes: self.files.iter().map(|file| file.member.size).sum(),
        }
    }

    /// Returns the batches of files, which can be sent in any order, and the batches of
    /// directories, which must be sent afterwards because adding files changes a directory's
    /// modification time.
    pub fn into_batches(self) -> (Vec<UploadBatch>, Vec<UploadBatch>) {
        let (mut batches, mut batch, mut size) = (Vec::new(), Vec::new(), 0);
        for file in self.files {
            if file.member.size > MAX_BATCHED_FILE_BYTES {
                batches.push(UploadBatch::Single(file));
                continue;
            }
            size += file.member.size;
            batch.push(file);
            if size >= BATCH_BYTES || batch.len() >= MAX_BATCH_FILES {
                batches.push(UploadBatch::Archive(std::mem::take(&mut batch)));
                size = 0;
            }
        }
        if !batch.is_empty() {
            batches.push(UploadBatch::Archive(batch));
        }
        let directories = self.directories.chunks(MAX_BATCH_FILES);
        (batches, directories.map(|chunk| UploadBatch::Archive(chunk.to_vec())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_files_go_together_and_directories_last() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, len: u64| {
            std::fs::File::create(dir.path().join(name)).unwrap().set_len(len).unwrap();
        };
        std::fs::create_dir_all(dir.path().join("sub/empty")).unwrap();
        std::os::unix::fs::symlink("../nowhere", dir.path().join("sub/link")).unwrap();
        (0..5).for_each(|n| write(&format!("sub/f{n}"), MAX_BATCHED_FILE_BYTES));
        write("long", MAX_BATCHED_FILE_BYTES + 1);
        let mut files = LocalFiles::default();
        files.add(dir.path(), "").unwrap();
        let usage =
            UsageView { files: 6, directories: 3, links: 1, bytes: 6 * MAX_BATCHED_FILE_BYTES + 1 };
        assert_eq!(files.usage(), usage);
        let (first, last) = files.into_batches();
        let paths = |batch: &UploadBatch| -> Vec<String> {
            match batch {
                UploadBatch::Archive(files) => {
                    files.iter().map(|f| f.member.path.clone()).collect()
                }
                UploadBatch::Single(file) => vec![file.member.path.clone()],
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
