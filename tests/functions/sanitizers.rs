//! `-fsanitize=address` and `-fsanitize=undefined`. The programs in `tests/guests/sanitizers` must
//! cause the findings and exit codes that they cause with gcc and its runtimes.

use std::path::Path;
use std::process::{Command, Output};

use bytes::Bytes;
use faasm_harness::{NO_FORTRAN, require};
use faasm_testkit::commands::binary;
use faasm_testkit::ranks::Ranks;

use crate::toolchain::has_full_toolchain;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// A directory with copies of the programs, and a node that runs them.
struct Workspace {
    directory: tempfile::TempDir,
    ranks: Ranks,
}

/// The exit code of a run and what it printed.
struct Run {
    code: i32,
    text: String,
}

impl Workspace {
    fn new() -> Option<Self> {
        if !has_full_toolchain() {
            return None;
        }
        let workspace = Self { directory: tempfile::tempdir().unwrap(), ranks: Ranks::new() };
        workspace.shell(r#"cp "$ROOT"/tests/guests/sanitizers/* ."#);
        Some(workspace)
    }

    fn try_shell(&self, script: &str) -> Output {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("faasm() {{ \"$FAASM\" \"$@\"; }}; {script}")]);
        shell.env("ROOT", ROOT).env("FAASM", binary());
        shell.env("FAASM_SDK_DIR", Path::new(ROOT).join("sdk/c"));
        shell.current_dir(&self.directory).output().unwrap()
    }

    /// Runs a script that must succeed, and returns its stdout and stderr.
    #[track_caller]
    fn shell(&self, script: &str) -> String {
        let output = self.try_shell(script);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{script}: {text}");
        text
    }

    /// Runs a case of `a.out`, and returns the run of each rank.
    #[track_caller]
    fn run_ranks(&self, ranks: u32, case: &str) -> Vec<Run> {
        let module = Bytes::from(std::fs::read(self.directory.path().join("a.out")).unwrap());
        let mut runs = Vec::new();
        for outcome in self.ranks.run_module("a.out", &module, ranks, &[case]) {
            let text = String::from_utf8_lossy(&outcome.log).into_owned();
            // An MPI job fails as a whole when a rank exits early.
            runs.push(Run { code: outcome.result.map_or(-1, i32::from), text });
        }
        runs
    }

    #[track_caller]
    fn run(&self, case: &str) -> Run {
        self.run_ranks(1, case).remove(0)
    }

    fn run_natively(&self, case: &str) -> Run {
        // Without symbols, a report takes milliseconds.
        let options = "ASAN_OPTIONS=detect_leaks=0:symbolize=0:detect_stack_use_after_return=1";
        let output = self.try_shell(&format!("{options} exec ./native {case}"));
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        Run { code: output.status.code().unwrap_or(-1), text }
    }

    /// Builds `a.out` and `native`, and compares all of their cases.
    #[track_caller]
    fn assert_agrees(&self, compiler: &str, native_compiler: &str, arguments: &str) {
        let arguments = format!("-w -g -O1 {arguments}");
        assert_eq!(self.shell(&format!("faasm {compiler} {arguments}")), "");
        self.shell(&format!("{native_compiler} -U_FORTIFY_SOURCE {arguments} -o native"));
        let cases = self.shell("ASAN_OPTIONS=detect_leaks=0 ./native");
        assert!(!cases.is_empty(), "the program should list its cases");
        for case in cases.lines() {
            let run = self.run(case);
            let native = self.run_natively(case);
            let context = format!("{case}:\n{}\nnatively:\n{}", run.text, native.text);
            assert_eq!(findings(&run.text), findings(&native.text), "{context}");
            assert_eq!(findings(&run.text).is_empty(), case.starts_with("correct"), "{context}");
            assert_eq!(run.code, native.code, "{context}");
        }
    }
}

/// The parts of reports that depend on neither the compiler nor the platform.
fn findings(text: &str) -> Vec<String> {
    let mut findings = Vec::new();
    for line in text.lines() {
        let words: Vec<_> = line.split(' ').collect();
        if let Some((location, message)) = line.split_once(": runtime error: ") {
            let (file_and_line, _column) = location.rsplit_once(':').unwrap();
            // The compilers spell some types differently.
            let message = message.replace(" [", "[").replace("long int", "long");
            let message = message.replace("_Bool", "bool");
            let words: Vec<_> = message.split(' ').filter(|it| !it.starts_with("0x")).collect();
            findings.push(format!("{file_and_line} {}", words.join(" ")));
        } else if let ["SUMMARY:", "AddressSanitizer:", kind, ..] = words[..] {
            findings.push(kind.to_owned());
        } else if let [access @ ("READ" | "WRITE"), "of", "size", size, ..] = words[..] {
            // The length of an unterminated string depends on what follows it.
            let is_string = access == "READ" && !size.parse::<u32>().unwrap().is_power_of_two();
            findings.push(format!("{access} {}", if is_string { "" } else { size }));
        } else if let Some(size) = words.iter().find(|word| word.ends_with("-byte")) {
            findings.push((*size).to_owned());
        } else if line.contains("<== Memory access") || line.contains(" 0 bytes ") {
            findings.extend(line.split('\'').nth(1).map(str::to_owned));
        }
    }
    findings
}

