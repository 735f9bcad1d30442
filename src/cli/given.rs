//! Collects the local files that a job receives. Small files go into the input bundle; the others
//! are uploaded lazily, when a rank reads them.

use std::collections::VecDeque;
use std::fs::{self, Metadata};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::exit::CliError;
use super::folder::Folder;
use super::late::{LateSource, LateSources};
use super::out;
use crate::wire::bundle::{self, LateFile};
use crate::wire::late::SHORT;

/// Maximum size of a file that is included in the bundle.
const MAX_SHORT: u64 = SHORT;
/// Once the bundle exceeds this size, all further files are uploaded lazily.
const MAX_AT_ONCE: usize = 8 << 20;

pub struct GivenFiles<'a> {
    archive: Vec<u8>,
    folder: &'a mut Folder,
    late: Vec<LateFile>,
    sources: Vec<LateSource>,
}

impl<'a> GivenFiles<'a> {
    /// Files are appended to `archive`.
    pub fn new(archive: Vec<u8>, folder: &'a mut Folder) -> Self {
        Self { archive, folder, late: Vec::new(), sources: Vec::new() }
    }

    /// Returns the bundle and the files to upload lazily.
    pub fn finish(mut self) -> (Vec<u8>, LateSources) {
        let sources = LateSources::new(self.sources, &self.late);
        if !self.late.is_empty() {
            self.late.push(bundle::together());
            bundle::append(&mut self.archive, bundle::LATE, &bundle::late(&self.late));
        }
        (self.archive, sources)
    }

    /// Adds a file or directory from the command line, following a symbolic link.
    pub fn add_named(&mut self, path: &Path) -> Result<(), CliError> {
        let about = fs::metadata(path).map_err(|error| CliError::file(path, &error))?;
        match about.is_dir() {
            true => self.add_below(path, &about, false),
            false => self.add(path, &about),
        }
    }

    /// Adds the working directory in breadth-first order, except for hidden directories.
    pub fn add_all(&mut self) -> Result<(), CliError> {
        let home = self.folder.home().to_owned();
        let about = fs::metadata(&home).map_err(|error| CliError::file(&home, &error))?;
        self.add_below(&home, &about, true)
    }

    fn add_below(&mut self, top: &Path, about: &Metadata, is_home: bool) -> Result<(), CliError> {
        if !is_home {
            self.add(top, about)?;
        }
        let mut folders = VecDeque::from([top.to_owned()]);
        while let Some(folder) = folders.pop_front() {
            let failed = |error| CliError::file(&folder, &error);
            let entries = match fs::read_dir(&folder) {
                // Skip an unreadable directory that the user did not ask for explicitly.
                Err(_) if is_home && folder != top => continue,
                entries => entries.map_err(failed)?,
            };
            let mut paths: Vec<PathBuf> = Vec::new();
            for entry in entries {
                paths.push(entry.map_err(failed)?.path());
            }
            paths.sort();
            for path in paths {
                // The file may have just been removed.
                let Ok(about) = path.symlink_metadata() else { continue };
                let name = path.file_name().unwrap_or_default().as_encoded_bytes();
                if is_home && about.is_dir() && name.starts_with(b".") {
                    continue;
                }
                if is_home && self.folder.is_full() {
                    out::note(format_args!(
                        "mpirun: the working directory has more than {} files; skipping {} and \
                         all remaining files",
                        bundle::MAX_GIVEN,
                        path.display()
                    ));
                    return Ok(());
                }
                self.add(&path, &about)?;
                if about.is_dir() {
                    folders.push_back(path);
                }
            }
        }
        Ok(())
    }

    /// Adds one entry. A link is sent as a link, provided that its target is visible to the job.
    fn add(&mut self, path: &Path, about: &Metadata) -> Result<(), CliError> {
        if about.is_symlink() {
            let Some(target) = self.folder.target(path) else {
                out::note(format_args!(
                    "mpirun: skipping the link {}, which points outside the working directory; \
                     use --file to include it",
                    path.display()
                ));
                return Ok(());
            };
            if let Some(name) = self.folder.sends(path, about)? {
                bundle::append_link(&mut self.archive, &name, &target);
            }
            return Ok(());
        }
        if !about.is_dir() && !about.is_file() {
            return Ok(());
        }
        let Some(name) = self.folder.sends(path, about)? else { return Ok(()) };
        let mode = about.permissions().mode() & 0o777;
        if about.is_dir() {
            bundle::append(&mut self.archive, &format!("{name}/"), b"");
        } else if about.len() > MAX_SHORT || self.archive.len() > MAX_AT_ONCE {
            self.late.push(LateFile { path: name, size: about.len(), mode });
            self.sources.push(LateSource { path: path.to_owned(), size: about.len() });
        } else {
            let bytes = fs::read(path).map_err(|error| CliError::file(path, &error))?;
            bundle::append_with(&mut self.archive, &name, &bytes, mode);
        }
        Ok(())
    }
}
