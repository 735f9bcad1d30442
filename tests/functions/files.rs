//! Files, environment, input and clocks as functions use them, on instances of this process.

mod indeterminate_locks;

use std::collections::HashMap;
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use faasm::budget::ByteBudget;
use faasm::files::{FileTrees, TreeMount};
use faasm::id::{CallId, Name};
use faasm::instance::{CallDescription, TaskOutcome};
use faasm::wire::function::FunctionSettings;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::instances::{InstancePool, main_call};
use faasm_testkit::wait::LOCAL_TIMEOUT;
use parking_lot::Mutex;

/// An in-memory file tree for each user.
#[derive(Default)]
struct Trees(Mutex<HashMap<Name, Arc<TreeMount>>>);

impl FileTrees for Trees {
    fn user_tree(&self, user: &Name) -> Arc<TreeMount> {
        let new = || TreeMount::in_memory(ByteBudget::new(1 << 30));
        self.0.lock().entry(user.clone()).or_insert_with(new).clone()
    }

    fn job_tree(&self, user: &Name, _: CallId, _: u32) -> Arc<TreeMount> {
        self.user_tree(user)
    }

    fn checkpointed_tree(&self, user: &Name, job: CallId, attempt: u32) -> Arc<TreeMount> {
        self.job_tree(user, job, attempt)
    }

    fn delete_job_tree(&self, _: &Name, _: (CallId, u32), _: bool) {}
}

struct World {
    pool: InstancePool,
    trees: Arc<Trees>,
}

impl World {
    fn new() -> Self {
        Self { pool: InstancePool::new(16), trees: Arc::default() }
    }

    fn run(
        &self,
        (user, module): (&str, &str),
        args: &[&str],
        input: &'static [u8],
        settings: FunctionSettings,
    ) -> TaskOutcome {
        let mut entry = self.pool.register(guest_bytes(module));
        entry.settings = Arc::new(settings);
        let call =
            CallDescription { input: Bytes::from_static(input), ..main_call(user, entry, args) };
        let (_control, outcome) =
            self.pool.start(call, |task| task.files = Some(self.trees.clone()));
        outcome.recv_timeout(LOCAL_TIMEOUT).expect("the call should complete")
    }

    /// Runs a call that must return 0, and returns its output.
    #[track_caller]
    fn passes(&self, who: (&str, &str), args: &[&str], settings: &FunctionSettings) -> String {
        let outcome = self.run(who, args, b"typed\nmore\n", settings.clone());
        let log = String::from_utf8_lossy(&outcome.log);
        assert_eq!(outcome.result, Ok(0), "{who:?} {args:?}: {log}");
        String::from_utf8_lossy(&outcome.output).into_owned()
    }
}

#[test]
fn calls_of_the_same_user_share_files() {
    let (world, none) = (World::new(), FunctionSettings::default());
    let alice = ("alice", "files");
    world.passes(alice, &["write", "/b.txt", "first"], &none);
    world.passes(alice, &["append", "b.txt", " second"], &none);
    assert_eq!(world.passes(alice, &["read", "b.txt"], &none), "first second");
    assert!(world.run(("bob", "files"), &["read", "b.txt"], b"", none.clone()).result != Ok(0));
    // Files that were open at a trap are kept. Temporary files are not.
    assert!(world.run(alice, &["trap", "late", "x"], b"", none.clone()).result.is_err());
    assert_eq!(world.passes(alice, &["read", "late"], &none), "x");
    world.passes(alice, &["write", "/tmp/own", "x"], &none);
    assert!(world.run(alice, &["read", "/tmp/own"], b"", none).result != Ok(0));
}

#[test]
fn files_follow_posix_in_any_working_directory() {
    let world = World::new();
    world.passes(("alice", "files"), &[], &FunctionSettings::default());
    let there = FunctionSettings { directory: "data/run".into(), ..FunctionSettings::default() };
    world.passes(("alice", "files"), &[], &there);
}

#[test]
fn wasi_calls_follow_the_specification() {
    let world = World::new();
    world.passes(("alice", "wasi"), &[], &FunctionSettings::default());
}

#[test]
fn a_function_has_its_environment_its_input_and_its_directory() {
    let pair = |name: &str, value: &str| [(name.to_owned(), value.to_owned())].into();
    let settings = FunctionSettings {
        environment: pair("A", "b c"),
        secrets: pair("KEY", "hidden"),
        directory: "data/run".into(),
        ..FunctionSettings::default()
    };
    let world = World::new();
    let reported = world.passes(("alice", "files"), &["environment"], &settings);
    assert_eq!(reported, "b c hidden alice /data/run typed\n");
    world.passes(("alice", "files"), &["write", "here", "1"], &settings);
    let none = FunctionSettings::default();
    assert_eq!(world.passes(("alice", "files"), &["read", "/data/run/here"], &none), "1");
}

#[test]
fn file_locks_behave_as_on_linux() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/guests/locks.c");
    let native = dir.path().join("native");
    let compiled = Command::new("gcc").arg(source).arg("-o").arg(&native).status();
    assert!(compiled.expect("gcc should start").success());
    let linux = Command::new(native).current_dir(&dir).output().expect("the program should start");
    assert!(linux.status.success());
    let world = World::new();
    let settings = FunctionSettings { stdout_is_output: true, ..FunctionSettings::default() };
    for run in 0..2 {
        let ours = world.passes(("alice", "locks"), &[], &settings);
        assert_eq!(ours, String::from_utf8_lossy(&linux.stdout), "run {run}");
    }
}
