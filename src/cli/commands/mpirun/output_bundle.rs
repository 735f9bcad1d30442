//! Unpacks the output bundle of an MPI job.

use std::collections::HashSet;
use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use faasm_util::plural::counted;
use faasm_wire::jobs::bundle::{self, BundleMember};

use crate::exit::{CliError, CliResult, file_error};
use crate::local::replace::{replace_entry, write_through_links};

/// Parses a job's output bundle. Output that is not a bundle has no members.
pub fn parse_output(output: Vec<u8>) -> CliResult<Vec<BundleMember>> {
    if !output.starts_with(bundle::MAGIC) {
        return Ok(Vec::new());
    }
    members(&output.into())
}

/// The names of the regular files that a job wrote, including those that its bundle omits.
pub fn file_names(output: &Bytes) -> CliResult<HashSet<String>> {
    let mut names = HashSet::new();
    for BundleMember { path, content, target, .. } in members(output)? {
        match path.as_str() {
            bundle::OMITTED => names.extend(
                String::from_utf8_lossy(&content)
                    .lines()
                    .filter(|it| is_valid(it))
                    .map(String::from),
            ),
            bundle::REMOVED | bundle::OUTPUT | bundle::WORKING_DIRECTORY => {}
            _ if path.ends_with('/') || target.is_some() => {}
            _ => _ = names.insert(path),
        }
    }
    Ok(names)
}

fn is_valid(name: &str) -> bool {
    bundle::normalize_path(name).is_some_and(|normal| normal == name)
}

fn members(output: &Bytes) -> CliResult<Vec<BundleMember>> {
    bundle::members(output).map_err(|reason| {
        CliError::local(format!(
            "failed to retrieve the job's output files: invalid archive: {reason}"
        ))
    })
}

/// Describes the failed download of a file that the job omitted from its output bundle.
pub fn describe_omitted(name: &str, error: &CliError) -> String {
    if name.starts_with("all of rank ") {
        return name.to_owned();
    }
    format!(
        "{name} exceeds the function's output limit (`faasm config --output`, at most 1 GiB), and \
         its separate download has failed: {error}"
    )
}

/// Formats the error for output files that could not be retrieved.
pub fn missing_files_message(names: &[String]) -> String {
    format!("failed to retrieve some of the job's output files: {}", names.join("; "))
}

/// Unpacks a job's output into `directory` and returns the number of files. `fetch` downloads a
/// file that did not fit in the bundle, given its name there. An error lists the missing files.
pub fn save(
    output: Vec<u8>,
    directory: &Path,
    fetch: &dyn Fn(&str, &Path) -> CliResult<()>,
) -> CliResult<usize> {
    // Names never contain `..`, so the result is inside the directory.
    let local_path =
        |name: &str| directory.join(name.strip_prefix(bundle::OUTSIDE_PREFIX).unwrap_or(name));
    let (mut count, mut missing) = (0, Vec::new());
    for BundleMember { path: name, content, target, .. } in parse_output(output)? {
        match name.as_str() {
            bundle::OMITTED => {
                let download = |name: &str| {
                    if !is_valid(name) {
                        return Err(CliError::local("the name is invalid"));
                    }
                    let to = local_path(name);
                    create_parents(&to).map_err(file_error(&to))?;
                    fetch(name, &to)
                };
                for name in String::from_utf8_lossy(&content).lines() {
                    match download(name) {
                        Ok(()) => count += 1,
                        Err(error) => missing.push(describe_omitted(name, &error)),
                    }
                }
                continue;
            }
            bundle::REMOVED | bundle::OUTPUT | bundle::WORKING_DIRECTORY => continue,
            _ => {}
        }
        let path = local_path(&name);
        let saved = match (name.ends_with('/'), target) {
            (true, _) => fs::create_dir_all(&path),
            (false, Some(target)) => std::os::unix::fs::symlink(target, &path),
            (false, None) => {
                create_parents(&path).and_then(|()| write_output_file(&path, &content))
            }
        };
        match saved {
            Ok(()) => count += usize::from(!name.ends_with('/')),
            Err(error) => missing.push(format!("{}: {error}", path.display())),
        }
    }
    if missing.is_empty() {
        return Ok(count);
    }
    let prefix = format!("saved {} to {}, but ", counted(count, "file"), directory.display());
    Err(CliError::local(prefix + &missing_files_message(&missing)))
}

pub fn create_parents(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)
}

/// Writes through a link or to a device, as the program itself would. A regular file is replaced
/// even if it is read-only, because the program may have removed it first.
pub fn write_output_file(path: &Path, content: &[u8]) -> io::Result<()> {
    if path.symlink_metadata().is_ok_and(|metadata| metadata.is_file()) {
        replace_entry(path, content)
    } else {
        write_through_links(path, content)
    }
}
