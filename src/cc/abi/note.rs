//! Prints one note in a build that has chosen no ABI, if the user's sources use `long`.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use faasm_terminal::out;

use super::long_uses::{LongUse, first_use};
use crate::args::SourceLanguage;
use crate::compile::stdin_path;
use crate::flags::BuildContext;

/// The programs that run the compiler once for each file.
const BUILD_TOOLS: [&str; 3] = ["make", "gmake", "ninja"];
/// The file in the cache that identifies the last run of such a program that got the note.
const LAST_BUILD: &str = "sdk/long-note";
/// Bounds the search for the build tool among the ancestors of this process.
const MAX_ANCESTORS: usize = 64;

fn is_wanted(context: &BuildContext) -> bool {
    let request = &context.request;
    request.chosen_abi.is_none() && !request.is_probe && !request.has_option(&["-w"])
}

fn header_list(context: &BuildContext, source: usize) -> PathBuf {
    context.temporary.join(format!("headers-{source}"))
}

/// The options with which clang lists the headers of the source with this index.
pub fn header_options(context: &BuildContext, source: usize) -> Vec<OsString> {
    // They would divert the output of `-H`.
    if !is_wanted(context) || context.request.has_option(&["-H"]) {
        return Vec::new();
    }
    let list = header_list(context, source).into();
    vec!["-Xclang".into(), "-header-include-file".into(), "-Xclang".into(), list]
}

/// Examines the sources that have been compiled, and their headers.
pub fn print(context: &BuildContext) {
    if !is_wanted(context) {
        return;
    }
    // Without the record, every compilation of the build prints the note.
    let is_new = || is_first_in_build(&context.cache).unwrap_or(true);
    if let Some(place) = find_use(context).filter(|_| is_new()) {
        out::note(format_args!(
            "faasm-cc: note: {place}, and a long has 32 bits here but 64 on Linux. Set \
             FAASM_ABI=lp64 for Linux's results, or FAASM_ABI=ilp32 to keep 32 bits. The option \
             -mlp64 and `abi` under [build] in faasm.toml also select the ABI"
        ));
    }
}

fn find_use(context: &BuildContext) -> Option<String> {
    let sources = context.request.sources.iter().enumerate();
    let mut sources = sources
        .filter(|(_, source)| matches!(source.language, SourceLanguage::C | SourceLanguage::Cxx));
    sources.find_map(|(index, source)| {
        let path = if source.is_stdin() { stdin_path(context) } else { source.path.clone() };
        let headers = fs::read(header_list(context, index)).unwrap_or_default();
        let headers = headers.split(|byte| *byte == b'\n').map(OsStr::from_bytes).map(Path::new);
        let system = [&context.sdk, &context.cache, &context.toolchain.headers];
        let mut own = headers.filter(|header| {
            !system.iter().any(|it| header.starts_with(it)) && !header.starts_with("/usr/lib")
        });
        describe_use(&path, &source.path)
            .or_else(|| own.find_map(|header| describe_use(header, header)))
    })
}

/// A file that cannot be read again, such as a pipe, counts as having no use.
fn describe_use(path: &Path, name: &Path) -> Option<String> {
    let bytes = fs::read(Some(path).filter(|path| path.is_file())?).ok()?;
    let source = String::from_utf8_lossy(&bytes);
    let LongUse { line, text } = first_use(&source)?;
    Some(format!("{}:{line} uses `{text}`", name.display()))
}

/// Records that the build tool that runs this process has got the note, and returns whether it had not.
fn is_first_in_build(cache: &Path) -> io::Result<bool> {
    let Some(build) = outermost_build_tool() else { return Ok(true) };
    let mut options = File::options();
    let options = options.read(true).write(true).create(true).truncate(false);
    let mut file = options.open(cache.join(LAST_BUILD))?;
    file.lock()?;
    let mut last = String::new();
    file.read_to_string(&mut last)?;
    file.rewind()?;
    file.set_len(0)?;
    file.write_all(build.as_bytes())?;
    Ok(last != build)
}

/// The id and the start time of that process, which together identify it. See proc_pid_stat(5).
fn outermost_build_tool() -> Option<String> {
    let mut process = std::os::unix::process::parent_id().to_string();
    let mut found = None;
    for _ in 0..MAX_ANCESTORS {
        let Ok(status) = fs::read_to_string(format!("/proc/{process}/stat")) else { break };
        let (name, fields) = status.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<_> = fields.split_whitespace().collect();
        if BUILD_TOOLS.contains(&name) {
            found = Some(format!("{process} {}", fields.get(19)?));
        }
        process = (*fields.get(1)?).to_owned();
    }
    found
}