/// Asserts that the parts appear in the text in this order.
#[track_caller]
fn assert_shows(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("no {part:?} in:\n{text}")).1;
    }
}

#[test]
fn memory_errors_are_reported_as_with_gcc() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.assert_agrees("cc", "gcc", "-fsanitize=address address.c");
    let parts = [
        "ERROR: AddressSanitizer: heap-use-after-free on address 0x",
        "#0 in use_after_free",
        "is located 8 bytes inside of 40-byte region",
        "freed by thread T0 here:\n    #0 in free\n    #1 in use_after_free",
        "previously allocated by thread T0 here:\n    #0 in malloc\n",
    ];
    assert_shows(&workspace.run("use_after_free").text, &parts);
}

#[test]
fn undefined_behaviour_is_reported_as_with_gcc() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.assert_agrees("cc", "gcc", "-fsanitize=undefined,float-cast-overflow undefined.c");
    workspace.shell("faasm cc -fsanitize=undefined -fno-sanitize-recover=all undefined.c");
    assert_eq!(workspace.run("sum").code, 1);
}

#[test]
fn threads_exceptions_and_jumps_cause_only_true_reports() {
    let Some(workspace) = Workspace::new() else { return };
    let arguments = "-fsanitize=address,undefined -fno-sanitize=vptr -fopenmp threads.cpp";
    workspace.assert_agrees("c++", "g++", arguments);
}

#[test]
fn options_change_the_exit_code_and_the_recovery() {
    let Some(workspace) = Workspace::new() else { return };
    let options = r#"
        const char *__asan_default_options(void) { return "halt_on_error=0:detect_leaks=1"; }
        const char *__ubsan_default_options(void) {
            return "halt_on_error=1,print_stacktrace=true exitcode=7";
        }
        int main(int argc, char **argv) {
            volatile char *volatile block = __builtin_malloc(1);
            for (int round = 0; round < 2; round++)
                block[1] = 0;
            return argc + 0x7fffffff;
        }"#;
    std::fs::write(workspace.directory.path().join("options.c"), options).unwrap();
    // The link finds out from the object which runtimes it needs.
    workspace.shell("faasm cc -c -fsanitize=address,undefined -fsanitize-recover=all options.c");
    workspace.shell("faasm cc options.o");
    let run = workspace.run("");
    let parts = ["detect_leaks=1 is not supported", "WRITE of size 1", "integer overflow", "#0 in"];
    assert_shows(&run.text, &parts);
    assert_eq!(run.text.matches("ERROR: AddressSanitizer").count(), 1, "{}", run.text);
    assert_eq!(run.code, 7);
}

#[test]
fn the_buffers_of_mpi_calls_are_checked() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.shell("faasm mpicc -fsanitize=address ranks.c");
    for run in workspace.run_ranks(2, "correct") {
        assert_eq!((run.code, &*run.text), (0, ""));
    }
    for (case, access, function) in [
        ("send", "READ of size 20", "MPI_Send"),
        ("derived_type", "READ of size 1", "MPI_Send"),
        ("allgather", "WRITE of size 24", "MPI_Allgather"),
        ("receive", "WRITE of size 20", "MPI_Recv"),
    ] {
        let text: String = workspace.run_ranks(2, case).into_iter().map(|run| run.text).collect();
        assert_shows(&text, &["heap-buffer-overflow", access, function, "allocated by"]);
    }
}

#[test]
fn fortran_arrays_are_checked() {
    let Some(workspace) = Workspace::new() else { return };
    if !require(workspace.try_shell("faasm fc --version").status.success(), NO_FORTRAN) {
        return;
    }
    let warning = workspace.shell("faasm fc -g -fcheck=bounds -fsanitize=address bounds.f90");
    assert_shows(&warning, &["-fcheck=bounds is ignored", "-fsanitize=address"]);
    assert_eq!(workspace.run("correct").text, "100\n200\n");
    assert_shows(&workspace.run("heap").text, &["heap-buffer-overflow", "40-byte region"]);
    assert_shows(&workspace.run("section").text, &["heap-buffer-overflow", "READ of size 40"]);
    assert_shows(&workspace.run("global").text, &["global-buffer-overflow", "'table'"]);
    assert_shows(&workspace.run("stack").text, &["stack-buffer-overflow", "WRITE of size 4"]);
}

#[test]
fn what_is_not_supported_is_rejected_or_named() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.shell("echo 'int main(int argc, char **argv) { return argc + 1; }' > main.c");
    for (script, message) in [
        ("! faasm cc -fsanitize=thread main.c", "-fsanitize=thread is not supported"),
        ("! faasm cc -fsanitize=undefined,memory main.c", "-fsanitize=memory is not supported"),
        ("! faasm cc -fsanitize=undefined -fsanitize-minimal-runtime main.c", "has no function"),
        ("faasm cc -c -fsanitize=address,leak main.c", "-fsanitize=leak is ignored"),
    ] {
        assert_shows(&workspace.shell(script), &[message]);
    }
}
