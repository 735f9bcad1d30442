//! Null pointers, and the files and lines of a trap.

use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use faasm_harness::{NO_FORTRAN, require};
use faasm_testkit::commands::succeeds;
use faasm_testkit::processes::Processes;
use rustix::process::Signal;

use super::{DebugSession, assert_contains, marked};

/// The exit code of a call that has trapped.
const CALL_FAILED: i32 = 123;

#[test]
fn a_program_traps_at_a_null_pointer_wherever_linux_sends_sigsegv() {
    let session = DebugSession::new(1);
    succeeds(
        Command::new("gcc")
            .args(["-O1", "-pthread", "faults.c", "-o", "native"])
            .current_dir(&session.directory),
    );
    session.run_ok("cc -O2 -pthread faults.c -o faults.wasm");
    session.run_ok("upload faults faults.wasm");
    let mut crashes = 0;
    for fault in
        "none empty read fill before copy clear atomic call string stream deep thread".split(' ')
    {
        let native = Command::new(session.path("native")).arg(fault).output().unwrap();
        let printed = session.run(&format!("invoke faults -- {fault}"));
        if native.status.signal() == Some(Signal::SEGV.as_raw()) {
            assert_eq!(printed.code, CALL_FAILED, "{fault}: {printed:?}");
            assert_contains(&printed.stderr, "null pointer");
            crashes += 1;
        } else {
            assert_eq!((printed.code, native.status.code()), (0, Some(0)), "{fault}: {printed:?}");
        }
    }
    assert_eq!(crashes, 11);
}

#[test]
fn an_ignored_failure_of_malloc_names_the_limit_and_the_line() {
    let session = DebugSession::new(1);
    let printed = session.run("run faults.c --memory 64MiB -- malloc");
    assert_eq!(printed.code, CALL_FAILED, "{printed:?}");
    for part in ["FAASM_ELIMIT", "memory", "null pointer", "faults.c:"] {
        assert_contains(&printed.stderr, part);
    }
}

#[test]
fn the_checks_can_be_turned_off() {
    let session = DebugSession::new(1);
    session.run_ok("cc -O2 -mno-null-checks faults.c -o faults.wasm");
    assert_contains(&session.run_ok("run faults.wasm -- read").stderr, "0.000000");
}

#[test]
fn a_trap_names_inlined_functions_and_lines_and_the_log_has_the_whole_stack() {
    let session = DebugSession::new(1);
    // As in many makefiles, only the compiler gets `-g`.
    session.run_ok("cc -g -O2 -pthread -c faults.c");
    session.run_ok("cc faults.o -o faults.wasm");
    session.run_ok("upload faults faults.wasm");
    let at = |mark| marked("faults.c", mark);
    let error_of = |fault: &str| session.run(&format!("invoke --quiet faults -- {fault}")).stderr;
    let innermost = format!("(address 24) in mass_of ({}) < weigh ({})", at("mass"), at("weigh"));
    assert_contains(&error_of("read"), &format!("{innermost} < main ({})", at("read")));
    assert_contains(
        &error_of("thread"),
        &format!("{innermost} < weigh_in_thread ({})", at("thread")),
    );
    assert_contains(&error_of("stream"), &format!("main ({})", at("stream")));

    error_of("deep");
    let log = session.run_ok("logs faults").stdout;
    assert_contains(&log, &format!("  #0 mass_of at {} (inlined)\n", at("mass")));
    assert_contains(
        &log,
        &format!("descend at {}\n  ... the last frame repeats 99 more times\n", at("descend")),
    );
    assert_contains(&log, &format!("  #103 main at {}\n", at("deep")));
    assert_contains(
        &session.run_ok("stack faults").stdout,
        &format!("#103 main at {}\n", at("deep")),
    );

    // The lines are part of the compiled code, which a restarted node loads from its disk.
    session.cluster.kill(1);
    session.cluster.restart();
    assert_contains(&error_of("read"), &innermost);
}

#[test]
fn run_needs_no_option_for_lines_and_demangles_cxx() {
    let session = DebugSession::new(1);
    let at = |mark| marked("members.cpp", mark);
    let stderr = session.run("run members.cpp").stderr;
    assert_contains(&stderr, &format!("corner at {} (inlined)", at("corner")));
    assert_contains(&stderr, &format!("mesh::first(mesh::Grid<double> const*) at {}", at("first")));
    session.run_ok("c++ -g -O2 members.cpp -o members.wasm");
    let stderr = session.run("run members.wasm").stderr;
    assert_contains(
        &stderr,
        &format!("mesh::Grid<double>::corner() const at {} (inlined)", at("corner")),
    );
    assert_contains(&stderr, &format!("main at {}", at("main")));
}

#[test]
fn a_load_that_was_merged_into_an_addition_has_its_line() {
    let session = DebugSession::new(1);
    session.run_ok("c++ -g -O0 subtle.cpp -o subtle.wasm");
    let stderr = session.run("run subtle.wasm -- chain").stderr;
    assert_contains(&stderr, &format!("#0 main at {}", marked("subtle.cpp", "chain")));
}

#[test]
fn an_uncaught_exception_names_its_throw_on_request() {
    let session = DebugSession::new(1);
    let hint = session.run("run subtle.cpp -- throw").stderr;
    assert_contains(&hint, "set FAASM_THROW_STACKS=1");
    let stderr = session.run("run subtle.cpp -e FAASM_THROW_STACKS=1 -- throw").stderr;
    assert_contains(&stderr, &format!(" main {}\n", marked("subtle.cpp", "throw")));
}

