//! Files of jobs that stayed on the cluster, since nobody asked for them when the job was started.

use std::path::Path;

use super::client::ClusterClient;
use super::exit::CliError;
use super::{bundle, out, transfer};
use crate::api::calls::CallView;
use crate::wire::bundle::MAGIC;
use crate::wire::jobs;

/// Says what the ranks wrote that is not here, and how to get it.
pub fn say(record: &CallView) {
    let note = record.job.as_ref().map_or("", |job| &job.note);
    if let Some(files) = jobs::written(note) {
        let (call, files) = (&record.call, counted(files));
        out::note(format_args!(
            "faasm: the ranks wrote {files}, which the cluster keeps for 10 minutes: `faasm output {call} \
             --save .` brings them here. With --in-place they come by themselves"
        ));
    }
}

fn counted(files: usize) -> String {
    if files == 1 { "1 file".to_owned() } else { format!("{files} files") }
}

/// Brings a file of a job, named by its whole path there.
pub fn bring(
    client: &ClusterClient,
    call: &str,
    (from, to): (&Path, &Path),
) -> Result<(), CliError> {
    transfer::save(client.download_job_file(call, from)?, Some(to))
}

/// Puts what the ranks of a job wrote into a folder.
pub fn save(client: &ClusterClient, call: &str, folder: &Path) -> Result<(), CliError> {
    let output = client.call_output(call, true)?;
    let here = std::env::current_dir().unwrap_or_default();
    let count = if output.starts_with(MAGIC) {
        // The ranks worked in the folder in which the job was started, or in the root.
        let fetch = |name: &str, to: &Path| {
            bring(client, call, (&here.join(name), to))
                .or_else(|_| bring(client, call, (&Path::new("/").join(name), to)))
        };
        bundle::save(output, folder, &fetch)?
    } else {
        let written = client.job_files(call, None)?;
        for file in &written.files {
            let from = Path::new(&file.path);
            let name = from.strip_prefix(&here).or_else(|_| from.strip_prefix("/"));
            let to = folder.join(name.unwrap_or(from));
            let above = to.parent().unwrap_or(folder);
            std::fs::create_dir_all(above).map_err(|error| CliError::file(above, &error))?;
            bring(client, call, (from, &to))?;
        }
        written.files.len()
    };
    out::note(format_args!("faasm: {} in {}", counted(count), folder.display()));
    Ok(())
}
