//! Files, environment, input and clocks as functions use them, on instances of this process.

use std::collections::HashMap;
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use crate::alone::{Alone, Source};
use crate::guests::guest;
use bytes::Bytes;
use faasm::budget::ByteBudget;
use faasm::config::FunctionOptions;
use faasm::files::{FileTrees, TreeMount};
use faasm::id::{BlobHash, CallId, FunctionKey, Name};
use faasm::instance::{
    CallControl, CallDescription, CallTask, FunctionSetup, Functions, TaskOutcome,
};
use faasm::memory::NodeMemory;
use faasm::wire::calls::CallEntry;
use faasm::wire::function::{FunctionEntry, FunctionLimits, FunctionSettings};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

const PATIENCE: Duration = Duration::from_secs(120);

/// A tree of files for each user, in memory.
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

    fn delete_job_tree(&self, _: &Name, _: (CallId, u32), _: bool) {}
}

struct World {
    functions: Functions,
    source: Arc<Source>,
    trees: Arc<Trees>,
    _control: Runtime,
    _dir: tempfile::TempDir,
}

impl World {
    fn new() -> Self {
        let control = Runtime::new().expect("a runtime");
        let dir = tempfile::tempdir().expect("a folder");
        let source = Arc::new(Source::default());
        let options = FunctionOptions { workers: 2, instances: 16, ..FunctionOptions::default() };
        let setup = FunctionSetup {
            memory: NodeMemory::with_limit(16 << 30),
            options,
            dir: dir.path().to_owned(),
            source: source.clone(),
            control: control.handle().clone(),
            imports: |_| Ok(()),
        };
        let functions = Functions::start(setup).expect("it starts");
        Self { functions, source, trees: Arc::default(), _control: control, _dir: dir }
    }

    fn run(
        &self,
        (user, module): (&str, &str),
        args: &[&str],
        input: &'static [u8],
        settings: FunctionSettings,
    ) -> TaskOutcome {
        let wasm = Bytes::from(std::fs::read(guest(module)).expect("the guest was compiled"));
        let (wasm, size, bytes) = (BlobHash::of(&wasm), wasm.len() as u64, wasm);
        self.source.blobs.lock().insert(wasm, bytes);
        let entry = FunctionEntry {
            wasm,
            size,
            version: 1,
            uploaded_ms: 0,
            limits: FunctionLimits::default(),
            options: Default::default(),
            settings: Arc::new(settings),
            meta: Default::default(),
        };
        let (done, outcome) = mpsc::channel();
        self.functions.run(CallTask {
            call: Arc::new(CallDescription {
                call: CallId::random(),
                key: FunctionKey::new(user, "f").expect("a name"),
                entry: Arc::new(entry),
                start: CallEntry::Main,
                args: args.iter().map(|arg| (*arg).to_owned()).collect(),
                input: Bytes::from_static(input),
            }),
            control: CallControl::new(),
            host: Arc::new(Alone),
            state: None,
            files: Some(self.trees.clone()),
            job_tree: None,
            rank: None,
            span: tracing::Span::none(),
            done: Box::new(move |outcome| drop(done.send(outcome))),
        });
        outcome.recv_timeout(PATIENCE).expect("the call ends")
    }

    /// Runs what must end well; its output.
    #[track_caller]
    fn passes(&self, who: (&str, &str), args: &[&str], settings: &FunctionSettings) -> String {
        let outcome = self.run(who, args, b"typed\nmore\n", settings.clone());
        let log = String::from_utf8_lossy(&outcome.log);
        assert_eq!(outcome.result, Ok(0), "{who:?} {args:?}: {log}");
        String::from_utf8_lossy(&outcome.output).into_owned()
    }
}

#[test]
fn what_one_call_writes_others_of_the_same_user_read() {
    let (world, none) = (World::new(), FunctionSettings::default());
    let alice = ("alice", "files");
    world.passes(alice, &["write", "/b.txt", "first"], &none);
    world.passes(alice, &["append", "b.txt", " second"], &none);
    assert_eq!(world.passes(alice, &["read", "b.txt"], &none), "first second");
    assert!(world.run(("bob", "files"), &["read", "b.txt"], b"", none.clone()).result != Ok(0));
    // Also what a call had not closed that ended by a trap; and nothing of its temporary files.
    assert!(world.run(alice, &["trap", "late", "x"], b"", none.clone()).result.is_err());
    assert_eq!(world.passes(alice, &["read", "late"], &none), "x");
    world.passes(alice, &["write", "/tmp/own", "x"], &none);
    assert!(world.run(alice, &["read", "/tmp/own"], b"", none).result != Ok(0));
}

#[test]
fn files_do_what_posix_says_in_whatever_folder_a_function_begins() {
    let world = World::new();
    world.passes(("alice", "files"), &[], &FunctionSettings::default());
    let there = FunctionSettings { directory: "data/run".into(), ..FunctionSettings::default() };
    world.passes(("alice", "files"), &[], &there);
}

#[test]
fn programs_of_other_toolchains_find_what_the_specification_says() {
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
    let told = world.passes(("alice", "files"), &["environment"], &settings);
    assert_eq!(told, "b c hidden alice /data/run typed\n");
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
