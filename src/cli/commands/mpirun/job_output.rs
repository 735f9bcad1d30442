//! Downloads the output files of a job, which stay on the cluster unless the job was started with
//! `--in-place` or `--save`.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use faasm_api::calls::CallView;
use faasm_util::plural::counted;
use faasm_wire::jobs;
use faasm_wire::jobs::bundle::{MAGIC, OUTSIDE_PREFIX};

use super::output_bundle;
use crate::client::{ClusterClient, transfer};
use crate::exit::{CliResult, file_error};
use crate::out;

/// Tells the user how many files the job left on the cluster, and how to download them.
pub fn print_download_hint(record: &CallView) {
    let note = record.job.as_ref().map_or("", |job| &job.note);
    if let Some(files) = jobs::parse_written_files(note) {
        let (call, files) = (&record.call, counted(files, "file"));
        let time = retention(record);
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

/// How long the cluster keeps the files of a job that has completed.
pub fn retention(record: &CallView) -> &'static str {
    if record.checkpoints.is_some() { "with its record" } else { "for 10 minutes" }
}

/// Downloads one file of a job. `from` is its absolute path in the job.
pub fn download(client: &ClusterClient, call: &str, from: &Path, to: &Path) -> CliResult<()> {
    transfer::save(client.download_job_file(call, from)?, Some(to))
}

/// Infers the directory in which a job ran: the one in which the names in its output match the most
/// of the absolute paths to which it wrote. Empty and renamed files have a name, but no such path.
fn working_directory(names: &HashSet<String>, paths: &[String]) -> Option<PathBuf> {
    let mut matches = BTreeMap::<&str, usize>::new();
    for path in paths {
        if names.contains(&path.replacen('/', OUTSIDE_PREFIX, 1)) {
            continue;
        }
        for (at, _) in path.match_indices('/').filter(|(at, _)| names.contains(&path[at + 1..])) {
            *matches.entry(&path[..at]).or_default() += 1;
        }
    }
    let (home, _) = matches.into_iter().min_by_key(|(_, count)| Reverse(*count))?;
    Some(Path::new("/").join(home))
}

/// Downloads all files that a job wrote into `directory`.
pub fn save(client: &ClusterClient, call: &str, directory: &Path) -> CliResult<()> {
    let output = Bytes::from(client.call_output(call, true)?);
    let cwd = std::env::current_dir().unwrap_or_default();
    let count = if output.starts_with(MAGIC) {
        let (names, home) = (output_bundle::file_names(&output)?, OnceCell::new());
        let find_home = || {
            let paths = client.job_files(call, None).ok()?.files.into_iter().map(|it| it.path);
            working_directory(&names, &Vec::from_iter(paths))
        };
        let fetch = |name: &str, to: &Path| {
            let from = |home: &Path| download(client, call, &home.join(name), to);
            match (name.strip_prefix(OUTSIDE_PREFIX), home.get_or_init(find_home)) {
                (Some(outside), _) => download(client, call, &Path::new("/").join(outside), to),
                (None, Some(home)) => from(home),
                (None, None) => from(&cwd).or_else(|_| from(Path::new("/"))),
            }
        };
        output_bundle::save(output.into(), directory, &fetch)?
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_working_directory_is_found_although_names_repeat_or_have_no_path() {
        let names = ["out", "run/out", "an-empty-file", ".faasm/outside/a/run/out"];
        for home in ["", "/home", "/home/run"] {
            let paths = [format!("{home}/out"), format!("{home}/run/out"), "/a/run/out".into()];
            let found = working_directory(&names.map(String::from).into(), &paths);
            assert_eq!(found, Some(Path::new("/").join(home)));
        }
    }
}
