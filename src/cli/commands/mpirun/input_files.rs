//! Collects the local files that a job receives. Small files go into the input bundle; the others
//! are uploaded lazily, when a rank reads them.

use std::collections::VecDeque;
use std::fs::{self, Metadata};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use faasm_wire::jobs::bundle::{self, LazyBundleFile};
use faasm_wire::jobs::lazy_upload::MAX_PACKED_FILE_BYTES;

use super::lazy_upload::{LazyUploadFile, LazyUploadSet};
use super::workdir::JobWorkdir;
use crate::exit::{CliError, CliResult, file_error};
use crate::out;

/// Once the bundle exceeds this size, all further files are uploaded lazily.
const MAX_BUNDLE_BYTES: usize = 8 << 20;
/// The limit of a bundle that has all files. The launcher holds it in memory until the job completes.
const MAX_DETACHED_BYTES: u64 = 128 << 20;

pub struct InputFileCollector<'a> {
    archive: Vec<u8>,
    workdir: &'a mut JobWorkdir,
    lazy_files: Vec<LazyBundleFile>,
    sources: Vec<LazyUploadFile>,
    packs_all: bool,
}

impl<'a> InputFileCollector<'a> {
    /// Files are appended to `archive`.
    pub fn new(archive: Vec<u8>, workdir: &'a mut JobWorkdir, packs_all: bool) -> Self {
        Self { archive, workdir, lazy_files: Vec::new(), sources: Vec::new(), packs_all }
    }

    /// Returns the bundle and the files to upload lazily.
    pub fn finish(mut self) -> (Vec<u8>, LazyUploadSet) {
        let sources = LazyUploadSet::new(self.sources, &self.lazy_files);
        if !self.lazy_files.is_empty() {
            self.lazy_files.push(bundle::packing_marker());
            let list = bundle::encode_lazy_files(&self.lazy_files);
            bundle::append(&mut self.archive, bundle::LAZY_FILES, &list);
        }
        (self.archive, sources)
    }

    /// Adds a file or directory from the command line, following a symbolic link.
    pub fn add_named(&mut self, path: &Path) -> CliResult<()> {
        let metadata = fs::metadata(path).map_err(file_error(path))?;
        match metadata.is_dir() {
            true => self.add_tree(path, &metadata, false),
            false => self.add(path, &metadata),
        }
    }

    /// Adds the working directory in breadth-first order, except for hidden directories.
    pub fn add_workdir(&mut self) -> CliResult<()> {
        let root = self.workdir.root().to_owned();
        let metadata = fs::metadata(&root).map_err(file_error(&root))?;
        self.add_tree(&root, &metadata, true)
    }

    fn add_tree(&mut self, top: &Path, metadata: &Metadata, is_workdir: bool) -> CliResult<()> {
        if !is_workdir {
            self.add(top, metadata)?;
        }
        let mut directories = VecDeque::from([top.to_owned()]);
        while let Some(directory) = directories.pop_front() {
            let failed = |error| CliError::file(&directory, &error);
            let entries = match fs::read_dir(&directory) {
                // Skip an unreadable directory that the user did not ask for explicitly.
                Err(_) if is_workdir && directory != top => continue,
                entries => entries.map_err(failed)?,
            };
            let paths = entries.map(|entry| entry.map(|entry| entry.path()));
            let mut paths = paths.collect::<Result<Vec<PathBuf>, _>>().map_err(failed)?;
            paths.sort();
            for path in paths {
                // The file may have just been removed.
                let Ok(metadata) = path.symlink_metadata() else { continue };
                let name = path.file_name().unwrap_or_default().as_encoded_bytes();
                if is_workdir && metadata.is_dir() && name.starts_with(b".") {
                    continue;
                }
                if is_workdir && self.workdir.is_full() {
                    out::note(format_args!(
                        "mpirun: the working directory has more than {} files; skipping {} and \
                         all remaining files",
                        bundle::MAX_INPUT_FILES,
                        path.display()
                    ));
                    return Ok(());
                }
                self.add(&path, &metadata)?;
                if metadata.is_dir() {
                    directories.push_back(path);
                }
            }
        }
        Ok(())
    }

    /// Adds one entry. A link is sent as a link, provided that its target is visible to the job.
    fn add(&mut self, path: &Path, metadata: &Metadata) -> CliResult<()> {
        if metadata.is_symlink() {
            // The command line named the link, so its target was sent in its place.
            if self.workdir.is_registered(path) {
                return Ok(());
            }
            let Some(target) = self.workdir.link_target(path) else {
                out::note(format_args!(
                    "mpirun: skipping the link {}, which points outside the working directory; \
                     use --file to include it",
                    path.display()
                ));
                return Ok(());
            };
            if let Some(name) = self.workdir.register_input(path, metadata)? {
                bundle::append_link(&mut self.archive, &name, &target);
            }
            return Ok(());
        }
        if !metadata.is_dir() && !metadata.is_file() {
            return Ok(());
        }
        let Some(name) = self.workdir.register_input(path, metadata)? else { return Ok(()) };
        let mode = metadata.permissions().mode() & 0o777;
        if metadata.is_dir() {
            bundle::append(&mut self.archive, &format!("{name}/"), b"");
        } else if self.packs_all && self.archive.len() as u64 + metadata.len() > MAX_DETACHED_BYTES
        {
            return Err(CliError::usage(format!(
                "with {}, the job's files exceed the {} MiB that --detach can send; use --checkpoint instead, \
                 which does not need this command after the first checkpoint",
                path.display(),
                MAX_DETACHED_BYTES >> 20
            )));
        } else if !self.packs_all
            && (metadata.len() > MAX_PACKED_FILE_BYTES || self.archive.len() > MAX_BUNDLE_BYTES)
        {
            self.lazy_files.push(LazyBundleFile { path: name, size: metadata.len(), mode });
            self.sources.push(LazyUploadFile { path: path.to_owned(), size: metadata.len() });
        } else {
            let bytes = fs::read(path).map_err(file_error(path))?;
            bundle::append_with_mode(&mut self.archive, &name, &bytes, mode);
        }
        Ok(())
    }
}
