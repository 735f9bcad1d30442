//! The coding rules as tests: sizes, banned calls, dependencies, and references in the
//! documentation.

#[path = "tidy/budgets.rs"]
mod budgets;
#[path = "tidy/cycles.rs"]
mod cycles;
#[path = "tidy/docs.rs"]
mod docs;
#[path = "tidy/errors.rs"]
mod errors;
#[path = "tidy/interfaces.rs"]
mod interfaces;
#[path = "tidy/manifests.rs"]
mod manifests;
#[path = "tidy/runtimes.rs"]
mod runtimes;
#[path = "tidy/syntax.rs"]
mod syntax;
#[path = "tidy/vocabulary.rs"]
mod vocabulary;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// The maximum length of a Rust file.
const MAX_LINES: usize = 600;
/// The maximum median length of the files in `src/`.
const MAX_MEDIAN: usize = 200;

/// The files that may use `unsafe`. Each block needs a safety argument.
const UNSAFE: &[&str] = &[
    "src/instance/cpu_clock.rs",
    "src/instance/deserialize.rs",
    "src/instance/inspection/fault_site.rs",
    "src/instance/inspection/sample_timer.rs",
    "src/instance/memory/mapping.rs",
    "src/instance/memory/image.rs",
    "src/instance/memory/mirror.rs",
    "src/instance/memory/native_stack.rs",
    "src/instance/memory/stack_cache.rs",
    "src/instance/memory/touched.rs",
    "src/instance/memory/reset.rs",
    "src/instance/memory/copying.rs",
    "src/instance/memory/handle.rs",
    "src/instance/memory/regions.rs",
    "src/gateway/server/listening.rs",
    "src/net/port/steering.rs",
    "src/instance/host/gemm/mod.rs",
    "src/instance/host/gemm/tests.rs",
    "src/instance/host/gemm/tile.rs",
    "src/instance/host/guest.rs",
    "src/instance/host/heap.rs",
    "src/instance/network/readiness.rs",
    "src/instance/network/resolve.rs",
    "src/instance/threads/futex.rs",
    "src/telemetry/allocator.rs",
    "src/util/boot_clock.rs",
    "src/util/thread_safe.rs",
];

/// The files that may sleep, because they run on a dedicated thread or before the node starts.
const SLEEPERS: &[&str] = &[
    "src/cli/commands/upgrade.rs",
    "src/cli/commands/faasmctl/mod.rs",
    "src/cli/commands/backup/download.rs",
    "src/cli/commands/backup/restore.rs",
    "src/instance/ticker.rs",
    "src/state/driver/threads.rs",
    "src/util/wake_up.rs",
    // Simulates the preemption of a sender in tests.
    "src/net/link/reordering.rs",
    "src/cli/commands/mpirun/attach.rs",
    "src/cli/commands/mpirun/queue.rs",
    "src/cli/commands/mpirun/stdin.rs",
    "src/cli/commands/mpirun/stdin_replay.rs",
    "src/cli/commands/mpirun/lazy_upload.rs",
    "src/cli/commands/mpirun/live_sync.rs",
    "src/cli/commands/calls/function_logs.rs",
    "src/node/setup/listen.rs",
    "src/cli/commands/node/embedded.rs",
];

/// Banned everywhere. The strings are split so that this file does not contain them.
const BANNED: &[&str] = &[
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("todo", "!("),
    concat!("unimplemented", "!("),
    concat!("dbg", "!("),
    concat!("#[ig", "nore"),
    concat!("unbounded", "_channel"),
];

struct Source {
    /// Relative to the repository, as in `src/types/id.rs`.
    name: String,
    text: String,
}

