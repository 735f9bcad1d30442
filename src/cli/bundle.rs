//! Packs the input bundle of an MPI job and unpacks its output bundle.

use std::env::VarError;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::exit::{CliError, ExitCodes};
use super::folder::{self, Folder};
use super::given::GivenFiles;
use super::late::LateSources;
use super::out;
use crate::plural::counted;
use crate::wire::bundle::{self, BundleMember};

/// The packed input of a job.
pub struct GivenInput {
    pub bytes: Vec<u8>,
    /// Files whose contents are uploaded only when a rank reads them.
    pub late: LateSources,
}

/// Selects the local files that a job receives.
pub struct GivenPaths<'a> {
    /// The paths given with `--file`.
    pub named: &'a [PathBuf],
    /// Whether to include the whole working directory.
    pub is_all: bool,
    /// Whether the job returns the ranks' changes to their files.
    pub comes_back: bool,
}

/// Packs the environment, the selected files and stdin into a bundle. If there is no environment,
/// no file to send and none to return, the input is plain stdin.
pub fn input(
    environment: &[String],
    (paths, folder): (&GivenPaths<'_>, &mut Folder),
    stdin: Vec<u8>,
) -> Result<GivenInput, CliError> {
    let environment = environment_of(environment)?;
    let GivenPaths { named, is_all, comes_back } = *paths;
    if named.is_empty() && environment.is_empty() && !comes_back && !is_all {
        return Ok(GivenInput { bytes: stdin, late: LateSources::default() });
    }
    let mut archive = bundle::MAGIC.to_vec();
    if !environment.is_empty() {
        bundle::append(&mut archive, bundle::ENVIRONMENT, &environment);
    }
    bundle::append(&mut archive, bundle::HOME, &folder.about());
    if comes_back {
        bundle::append(&mut archive, bundle::OUTPUT, b"");
    }
    let mut files = GivenFiles::new(archive, folder);
    named.iter().try_for_each(|path| files.add_named(path))?;
    if is_all {
        files.add_all()?;
    }
    let (mut archive, late) = files.finish();
    if !stdin.is_empty() {
        bundle::append(&mut archive, bundle::STDIN, &stdin);
    }
    bundle::finish(&mut archive);
    Ok(GivenInput { bytes: archive, late })
}

/// Encodes `-x` options: `NAME=value`, or `NAME` to forward the local value.
fn environment_of(variables: &[String]) -> Result<Vec<u8>, CliError> {
    let wrong = |message: String| Err(CliError::new(ExitCodes::Usage, message));
    let mut texts = Vec::new();
    for given in variables {
        let text = match (given.find('='), std::env::var(given)) {
            (Some(0), _) => return wrong(format!("-x {given}: missing variable name before `=`")),
            (Some(_), _) => given.clone(),
            (None, Ok(value)) => format!("{given}={value}"),
            // Job scripts often forward optional variables. The ranks see it unset too.
            (None, Err(VarError::NotPresent)) => {
                out::note(format_args!("faasm: warning: -x {given}: the variable is not set"));
                continue;
            }
            (None, Err(error)) => return wrong(format!("-x {given}: {error}")),
        };
        texts.extend_from_slice(text.as_bytes());
        texts.push(0);
    }
    match texts.len() > bundle::MAX_ENVIRONMENT {
        true => wrong(format!(
            "-x: the environment exceeds the limit of {} bytes",
            bundle::MAX_ENVIRONMENT
        )),
        false => Ok(texts),
    }
}

/// Parses a job's output bundle. Output that is not a bundle has no members.
pub fn opened(output: Vec<u8>) -> Result<Vec<BundleMember>, CliError> {
    if !output.starts_with(bundle::MAGIC) {
        return Ok(Vec::new());
    }
    bundle::members(&Bytes::from(output)).map_err(|why| {
        CliError::local(format!(
            "failed to retrieve the job's output files: invalid archive: {why}"
        ))
    })
}

/// Returns one message for each file that the job omitted from its output bundle.
pub fn left_out(content: &[u8]) -> Vec<String> {
    let names = String::from_utf8_lossy(content);
    let why = "exceeds the function's output limit (`faasm upload --output`, at most 1 GiB)";
    let say = |name: &str| match name.starts_with("all of rank ") {
        true => name.to_owned(),
        false => format!("{name} {why}"),
    };
    names.lines().map(say).collect()
}

/// Formats the error for output files that could not be retrieved.
pub fn lost(names: &[String]) -> String {
    format!("failed to retrieve some of the job's output files: {}", names.join("; "))
}

/// Unpacks a job's output into `directory` and returns the number of files. `fetch` downloads a
/// file that did not fit in the bundle, given its name there. An error lists the missing files.
pub fn save(
    output: Vec<u8>,
    folder: &Path,
    fetch: &dyn Fn(&str, &Path) -> Result<(), CliError>,
) -> Result<usize, CliError> {
    // Names never contain `..`, so the result is inside the directory.
    let place = |name: &str| folder.join(name.strip_prefix(bundle::OUTSIDE).unwrap_or(name));
    let (mut count, mut missing) = (0, Vec::new());
    for BundleMember { path: name, content, target, .. } in opened(output)? {
        match name.as_str() {
            bundle::LEFT_OUT => {
                let names = String::from_utf8_lossy(&content);
                let all = names.lines().count();
                let comes = |name: &str| bundle::normal(name).is_some_and(|is| is == name);
                let bring = |name: &str| {
                    let to = place(name);
                    let made = std::fs::create_dir_all(to.parent().unwrap_or(folder));
                    made.is_ok() && fetch(name, &to).is_ok()
                };
                let lost = |name: &&str| !comes(name) || !bring(name);
                let lost: Vec<&str> = names.lines().filter(lost).collect();
                count += all - lost.len();
                missing.extend(left_out(lost.join("\n").as_bytes()));
                continue;
            }
            bundle::REMOVED | bundle::OUTPUT | bundle::HOME => continue,
            _ => {}
        }
        let path = place(&name);
        let saved = match (name.ends_with('/'), target) {
            (true, _) => std::fs::create_dir_all(&path),
            (false, Some(target)) => std::os::unix::fs::symlink(target, &path),
            (false, None) => folder::write(&path, &content),
        };
        match saved {
            Ok(()) => count += usize::from(!name.ends_with('/')),
            Err(error) => missing.push(format!("{}: {error}", path.display())),
        }
    }
    match missing.is_empty() {
        true => Ok(count),
        false => {
            let here = format!("saved {} to {}, but ", counted(count, "file"), folder.display());
            Err(CliError::local(here + &lost(&missing)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_go_and_come_back() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("run");
        std::fs::create_dir_all(from.join("sub/empty")).unwrap();
        std::fs::write(from.join("sub/a"), "1").unwrap();
        let paths = [from.join("sub")];
        let mut folder = Folder::here(&[], &paths).unwrap();
        let given = GivenPaths { named: &paths, is_all: false, comes_back: false };
        let input = input(&[], (&given, &mut folder), b"typed".to_vec()).unwrap().bytes;
        let to = dir.path().join("back");
        let no_more = |name: &str, _: &Path| panic!("{name} should be in the bundle");
        assert_eq!(save(input, &to, &no_more).unwrap(), 2);
        // What is above the root of the ranks' files is that root.
        let there = to.join(from.strip_prefix("/").unwrap());
        assert_eq!(std::fs::read(there.join("sub/a")).unwrap(), b"1");
        assert!(there.join("sub/empty").is_dir());
        assert_eq!(save(b"plain".to_vec(), &to, &no_more).unwrap(), 0);
    }

    #[test]
    fn an_environment_goes_with_its_values() {
        let given = |texts: &[&str]| {
            let texts: Vec<_> = texts.iter().map(|text| (*text).to_owned()).collect();
            let mut folder = Folder::here(&[], &[]).unwrap();
            let given = GivenPaths { named: &[], is_all: false, comes_back: false };
            input(&texts, (&given, &mut folder), b"typed".to_vec()).map(|input| input.bytes)
        };
        let bytes = Bytes::from(given(&["A=1", "B=x y", "PATH"]).unwrap());
        let files = bundle::files(&bytes).unwrap();
        let names: Vec<_> = files.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, [bundle::ENVIRONMENT, bundle::HOME, bundle::STDIN]);
        let path = format!("PATH={}", std::env::var("PATH").unwrap());
        assert_eq!(bundle::environment(&files[0].1), ["A=1", "B=x y", &path]);
        assert_eq!(given(&[]).unwrap(), b"typed");
        assert_eq!(given(&["NOBODY_SETS_THIS"]).unwrap(), b"typed", "an unset variable is skipped");
        assert!(given(&["=1"]).is_err());
        assert!(given(&[&format!("A={}", "x".repeat(bundle::MAX_ENVIRONMENT))]).is_err());
    }
}
