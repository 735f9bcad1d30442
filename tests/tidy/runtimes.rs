//! Tasks are spawned through a runtime handle that was passed in. A future may be polled on a guest
//! worker or a gateway thread, and a task that is spawned on the current runtime there has no timers.

use super::{Source, assert_none, files};

/// Files that may ask for the current runtime. The first takes the control runtime's handle when the
/// node starts, and the second only compares the current runtime with it.
pub const MAY_ASK: &[&str] = &["src/net/setup.rs", "src/net/link/connections.rs"];

/// Test code whose path does not say so.
const TEST_SUPPORT: &[&str] = &[
    "src/call_service/sim/",
    "src/consensus/testnet.rs",
    "src/mpi/coll/stress.rs",
    "src/state/fake.rs",
    "src/state/sim/",
    "src/state/trees/sim",
];

/// The names in a piece of code, each with its path, as in `tokio::task::spawn`.
fn paths(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !(c.is_alphanumeric() || "_:".contains(c))).filter(|it| !it.is_empty())
}

/// The lines of a file that use the current runtime to spawn, or ask for it.
fn ambient_lines(source: &Source) -> Vec<usize> {
    let code: Vec<(usize, &str)> = source.product().collect();
    // `JoinSet::spawn` is ambient, and looks like `Handle::spawn`: find the names of the sets.
    let declarations = code.iter().filter_map(|(_, line)| line.split_once("JoinSet"));
    let sets: Vec<&str> = declarations
        .filter_map(|(before, _)| paths(before.rsplit_once([':', '='])?.0).last())
        .collect();
    let is_ambient = |line: &str| {
        let is_import = line.trim_start().starts_with("use tokio::");
        let by_path = paths(line).any(|path| match path.rsplit_once("::") {
            Some(("tokio" | "tokio::task" | "task", name)) => name.starts_with("spawn"),
            Some((of, "current" | "try_current")) => {
                of.ends_with("Handle") && !MAY_ASK.contains(&source.name.as_str())
            }
            Some(_) => false,
            None => is_import && path.starts_with("spawn"),
        });
        let on_set = |set| ["spawn", "spawn_blocking"].map(|name| format!("{set}.{name}("));
        by_path || sets.iter().flat_map(on_set).any(|call| line.contains(&call))
    };
    code.iter().filter(|(_, line)| is_ambient(line)).map(|(at, _)| *at).collect()
}

#[test]
fn tasks_are_spawned_through_a_handle() {
    let mut broken = Vec::new();
    for source in files("src", &["rs"]) {
        if !TEST_SUPPORT.iter().any(|prefix| source.name.starts_with(prefix)) {
            broken.extend(ambient_lines(&source).iter().map(|at| format!("{}:{at}", source.name)));
        }
    }
    assert_none("uses the current runtime; pass a `tokio::runtime::Handle` in", &broken);
}

#[test]
fn every_ambient_form_is_recognised() {
    for (code, is_ambient) in [
        ("tokio::spawn(work);", true),
        ("tokio::task::spawn_blocking(work);", true),
        ("task::spawn(work);", true),
        ("use tokio::task::{JoinHandle, spawn_blocking};", true),
        ("let runtime = tokio::runtime::Handle::try_current();", true),
        ("Handle::current().spawn(work);", true),
        ("let mut pieces = JoinSet::new();\npieces.spawn(work);", true),
        ("pieces: JoinSet<()>,\nself.pieces.spawn(work);", true),
        ("pieces: JoinSet<()>,\nself.pieces.spawn_on(work, &runtime);", false),
        ("runtime.spawn(work);", false),
        ("std::thread::spawn(work);", false),
    ] {
        let source = Source { name: "src/example.rs".to_owned(), text: code.to_owned() };
        assert_eq!(!ambient_lines(&source).is_empty(), is_ambient, "{code}");
    }
}
