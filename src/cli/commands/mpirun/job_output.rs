//! Downloads the output files of a job, which stay on the cluster unless the job was started with
//! `--in-place` or `--save`.

use std::path::{Path, PathBuf};

use faasm_api::calls::CallView;
use faasm_util::plural::counted;
use faasm_wire::bundle::MAGIC;
use faasm_wire::jobs;

use super::output_bundle;
use crate::client::{ClusterClient, transfer};
use crate::exit::{CliResult, file_error};
use crate::out;

/// Tells the user how many files the job left on the cluster, and how to download them.
pub fn print_download_hint(record: &CallView) {
    let note = record.job.as_ref().map_or("", |job| &job.note);
    if let Some(files) = jobs::parse_written_files(note) {
        let (call, files) = (&record.call, counted(files, "file"));
        let time = if record.checkpoints.is_some() { "with its record" } else { "for 10 minutes" };
        out::note(format_args!(
            "faasm: the ranks wrote {files}, which the cluster keeps {time}; download with `faasm \
             output {call} --save .`, or run the job with --in-place"
        ));
    } else if record.checkpoints.is_some() && record.output_bytes > 0 {
        // The job was started by a client that would have downloaded its files.
        out::note(format_args!(
            "faasm: the job's results are on the cluster; download them with `faasm resume {} \
             --save .`",
            record.call
        ));
    }
}

/// Frees the quota that the downloaded files of a job with checkpoints take.
pub fn free_files(client: &ClusterClient, call: &str) {
    if let Err(error) = client.delete_job_files(call) {
        out::note(format_args!("faasm: warning: failed to free the job's files: {error}"));
    }
}

/// Downloads one file of a job. `from` is its absolute path in the job.
pub fn download(client: &ClusterClient, call: &str, from: &Path, to: &Path) -> CliResult<()> {
    transfer::save(client.download_job_file(call, from)?, Some(to))
}

/// Finds a file of a job that was started in another directory, unless its name is ambiguous.
fn find(client: &ClusterClient, call: &str, name: &str) -> CliResult<Option<PathBuf>> {
    let paths = client.job_files(call, None)?.files.into_iter().map(|it| PathBuf::from(it.path));
    let mut matching = paths.filter(|path| path.ends_with(name));
    Ok(matching.next().filter(|_| matching.next().is_none()))
}

/// Downloads all files that a job wrote into `directory`.
pub fn save(client: &ClusterClient, call: &str, directory: &Path) -> CliResult<()> {
    let output = client.call_output(call, true)?;
    let cwd = std::env::current_dir().unwrap_or_default();
    let count = if output.starts_with(MAGIC) {
        // The ranks ran in the directory in which the job was started, or in the root.
        let fetch = |name: &str, to: &Path| {
            download(client, call, &cwd.join(name), to)
                .or_else(|_| download(client, call, &Path::new("/").join(name), to))
                .or_else(|error| {
                    download(client, call, &find(client, call, name)?.ok_or(error)?, to)
                })
        };
        output_bundle::save(output, directory, &fetch)?
    } else {
        let written = client.job_files(call, None)?;
        for file in &written.files {
            let from = Path::new(&file.path);
            let name = from.strip_prefix(&cwd).or_else(|_| from.strip_prefix("/"));
            let to = directory.join(name.unwrap_or(from));
            let parent = to.parent().unwrap_or(directory);
            std::fs::create_dir_all(parent).map_err(file_error(parent))?;
            download(client, call, from, &to)?;
        }
        written.files.len()
    };
    out::note(format_args!("faasm: saved {} to {}", counted(count, "file"), directory.display()));
    Ok(())
}