impl Source {
    /// Without comments and without the tests at the end.
    fn product(&self) -> impl Iterator<Item = (usize, &str)> {
        let is_tests = |line: &str| line.trim_start().starts_with("#[cfg(test)]");
        let mut lines = self.text.lines().enumerate().map(|(at, line)| (at + 1, line)).peekable();
        let mut ended = self.is_test();
        std::iter::from_fn(move || {
            let (at, line) = lines.next()?;
            let opens_tests = |next: &(usize, &str)| next.1.trim_start().starts_with("mod tests {");
            ended |= is_tests(line) && lines.peek().is_some_and(opens_tests);
            Some((at, if ended { "" } else { line.split("//").next().unwrap_or("") }))
        })
    }

    fn is_test(&self) -> bool {
        let parts: Vec<&str> = self.name.split(['/', '.']).collect();
        parts.iter().any(|part| *part == "tests" || part.ends_with("_tests"))
    }
}

/// All files under a directory that have one of these extensions, sorted.
fn files(directory: &str, extensions: &[&str]) -> Vec<Source> {
    fn walk(directory: &Path, into: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = entry.file_name();
            if path.is_dir() && !path.is_symlink() && name != "target" && name != ".git" {
                walk(&path, into);
            } else if path.is_file() {
                into.push(path);
            }
        }
    }
    let mut paths = Vec::new();
    walk(&Path::new(ROOT).join(directory), &mut paths);
    assert!(!paths.is_empty(), "a rule refers to {directory}, which has no files");
    paths.sort();
    let fits = |path: &PathBuf| {
        let extension = path.extension().and_then(|end| end.to_str()).unwrap_or_default();
        extensions.contains(&extension)
    };
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let name = path.strip_prefix(ROOT).unwrap_or(&path).to_string_lossy().into_owned();
        Source { name, text }
    };
    paths.into_iter().filter(fits).map(read).collect()
}

fn rust_files() -> Vec<Source> {
    ["src", "tests"].iter().flat_map(|directory| files(directory, &["rs"])).collect()
}

fn assert_none(rule: &str, broken: &[String]) {
    assert!(broken.is_empty(), "{rule}:\n  {}", broken.join("\n  "));
}

#[test]
fn files_are_small() {
    let sources = rust_files();
    let long = |s: &&Source| s.text.lines().count() > MAX_LINES;
    let broken: Vec<_> = sources.iter().filter(long).map(|s| s.name.clone()).collect();
    assert_none("longer than 600 lines; split it by responsibility", &broken);

    let product = sources.iter().filter(|s| s.name.starts_with("src/") && !s.is_test());
    let mut lengths: Vec<_> = product.map(|s| s.text.lines().count()).collect();
    lengths.sort_unstable();
    let median = lengths[lengths.len() / 2];
    assert!(median <= MAX_MEDIAN, "the median file has {median} lines");
}

/// An exemption for a file that has moved would apply to the next file of that name.
#[test]
fn exempt_files_exist() {
    let lists = [UNSAFE, SLEEPERS, STDOUT_WRITERS, runtimes::MAY_ASK];
    let names = lists.concat().into_iter().chain(budgets::EXEMPT.iter().map(|(name, _)| *name));
    let missing = names.filter(|name| !Path::new(ROOT).join(name).exists());
    assert_none("exempt from a rule, but missing", &missing.map(String::from).collect::<Vec<_>>());
}

/// Type names that any module may use.
const COMMON_NAMES: &[&str] = &["State", "Error", "Message", "Options", "Handle", "Result"];

#[test]
fn type_names_are_distinctive() {
    let mut definitions: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for source in files("src", &["rs"]) {
        syntax::for_each_item(&syntax::parse(&source.name), |item| {
            if let Some(name) = syntax::type_name(item) {
                let location = format!("{}:{}", source.name, name.span().start().line);
                definitions.entry(name.to_string()).or_default().push(location);
            }
        });
    }
    definitions.retain(|name, all| all.len() > 2 && !COMMON_NAMES.contains(&name.as_str()));
    let found: Vec<_> =
        definitions.iter().map(|(name, all)| format!("{name}: {}", all.join(", "))).collect();
    assert_none("too many types share a name; make it clear without the module path", &found);
}

