//! Runs the build scripts in `tests/guests/builds` with gcc and with the SDK, and compares their
//! output.

use std::process::Command;

use faasm_harness::{NO_FORTRAN, require};
use faasm_testkit::abi::has_lp64;

use crate::toolchain::has_full_toolchain;

const COMPARE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/guests/builds/compare");
const FAASM: &str = env!("CARGO_BIN_EXE_faasm");

fn compare(name: &str) {
    if has_full_toolchain() {
        let output = Command::new(COMPARE).arg(name).env("FAASM", FAASM).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Whether a shell command succeeds. Reports a skip if it does not.
fn succeeds(command: &str) -> bool {
    let output = Command::new("sh").args(["-ec", command]).output().unwrap();
    require(output.status.success(), format!("`{command}` failed"))
}

#[test]
fn link_time_optimization_keeps_setjmp_exceptions_and_threads_working() {
    compare("lto");
}

#[test]
fn an_archive_member_initializes_a_common_symbol() {
    compare("common");
}

#[test]
fn block_data_in_an_archive_initializes_a_common_block() {
    let compiler = Command::new(FAASM).args(["fc", "--version"]).output().unwrap();
    if require(compiler.status.success(), NO_FORTRAN) && succeeds("gfortran --version") {
        compare("block_data");
    }
}

#[test]
fn a_static_link_prefers_archives() {
    compare("static");
}

#[test]
fn an_instrumented_program_writes_its_profile() {
    compare("profiles");
}

#[test]
fn cmake_finds_the_users_libraries_but_not_the_hosts() {
    if succeeds("cmake --version; pkg-config --version") {
        compare("cmake");
    }
}

#[test]
fn blas_computes_the_same_as_openblas() {
    if succeeds("pkg-config openblas") {
        compare("blas");
    }
}

#[test]
fn build_systems_find_blas_and_lapack() {
    if succeeds("cmake --version; pkg-config lapacke openblas") {
        compare("lapack");
    }
}

#[test]
fn x86_intrinsics_are_simd_instructions_with_the_same_results() {
    if succeeds("grep -qw avx2 /proc/cpuinfo") {
        compare("intrinsics");
    }
}

#[test]
fn cmake_and_configure_build_for_lp64() {
    if has_lp64() && succeeds("cmake --version; autoconf --version") {
        compare("abi");
    }
}
