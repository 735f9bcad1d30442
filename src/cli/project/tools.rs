//! Runs the scripts of the embedded SDK.

use std::path::Path;
use std::process::Command;

use faasm_embedded::{cache, files, prebuilt};

use crate::exit::{CliError, CliResult};

/// A command that runs an embedded script, given its path in the repository.
pub fn script(path: &str) -> CliResult<Command> {
    command_for(&files::ensure_unpacked()?.join(path))
}

/// A command that runs a script in `sdk/python/tools`. `FAASM_PYTHON_SDK` selects a directory to use
/// instead of the embedded `sdk/python`.
pub fn python_tool(name: &str) -> CliResult<Command> {
    let tool = Path::new("tools").join(name);
    let mut command = match std::env::var_os("FAASM_PYTHON_SDK").filter(|path| !path.is_empty()) {
        Some(sdk) => command_for(&Path::new(&sdk).join(tool)),
        None => command_for(&files::ensure_unpacked()?.join("sdk/python").join(tool)),
    }?;
    if let Some(runtime) = prebuilt::python_runtime()? {
        command.env("FAASM_PYTHON_RUNTIME", runtime);
    }
    Ok(command)
}

fn command_for(script: &Path) -> CliResult<Command> {
    let mut command = Command::new(script);
    command.env("FAASM_CACHE", cache::cache_dir()?).env("FAASM", files::this_program()?);
    Ok(command)
}

pub fn spawn_error(command: &Command, error: &std::io::Error) -> CliError {
    CliError::local(format!("failed to run {}: {error}", command.get_program().display()))
}
