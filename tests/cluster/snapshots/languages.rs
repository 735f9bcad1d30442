//! C++, libraries, threads, MPI, Rust and Go from a snapshot.

use std::path::Path;
use std::process::Command;

use faasm_harness::skip;
use faasm_testkit::go;
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;

use super::{PLAIN, RESTORED, Upload, call, call_both, value};

/// Has the cluster compile a large module first, which can take longer than the tests' HTTP client
/// waits for an upload.
fn compiled(cluster: &Processes, module: &Path) -> Upload {
    cluster.run_ok(&["upload", "alice/compiled", module.to_str().unwrap()]);
    Upload::of_module(module)
}

#[test]
fn static_objects_and_exceptions_work() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    compiled(&cluster, &guest("snapshots/exceptions"))
        .option("output=stdout")
        .register_both(&alice);
    assert_eq!(call_both(&alice, "", "one").1, "1 saved destructor");
    assert_eq!(call_both(&alice, "", "two").1, "unknown destructor");
    assert_ne!(call(&alice, RESTORED, "", "random"), call(&alice, RESTORED, "", "random"));
    let log = alice.invoke(1, RESTORED, "stream", b"uncaught").text();
    assert!(log.contains("what():  nobody catches this"), "{log}");
}

#[test]
fn a_call_can_load_a_library() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    let paths = ["count.c", "libcount.so"].map(|name| cluster.dir().join(name));
    let [source, library] = paths.each_ref().map(|path| path.to_str().unwrap());
    std::fs::write(source, "int count(void) { static int calls; return ++calls; }").unwrap();
    cluster.run_ok(&["cc", "-shared", source, "-o", library]);
    cluster.run_ok(&["files", "put", library, "alice/lib/libcount.so"]);
    let guest = compiled(&cluster, &guest("snapshots/loading")).option("output=stdout");
    guest.register_both(&alice);
    assert_eq!(call_both(&alice, "", ""), (0, "4 1".into()));
    let message = guest.variable("LEAVE", "1").rejection(&alice);
    assert!(message.contains("a loaded shared library"), "{message}");
}

#[test]
fn threads_work_before_and_after_a_snapshot() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    let guest = Upload::of("threads/omp_snapshot").option("output=stdout&threads=2");
    guest.register_both(&alice);
    assert_eq!(call_both(&alice, "", "").1, "team 2, runs 2, own 50, chunk 7");
    assert_eq!(call_both(&alice, "env=OMP_NUM_THREADS=3", "").1, "team 3, runs 2, own 50, chunk 7");
    let message = guest.variable("LEAVE", "1").rejection(&alice);
    assert!(message.contains("a running thread"), "{message}");
}

#[test]
fn ranks_start_from_a_snapshot() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    let guest = Upload::of("mpi/snapshot");
    guest.register_both(&alice);
    let log = |name| alice.invoke(1, name, "mpi=4&stream", b"").text();
    let expected = log(PLAIN);
    assert!(expected.starts_with("sum 412, ") && expected.ends_with("file 1\n"), "{expected}");
    assert_eq!([log(RESTORED), log(RESTORED)], [expected.clone(), expected]);
    let message = guest.variable("LEAVE", "1").rejection(&alice);
    assert!(message.contains("MPI_Init"), "{message}");
}

#[test]
fn a_rust_initializer_runs_once() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    let project = cluster.dir().join("probe");
    cluster.run_ok(&["new", project.to_str().unwrap(), "--lang", "rust"]);
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/guests/snapshots/probe.rs");
    std::fs::copy(source, project.join("src/main.rs")).unwrap();
    let module = project.join("probe.wasm");
    let mut build = cluster.command(&["build", project.to_str().unwrap(), "--output"]);
    let output = build.arg(&module).env_remove("CARGO_TARGET_DIR").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let guest = Upload::of_module(&module);

    assert!(guest.register(&alice, RESTORED).to_string().contains("snapshot: true"));
    assert_eq!(call(&alice, RESTORED, "", "exit").0, 7);
    assert_ne!(call(&alice, RESTORED, "", "pid"), call(&alice, RESTORED, "", "pid"));
    assert_eq!(value(&alice, "initializations"), "+");
    guest.register(&alice, PLAIN);
    let events = r#"["initialiser", "hook", "main"]"#;
    let expected = format!(r#"{events} ["initialiser", "-", "call"] ["a"] 81"#);
    assert_eq!(call_both(&alice, "arg=a&env=OWN=call", "").1, expected);
    let expected = format!(r#"{events} ["initialiser", "-", "-"] [] 81"#);
    assert_eq!(call_both(&alice, "", "").1, expected);
    assert!(guest.variable("FAIL", "1").rejection(&alice).contains("Error: NotFound"));
}

#[test]
fn a_go_reactor_is_initialized_once() {
    // `go:wasmexport` and this package both came with Go 1.24.
    let has_go = Command::new("go").args(["list", "weak"]).output();
    if !has_go.is_ok_and(|output| output.status.success()) {
        return skip("Go 1.24 or later is not installed; run `./scripts/setup --ci`");
    }
    let (root, project) = (env!("CARGO_MANIFEST_DIR"), tempfile::tempdir().unwrap());
    let file = |name| project.path().join(name);
    go::write_module(project.path(), "probe", "1.24", &Path::new(root).join("sdk/go"));
    std::fs::copy(format!("{root}/tests/guests/snapshots/probe.go"), file("main.go")).unwrap();
    let command = "GOOS=wasip1 GOARCH=wasm go build -buildmode=c-shared -o probe.wasm";
    let manifest = format!("name = 'probe'\n[build]\ncommand = '{command}'\nmodule = 'probe.wasm'");
    std::fs::write(file("faasm.toml"), manifest).unwrap();

    let cluster = Processes::up(1);
    let mut build = cluster.command(&["build", project.path().to_str().unwrap()]);
    let output = go::configure(&mut build).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let alice = cluster.add_user("alice", &[]);
    let guest = compiled(&cluster, &file("probe.wasm")).option("output=stdout");
    guest.register(&alice, RESTORED);
    assert_ne!(call(&alice, RESTORED, "", "random"), call(&alice, RESTORED, "", "random"));
    assert_ne!(call(&alice, RESTORED, "", "pid"), call(&alice, RESTORED, "", "pid"));
    assert_eq!(value(&alice, "initializations"), "+");
    guest.register(&alice, PLAIN);
    assert_eq!(call_both(&alice, "arg=a&env=OWN=call", "in"), (2, "81 in [a] init call".into()));
    assert_eq!(call_both(&alice, "", "").1, "81  [] init ");
}
