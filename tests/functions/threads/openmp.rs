//! OpenMP: programs that check the SDK's runtime against the standard, and the examples with threads.

use std::path::Path;
use std::process::{Command, Output};
use std::sync::LazyLock;

use bytes::Bytes;
use faasm_testkit::ranks::Ranks;

use crate::toolchain::has_full_toolchain;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn compiler(name: &str) -> Command {
    Command::new(Path::new(ROOT).join("sdk/c").join(name))
}

#[track_caller]
fn succeeds(command: &mut Command) -> Output {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

/// Compiles files of the repository. The linker warns if a signature differs from the runtime's.
fn build(name: &str, arguments: &[&str]) -> Bytes {
    let directory = tempfile::tempdir().unwrap();
    let module = directory.path().join("a.wasm");
    let mut command = compiler(name);
    command.current_dir(ROOT).args(["-Wall", "-Wextra", "-o"]).arg(&module).args(arguments);
    assert_eq!(String::from_utf8_lossy(&succeeds(&mut command).stderr), "");
    std::fs::read(module).unwrap().into()
}

/// The program of `omp_main.c`.
static CHECKS: LazyLock<Bytes> = LazyLock::new(|| {
    let files = ["main", "loops", "regions", "tasks", "library"];
    let files = files.map(|name| format!("tests/guests/threads/omp_{name}.c"));
    let arguments: Vec<_> = files.iter().map(String::as_str).chain(["-fopenmp"]).collect();
    build("faasm-cc", &arguments)
});

/// Returns the log of rank 0. All ranks must succeed.
#[track_caller]
fn log_of(node: &Ranks, module: &Bytes, ranks: u32, args: &[&str]) -> String {
    let outcomes = node.run_module("openmp", module, ranks, args);
    for outcome in &outcomes {
        assert_eq!(outcome.result, Ok(0), "{args:?}: {}", String::from_utf8_lossy(&outcome.log));
    }
    String::from_utf8_lossy(&outcomes[0].log).into_owned()
}

/// Runs a group of checks with these variables, and returns its log.
#[track_caller]
fn check(node: &Ranks, part: &str, variables: &[&str]) -> String {
    let log = log_of(node, &CHECKS, 1, &[&[part], variables].concat());
    assert!(log.contains(&format!("{part}: done")), "{log}");
    log
}

fn constructs(node: &Ranks) {
    // One thread, one per core, and far more threads than cores.
    for threads in ["OMP_NUM_THREADS=1", "OMP_NUM_THREADS=2", "OMP_NUM_THREADS=23"] {
        for part in ["loops", "synchronization", "tasks", "cancellation"] {
            check(node, part, &[threads, "OMP_CANCELLATION=true", "OMP_MAX_TASK_PRIORITY=9"]);
        }
    }
    for part in ["regions", "cancellation", "many_tasks"] {
        check(node, part, &["OMP_NUM_THREADS=3"]);
    }
    check(node, "library", &[]);
}

fn environment(node: &Ranks) {
    let cases: [(&[&str], &str); 8] = [
        (&["OMP_NUM_THREADS= 3 , 2 "], "threads 3,2 schedule 1,0 cancellation 0"),
        (
            &["OMP_NUM_THREADS=3", "OMP_CANCELLATION= True"],
            "threads 3,1 schedule 1,0 cancellation 1",
        ),
        (&["OMP_NUM_THREADS=3", "OMP_NESTED=true", "OMP_WAIT_POLICY=passive"], "threads 3,3 "),
        (&["OMP_NUM_THREADS=3,2", "OMP_MAX_ACTIVE_LEVELS=1"], "threads 3,1 "),
        (&["OMP_NUM_THREADS=3,9", "OMP_THREAD_LIMIT=3"], "threads 3,1 "),
        (&["OMP_SCHEDULE=Monotonic : GUIDED , 4"], "schedule 80000003,4 "),
        (&["OMP_SCHEDULE=dynamic", "OMP_DISPLAY_ENV=verbose"], "OMP_SCHEDULE = 'DYNAMIC,1'"),
        (&["OMP_DYNAMIC=TRUE", "OMP_DISPLAY_ENV=true"], "OMP_DYNAMIC = 'TRUE'"),
    ];
    for (variables, expected) in cases {
        let log = check(node, "settings", variables);
        assert!(log.contains(expected) && !log.contains("ignored"), "{variables:?}: {log}");
    }
    let bad = ["OMP_NUM_THREADS=2,0", "OMP_SCHEDULE=guided,x", "OMP_STACKSIZE=9T", "OMP_NESTED=2"];
    let log = check(node, "settings", &bad);
    for variable in bad {
        let warning = format!("{}\" is ignored", variable.replace('=', "=\""));
        assert!(log.contains(&warning) && log.contains(",1 schedule 1,0 "), "{log}");
    }
    check(node, "stacks", &["OMP_STACKSIZE=13 m"]);
    // This many stacks do not fit in memory.
    let log = check(node, "settings", &["OMP_NUM_THREADS=50", "OMP_STACKSIZE=300M"]);
    assert!(log.contains("threads instead of 50"), "{log}");
}

/// One test, so that the node compiles the program once.
#[test]
fn constructs_and_environment_do_what_the_standard_says() {
    if has_full_toolchain() {
        let node = Ranks::new();
        constructs(&node);
        environment(&node);
    }
}

#[test]
fn objects_and_exceptions_of_cxx_work_in_regions_and_tasks() {
    if has_full_toolchain() {
        let module = build("faasm-c++", &["-fopenmp", "tests/guests/threads/omp_objects.cpp"]);
        assert!(log_of(&Ranks::new(), &module, 1, &[]).contains("objects: done"));
    }
}

#[test]
fn a_critical_section_in_an_archive_excludes_that_of_the_program() {
    if !has_full_toolchain() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let add = "#include <unistd.h>\nextern int count;\nvoid NAME(void) {\n#pragma omp critical\n\
        { int before = count; usleep(500); count = before + 1; } }\n";
    let main = "int count;\nvoid one(void), other(void);\nint main(void) {\n\
        #pragma omp parallel for num_threads(4)\n\
        for (int i = 0; i < 40; i++) one(), other();\nreturn count != 80; }\n";
    std::fs::write(directory.path().join("other.c"), add.replace("NAME", "other")).unwrap();
    std::fs::write(directory.path().join("main.c"), add.replace("NAME", "one") + main).unwrap();
    succeeds(compiler("faasm-cc").current_dir(&directory).args(["-fopenmp", "-c", "other.c"]));
    succeeds(Command::new("ar").current_dir(&directory).args(["rcs", "libother.a", "other.o"]));
    let link = ["-fopenmp", "main.c", "-L.", "-lother"];
    succeeds(compiler("faasm-cc").current_dir(&directory).args(link));
    log_of(&Ranks::new(), &std::fs::read(directory.path().join("a.out")).unwrap().into(), 1, &[]);
}

#[test]
fn the_examples_compute_what_one_thread_does() {
    let node = Ranks::new();
    let jacobi = "examples/threads/hybrid_jacobi.c";
    // Without the option, the pragmas are ignored and <omp.h> describes one thread.
    let log = log_of(&node, &build("faasm-mpicc", &[jacobi]), 2, &["40", "5"]);
    assert!(log.contains("of 1 threads") && log.contains("the same"), "{log}");
    if !has_full_toolchain() {
        return;
    }
    let module = build("faasm-mpicc", &["-fopenmp", jacobi]);
    for ranks in [1, 3] {
        assert!(log_of(&node, &module, ranks, &["200", "30"]).contains("the same"));
    }
    let module = build("faasm-c++", &["-pthread", "examples/threads/sort.cpp"]);
    assert!(log_of(&node, &module, 1, &["100003", "5"]).contains("the same order"));
}
