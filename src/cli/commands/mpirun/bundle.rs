//! Packs the input bundle of an MPI job.

use std::env::VarError;
use std::path::PathBuf;

use faasm_wire::jobs::bundle;

use super::input_files::InputFileCollector;
use super::lazy_upload::LazyUploadSet;
use super::workdir::JobWorkdir;
use crate::exit::{CliError, CliResult};
use crate::out;

/// The packed input of a job.
pub struct PackedJobInput {
    pub bytes: Vec<u8>,
    /// Files whose contents are uploaded only when a rank reads them.
    pub lazy_files: LazyUploadSet,
}

/// Selects the local files that a job receives.
pub struct InputSelection<'a> {
    /// The paths given with `--file`.
    pub named: &'a [PathBuf],
    /// Whether to include the whole working directory.
    pub include_workdir: bool,
    /// Whether the job returns the ranks' changes to their files.
    pub returns_files: bool,
    /// Whether the job outlives this process, which then cannot upload files lazily.
    pub is_detached: bool,
}

/// Packs the environment, the selected files and stdin into a bundle. If there is no environment,
/// no file to send and none to return, the input is plain stdin.
pub fn pack_input(
    environment: &[String],
    (paths, workdir): (&InputSelection<'_>, &mut JobWorkdir),
    stdin: Vec<u8>,
) -> CliResult<PackedJobInput> {
    let environment = encode_environment(environment)?;
    let InputSelection { named, include_workdir, returns_files, is_detached } = *paths;
    if named.is_empty() && environment.is_empty() && !returns_files && !include_workdir {
        return Ok(PackedJobInput { bytes: stdin, lazy_files: LazyUploadSet::default() });
    }
    let mut archive = bundle::MAGIC.to_vec();
    if !environment.is_empty() {
        bundle::append(&mut archive, bundle::ENVIRONMENT, &environment);
    }
    bundle::append(&mut archive, bundle::WORKING_DIRECTORY, &workdir.encode());
    if returns_files {
        bundle::append(&mut archive, bundle::OUTPUT, b"");
    }
    // A path cannot be sent both as a link and as the file to which it leads.
    let named: Vec<PathBuf> = match include_workdir {
        true => named.iter().map(|path| workdir.resolve_shared_links(path)).collect(),
        false => named.to_vec(),
    };
    let mut files = InputFileCollector::new(archive, workdir, is_detached);
    named.iter().try_for_each(|path| files.add_named(path))?;
    if include_workdir {
        files.add_workdir()?;
    }
    let (mut archive, lazy_files) = files.finish();
    if !stdin.is_empty() {
        bundle::append(&mut archive, bundle::STDIN, &stdin);
    }
    bundle::finish(&mut archive);
    Ok(PackedJobInput { bytes: archive, lazy_files })
}

/// Encodes `-x` options: `NAME=value`, or `NAME` to forward the local value.
fn encode_environment(variables: &[String]) -> CliResult<Vec<u8>> {
    let mut entries = Vec::new();
    for variable in variables {
        let text = match (variable.find('='), std::env::var(variable)) {
            (Some(0), _) => {
                let message = format!("-x {variable}: missing variable name before `=`");
                return Err(CliError::usage(message));
            }
            (Some(_), _) => variable.clone(),
            (None, Ok(value)) => format!("{variable}={value}"),
            // Job scripts often forward optional variables. The ranks see it unset too.
            (None, Err(VarError::NotPresent)) => {
                out::note(format_args!("faasm: warning: -x {variable}: the variable is not set"));
                continue;
            }
            (None, Err(error)) => return Err(CliError::usage(format!("-x {variable}: {error}"))),
        };
        entries.extend_from_slice(text.as_bytes());
        entries.push(0);
    }
    let max = bundle::MAX_ENVIRONMENT;
    if entries.len() > max {
        return Err(CliError::usage(format!(
            "-x: the environment exceeds the limit of {max} bytes"
        )));
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::commands::mpirun::output_bundle::save;

    #[test]
    fn packed_files_can_be_unpacked() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("run");
        std::fs::create_dir_all(from.join("sub/empty")).unwrap();
        std::fs::write(from.join("sub/a"), "1").unwrap();
        let paths = [from.join("sub")];
        let mut directory = JobWorkdir::current(&[], &paths).unwrap();
        let given = InputSelection {
            named: &paths,
            include_workdir: false,
            returns_files: false,
            is_detached: false,
        };
        let input = pack_input(&[], (&given, &mut directory), b"typed".to_vec()).unwrap().bytes;
        let to = dir.path().join("back");
        let no_fetch = |name: &str, _: &std::path::Path| panic!("{name} should be in the bundle");
        assert_eq!(save(input, &to, &no_fetch).unwrap(), 2);
        // What is above the root of the ranks' files is that root.
        let there = to.join(from.strip_prefix("/").unwrap());
        assert_eq!(std::fs::read(there.join("sub/a")).unwrap(), b"1");
        assert!(there.join("sub/empty").is_dir());
        assert_eq!(save(b"plain".to_vec(), &to, &no_fetch).unwrap(), 0);
    }

    #[test]
    fn the_environment_is_packed_with_its_values() {
        let given = |entries: &[&str]| {
            let entries: Vec<_> = entries.iter().map(|text| (*text).to_owned()).collect();
            let mut directory = JobWorkdir::current(&[], &[]).unwrap();
            let given = InputSelection {
                named: &[],
                include_workdir: false,
                returns_files: false,
                is_detached: false,
            };
            pack_input(&entries, (&given, &mut directory), b"typed".to_vec())
                .map(|input| input.bytes)
        };
        let bytes = Bytes::from(given(&["A=1", "B=x y", "PATH"]).unwrap());
        let files = bundle::files(&bytes).unwrap();
        let names: Vec<_> = files.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, [bundle::ENVIRONMENT, bundle::WORKING_DIRECTORY, bundle::STDIN]);
        let path = format!("PATH={}", std::env::var("PATH").unwrap());
        assert_eq!(bundle::decode_environment(&files[0].1), ["A=1", "B=x y", &path]);
        assert_eq!(given(&[]).unwrap(), b"typed");
        assert_eq!(given(&["NOBODY_SETS_THIS"]).unwrap(), b"typed", "an unset variable is skipped");
        assert!(given(&["=1"]).is_err());
        assert!(given(&[&format!("A={}", "x".repeat(bundle::MAX_ENVIRONMENT))]).is_err());
    }
}
