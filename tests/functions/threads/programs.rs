//! Programs that the SDK builds with threads: pthreads, libc, the C++ library and compiler options.

use std::path::Path;
use std::process::{Command, Output};

use bytes::Bytes;
use faasm_testkit::ranks::Ranks;
use tempfile::TempDir;
use wasmparser::{Parser, Payload, TypeRef};

use crate::toolchain::has_full_toolchain;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Has a thread-local variable, which an object compiled without threads lacks.
const PART: &str = "_Thread_local int own;\nint count(void) { return ++own; }\n";
const MAIN: &str = "#include <pthread.h>\n#include <stdio.h>\nint count(void);\n\
    static void *run(void *unused) { count(); return unused; }\n\
    int main(void) { pthread_t thread;\n\
    if (pthread_create(&thread, 0, run, 0) && pthread_create(&thread, 0, run, 0))\n\
    return puts(\"one thread\") < 0;\n\
    pthread_join(thread, 0); printf(\"counted %d\", count()); }\n";

/// A directory in which programs are built and run.
struct Project {
    directory: TempDir,
    node: Ranks,
}

impl Project {
    /// None if the toolchain has no threads.
    fn with_threads() -> Option<Self> {
        has_full_toolchain().then(Self::new)
    }

    fn new() -> Self {
        let project = Self { directory: tempfile::tempdir().unwrap(), node: Ranks::new() };
        project.write("part.c", PART);
        project.write("main.c", MAIN);
        project
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.directory.path().join(name), text).unwrap();
    }

    fn try_cc(&self, options: &str, environment: &[(&str, &str)]) -> Output {
        let guests = format!("{ROOT}/tests/guests/threads/");
        Command::new(Path::new(ROOT).join("sdk/c/faasm-cc"))
            .current_dir(self.directory.path())
            .envs(environment.iter().copied())
            .args(options.split(' ').map(|option| option.replace("guests/", &guests)))
            .output()
            .unwrap()
    }

    /// Runs the compiler, which must succeed, and returns its messages.
    #[track_caller]
    fn cc(&self, options: &str) -> String {
        let output = self.try_cc(options, &[]);
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{options}: {message}");
        message
    }

    fn module(&self) -> Bytes {
        std::fs::read(self.directory.path().join("a.out")).unwrap().into()
    }

    fn shares_memory(&self) -> bool {
        Parser::new(0).parse_all(&self.module()).any(|payload| match payload.unwrap() {
            Payload::ImportSection(section) => section
                .into_imports()
                .any(|import| matches!(import.unwrap().ty, TypeRef::Memory(it) if it.shared)),
            _ => false,
        })
    }

    /// Returns whether the program succeeded, and its log.
    fn run(&self, args: &[&str]) -> (bool, String) {
        let outcome = self.node.run_module("a.out", &self.module(), 1, args).remove(0);
        let error = outcome.result.as_ref().err().map(ToString::to_string).unwrap_or_default();
        (outcome.result == Ok(0), format!("{}{error}", String::from_utf8_lossy(&outcome.log)))
    }

    #[track_caller]
    fn prints(&self, text: &str) {
        let (succeeded, log) = self.run(&[]);
        assert!(succeeded && log.contains(text), "{log}");
    }

    #[track_caller]
    fn passes(&self, guest: &str) {
        self.cc(&format!("-pthread -Wall -Wextra -Werror guests/{guest}"));
        self.prints("passed");
    }

    #[track_caller]
    fn fails(&self, argument: &str, text: &str) {
        let (succeeded, log) = self.run(&[argument]);
        assert!(!succeeded && log.contains(text), "{log}");
    }
}

#[test]
fn locks_conditions_and_barriers_hold_under_stress() {
    let Some(project) = Project::with_threads() else { return };
    project.passes("pthread_locks.c");
}

#[test]
fn threads_exit_in_every_way_and_a_stack_overflow_is_named() {
    let Some(project) = Project::with_threads() else { return };
    project.passes("pthread_life.c");
    project.fails("overflow", "a thread has overflowed its stack");
}

#[test]
fn every_kind_of_stack_overflow_traps() {
    let Some(project) = Project::with_threads() else { return };
    project.passes("stack_overflow.c");
    for way in ["frame", "array", "alloca", "supplied"] {
        project.fails(way, "pthread_attr_setstacksize");
    }
    project.fails("main", "the function's C stack overflowed");
}

