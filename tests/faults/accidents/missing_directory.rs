//! A directory is missing on every node, as after a partial copy, a failed mount or a mistaken `mv`.

use std::fs;
use std::path::{Path, PathBuf};

use super::descendants;
use super::scenario::Scenario;

/// Declares the tests for a path in the data directory.
macro_rules! test_without {
    ($($name:ident: $path:literal),+ $(,)?) => {$(
        mod $name {
            fn at_the_start(count: usize) {
                super::missing_at_the_start(count, $path);
            }

            fn while_running(count: usize) {
                super::renamed_while_running(count, $path);
            }

            test_on_one_and_three_nodes!(at_the_start, while_running);
        }
    )+};
}

test_without! {
    state: "state",
    raft: "raft",
    blobs: "blobs",
    state_log: "state/log",
    shard: "state/values/0",
}

/// A directory that was moved out of its node's data directory.
struct Moved {
    original: PathBuf,
    current: PathBuf,
}

fn missing_at_the_start(count: usize, path: &str) {
    let mut scenario = Scenario::new(count);
    scenario.kill();
    let moved = move_away(&scenario, path);
    scenario.try_start();
    scenario.run_workload();
    // A node need not notice a directory that appears after its start.
    scenario.shut_down();
    move_back(&mut scenario, &moved);
    scenario.assert_recovers();
}

fn renamed_while_running(count: usize, path: &str) {
    let mut scenario = Scenario::new(count);
    let moved = move_away(&scenario, path);
    scenario.run_workload();
    move_back(&mut scenario, &moved);
    scenario.assert_recovers();
}

fn move_away(scenario: &Scenario, path: &str) -> Vec<Moved> {
    let moved = scenario.nodes.iter().map(|node| {
        let moved =
            Moved { original: node.dir.join(path), current: node.dir.with_extension("moved") };
        fs::rename(&moved.original, &moved.current).expect("the directory should exist");
        moved
    });
    moved.collect()
}

/// If a node has created a new directory in place of the missing one, the operator stops the nodes
/// and replaces it. Whatever a node has acknowledged on the strength of that directory is then lost,
/// except for blobs: they are named by their content, so two directories can be merged.
fn move_back(scenario: &mut Scenario, moved: &[Moved]) {
    for Moved { original, current } in moved {
        let flags = rustix::fs::RenameFlags::NOREPLACE;
        let cwd = rustix::fs::CWD;
        let Err(error) = rustix::fs::renameat_with(cwd, current, cwd, original, flags) else {
            continue;
        };
        println!("failed to move {} back: {error}", original.display());
        scenario.shut_down();
        if original.ends_with("blobs") {
            copy_missing_files(original, current);
        }
        if original.exists() {
            fs::remove_dir_all(original).expect("the new directory should be removed");
        }
        fs::rename(current, original).expect("the parent directory should still exist");
    }
}

fn copy_missing_files(from: &Path, to: &Path) {
    for source in descendants(from) {
        let target = to.join(source.strip_prefix(from).expect("the file is in the directory"));
        if source.is_dir() {
            fs::create_dir_all(target).expect("the directory should be created");
        } else if !target.exists() {
            fs::copy(source, target).expect("the file should be copied");
        }
    }
}
