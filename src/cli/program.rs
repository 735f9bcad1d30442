//! Resolves the program of `faasm mpirun`: a registered function, or a local module, which is
//! uploaded under its file name if necessary.

use std::path::Path;
use std::str::FromStr;

use super::client::ClusterClient;
use super::exit::{CliError, CliResult};
use super::upload::request::{UploadRequest, read_module};
use crate::api::calls::FunctionView;
use crate::id::{BlobHash, FunctionKey, MAX_NAME_LEN};

/// Rejects a program that is neither a file nor a valid function name, without contacting a
/// cluster.
pub fn check(program: &str) -> CliResult<()> {
    match Path::new(program).is_file() || FunctionKey::from_str(program).is_ok() {
        true => Ok(()),
        false => Err(not_found_error(program)),
    }
}

/// Returns the function that `program` names. An existing file is a module; anything else must be
/// `USER/NAME`.
pub fn function(client: &ClusterClient, program: &str) -> CliResult<FunctionKey> {
    let path = Path::new(program);
    if path.is_file() {
        return register(client, path);
    }
    let key = FunctionKey::from_str(program).map_err(|_| not_found_error(program))?;
    // `build/solver` could be a path or a function, so report both failures.
    if program.ends_with(".wasm") || path.parent().is_some_and(Path::is_dir) {
        client.function(&key).map_err(|error| {
            let not_found = not_found_error(program);
            let message = format!("{not_found}; looking it up as a function also failed: {error}");
            CliError { message, ..error }
        })?;
    }
    Ok(key)
}

fn not_found_error(program: &str) -> CliError {
    let module = format!("{program}.wasm");
    let message = match std::fs::metadata(program) {
        Ok(metadata) if metadata.is_dir() => format!("{program} is a directory, not a module"),
        Ok(_) => format!("{program} is not a regular file"),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => format!("{program}: {error}"),
        Err(_) if Path::new(&module).is_file() => {
            format!("file {program} not found; did you mean {module}?")
        }
        Err(_) if program.contains(['/', '.']) => format!("file {program} not found"),
        Err(_) => format!("file {program} not found; to run a function, specify it as USER/NAME"),
    };
    CliError::usage(message)
}

fn register(client: &ClusterClient, path: &Path) -> CliResult<FunctionKey> {
    let module = read_module(path).map_err(|error| CliError::local(error.message))?;
    let key = FunctionKey::new(&client.whoami()?.user, &function_name(path));
    let key = key.map_err(CliError::local)?;
    let known = client.functions(Some(&key.user))?;
    let hash = BlobHash::of(&module).to_string();
    let is_current =
        |function: &FunctionView| function.function == key.to_string() && function.hash == hash;
    if !known.functions.iter().any(is_current) {
        UploadRequest::for_mpi_program().send(client, &key, &module)?;
    }
    Ok(key)
}

/// Derives a function name from a file name: removes `.wasm` and replaces invalid characters.
pub fn function_name(path: &Path) -> String {
    let file = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let stem = file.strip_suffix(".wasm").unwrap_or(&file).trim_start_matches('.');
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    let name = stem.chars().map(|c| if allowed(c) { c } else { '_' });
    let name: String = name.take(MAX_NAME_LEN).collect();
    if name.is_empty() { "program".to_owned() } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_names_are_derived_from_file_names() {
        for (path, name) in [
            ("./jacobi.wasm", "jacobi"),
            ("/a/b/cg.S.x", "cg.S.x"),
            ("pro gram", "pro_gram"),
            (".wasm", "program"),
        ] {
            assert_eq!(function_name(Path::new(path)), name, "{path}");
        }
    }
}
