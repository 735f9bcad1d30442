//! Uploads files and directories with concurrent requests: large files individually, small files in
//! archives.

use std::io::Read;
use std::path::Path;

use faasm_api::files::UsageView;
use faasm_tar::{END, TarKind, padding};
use faasm_terminal::progress::FilesProgress;
use parking_lot::Mutex;

use super::is_remote_directory;
use super::local::{LocalFile, LocalFiles, UploadBatch};
use crate::client::{BodySource, ClusterClient, FileName};
use crate::exit::{CliError, CliResult};

const MAX_CONCURRENT_REQUESTS: usize = 4;

/// Uploads to the last of `paths` from all the others.
pub fn put(client: &ClusterClient, paths: &[String]) -> CliResult<UsageView> {
    let Some((to, from)) = paths.split_last() else { return Ok(LocalFiles::default().usage()) };
    let invalid = |reason: String| CliError::usage(format!("invalid destination {to}: {reason}"));
    let to: FileName = to.parse().map_err(invalid)?;
    if let [stdin] = from
        && stdin == "-"
    {
        let file = client.upload_file(&to, BodySource::Stdin, None)?;
        return Ok(UsageView { files: 1, directories: 0, links: 0, bytes: file.size });
    }
    let is_one_directory = matches!(from, [one] if Path::new(one).is_dir());
    let into = to.is_directory() || !is_one_directory && is_remote_directory(client, &to)?;
    if from.len() > 1 && !into {
        let message = format!("{to} is not a directory; append a slash to create it");
        return Err(CliError::usage(message));
    }
    let mut files = LocalFiles::default();
    for path in from.iter().map(Path::new) {
        let name = match path.file_name() {
            Some(name) if into => name.to_string_lossy().into_owned(),
            None if into => {
                let message = format!("cannot derive a destination name from {}", path.display());
                return Err(CliError::usage(message));
            }
            _ => String::new(),
        };
        files.add(path, &name)?;
    }
    let usage = files.usage();
    let sender = FileSender { client, to, progress: FilesProgress::new(usage.files, usage.bytes) };
    let (first, last) = files.into_batches();
    sender.send_all(first)?;
    sender.send_all(last)?;
    Ok(usage)
}

struct FileSender<'a> {
    client: &'a ClusterClient,
    to: FileName,
    progress: FilesProgress,
}

impl FileSender<'_> {
    /// Sends batches concurrently. No further batch is started after an error.
    fn send_all(&self, batches: Vec<UploadBatch>) -> CliResult<()> {
        let threads = batches.len().min(MAX_CONCURRENT_REQUESTS);
        let (remaining, failed) = (Mutex::new(batches.into_iter()), Mutex::new(None));
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while failed.lock().is_none() {
                        let next = remaining.lock().next();
                        let Some(batch) = next else { return };
                        if let Err(error) = self.send(batch) {
                            failed.lock().get_or_insert(error);
                        }
                    }
                });
            }
        });
        failed.into_inner().map_or(Ok(()), Err)
    }

    fn send(&self, batch: UploadBatch) -> CliResult<()> {
        match batch {
            UploadBatch::Single(file) => self.send_one(&file),
            // A file that is uploaded as the destination itself has no name within an archive.
            UploadBatch::Archive(files) if files.iter().any(is_destination_itself) => {
                files.iter().try_for_each(|file| self.send_one(file))
            }
            UploadBatch::Archive(files) => self.send_archive(&files),
        }
    }

    fn send_one(&self, file: &LocalFile) -> CliResult<()> {
        let LocalFile { from, member } = file;
        let to = match member.path.is_empty() {
            true => self.to.clone(),
            false => self.to.join(&member.path),
        };
        let source = BodySource::TrackedFile(from.clone(), self.progress.bytes.clone());
        self.client.upload_file(&to, source, Some(member))?;
        self.progress.advance(1, 0);
        Ok(())
    }

    fn send_archive(&self, files: &[LocalFile]) -> CliResult<()> {
        let mut archive = Vec::new();
        for LocalFile { from, member } in files {
            let mut member = member.clone();
            let mut bytes = Vec::new();
            if member.kind == TarKind::Directory {
                // As in tar, `name/.` keeps a link to a directory, and fails on a file; `name` would replace both.
                member.path.push_str("/.");
            }
            if member.kind == TarKind::File {
                let failed = |error| CliError::file(from, &error);
                let file = std::fs::File::open(from).map_err(failed)?;
                // A file that has grown since it was listed is truncated to the listed size.
                file.take(member.size).read_to_end(&mut bytes).map_err(failed)?;
                member.size = bytes.len() as u64;
            }
            archive.extend(member.pax_header());
            archive.extend_from_slice(&bytes);
            archive.resize(archive.len() + padding(member.size), 0);
        }
        archive.extend_from_slice(&END);
        let sent = self.client.upload_archive(&self.to, &archive)?;
        self.progress.advance(sent.files, sent.bytes);
        Ok(())
    }
}

/// Whether a file is uploaded as the destination itself, rather than into it.
fn is_destination_itself(file: &LocalFile) -> bool {
    file.member.path.is_empty() && file.member.kind == TarKind::File
}
