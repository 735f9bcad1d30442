//! Command lines of the toolchain's programs, and their execution.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use faasm_terminal::out;

use super::error::{CcError, CcResult};

/// A command line. It is displayed in the syntax of a shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invocation {
    program: PathBuf,
    args: Vec<OsString>,
    stdin: Option<PathBuf>,
}

/// The result of a program that has exited.
#[derive(Debug)]
pub struct ToolOutput {
    pub code: u8,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

impl From<Output> for ToolOutput {
    fn from(output: Output) -> Self {
        let code = output.status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
        Self { code, stdout: output.stdout, stderr: output.stderr }
    }
}

impl ToolOutput {
    /// Prints the program's messages, and fails if the program did.
    pub fn report(&self) -> CcResult<()> {
        out::stderr(&self.stderr);
        if self.code == 0 { Ok(()) } else { Err(CcError::ToolFailed(self.code)) }
    }
}

impl Invocation {
    pub fn new(program: &Path) -> Self {
        Self { program: program.to_owned(), args: Vec::new(), stdin: None }
    }

    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.args.push(arg.as_ref().to_owned());
        self
    }

    pub fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.args.extend(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        self
    }

    pub fn extend(&mut self, args: impl IntoIterator<Item = impl Into<OsString>>) {
        self.args.extend(args.into_iter().map(Into::into));
    }

    /// Adds `args` only if `condition` holds.
    pub fn args_if(self, condition: bool, args: &[&str]) -> Self {
        if condition { self.args(args) } else { self }
    }

    pub fn without(mut self, option: &str) -> Self {
        self.args.retain(|arg| arg != option);
        self
    }

    /// Reads the program's stdin from a file.
    pub fn stdin(mut self, path: Option<PathBuf>) -> Self {
        self.stdin = path;
        self
    }

    /// Runs the program with this process's stdout and stderr.
    pub fn run(&self) -> CcResult<()> {
        self.spawn(Stdio::inherit(), Stdio::inherit())?.report()
    }

    /// Runs the program and collects its stderr.
    pub fn capture_stderr(&self) -> CcResult<ToolOutput> {
        self.spawn(Stdio::inherit(), Stdio::piped())
    }

    /// Like [`Self::capture_stderr`], but a program that is terminated by a signal merely fails.
    pub fn capture_stderr_of_crash(&self) -> CcResult<ToolOutput> {
        let mut output = self.output(Stdio::inherit(), Stdio::piped())?;
        if let Some(signal) = output.status.signal() {
            let error = CcError::ToolKilled { program: self.program.clone(), signal };
            output.stderr.extend(format!("{error}\n").bytes());
        }
        Ok(output.into())
    }

    /// Runs the program and collects its stdout and stderr.
    pub fn capture(&self) -> CcResult<ToolOutput> {
        self.spawn(Stdio::piped(), Stdio::piped())
    }

    /// Runs a program that prints one path, and returns the path.
    pub fn query_path(&self) -> CcResult<PathBuf> {
        let output = self.capture()?;
        output.report()?;
        Ok(OsStr::from_bytes(output.stdout.trim_ascii_end()).into())
    }

    fn spawn(&self, stdout: Stdio, stderr: Stdio) -> CcResult<ToolOutput> {
        let output = self.output(stdout, stderr)?;
        if let Some(signal) = output.status.signal() {
            out::stderr(&output.stderr);
            return Err(CcError::ToolKilled { program: self.program.clone(), signal });
        }
        Ok(output.into())
    }

    fn output(&self, stdout: Stdio, stderr: Stdio) -> CcResult<Output> {
        let stdin = match &self.stdin {
            Some(path) => File::open(path).map_err(CcError::file(path))?.into(),
            None => Stdio::inherit(),
        };
        let mut command = Command::new(&self.program);
        let output = command.args(&self.args).stdin(stdin).stdout(stdout).stderr(stderr).output();
        output.map_err(|error| CcError::Spawn { program: self.program.clone(), error })
    }
}

impl fmt::Display for Invocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = std::iter::once(self.program.as_os_str()).chain(self.args.iter().map(|a| &**a));
        f.write_str(&words.map(quote).collect::<Vec<_>>().join(" "))
    }
}

/// Quotes a word for a shell if it needs that.
pub fn quote(word: &OsStr) -> String {
    let word = word.to_string_lossy();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "+,-./:=@_".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.into_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Joins an option and its value into one word.
pub fn joined(option: &str, value: impl AsRef<OsStr>) -> OsString {
    let mut word = OsString::from(option);
    word.push(value);
    word
}

/// Looks up an executable in `PATH`.
pub fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|directory| directory.join(name)).find(|path| path.is_file())
}

pub fn read_file(path: &Path) -> CcResult<Vec<u8>> {
    std::fs::read(path).map_err(CcError::file(path))
}

pub fn write_file(path: &Path, contents: impl AsRef<[u8]>) -> CcResult<()> {
    std::fs::write(path, contents).map_err(CcError::file(path))
}
