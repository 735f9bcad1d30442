//! Unpacks the output bundle of an MPI job.

use std::collections::HashSet;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use faasm_util::plural::counted;
use faasm_wire::bundle::{self, BundleMember};

use crate::exit::{CliError, CliResult};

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

/// Returns one message for each file that the job omitted from its output bundle.
pub fn describe_omitted(content: &[u8]) -> Vec<String> {
    let names = String::from_utf8_lossy(content);
    let reason = "exceeds the function's output limit (`faasm config --output`, at most 1 GiB)";
    let describe = |name: &str| match name.starts_with("all of rank ") {
        true => name.to_owned(),
        false => format!("{name} {reason}"),
    };
    names.lines().map(describe).collect()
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
                let names = String::from_utf8_lossy(&content);
                let all = names.lines().count();
                let download = |name: &str| {
                    let to = local_path(name);
                    let created = fs::create_dir_all(to.parent().unwrap_or(directory));
                    created.is_ok() && fetch(name, &to).is_ok()
                };
                let lost = |name: &&str| !is_valid(name) || !download(name);
                let lost: Vec<&str> = names.lines().filter(lost).collect();
                count += all - lost.len();
                missing.extend(describe_omitted(lost.join("\n").as_bytes()));
                continue;
            }
            bundle::REMOVED | bundle::OUTPUT | bundle::WORKING_DIRECTORY => continue,
            _ => {}
        }
        let path = local_path(&name);
        let saved = match (name.ends_with('/'), target) {
            (true, _) => fs::create_dir_all(&path),
            (false, Some(target)) => std::os::unix::fs::symlink(target, &path),
            (false, None) => write_atomically(&path, &content),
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

/// Replaces a file atomically where possible, so that a full disk does not destroy the old
/// contents.
pub fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    let parent = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(parent)?;
    let before = path.symlink_metadata().ok();
    if before.as_ref().is_some_and(|before| !before.is_file()) {
        // Write through the link or device, as the program itself would.
        return fs::write(path, content);
    }
    let new = parent.join(format!(".faasm-{}.new", std::process::id()));
    let written = fs::write(&new, content).and_then(|()| {
        if let Some(before) = before {
            fs::set_permissions(&new, before.permissions())?;
            // Only root may change the owner, and only root needs to.
            let _is_same = chown(&new, Some(before.uid()), Some(before.gid()));
        }
        fs::rename(&new, path)
    });
    if let Err(error) = written {
        let _gone = fs::remove_file(&new);
        return match error.kind() {
            // A read-only directory may still contain writable files.
            io::ErrorKind::PermissionDenied => fs::write(path, content),
            _ => Err(error),
        };
    }
    Ok(())
}