#[test]
fn threads_share_the_heap_streams_and_mappings() {
    let Some(project) = Project::with_threads() else { return };
    project.passes("pthread_libc.c");
}

#[test]
fn the_cplusplus_library_has_threads_and_each_has_its_exceptions() {
    let Some(project) = Project::with_threads() else { return };
    project.passes("cxx_threads.cpp -std=c++20");
    project.fails("throw", "what():  out of a thread");
}

#[test]
fn a_program_that_starts_threads_gets_them_with_or_without_the_option() {
    let Some(project) = Project::with_threads() else { return };
    project.cc("-c main.c part.c");
    let mut archive = Command::new("ar");
    archive.current_dir(project.directory.path()).args(["rcs", "libpart.a", "part.o"]);
    assert!(archive.status().unwrap().success());
    // Linking needs no sources.
    std::fs::remove_file(project.directory.path().join("part.c")).unwrap();
    for options in ["main.o -L. -lpart", "main.c part.o -lpthread", "main.o part.o -pthread"] {
        assert_eq!(project.cc(options), "");
        project.prints("counted 1");
    }
}

#[test]
fn an_object_without_support_for_threads_is_named() {
    let Some(project) = Project::with_threads() else { return };
    project.cc("-mno-atomics -c part.c");
    let message = project.cc("main.c part.o");
    assert!(message.contains("be single-threaded: part.o was compiled without"), "{message}");
    project.prints("one thread");

    let rejected = project.try_cc("main.c part.o", &[("FAASM_CC_THREADS", "yes")]);
    let message = String::from_utf8_lossy(&rejected.stderr);
    assert!(
        !rejected.status.success() && message.contains("part.o was compiled without"),
        "{message}"
    );
}

#[test]
fn a_program_that_starts_no_thread_or_asks_for_none_has_one() {
    let project = Project::new();
    project.write("idle.c", "int main(void) { return 0; }\n");
    assert_eq!(project.cc("idle.c -lpthread"), "");
    assert!(!project.shares_memory());

    assert!(project.try_cc("main.c part.c", &[("FAASM_CC_THREADS", "no")]).status.success());
    let (_, log) = project.run(&[]);
    assert_eq!(log.matches("cannot create a thread").count(), 1, "{log}");
    assert!(log.contains("one thread") && !project.shares_memory(), "{log}");
}

#[test]
fn a_program_that_starts_threads_and_loads_libraries_has_threads_only_if_it_asks() {
    let Some(project) = Project::with_threads() else { return };
    project.write("loads.c", "#include <dlfcn.h>\nvoid *load(void) { return dlopen(0, 1); }\n");
    let message = project.cc("main.c part.c loads.c");
    assert!(message.contains("single-threaded because it uses dlopen"), "{message}");
    assert!(!project.shares_memory());
    project.cc("-pthread -c main.c");
    assert!(project.cc("main.o part.c loads.c").contains("dlopen fails in a multithreaded"));
    project.prints("counted 1");
}

#[test]
fn a_toolchain_without_threads_warns_and_builds_for_one() {
    if !crate::toolchain::has_debian_toolchain() {
        return;
    }
    let project = Project::new();
    let built =
        project.try_cc("-milp32 -pthread -fopenmp main.c part.c", &[("FAASM_TOOLCHAIN", "debian")]);
    let message = String::from_utf8_lossy(&built.stderr);
    assert!(
        built.status.success() && message.contains("has no libc with thread support"),
        "{message}"
    );
    project.prints("one thread");
}

#[test]
fn a_program_that_loads_libraries_does_without_the_threads_of_openmp() {
    let Some(project) = Project::with_threads() else { return };
    project.write(
        "loads.c",
        "#include <dlfcn.h>\n#include <stdio.h>\nint main(void) { int count = 0;\n\
         #pragma omp parallel num_threads(2) reduction(+ : count)\ncount++;\n\
         printf(\"%d and %d\", count, dlopen(0, RTLD_NOW) != 0); }\n",
    );
    assert_eq!(project.cc("-pthread loads.c"), "");
    assert!(!project.shares_memory(), "the program starts no thread");
    project.cc("-fopenmp -c loads.c");
    let message = project.cc("-fopenmp loads.o -ldl");
    assert!(message.contains("because it uses dlopen"), "{message}");
    project.prints("1 and 1");
    assert!(project.try_cc("loads.o", &[("FAASM_CC_THREADS", "yes")]).status.success());
    assert!(project.shares_memory());
}
