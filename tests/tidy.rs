//! The code's rules, as tests: sizes, banned calls, and that what the
//! documents name exists.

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

/// Longest Rust file, in lines.
const MAX_LINES: usize = 600;
/// Largest median of them under `src/`, in lines.
const MAX_MEDIAN: usize = 200;

/// Files with `unsafe`: small, each block with the argument why it is sound.
const UNSAFE: &[&str] = &[
    "src/instance/deserialize.rs",
    "src/instance/memory/mapping.rs",
    "src/instance/memory/image.rs",
    "src/instance/memory/native_stack.rs",
    "src/instance/memory/touched.rs",
    "src/instance/memory/reset.rs",
    "src/instance/memory/copying.rs",
    "src/instance/memory/handle.rs",
    "src/instance/memory/regions.rs",
    "src/gateway/listening.rs",
    "src/net/port/steering.rs",
    "src/instance/host/guest.rs",
    "src/instance/host/heap.rs",
    "src/instance/network/readiness.rs",
    "src/instance/network/resolve.rs",
    "src/instance/threads/futex.rs",
    "src/telemetry/allocator.rs",
];

/// Files whose threads, all their own, sleep: the ticker of time slices, the driver of the shards while inputs
/// gather for an fsync, what brings stdin to a job that does not read it yet,
/// what brings files to a job when no node answers, and a node before it runs.
const SLEEPERS: &[&str] = &[
    "src/cli/upgrade.rs",
    "src/cli/backup/restore.rs",
    "src/instance/count.rs",
    "src/state/driver.rs",
    // Simulates the preemption of a sender in tests.
    "src/net/reordering.rs",
    "src/cli/stdin.rs",
    "src/cli/lazy_upload.rs",
    "src/cli/calls/function_logs.rs",
    "src/cli/node/listen.rs",
];

/// What is banned everywhere. Written in pieces, so that this file does not hold it.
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
    /// From the root, as in `src/types/id.rs`.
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

/// All files below a folder with one of these endings, in order.
fn files(folder: &str, endings: &[&str]) -> Vec<Source> {
    fn walk(folder: &Path, into: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = entry.file_name();
            if path.is_dir() && name != "target" && name != ".git" {
                walk(&path, into);
            } else if path.is_file() {
                into.push(path);
            }
        }
    }
    let mut paths = Vec::new();
    walk(&Path::new(ROOT).join(folder), &mut paths);
    assert!(!paths.is_empty(), "a rule refers to {folder}, which has no files");
    paths.sort();
    let fits = |path: &PathBuf| {
        let ending = path.extension().and_then(|end| end.to_str()).unwrap_or_default();
        endings.contains(&ending)
    };
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let name = path.strip_prefix(ROOT).unwrap_or(&path).to_string_lossy().into_owned();
        Source { name, text }
    };
    paths.into_iter().filter(fits).map(read).collect()
}

fn rust_files() -> Vec<Source> {
    ["src", "tests"].iter().flat_map(|folder| files(folder, &["rs"])).collect()
}

fn assert_none(rule: &str, broken: &[String]) {
    assert!(broken.is_empty(), "{rule}:\n  {}", broken.join("\n  "));
}

#[test]
fn files_are_small() {
    let sources = rust_files();
    let long = |s: &&Source| s.text.lines().count() > MAX_LINES;
    let broken: Vec<_> = sources.iter().filter(long).map(|s| s.name.clone()).collect();
    assert_none("longer than 600 lines; split by what happens in it", &broken);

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

/// Names that every module may give a type of its own.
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
fn product_code_neither_prints_nor_sleeps_and_unsafe_is_where_it_is_known() {
    let mut broken = Vec::new();
    for source in files("src", &["rs"]) {
        let name = source.name.as_str();
        let may_print = name.starts_with("src/cli") || name == "src/embedded/build.rs";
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
const STDOUT_WRITERS: &[&str] = &["src/terminal/out.rs", "src/cli/top/terminal.rs"];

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
    let single = [".ci/run", "sdk/c/faasm-cc"];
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