#[test]
fn the_stack_of_a_throw_requires_a_finalized_upgrade() {
    let environment = vec![("FAASM_TEST_PROTOCOL", "13-13".into())];
    let session = DebugSession::on(Processes::with_environment(1, "", environment));
    let stderr = session.run("run subtle.cpp -e FAASM_THROW_STACKS=1 -- throw").stderr;
    assert_contains(&stderr, "the stack of a throw requires `faasm upgrade finalize`");
}

#[test]
fn the_checks_spare_an_absent_argument_and_a_full_stack() {
    let session = DebugSession::new(1);
    session.run_ok("c++ -O0 subtle.cpp -Wl,-z,stack-size=1001472 -o subtle.wasm");
    let printed = session.run("run subtle.wasm -- correct");
    assert_eq!(printed.code, 7, "{printed:?}");
}

#[test]
fn inlined_frames_count_towards_the_limit_of_a_stack() {
    let session = DebugSession::new(1);
    let name = |level: u32| format!("{}{level}", "x".repeat(300));
    let mut source = format!("void recurse(int);\n#define {}(depth) recurse(depth)\n", name(0));
    for level in 1..60 {
        source += &format!(
            "static inline __attribute__((always_inline)) void {}(int depth) {{ {}(depth); }}\n",
            name(level),
            name(level - 1)
        );
    }
    source += &format!(
        "void recurse(int depth) {{ if (depth == 0) __builtin_trap(); {}(depth - 1); }}\n\
         int main(void) {{ recurse(400); }}\n",
        name(59)
    );
    std::fs::write(session.path("nested.c"), source).unwrap();
    session.run_ok("cc -g -O0 nested.c -o nested.wasm");
    assert_eq!(session.run("run nested.wasm").code, CALL_FAILED);
    let frames = session.stacks("nested").groups.remove(0).frames;
    assert!((100..200).contains(&frames.len()), "{}", frames.len());
}

#[test]
fn ranks_that_follow_an_abort_are_not_blamed() {
    let session = DebugSession::new(1);
    session.run_ok("mpicc -g ranks.c -o ranks.wasm");
    // Whether a rank notices the abort before it is cancelled depends on timing.
    for _ in 0..8 {
        let stderr = session.run("mpirun -n 4 --get-stack-traces ranks.wasm abort").stderr;
        assert_contains(&stderr, "rank 1 of admin/ranks on n1: failed\n");
        assert_eq!(stderr.matches(": failed\n").count(), 1, "{stderr}");
        assert!(!stderr.contains("stack of the failure"), "{stderr}");
    }
}

#[test]
fn a_rank_with_checkpoints_has_the_same_lines() {
    let session = DebugSession::new(1);
    session.run_ok("mpicc -g -O2 ranks.c -o ranks.wasm");
    for options in ["--get-stack-traces", "-get-stack-traces --checkpoint"] {
        let printed = session.run(&format!("mpirun -n 3 {options} ranks.wasm crash"));
        assert_contains(
            &printed.stderr,
            &format!("null pointer (address 0) in main ({})", marked("ranks.c", "crash")),
        );
        assert_contains(&printed.stderr, "rank 1 of admin/ranks on n1: failed\n");
        assert_contains(&printed.stderr, "in MPI_Barrier, when aborted\n");
    }
}

#[test]
fn a_library_has_checks_and_lines_of_its_own() {
    let session = DebugSession::new(1);
    std::fs::write(session.path("plugin.c"), "int get(int *p)\n{\n    return *p;\n}\n").unwrap();
    let host = "#include <dlfcn.h>\nint main(void)\n{\n    void *plugin = dlopen(\"./plugin.so\", RTLD_NOW);\n    \
                return ((int (*)(int *))dlsym(plugin, \"get\"))(0) + 1;\n}\n";
    std::fs::write(session.path("host.c"), host).unwrap();
    session.run_ok("cc -g -O2 -fPIC -shared plugin.c -o plugin.so");
    session.run_ok("cc -g -O2 host.c -o host.wasm");
    let stderr = session.run("mpirun -n 1 --file plugin.so host.wasm").stderr;
    assert_contains(&stderr, "null pointer (address 0) in get (plugin.c:3) < ");
    assert_contains(&stderr, "main (host.c:5)");
}

#[test]
fn a_fortran_trap_names_the_modules_procedure() {
    let session = DebugSession::new(1);
    if !require(session.run("fc --version").code == 0, NO_FORTRAN) {
        return;
    }
    let at = |mark| marked("unallocated.f90", mark);
    session.run_ok("fc -g -O0 unallocated.f90 -o unallocated.wasm");
    let stderr = session.run("run unallocated.wasm").stderr;
    assert_contains(&stderr, "null pointer");
    assert_contains(
        &stderr,
        &format!("in fields::fill ({}) < main program ({})", at("fill"), at("main")),
    );
    assert_contains(&session.run("run unallocated.f90").stderr, &format!("fill ({})", at("fill")));
}

#[test]
fn a_rust_project_has_lines_without_an_option() {
    let session = DebugSession::new(1);
    session.run_ok("new --lang rust lookup");
    let source = "#[inline(never)]\nfn pick(values: &[u8], at: usize) -> u8 {\n    values[at]\n}\n\n\
                  fn main() {\n    println!(\"{}\", pick(&[1], std::env::args().count()));\n}\n";
    std::fs::write(session.path("lookup/src/main.rs"), source).unwrap();
    let stderr = session.run("run lookup").stderr;
    assert_contains(&stderr, "lookup::pick (src/main.rs:3)");
    assert_contains(&stderr, "lookup::main at src/main.rs:7");
}