#[test]
fn instances_and_calls_use_state_only_through_its_traits() {
    let mut broken = Vec::new();
    for source in ["src/instance", "src/calls"].iter().flat_map(|dir| files(dir, &["rs"])) {
        for (at, line) in source.product() {
            if line.contains("faasm_state") && !line.contains("faasm_state::access") {
                broken.push(format!("{}:{at}", source.name));
            }
        }
    }
    assert_none("uses a part of `state` other than `state::access`", &broken);
}

#[test]
fn nothing_banned_is_used() {
    let mut broken = Vec::new();
    let mut texts = rust_files();
    texts.extend(files("sdk", &["c", "h", "md"]));
    texts.extend(files("examples", &["c", "cpp", "h"]));
    texts.extend(files("", &["md", "toml"]));
    for source in &texts {
        for (at, line) in source.text.lines().enumerate() {
            let found = BANNED.iter().filter(|banned| line.contains(**banned));
            broken.extend(found.map(|banned| format!("{}:{}: {banned}", source.name, at + 1)));
        }
    }
    assert_none("banned", &broken);
}

#[test]
fn printing_sleeping_and_unsafe_are_confined_to_listed_files() {
    let mut broken = Vec::new();
    for source in files("src", &["rs"]) {
        let name = source.name.as_str();
        let may_print = name.starts_with("src/cli") || name.ends_with("/build.rs");
        for (at, line) in source.product() {
            let words: Vec<_> =
                line.split(|c: char| !(c.is_alphanumeric() || "_!:".contains(c))).collect();
            let has = |wanted: &str| words.contains(&wanted);
            let prints = ["println!", "eprintln!", "print!", "eprint!"].into_iter().any(has);
            let sleeps = line.contains("thread::sleep") && !SLEEPERS.contains(&name);
            // Options of compilers contain the word too.
            let is_unsafe =
                has("unsafe") && !line.contains("\"-unsafe-") && !UNSAFE.contains(&name);
            if (prints && !may_print) || sleeps || is_unsafe {
                broken.push(format!("{name}:{at}: {}", line.trim()));
            }
        }
    }
    assert_none("only the CLI prints; waits are timers; unsafe has its list of files", &broken);
}

/// Files of the command line that write to stdout: the one that filters escape sequences, and the
/// screen of `faasm top`, whose lines have no control characters.
const STDOUT_WRITERS: &[&str] = &["src/terminal/out.rs", "src/cli/commands/top/terminal.rs"];

#[test]
fn the_command_line_prints_through_its_filter() {
    let mut broken = Vec::new();
    for source in ["src/cli", "src/cc", "src/terminal"].iter().flat_map(|dir| files(dir, &["rs"])) {
        for (at, line) in source.product().filter(|_| !STDOUT_WRITERS.contains(&&*source.name)) {
            let line = line.replace("stdout().is_terminal()", "");
            if ["print!(", "println!(", "io::stdout()"].iter().any(|call| line.contains(call)) {
                broken.push(format!("{}:{at}", source.name));
            }
        }
    }
    assert_none("prints past the filter of escape sequences; use `out`", &broken);
}

fn is_program(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0)
}

#[test]
fn scripts_stop_at_the_first_error() {
    let mut scripts: Vec<_> = files("scripts", &["", "sh"]);
    let single = [".ci/enter", ".ci/run", "sdk/c/faasm-cc"];
    scripts.extend(single.map(|name| Source {
        name: name.to_owned(),
        text: fs::read_to_string(Path::new(ROOT).join(name)).unwrap_or_default(),
    }));
    let mut broken = Vec::new();
    for script in scripts {
        let first = script.text.lines().next().unwrap_or_default();
        let shell = first.ends_with("bash") || first.ends_with("sh");
        let stops = script.text.lines().any(|line| {
            line.starts_with("set -eu") || (line.starts_with("source ") && line.contains("lib.sh"))
        });
        if !first.starts_with("#!") || (shell && !stops) {
            broken.push(script.name);
        }
    }
    assert_none("without a shebang, or without `set -eu` (or lib.sh, which has it)", &broken);
}
