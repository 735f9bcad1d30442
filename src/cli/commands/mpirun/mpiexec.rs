//! The behaviour of the SDK's `mpirun` and `mpiexec`, which stand in for a launcher on a machine
//! with a shared file system.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::exit::CliError;

/// Returns the existing files and directories that a program's arguments name, either alone or
/// after `=`.
pub fn named_paths(args: &[String]) -> Vec<PathBuf> {
    let values = args.iter().map(|word| word.split_once('=').map_or(word.as_str(), |it| it.1));
    // Skip `.`, `..` and `/`, which contain the working directory.
    let paths = values.filter(|value| value.contains(|c| c != '.' && c != '/'));
    let paths = paths.map(|value| Path::new(".").join(value.trim_end_matches('/')));
    paths.filter(|path| path.metadata().is_ok_and(|it| !it.file_type().is_char_device())).collect()
}

/// Whether the program is a script. Build systems run their test scripts through the launcher too.
pub fn is_script(program: &str) -> bool {
    let mut start = [0; 2];
    Path::new(program).is_file()
        && File::open(program).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && start == *b"#!"
}

/// Replaces this process with a local script. Returns only if that fails.
pub fn exec_script(program: &str, args: &[String]) -> CliError {
    // Without a slash, the name would be searched in `PATH`.
    let path = Path::new(".").join(program);
    let path = if program.contains('/') { Path::new(program) } else { &path };
    CliError::file(path, &Command::new(path).args(args).exec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_that_name_existing_paths_are_selected() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("in.dat");
        std::fs::write(&file, "").unwrap();
        let named = format!("--input={}", file.display());
        let args = [named.as_str(), "", "..", "/", "/dev/null", "no-such-file"].map(str::to_owned);
        assert_eq!(named_paths(&args), [file]);
    }
}
