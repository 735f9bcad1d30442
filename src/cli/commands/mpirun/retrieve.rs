//! Retrieves the files of a job that has completed, and says where they are if that fails.

use std::fs::File;
use std::path::{Path, PathBuf};

use faasm_api::calls::CallView;
use faasm_util::plural::counted;

use super::workdir::JobWorkdir;
use super::{job_output, output_bundle};
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::out;

/// The download of one job's files.
pub struct FileRetrieval<'a> {
    pub client: &'a ClusterClient,
    pub record: &'a CallView,
    pub workdir: &'a JobWorkdir,
    /// The directory of `--save`, or `None` for `--in-place`.
    pub save: Option<&'a Path>,
}

impl FileRetrieval<'_> {
    /// Retrieves the job's output files, whatever its outcome.
    pub fn run(&self) -> CliResult<()> {
        let download = |from: &Path, to: &Path| self.download(from, to);
        if self.record.output_bytes == 0 {
            // If the job failed, its files may have been lost, so keep those already downloaded.
            let is_unchanged = self.save.is_none() && self.record.result.is_some();
            if is_unchanged && self.workdir.check_root().is_ok() {
                return self.workdir.apply_output(Vec::new(), &download);
            }
            return Ok(());
        }
        let Some(directory) = self.save else {
            return self.workdir.apply_output(self.output()?, &download);
        };
        let count = self.save_to(directory)?;
        if count > 0 {
            let files = counted(count, "file");
            out::note(format_args!("faasm: saved {files} to {}", directory.display()));
        }
        Ok(())
    }

    /// Adds to the error of [`Self::run`] where the files are. The cluster does not keep them for
    /// long, so they are saved elsewhere if the working directory is gone.
    pub fn explain(&self, error: CliError) -> CliError {
        if self.record.output_bytes == 0 {
            return error;
        }
        let is_displaced = self.save.is_none() && self.workdir.check_root().is_err();
        let note = match is_displaced.then(|| self.rescue()).flatten() {
            Some(directory) => format!("the job's files were saved to {}", directory.display()),
            None => format!(
                "the cluster keeps the job's files {}; download them with `faasm output {} --save DIR`",
                job_output::retention(self.record),
                self.record.call
            ),
        };
        error.with_note(&note)
    }

    /// Saves all files to a new directory. The current directory follows a rename.
    fn rescue(&self) -> Option<PathBuf> {
        let parents = std::env::current_dir().into_iter().chain([std::env::temp_dir()]);
        let create = |parent: PathBuf| {
            tempfile::Builder::new().prefix("faasm-output-").tempdir_in(parent).ok()
        };
        let mut directories = parents.filter_map(create);
        directories.find(|directory| self.save_to(directory.path()).is_ok()).map(|it| it.keep())
    }

    /// Deletes the cluster's copy of the files, once the local one is on disk.
    pub fn free_cluster_copy(&self) {
        let directories =
            self.save.map_or_else(|| self.workdir.destinations(), |it| vec![it.to_owned()]);
        let sync = |directory: &PathBuf| -> std::io::Result<()> {
            Ok(rustix::fs::syncfs(File::open(directory)?)?)
        };
        let synced = directories.iter().filter(|it| it.exists()).try_for_each(sync);
        let freed = synced
            .map_err(CliError::local)
            .and_then(|()| self.client.delete_job_files(&self.record.call));
        if let Err(error) = freed {
            out::note(format_args!("faasm: warning: failed to free the job's files: {error}"));
        }
    }

    fn output(&self) -> CliResult<Vec<u8>> {
        let output = self.client.call_output(&self.record.call, self.record.result.is_none());
        output.map_err(|error| CliError {
            message: format!("failed to retrieve the job's output files: {error}"),
            ..error
        })
    }

    fn save_to(&self, directory: &Path) -> CliResult<usize> {
        let fetch = |name: &str, to: &Path| self.download(&self.workdir.absolute_path(name), to);
        output_bundle::save(self.output()?, directory, &fetch)
    }

    fn download(&self, from: &Path, to: &Path) -> CliResult<()> {
        job_output::download(self.client, &self.record.call, from, to)
    }
}
