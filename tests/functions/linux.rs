//! Runs each program in `tests/guests/linux` on Linux and as a function, and compares its stdout and
//! exit code. In a program's source, a line `// cc: OPTIONS` adds compiler options, and a line
//! `// run: OPTIONS` adds options of `faasm run`. Each function is built with and without `-flto`.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use faasm_harness::skip;
use faasm_testkit::abi::{Abi, has_lp64};

use crate::toolchain::has_full_toolchain;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const TIMEOUT: &str = "120s";
/// The time zone database that glibc reads.
const ZONE_DATABASE: &str = "/usr/share/zoneinfo";

fn options(source: &Path, prefix: &str) -> Vec<String> {
    let text = std::fs::read_to_string(source).unwrap();
    let lines = text.lines().filter_map(|line| line.strip_prefix(prefix));
    lines.flat_map(|line| shlex::split(line).expect("options should be quoted correctly")).collect()
}

fn compile(compiler: &Path, source: &Path, variant: &[&str], output: &Path) {
    let mut command = Command::new(compiler);
    command.args(variant);
    command.arg("-O2").arg(source).args(options(source, "// cc: ")).args(["-lm", "-o"]).arg(output);
    let result = command.output().unwrap();
    assert!(result.status.success(), "{command:?}: {}", String::from_utf8_lossy(&result.stderr));
}

/// What a program printed, and its exit code as a shell reports it.
fn observed(output: &Output) -> Vec<String> {
    use std::os::unix::process::ExitStatusExt;
    let code = output.status.code().or(output.status.signal().map(|signal| 128 + signal));
    let stdout = String::from_utf8_lossy(&output.stdout);
    stdout.lines().map(str::to_owned).chain([format!("exit code {code:?}")]).collect()
}

fn is_cxx(source: &Path) -> bool {
    source.extension().is_some_and(|extension| extension == "cpp")
}

/// Returns a description of the first difference, if there is one.
fn compare(source: &Path, abis: [Abi; 2]) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let compiler = if is_cxx(source) { "g++" } else { "gcc" };
    compile(Path::new(compiler), source, &[], &path("native"));
    std::fs::create_dir(path("work")).unwrap();
    let mut linux = Command::new("timeout");
    linux.args([TIMEOUT, "../native"]).current_dir(path("work"));
    let expected = observed(&linux.stdin(Stdio::null()).output().unwrap());
    assert!(expected.len() > 1, "{} prints nothing on Linux", source.display());
    let mut variants = ["-fno-lto", "-flto"].into_iter().zip(abis);
    variants.find_map(|(lto, abi)| compare_function(source, &[lto, abi.option()], &expected))
}

fn compare_function(source: &Path, variant: &[&str], expected: &[String]) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    let compiler = if is_cxx(source) { "sdk/c/faasm-c++" } else { "sdk/c/faasm-cc" };
    compile(&Path::new(ROOT).join(compiler), source, variant, &directory.path().join("test.wasm"));
    std::fs::create_dir(directory.path().join("work")).unwrap();
    let mut function = Command::new(env!("CARGO_BIN_EXE_faasm"));
    function.args(["run", "--temporary", "test.wasm", "--output", "stdout", "--dir", "work"]);
    function.args(["--timeout", TIMEOUT]).args(options(source, "// run: "));
    let output = function.current_dir(directory.path()).stdin(Stdio::null()).output().unwrap();
    let actual = observed(&output);

    let (linux, faasm) = expected.iter().zip(&actual).find(|(linux, faasm)| linux != faasm)?;
    let log = String::from_utf8_lossy(&output.stderr);
    Some(format!("{} with {variant:?}:\nLinux: {linux}\nfaasm: {faasm}\n{log}", source.display()))
}

/// Returns whether this machine has the data that a program needs, and reports a skip if not.
fn can_run_natively(source: &Path) -> bool {
    // Other packages than tzdata can create the directory, so this looks for a zone.
    let has_zones = Path::new(ZONE_DATABASE).join("Asia/Tokyo").exists();
    if source.ends_with("files/zones.c") && !has_zones {
        skip(format!("zones.c needs the time zones in {ZONE_DATABASE}; install tzdata"));
        return false;
    }
    true
}

fn compare_all(area: &str) {
    // Two builds cover both settings of `-flto` and both ABIs.
    compare_under(area, [Abi::preferred(), Abi::usual()]);
}

fn compare_under(area: &str, abis: [Abi; 2]) {
    if !has_full_toolchain() {
        return;
    }
    let entries = std::fs::read_dir(Path::new(ROOT).join("tests/guests/linux").join(area)).unwrap();
    let mut sources: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    sources.retain(|path| path.extension().is_some_and(|it| it == "c" || it == "cpp"));
    assert!(!sources.is_empty(), "there are no programs for {area}");
    sources.retain(|source| can_run_natively(source));
    let differences: Vec<_> = sources.iter().filter_map(|source| compare(source, abis)).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn calls_through_pointers_of_other_types_behave_as_on_linux() {
    compare_all("casts");
}

#[test]
fn files_and_time_zones_behave_as_on_linux() {
    compare_all("files");
}

#[test]
fn the_libc_behaves_as_on_linux() {
    compare_all("libc");
}

#[test]
fn the_optimized_routines_compute_what_glibc_computes() {
    compare_all("routines");
}

#[test]
fn cxx_streams_behave_as_on_linux() {
    compare_all("streams");
}

#[test]
fn signals_and_cancellation_behave_as_on_linux() {
    compare_all("signals");
}

#[test]
fn sockets_behave_as_on_linux() {
    compare_all("sockets");
}

#[test]
fn stacks_behave_as_on_linux() {
    compare_all("stacks");
}

#[test]
fn with_lp64_types_and_arithmetic_are_those_of_linux() {
    if has_lp64() {
        compare_under("lp64", [Abi::Lp64; 2]);
    }
}
